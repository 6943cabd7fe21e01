package node_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// stallLimit is the documented default of Config.StallLimit.
const stallLimit = 4 * time.Second

// gateApplies returns a closed gate at which the state machines of the given nodes wait when they
// apply the command of proposeBlocked. The blocking involves no disk operation.
func gateApplies(t *testing.T, app entity.AppID, nodes ...*node.Node) *nodetest.Gate {
	gate := &nodetest.Gate{}
	gate.Close()
	t.Cleanup(gate.Open)
	for _, n := range nodes {
		n.Listen(func(changed entity.AppID, _ entity.CollectionID) {
			if changed == app {
				gate.Wait()
			}
		})
	}
	return gate
}

// blockApply commits a command that blocks the state machine on every replica of partition 1 until
// the returned function is called.
func blockApply(c *cluster, app entity.AppID) (release func()) {
	return proposeBlocked(c, 0, app, gateApplies(c.t, app, c.nodes...).Open)
}

// proposeBlocked creates a user through node i in the background. The returned function, which
// also runs when the test ends, calls unblock and waits for the proposal.
func proposeBlocked(c *cluster, i int, app entity.AppID, unblock func()) (release func()) {
	op := create("ann").Op.(command.CreateEntities)
	op.Rules = command.Rules{Collection: "users", Type: "user"}
	var proposing sync.WaitGroup
	proposing.Go(func() { c.nodes[i].Propose(context.Background(), app, command.Command{Op: op}) })
	release = sync.OnceFunc(func() {
		unblock()
		proposing.Wait()
	})
	c.t.Cleanup(release)
	return release
}

func TestSlowApplyFailsSingleNodeHealth(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 1, nil)
		release := blockApply(c, app)
		c.waitForLog(0, "slow apply is blocking a partition")
		if err := c.nodes[0].Healthy(t.Context()); !fault.Is(err, fault.NoQuorum) {
			t.Errorf("Healthy returned %v during a slow apply, want NoQuorum", err)
		}
		release()
		c.healthy(0)
	})
}

func TestHungDiskHaltsLeader(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var halted [3]atomic.Bool
		c, app := startWithApp(t, 3, func(i int, cfg *node.Config) {
			cfg.Halt = func(error) { halted[i].Store(true) }
			cfg.MarkerInterval = time.Hour // A flush of the state would show that the disk still works.
		})
		waittest.Pass(time.Second) // Wait for the periodic sync after the last write.
		leader := c.leaderOf(1)
		c.machines[leader].logSyncs.Close()
		proposeBlocked(c, leader, app, c.machines[leader].logSyncs.Open)
		began := time.Now()
		waittest.Until(t, "the node with the hung disk halts", halted[leader].Load)
		if took := time.Since(began); took < stallLimit || took > stallLimit+time.Second {
			t.Errorf("the node halted after %v, want at most a second more than %v", took, stallLimit)
		}
		for i := range c.nodes {
			if i != leader && halted[i].Load() {
				t.Errorf("node %d halted, although its disk works", i+1)
			}
		}
	})
}

func TestHungDiskFailsSingleNodeHealth(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var halted atomic.Bool
		c, app := startWithApp(t, 1, func(_ int, cfg *node.Config) { cfg.Halt = func(error) { halted.Store(true) } })
		c.machines[0].logSyncs.Close()
		release := proposeBlocked(c, 0, app, c.machines[0].logSyncs.Open)
		c.waitForLog(0, "disk is not responding")
		if err := c.nodes[0].Healthy(t.Context()); !fault.Is(err, fault.NoQuorum) {
			t.Errorf("Healthy returned %v while the disk hangs, want NoQuorum", err)
		}
		release()
		c.healthy(0)
		if halted.Load() {
			t.Error("a single node halted")
		}
	})
}

func TestSlowApplyDoesNotHaltCluster(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var halted [3]atomic.Bool
		c, app := startWithApp(t, 3, func(i int, cfg *node.Config) { cfg.Halt = func(error) { halted[i].Store(true) } })
		release := blockApply(c, app)
		for i := range c.nodes {
			waittest.Until(t, "the apply has exceeded twice the limit", func() bool {
				return halted[i].Load() || c.replica(i, 1).SlowApply > 2*stallLimit.Milliseconds()
			})
			if halted[i].Load() {
				t.Fatalf("node %d halted during a slow apply", i+1)
			}
			c.waitForLog(i, "slow apply is blocking a partition")
		}
		release()
		for i := range c.nodes {
			c.waitForLog(i, "slow apply finished")
			c.healthy(i)
		}
		c.write(0, app, "after")
		c.verifyReplicas(0, 1)
	})
}
