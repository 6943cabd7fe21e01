package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/clock"
	"github.com/trellisdb/trellis/storage/entity"
)

// Leading a partition does not suffice to run its background work. Removed nodes can still elect
// a leader in a Raft group that a repair has replaced, and the leader's clock can be wrong.

var (
	errUnconfirmedMember = fault.New(fault.NoQuorum, "the system partition has not recently confirmed that this node is a member")
	errUncomparedClock   = fault.New(fault.NoQuorum, "this node has not compared its clock with a quorum yet")
)

// checkBackgroundWork returns a NoQuorum error if this node must not run tasks, archive logs or
// deliver anything. It does not block. A caller must read the clock before the call, not afterward.
func (n *Node) checkBackgroundWork() error {
	if err := n.tables.CheckProtocol(); err != nil {
		return err
	}
	if !n.members.IsConfirmed() {
		return errUnconfirmedMember
	}
	if !n.clock.HasCompared() {
		return errUncomparedClock
	}
	if problem := n.clock.Status().Problem(); problem != "" {
		return fault.New(fault.NoQuorum, "%s", problem)
	}
	return nil
}

// Suspended reports whether this node must not do background work, because the protocol is too
// old, its membership is not confirmed or its clock disagrees with a majority. It does not block.
func (n *Node) Suspended() bool { return n.checkBackgroundWork() != nil }

// MayExpire reports whether this node may delete data because of its age. A caller must read the
// clock before the call, not afterward.
func (n *Node) MayExpire() bool { return !n.Suspended() && n.clock.Jump().IsZero() }

// watchSuspension logs the changes of the suspension and of the clock, and wakes the background
// work after each, until ctx is canceled.
func (n *Node) watchSuspension(ctx context.Context) {
	type state struct {
		suspended, delayed bool
		jumps              int
	}
	last := state{suspended: true}
	var logged error // reason for the suspension, if it was logged
	for {
		if n.network != nil && !n.clock.HasCompared() {
			n.health.PollPeers(ctx)
		}
		err := n.checkBackgroundWork()
		to, jumps := n.clock.DetectJump()
		now := state{err != nil, !to.IsZero(), jumps}
		switch problem := n.clock.Status().Problem(); {
		case err == nil && logged != nil:
			logged = nil
			n.log.Info("background tasks resumed")
		case logged != nil:
		case problem != "":
			logged = err
			n.log.Error("clock disagrees with other nodes; suspending background tasks", "error", problem)
		case now.suspended && !last.suspended:
			logged = err
			n.log.Warn("suspending background tasks", "error", err)
		}
		if now.delayed && now.jumps != last.jumps {
			n.log.Warn("clock jumped ahead, or the node was stopped or asleep; delaying expiry and scheduled work", "delay", clock.JumpDelay)
		}
		if now != last {
			last = now
			n.wakeBackgroundWork()
		}
		delay := time.Second
		if now.suspended {
			delay = n.cfg.interval(joinPollInterval)
		}
		if !backoff.Sleep(ctx, delay) {
			return
		}
	}
}

func (n *Node) wakeBackgroundWork() {
	n.tasks.CheckSchedules()
	if listener := n.callListener.Load(); listener != nil {
		(*listener)(entity.NoApp)
	}
}
