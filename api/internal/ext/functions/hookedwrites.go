package functions

import (
	"context"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file runs hooks for the writes of a mutation. The host runs the hook to completion in a
// separate instance while the mutation is suspended in the write. The mutation's code therefore
// cannot skip the hook, interleave with it or share state with it.

// hookRejection is a Rejection that the host throws in a function, usually on behalf of a hook.
type hookRejection struct{ reason, message, property string }

func (e *hookRejection) Error() string { return e.reason + ": " + e.message }

// thrownResponse returns the response for which "send" in js/core.js throws a Rejection, or an
// Error if reason is empty.
func thrownResponse(reason, message, property string) string {
	return fmt.Sprintf("![%s,%s,%s]", jsontext.AppendString(nil, reason), jsontext.AppendString(nil, message), jsontext.AppendString(nil, property))
}

// hookOf returns the hook of a collection, or nil if it has none.
func (tx *transaction) hookOf(c *collection) *entity.Function {
	functions := tx.run.deployment.manifest.Functions
	if at := slices.IndexFunc(functions, func(f entity.Function) bool { return f.Kind == entity.FunctionBefore && f.Collection == c.Collection }); at >= 0 {
		return &functions[at]
	}
	return nil
}

// runHook runs a hook on a write. It returns the hook's rejection as an error, but with the result.
func (tx *transaction) runHook(ctx context.Context, c *collection, f *entity.Function, v *command.HookVersion) (result validation.HookResult, err error) {
	r := tx.run
	if tx.hooks == nil {
		tx.hooks = &hookRunner{service: r.service, app: r.app, caller: r.caller, isNested: true}
	}
	var cause error
	if err := r.guest.Block(func() { result, cause, _ = tx.hooks.run(ctx, r.deployment, f, c.Name, v, tx.declared(c)) }); err != nil {
		return result, err
	}
	if failed := guestFailure(cause); failed != nil {
		return result, &failure{"hook " + f.Name + " failed: " + failed.message, failed.stack}
	}
	if cause != nil {
		return result, cause
	}
	switch {
	case result.Rejected:
		return result, &hookRejection{result.Reason, result.Message, result.Property}
	case result.Invalid != nil:
		return result, result.Invalid
	}
	return result, nil
}
