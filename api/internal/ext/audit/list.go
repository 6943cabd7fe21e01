package audit

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
)

// Routes returns the routes that read the audit log.
func (l *Log) Routes() []route.Route {
	return []route.Route{{
		Pattern: "GET " + route.Org + "/audit", Handle: l.listAuditEvents,
		Allow: route.Members, Audit: route.NotAudited, Flags: route.OrgMayBeDeleted,
		Doc:    "Lists the audit events of an organization, newest first.",
		Params: listParams{}, Response: route.List[Event]{},
	}, {
		Pattern: "GET /system/audit", Handle: l.listAuditEvents, Allow: route.Superuser, Audit: route.NotAudited,
		Doc:    "Lists the audit events of all organizations and of the cluster, newest first.",
		Params: listParams{}, Response: route.List[Event]{},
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
