package links

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// LeaderlessTimeout is the time without a known leader after which a replica's requests should be
// served by another node. It is longer than a normal election.
const LeaderlessTimeout = 2 * time.Second

// LeaderlessTimes maps each partition for which a node's replica knows no leader to the duration of
// that state. Nodes exchange it so that they can choose a node before they forward a request,
// because a streamed body cannot be sent again after a node has declined it.
type LeaderlessTimes map[entity.Partition]time.Duration

// of reports whether, and for how long, the node has lacked a leader that the requests for
// partition p need. Every request also reads the system partition.
func (l LeaderlessTimes) of(p entity.Partition) (time.Duration, bool) {
	system, lacksSystem := l[entity.System]
	own, lacksOwn := l[p]
	return max(system, own), lacksSystem || lacksOwn
}

// RecordLeaderless stores the times with which a peer has responded to a poll.
func (s *Set) RecordLeaderless(id entity.NodeID, times LeaderlessTimes) {
	s.leaderless.Lock()
	defer s.leaderless.Unlock()
	if s.leaderless.byPeer == nil {
		s.leaderless.byPeer = map[entity.NodeID]LeaderlessTimes{}
	}
	s.leaderless.byPeer[id] = times
}

// ForgetLeaderless discards the times of a peer that has not responded to the last poll.
func (s *Set) ForgetLeaderless(id entity.NodeID) {
	s.leaderless.Lock()
	defer s.leaderless.Unlock()
	delete(s.leaderless.byPeer, id)
}

// peerLeaderless returns the times of a peer, and whether it has responded to the last poll.
func (s *Set) peerLeaderless(id entity.NodeID) (times LeaderlessTimes, responded bool) {
	s.leaderless.RLock()
	defer s.leaderless.RUnlock()
	times, responded = s.leaderless.byPeer[id]
	return times, responded
}

// IsCutOff reports whether a replica of an application partition has known no leader for
// LeaderlessTimeout while another reachable replica knows one. If no replica knows a leader,
// requests wait for the election on this node.
func (s *Set) IsCutOff(r *replica.Replica) bool {
	if d, _ := r.Leaderless(); d < LeaderlessTimeout || r.Partition() == entity.System {
		return false
	}
	return slices.ContainsFunc(r.Servers(), func(server raft.Server) bool {
		other, _ := entity.ParseServerID(string(server.ID))
		times, responded := s.peerLeaderless(other.Node)
		if !responded {
			return false
		}
		_, leaderless := times.of(r.Partition())
		return !leaderless
	})
}

// MayServe reports whether another node is believed to be able to serve requests for partition p.
func (s *Set) MayServe(id entity.NodeID, p entity.Partition) bool {
	times, _ := s.peerLeaderless(id)
	d, _ := times.of(p)
	return d < LeaderlessTimeout && s.cfg.Members.Alive(id) && !s.HasFailed(id)
}

// MayHaveLeader reports whether any replica of a partition is believed to know a leader.
func (s *Set) MayHaveLeader(pl *entity.Placement) bool {
	if r := s.cfg.Replicas.Running(pl.Partition); r != nil {
		if d, _ := r.Leaderless(); d < LeaderlessTimeout {
			return true
		}
	}
	return slices.ContainsFunc(pl.Replicas, func(r entity.Replica) bool { return r.Node != s.cfg.Members.Self() && s.MayServe(r.Node, pl.Partition) })
}
