package functions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/ext/functions/spelling"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file applies package spelling to the writes and the queries of an application's code.

// ambiguous is the reason of the Rejection for a [spelling.Conflict].
const ambiguous = "ambiguous_property"

// checkWritten returns a *hookRejection if the properties have another form of a name in the code.
// A program of the deployment must have started.
func (d *deployed) checkWritten(collection string, properties []byte, declared spelling.Declared) error {
	err := d.names.Load().Check(properties, declared)
	if c, ok := errors.AsType[*spelling.Conflict](err); ok {
		const format = "%v in the application's code; send it in that form, or %s in the schema of collection %s"
		return &hookRejection{ambiguous, fmt.Sprintf(format, c, c.Remedy, collection), fault.Truncate(c.Path, fault.MaxProperty)}
	}
	return err
}

// checkNames rejects a write that a hook has accepted, if it stores another form of a name in the
// code.
func (h *hookRunner) checkNames(ctx context.Context, r *run, v *command.HookVersion, result *validation.HookResult) error {
	if len(v.Entity) == 0 {
		return nil
	}
	check := func(respell bool) error {
		return fairshare.BudgetOf(ctx).Compute(ctx, len(v.Entity)+len(v.Former), func() error {
			written, err := changedBy(v, result.Patch)
			if err == nil && respell {
				written, err = r.deployment.names.Load().Respell(written, r.hooked)
			}
			if err != nil {
				return err
			}
			return r.deployment.checkWritten(r.function.Collection, written, r.hooked)
		})
	}
	err := check(false)
	if !errors.As(err, new(*hookRejection)) {
		return err
	}
	// Administrators and Usergrid's clients may choose the case of a top-level name, because the hook
	// has seen it in the code's spelling.
	isOwned, ownedErr := h.service.parts.Directory.Owned(ctx, h.app.Application, h.app.Number)
	if ownedErr != nil {
		return ownedErr
	}
	if h.caller.Admin || !isOwned {
		err = check(true)
	}
	rejected, isRejected := errors.AsType[*hookRejection](err)
	if !isRejected {
		return err
	}
	*result = validation.HookResult{Rejected: true, Reason: rejected.reason, Message: rejected.message, Property: rejected.property}
	r.result = &command.FunctionResult{Rejected: true, Reason: rejected.reason, Message: rejected.message} // for the log
	return nil
}

// changedBy returns the top-level properties that a write and its hook's patch, if any, change.
func changedBy(v *command.HookVersion, patch []byte) (written []byte, err error) {
	written = v.Entity
	if patch != nil {
		written, err = new(jsontext.Merger).Merge(written, patch, nil)
	}
	if err == nil && len(v.Former) > 0 {
		written = difference(v.Former, written)
	}
	return written, err
}

// checkResults returns a *hookRejection if a query has selected or sorted an entity by another form
// of a path, which the code would see as absent.
func (tx *transaction) checkResults(c *collection, q *ql.Query, result *entities.Result) error {
	paths := slices.DeleteFunc(q.Properties(), cond.IsSystem)
	if len(paths) == 0 {
		return nil
	}
	for i, path := range paths {
		paths[i] = q.Spelling(path)
	}
	names := spelling.OfPaths(paths)
	for _, e := range result.Entities {
		err := names.Check(e.JSON, tx.declared(c))
		if conflict, ok := errors.AsType[*spelling.Conflict](err); ok {
			const format = "the stored %v in the query; query it in the stored form, or %s in the schema of collection %s"
			return &hookRejection{ambiguous, fmt.Sprintf(format, conflict, conflict.Remedy, c.Collection), ""}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// declared returns the declared paths of a collection in the transaction's view.
func (tx *transaction) declared(c *collection) spelling.Declared {
	return func() (*model.Paths, error) {
		if c.writer == nil {
			if _, err := tx.writerOf(c); err != nil {
				return nil, err
			}
		}
		return c.writer.Paths, nil
	}
}

// respelled returns the argument of a hook or a trigger, in whose entities the top-level names are
// spelled as the code reads them. Clients can choose another case if the collection declares none.
func (r *run) respelled(declared spelling.Declared) ([]byte, error) {
	var args jsontext.Builder
	for m := range jsontext.Members(r.args) {
		start := 0
		if jsontext.First(m.Value) == '[' { // See withNumbers.
			start = 1
		}
		end := start + jsontext.ValueEnd(m.Value[start:])
		version, err := r.deployment.names.Load().Respell(m.Value[start:end], declared)
		if err != nil {
			return nil, err
		}
		args.Key(m.Key).Raw(slices.Concat(m.Value[:start], version, m.Value[end:]))
	}
	return args.Finish(), nil
}

// input returns the arguments that the handler receives.
func (r *run) input() ([]byte, error) {
	switch r.function.Kind {
	case entity.FunctionBefore:
		return r.respelled(func() (paths *model.Paths, err error) {
			blockErr := r.guest.Block(func() { paths, err = r.hooked() })
			return paths, cmp.Or(blockErr, err)
		})
	case entity.FunctionAfter:
		c, err := r.tx.collection(r.function.Collection)
		if err != nil {
			return nil, err
		}
		return r.respelled(r.tx.declared(c))
	case entity.FunctionQuery, entity.FunctionMutation, entity.FunctionAction:
		name, expected := r.deployment.names.Load().Misspelled(r.args)
		if name != "" {
			const format = "invalid arguments for function %s: %.100q must be spelled %.100q, as in the application's code"
			return nil, callError{fault.New(fault.IllegalArgument, format, r.function.Name, name, expected).WithProperty(name)}
		}
	}
	return r.args, nil
}

// storedPaths loads the current declared paths of a collection at most once. It implements
// [compiled.ResourceBudget].
type storedPaths struct {
	ctx    context.Context
	budget *fairshare.ResourceBudget
	memory fairshare.Reservation // must be released after the last use
	get    spelling.Declared
}

// newStoredPaths requires a context with a budget.
func (s *Service) newStoredPaths(ctx context.Context, app entity.AppID, collection string) *storedPaths {
	budget := fairshare.BudgetOf(ctx)
	p := &storedPaths{ctx: ctx, budget: budget, memory: budget.Reservation(storage.FreeValueBytes)}
	var paths *model.Paths
	read := func(v *storage.View) error {
		settings, _, err := storage.SettingsByName(v, app, collection)
		if err != nil {
			return err
		}
		paths, err = compiled.Paths(p, v, app, collection, &settings)
		return err
	}
	p.get = sync.OnceValues(func() (_ *model.Paths, err error) {
		pauseErr := budget.Pause(ctx, func() { err = cluster.Read(ctx, s.parts.Cluster, app, read) })
		return paths, cmp.Or(pauseErr, err)
	})
	return p
}

// Compute implements [compiled.ResourceBudget].
func (p *storedPaths) Compute(size int, f func() error) error {
	return p.budget.Compute(p.ctx, size, f)
}

// Reserve implements [compiled.ResourceBudget].
func (p *storedPaths) Reserve(n int) error { return p.memory.Grow(p.ctx, n) }
