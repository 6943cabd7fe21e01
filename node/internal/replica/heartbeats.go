package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage/entity"
)

// HeartbeatTimeout is the timeout for a heartbeat RPC to another node.
const HeartbeatTimeout = time.Second

// minPaceInterval is the minimum interval between signals to [Replica.paceHeartbeats]. The
// followers respond at about the same time, and one signal triggers the heartbeats to all of them.
const minPaceInterval = 20 * time.Millisecond

// sendHeartbeat sends a heartbeat from this leader to a follower. It returns the follower's term
// and whether the follower accepted the heartbeat.
func (r *Replica) sendHeartbeat(to raft.ServerID, term uint64) (uint64, bool, error) {
	other, ok := entity.ParseServerID(string(to))
	if !ok {
		return 0, false, fmt.Errorf("send heartbeat: invalid server ID %q", to)
	}
	p, err := r.cfg.Peers.Heartbeat(r.ctx, other.Node, rpc.Heartbeat{Partition: r.cfg.Partition, To: string(to), From: string(r.id), Term: term})
	now := r.reads.now()
	accepted := err == nil && p.Success
	if accepted && r.hasNoPendingWrites() && now-r.pacedAt.Load() >= int64(minPaceInterval) {
		r.pacedAt.Store(now)
		select {
		case r.heartbeatAcked <- struct{}{}:
		default:
		}
	}
	return p.Term, p.Success, err
}

// hasNoPendingWrites reports whether no proposal is outstanding and no entry is being stored.
func (r *Replica) hasNoPendingWrites() bool {
	return r.queue.outstanding.Load() == 0 && !r.entries.storing.Load()
}

// paceHeartbeats makes Raft issue the next heartbeats as soon as a heartbeat response arrives. The
// heartbeats are then queued and sent with the node's next heartbeat batch. Otherwise, Raft would
// use a timer for each heartbeat, and those timers would wake the process at random times and
// account for most of an idle node's CPU usage. See docs/design/replication.md#heartbeats.
//
// VerifyLeader is the Raft library's only way to trigger a heartbeat. Its result is ignored because
// it does not prove leadership (docs/design/replication.md#linearizable-reads). VerifyLeader is not
// called while writes are in flight, because the calls would accumulate while Raft's main loop
// waits for the disk.
func (r *Replica) paceHeartbeats() {
	for {
		select {
		case <-r.heartbeatAcked:
			r.raft.VerifyLeader()
		case <-r.ctx.Done():
			return
		}
	}
}

// TryHeartbeat handles a heartbeat without involving Raft's main loop, which is possible if the
// heartbeat only updates the time of last contact. Otherwise it returns false, and the caller must
// call [Replica.HandleHeartbeat].
func (r *Replica) TryHeartbeat(h *rpc.Heartbeat) (rpc.HeartbeatResponse, bool) {
	if h.To != string(r.id) { // The heartbeat is addressed to a previous replica on this node.
		return rpc.HeartbeatResponse{}, true
	}
	resp, ok := r.trans.TryFastHeartbeat(raft.ServerID(h.From), h.Term)
	if !ok {
		return rpc.HeartbeatResponse{}, false
	}
	return rpc.HeartbeatResponse{Term: resp.Term, Success: resp.Success}, true
}

// HandleHeartbeat passes a heartbeat to Raft's main loop and waits for the response. It returns a
// zero response if ctx is canceled first.
func (r *Replica) HandleHeartbeat(ctx context.Context, h *rpc.Heartbeat) rpc.HeartbeatResponse {
	resp, err := r.trans.DeliverHeartbeat(ctx, raft.ServerID(h.From), h.Term)
	if err != nil {
		return rpc.HeartbeatResponse{}
	}
	return rpc.HeartbeatResponse{Term: resp.Term, Success: resp.Success}
}
