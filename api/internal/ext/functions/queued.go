package functions

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxCallAttempts is the number of failed attempts after which a queued call is marked as failed.
const maxCallAttempts = 12

// Callers of queued calls in the log.
const (
	labelSchedule = "schedule"
	labelCron     = "cron"
	labelTrigger  = "trigger"
)

var changeOutcomes = map[command.CallChange]string{
	command.FinishCall: "completed", command.BackOffCall: "retrying", command.FailCall: "failed", command.PostponeCall: "postponed",
}

// storedCall is a call together with the state of its schedule.
type storedCall struct {
	entity.Call
	cronTime int64 // cron time of the schedule's queued call
}

func readCall(v *storage.View, app entity.AppID, id entity.ID) (c storedCall, found bool, err error) {
	c.Call, found, err = tables.Calls.In(app).Get(v, id)
	if err != nil {
		return c, found, err
	}
	if c.Cron == "" {
		return c, found, nil
	}
	schedule, _, err := tables.Schedules.In(app).Get(v, c.Function)
	c.cronTime = schedule.Time
	return c, found, err
}

// ref returns the reference by which a command completes or changes the call. For a cron call, it
// includes the next due time, skipping times that have already passed.
func (c *storedCall) ref() (ref command.CallRef, err error) {
	ref = command.CallRef{ID: c.ID, Revision: c.Revision}
	switch {
	case c.Cron == "":
	case c.Due < c.cronTime: // See findLateCronCalls.
		ref.NextCron, err = nextScheduleTime(c.Cron, c.cronTime)
	default:
		ref.NextCron, err = nextCron(c.Cron, max(time.Now().UnixMilli(), c.cronTime))
	}
	return ref, err
}

// runCall attempts a queued call once. If it cannot record an outcome, the call stays due, so
// runCall waits before it returns. The budget of ctx must hold [maxCallBytes].
func (s *Service) runCall(ctx context.Context, app *wire.Application, id entity.ID) {
	if err := panics.Catch(s.parts.Log, "queued call", func() error { return s.attemptCall(ctx, app, id) }); err != nil {
		s.warnUnlessTransient(ctx, "failed to run queued call; retrying", app.Number, err)
		backoff.Sleep(ctx, s.parts.Backoff)
	}
}

func (s *Service) attemptCall(ctx context.Context, app *wire.Application, id entity.ID) error {
	var call storedCall
	var d *deployed
	// The read is linearizable, so a deposed leader does not start a call that has been completed.
	err := cluster.Read(ctx, s.parts.Cluster, app.Number, func(v *storage.View) (err error) {
		var found bool
		call, found, err = readCall(v, app.Number, id)
		if err != nil {
			return err
		}
		if !found || call.State == entity.CallFailed || call.Due > time.Now().UnixMilli() {
			return nil
		}
		d, err = s.programs.get(v, app)
		return err
	})
	if err != nil {
		return err
	}
	if d == nil {
		return nil
	}
	fairshare.BudgetOf(ctx).Release(max(0, maxCallBytes-2*int(call.Size())))
	var change command.ChangeCall
	switch {
	case call.Kind == entity.CallEmail:
		change = s.sendEmail(ctx, app, &call.Call)
	case call.Function == entity.MigrationsCall: // Release 0.3 may have left this call in the queue.
		change.Change = command.FinishCall
	default:
		change, err = s.callFunction(ctx, app, d, &call)
	}
	if err != nil {
		return err
	}
	if change.Change == 0 {
		return nil
	}
	if change.Call, err = call.ref(); err != nil {
		return err
	}
	// Wait for disk space, because another attempt would send the email or run the action again.
	for again := true; again; again = fault.Is(err, fault.DiskFull) && backoff.Sleep(ctx, s.parts.Backoff) {
		_, err = cluster.Do(ctx, s.parts.Cluster, command.Unrestricted(), app.Number, change)
	}
	if err == nil {
		s.runner.outcomes.WithLabelValues(changeOutcomes[change.Change]).Inc()
	}
	if fault.Is(err, fault.EntityNotFound) { // The call was deleted, or a commit that timed out has completed it.
		return nil
	}
	return err
}

// callFunction runs the function of a call. It returns the resulting change of the call, or the
// zero value if the call needs none.
func (s *Service) callFunction(ctx context.Context, app *wire.Application, d *deployed, call *storedCall) (none command.ChangeCall, err error) {
	by := caller{Cause: call.Cause, label: labelSchedule}
	kind := "mutation or action"
	if call.Kind == entity.CallTrigger {
		by.label, kind = labelTrigger, "trigger"
	} else if call.Cron != "" {
		by.label = labelCron
	}
	f := d.manifest.Function(call.Function)
	if f != nil && f.Kind == entity.FunctionAfter && call.Kind == entity.CallTrigger {
		moved, err := s.hasMoved(ctx, app.Number, &call.Call, f)
		if err != nil {
			return none, err
		}
		if moved {
			f, kind = nil, "trigger of the same collection"
		}
	}
	if !canRun(f, call.Kind) {
		// The call is retried like one that throws, because another deployment may restore the function.
		problem := fmt.Sprintf("the deployment has no %s named %s", kind, call.Function)
		s.logs.add(app, &logRecord{ID: entity.NewID().String(), Node: s.parts.Node, Function: call.Function, Kind: "unknown", Caller: by.label, Outcome: "failed", Error: problem})
		return s.failedAttempt(&call.Call, problem), nil
	}
	if !by.User.IsZero() {
		// A deleted user keeps the UUID and has an empty name, so that code can still clean up.
		account, err := s.parts.Directory.FindAccount(ctx, app.Number, by.User.String())
		if err != nil {
			return none, err
		}
		if account != nil && account.ID == by.User {
			by.username = account.Username
		}
	}
	args, err := s.callArgs(&call.Call, f)
	if err != nil {
		return none, err
	}
	ref, err := call.ref()
	if err != nil {
		return none, err
	}
	r := s.newRun(app, d, f, by, args)
	r.queued = true
	r.admit = func(_ context.Context, next *entity.Function) error {
		if next != nil && next.Collection != f.Collection {
			return errCallChanged
		}
		return nil
	}
	var result *command.FunctionResult
	if f.Kind == entity.FunctionAction {
		queue := fairshare.ID(app.Organization).For(app.Organization)
		result, err = r.act(ctx, queue, call.ID.String())
	} else {
		limits := *r.runtime
		limits.maxResult, r.runtime = maxCommand, &limits // The result is discarded, so it may be any entity.
		result, err = r.mutate(ctx, commitOptions{completes: &ref})
	}
	completed, changed := err == nil, errors.Is(err, errCallChanged) // A Rejection also completes the call.
	err = r.finish(result, err)
	switch {
	case completed && f.Kind == entity.FunctionAction:
		return command.ChangeCall{Change: command.FinishCall}, nil
	case completed:
		s.runner.outcomes.WithLabelValues(changeOutcomes[command.FinishCall]).Inc()
		return none, nil
	case changed || ctx.Err() != nil:
		return none, nil
	case fault.Is(err, fault.FunctionFailed) || fault.ClientError(err) != nil:
		return s.failedAttempt(&call.Call, r.record.Error), nil
	}
	// Overload, contention and cluster errors are not the function's fault, and count no attempt.
	s.warnUnlessTransient(ctx, "failed to run queued call; retrying", app.Number, err)
	return command.ChangeCall{Change: command.PostponeCall, Due: time.Now().Add(s.parts.Backoff + rand.N(s.parts.Backoff)).UnixMilli()}, nil
}

// canRun reports whether the function f, which may be nil, can run a call of the given kind.
func canRun(f *entity.Function, kind entity.CallKind) bool {
	if f == nil {
		return false
	}
	if kind == entity.CallTrigger {
		return f.Kind == entity.FunctionAfter
	}
	return isSchedulable(f)
}

// hasMoved reports whether a trigger now belongs to another collection than its queued call.
func (s *Service) hasMoved(ctx context.Context, app entity.AppID, call *entity.Call, trigger *entity.Function) (moved bool, err error) {
	deleted := len(call.Entity) == 0
	version := call.Entity
	if deleted {
		version = call.Former
	}
	e, err := entity.DecodeRecord(version)
	if err != nil {
		return false, err
	}
	err = cluster.Read(ctx, s.parts.Cluster, app, func(v *storage.View) error {
		id, _, err := storage.ReadCollectionID(v, app, trigger.Collection)
		moved = call.ID != entity.TriggerCallID(app, id, e.Rev, deleted)
		return err
	})
	return moved, err
}

// failedAttempt returns the change that records a failed attempt.
func (s *Service) failedAttempt(call *entity.Call, problem string) command.ChangeCall {
	problem = fault.Truncate(problem, entity.MaxCallError)
	if call.Attempts+1 >= maxCallAttempts {
		return command.ChangeCall{Change: command.FailCall, Error: problem}
	}
	delay := backoff.Delay(s.parts.Backoff, s.parts.MaxBackoff, int(call.Attempts))
	return command.ChangeCall{Change: command.BackOffCall, Due: time.Now().Add(delay).UnixMilli(), Error: problem}
}

// callArgs returns the arguments that the function of a call receives.
func (s *Service) callArgs(call *entity.Call, f *entity.Function) ([]byte, error) {
	if call.Kind != entity.CallTrigger {
		if len(call.Args) == 0 { // A cron call has none.
			return []byte("{}"), nil
		}
		return call.Args, nil
	}
	typ, err := s.parts.Data.Type(f.Collection, 0) // Only the name is needed.
	if err != nil {
		return nil, err
	}
	args, err := appendTriggerVersion([]byte(`{"former":`), call.Former, typ.Name)
	if err != nil {
		return nil, err
	}
	args, err = appendTriggerVersion(append(args, `,"entity":`...), call.Entity, typ.Name)
	return append(args, '}'), err
}

func appendTriggerVersion(dst, stored []byte, typ string) ([]byte, error) {
	if len(stored) == 0 {
		return append(dst, "null"...), nil
	}
	e, err := entity.DecodeRecord(stored)
	if err != nil {
		return nil, err
	}
	if len(e.JSON) == 0 {
		return fmt.Appendf(dst, `{"uuid":"%s","truncated":true}`, e.ID), nil
	}
	return wire.AppendSystem(dst, &e, typ), nil
}
