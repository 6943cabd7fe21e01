package roles

import (
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// roleNameProperties lists the properties in which clients may send a role's name.
var roleNameProperties = []string{"name", "rolename", "role name"}

// prepareNewRole validates a new role and fills in its default properties. If group is not zero,
// the role belongs to that group, and its stored name is prefixed with the group's UUID.
func prepareNewRole(group entity.ID, doc *document.Document) error {
	name := ""
	for _, property := range roleNameProperties {
		if text, ok := doc.Text(property); ok && name == "" {
			name = strings.TrimSpace(text)
			doc.Consume(property)
		}
		doc.Remove(property)
	}
	doc.Remove("group")
	if name == "" {
		return fault.New(fault.RequiredProperty, "Entity role requires a property named name").WithProperty("name")
	}
	stored := name
	if !group.IsZero() {
		stored = scopedName(group, name)
		doc.SetString("group", group.String())
	}
	doc.SetString("name", stored)
	return Complete(doc, name)
}

// Complete adds the missing default properties to a new role, and validates its inactivity.
func Complete(doc *document.Document, name string) error {
	if !doc.Has("roleName") {
		own := name[strings.LastIndexByte(name, ':')+1:]
		doc.SetAs("roleName", jsontext.AppendString(nil, casefold.String(own)))
	}
	if !doc.Has("title") {
		doc.SetString("title", name)
	}
	if !doc.Has("inactivity") {
		doc.SetAs("inactivity", []byte("0"))
	}
	return validateInactivity(doc)
}

// scopedName returns the stored name of a group's role.
func scopedName(group entity.ID, name string) string { return group.String() + ":" + name }

// prepareRoleUpdate validates the body of a PUT request and removes the role's name and group,
// which are immutable.
func prepareRoleUpdate(doc *document.Document) error {
	for _, property := range roleNameProperties {
		doc.Remove(property)
	}
	doc.Remove("group")
	// Every role must have these properties, so ignore attempts to remove them.
	for _, property := range []string{"title", "inactivity"} {
		if !doc.Has(property) {
			doc.Remove(property)
		}
	}
	return validateInactivity(doc)
}

func validateInactivity(doc *document.Document) error {
	if !doc.Has("inactivity") {
		return nil
	}
	if n, err := strconv.ParseInt(string(doc.Value("inactivity")), 10, 64); err != nil || n < 0 {
		return fault.New(fault.IllegalArgument, "inactivity must be a non-negative number of milliseconds")
	}
	return nil
}

// excludeGroupRoles restricts a query to application roles. A group's own roles can be found only
// through the group, or by name or UUID.
func excludeGroupRoles(queryReq *query.Request) error {
	if queryReq.Query.Direct != nil {
		return nil
	}
	scoped := &ql.Compare{Property: "group", Op: ql.Equal, Value: entity.Value{Class: entity.StringClass, String: "*"}}
	return queryReq.Query.Restrict(&ql.Not{Of: scoped})
}

// ownRoles returns the IDs of the roles that belong to a group, including roles that are not
// currently assigned to it. The second result reports whether the list is complete and small enough
// to delete in one command.
func ownRoles(c *entities.Call, group entity.ID) (ids []entity.ID, all bool, err error) {
	inGroup := &ql.Compare{Property: "group", Op: ql.Equal, Value: entity.Value{Class: entity.StringClass, String: group.String()}}
	page, err := c.ForType(schema.Role.Type()).QueryLatest(&query.Request{App: c.Req.App.Number, Query: &ql.Query{Where: inGroup}, Limit: command.MaxMany})
	if err != nil {
		return nil, false, err
	}
	size := 0
	for i := range page.Rows {
		size += len(page.Rows[i].Entity.JSON)
	}
	return entities.IDsOf(page.Rows), len(page.Rows) < command.MaxMany && size <= command.MaxManyBytes, nil
}

// resetRoles handles POST /resetroles. It creates any missing default roles and restores the
// default permissions of all default roles. The roles keep any other permissions.
func (h *Handlers) resetRoles(c *entities.Call) (*wire.Response, error) {
	switch {
	case c.Req.Method() != "POST":
		return nil, fault.New(fault.UnsupportedAction, "/resetroles must be called with POST")
	case !c.Req.Access.Everything():
		return nil, fault.New(fault.Unauthorized, "No application access authorized")
	}
	if err := c.Req.RejectEntityData("resetroles"); err != nil {
		return nil, err
	}
	if err := h.directory.ResetRoles(c.Req.Context(), c.Req.App.Application, c.Req.App.Number); err != nil {
		return nil, err
	}
	all, err := allRoles(c)
	if err != nil {
		return nil, err
	}
	titles := make(map[string]string, len(all))
	for name, info := range all {
		titles[name] = info.Title
	}
	return c.Req.Entities("").Field("data", titles), nil
}
