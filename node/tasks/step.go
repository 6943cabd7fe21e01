package tasks

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxHalvings is the maximum number of times that the batch size of a task is halved. It is enough
// to reduce the largest batch size that any task uses, 5,000, to a single item.
const maxHalvings = 12

// diskFullDelay is the delay before a step is repeated that was rejected for lack of disk space.
const diskFullDelay = 5 * time.Second

// step runs one step of a task. It returns false if the task could not be read or a proposal
// failed, in which case the runner backs off before running more steps of the application. If the
// handler reports that the task has no work, step sets *idle to the time at which the task should
// run again.
func (r *Runner) step(ctx context.Context, l *partitionState, q queuedTask, idle *time.Time) bool {
	// Read the clock first, so that the host and waitsAfterJump check this reading.
	p, started := l.partition, time.Now()
	t, purged, err := r.read(p, q.ID, q.App)
	if err != nil {
		return r.postpone(ctx, p, "read task", err)
	}
	isDue := t != nil && t.State == entity.TaskReady && t.NotBefore <= started.UnixMilli()
	if !isDue || waitsAfterJump(q, r.cfg.ClockJump()) {
		return true // The task or the clock has changed since the task was picked from the queue.
	}
	if purged {
		return r.propose(ctx, p, t, "gone", command.CancelTask{ID: t.ID})
	}
	kind := r.kinds[t.Kind]
	if kind == nil {
		return r.postpone(ctx, p, "find handler", fmt.Errorf("task %s has unknown kind %q", t.ID, t.Kind))
	}
	r.updateStats(t.Kind, func(c *KindStats) { c.Running++ })
	defer r.updateStats(t.Kind, func(c *KindStats) { c.Running-- })

	timeout := kind.Timeout
	if timeout == 0 {
		timeout = r.cfg.StepTimeout
	}
	stored, _ := l.halvings.LoadAndDelete(t.ID)
	halvings, _ := stored.(int)
	budget := r.cfg.Resources.NewBudget(fairshare.Client{}.In(uint32(t.App)).For(r.host.Organization(t.App)))
	defer budget.Close()
	ctx = fairshare.WithBudget(ctx, budget)
	limited, cancel := context.WithTimeout(ctx, timeout)
	release := func() { r.results <- stepResult{partitionState: l, id: q.ID, releaseOnly: true} }
	s, err := r.runHandler(limited, kind.Run, &Job{
		Task: *t, Partition: p, Now: started, Paused: r.cfg.Paused(),
		host: r.host, halvings: halvings, release: release,
	})
	cancel()
	if ctx.Err() != nil {
		return true // Leadership loss, cancellation and shutdown do not count as task failures.
	}
	if errors.Is(err, command.ErrMoved) {
		s = Step{Idle: true, NotBefore: time.Now().Add(movePollInterval)}
		err = nil
	}
	if err != nil {
		return r.fail(ctx, p, t, kind, err)
	}
	if s.Idle {
		*idle = s.NotBefore
		return true
	}
	if err := validateStep(&s); err != nil {
		return r.fail(ctx, p, t, kind, err)
	}
	op := command.StepTask{
		ID: t.ID, Revision: t.Revision, Effect: s.Effect, Finish: s.Finish,
		Done: s.Done, Total: s.Total, Body: s.Body, NotBefore: time.Now().UnixMilli(),
	}
	if !s.NotBefore.IsZero() {
		op.NotBefore = max(0, s.NotBefore.UnixMilli())
	}
	name := "step"
	// Use a new request ID when retrying with a smaller batch. Otherwise the state machine would
	// treat the retry as a duplicate and return the earlier rejection.
	if halvings > 0 {
		name += strconv.Itoa(halvings)
	}
	cmd := command.Command{Request: requestID(name, t.ID, t.Created, t.Revision), App: t.App, Op: op}
	var out command.Outcome
	if s.Propose == nil {
		out, err = r.host.ProposeIn(ctx, p, cmd)
	} else {
		out, err = s.Propose(ctx, cmd)
	}
	// A step without an effect has done its work elsewhere, for example by sending an email. Repeat
	// only the proposal, so that a full disk does not cause that work to be repeated indefinitely.
	for s.Effect == nil && fault.Is(err, fault.DiskFull) {
		release()
		if !backoff.Sleep(ctx, diskFullDelay) {
			return true
		}
		out, err = r.host.ProposeIn(ctx, p, cmd)
	}
	switch {
	case fault.Is(err, fault.DiskFull):
		// Delay only this task, because other tasks of the partition may be deleting data.
		*idle = time.Now().Add(diskFullDelay)
		return true
	case err != nil && out.Fault == nil:
		return r.postpone(ctx, p, "propose step", err)
	case out.IsMoved():
		return true // The partition that serves the application next repeats the step.
	case out.Fault != nil && out.Fault.Code == fault.RequestTooLarge && halvings < maxHalvings:
		l.halvings.Store(t.ID, halvings+1)
		return true
	case out.Fault == nil:
		if out.Work < command.Slice(command.DefaultBudget)/3 {
			halvings--
		}
		if halvings > 0 && !s.Finish {
			l.halvings.Store(t.ID, halvings)
		}
		r.updateStats(t.Kind, func(c *KindStats) {
			c.Steps++
			if s.Finish {
				c.Finished++
			}
		})
		return true
	}
	now, _, err := r.read(p, q.ID, q.App)
	if err != nil {
		return r.postpone(ctx, p, "reread task", err)
	}
	if now == nil || now.Revision != t.Revision || now.Created != t.Created {
		return true // Another proposal modified the task first.
	}
	return r.fail(ctx, p, t, kind, out.Fault)
}

// validateStep returns an error if the Raft log or the state machine would reject the given task
// step.
func validateStep(s *Step) error {
	if len(s.Body) > entity.MaxTaskBody {
		return fmt.Errorf("task body too large: %d bytes (maximum %d)", len(s.Body), entity.MaxTaskBody)
	}
	if s.Effect != nil {
		if kind := command.KindOf(s.Effect); !kind.MayBeEffect() {
			return fmt.Errorf("task step must not propose a command of kind %d", kind)
		}
	}
	return nil
}

// read returns a task, or nil if the task no longer exists or its application is not active. It
// also reports whether the application has been purged.
func (r *Runner) read(p entity.Partition, id entity.ID, app entity.AppID) (t *entity.Task, purged bool, err error) {
	view, err := activeView(r.host, p, app)
	if errors.Is(err, command.ErrMoved) {
		return nil, false, nil
	} else if err != nil {
		return nil, false, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	task, ok, err := tables.Tasks.Get(view, id)
	if err != nil {
		return nil, false, err
	}
	if !ok {
		return nil, false, nil
	}
	if app >= entity.FirstApp {
		purged, err = tables.Purged.Has(view, app)
	}
	return &task, purged, err
}

// postpone logs an error that prevented a step from completing, and returns false. The step is
// retried after a delay, and the error does not count as a task failure.
func (r *Runner) postpone(ctx context.Context, p entity.Partition, action string, err error) bool {
	if ctx.Err() == nil {
		r.log.Info("task step postponed", "partition", p, "doing", action, "error", err)
	}
	return false
}

// propose proposes a command that modifies a task and reports whether the proposal succeeded. It
// ignores a rejection, which means that the task was modified concurrently.
func (r *Runner) propose(ctx context.Context, p entity.Partition, t *entity.Task, action string, op command.Op) bool {
	_, err := r.host.ProposeIn(ctx, p, command.Command{Request: requestID(action, t.ID, t.Created, t.Revision), App: t.App, Op: op})
	if err != nil {
		return r.postpone(ctx, p, "mark task as "+action, err)
	}
	return true
}

// fail records a failed step and either schedules a retry or marks the task as dead.
func (r *Runner) fail(ctx context.Context, p entity.Partition, t *entity.Task, kind *Kind, cause error) bool {
	limit := kind.MaxAttempts
	if limit == 0 {
		limit = r.cfg.MaxAttempts
	}
	attempts := int(t.Attempts) + 1
	dead := ((attempts >= limit && !isTransient(cause)) || isPermanent(cause)) && !kind.isPeriodicIn(p)
	log := r.log.With("partition", p, "task", t.ID, "kind", t.Kind, "application", t.App, "attempts", attempts)
	if dead {
		log.Error("task failed permanently; manual retry required", "error", cause)
	} else {
		log.Warn("task step failed; retrying", "error", cause)
	}
	r.updateStats(t.Kind, func(c *KindStats) { c.Failures++ })
	return r.propose(ctx, p, t, "failed", command.FailTask{
		ID: t.ID, Revision: t.Revision, Error: fault.Truncate(cause.Error(), entity.MaxTaskError), Dead: dead,
		NotBefore: time.Now().Add(r.backoff(attempts)).UnixMilli(),
	})
}

// isTransient reports whether err is caused by a temporary cluster condition, so that a retry may
// succeed.
func isTransient(err error) bool {
	switch fault.CodeOf(err) {
	case fault.NoQuorum, fault.Timeout, fault.Overloaded, fault.DiskFull, fault.NoReplica, fault.Stopping:
		return true
	}
	return false
}

// backoff returns the exponential retry delay after the given number of failed attempts, with 25%
// jitter in either direction.
func (r *Runner) backoff(attempts int) time.Duration {
	delay := backoff.Delay(r.cfg.Backoff, r.cfg.MaxBackoff, attempts-1)
	return delay*3/4 + rand.N(delay/2+1)
}
