package node

import (
	"context"
	"slices"
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

// outageInterval is the interval at which a node checks for outages in order to log them.
const outageInterval = 5 * time.Second

// logOutages logs the loss and the return of members and of partition leaders until ctx is
// canceled. The Raft and gossip libraries' own messages are too frequent for the default log level.
func (n *Node) logOutages(ctx context.Context) {
	tick := time.NewTicker(n.cfg.interval(outageInterval))
	defer tick.Stop()
	var down []entity.NodeID
	var leaderless []entity.Partition
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		down, leaderless = n.logDownMembers(down), n.logLeaderless(leaderless)
	}
}

// logDownMembers returns the unreachable members, and logs the differences from the previous list.
func (n *Node) logDownMembers(previous []entity.NodeID) (down []entity.NodeID) {
	members, err := n.Members()
	if err != nil {
		return previous // Other readers of the system partition report the error.
	}
	for _, m := range members {
		switch wasDown := slices.Contains(previous, m.ID); {
		case !m.Alive && !wasDown:
			n.log.Warn("node is unreachable", "node", m.ID, "address", m.GossipAddr)
		case m.Alive && wasDown:
			n.log.Info("node is reachable again", "node", m.ID)
		}
		if !m.Alive {
			down = append(down, m.ID)
		}
	}
	return down
}

// logLeaderless returns the partitions whose local replicas are out of date and have no leader. It
// logs them if they differ from the previous list.
func (n *Node) logLeaderless(previous []entity.Partition) (leaderless []entity.Partition) {
	for _, r := range n.running() {
		if !r.Current() && !r.Behind() {
			leaderless = append(leaderless, r.Partition())
		}
	}
	switch {
	case slices.Equal(leaderless, previous):
	case len(leaderless) > 0:
		n.log.Warn("partitions have no reachable leader; waiting for a quorum", "partitions", leaderless)
	default:
		n.log.Info("partitions have a leader again", "partitions", previous)
	}
	return leaderless
}
