package entities

import (
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Reader returns the caller as a recipient of entities.
func (c *Call) Reader() visible.Reader {
	user, _ := c.Req.User()
	return visible.Reader{App: c.Req.App.Number, User: user, Access: &c.Req.Access, Writes: &c.writes}
}

// Viewer returns the identity of the caller for evaluating read rules.
func (c *Call) Viewer() query.Viewer {
	user, _ := c.Req.User()
	return visible.ViewerOf(user, &c.Req.Access)
}

// filter returns the caller's filter for the entities that the request path selects from a
// collection. The permission to GET a path includes those entities; a path that follows connections
// selects only the targets that the caller may read.
func (c *Call) filter(v *storage.View, typ *schema.Type, id entity.CollectionID) (*visible.Filter, error) {
	f, err := c.Reader().FilterByID(v, typ, id)
	if err != nil {
		return f, err
	}
	if c.authorizedGet {
		f.SetPathGrant(grantSelected)
	}
	return f, nil
}

// grantSelected is the [visible.PathGrant] of a path that the caller may GET.
func grantSelected(*query.Row) (bool, error) { return true, nil }

// FilterAfterWrite calls use with the caller's filter for the call's collection. It does not wait
// for a quorum, because that could fail a write that has already been applied. The local replica is
// recent enough: authorizing the request has brought it up to date.
func (c *Call) FilterAfterWrite(use func(*visible.Filter) error) error {
	withView := func(v *storage.View) error {
		f, err := c.Reader().Filter(v, c.Type)
		if err != nil {
			return err
		}
		return use(f)
	}
	if c.Req.Access.Everything() {
		return withView(nil)
	}
	v, _, err := c.handlers.parts.Cluster.StaleView(c.Req.Context(), c.Req.App.Number)
	if err != nil {
		return err
	}
	return cluster.WithView(v, withView)
}

// Written applies [visible.Filter.Written] to entities of the call's collection. The result has
// one element for each of them. They are truncated if the application has left this node.
func (c *Call) Written(entities []entity.Entity) ([]visible.Entity, error) {
	if len(entities) == 0 {
		return nil, nil
	}
	list := make([]visible.Entity, len(entities))
	err := c.FilterAfterWrite(func(f *visible.Filter) error {
		for i := range entities {
			row, err := c.render(c.Kind, f.Row(&entities[i]))
			if err == nil {
				list[i], err = f.Written(row)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	if !c.isUnreadableAfterWrite(err) {
		return list, err
	}
	for i := range entities {
		list[i] = c.writes.Truncated(entities[i])
	}
	return list, nil
}

// isUnreadableAfterWrite reports whether err means that no view is available for the response to a
// write. Returning that error would hide the success of the write.
func (c *Call) isUnreadableAfterWrite(err error) bool {
	return fault.Is(err, fault.NoQuorum) && c.Req.Proposed()
}

// visibleRow returns the visible part of a row of the call's collection that the path selects.
func (c *Call) visibleRow(v *storage.View, row *query.Row) (visible.Entity, error) {
	f, err := c.filter(v, c.Type, row.Collection)
	if err == nil {
		row, err = c.render(c.Kind, row)
	}
	switch {
	case err != nil:
		return visible.Entity{}, err
	case c.Req.Method() == "GET":
		return f.Read(row)
	}
	return f.Written(row)
}

// render applies the [Renderer] of a kind, if it has one, to a copy of row.
func (c *Call) render(kind *Kind, row *query.Row) (*query.Row, error) {
	if kind.Renderer == nil {
		return row, nil
	}
	rendered := *row
	return &rendered, kind.Renderer.Render(c, &rendered.Entity)
}
