package node_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func choosePartition(t *testing.T, n *node.Node) entity.Partition {
	t.Helper()
	p, err := n.ChoosePartition(true)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestAddedPartitionWaitsForItsTimeline(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		store := &faultyStore{Dir: backup.Dir(t.TempDir())}
		store.down.Store(true)
		c, _ := startWithApp(t, 3, func(_ int, cfg *node.Config) {
			cfg.Archive = &node.ArchiveConfig{Store: store, Interval: time.Second, HoldBytes: 1 << 30}
		})
		if err := c.nodes[1].SetPartitions(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		c.leaderOf(2)
		time.Sleep(3 * time.Second)
		for _, n := range c.nodes {
			if p, total := choosePartition(t, n), n.Cluster().Partitions; p != 1 || total != 2 {
				t.Fatalf("chose partition %d of %d, want 1 of 2", p, total)
			}
		}
		store.down.Store(false)
		waittest.Until(t, "partition 2 is chosen", func() bool { return choosePartition(t, c.nodes[0]) == 2 })
		c.write(1, c.app(0, "other"), "milk")
		c.stop(2)
		if err := c.nodes[0].SetPartitions(t.Context(), 3); !fault.Is(err, fault.Conflict) {
			t.Errorf("adding a partition while a node is down returned %v", err)
		}
		c.start(3, 2)
		c.verifyReplicas(2, entity.System, 2)
	})
}

func TestUnformedPartitionIsRepaired(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, _ := startWithApp(t, 3, nil)
		n := c.nodes[0]
		pl := entity.Placement{Partition: 2, Version: 1, Next: 3, Replicas: []entity.Replica{
			{Node: n.ID(), Number: 1, Voter: true}, {Node: c.nodes[2].ID(), Number: 2, Voter: true},
		}}
		remove := c.destroy(2)
		if out, err := n.Propose(t.Context(), entity.Management, command.Command{Op: command.AddPartitions{Placements: []entity.Placement{pl}}}); err != nil || out.Fault != nil {
			t.Fatal(err, out.Fault)
		}
		remove(0)
		time.Sleep(15 * time.Second)
		if _, err := n.Repairer().Repair(t.Context(), 2, node.RepairOptions{AcceptDataLoss: true, Empty: true}); err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, "partition 2 is chosen", func() bool { return choosePartition(t, n) == 2 })
		c.write(1, c.app(0, "other"), "milk")
	})
}

func TestMoveToADedicatedPartition(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4, func(_ int, cfg *node.Config) { cfg.Partitions = 1 })
		c.start(4, 0, 1, 2, 3)
		app, neighbor := c.app(0, "acme"), c.app(0, "neighbor")
		c.app(0, "third")
		_, others := c.hostsOf(1)
		n := c.nodes[others[0]]
		if _, err := n.StartMove(t.Context(), app, node.NewPartition); err != nil {
			t.Fatal(err)
		}
		if hosts := c.replicaNodes(0, 2); len(hosts) != 3 || slices.Contains(hosts, n.ID()) {
			t.Errorf("the new partition is on %v, want the nodes of the source", hosts)
		}
		if _, err := n.StartMove(t.Context(), neighbor, node.NewPartition); !fault.Is(err, fault.Conflict) || n.Cluster().Partitions != 2 {
			t.Errorf("a concurrent move returned %v, and left %d partitions", err, n.Cluster().Partitions)
		}
		if m := c.awaitMove(); m.State != entity.MoveDone || choosePartition(t, n) != 1 {
			t.Errorf("partition 2 is not dedicated after the move %+v", m)
		}
		c.startMove(app, 1)
		waittest.Until(t, "the vacated partition is chosen", func() bool { return choosePartition(t, n) == 2 })
	})
}

// TestApplicationsAreCountedIncrementally needs more applications than one choice reads.
func TestApplicationsAreCountedIncrementally(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		for i := range 200 {
			p := choosePartition(t, n)
			if int(p) != i%2+1 {
				t.Fatalf("application %d got partition %d", i, p)
			}
			newAppIn(t, n, fmt.Sprint("org", i), p)
		}
		if _, err := n.StartMove(t.Context(), entity.FirstApp+1, 1); err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, "the move is counted", func() bool { return choosePartition(t, n) == 2 })
	})
}

func TestMoveNeedsDiskSpace(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var free atomic.Uint64
		cfg := testConfig(t, storagetest.Dir)
		cfg.Storage.FS = storagetest.WithFreeSpace(storagetest.NewDisk(), &free)
		free.Store(cfg.MinFreeBytes + 100)
		n := startWith(t, cfg)
		app := newApp(t, n, "acme")
		if out, err := n.Propose(t.Context(), app, create("milk")); err != nil || out.Fault != nil {
			t.Fatal(err, out.Fault)
		}
		if err := n.Store().State().Flush(); err != nil {
			t.Fatal(err)
		}
		for _, to := range []entity.Partition{2, node.NewPartition} {
			if _, err := n.StartMove(t.Context(), app, to); !fault.Is(err, fault.Conflict) || n.Cluster().Partitions != 2 {
				t.Errorf("the move returned %v, and left %d partitions", err, n.Cluster().Partitions)
			}
		}
		free.Add(1 << 20)
		waittest.Until(t, "the move is accepted", func() bool { _, err := n.StartMove(t.Context(), app, 2); return err == nil })
	})
}

func TestNewPartitionsAvoidFullDisks(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var free [4]atomic.Uint64
		var reserve atomic.Uint64
		c := newCluster(t, 4, func(i int, cfg *node.Config) {
			free[i].Store(1 << 40)
			reserve.Store(cfg.MinFreeBytes)
			cfg.Partitions, cfg.Storage.FS = 1, storagetest.WithFreeSpace(cfg.Storage.FS, &free[i])
		})
		c.start(4, 0, 1, 2, 3)
		fill := func(i int) {
			free[i].Store(reserve.Load() - 1)
			waittest.Until(t, "the disk is full", c.nodes[i].DiskFull)
		}
		fill(3)
		op, err := c.nodes[0].PlanPartitions(t.Context(), 5)
		c.must(err)
		for _, pl := range op.(command.AddPartitions).Placements {
			if _, isHost := pl.Replica(c.nodes[3].ID()); isHost || len(pl.Replicas) != 3 {
				t.Errorf("got replicas %v, want three without node 4", pl.Replicas)
			}
		}
		fill(2)
		if _, err := c.nodes[0].PlanPartitions(t.Context(), 5); !fault.Is(err, fault.Conflict) {
			t.Errorf("got error %v, want a conflict", err)
		}
	})
}
