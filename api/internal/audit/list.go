package management

import (
	"github.com/trellisdb/trellis/api/internal/audit"
	"github.com/trellisdb/trellis/api/internal/entities"
	"github.com/trellisdb/trellis/api/internal/wire"
)

// listAuditEvents returns the audit events of the organization in the path. On the superuser's
// route, which names no organization, it returns all events.
func (c *call) listAuditEvents() (*wire.Response, error) {
	q := audit.NewQuery()
	if c.Org != nil {
		q.Organization = &c.Org.ID
	}
	params := entities.Params{URLQuery: c.Req}
	for _, name := range c.Req.QueryNames() {
		if params.Neutral(name) {
			continue
		}
		if len(c.Req.QueryAll(name)) > 1 {
			return nil, illegalArgument("parameter %.100q must be given at most once", name)
		}
		if err := q.Set(name, c.Req.Query(name)); err != nil {
			return nil, err
		}
	}
	events, cursor, err := c.AuditLog.Read(c.Req.Context(), &q)
	if err != nil {
		return nil, err
	}
	resp := wire.Management("get audit events").Field("data", events)
	if cursor != "" {
		resp.Field("cursor", cursor)
	}
	return resp, nil
}

// describeTarget adds the objects that the request addressed or created to its audit event.
func (c *call) describeTarget(succeeded bool) {
	a := &c.Req.Audit
	a.Account = c.Admin.Identity()
	if c.Org != nil {
		a.Organization, a.OrganizationName = c.Org.ID, c.Org.Name
	}
	if c.app != nil {
		a.Organization, a.OrganizationName, a.Application = c.app.Organization, c.app.OrganizationName, c.app.FullName()
	}
	if !succeeded {
		return
	}
	switch c.route.Who {
	case Self: // The request may have created the organization.
		a.Authorized = true
	case Invited: // The caller has become a member, unless it declined an invitation.
		a.Authorized = c.Req.Method() == "PUT"
	case Public: // Some public routes respond with status 200 to an invalid link or an unknown name.
		if !c.Req.MayHaveWritten() {
			a.Action = ""
		}
	}
}

// auditEvents is an example response of [call.listAuditEvents].
const auditEvents = `{"data": [{"id": 42, "time": 1797634290000, "lastTime": 1797634290000, "count": 1, "actor": {"type": "admin", "uuid": ` + anID + `, "name": "ann"}, ` +
	`"address": "192.0.2.1", "action": "role.permissions", "route": "POST /{org}/{app}/{path:*}", "organization": ` + anID + `, "application": "acme/shop", ` +
	`"target": "/roles/guest/permissions", "detail": "grant delete:/**", "result": "denied", "error": "unauthorized", "request": "req-1"}], "cursor": "42"}`

var auditParameters = []wire.Parameter{
	{"action", "role", "an action, or the first words of an action"},
	{"actor", "ann", "name or UUID of the caller"},
	{"target", "guest", "text that the target contains"},
	{"application", "shop", "name of the application"},
	{"result", "denied", "success, denied, failure or unknown"},
	{"address", "192.0.2.1", "IP address of the caller"},
	{"since", "1797634290000", "earliest time, in milliseconds since the Unix epoch"},
	{"until", "1797720690000", "time before which the events occurred"},
	{"limit", "100", "maximum number of events, up to 1000"},
	{"cursor", "42", "cursor of the previous page"},
}
