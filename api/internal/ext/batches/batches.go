package batches

import (
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// MaxBytes is the maximum size of a batch request body, in bytes.
const MaxBytes = 4 << 20

// Handlers serves batch requests. It is safe for concurrent use.
type Handlers struct{ data *entities.Handlers }

// New returns batch handlers that run operations through the given data API handlers.
func New(data *entities.Handlers) *Handlers { return &Handlers{data} }

// Routes returns the batch route. Each operation is authorized like a separate request.
func (h *Handlers) Routes() []route.Route {
	return []route.Route{{
		Pattern: "POST " + route.InApp + "/_batch", Handle: h.Handle, BodyBytes: MaxBytes,
		Allow: route.CheckedByHandler | route.AllClients, Audit: route.AuditedByHandler, Flags: route.AppTraffic,
		Doc:     "Runs up to 500 operations atomically. Each operation sees the effects of the earlier operations.",
		Request: batchRequest{}, Response: route.AppResult[[]operationResult]{},
		Example: `{"operations": [
			{"id": "o", "method": "POST", "path": "/orders", "body": {"total": 12.5}},
			{"method": "PUT", "path": "/items/milk", "add": {"stock": -1, "stats.revenue": 12.5}, "if": "stock >= 1"}]}`,
	}}
}

// Handle runs the operations in a batch request atomically. If an operation fails, none of them
// takes effect, and the error identifies the failed operation.
func (h *Handlers) Handle(c *route.Call) (*wire.Response, error) {
	text, err := c.Req.JSON()
	switch {
	case err != nil:
		return nil, err
	case text == nil:
		return nil, fault.New(fault.JSONParse, "request body is required")
	}
	list, err := splitOperations(text)
	if err != nil {
		return nil, err
	}
	all := h.data.Operations(c.Req)
	refs := references{}
	grow := limitGrowth(c.Req.Reserve)
	adds := make([][]command.Addend, len(list))
	addedBytes := 0
	for i, element := range list {
		o, err := parse(element)
		for _, path := range o.addedPaths { // The command and the results repeat each parent name.
			addedBytes += len(path)
		}
		if addedBytes > maxAddedBytes {
			return nil, fault.New(fault.RequestTooLarge, `property paths in "add" must have at most %d bytes in one batch`, maxAddedBytes)
		}
		if err == nil {
			adds[i], err = o.Add, addOperation(all, refs, &o, grow)
		}
		if err != nil {
			return nil, wire.InOperation(i, err)
		}
	}
	steps, failedIndex, err := all.Run()
	switch {
	case err != nil && failedIndex >= 0:
		return nil, wire.InOperation(failedIndex, err)
	case err != nil:
		return nil, err
	case len(steps) != len(list):
		return nil, fault.New(fault.Uncaught, "batch of %d operations returned %d results", len(list), len(steps))
	}
	return c.Req.Entities("").RawField("data", encodeResults(steps, adds)), nil
}

// addOperation appends o to the batch after resolving its references to entities created by earlier
// operations.
func addOperation(all *entities.Operations, refs references, o *operation, grow func(n int) error) (err error) {
	if _, duplicate := refs[o.id]; duplicate {
		return fault.New(fault.IllegalArgument, "duplicate operation id %q", o.id)
	}
	if err := refs.resolvePath(o.Segments); err != nil {
		return err
	}
	if o.Body, err = refs.resolveBody(o.Body, grow); err != nil {
		return err
	}
	created, err := all.Add(&o.Operation)
	if err != nil {
		return err
	}
	if o.id != "" {
		refs[o.id] = created
	}
	return nil
}

// encodeResults returns the results of the operations as a JSON array.
func encodeResults(steps []command.Step, adds [][]command.Addend) []byte {
	b := jsontext.BuildArray(nil)
	for i := range steps {
		s := &steps[i]
		b.StartObject()
		b.Name("result").Text(resultName(s.Action))
		if !s.ID.IsZero() { // The ID is zero if the caller may not read the entity.
			b.Name("uuid").Quoted(s.ID.AppendText)
		}
		if s.ETag.Rev != 0 {
			b.Name("etag").Quoted(s.ETag.Append)
		}
		if len(s.Added) > 0 && len(s.Added) == len(adds[i]) {
			b.Name("added").StartObject()
			for j, sum := range s.Added {
				b.Name(adds[i][j].Path()).Raw([]byte(sum))
			}
			b.EndObject()
		}
		b.EndObject()
	}
	return b.Finish()
}

func resultName(d command.Action) string {
	switch d {
	case command.Created:
		return "created"
	case command.Changed:
		return "changed"
	case command.Deleted:
		return "deleted"
	case command.Checked:
		return "checked"
	case command.Connected:
		return "connected"
	}
	return "disconnected"
}

// ParseAdd parses the value of an operation's "add" field, which must be valid JSON.
func ParseAdd(value []byte) ([]command.Addend, error) {
	var o operation
	err := o.parseAddends(value, nil)
	return o.Add, err
}
