package links

import (
	"maps"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Raft needs only a connected majority in each group, but a request needs one node that reaches the
// leaders of two groups: those of the system partition and of its application. Two broken links can
// leave no such node. Leadership of the system partition therefore moves to the voter with the
// fewest broken links.

// suspectTimeout is the time without a response after which a link counts against a candidate for
// leadership. It is shorter than linkTimeout, because the candidate's report is up to two polls
// old. Otherwise, the crash of any node would make the candidate appear better than the leader.
const suspectTimeout = 2 * linkCheckInterval

// ResponseDelays maps each peer that has not responded to a node for suspectTimeout to the duration
// of that state.
type ResponseDelays map[entity.NodeID]time.Duration

// connectivity holds the ResponseDelays of this node and of the peers that responded to its last
// poll. It omits links to nodes that gossip reports as down.
type connectivity map[entity.NodeID]ResponseDelays

// Delays returns the peers that have recently not responded to this node.
func (s *Set) Delays() ResponseDelays {
	delays := ResponseDelays{}
	for id, k := range s.all() {
		if d := k.health.delay(); d >= suspectTimeout {
			delays[id] = d
		}
	}
	return delays
}

// RecordDelays stores the result of a poll, and takes ownership of delays. delays[i] is the
// response of members[i], or nil if that member has not responded.
func (s *Set) RecordDelays(members []entity.Member, delays []ResponseDelays) {
	c := connectivity{}
	for i, d := range delays {
		if members[i].ID == s.cfg.Members.Self() {
			d = s.Delays()
		}
		if d != nil {
			maps.DeleteFunc(d, func(id entity.NodeID, _ time.Duration) bool { return !s.cfg.Members.Alive(id) })
			c[members[i].ID] = d
		}
	}
	s.connectivity.Store(&c)
}

// brokenLinks returns the number of peers whose link with a node has had no response for timeout,
// in either direction.
func (c connectivity) brokenLinks(id entity.NodeID, timeout time.Duration) (count int) {
	for _, d := range c[id] {
		if d >= timeout {
			count++
		}
	}
	for other, delays := range c {
		if delays[id] >= timeout && c[id][other] < timeout {
			count++
		}
	}
	return count
}

// BrokenLinks returns the number of a node's links that had failed at the last poll, and the
// number of those that had failed or were suspected to have.
func (s *Set) BrokenLinks(id entity.NodeID) (failed, suspected int) {
	c := *s.connectivity.Load()
	return c.brokenLinks(id, linkTimeout), c.brokenLinks(id, suspectTimeout)
}

// CheckReachable returns a NoQuorum error if broken links keep this node from both serving and
// forwarding the requests of a partition. It returns nil unless some peer reaches all live nodes,
// so that it never removes all nodes from a load balancer.
func (s *Set) CheckReachable() error {
	c := *s.connectivity.Load()
	own := c[s.cfg.Members.Self()]
	hasConnectedPeer := false
	for _, delays := range c {
		hasConnectedPeer = hasConnectedPeer || len(delays) == 0
	}
	if len(own) == 0 || !hasConnectedPeer {
		return nil
	}
	table, err := s.cfg.Tables.Placements()
	for _, pl := range table {
		reachable := slices.DeleteFunc(slices.Clone(pl.Replicas), func(r entity.Replica) bool { return own[r.Node] >= linkTimeout })
		if 2*len(reachable) < len(pl.Replicas) && !s.MayHaveLeader(&pl) {
			return fault.New(fault.NoQuorum, "this node cannot reach the replicas of partition %d", pl.Partition)
		}
	}
	return err
}
