package node

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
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

// responseDelays maps each peer that has not responded to a node for suspectTimeout to the duration
// of that state.
type responseDelays map[entity.NodeID]time.Duration

// connectivity holds the responseDelays of this node and of the peers that responded to its last
// poll. It omits peers of release 0.2, and links to nodes that gossip reports as down.
type connectivity map[entity.NodeID]responseDelays

func (n *Node) responseDelays() responseDelays {
	delays := responseDelays{}
	for id, k := range n.links.all() {
		if d := k.health.delay(); d >= suspectTimeout {
			delays[id] = d
		}
	}
	return delays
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

// hasWorseLinks reports whether a peer is known to have more broken links than this node.
func (n *Node) hasWorseLinks(id entity.NodeID) bool {
	c := *n.connectivity.Load()
	return c.brokenLinks(id, suspectTimeout) > c.brokenLinks(n.ID(), suspectTimeout)
}

// avoidBrokenLinks transfers leadership of the system partition if this node leads it and another
// voter has fewer broken links.
func (n *Node) avoidBrokenLinks(ctx context.Context) {
	system, c := n.hosted(entity.System), *n.connectivity.Load()
	fewest := c.brokenLinks(n.ID(), linkTimeout)
	if fewest == 0 || !system.IsLeader() {
		return
	}
	var best raft.ServerID
	for _, s := range system.Servers() {
		voter, _ := entity.ParseServerID(string(s.ID))
		_, responded := c[voter.Node]
		if !responded || s.Suffrage != raft.Voter || !n.mayServe(voter.Node, entity.System) || (replicaSpace{n}).Fuller(voter.Node) {
			continue
		}
		if broken := c.brokenLinks(voter.Node, suspectTimeout); broken < fewest {
			best, fewest = s.ID, broken
		}
	}
	if best == "" {
		return
	}
	n.log.Warn("transferring leadership to a node with fewer broken links", "partition", entity.System, "server", string(best))
	ctx, cancel := context.WithTimeout(ctx, replica.ChangeTimeout)
	defer cancel()
	system.TransferLeadershipTo(ctx, best)
}

// checkReachable returns a NoQuorum error if broken links keep this node from both serving and
// forwarding the requests of a partition. It returns nil unless some peer reaches all live nodes,
// so that it never removes all nodes from a load balancer.
func (n *Node) checkReachable() error {
	c := *n.connectivity.Load()
	own, hasConnectedPeer := c[n.ID()], false
	for _, delays := range c {
		hasConnectedPeer = hasConnectedPeer || len(delays) == 0
	}
	if len(own) == 0 || !hasConnectedPeer {
		return nil
	}
	table, err := n.placements()
	for _, pl := range table {
		reachable := slices.DeleteFunc(slices.Clone(pl.Replicas), func(r entity.Replica) bool { return own[r.Node] >= linkTimeout })
		if 2*len(reachable) < len(pl.Replicas) && !n.mayHaveLeader(&pl) {
			return fault.New(fault.NoQuorum, "this node cannot reach the replicas of partition %d", pl.Partition)
		}
	}
	return err
}
