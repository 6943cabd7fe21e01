package node_test

import (
	"slices"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestLeaderWithClosedPortIsReplaced(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, nil)
		closed := c.leaderOf(entity.System)
		other := (closed + 1) % 3
		c.network.Cut(simtest.Cut{To: c.machines[closed].ip, Port: clusterPort})
		waittest.Until(t, "only the reachable nodes serve", func() bool {
			return c.nodes[closed].Serving(t.Context()) != nil &&
				c.nodes[other].Healthy(t.Context()) == nil && c.nodes[(closed+2)%3].Healthy(t.Context()) == nil
		})
		c.write(other, app, "during")
		c.app(other, "bolt")
		c.waitForLog(other, "cluster port of node is not responding")
		waittest.Until(t, "the broken link is reported", func() bool {
			return slices.Equal(c.nodes[other].Report().Unreachable, []entity.NodeID{c.nodes[closed].ID()})
		})

		c.network.Heal()
		c.healthy(closed)
		c.write(closed, app, "after")
		c.waitForLog(other, "cluster port of node is responding again")
	})
}

func TestNodesThatRejectEachOtherRecover(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, nil)
		c.network.Cut(simtest.Cut{Port: clusterPort})
		for i := range c.nodes {
			c.waitForLog(i, "cluster port of node is not responding")
		}
		// The quorum depends on a node that is restarted while the other node rejects it.
		c.stop(1)
		c.stop(2)
		c.network.Heal()
		c.start(3, 1)
		c.write(0, app, "after")
	})
}

func TestReplicaWithoutLeaderForwardsRequests(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, nil)
		closed := (c.leaderOf(1) + 1) % 3
		n := c.nodes[closed]
		c.network.Cut(simtest.Cut{To: c.machines[closed].ip, Port: clusterPort})
		waittest.Until(t, "the node forwards requests", func() bool {
			err := n.CheckLocal(app)
			return fault.Is(err, fault.NoReplica) && len(n.ForwardTargets(err)) == 2
		})
		waittest.Until(t, "the node declines forwarded requests", func() bool { return fault.Is(n.CheckForwarded(), fault.NoReplica) })
		countWithin(entity.WithFreshness(t.Context(), entity.Freshness{Stale: true}), t, n, app)

		c.stop((closed + 1) % 3)
		waittest.Until(t, "the node keeps requests that no replica can serve", func() bool { return n.CheckLocal(app) == nil })
	})
}

func TestFailureToleranceCountsOnlyReadyReplicas(t *testing.T) {
	t.Parallel()
	servers := []placement.Server{{ID: "a", Voter: true}, {ID: "b", Voter: true}, {ID: "c", Voter: true}}
	for want, ready := range []bool{false, true} {
		var s node.ClusterStatus
		for _, r := range []replica.Status{
			{Server: "a", Ready: true, Role: replica.RoleLeader, Servers: servers}, {Server: "b", Ready: true}, {Server: "c", Ready: ready},
		} {
			s.Members = append(s.Members, node.MemberStatus{Report: &node.Report{Partitions: []replica.Status{r}}})
		}
		if got := s.FailureTolerance(entity.System); got != want {
			t.Errorf("third replica ready = %t: tolerance = %d, want %d", ready, got, want)
		}
	}
}
