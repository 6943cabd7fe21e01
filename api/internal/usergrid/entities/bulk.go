package entities

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// SelectMany authorizes and runs the query of a bulk PUT or DELETE. A retry of the request selects
// the same entities.
func (c *Call) SelectMany(queryReq *query.Request) (*query.Page, error) {
	if err := c.AuthorizeQuery(); err != nil {
		return nil, err
	}
	return selectOnce(c, queryReq, func() (*query.Page, error) { return c.QueryLatest(queryReq) })
}

// QueryLatest runs a query on the call's collection with an up-to-date view, even if the client
// accepts stale data. It reserves memory for a response with the results, and does not check
// permissions.
func (c *Call) QueryLatest(queryReq *query.Request) (page *query.Page, err error) {
	err = c.ReadLatest(func(v *storage.View) error {
		queryReq.From, err = c.Source(v, c.Type)
		if err != nil {
			return err
		}
		if c.Kind.Orderer != nil {
			if err := c.Kind.Orderer.OrderQuery(c, v, queryReq); err != nil {
				return err
			}
		}
		page, err = selectWithinBudget(c, v, queryReq, c.Path, func() (*query.Page, error) { return c.Run(v, queryReq) })
		return err
	})
	return page, err
}

// IDsOf returns the UUIDs of the entities in rows.
func IDsOf(rows []query.Row) []entity.ID {
	ids := make([]entity.ID, len(rows))
	for i := range rows {
		ids[i] = rows[i].Entity.ID
	}
	return ids
}

// updateMany handles a PUT with a query. It updates fewer entities than the limit if there is not
// enough memory for the response.
func updateMany(c *Call, p *Params) (*wire.Response, error) {
	patch, unique, err := c.Patch(nil)
	if err != nil {
		return nil, err
	}
	queryReq, err := c.BuildUpdateQuery(p)
	if err != nil {
		return nil, err
	}
	if err := c.ApplyFilter(&queryReq); err != nil {
		return nil, err
	}
	page, err := c.SelectMany(&queryReq)
	if err != nil {
		return nil, err
	}
	switch {
	// Report not-found only for the first page. An empty later page just means that there are no
	// more matches.
	case len(page.Rows) == 0 && queryReq.Cursor == "":
		return nil, NotFound()
	case unique != "" && len(page.Rows) > 1:
		return nil, fault.New(fault.IllegalArgument, "cannot set unique property %q on the %d entities that match the query", unique, len(page.Rows)).WithProperty(unique)
	}
	changed, err := c.UpdateSelected(page.Rows, patch)
	if fault.Is(err, fault.ServiceResourceNotFound) && (c.bulk.cursor != "" || queryReq.Cursor != "") {
		err = nil // Other pages may have matches.
	}
	if err != nil {
		return nil, err
	}
	return c.Respond(changed)
}

// UpdateSelected applies a patch to the selected entities of the call's collection that still match
// the query, and returns them. It returns [NotFound] if none satisfies the query's condition.
func (c *Call) UpdateSelected(rows []query.Row, patch []byte) ([]entity.Entity, error) {
	if !c.HasQueryCondition() {
		return c.ProposeInSteps(IDsOf(rows), func(ids []entity.ID) command.Op {
			return command.UpdateEntities{Rules: c.Type.Rules(), IDs: ids, Patch: patch}
		})
	}
	written, err := c.WriteSelected(changesOf(c.Type, rows, patch))
	if err != nil {
		return written.Entities, err
	}
	if len(written.Entities) == 0 && written.Denied == nil {
		return written.Entities, NotFound()
	}
	return written.Entities, nil
}

// changesOf returns the changes that patch each row, or delete it if patch is nil.
func changesOf(typ *schema.Type, rows []query.Row, patch []byte) []Change {
	changes := make([]Change, len(rows))
	for i := range rows {
		changes[i] = Change{Row: rows[i], Type: typ, Patch: patch}
	}
	return changes
}

// deleteMany handles a DELETE with a query by deleting one page of matching entities.
func deleteMany(c *Call, p *Params) (*wire.Response, error) {
	queryReq, err := c.BuildQuery(p, DefaultLimit)
	if err != nil {
		return nil, err
	}
	if err := c.ApplyFilter(&queryReq); err != nil {
		return nil, err
	}
	page, err := c.SelectMany(&queryReq)
	if err != nil {
		return nil, err
	}
	deleted, err := deleteSelected(c, page.Rows)
	if err != nil {
		return nil, err
	}
	return c.Respond(deleted)
}

func deleteSelected(c *Call, rows []query.Row) ([]entity.Entity, error) {
	if c.Kind.Deleter != nil {
		return deleteEach(c, c.Kind.Deleter, IDsOf(rows))
	}
	if c.HasQueryCondition() {
		written, err := c.WriteSelected(changesOf(c.Type, rows, nil))
		return written.Entities, err
	}
	return c.ProposeInSteps(IDsOf(rows), func(ids []entity.ID) command.Op {
		return command.DeleteEntities{Collection: c.Type.Collection, IDs: ids}
	})
}

// deleteEach deletes each entity with a separate command.
func deleteEach(c *Call, hook Deleter, ids []entity.ID) ([]entity.Entity, error) {
	return c.WriteEach(ids, func(i int, step Step) ([]entity.Entity, error) {
		for ; step.Attempt < maxConflicts; step.Attempt++ {
			deleted, err := hook.Delete(c, command.Target{ID: ids[i]}, step)
			if !fault.Is(err, fault.PreconditionFailed) {
				return deleted, err
			}
		}
		return nil, errContended()
	}, fault.Unauthorized, fault.EntityReferenced)
}

// WriteEach calls write with the index of each selected entity, and returns the written entities.
// It skips an entity that is not found or is rejected with one of the given codes, and stops at any
// other error. If write fails after it has changed its entity, it must also return the entity.
func (c *Call) WriteEach(ids []entity.ID, write func(i int, step Step) ([]entity.Entity, error), skips ...fault.Code) (all []entity.Entity, _ error) {
	for i, id := range ids {
		written, err := write(i, Nth(i))
		missing := fault.Is(err, fault.ServiceResourceNotFound)
		if missing { // An earlier attempt of the request may have deleted the entity.
			done, err := c.StepCompleted(Nth(i))
			if err != nil {
				return nil, err
			}
			if done {
				written = []entity.Entity{{ID: id}}
				written[0].Truncate()
			}
		}
		c.RecordChanged(written...)
		c.bulk.reject(id, err)
		if err != nil && !missing && !slices.Contains(skips, fault.CodeOf(err)) {
			return nil, err
		}
		all = append(all, written...)
	}
	return all, nil
}

// ApplyFilter applies the [Filter] of the call's collection, if any, to a query.
func (c *Call) ApplyFilter(queryReq *query.Request) error {
	if c.Kind.Filter != nil {
		return c.Kind.Filter.FilterQuery(queryReq)
	}
	return nil
}

// maxWastedPatch is the maximum number of bytes that a bulk update may write to the Raft log for
// entities that end up unchanged. A large patch is copied into a separate command for each selected
// entity, so without this limit one request could write a large amount of data to no effect.
const maxWastedPatch = 8 << 20

func errWastedPatch(changed int) error {
	return fault.New(fault.RequestTooLarge, "bulk update exceeded the per-request work limit after changing %d entities; send a smaller body", changed)
}

// ProposeInSteps processes ids in a sequence of commands, calling op to build each command from the
// remaining IDs. Each command processes as many IDs as its limits allow. If a command fails, the
// earlier changes remain, and a retry with the same idempotency key resumes at the failed command.
func (c *Call) ProposeInSteps(ids []entity.ID, op func([]entity.ID) command.Op) ([]entity.Entity, error) {
	var all []entity.Entity
	wasted := 0
	for i := 0; len(ids) > 0; i++ {
		if wasted > maxWastedPatch {
			return nil, errWastedPatch(len(all))
		}
		step := op(ids)
		out, err := c.ProposeStep(step, Nth(i))
		if len(all) > 0 && fault.Is(err, fault.ServiceResourceNotFound) {
			break // The remaining entities were removed concurrently.
		}
		if err != nil {
			c.bulk.reject(ids[0], err) // A command stops before any later entity that would fail.
			return nil, err
		}
		c.RecordChanged(out.Entities...)
		for _, e := range out.Errors {
			if e.Index < len(ids) {
				c.bulk.reject(ids[e.Index], faultOf(e))
			}
		}
		if out.Handled < 1 {
			return nil, fault.New(fault.Uncaught, "bulk command made no progress on %d entities", len(ids))
		}
		if update, ok := step.(command.UpdateEntities); ok {
			unstored := len(update.Patch)
			for k := range out.Entities {
				unstored -= len(out.Entities[k].JSON)
				if out.Entities[k].Truncated {
					unstored = 0 // A retry does not know the size of the entity.
				}
			}
			wasted += max(0, unstored)
		}
		all = append(all, out.Entities...)
		// out.Handled can exceed len(ids) on a retry. The outcome is then replayed from the first
		// attempt, whose query may have selected more entities.
		ids = ids[min(out.Handled, len(ids)):]
	}
	return all, nil
}

// SelectForWrite selects the entities for a bulk write by calling run, and reserves memory for the
// response. The path argument is the prefix of each entity's path in the response. A retry of the
// request selects the same entities. SelectForWrite does not authorize the query.
func (c *Call) SelectForWrite(v *storage.View, queryReq *query.Request, path string, run func() (*query.Page, error)) (*query.Page, error) {
	return selectOnce(c, queryReq, func() (*query.Page, error) { return selectWithinBudget(c, v, queryReq, path, run) })
}
