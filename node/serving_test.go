package node_test

import (
	"slices"
	"testing"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/waittest"
)

func TestLaggingReplicaForwardsRequests(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, nil)
		leader := c.leaderOf(1)
		// Choose a follower that is not the partition's preferred leader.
		i := slices.IndexFunc(c.nodes, func(n *node.Node) bool { return n != c.nodes[leader] && n.ID() != c.replicaNodes(0, 1)[0] })
		follower := c.nodes[i]
		gateApplies(t, app, follower)
		proposeBlocked(c, leader, app, func() {})() // Block the follower's state machine.
		c.waitForLog(i, "slow apply is blocking a partition")
		c.write(leader, app, "missed")

		waittest.Until(t, "the follower serves, and forwards the partition's requests", func() bool {
			err := follower.CheckLocal(app)
			return fault.Is(err, fault.NoReplica) && len(follower.ForwardTargets(err)) == 2 && follower.Serving(t.Context()) == nil
		})
	})
}
