// Package cluster gives the API packages access to replicated data. They read through views and
// write by proposing commands. A rejected command is reported as an error.
//
// The package keeps no state. A package that needs more methods from a node defines its own
// interface.
package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/readbudget"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/tracing"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Proposer proposes commands to the replicated state machine.
type Proposer interface {
	// Propose runs a command in an application's partition and returns its outcome, which may be a
	// rejection. It fills in the command's request ID and time if they are zero.
	Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error)
}

// Chain is a [Proposer] to which further steps can be added before it is first used.
type Chain struct{ Proposer }

// Wrap adds a step that receives each command first. The step must pass the commands on to next.
func (c *Chain) Wrap(step func(next Proposer) Proposer) { c.Proposer = step(c.Proposer) }

// ErrNotProposed is the cause of a rejection that a [Proposer] made without the state machine. An
// earlier attempt of the same request may nevertheless have succeeded.
var ErrNotProposed = errors.New("command was not proposed")

// Viewer opens read-only views of application data.
type Viewer interface {
	// View opens a linearizable view of the partition of an application. The caller must
	// close it.
	View(ctx context.Context, app entity.AppID) (*storage.View, error)
}

// Node combines the node methods that most API packages need.
type Node interface {
	Proposer
	Viewer
}

// Do runs an operation in an application. If the operation is rejected, Do returns the rejection as
// an error. The by argument identifies the caller, who is subject to row-level rules. Pass
// command.Unrestricted to bypass the rules, but only for administrators and for the server's own
// work. Hooks and triggers then still see the caller of the request to which ctx belongs.
func Do(ctx context.Context, p Proposer, by command.Caller, app entity.AppID, op command.Op) (command.Outcome, error) {
	return Run(ctx, p, by, command.Command{App: app, Op: op})
}

// Run is like [Do], but takes a full command, whose request ID, time or actor may already be set.
// If the command exhausts its work budget, both functions resubmit it until it finishes; see
// [command.Complete].
func Run(ctx context.Context, p Proposer, by command.Caller, cmd command.Command) (command.Outcome, error) {
	cmd.By = by
	if !by.SubjectToRules && cmd.OnBehalfOf.Kind == 0 {
		cmd.OnBehalfOf = actorOf(wire.RequestIn(ctx))
	}
	// Record the write in ctx even if it returns an error, because the command may still take
	// effect.
	defer entity.Wrote(ctx)
	spanCtx, end := tracing.StartSpan(ctx, "write")
	out, err := command.Complete(cmd, func(part command.Command) (command.Outcome, error) {
		out, err := p.Propose(spanCtx, part.App, part)
		notApplied := fault.Is(err, fault.Overloaded) || fault.Is(err, fault.DiskFull) || fault.Is(err, fault.Stopping)
		if out.Fault == nil && !notApplied {
			readbudget.Wrote(ctx)
		}
		return out, err
	})
	if err == nil && out.Fault != nil {
		err = out.Fault
	}
	end(err)
	return out, err
}

// actorOf returns the actor of the commands that a request causes. req is nil for background work.
func actorOf(req *wire.Request) command.Actor {
	if req == nil || req.Principal == nil {
		return command.Actor{Kind: command.ActorServer}
	}
	// Management routes admit only the administrators of the application that they change.
	manages := req.App == nil && req.Principal.Kind != auth.Anonymous && req.Principal.Kind != auth.AppUser
	if manages || req.Access.Everything() {
		return command.Actor{Kind: command.ActorAdmin}
	}
	if user, ok := req.User(); ok {
		return command.Actor{Kind: command.ActorUser, User: user}
	}
	return command.Actor{Kind: command.ActorGuest}
}

// Succeeded reports whether an earlier attempt of the request with the given idempotency key and
// fingerprint succeeded. A request can consist of several commands, and commandID selects the one
// to check. A zero commandID selects the first command, which counts as successful only if it
// processed all the entities that the request selected.
func Succeeded(ctx context.Context, v Viewer, app entity.AppID, key, fingerprint, commandID command.RequestID) (bool, error) {
	recorded, found, err := lookupOutcome(ctx, v, app, key, fingerprint, commandID)
	if err != nil {
		return false, err
	}
	if !found || recorded.Record.Outcome.Fault != nil || recorded.Record.Outcome.Remaining > 0 {
		return false, nil
	}
	all, err := command.DecodeSelection(recorded.Selected)
	handled := recorded.Record.Outcome.Handled
	for _, step := range recorded.Record.Outcome.Steps {
		if step.Action == command.Connected || step.Action == command.Disconnected {
			handled-- // A write by query has a separate step for the entity itself.
		}
	}
	return commandID != (command.RequestID{}) || len(all.Entities) <= max(1, handled), err
}

// Recorded returns the record of one command of the request with the given idempotency key and
// fingerprint. A zero commandID selects the first command. The outcome is complete, as described
// for [command.Record.Restore], but no read rule has been applied to its entities.
func Recorded(ctx context.Context, v Viewer, app entity.AppID, key, fingerprint, commandID command.RequestID) (rec command.Record, found bool, err error) {
	recorded, found, err := lookupOutcome(ctx, v, app, key, fingerprint, commandID)
	if err != nil {
		return rec, false, err
	}
	if !found {
		return rec, false, nil
	}
	err = Read(ctx, v, app, func(v *storage.View) error {
		details, err := storage.ReadDetails(v, app, recorded.Command)
		if err != nil {
			return err
		}
		return recorded.Record.Restore(&details, func(at entity.End) (entity.Entity, error) {
			e, _, err := storage.ReadEntity(v, app, at.Collection, at.Seq)
			return e, err
		})
	})
	return recorded.Record, err == nil, err
}

// SelectedBefore returns the entities that a query selected in an earlier attempt of the request
// with the given idempotency key and fingerprint. The selection is empty if none of the request's
// commands has run.
func SelectedBefore(ctx context.Context, v Viewer, app entity.AppID, key, fingerprint command.RequestID) (command.Selection, error) {
	recorded, _, err := lookupOutcome(ctx, v, app, key, fingerprint, command.RequestID{})
	if err != nil {
		return command.Selection{}, err
	}
	return command.DecodeSelection(recorded.Selected)
}

// lookupOutcome returns the recorded outcome of one command of a request with an idempotency key. A
// zero commandID selects the first command.
func lookupOutcome(ctx context.Context, v Viewer, app entity.AppID, key, fingerprint, commandID command.RequestID) (recorded command.IdempotencyRecord, found bool, err error) {
	err = Read(ctx, v, app, func(v *storage.View) error {
		// The first command's outcome is stored under the idempotency key, and each later command's
		// outcome under its command ID.
		for _, id := range []command.RequestID{key, commandID} {
			raw, ok, err := tables.Responses.In(app).Of(command.ShardOf(key)).Get(v, id)
			if err != nil {
				return err
			}
			if !ok {
				return nil
			}
			a, err := command.DecodeIdempotencyRecord(raw)
			if err != nil {
				return err
			}
			if a.Fingerprint != fingerprint {
				return nil
			}
			if commandID == (command.RequestID{}) || a.Command == commandID {
				recorded, found = a, true
				return nil
			}
		}
		return nil
	})
	return recorded, found, err
}

// Read calls f with a view of an application's partition and closes the view when f returns.
func Read(ctx context.Context, v Viewer, app entity.AppID, f func(*storage.View) error) error {
	view, err := v.View(ctx, app)
	if err != nil {
		return err
	}
	return WithView(view, f)
}

// Renames reads an application's renames.
func Renames(ctx context.Context, v Viewer, app entity.AppID) (renames entity.Renames, err error) {
	err = Read(ctx, v, app, func(v *storage.View) (err error) {
		renames, err = v.Renames(app)
		return err
	})
	return renames, err
}

// PendingSubmission returns the ID and the command of the deployment that awaits its activation. It
// returns zero values if there is no such deployment. It ignores a dry run.
func PendingSubmission(v *storage.View, app entity.AppID) (uint64, command.SubmitDeployment, error) {
	build, pending, err := tables.Build.In(app).Get(v)
	if err != nil {
		return 0, command.SubmitDeployment{}, err
	}
	if !pending || build.Activated || build.DryRun {
		return 0, command.SubmitDeployment{}, nil
	}
	stored, _, err := tables.BuildCommand.In(app).Get(v.Transient())
	if err != nil {
		return 0, command.SubmitDeployment{}, err
	}
	submission, err := command.DecodeSubmission(stored)
	return build.ID, submission, err
}

// PendingConfigure is like [PendingSubmission], but returns only the change of settings. It returns
// zero values if the deployment has none.
func PendingConfigure(v *storage.View, app entity.AppID) (uint64, command.Configure, error) {
	id, submission, err := PendingSubmission(v, app)
	if err != nil {
		return 0, command.Configure{}, err
	}
	for _, op := range submission.Ops {
		if configure, ok := op.(command.Configure); ok {
			return id, configure, nil
		}
	}
	return 0, command.Configure{}, nil
}

type keepRevisionKey struct{}

// KeepRevision returns a context in which a change of a role does not increment the application's
// [entity.AppModel.Revision]. It is for a caller that has read the revision, and that will propose
// a [command.Configure] with it after the change.
func KeepRevision(ctx context.Context) context.Context {
	return context.WithValue(ctx, keepRevisionKey{}, true)
}

// KeepsRevision reports whether ctx is derived from a result of [KeepRevision].
func KeepsRevision(ctx context.Context) bool { return ctx.Value(keepRevisionKey{}) != nil }

// WithView calls f with view and then closes the view, even if f panics. A leaked view would block
// compaction indefinitely.
func WithView(view *storage.View, f func(*storage.View) error) (err error) {
	defer func() {
		// A denied read takes precedence, because f may have mistaken the missing value for a
		// corrupt one.
		if closeErr := view.Close(); closeErr != nil && (err == nil || fault.Is(err, fault.Corrupt)) {
			err = fmt.Errorf("close storage view: %w", closeErr)
		}
	}()
	return f(view)
}
