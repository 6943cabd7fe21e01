package node

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// leaderlessTimeout is the time without a known leader after which a replica's requests should be
// served by another node. It is longer than a normal election.
const leaderlessTimeout = 2 * time.Second

// leaderlessTimes maps each partition for which a node's replica knows no leader to the duration of
// that state. Nodes exchange it so that they can choose a node before they forward a request,
// because a streamed body cannot be sent again after a node has declined it.
type leaderlessTimes map[entity.Partition]time.Duration

// of reports whether, and for how long, the node has lacked a leader that the requests for
// partition p need. Every request also reads the system partition.
func (l leaderlessTimes) of(p entity.Partition) (time.Duration, bool) {
	system, lacksSystem := l[entity.System]
	own, lacksOwn := l[p]
	return max(system, own), lacksSystem || lacksOwn
}

// leaderlessTimes returns the local replicas that know no leader. A node with a wrong clock reports
// the system partition, so that no request is forwarded to it.
func (n *Node) leaderlessTimes() leaderlessTimes {
	if !n.opened.Load() {
		return leaderlessTimes{entity.System: 0}
	}
	if n.CheckClock() != nil {
		return leaderlessTimes{entity.System: leaderlessTimeout}
	}
	times := leaderlessTimes{}
	for _, r := range n.localReplicas() {
		if d, ok := r.Leaderless(); r.Failure() != nil {
			times[r.Partition()] = max(d, leaderlessTimeout)
		} else if ok {
			times[r.Partition()] = d
		}
	}
	return times
}

// isCutOff reports whether a replica of an application partition has known no leader for
// leaderlessTimeout while another reachable replica knows one. If no replica knows a leader,
// requests wait for the election on this node.
func (n *Node) isCutOff(r *replica.Replica) bool {
	if d, _ := r.Leaderless(); d < leaderlessTimeout || r.Partition() == entity.System {
		return false
	}
	return slices.ContainsFunc(r.Servers(), func(s raft.Server) bool {
		other, _ := entity.ParseServerID(string(s.ID))
		times, responded := n.peerLeaderless.Load(other.Node)
		if !responded {
			return false
		}
		_, leaderless := times.(leaderlessTimes).of(r.Partition())
		return !leaderless
	})
}

// mayServe reports whether another node is believed to be able to serve requests for partition p.
func (n *Node) mayServe(id entity.NodeID, p entity.Partition) bool {
	stored, _ := n.peerLeaderless.Load(id)
	times, _ := stored.(leaderlessTimes)
	d, _ := times.of(p)
	return d < leaderlessTimeout && n.alive(id) && !n.links.hasFailed(id)
}

// mayHaveLeader reports whether any replica of a partition is believed to know a leader.
func (n *Node) mayHaveLeader(pl *entity.Placement) bool {
	if r := n.hosted(pl.Partition); r != nil {
		if d, _ := r.Leaderless(); d < leaderlessTimeout {
			return true
		}
	}
	return slices.ContainsFunc(pl.Replicas, func(r entity.Replica) bool { return r.Node != n.ID() && n.mayServe(r.Node, pl.Partition) })
}

// CheckForwarded returns a NotHere error if this node should decline forwarded requests because it
// cannot reach the leader of the system partition, or because its clock is wrong.
func (n *Node) CheckForwarded() error {
	if n.CheckClock() != nil {
		return replica.NotHere(entity.System)
	}
	if d, _ := n.hosted(entity.System).Leaderless(); d >= leaderlessTimeout {
		return replica.LeaderUnreachable(entity.System)
	}
	return nil
}
