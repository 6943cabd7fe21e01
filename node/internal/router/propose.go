package router

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Propose replicates cmd in the partition of app and returns the outcome, forwarding the command to
// the leader if necessary. It sets cmd.Request and cmd.Time if they are zero. A change to the
// management application is visible on all nodes when Propose returns; see [Router.Version].
//
// If the state machine rejects the command, the rejection is reported in the outcome and the error
// is nil. An Overloaded, DiskFull or Stopping error means that the command was not applied. After a
// NoQuorum or Timeout error, the command may or may not have been applied.
func (rt *Router) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if rt.cfg.Stopping() {
		return command.Outcome{}, replica.Stopping()
	}
	cmd.App = app
	out, err := rt.ProposeUnpublished(ctx, cmd)
	if err != nil {
		return out, err
	}
	if changesRegistry(app, &cmd) {
		rt.Publish(ctx)
	}
	return out, nil
}

// ProposeSystem proposes op in the system partition. If the state machine rejects the operation,
// the rejection is returned as an error.
func (rt *Router) ProposeSystem(ctx context.Context, op command.Op) error {
	out, err := rt.ProposeIn(ctx, entity.System, command.Command{App: entity.Management, Op: op})
	if err != nil {
		return err
	}
	if out.Fault != nil {
		return out.Fault
	}
	return nil
}

// Minimum and maximum backoff delays for retrying a proposal when there is no leader. A leader
// change triggers an immediate retry.
const (
	minRetryDelay = 5 * time.Millisecond
	maxRetryDelay = 100 * time.Millisecond
)

// throttledDelay is the mean delay before a throttled command is retried.
const throttledDelay = 2 * time.Second

// minBusyWait is the time for which an attempt must go without a response to show that the leader
// is busy. It exceeds the round-trip time between nodes.
const minBusyWait = time.Second

// errCatchingUp makes a proposer retry with backoff; see [mover.Mover.Delays].
var errCatchingUp = fault.New(fault.NoQuorum, "the application changes faster than it can be moved; try again")

// ProposeIn is like [Router.Propose], but replicates cmd in partition p, even if the command's
// application is stored in another partition.
func (rt *Router) ProposeIn(ctx context.Context, p entity.Partition, cmd command.Command) (command.Outcome, error) {
	if cmd.Request == (command.RequestID{}) {
		cmd.Request = command.RequestID(entity.NewID())
	}
	for retries := 0; ; retries++ {
		out, err := rt.encodeAndPropose(ctx, p, cmd)
		if err != nil {
			return out, err
		}
		if !out.IsPaused() {
			return out, nil
		}
		if !backoff.Sleep(ctx, backoff.Delay(minRetryDelay, maxMoveDelay, retries)) {
			return out, nil
		}
		cmd.Time = 0 // A pause expires by the times of the commands.
	}
}

// encodeAndPropose is like [Router.ProposeIn], but does not wait while writes are paused.
func (rt *Router) encodeAndPropose(ctx context.Context, p entity.Partition, cmd command.Command) (command.Outcome, error) {
	if rt.cfg.Stopping() {
		return command.Outcome{}, replica.Stopping()
	}
	cmd.Protocol = rt.cfg.Tables.Protocol()
	cmd.Budget = command.DefaultBudget
	if cmd.MinProtocol() > cmd.Protocol {
		return command.Outcome{}, fault.New(fault.NotImplemented, "operation not supported until all nodes are upgraded")
	}
	if err := checkOldProtocol(&cmd); err != nil {
		return command.Outcome{}, err
	}
	if !cmd.By.SubjectToRules && cmd.OnBehalfOf.Kind == 0 {
		cmd.OnBehalfOf.Kind = command.ActorServer
	}
	if cmd.Time == 0 {
		cmd.Time = time.Now().UnixMilli()
	}
	if err := rt.cfg.Clock.Check(); err != nil {
		return command.Outcome{}, err
	}
	if rt.cfg.SourceOf != nil {
		cmd.Source = rt.cfg.SourceOf(ctx)
	}
	data, err := command.Encode(make([]byte, 0, 512), &cmd) // Most commands fit in 512 bytes.
	if err != nil {
		rt.cfg.Log.Warn("rejected a command that replicas could not decode", "kind", cmd.Kind(), "app", cmd.App)
		return command.Outcome{}, err
	}
	ctx, cancel := WithMaxTimeout(ctx, rt.cfg.ProposeTimeout)
	defer cancel()
	return rt.propose(ctx, rpc.Proposal{Partition: p, Data: data, Shared: true}, rt.proposeOnce)
}

// sendFunc makes one attempt to send a proposal; see [Router.proposeOnce].
type sendFunc func(ctx context.Context, proposal rpc.Proposal, attempt int) (command.Outcome, <-chan struct{}, error)

// propose calls send until a leader responds. Retries are safe because the state machine
// deduplicates commands by request ID.
//
// An Overloaded, DiskFull or Stopping error means that the command was not applied. After a
// NoQuorum or Timeout error, the command may or may not have been applied.
func (rt *Router) propose(ctx context.Context, proposal rpc.Proposal, send sendFunc) (command.Outcome, error) {
	retries := 0       // number of retries since the last leader change
	var unknown error  // error of the last attempt that may have been applied
	var previous error // error of the previous attempt
	for attempt := 0; ; attempt++ {
		if attempt > 0 {
			rt.cfg.Retried.Inc()
		}
		start := time.Now()
		out, changed, err := send(ctx, proposal, attempt)
		// An attempt that starts just before the deadline times out whether or not there is a leader.
		cutShort := ctx.Err() != nil && fault.Is(err, fault.Timeout) && time.Since(start) < minBusyWait
		if cutShort && previous != nil {
			return out, unconfirmedError(previous)
		}
		previous = err
		if mayBeApplied(err) {
			unknown = err
		}
		if err == nil && out.Throttled {
			if proposal.Shared { // The command may only have delayed the others in its call.
				proposal.Shared = false
				continue
			}
			select {
			case <-time.After(throttledDelay/2 + rand.N(throttledDelay)):
				continue
			case <-ctx.Done():
				if unknown != nil {
					return command.Outcome{}, unconfirmedError(unknown)
				}
				return command.Outcome{}, fault.Wrap(context.Cause(ctx), fault.Overloaded,
					"write was throttled because the server is overloaded; retry later")
			}
		}
		if err == nil {
			return out, nil
		}
		if !isRetryable(err) || rt.cfg.Stopping() {
			if unknown != nil { // The rejection of this attempt does not undo an earlier one.
				return out, unconfirmedError(unknown)
			}
			return out, err
		}
		if ctx.Err() != nil {
			return out, unconfirmedError(err)
		}
		delay := backoff.Delay(minRetryDelay, maxRetryDelay, retries)
		timer := time.NewTimer(delay/2 + rand.N(delay))
		select {
		case <-timer.C:
			retries++
		case <-changed:
			retries = 0
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil {
			return out, unconfirmedError(err)
		}
	}
}

// unconfirmedError returns the error for a proposal that is abandoned without a known outcome,
// given the error of an attempt.
func unconfirmedError(last error) error {
	code := fault.NoQuorum
	if fault.Is(last, fault.Timeout) {
		code = fault.Timeout
	}
	return fault.Wrap(last, code, "write was not confirmed in time and may still be applied")
}

// retryableError wraps the error of a proposal that no leader has accepted, and that should be
// retried.
type retryableError struct{ error }

func (e retryableError) Unwrap() error { return e.error }

// unknownOutcomeError wraps the error of an attempt that may have reached the leader's log.
type unknownOutcomeError struct{ error }

func (e unknownOutcomeError) Unwrap() error { return e.error }

func isRetryable(err error) bool {
	var e retryableError
	return errors.As(err, &e) || mayBeApplied(err) ||
		errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress)
}

// mayBeApplied reports whether an attempt that has failed with err can still take effect.
func mayBeApplied(err error) bool {
	if err == nil {
		return false
	}
	var e unknownOutcomeError
	return errors.As(err, &e) || errors.Is(err, raft.ErrLeadershipLost) || errors.Is(err, raft.ErrRaftShutdown)
}

// proposeOnce attempts once to send a command to the probable leader. The returned channel, which
// may be nil, is closed when the leader changes.
func (rt *Router) proposeOnce(ctx context.Context, proposal rpc.Proposal, attempt int) (command.Outcome, <-chan struct{}, error) {
	p, data := proposal.Partition, proposal.Data
	r := rt.cfg.Replicas.Running(p)
	if r != nil && r.IsLeader() {
		if full := rt.cfg.Disk.CheckProposal(r, data); full != nil {
			return command.Outcome{}, nil, full
		}
		if rt.cfg.Mover.Delays(p, data) {
			return command.Outcome{}, nil, retryableError{errCatchingUp}
		}
		out, err := r.Propose(ctx, data)
		if fault.Is(err, fault.Stopping) && !rt.cfg.Stopping() { // The replica is being removed from this node.
			err = retryableError{err}
		}
		// Only a client gains from an early response. Background work, such as the copy of a move,
		// must not run ahead of the state. The write has succeeded even if the wait fails.
		if err == nil && r.Standalone() && command.OriginOf(data).Source == 0 {
			_ = r.Await(ctx, time.Now())
		}
		return out, r.Leader().Changed(), err
	}
	to, changed, err := rt.leaderOf(p, r, attempt)
	if err != nil {
		return command.Outcome{}, changed, retryableError{err}
	}
	if to == rt.cfg.Members.Self() {
		return command.Outcome{}, changed, retryableError{fault.New(fault.NoQuorum, "new leader of partition %d is not ready yet; try again", p)}
	}
	k, err := rt.cfg.Links.To(to)
	if err != nil {
		return command.Outcome{}, changed, retryableError{fault.Wrap(err, fault.NoQuorum, "leader of partition %d is unreachable", p)}
	}
	rt.cfg.Forwarded.Inc()
	if span := trace.SpanFromContext(ctx); span.IsRecording() {
		span.SetAttributes(attribute.String("trellis.leader", string(to)))
	}
	result, err := k.Forward(ctx, changed, proposal)
	switch {
	case err != nil:
		rt.setLeaderHint(p, "")
		code := fault.NoQuorum
		var timeout interface{ Timeout() bool }
		if errors.As(err, &timeout) && timeout.Timeout() && !rt.cfg.Links.HasFailed(to) {
			code = fault.Timeout // The leader responds to other calls, so it is only busy.
		}
		return command.Outcome{}, changed, unknownOutcomeError{fault.Wrap(err, code, "leader of partition %d did not respond", p)}
	case result.NotLeader:
		rt.setLeaderHint(p, result.Leader)
		return command.Outcome{}, changed, retryableError{fault.New(fault.NoQuorum, "partition %d has no leader yet; try again", p)}
	case result.Fault == nil:
		rt.setLeaderHint(p, to)
		return result.Outcome, changed, nil
	case result.Fault.Code == fault.Overloaded, result.Fault.Code == fault.DiskFull:
		return command.Outcome{}, changed, result.Fault
	default: // The leader is shutting down or could not confirm the write.
		return command.Outcome{}, changed, unknownOutcomeError{result.Fault}
	}
}

// leaderOf returns the node that is probably the leader of partition p. If this node has no replica
// of p and no record of its last leader, leaderOf guesses by cycling through the nodes that have a
// replica, trying a different node on each attempt.
func (rt *Router) leaderOf(p entity.Partition, r *replica.Replica, attempt int) (entity.NodeID, <-chan struct{}, error) {
	if r != nil {
		known := r.Leader()
		if leader, ok := known.Replica(); ok {
			return leader.Node, known.Changed(), nil
		}
		return "", known.Changed(), fault.New(fault.NoQuorum, "partition %d has no leader; try again", p)
	}
	// Other nodes can still name this node as the leader after its replica has failed.
	if at, ok := rt.leaderHints.Load(p); ok && at != entity.NodeID("") && at != rt.cfg.Members.Self() {
		return at.(entity.NodeID), nil, nil
	}
	pl, err := rt.cfg.Tables.Placement(p)
	if err != nil {
		return "", nil, err
	}
	if len(pl.Replicas) == 0 {
		return "", nil, fault.New(fault.NoQuorum, "partition %d has no replicas yet; try again", p)
	}
	return pl.Replicas[attempt%len(pl.Replicas)].Node, nil, nil
}

// setLeaderHint records the probable leader of a partition that has no local replica.
func (rt *Router) setLeaderHint(p entity.Partition, at entity.NodeID) {
	if rt.cfg.Replicas.Running(p) == nil {
		rt.leaderHints.Store(p, at)
	}
}

// ForgetReplacedLeader discards the leader hint of a repaired partition if it names a node outside
// the placement. A removed node that runs again could still accept writes for a group that a repair
// replaced.
func (rt *Router) ForgetReplacedLeader(pl *entity.Placement) {
	if hint, ok := rt.leaderHints.Load(pl.Partition); ok {
		if _, placed := pl.Replica(hint.(entity.NodeID)); !placed && pl.Repair.Number != 0 {
			rt.leaderHints.Delete(pl.Partition)
		}
	}
}
