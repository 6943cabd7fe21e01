package audit

import (
	"github.com/trellisdb/trellis/api/internal/entities"
	"github.com/trellisdb/trellis/api/internal/route"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/fault"
)

// Routes returns the routes that read the audit log.
func (l *Log) Routes() []route.Route {
	return []route.Route{{
		Pattern: "GET " + route.Org + "/audit", Handle: l.listAuditEvents,
		Allow: route.Members, Audit: route.NotAudited, Flags: route.OrgMayBeDeleted,
		Doc: "Lists the audit events of an organization, newest first.", Query: auditParameters, Response: auditEvents,
	}, {
		Pattern: "GET /system/audit", Handle: l.listAuditEvents, Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Lists the audit events of all organizations and of the cluster, newest first.", Query: auditParameters,
		Response: auditEvents,
	}}
}

// listAuditEvents returns the audit events of the organization in the path. On the superuser's
// route, which names no organization, it returns all events.
func (l *Log) listAuditEvents(c *route.Call) (*wire.Response, error) {
	q := NewQuery()
	if c.Org != nil {
		q.Organization = &c.Org.ID
	}
	params := entities.Params{URLQuery: c.Req}
	for _, name := range c.Req.QueryNames() {
		if params.Neutral(name) {
			continue
		}
		if len(c.Req.QueryAll(name)) > 1 {
			return nil, fault.New(fault.IllegalArgument, "parameter %.100q must be given at most once", name)
		}
		if err := q.Set(name, c.Req.Query(name)); err != nil {
			return nil, err
		}
	}
	events, cursor, err := l.Read(c.Req.Context(), &q)
	if err != nil {
		return nil, err
	}
	resp := wire.Management("get audit events").Field("data", events)
	if cursor != "" {
		resp.Field("cursor", cursor)
	}
	return resp, nil
}

// auditEvents is an example response of [Log.listAuditEvents].
const auditEvents = `{"data": [{"id": 42, "time": 1797634290000, "lastTime": 1797634290000, "count": 1, "actor": {"type": "admin", "uuid": ` + route.ExampleID + `, "name": "ann"}, ` +
	`"address": "192.0.2.1", "action": "role.permissions", "route": "POST /{org}/{app}/{path:*}", "organization": ` + route.ExampleID + `, "application": "acme/shop", ` +
	`"target": "/roles/guest/permissions", "detail": "grant delete:/**", "result": "denied", "error": "unauthorized", "request": "req-1"}], "cursor": "42"}`

var auditParameters = []route.Parameter{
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
