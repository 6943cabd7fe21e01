package node_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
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

// TestLeaderlessPartitionDoesNotStopServing verifies that nodes keep serving when an application
// partition loses its quorum. The test stops only two of five nodes, so the system partition keeps
// its quorum.
func TestLeaderlessPartitionDoesNotStopServing(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 5, func(_ int, cfg *node.Config) { cfg.Partitions = 1 })
		c.start(5, 0, 1, 2, 3, 4)
		app := c.app(0, "acme")
		var with, without []int
		for i, n := range c.nodes {
			if slices.Contains(c.replicaNodes(0, 1), n.ID()) {
				with = append(with, i)
			} else {
				without = append(without, i)
			}
		}
		survivor, forwarder := c.nodes[with[2]], c.nodes[without[0]]
		c.stop(with[0])
		c.stop(with[1])

		waittest.Until(t, "the survivor serves although a replica is not up to date", func() bool {
			return survivor.Healthy(t.Context()) != nil && survivor.Serving(t.Context()) == nil
		})
		waittest.Until(t, "the survivor keeps the requests for a leaderless partition", func() bool { return survivor.CheckLocal(app) == nil })
		waittest.Until(t, "nodes that are down are tried last", func() bool {
			targets := forwarder.ForwardTargets(forwarder.CheckLocal(app))
			return len(targets) == 3 && targets[0] == string(survivor.ID())
		})
	})
}

func TestSpareNodeTakesOverSystemVote(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4, func(_ int, cfg *node.Config) { cfg.Partitions, cfg.ReplaceAfter = 1, time.Second })
		c.start(4, 0, 1, 2, 3)
		spare := -1
		waittest.Until(t, "one node does not vote in the system partition", func() bool {
			spare = slices.IndexFunc(c.nodes, func(n *node.Node) bool { return n.Partitions()[0].Role == "nonvoter" })
			return spare >= 0
		})
		c.stop(c.leaderOf(entity.System))
		waittest.Until(t, "the system partition tolerates another failure", func() bool {
			return c.replica(spare, entity.System).Role != "nonvoter" && c.failureTolerance(spare, entity.System) == 1
		})
	})
}

func TestLossOfQuorumIsLogged(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, _ := startWithApp(t, 3, nil)
		c.stop(1)
		c.stop(2)
		c.waitForLog(0, "node is unreachable")
		c.waitForLog(0, "partitions have no reachable leader")
	})
}

// TestCloseWaitsForCallsOfOtherNodes verifies that no call runs after the store has closed, even if
// it outlasts the time for which a stopping node drains its connections.
func TestCloseWaitsForCallsOfOtherNodes(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, _ := startWithApp(t, 3, nil)
		var calls, running atomic.Int32
		c.nodes[1].HandleAPICalls(func(string, []byte) ([]byte, error) {
			calls.Add(1)
			running.Add(1)
			defer running.Add(-1)
			time.Sleep(10 * time.Second)
			return nil, nil
		})
		caller, target := c.nodes[0], string(c.nodes[1].ID())
		result := make(chan error, 1)
		go func() {
			_, err := caller.CallAPI(t.Context(), target, "/slow", nil)
			result <- err
		}()
		waittest.Until(t, "the call is running", func() bool { return running.Load() == 1 })
		c.stop(1)
		if running.Load() != 0 {
			t.Error("a call is still running after Close has returned")
		}
		<-result
		if _, err := caller.CallAPI(t.Context(), target, "/slow", nil); err == nil || calls.Load() != 1 {
			t.Errorf("a closed node has served %d calls, want 1; the last one returned %v", calls.Load(), err)
		}
	})
}
