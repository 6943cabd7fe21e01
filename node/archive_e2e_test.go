//go:build e2e

package node_test

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/waittest"
)

func TestHungStoreBlocksNeitherWritesNorShutdown(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startArchiving(t, nil)
		n.store.hung.Store(true)
		n.write("a")
		waittest.Until(t, "an upload hangs", func() bool { return n.store.attempts.Load() > 0 })
		n.write("b", "c", "d")
		awaitMarker(t, n.Node)
		stop(t, n.Node)

		n.store.hung.Store(false)
		n.start(nil)
		n.awaitArchived()
		if timeline := n.archive(1)[0]; !timeline.has("a") || !timeline.has("d") {
			t.Error("the entries that were held across the restart are not archived")
		}
	})
}

// TestLeaderRequestsEntriesFromAnotherReplica makes one node drop its unarchived entries while the
// others hold them. That node then becomes the leader, and only it can write to the store.
func TestLeaderRequestsEntriesFromAnotherReplica(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		dir := backup.Dir(t.TempDir())
		stores := []*faultyStore{{Dir: dir}, {Dir: dir}, {Dir: dir}}
		c := newCluster(t, 3, func(i int, cfg *node.Config) {
			archiveTo(stores[i], cfg)
			if i == 2 {
				cfg.Archive.HoldBytes = 1
			}
		})
		stores[1].down.Store(true)
		stores[2].down.Store(true)
		c.start(3, 0, 1, 2)
		app := c.app(0, "acme")
		archivedBy := func(leader int) {
			t.Helper()
			waittest.Until(t, fmt.Sprintf("node %d has archived the partition", leader+1), func() bool {
				for i, n := range c.nodes {
					if i != leader && n.Leads(1) {
						to := raft.ServerID(c.nodes[leader].Partitions()[1].Server)
						_ = n.Raft(1).LeadershipTransferToServer(to, raft.ServerAddress(to)).Error() // The next poll retries.
					}
				}
				for _, s := range c.nodes[leader].Report().Archive {
					if s.Partition == 1 {
						return s.Lag == 0 && s.Error == ""
					}
				}
				return false
			})
		}
		archivedBy(0)
		c.write(0, app, "before")
		archivedBy(0)
		stores[0].down.Store(true)
		for i := range 10 {
			c.write(0, app, fmt.Sprint("held", i))
		}
		applied := c.nodes[0].Partitions()[1].Applied
		waittest.Until(t, "node 3 has dropped the entries", func() bool { return c.nodes[2].FirstLogIndex(1) >= applied })
		stores[2].down.Store(false)
		archivedBy(2)
		if timeline := readArchive(t, dir, c.nodes[0].Cluster().ID, 1)[0]; !timeline.has("held0") || !timeline.has("held9") {
			t.Error("the entries that only other replicas had are not archived")
		}
	})
}
