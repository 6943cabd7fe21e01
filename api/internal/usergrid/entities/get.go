package entities

import (
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// ServeGet handles a GET of one entity.
func ServeGet(c *Call, t command.Target) (*wire.Response, error) {
	if _, err := c.Req.Strict("expand", "connections"); err != nil {
		return nil, err
	}
	resp := c.Req.Entities(c.Path)
	err := c.Read(func(v *storage.View) error {
		row, found, err := c.FindRow(v, c.Type, &t)
		if err != nil {
			return err
		}
		if !found {
			return c.explainMissing(v, &t)
		}
		if c.Req.Method() == "GET" && c.Req.HasQuery("expand") {
			return writeExpanded(c, v, resp, &row)
		}
		e, err := c.visibleRow(v, &row)
		if err != nil {
			return err
		}
		resp.Versioned(e.Content())
		if !isConnected(e) {
			resp.Append(&e, c.Shape(), nil)
			return nil
		}
		return appendWithConnections(c, v, resp, e)
	})
	if err != nil {
		return nil, err
	}
	return resp, nil
}

// ServeTouch handles a POST to a single entity, such as POST /items/milk, by returning the entity
// unchanged.
func ServeTouch(c *Call, t command.Target) (*wire.Response, error) {
	if err := c.RejectStrictBody(); err != nil {
		return nil, err
	}
	if c.Req.Conditional() {
		out, err := c.Propose(command.UpdateEntity{Rules: c.Type.Rules(), Target: t})
		if err != nil {
			return nil, HideOtherType(err)
		}
		return respondOne(c, out.Entities)
	}
	resp, err := ServeGet(c, t)
	if !t.ID.IsZero() && fault.Is(err, fault.ServiceResourceNotFound) {
		return nil, c.TypeMismatchOr(t.ID, err)
	}
	return resp, err
}

// TypeMismatchOr chooses the error for a UUID that was not found in the call's collection. It
// returns an UnexpectedEntityType error if the caller can see an entity with that UUID in another
// collection, and the given error otherwise.
func (c *Call) TypeMismatchOr(id entity.ID, missing error) error {
	return c.Read(func(v *storage.View) error {
		_, found, err := c.FindRow(v, nil, &command.Target{ID: id})
		if err != nil {
			return err
		}
		if found {
			return fault.New(fault.UnexpectedEntityType, "entity %s is not of type %s", id, c.Type.Name)
		}
		return missing
	})
}

// writeExpanded adds an entity and its related entities to a response. The response has no ETag,
// because the related entities can change while the entity does not.
func writeExpanded(c *Call, v *storage.View, resp *wire.Response, row *query.Row) error {
	read := ReadOf(c.Type, row)
	read.Expand = c.Req.QueryAll("expand")
	read.Response = resp
	read.Path = c.Path
	_, err := c.Fetch(v, &read)
	return err
}
