package router

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file handles the proposals and read index requests that other nodes send to a leader.

// ServePropose handles proposals forwarded by another node. It enqueues all of the proposals before
// waiting for any outcome.
func (rt *Router) ServePropose(ctx context.Context, list []rpc.Proposal) []rpc.ProposalResult {
	results := make([]rpc.ProposalResult, len(list))
	waits := make([]*replica.Proposal, len(list))
	release, reserved := rt.reserveCall(list)
	defer release()
	var total atomic.Int64 // size of the outcomes so far, which arrive in any order
	accept := func(out command.Outcome) error {
		if size := int64(outcomeSize(&out)); total.Add(size)-size >= maxOutcomeBytes && size > maxOutcomeBytes/rpc.MaxProposals {
			return fault.New(fault.Timeout, "write was not confirmed because the leader's response is full")
		}
		return nil
	}
	for i := range list {
		r := rt.cfg.Replicas.Running(list[i].Partition)
		if r == nil || !r.IsLeader() {
			results[i] = rt.notLeaderResult(r)
			continue
		}
		results[i].Fault = cmp.Or(checkForwardedProtocol(list[i].Data), rt.cfg.Disk.CheckProposal(r, list[i].Data))
		if results[i].Fault != nil {
			continue
		}
		if rt.cfg.Mover.Delays(list[i].Partition, list[i].Data) {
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
		out, err := p.Wait(ctx)
		switch {
		case err == nil:
			results[i].Outcome = out
		case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
			results[i] = rt.notLeaderResult(rt.cfg.Replicas.Running(list[i].Partition))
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
func (rt *Router) reserveCall(list []rpc.Proposal) (release func(), ok bool) {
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
	client := fairshare.ID(source).In(uint32(origin.App)).For(rt.cfg.Tables.Organization(origin.App))
	if !rt.cfg.Memory.Take(client, size) {
		return func() {}, false
	}
	return func() { rt.cfg.Memory.Release(client, size) }, true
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

func (rt *Router) notLeaderResult(r *replica.Replica) rpc.ProposalResult {
	return rpc.ProposalResult{NotLeader: true, Leader: rt.remoteLeader(r)}
}

// remoteLeader returns the node ID of the leader of the Raft group of r. It returns an empty ID if
// r is nil, the leader is unknown, or this node is the leader.
func (rt *Router) remoteLeader(r *replica.Replica) entity.NodeID {
	if r == nil {
		return ""
	}
	leader, ok := r.Leader().Replica()
	if !ok || leader.Node == rt.cfg.Members.Self() {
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

// ServeReadIndex handles read index requests for the partitions that this node leads. It responds
// immediately if the leader and the requesting replica form a quorum by themselves. Otherwise, it
// first confirms its leadership with a quorum, as it does for local reads.
func (rt *Router) ServeReadIndex(ctx context.Context, list []rpc.ReadIndexRequest) []rpc.Index {
	indexes := make([]rpc.Index, len(list))
	waits := make([]*replica.Confirmation, len(list))
	for i := range list {
		r := rt.cfg.Replicas.Running(list[i].Partition)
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
			indexes[i].Leader = rt.remoteLeader(rt.cfg.Replicas.Running(list[i].Partition))
		}
	}
	return indexes
}
