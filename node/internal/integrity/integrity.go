package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// integrityInterval is the interval at which a node checks whether its replicas have bad data.
const integrityInterval = 500 * time.Millisecond

// watchIntegrity stops the local replicas that have bad data, until ctx is canceled.
func (n *Node) watchIntegrity(ctx context.Context) {
	for !n.stopping.Load() {
		if err := errors.Join(ignoreNoQuorum(n.stopRejected()), n.stopCorrupt(ctx), n.listSavedStates()); err != nil && ctx.Err() == nil {
			n.log.Warn("failed to check the integrity of local replicas; retrying", "error", err)
		}
		select {
		case <-time.After(integrityInterval):
		case <-ctx.Done():
			return
		}
	}
}

// stopRejected stops the local replicas that a verification has rejected.
func (n *Node) stopRejected() error {
	all, err := n.verifications()
	for p, v := range all {
		if r := n.local(p); r != nil && !r.Failure().HasBadData() && slices.Contains(v.Rejected, n.serverID(r.Number())) {
			err = errors.Join(err, n.stopBadReplica(r, Failure{Cause: replica.CauseMismatch, Index: v.Index, Error: "state differs from that of other replicas"}))
		}
	}
	return err
}

func (n *Node) serverID(number uint32) string {
	return entity.Replica{Node: n.ID(), Number: number}.ServerID()
}

// stopCorrupt stops the local replicas that have a corrupt file and can be rebuilt. A node reports
// its own corruption before it reads the other reports, so two nodes cannot rely on each other.
func (n *Node) stopCorrupt(ctx context.Context) error {
	corrupt := n.store.Corrupt()
	affected := slices.DeleteFunc(n.running(), func(r *replica.Replica) bool { return corrupt[r.Partition()] == "" })
	if len(affected) == 0 {
		return nil
	}
	s, err := n.ClusterStatus(ctx)
	if fault.Is(err, fault.Corrupt) { // The node cannot work without its member and placement tables.
		return n.stopBadReplica(n.hosted(entity.System), Failure{Cause: replica.CauseCorrupt, Error: err.Error()})
	}
	isNeeded := func(r *replica.Replica) bool { return !s.hasMajorityWithout(r.Partition(), n.serverID(r.Number())) }
	for _, r := range affected {
		if p := r.Partition(); !isNeeded(r) && (p != entity.System || !slices.ContainsFunc(n.running(), isNeeded)) {
			err = errors.Join(err, n.stopBadReplica(r, Failure{Cause: replica.CauseCorrupt, Error: corrupt[p]}))
		} else if r.IsLeader() {
			n.handOverCorrupt(ctx, &s, r)
		}
	}
	return err
}

// handOverCorrupt transfers leadership to an intact voter if a live replica lags, because a corrupt
// leader cannot send a snapshot.
func (n *Node) handOverCorrupt(ctx context.Context, s *ClusterStatus, leader *replica.Replica) {
	_, healthy := s.healthyReplicas(leader.Partition())
	var intact raft.ServerID
	lagging := false
	for _, server := range leader.Servers() {
		if other, _ := entity.ParseServerID(string(server.ID)); !healthy[string(server.ID)].Ready {
			lagging = lagging || other.Node != n.ID() && n.alive(other.Node)
		} else if server.Suffrage == raft.Voter {
			intact = server.ID
		}
	}
	if lagging && intact != "" {
		leader.TransferLeadershipTo(ctx, intact)
	}
}

// hasMajorityWithout reports whether a majority of the voters of partition p are healthy and not
// known to differ, excluding the given server.
func (s *ClusterStatus) hasMajorityWithout(p entity.Partition, server string) bool {
	leader, healthy := s.healthyReplicas(p)
	v := s.Verifications[p]
	if leader == nil || v.NoMajority {
		return false
	}
	voters, others := 0, 0
	for _, other := range leader.Servers {
		if !other.Voter {
			continue
		}
		if voters++; other.ID != server && healthy[other.ID].Ready && !slices.Contains(v.Rejected, other.ID) {
			others++
		}
	}
	return 2*others > voters
}

// stopBadReplica durably stops a replica. Every request needs the system partition, so for that
// partition it quarantines the data directory and halts the node.
func (n *Node) stopBadReplica(r *replica.Replica, f Failure) error {
	if r.Partition() != entity.System {
		return r.Fail(f)
	}
	reason := fmt.Sprintf("replica of the system partition has bad data (%s); see docs/operations/runbooks/node-is-quarantined.md", f.Error)
	n.halt(errors.Join(errors.New("data directory is quarantined: "+reason), n.store.Quarantine(reason)))
	return nil
}

func (n *Node) collectIntegrity(out metrics.Scrape) {
	out.Gauge("trellis_corrupt_replicas", "Number of local replicas that have a file with a bad checksum.", float64(len(n.store.Corrupt())))
	out.Counter("trellis_corruptions_total", "Number of times that a local replica was found to have a corrupt file.", float64(n.store.Corruptions()))
	out.Gauge("trellis_saved_states", "Number of saved states of deleted replicas on this node. See trellis cluster saved.", float64(len(n.savedStates())))
	all, err := n.verifications()
	if err != nil {
		return
	}
	for p := range entity.Partition(n.Cluster().Partitions + 1) {
		v, label := all[p], fmt.Sprint(p)
		out.Counter("trellis_verify_mismatches_total", "Number of verifications that found different states. The count is replicated, so every node reports it.", float64(v.Mismatches), "partition", label)
		out.Gauge("trellis_verify_no_majority", "1 if the replicas differ and an operator must choose the state to keep, otherwise 0.", toFloat(v.NoMajority), "partition", label)
		out.Gauge("trellis_verify_last_timestamp_seconds", "Time of the last verification, in seconds since the Unix epoch, or 0 if there was none.", float64(v.Time/1000), "partition", label)
	}
}
