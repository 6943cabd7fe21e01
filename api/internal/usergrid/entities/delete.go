package entities

import (
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// serveDelete handles a DELETE of one entity.
func serveDelete(c *Call, t command.Target) (*wire.Response, error) {
	if c.Kind.Deleter != nil {
		deleted, err := c.Kind.Deleter.Delete(c, t, Step{})
		if err != nil {
			return nil, err
		}
		return c.Respond(deleted)
	}
	out, err := c.Propose(command.DeleteEntity{Collection: c.Type.Collection, Target: t})
	if fault.Is(err, fault.UnexpectedEntityType) {
		// The UUID belongs to an entity in another collection. Report it as not found, because
		// Usergrid's migration tools abort on any other error.
		return nil, NotFound()
	}
	if err != nil {
		return nil, err
	}
	return c.Respond(out.Entities)
}
