package connections

import (
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// roleRelation returns a path step that selects the roles of o. If role is not empty, the step
// selects only the role with that name.
func roleRelation(c *entities.Call, v *storage.View, o *Owner, role string) (*relation, error) {
	typ := schema.Role.Type()
	sub := c.KindOf(o.typ).Membership(typ.Collection)
	r := &relation{membership: sub, verb: sub.Verb, direction: sub.Direction, displayPath: sub.Word, itemPath: sub.Word, typ: typ}
	if role != "" {
		t, _, _, err := c.ForType(typ).FindNamed(v, []string{role})
		if err != nil {
			return nil, err
		}
		r.target = &t
	}
	return r, nil
}

// EachRole calls visit for each role of a user or group that the caller may see. It stops at the
// first error.
func EachRole(c *entities.Call, v *storage.View, o *Owner, visit func(role *entity.Entity) error) error {
	r, err := roleRelation(c, v, o, "")
	if err != nil {
		return err
	}
	queryReq := query.Request{App: c.Req.App.Number, Query: &ql.Query{}, Limit: entities.MaxLimit}
	for first := true; first || queryReq.Cursor != ""; first = false {
		page, err := runEdges(c, v, o, r, &queryReq)
		if err != nil {
			return err
		}
		for i := range page.Rows {
			if err := visit(&page.Rows[i].Entity); err != nil {
				return err
			}
		}
		queryReq.Cursor = page.Cursor
	}
	return nil
}

// PrepareRoleChange checks that the caller may assign the named role to a user or group, or remove
// the role if the request is a DELETE. The returned function applies the change and must be called
// after the view is closed.
func PrepareRoleChange(c *entities.Call, v *storage.View, o *Owner, role string) (func() error, error) {
	r, err := roleRelation(c, v, o, role)
	if err != nil {
		return nil, err
	}
	row, found, err := findMember(c, v, o, r)
	switch {
	case err != nil:
		return nil, err
	case !found:
		return nil, entities.NotFound()
	}
	if c.Req.Method() == "DELETE" {
		if err := mayLeave(c, v, o, r, &row); err != nil {
			return nil, err
		}
		return func() error { return entities.HideOtherType(leave(c, o, r, row.Entity.ID, entities.Step{})) }, nil
	}
	if err := mayJoin(c, v, o, r, &row); err != nil {
		return nil, err
	}
	return func() error {
		_, err := c.Propose(r.link(o, row.Entity.ID))
		return entities.HideOtherType(err)
	}, nil
}
