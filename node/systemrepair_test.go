package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/archive"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// losing returns the options that accept the loss of the given nodes.
func losing(nodes ...int) node.RepairOptions {
	opts := accept
	for _, i := range nodes {
		opts.Lost = append(opts.Lost, fmt.Sprint("n", i+1))
	}
	return opts
}

// repairLeaderless repairs the application partitions for which node i gets no obstacle.
func (c *cluster) repairLeaderless(i int) {
	c.t.Helper()
	for p := range entity.Partition(c.nodes[i].Cluster().Partitions) {
		plan, err := c.nodes[i].Repairer().Repair(c.t.Context(), p+1, node.RepairOptions{})
		c.must(err)
		if len(plan.Obstacles) == 0 {
			mustRepairPartition(c.t, c.nodes[i], p+1, accept)
		}
	}
}

// countAnywhere counts the entities of an application through a node that has a replica.
func (c *cluster) countAnywhere(app entity.AppID) uint64 {
	c.t.Helper()
	var host *node.Node
	waittest.Until(c.t, "a node serves the application", func() bool {
		i := slices.IndexFunc(c.nodes, func(n *node.Node) bool { return n != nil && n.CheckLocal(app) == nil })
		host = c.nodes[max(i, 0)]
		return i >= 0
	})
	return count(c.t, host, app)
}

func TestSystemRepairKeepsTheReplicasOfAllSurvivors(t *testing.T) {
	if testing.Short() {
		t.Skip("repairs a cluster of five nodes")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var halted [5]atomic.Bool
		c := newCluster(t, 5, func(i int, cfg *node.Config) {
			cfg.Partitions = 4
			if i >= 2 {
				cfg.Halt = func(error) { halted[i].Store(true) }
			}
		})
		c.start(5, 0, 1, 2, 3, 4)
		var apps []entity.AppID
		for p := entity.Partition(1); p <= 4; p++ {
			if c.nodes[0].Hosts(p) || c.nodes[1].Hosts(p) {
				apps = append(apps, newAppIn(t, c.nodes[0], fmt.Sprint("org", p), p))
				c.write(0, apps[len(apps)-1], "before")
			}
		}
		if len(apps) <= max(len(c.nodes[0].Partitions()), len(c.nodes[1].Partitions()))-1 {
			t.Fatal("one survivor has all applications")
		}
		waittest.Pass(time.Second)
		c.destroy(2, 3, 4)
		c.stop(1) // A survivor may have restarted without a quorum.
		c.mustLaunch(1)
		waittest.Pass(17 * time.Second)
		n := c.nodes[0]
		for want, opts := range map[string]node.RepairOptions{"add --lost": losing(2, 3), "is not lost": losing(1, 2, 3, 4), "not a member": losing(2, 3, 4, 5)} {
			if _, err := n.Repairer().Repair(t.Context(), 0, opts); !fault.Is(err, fault.Conflict) || !strings.Contains(err.Error(), want) {
				t.Fatalf("got %v, want a conflict with %q", err, want)
			}
		}
		if plan := mustRepairPartition(t, n, 0, losing(2, 3, 4)); len(plan.Removes) != 3 || len(plan.Losses) == 0 || len(plan.NextSteps) == 0 {
			t.Errorf("got plan %+v", plan)
		}
		c.repairLeaderless(1)
		for _, app := range apps {
			c.write(1, app, "after")
			if got := c.countAnywhere(app); got != 2 {
				t.Errorf("application %d has %d entities, want 2", app, got)
			}
		}

		// The old majority elects a leader, and must stop when it reaches a survivor.
		for _, m := range c.machines[2:] {
			c.network.Cut(slices.Concat(simtest.Link(m.ip, c.machines[0].ip), simtest.Link(m.ip, c.machines[1].ip))...)
		}
		for i := 2; i < 5; i++ {
			c.mustLaunch(i)
		}
		waittest.Until(t, "the old majority serves", func() bool { return c.nodes[2].Serving(t.Context()) == nil })
		c.network.Heal()
		for i := 2; i < 5; i++ {
			waittest.Until(t, "the lost node halts", halted[i].Load)
		}
		for i := 2; i < 5; i++ {
			c.stop(i)
			c.wantRejected(i, "was removed")
			c.machines[i].disk = storagetest.NewDisk()
		}
		c.start(1, 2, 3, 4)
		waittest.Until(t, "five nodes vote", func() bool { return c.failureTolerance(0, 0) == 2 })
		c.verifyReplicas(0, 0)
	})
}

// TestSystemRepairAfterLostEntries loses the log entries that have created an application and
// switched a move, while the survivor has the later writes of both applications. After a power
// loss, they are only in its logs.
func TestSystemRepairAfterLostEntries(t *testing.T) {
	t.Parallel()
	for _, powerLoss := range []bool{false, true} {
		testSystemRepairAfterLostEntries(t, powerLoss)
	}
}

func testSystemRepairAfterLostEntries(t *testing.T, powerLoss bool) {
	simtest.Run(t, func(t *testing.T) {
		var gate moveGate
		c, moved := startWithApp(t, 3, gate.install)
		c.must(errors.Join(c.nodes[0].FlushRegistry(), c.nodes[0].FreezeSystem(t.Context())))
		c.healthy(1)
		forgotten := newAppIn(t, c.nodes[1], "forgotten", 1)
		c.write(1, forgotten, "secret")
		for p := range entity.Partition(2) { // The frozen node cannot carry out the move.
			waittest.Until(t, "another node leads", func() bool { c.nodes[0].Raft(p + 1).LeadershipTransfer(); return !c.nodes[0].Leads(p + 1) })
		}
		_, err := c.nodes[1].StartMove(t.Context(), moved, 2)
		c.must(err)
		waittest.Until(t, "the move has switched", func() bool { p, _ := c.nodes[1].PartitionOf(t.Context(), moved); return p == 2 })
		c.write(1, moved, "in the target")
		waittest.Pass(time.Second)
		image := storagetest.CutPower(c.machines[0].disk, 0, nil)
		c.destroy(1, 2)
		if powerLoss {
			c.stop(0)
			c.machines[0].disk = image
			c.mustLaunch(0)
		}
		waittest.Pass(17 * time.Second)
		mustRepairPartition(t, c.nodes[0], 0, losing(1, 2))
		c.repairLeaderless(0)
		if got := count(t, c.nodes[0], moved); got != 4 {
			t.Errorf("the moved application has %d entities, want 4", got)
		}
		if next := newAppIn(t, c.nodes[0], "next", 1); next == forgotten || len(movingKeys(c.nodes[0], 1, forgotten)) > 0 {
			t.Errorf("the number or the data of application %d is still in use; the next one has the number %d", forgotten, next)
		}
	})
}

func TestSystemRepairKeepsTheNamedReplica(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, nil)
		leader := c.leaderOf(0)
		good := (leader + 1) % 3
		c.plantValue(leader, 0, 1)
		c.plantValue((leader+2)%3, 0, 2)
		_, _, err := c.nodes[0].Verifier().Verify(t.Context(), 0)
		c.must(err)
		stop := c.writeSteadily(leader, entity.Management, 20*time.Millisecond)
		mustRepairPartition(t, c.nodes[leader], 0, node.RepairOptions{AcceptDataLoss: true, Keep: c.nodes[good].ID().Name()})
		if want, got := stop(), count(t, c.nodes[good], entity.Management); got != want {
			t.Errorf("got %d entities, want %d", got, want)
		}
		waittest.Until(t, "all nodes vote", func() bool { return c.failureTolerance(0, 0) == 1 })
		c.verifyReplicas(0, 0)
		c.write(leader, app, "after")
		if c.hasPlantedValue(leader, 0) {
			t.Error("the changed state has survived")
		}
	})
}

// TestRepairStopsAMajorityThatHasRemovedTheSurvivor repairs the smaller side of a network
// partition.
func TestRepairStopsAMajorityThatHasRemovedTheSurvivor(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var halted [3]atomic.Bool
		c, _ := startWithApp(t, 3, func(i int, cfg *node.Config) { cfg.Halt = func(error) { halted[i].Store(true) } })
		c.network.Cut(simtest.Cut{From: c.machines[0].ip, Port: clusterPort}, simtest.Cut{To: c.machines[0].ip, Port: clusterPort})
		waittest.Pass(17 * time.Second)
		if _, err := c.nodes[0].Repairer().Repair(t.Context(), 0, losing(1, 2)); !strings.Contains(fmt.Sprint(err), "is not lost") {
			t.Fatalf("a repair without nodes that gossip reaches returned %v", err)
		}
		c.network.Cut(simtest.Isolation(c.machines[0].ip)...)
		waittest.Pass(17 * time.Second)
		mustRepairPartition(t, c.nodes[0], 0, losing(1, 2))
		c.must(c.nodes[1].SetMemberState(t.Context(), c.nodes[0].ID(), entity.Removed, true))
		c.network.Heal()
		waittest.Until(t, "only the old majority halts", func() bool { return !halted[0].Load() && halted[1].Load() && halted[2].Load() })
	})
}

func TestSeparateRepairsAreReported(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, _ := startWithApp(t, 2, nil)
		c.network.Cut(simtest.Isolation(c.machines[0].ip)...)
		waittest.Pass(17 * time.Second)
		mustRepairPartition(t, c.nodes[0], 0, losing(1))
		mustRepairPartition(t, c.nodes[1], 0, losing(0))
		c.stop(1)
		c.network.Heal()
		c.mustLaunch(1)
		c.waitForDiskFault(0, c.nodes[1].ID(), node.RepairedSeparately)
	})
}

func TestRepairDoesNotKeepALaggingReplica(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var lagging [3]atomic.Bool
		c, app := startWithApp(t, 3, func(i int, cfg *node.Config) {
			cfg.BeforeLogWrite = func() {
				for lagging[i].Load() {
					time.Sleep(time.Second)
				}
			}
		})
		leader := c.leaderOf(1)
		kept := (leader + 1) % 3
		if c.nodes[kept].Leads(0) {
			kept = (leader + 2) % 3
		}
		lagging[kept].Store(true)
		c.write(leader, app, "missed")
		opts := node.RepairOptions{AcceptDataLoss: true, Keep: c.nodes[kept].ID().Name()}
		_, err := c.nodes[leader].Repairer().Repair(t.Context(), 1, opts)
		lagging[kept].Store(false)
		if !fault.Is(err, fault.Conflict) {
			t.Fatalf("got %v, want Conflict", err)
		}
		c.healthy(kept)
		mustRepair(t, c.nodes[leader], opts)
		c.wantRedundant(leader, app, 4)
	})
}

func TestRestoreReplacesACorruptLeader(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 1, verifyOften)
		snapshot := c.snapshotOfFirstPartition()
		storagetest.Flip(t, c.machines[0].disk, c.plantFile(0, 1, ".blob").Path, 100, 0)
		waittest.Until(t, "the corruption is found", func() bool { return c.nodes[0].Report().Corrupt[1] != "" })
		mustRepair(t, c.nodes[0], node.RepairOptions{AcceptDataLoss: true, Empty: true, Snapshot: bytes.NewReader(snapshot)})
		if got, corrupt := count(t, c.nodes[0], app), c.nodes[0].Report().Corrupt; got != 1 || len(corrupt) > 0 {
			t.Errorf("got %d entities and corruption %v, want 1 and none", got, corrupt)
		}
	})
}

func (c *cluster) snapshotOfFirstPartition() []byte {
	in, err := archive.NewReader(bytes.NewReader(c.takeBackup()))
	c.must(err)
	_, err = in.Next()
	c.must(err)
	snapshot, err := io.ReadAll(in)
	c.must(err)
	return snapshot
}

// crashImages returns a file system that records the state of disk before some of its operations,
// while the returned flag is set.
func crashImages(disk *storagetest.Disk, images *[]*storagetest.Disk) (storage.FS, *atomic.Bool) {
	var mu sync.Mutex
	var recording atomic.Bool
	return storagetest.Watched(disk, func() {
		if recording.Load() && rand.N(testscale.Pick(8, 1)) == 0 {
			mu.Lock()
			defer mu.Unlock()
			*images = append(*images, storagetest.CutPower(disk, 50*rand.N(3), rand.New(rand.NewPCG(rand.Uint64(), 0))))
		}
	}), &recording
}

// TestSystemRepairAndRestoreSurvivePowerLoss restarts the only survivor from the states of its disk
// during a repair of the system partition and a restore of partition 1, and repeats both.
func TestSystemRepairAndRestoreSurvivePowerLoss(t *testing.T) {
	if testing.Short() {
		t.Skip("restarts a node many times")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var images []*storagetest.Disk
		disk := storagetest.NewDisk()
		watched, recording := crashImages(disk, &images)
		c, app := startWithApp(t, 2, func(i int, cfg *node.Config) {
			cfg.ProposeTimeout = 3 * time.Second
			if i == 0 && images == nil {
				cfg.Storage.FS = watched
			}
		})
		snapshot := c.snapshotOfFirstPartition()
		c.must(errors.Join(c.nodes[0].FlushRegistry(), c.nodes[0].RejectReplica(1)))
		c.destroy(1)
		recoverAll := func() {
			n := c.nodes[0]
			waittest.Pass(5 * time.Second)
			recording.Store(images == nil)
			if !n.Leads(0) {
				mustRepairPartition(t, n, 0, losing(1))
			}
			if !n.Leads(1) {
				restore := node.RepairOptions{AcceptDataLoss: true, Empty: true, Snapshot: bytes.NewReader(snapshot[:len(snapshot)-1])}
				if _, err := n.Repairer().Repair(t.Context(), 1, restore); !fault.Is(err, fault.IllegalArgument) {
					t.Errorf("a truncated snapshot returned %v", err)
				}
				restore.Snapshot = bytes.NewReader(snapshot)
				mustRepair(t, n, restore)
			}
			recording.Store(false)
			c.write(0, app, "after")
			if got := count(t, n, app); got != 3 || n.Partitions()[0].Applied>>32 == 0 {
				t.Errorf("got %d entities and the system replica %+v, want 3 and a repaired one", got, n.Partitions()[0])
			}
			c.stop(0)
		}
		recoverAll()
		t.Logf("%d disk images", len(images))
		for _, c.machines[0].disk = range images {
			c.mustLaunch(0)
			recoverAll()
		}
	})
}
