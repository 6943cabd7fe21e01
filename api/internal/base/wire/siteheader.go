package wire

import (
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/trellisdb/trellis/internal/fault"
)

// MaxSiteHeaderBytes is the maximum total size of the names and values of the headers that a tenant
// adds to one response on the origin of its site.
const MaxSiteHeaderBytes = 16 << 10

// serverHeaders lists the response headers that describe the connection or the framing, or that
// instruct a reverse proxy.
var serverHeaders = []string{
	"alt-svc", "connection", "content-encoding", "content-length", "keep-alive", "proxy-authenticate", "proxy-connection",
	"te", "trailer", "transfer-encoding", "upgrade", "x-lighttpd-send-file", "x-reproxy-url", "x-sendfile",
}

// CheckSiteHeader returns an IllegalArgument error unless a tenant may send a response header on
// the origin of its site. Sites can share a parent domain with each other and with the API, so the
// header must not change the cookies of another host.
func CheckSiteHeader(name, value string) error {
	problem := ""
	switch lower := strings.ToLower(name); {
	case !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value):
		problem = "has an invalid name, or a control character in its value"
	case slices.Contains(serverHeaders, lower) || strings.HasPrefix(lower, "x-trellis-") || strings.HasPrefix(lower, "x-accel-"):
		problem = "can be set only by the server; remove it"
	case (lower == "set-cookie" || lower == "set-cookie2") && hasDomainAttribute(value):
		problem = "must not have a Domain attribute, because cookies are host-only; remove the attribute"
	case lower == "clear-site-data" && (strings.Contains(strings.ToLower(value), "cookies") || strings.ContainsAny(value, `*\`)):
		problem = `must not contain "cookies" or "*", which also affect other hosts; expire each cookie with Set-Cookie`
	default:
		return nil
	}
	return fault.New(fault.IllegalArgument, "response header %.64q %s", name, problem)
}

// hasDomainAttribute splits a cookie as browsers do, without regard to quotes (RFC 6265, section
// 5.2). [net/http.ParseSetCookie] skips some attributes that browsers accept.
func hasDomainAttribute(cookie string) bool {
	return slices.ContainsFunc(strings.Split(cookie, ";")[1:], func(attribute string) bool {
		name, _, _ := strings.Cut(attribute, "=")
		return strings.EqualFold(strings.TrimSpace(name), "domain")
	})
}
