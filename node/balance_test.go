package node_test

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestNewNodeReceivesHeavyReplica adds a node to a cluster in which only the last two of four
// partitions store data. Balancing replica counts would move the empty partitions first.
func TestNewNodeReceivesHeavyReplica(t *testing.T) {
	if testing.Short() {
		t.Skip("fills two partitions and rebalances them")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4, func(_ int, cfg *node.Config) {
			cfg.Partitions, cfg.MinWeightBytes = 4, 1<<20
			cfg.MarkerLogBytes, cfg.MarkerInterval = 1<<10, 100*time.Millisecond // Markers flush the data, so that it is measured.
		})
		c.start(3, 0, 1, 2)
		for i := range 4 {
			app := c.app(0, fmt.Sprint("org", i))
			for j := 0; i >= 2 && j < 20; j++ {
				noise := make([]byte, 100<<10)
				_, _ = rand.Read(noise) // Read never fails.
				cmd := create(fmt.Sprint("thing", j))
				cmd.Op.(command.CreateEntities).Items[0].JSON = fmt.Appendf(nil, `{"name":"thing%d","noise":"%s"}`, j, hex.EncodeToString(noise))
				if out, err := c.nodes[0].Propose(t.Context(), app, cmd); err != nil || out.Fault != nil {
					t.Fatal(err, out.Fault)
				}
			}
		}
		var status node.ClusterStatus
		waittest.Until(t, "the weights reflect the data", func() bool {
			var err error
			status, err = c.nodes[0].ClusterStatus(t.Context())
			return err == nil && min(status.Weights[3], status.Weights[4]).Float() > 0.45
		}, &status.Weights)

		c.app(0, "org4")
		c.app(0, "org5")
		waittest.Until(t, "a new application avoids the heavy partitions, although they have fewer applications", func() bool {
			p, err := c.nodes[1].ChoosePartition(false)
			return err == nil && p <= 2
		})

		c.start(1, 3)
		has := func(p entity.Partition) bool { return slices.Contains(c.replicaNodes(0, p), c.nodes[3].ID()) }
		waittest.Until(t, "a heavy replica has moved to the new node", func() bool {
			if (has(1) || has(2)) && !has(3) && !has(4) {
				t.Fatal("an empty partition was moved first")
			}
			return has(3) && len(c.replicaNodes(0, 3)) == 3 || has(4) && len(c.replicaNodes(0, 4)) == 3
		})
	})
}
