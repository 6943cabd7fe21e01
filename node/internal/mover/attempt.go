package mover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// targetTimeout is the time that a new partition has to become ready for an application.
	targetTimeout = time.Minute
	// fenceTimeout is the time from the fence until the switch after which a move is aborted.
	fenceTimeout = 5 * time.Second
)

var errLeaderChanged = errors.New("the source partition has a new leader")

// attempt is the work of one leader of the source partition on a move.
type attempt struct {
	*Mover
	source *replica.Replica
	term   uint64 // term in which this node leads the source
	move   entity.Move
	fenced time.Time // time at which this attempt proposed the fence, or zero
}

// run continues a move from its recorded state. After an error, it must be called again.
func (a *attempt) run(ctx context.Context, id uint32) error {
	var found bool
	err := a.readSystem(ctx, func(v *storage.View) (err error) {
		a.move, found, err = tables.Moves.Get(v, id)
		return err
	})
	if err != nil {
		return err
	}
	if !found || a.move.IsFinished() {
		return nil
	}
	if a.move.State == entity.MoveCopying {
		// Handled is the new attempt's number, or 0 if the move has had too many attempts.
		out, err := a.propose(ctx, entity.System, entity.Management, command.SetMove{Action: command.MoveAttempt, Move: entity.Move{ID: id, Attempt: a.move.Attempt}})
		if err != nil {
			return err
		}
		if out.Handled == 0 {
			return nil
		}
		a.move.Attempt = uint32(out.Handled)
		a.move.Bytes = 0
		a.move.Percent = 0
		a.cfg.Log.Info("copying application", "app", a.move.App, "partition", a.move.From, "target", a.move.To, "attempt", a.move.Attempt)
		if err := a.transfer(ctx); err != nil {
			return a.abort(ctx, command.MoveAbort, err)
		}
		a.move.State, a.move.Percent = entity.MoveMoved, 100
	}
	return a.complete(ctx)
}

// transfer copies the application, fences it and switches its route.
func (a *attempt) transfer(ctx context.Context) error {
	a.before(ctx, StepStart)
	if err := a.awaitTarget(ctx); err != nil {
		return err
	}
	if err := a.setResidence(ctx, a.move.To, entity.ResidenceIncoming); err != nil {
		return err
	}
	c := copier{attempt: a, tracker: newTracker(a.move.From, a.move.App)}
	defer a.source.Machine().Observe(c.tracker.note)()
	a.trackers.Store(a.move.From, c.tracker)
	defer a.trackers.CompareAndDelete(a.move.From, c.tracker)
	if err := c.copyAll(ctx); err != nil {
		return err
	}

	a.before(ctx, StepFence)
	a.fenced = time.Now()
	ctx, cancel := context.WithTimeout(ctx, fenceTimeout)
	defer cancel()
	if err := a.setResidence(ctx, a.move.From, entity.ResidenceFenced); err != nil {
		return err
	}
	fence := a.source.Machine().Residences()[a.move.App]
	if fence.State != entity.ResidenceFenced || fence.Attempt != a.move.Attempt {
		return errLeaderChanged
	}
	if err := a.source.Machine().WaitApplied(ctx, fence.Index); err != nil {
		return err
	}
	if _, err := c.sendChanges(ctx, nil); err != nil {
		return err
	}
	if err := c.flush(ctx); err != nil {
		return err
	}
	// A follower may have installed a snapshot, whose changes the tracker has missed.
	if !a.isLeader() {
		return errLeaderChanged
	}
	a.move.Index = fence.Index + fence.Offset
	a.before(ctx, StepSwitch)
	if ctx.Err() != nil {
		return errors.New("the last changes were not copied in time")
	}
	return a.record(ctx, command.MoveSwitch, nil)
}

func (a *attempt) isLeader() bool { return a.source.IsLeader() && a.source.LeaderTerm() == a.term }

func (a *attempt) awaitTarget(ctx context.Context) error {
	for deadline := time.Now().Add(targetTimeout); ; {
		err := a.host.CheckTarget(ctx, a.move.To)
		if err == nil || time.Now().After(deadline) || !backoff.Sleep(ctx, a.cfg.Poll) {
			return err
		}
	}
}

// abort ends the move, unless another leader will continue it. If a switch with an unknown outcome
// was applied, the system partition rejects the abort.
func (a *attempt) abort(ctx context.Context, action command.MoveAction, cause error) error {
	if ctx.Err() != nil || !a.isLeader() {
		return nil
	}
	err := a.record(ctx, action, cause)
	if err == nil {
		a.cfg.Log.Warn("move aborted", "app", a.move.App, "partition", a.move.From, "target", a.move.To, "error", cause)
	} else if fault.Is(err, fault.Conflict) {
		return nil
	}
	return err
}

// complete activates the target's copy, and finishes the move when the source's is obsolete.
func (a *attempt) complete(ctx context.Context) error {
	a.before(ctx, StepActivate)
	if active, err := a.activate(ctx); !active {
		return err
	}
	activated := time.Now()
	if !a.fenced.IsZero() {
		a.cfg.OnFence(activated.Sub(a.fenced))
		a.cfg.Log.Info("application moved", "app", a.move.App, "partition", a.move.To, "bytes", a.move.Bytes, "took", activated.Sub(a.fenced))
	}
	a.host.Publish(ctx)
	a.before(ctx, StepCleanUp)
	for backoff.Sleep(ctx, a.cfg.CleanupDelay/10) {
		isDue := time.Since(activated) >= a.cfg.CleanupDelay
		var obstacle error
		if isDue {
			obstacle = a.host.CheckCleanup(ctx, a.move.To, activated)
		}
		// Repeating the activation detects that a repair has discarded it.
		if active, err := a.activate(ctx); !active {
			return err
		}
		if isDue && obstacle == nil {
			return a.record(ctx, command.MoveFinish, nil)
		}
		if obstacle != nil && obstacle.Error() != a.move.Error {
			if err := a.record(ctx, command.MoveProgress, obstacle); err != nil {
				return err
			}
		}
	}
	return nil
}

// activate reports whether the target serves the application. If the target has lost its copy, it
// can never accept this attempt's activation, so activate returns the application to the source.
func (a *attempt) activate(ctx context.Context) (bool, error) {
	err := a.setResidence(ctx, a.move.To, entity.ResidenceActive)
	if fault.Is(err, fault.Conflict) {
		return false, a.abort(ctx, command.MoveRevert, fmt.Errorf("partition %d lost its copy of the application in a repair", a.move.To))
	}
	return err == nil, err
}

func (a *attempt) setResidence(ctx context.Context, p entity.Partition, state entity.ResidenceState) error {
	m := &a.move
	if _, err := a.propose(ctx, p, entity.NoApp, command.SetResidence{App: m.App, State: state, Attempt: m.Attempt, Sequence: m.Sequence, Index: m.Index}); err != nil {
		return fmt.Errorf("write to partition %d: %w", p, err)
	}
	return nil
}

// record proposes an action for the move. cause may be nil.
func (a *attempt) record(ctx context.Context, action command.MoveAction, cause error) error {
	a.move.Error = ""
	if cause != nil {
		a.move.Error = cause.Error()
	}
	_, err := a.propose(ctx, entity.System, entity.Management, command.SetMove{Action: action, Move: a.move})
	return err
}

func (a *attempt) before(ctx context.Context, step Step) {
	if a.cfg.BeforeStep != nil {
		a.cfg.BeforeStep(ctx, a.move, step)
	}
}
