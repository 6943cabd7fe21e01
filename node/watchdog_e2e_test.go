//go:build e2e

package node_test

import (
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/waittest"
)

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
