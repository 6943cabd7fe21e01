package node

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Minimum and maximum backoff delays for retrying a proposal when there is no leader. A leader
// change triggers an immediate retry.
const (
	minRetryDelay = 5 * time.Millisecond
	maxRetryDelay = 100 * time.Millisecond
)

// throttledDelay is the mean delay before a throttled command is retried. A leader of release 0.3
// charges each attempt to the client, which a shorter delay could keep throttled indefinitely.
const throttledDelay = 2 * time.Second

// proposeIn is like [Node.Propose], but replicates cmd in partition p, even if the command's
// application is stored in another partition.
func (n *Node) proposeIn(ctx context.Context, p entity.Partition, cmd command.Command) (command.Outcome, error) {
	if cmd.Request == (command.RequestID{}) {
		cmd.Request = command.RequestID(entity.NewID())
	}
	for retries := 0; ; retries++ {
		out, err := n.encodeAndPropose(ctx, p, cmd)
		if err != nil || !out.IsPaused() || !backoff.Sleep(ctx, backoff.Delay(minRetryDelay, maxMoveDelay, retries)) {
			return out, err
		}
		cmd.Time = 0 // A pause expires by the times of the commands.
	}
}

// encodeAndPropose is like [Node.proposeIn], but does not wait while writes are paused.
func (n *Node) encodeAndPropose(ctx context.Context, p entity.Partition, cmd command.Command) (command.Outcome, error) {
	if n.stopping.Load() {
		return command.Outcome{}, replica.Stopping()
	}
	cmd.Protocol, cmd.Budget = n.Protocol(), command.DefaultBudget
	if cmd.MinProtocol() > cmd.Protocol {
		return command.Outcome{}, fault.New(fault.NotImplemented, "operation not supported until all nodes are upgraded")
	}
	if !cmd.By.SubjectToRules && cmd.OnBehalfOf.Kind == 0 {
		cmd.OnBehalfOf.Kind = command.ActorServer
	}
	if cmd.Time == 0 {
		cmd.Time = time.Now().UnixMilli()
	}
	if err := n.clock.Check(); err != nil {
		return command.Outcome{}, err
	}
	if n.cfg.SourceOf != nil {
		cmd.Source = n.cfg.SourceOf(ctx)
	}
	data, err := command.Encode(make([]byte, 0, 512), &cmd) // Most commands fit in 512 bytes.
	if err != nil {
		n.log.Warn("rejected a command that replicas could not decode", "kind", cmd.Kind(), "app", cmd.App)
		return command.Outcome{}, err
	}
	ctx, cancel := withMaxTimeout(ctx, n.cfg.ProposeTimeout)
	defer cancel()
	return n.propose(ctx, p, data)
}

// propose sends an encoded command to the leader of partition p and retries until a leader
// responds. Retries are safe because the state machine deduplicates commands by request ID.
//
// An Overloaded, DiskFull or Stopping error means that the command was not applied. After a
// NoQuorum or Timeout error, the command may or may not have been applied.
func (n *Node) propose(ctx context.Context, p entity.Partition, data []byte) (command.Outcome, error) {
	retries := 0   // number of retries since the last leader change
	shared := true // see [rpc.Proposal.Shared]
	for attempt := 0; ; attempt++ {
		if attempt > 0 {
			n.counters.retried.Inc()
		}
		out, changed, err := n.proposeOnce(ctx, rpc.Proposal{Partition: p, Data: data, Shared: shared}, attempt)
		if err == nil && out.Throttled {
			if shared { // The command may only have delayed the others in its call.
				shared = false
				continue
			}
			select {
			case <-time.After(throttledDelay/2 + rand.N(throttledDelay)):
				continue
			case <-ctx.Done():
				return command.Outcome{}, fault.Wrap(context.Cause(ctx), fault.Overloaded,
					"write was throttled because the server is overloaded; retry later")
			}
		}
		if err == nil || !isRetryable(err) || n.stopping.Load() {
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

// unconfirmedError returns the error for a proposal whose deadline has passed, given the error of
// its last attempt.
func unconfirmedError(last error) error {
	code := fault.NoQuorum
	if fault.Is(last, fault.Timeout) {
		code = fault.Timeout
	}
	return fault.Wrap(last, code, "write was not confirmed in time and may still be applied")
}

// retryableError wraps the error of a proposal that should be retried, either because the leader
// has changed or because the outcome is unknown.
type retryableError struct{ error }

func (e retryableError) Unwrap() error { return e.error }

func isRetryable(err error) bool {
	var e retryableError
	return errors.As(err, &e) || errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipLost) ||
		errors.Is(err, raft.ErrLeadershipTransferInProgress) || errors.Is(err, raft.ErrRaftShutdown)
}

// proposeOnce attempts once to send a command to the probable leader. The returned channel, which
// may be nil, is closed when the leader changes.
func (n *Node) proposeOnce(ctx context.Context, proposal rpc.Proposal, attempt int) (command.Outcome, <-chan struct{}, error) {
	p, data := proposal.Partition, proposal.Data
	r := n.replicas.Running(p)
	if r != nil && r.IsLeader() {
		if full := n.disk.CheckProposal(r, data); full != nil {
			return command.Outcome{}, nil, full
		}
		if n.mover.Delays(p, data) {
			return command.Outcome{}, nil, retryableError{errCatchingUp}
		}
		out, err := r.Propose(ctx, data)
		if fault.Is(err, fault.Stopping) && !n.stopping.Load() { // The replica is being removed from this node.
			err = retryableError{err}
		}
		// Only a client gains from an early response. Background work, such as the copy of a move,
		// must not run ahead of the state. The write has succeeded even if the wait fails.
		if err == nil && r.Standalone() && command.OriginOf(data).Source == 0 {
			_ = r.Await(ctx, time.Now())
		}
		return out, r.Leader().Changed(), err
	}
	to, changed, err := n.leaderOf(p, r, attempt)
	if err != nil {
		return command.Outcome{}, changed, retryableError{err}
	}
	if to == n.ID() {
		return command.Outcome{}, changed, retryableError{fault.New(fault.NoQuorum, "new leader of partition %d is not ready yet; try again", p)}
	}
	k, err := n.links.To(to)
	if err != nil {
		return command.Outcome{}, changed, retryableError{fault.Wrap(err, fault.NoQuorum, "leader of partition %d is unreachable", p)}
	}
	n.counters.forwarded.Inc()
	if span := trace.SpanFromContext(ctx); span.IsRecording() {
		span.SetAttributes(attribute.String("trellis.leader", string(to)))
	}
	result, err := k.Forward(ctx, changed, proposal)
	switch {
	case err != nil:
		n.setLeaderHint(p, "")
		code := fault.NoQuorum
		var timeout interface{ Timeout() bool }
		if errors.As(err, &timeout) && timeout.Timeout() && !n.links.HasFailed(to) {
			code = fault.Timeout // The leader responds to other calls, so it is only busy.
		}
		return command.Outcome{}, changed, retryableError{fault.Wrap(err, code, "leader of partition %d did not respond", p)}
	case result.NotLeader:
		n.setLeaderHint(p, result.Leader)
		return command.Outcome{}, changed, retryableError{fault.New(fault.NoQuorum, "partition %d has no leader yet; try again", p)}
	case result.Fault == nil:
		n.setLeaderHint(p, to)
		return result.Outcome, changed, nil
	case result.Fault.Code == fault.Overloaded, result.Fault.Code == fault.DiskFull:
		return command.Outcome{}, changed, result.Fault
	default: // The leader is shutting down or could not confirm the write.
		return command.Outcome{}, changed, retryableError{result.Fault}
	}
}

// leaderOf returns the node that is probably the leader of partition p. If this node has no replica
// of p and no record of its last leader, leaderOf guesses by cycling through the nodes that have a
// replica, trying a different node on each attempt.
func (n *Node) leaderOf(p entity.Partition, r *replica.Replica, attempt int) (entity.NodeID, <-chan struct{}, error) {
	if r != nil {
		known := r.Leader()
		if leader, ok := known.Replica(); ok {
			return leader.Node, known.Changed(), nil
		}
		return "", known.Changed(), fault.New(fault.NoQuorum, "partition %d has no leader; try again", p)
	}
	// Other nodes can still name this node as the leader after its replica has failed.
	if at, ok := n.leaderHints.Load(p); ok && at != entity.NodeID("") && at != n.ID() {
		return at.(entity.NodeID), nil, nil
	}
	pl, err := n.tables.Placement(p)
	if err != nil {
		return "", nil, err
	}
	if len(pl.Replicas) == 0 {
		return "", nil, fault.New(fault.NoQuorum, "partition %d has no replicas yet; try again", p)
	}
	return pl.Replicas[attempt%len(pl.Replicas)].Node, nil, nil
}

// setLeaderHint records the probable leader of a partition that has no local replica.
func (n *Node) setLeaderHint(p entity.Partition, at entity.NodeID) {
	if n.replicas.Running(p) == nil {
		n.leaderHints.Store(p, at)
	}
}

// services returns the handlers for RPCs from other nodes.
func (n *Node) services() rpc.Services {
	return rpc.Services{
		Propose:      n.servePropose,
		ReadIndex:    n.serveReadIndex,
		Progress:     n.serveProgress,
		Heartbeat:    n.replicas.ServeHeartbeats,
		Rejects:      n.links.RejectsConn,
		Join:         n.serveJoin,
		Bootstrap:    n.serveBootstrap,
		HasReplica:   n.serveHasReplica,
		SyncRegistry: n.serveSyncRegistry,
		Digest:       func(ctx context.Context, q rpc.Digest) (any, error) { return n.verifier.ServeDigest(ctx, q) },
		Spool:        n.serveSpool,
		LogEntries:   n.serveLogEntries,
		API:          n.serveAPICall,
		Report:       func() any { return n.Report() },
		Applications: func(_ context.Context, q rpc.Applications) (any, error) { return n.load.ReportApplications(q) },
		Space:        func() any { return n.servePoll() },
		Tasks:        func() (any, error) { return n.localTasks() },
		Survey:       func(ctx context.Context, q rpc.Survey) (any, error) { return n.repairer.ServeSurvey(ctx, q) },
	}
}

// servePropose handles proposals forwarded by another node. It enqueues all of the proposals before
// waiting for any outcome.
func (n *Node) servePropose(ctx context.Context, list []rpc.Proposal) []rpc.ProposalResult {
	results := make([]rpc.ProposalResult, len(list))
	waits := make([]*replica.Proposal, len(list))
	release, reserved := n.reserveCall(list)
	defer release()
	var total atomic.Int64 // size of the outcomes so far, which arrive in any order
	accept := func(out command.Outcome) error {
		if size := int64(outcomeSize(&out)); total.Add(size)-size >= maxOutcomeBytes && size > maxOutcomeBytes/rpc.MaxProposals {
			return fault.New(fault.Timeout, "write was not confirmed because the leader's response is full")
		}
		return nil
	}
	for i := range list {
		r := n.replicas.Running(list[i].Partition)
		if r == nil || !r.IsLeader() {
			results[i] = n.notLeaderResult(r)
			continue
		}
		results[i].Fault = n.disk.CheckProposal(r, list[i].Data)
		if results[i].Fault != nil {
			continue
		}
		if n.mover.Delays(list[i].Partition, list[i].Data) {
			results[i].Fault = errCatchingUp
			continue
		}
		if !reserved {
			r.RecordRejection()
			results[i].Outcome.Throttled = true
			continue
		}
		var err error
		if waits[i], err = r.Enqueue(list[i].Data, list[i].Shared, accept); err != nil {
			results[i].Fault = toProposalError(err)
		}
	}
	for i, p := range waits {
		if p == nil {
			continue
		}
		switch out, err := p.Wait(ctx); {
		case err == nil:
			results[i].Outcome = out
		case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
			results[i] = n.notLeaderResult(n.replicas.Running(list[i].Partition))
		default:
			results[i].Fault = toProposalError(err)
		}
	}
	return results
}

// smallCallBytes is the memory up to which forwarded proposals are not charged. The senders
// limit the number of their calls.
const smallCallBytes = 32 << 10

// reserveCall reserves the memory for the proposals of one call, which belong to one application
// and share a buffer. It reports whether the memory is available, and always returns a function.
func (n *Node) reserveCall(list []rpc.Proposal) (release func(), ok bool) {
	const overhead = 1 << 10 // queue entry and result of a proposal, in bytes
	var size int64
	for i := range list {
		size += 2*int64(len(list[i].Data)) + overhead // The RPC server keeps a second copy.
	}
	if size <= smallCallBytes {
		return func() {}, true
	}
	origin := command.OriginOf(list[0].Data)
	var source fairshare.UUID
	binary.BigEndian.PutUint32(source[4:], uint32(origin.App))
	if !list[0].Shared {
		binary.BigEndian.PutUint32(source[:], origin.Source)
	}
	client := fairshare.ID(source).In(uint32(origin.App)).For(n.Organization(origin.App))
	if !n.cfg.Memory.Take(client, size) {
		return func() {}, false
	}
	return func() { n.cfg.Memory.Release(client, size) }, true
}

// maxOutcomeBytes is the size after which a response to forwarded proposals omits large outcomes.
// The sender retries those proposals, and deduplication replays their outcomes.
const maxOutcomeBytes = 16 << 20

// outcomeSize returns the total size of the entity versions in an outcome.
func outcomeSize(out *command.Outcome) (size int) {
	for i := range out.Entities {
		size += len(out.Entities[i].JSON)
	}
	for _, u := range out.Unvalidated {
		size += len(u.JSON) + len(u.Schema)
	}
	for i := range out.Unhooked {
		size += len(out.Unhooked[i].Schema)
		for _, v := range out.Unhooked[i].Versions {
			size += len(v.Former) + len(v.Entity)
		}
	}
	return size
}

func (n *Node) notLeaderResult(r *replica.Replica) rpc.ProposalResult {
	return rpc.ProposalResult{NotLeader: true, Leader: n.remoteLeader(r)}
}

// remoteLeader returns the node ID of the leader of the Raft group of r. It returns an empty ID if
// r is nil, the leader is unknown, or this node is the leader.
func (n *Node) remoteLeader(r *replica.Replica) entity.NodeID {
	if r == nil {
		return ""
	}
	leader, ok := r.Leader().Replica()
	if !ok || leader.Node == n.ID() {
		return ""
	}
	return leader.Node
}

func toProposalError(err error) *fault.Error {
	var f *fault.Error
	if errors.As(err, &f) {
		return f
	}
	return fault.Wrap(err, fault.NoQuorum, "write was not confirmed and may still be applied")
}

// serveReadIndex handles read index requests for the partitions that this node leads. It responds
// immediately if the leader and the requesting replica form a quorum by themselves. Otherwise, it
// first confirms its leadership with a quorum, as it does for local reads.
func (n *Node) serveReadIndex(ctx context.Context, list []rpc.ReadIndexRequest) []rpc.Index {
	indexes := make([]rpc.Index, len(list))
	waits := make([]*replica.Confirmation, len(list))
	for i := range list {
		r := n.replicas.Running(list[i].Partition)
		if r == nil || !r.IsLeader() {
			continue
		}
		var ok bool
		if indexes[i], ok = r.TryReadIndex(&list[i]); !ok {
			waits[i] = r.Confirm()
		}
	}
	for i, c := range waits {
		if c != nil {
			indexes[i], _ = c.Wait(ctx)
		}
		if !indexes[i].OK {
			indexes[i].Leader = n.remoteLeader(n.replicas.Running(list[i].Partition))
		}
	}
	return indexes
}

// serveProgress returns the replication progress of the requested local replicas.
func (n *Node) serveProgress(list []rpc.Replica) []rpc.ReplicaProgress {
	out := make([]rpc.ReplicaProgress, len(list))
	for i, req := range list {
		if r := n.replicas.Running(req.Partition); r != nil {
			out[i] = r.Progress(req.Server)
		}
		// Report no progress if this node may reject entries, so that leaders neither rely on its
		// replicas nor keep their logs for them.
		if n.DiskSpace().MinTier() == command.TierAlways {
			out[i].Held = 0
		}
	}
	return out
}

// serveHasReplica reports whether a replica is a member of a Raft group led by this node.
func (n *Node) serveHasReplica(ctx context.Context, req rpc.Replica) (bool, error) {
	r := n.replicas.Running(req.Partition)
	if r == nil {
		return false, fault.New(fault.NoQuorum, "this node is not the leader of partition %d", req.Partition)
	}
	// A node that does not know of its removal yet must not delete the writes that a repair lost.
	if old, ok := entity.ParseServerID(req.Server); ok && n.tables.WasRemoved(old.Node) {
		if pl, err := n.tables.Placement(req.Partition); err != nil || old.Number < pl.Repair.Number {
			return true, err
		}
	}
	return r.HasServer(ctx, req.Server)
}
