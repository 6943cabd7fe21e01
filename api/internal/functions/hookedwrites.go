package functions

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/entities"
	"github.com/trellisdb/trellis/api/internal/fairshare"
	"github.com/trellisdb/trellis/api/internal/functions/sandbox"
	"github.com/trellisdb/trellis/api/internal/validation"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/jsontext"
)

// This file runs hooks for the writes of a mutation. The host runs the hook to completion in a
// separate instance while the mutation is suspended in the write. The mutation's code therefore
// cannot skip the hook, interleave with it or share state with it.

const (
	memoryPerHookedRun = 64 << 20 // bytes of the pool for each run that [run.reserveHookTurn] admits
	maxHookedWaiters   = 4096
)

// reserveHookTurn limits the concurrent transactions of a deployment that has hooks. Otherwise they
// could take all of the organization's memory, and then all wait for memory for their hooks.
func (r *run) reserveHookTurn(ctx context.Context) (release func(), err error) {
	d := r.deployment
	isHook := func(f entity.Function) bool { return f.Kind == entity.FunctionBefore }
	if r.function.Kind == entity.FunctionQuery || !slices.ContainsFunc(d.manifest.Functions, isHook) {
		return func() {}, nil
	}
	d.hookTurnsOnce.Do(func() {
		d.hookTurns = fairshare.NewQueue(int(max(2, r.s.config.Memory/memoryPerHookedRun)), maxHookedWaiters)
	})
	client := fairshare.Address(auth.AddressOf(ctx))
	if !d.hookTurns.Enter(ctx, client, 1) {
		return nil, sandbox.ErrOverloaded
	}
	return func() { d.hookTurns.Leave(client, 1) }, nil
}

// hookRejection is a hook's Rejection of a write, which is thrown in the mutation.
type hookRejection struct{ reason, message string }

func (e *hookRejection) Error() string { return e.reason + ": " + e.message }

// response returns the form that "send" in js/core.js throws.
func (e *hookRejection) response() string {
	return fmt.Sprintf("![%s,%s]", jsontext.AppendString(nil, e.reason), jsontext.AppendString(nil, e.message))
}

// checkedWrite is a write that the collection's hook, if there is one, has accepted.
type checkedWrite struct {
	ops          []command.Op // empty if the hook has undone all changes
	size         int
	former, next *version
}

// check runs the collection's hook on an operation that leaves an entity as next, and applies the
// hook's changes to the operation and to next. It buffers nothing.
func (tx *transaction) check(ctx context.Context, c *collection, op command.Op, size int, former, next *version) (*checkedWrite, error) {
	w := &checkedWrite{[]command.Op{op}, size, former, next}
	functions := tx.run.deployment.manifest.Functions
	at := slices.IndexFunc(functions, func(f entity.Function) bool { return f.Kind == entity.FunctionBefore && f.Collection == c.Collection })
	if at < 0 {
		return w, nil
	}
	v := command.HookVersion{ID: next.ID, Created: next.Created, Modified: next.Modified, Entity: next.JSON}
	if former != nil && !former.deleted {
		v.Created, v.Modified, v.Former = former.Created, former.Modified, former.JSON
	}
	if len(next.unread) > 0 { // The hook sees the entity, so an increment depends on it.
		if err := cmp.Or(tx.countRead(len(v.Former)), tx.record(next.unread...)); err != nil {
			return nil, err
		}
	}
	patch, err := tx.runHook(ctx, c, &functions[at], &v)
	if err != nil || patch == nil {
		return w, err
	}
	settings, err := tx.settingsOf(c)
	if err != nil {
		return nil, err
	}
	if err := model.CheckHookPatch(nil, settings, patch, false); err != nil {
		return nil, err
	}
	if next.JSON, err = new(jsontext.Merger).Merge(next.JSON, patch, c.Required); err != nil {
		return nil, err
	}
	if len(v.Former) == 0 {
		return w, tx.replaceCreation(c, w)
	}
	// The commit validates the former version, so plain values can replace increments.
	update := updateIn(op)
	update.Patch, update.Create = difference(v.Former, next.JSON), nil
	if w.ops[0], w.size = update, size+len(update.Patch); update.Patch == nil {
		w.ops, next.Entity = nil, former.Entity
	}
	return w, nil
}

// runHook returns the changes that a hook makes to a version, or nil if there are none.
func (tx *transaction) runHook(ctx context.Context, c *collection, f *entity.Function, v *command.HookVersion) ([]byte, error) {
	r := tx.run
	if tx.hooks == nil {
		tx.hooks = &hookRunner{s: r.s, app: r.app, caller: r.caller}
	}
	var result validation.HookResult
	var cause error
	if err := r.guest.Block(func() { result, cause, _ = tx.hooks.run(ctx, r.deployment, f, c.Name, v) }); err != nil {
		return nil, err
	}
	switch failed := guestFailure(cause); {
	case failed != nil:
		return nil, &failure{"hook " + f.Name + " failed: " + failed.message, failed.stack}
	case cause != nil:
		return nil, cause
	case result.Rejected:
		return nil, &hookRejection{result.Reason, result.Message}
	}
	scratch := 4 * int64(len(result.Replacement))
	if err := r.guest.Charge(scratch); err != nil {
		return nil, err
	}
	defer r.guest.Release(scratch)
	return validation.HookPatch(c.Collection, v, result.Replacement)
}

// replaceCreation makes w create the entity w.next.
func (tx *transaction) replaceCreation(c *collection, w *checkedWrite) error {
	var item *command.NewEntity
	if create, ok := w.ops[0].(command.CreateEntities); ok {
		item = &create.Items[0]
	} else {
		update := updateIn(w.ops[0])
		w.ops[0], item = update, update.Create
	}
	item.JSON, w.size = w.next.JSON, w.size+len(w.next.JSON)
	// The state machine restores the defaults that the hook has removed, so remove them again.
	stored, err := tx.created(c, item)
	if err != nil {
		return err
	}
	patch := difference(stored.JSON, w.next.JSON)
	if patch == nil {
		return nil
	}
	put := &entities.Operation{Method: "PUT", Segments: []string{item.ID.String()}, Body: patch}
	put.Exists = true
	op, err := tx.data.Build(c.Type, put)
	w.ops, w.size = append(w.ops, op), w.size+len(patch)
	return err
}

// difference returns the patch that turns one object into another, or nil if they are equal.
func difference(from, to []byte) []byte {
	remaining := map[string][]byte{}
	for m := range jsontext.Members(from) {
		remaining[m.Folded()] = m.Value
	}
	var patch jsontext.Builder
	for m := range jsontext.Members(to) {
		if !bytes.Equal(remaining[m.Folded()], m.Value) {
			patch.Key(m.Key).Raw(m.Value)
		}
		delete(remaining, m.Folded())
	}
	for m := range jsontext.Members(from) {
		if remaining[m.Folded()] != nil {
			patch.Key(m.Key).Null()
		}
	}
	if patch.IsEmpty() {
		return nil
	}
	return patch.Finish()
}
