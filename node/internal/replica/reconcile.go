package replica

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// ChangeTimeout is the timeout for a Raft configuration change.
	ChangeTimeout = 5 * time.Second
	// ProgressTimeout is the timeout for fetching the progress of other replicas.
	ProgressTimeout = 500 * time.Millisecond
	minLeaderTenure = 10 * time.Second // minimum time as leader before leadership is transferred to the preferred replica
	// maxApplyDelay is the time by which the preferred replica may apply entries later than the
	// leader. An idle follower learns of a commit within two commit timeouts.
	maxApplyDelay = 3 * commitTimeout
)

// heldIndex returns the highest index up to which the replica has both stored and applied the log.
// All measurements of a replica's progress use this index. The applied index is not sufficient,
// because a replica that has the state but not the log lacks the group's configuration and cannot
// take over as leader. The result is therefore capped at Raft's commit index, which never exceeds
// the end of the local log.
func (r *Replica) heldIndex() uint64 { return min(r.machine.Applied(), r.raft.CommitIndex()) }

// Progress returns the replica's term and replication progress. It returns a zero value if server
// is not this replica's ID or the replica is closed.
func (r *Replica) Progress(server string) rpc.ReplicaProgress {
	if string(r.id) != server || r.closed.Load() {
		return rpc.ReplicaProgress{}
	}
	return rpc.ReplicaProgress{Term: r.raft.CurrentTerm(), Held: r.heldIndex()}
}

// CaughtUp reports whether a replica that has stored and applied the log up to heldIndex is close
// enough to the leader's commit index for the group to rely on it. Some lag is allowed, because a
// follower under load is always a few entries behind. The allowed lag is small, because a follower
// must receive all missing entries, each up to 1 MiB, before it can replace another replica.
func CaughtUp(heldIndex, commit uint64) bool {
	const maxLag = 64
	return heldIndex+maxLag >= commit
}

// Reconcile makes at most one change to bring the group's Raft configuration closer to the desired
// placement. The replica must be the leader.
func (r *Replica) Reconcile(ctx context.Context, want *entity.Placement) error {
	future := r.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return err
	}
	have := serversOf(future.Configuration().Servers)
	if placement.Settled(*want, have) && (len(have) == 1 || r.isQuiescent(want, have)) {
		r.followerCatchingUp.Store(false)
		return nil // No change is needed. This is the common case for a standalone replica or an idle partition.
	}
	step := placement.Reconcile(*want, have, r.fetchHealth(ctx, have), string(r.id))
	id := raft.ServerID(step.Server)
	at := raft.ServerAddress(step.Server)
	var change raft.Future
	switch step.Kind {
	case placement.None:
		return nil
	case placement.AddNonvoter:
		change = r.raft.AddNonvoter(id, at, future.Index(), ChangeTimeout)
	case placement.Promote:
		change = r.raft.AddVoter(id, at, future.Index(), ChangeTimeout)
	case placement.Demote:
		change = r.raft.DemoteVoter(id, future.Index(), ChangeTimeout)
	case placement.Remove:
		change = r.raft.RemoveServer(id, future.Index(), ChangeTimeout)
	case placement.Transfer:
		target, _ := entity.ParseServerID(step.Server)
		planned, _ := want.Replica(r.cfg.Replica.Node)
		wanted := planned.Voter
		if wanted && !r.mayYieldTo(ctx, target) {
			return nil
		}
		if wanted && r.cfg.Transfers != nil {
			select {
			case r.cfg.Transfers <- struct{}{}:
				defer func() { <-r.cfg.Transfers }()
			default:
				return nil
			}
		}
		if r.TransferLeadershipTo(ctx, id) {
			r.log.Info("configuration changed", "step", step.Kind.String(), "server", step.Server)
		}
		return nil
	}
	if err := change.Error(); err != nil {
		return fmt.Errorf("change raft configuration (%s %s): %w", step.Kind, step.Server, err)
	}
	r.log.Info("configuration changed", "step", step.Kind.String(), "server", step.Server)
	return nil
}

// mayYieldTo reports whether this leader may transfer leadership to a replica although it could
// keep it. [CaughtUp] does not suffice, because a restarted replica can need a long time for a few
// entries, and a new leader serves nothing until it has applied all of them.
func (r *Replica) mayYieldTo(ctx context.Context, target entity.Replica) bool {
	tenure := time.Since(time.Unix(0, r.leaderSince.Load()))
	return tenure >= minLeaderTenure && r.cfg.Peers.MayLead(r.cfg.Partition, target.Node) && r.appliesPromptly(ctx, target)
}

// appliesPromptly reports whether target applies, within maxApplyDelay, all entries that this
// replica has applied.
func (r *Replica) appliesPromptly(ctx context.Context, target entity.Replica) bool {
	ctx, cancel := context.WithTimeout(ctx, maxApplyDelay)
	defer cancel()
	applied := r.heldIndex()
	held := make(chan uint64, 1)
	for {
		r.cfg.Peers.Progress(r.cfg.Partition, target, func(p rpc.ReplicaProgress, _ error) { held <- p.Held })
		if <-held >= applied {
			return true
		}
		if !backoff.Sleep(ctx, maxApplyDelay/10) {
			return false
		}
	}
}

// isQuiescent reports whether Reconcile can skip querying the health of the other replicas. Two
// conditions must hold: nothing has been committed since all replicas last caught up, and
// leadership would not have to be transferred even if all replicas were healthy.
func (r *Replica) isQuiescent(want *entity.Placement, have []placement.Server) bool {
	if r.caughtUpIndex.Load() != r.raft.CommitIndex() || r.snaps.Sending() > 0 {
		return false
	}
	healthy := make(map[string]placement.ServerHealth, len(have))
	for _, s := range have {
		healthy[s.ID] = placement.ServerHealth{Alive: true, CaughtUp: true}
	}
	for _, planned := range want.Replicas {
		if _, joined := healthy[planned.ServerID()]; !joined {
			return false // The voter that substitutes for the planned replica may have failed.
		}
	}
	return placement.Reconcile(*want, have, healthy, string(r.id)).Kind == placement.None
}

func serversOf(list []raft.Server) []placement.Server {
	out := make([]placement.Server, len(list))
	for i, s := range list {
		out[i] = placement.Server{ID: string(s.ID), Voter: s.Suffrage == raft.Voter}
	}
	return out
}

// fetchHealth queries the progress of all servers in the group and reports which of them are alive
// and caught up.
func (r *Replica) fetchHealth(ctx context.Context, have []placement.Server) map[string]placement.ServerHealth {
	ctx, cancel := context.WithTimeout(ctx, ProgressTimeout)
	defer cancel()
	commit := r.raft.CommitIndex()
	term := r.raft.CurrentTerm()
	// While the progress of a live follower is unknown, assume that it has not changed. Otherwise, one
	// late response could cause a truncation, and the follower would need another snapshot.
	catchingUp, wasCatchingUp := r.snaps.Sending() > 0, r.followerCatchingUp.Load()
	defer func() { r.followerCatchingUp.Store(catchingUp) }()
	out := make(map[string]placement.ServerHealth, len(have))
	type result struct {
		server   string
		progress rpc.ReplicaProgress
		err      error
	}
	results := make(chan result, len(have))
	sent := 0
	for _, s := range have {
		if s.ID == string(r.id) {
			out[s.ID] = placement.ServerHealth{Alive: true, CaughtUp: true}
			continue
		}
		out[s.ID] = placement.ServerHealth{Unreachable: true}
		other, ok := entity.ParseServerID(s.ID)
		if !ok || !r.cfg.Peers.Alive(other.Node) {
			continue
		}
		sent++
		r.cfg.Peers.Progress(r.cfg.Partition, other, func(a rpc.ReplicaProgress, err error) { results <- result{s.ID, a, err} })
	}
	for range sent {
		select {
		case a := <-results:
			catchingUp = catchingUp || (wasCatchingUp && (a.err != nil || a.progress.Held == 0))
			if a.err == nil && a.progress.Term != 0 {
				out[a.server] = placement.ServerHealth{Alive: true, CaughtUp: a.progress.Term == term && CaughtUp(a.progress.Held, commit)}
				catchingUp = catchingUp || (a.progress.Held != 0 && !CaughtUp(a.progress.Held, commit))
			} else if a.err == nil {
				out[a.server] = placement.ServerHealth{}
			}
		case <-ctx.Done():
			catchingUp = catchingUp || wasCatchingUp
			return out
		}
	}
	if !slices.ContainsFunc(have, func(s placement.Server) bool { return !out[s.ID].CaughtUp }) {
		r.caughtUpIndex.Store(commit)
	}
	return out
}
