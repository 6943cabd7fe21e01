package entities

import (
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
)

// Replay responds to the retry of a successful write that its handler now rejects, for example
// because an entity in the path has been deleted. The response contains the recorded entities that
// the caller may read, under the paths of their collections. It is marked as truncated if it may
// lack a part of the result.
func (h *Handlers) Replay(req *wire.Request, rec *command.Record) (*wire.Response, error) {
	c := h.NewCall(req)
	resp := req.Root()
	out := &rec.Outcome
	err := c.ReadLatest(func(v *storage.View) error {
		page := c.NewPageWriter(v, &query.Request{Query: &ql.Query{}}, resp, func(typ *schema.Type) string { return "/" + typ.Collection })
		for i, collection := range rec.Collections {
			typ, err := c.TypeOf(v, collection)
			if err != nil {
				return err
			}
			// The response to a change of membership can contain the other end of the connection.
			if typ == nil || (!out.Source.IsZero() && len(h.kindOf(typ).Members) > 0) {
				continue
			}
			if err := page.Row(&query.Row{Collection: collection, Entity: out.Entities[i], Distance: query.NoDistance}); err != nil {
				return err
			}
		}
		return nil
	})
	if resp.Len() < max(1, len(out.Entities)) || len(out.Errors) > 0 {
		resp.Truncated()
	}
	return resp, err
}
