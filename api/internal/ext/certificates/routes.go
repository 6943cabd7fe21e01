package certificates

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// Routes returns the routes that report and retry certificates. m is nil if automatic certificates
// are disabled.
func Routes(m *Manager) []route.Route {
	return []route.Route{{
		Pattern: "GET /system/certificates", Handle: m.serveList,
		Allow: route.Superuser, Audit: route.NotAudited, Flags: route.Diagnostic,
		Doc:      "Lists the automatic certificates that this node serves, with their expiry and last error.",
		Response: route.List[Status]{},
	}, {
		Pattern: "PUT /system/certificates/{domain}/retry", Handle: m.serveRetry, Allow: route.Superuser, Audit: "certificate.retry",
		Doc:          "Retries a failed certificate order immediately.",
		Placeholders: map[string]string{"domain": "host name with an automatic certificate"},
		Response:     route.Envelope{},
	}}
}

func (m *Manager) serveList(*route.Call) (*wire.Response, error) {
	list := []Status{}
	if m != nil {
		list = m.Statuses()
	}
	return wire.Management("get certificates").Field("data", list), nil
}

func (m *Manager) serveRetry(c *route.Call) (*wire.Response, error) {
	if m == nil {
		return nil, fault.New(fault.EntityNotFound, "this node has no automatic certificates, because --domain is not set")
	}
	if err := m.Retry(c.Req.Context(), strings.ToLower(c.Segment("domain"))); err != nil {
		return nil, err
	}
	return wire.Management("retry certificate").Field("status", "ok"), nil
}
