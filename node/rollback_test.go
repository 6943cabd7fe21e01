package node_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// rollbackCluster is a cluster of three nodes, in which node 1 is rolled back and node 2 lags.
type rollbackCluster struct {
	*cluster
	app    entity.AppID
	halted atomic.Bool // whether node 1 has halted because of the rollback
}

func isRollback(err error) bool { return strings.Contains(fmt.Sprint(err), "old copy") }

func startRollbackCluster(t *testing.T) *rollbackCluster {
	c := &rollbackCluster{}
	c.cluster, c.app = startWithApp(t, 3, func(i int, cfg *node.Config) {
		if i == 1 {
			cfg.Halt = func(err error) { c.halted.Store(isRollback(err)) }
		}
	})
	return c
}

func (c *rollbackCluster) copyDisk() *storagetest.Disk {
	return storagetest.CutPower(c.machines[1].disk, 0, rand.New(rand.NewPCG(1, 1)))
}

// rollBack makes 20 writes without node 2, stops all nodes, and gives node 1 its old disk.
func (c *rollbackCluster) rollBack(old *storagetest.Disk) {
	c.stop(2)
	for i := range 20 {
		c.write(0, c.app, fmt.Sprint("late", i))
	}
	c.stop(0)
	c.stop(1)
	c.machines[1].disk = old
}

func (c *cluster) mustLaunch(i int) {
	c.t.Helper()
	if err := c.launch(i, c.config(i, 1)); err != nil {
		c.t.Fatal(err)
	}
}

func TestRolledBackNodeDoesNotStart(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startRollbackCluster(t)
		id := c.nodes[1].ID()
		c.stop(1)
		old := c.copyDisk()
		c.start(3, 1)
		c.rollBack(old)
		c.mustLaunch(2)
		if err := c.launch(1, c.config(1, 1)); !isRollback(err) {
			t.Fatalf("the node started with error %v, and %d of 23 writes remain", err, count(t, c.nodes[2], c.app))
		}
		c.waitForDiskFault(2, id, node.RolledBack)
		c.stop(2)
		if err := c.launch(1, c.config(1, 1)); !isRollback(err) {
			t.Fatalf("without peers, the node started with error %v", err)
		}
		c.start(3, 0, 2)
		c.machines[1].disk = storagetest.NewDisk()
		c.start(1, 1)
		if got := count(t, c.nodes[2], c.app); got != 23 {
			t.Errorf("%d entities, want 23", got)
		}
	})
}

func TestOriginalDiskStartsAfterItsCopyWasRejected(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startRollbackCluster(t)
		c.stop(2)
		c.stop(1)
		original, old := c.machines[1].disk, c.copyDisk()
		c.start(3, 1)
		c.rollBack(old)
		c.start(3, 0, 2)
		// The copy first reaches node 2, which has no evidence.
		c.network.Cut(simtest.Link(c.machines[0].ip, c.machines[1].ip)...)
		time.AfterFunc(100*time.Millisecond, func() { c.network.Heal() })
		if err := c.launch(1, c.config(1, 1)); !isRollback(err) {
			t.Fatalf("the copy started with error %v", err)
		}
		c.machines[1].disk = original
		c.start(3, 1)
	})
}

func TestRollbackCheckFindsPeerAtNewAddress(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startRollbackCluster(t)
		c.stop(1)
		old := c.copyDisk()
		c.start(3, 1)
		c.rollBack(old)
		moved := c.config(0, 1)
		moved.ClusterAddr = c.machines[0].ip + ":9081"
		if err := c.launch(0, moved); err != nil {
			t.Fatal(err)
		}
		c.network.Cut(simtest.Cut{To: c.machines[1].ip, Port: clusterPort}) // Only the copy can dial.
		if err := c.launch(1, c.config(1, 1)); !isRollback(err) {
			t.Fatalf("the copy started with error %v", err)
		}
	})
}

func TestSnapshotOfRunningNodeHaltsBeforeItVotes(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startRollbackCluster(t)
		if err := c.nodes[1].FlushRegistry(); err != nil {
			t.Fatal(err)
		}
		old := c.copyDisk()
		c.write(0, c.app, "after the snapshot")
		time.Sleep(3 * time.Second)
		c.rollBack(old)
		for range 5 { // Restarts advance the generation beyond the one that the peers remember.
			c.stop(1)
			c.mustLaunch(1)
		}
		c.mustLaunch(2)
		time.Sleep(5 * time.Second) // Unlike a process, the halted node still runs its replicas.
		if !c.halted.Load() || c.nodes[2].Serving(t.Context()) == nil {
			t.Fatalf("the nodes formed a majority, and %d of 24 writes remain", count(t, c.nodes[2], c.app))
		}
		c.start(3, 0)
		if got := count(t, c.nodes[0], c.app); got != 24 {
			t.Errorf("%d entities, want 24", got)
		}
	})
}

// TestRollbackWithoutWitnessIsDetectedLate pins a documented limit: a node that stopped before the
// copy was taken has no evidence.
func TestRollbackWithoutWitnessIsDetectedLate(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startRollbackCluster(t)
		c.stop(2)
		c.stop(1)
		old := c.copyDisk()
		c.start(3, 1)
		c.rollBack(old)
		c.start(3, 1, 2)
		if got := count(t, c.nodes[2], c.app); got != 3 {
			t.Errorf("%d entities, want 3", got)
		}
		c.stop(2)
		c.mustLaunch(0)
		waittest.Until(t, "the node halts", c.halted.Load)
	})
}

// wantRejected checks that node i does not start, and names the cause and the remedy.
func (c *cluster) wantRejected(i int, cause string) {
	c.t.Helper()
	err := c.launch(i, c.config(i, 1))
	if !fault.Is(err, fault.Corrupt) || !strings.Contains(err.Error(), cause) || !strings.Contains(err.Error(), "replace-a-data-directory.md") {
		c.t.Fatalf("node %d started with error %v, want a rejection with %q", i+1, err, cause)
	}
}

func (c *cluster) waitForDiskFault(i int, id entity.NodeID, want node.DiskFault) {
	c.t.Helper()
	waittest.Until(c.t, fmt.Sprintf("node %d reports fault %q", i+1, want), func() bool { return c.nodes[i].Report().DiskFaults[id] == want })
}

// growFromFirst starts node 0 without join addresses, and adds two nodes.
func growFromFirst(t *testing.T) (*cluster, entity.AppID) {
	c := newCluster(t, 3, func(_ int, cfg *node.Config) { cfg.Partitions = 1 })
	c.startFirst()
	app := c.app(0, "acme")
	c.start(1, 1, 2)
	waittest.Until(t, "all nodes vote", func() bool {
		s, _ := c.nodes[0].ClusterStatus(t.Context())
		return s.FailureTolerance(0) == 1 && s.FailureTolerance(1) == 1
	})
	return c, app
}

func TestFirstNodeWithLostDiskIsRejected(t *testing.T) {
	if testing.Short() {
		t.Skip("grows a cluster and replaces a disk")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := growFromFirst(t)
		id := c.nodes[0].ID()
		c.stop(0)
		time.Sleep(20 * time.Second) // Let the peers back off.
		c.machines[0].disk = storagetest.NewDisk()
		var halted atomic.Bool
		cfg := c.config(0, 1)
		cfg.Join, cfg.Halt = nil, func(error) { halted.Store(true) }
		c.must(c.launch(0, cfg))
		if _, err := c.nodes[0].Propose(t.Context(), entity.Management, create("lost")); err == nil || !halted.Load() {
			t.Fatalf("the empty cluster has not halted; a write returned %v", err)
		}
		if _, err := c.nodes[0].Backup(t.Context()); err == nil {
			t.Error("the empty cluster has started a backup")
		}
		c.stop(0)
		c.wantRejected(0, "lost its disk")
		leader := 1
		if c.nodes[leader].Partitions()[0].Role != "leader" {
			leader++
		}
		c.waitForDiskFault(leader, id, node.OtherCluster)
		c.machines[0].disk = storagetest.NewDisk()
		c.start(1, 0)
		c.write(0, app, "rejoined")
		c.waitForDiskFault(leader, id, "")
	})
}
