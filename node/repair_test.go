package node_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

var accept = node.RepairOptions{AcceptDataLoss: true}

// panicOnPoison makes a node panic while buggy is set and it creates the entity "poison".
func panicOnPoison(cfg *node.Config, buggy *atomic.Bool) {
	cfg.BeforeCommand = func(cmd *command.Command) {
		if op, ok := cmd.Op.(command.CreateEntities); ok && buggy.Load() && strings.Contains(string(op.Items[0].JSON), "poison") {
			panic("injected bug")
		}
	}
}

// failureOf returns the failure of a node's replica of partition p, or nil.
func failureOf(n *node.Node, p entity.Partition) *node.Failure {
	for _, s := range n.Partitions() {
		if s.Partition == p {
			return s.Failure
		}
	}
	return nil
}

// hostsOf returns the running nodes with and without a replica of partition p.
func (c *cluster) hostsOf(p entity.Partition) (hosts, others []int) {
	for i, n := range c.nodes {
		if n != nil && n.Hosts(p) {
			hosts = append(hosts, i)
		} else if n != nil {
			others = append(others, i)
		}
	}
	return hosts, others
}

// wantRedundant waits until partition 1 tolerates a failure, and checks the data of each replica.
func (c *cluster) wantRedundant(through int, app entity.AppID, entities uint64) {
	c.t.Helper()
	waittest.Until(c.t, "partition 1 tolerates a failure", func() bool { return c.failureTolerance(through, 1) > 0 })
	hosts, _ := c.hostsOf(1)
	for _, i := range hosts {
		if got := count(c.t, c.nodes[i], app); got != entities {
			c.t.Errorf("node %d has %d entities, want %d", i+1, got, entities)
		}
	}
	c.verifyReplicas(through, 1)
}

func wantObstacle(t *testing.T, n *node.Node, opts node.RepairOptions, want string) {
	t.Helper()
	if _, err := n.Repairer().Repair(t.Context(), 1, opts); !fault.Is(err, fault.Conflict) || !strings.Contains(err.Error(), want) {
		t.Fatalf("repair returned %v, want a conflict with %q", err, want)
	}
}

func mustRepair(t *testing.T, n *node.Node, opts node.RepairOptions) node.RepairPlan {
	t.Helper()
	return mustRepairPartition(t, n, 1, opts)
}

func mustRepairPartition(t *testing.T, n *node.Node, p entity.Partition, opts node.RepairOptions) node.RepairPlan {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	plan, err := n.Repairer().Repair(ctx, p, opts)
	if err != nil || !plan.Repaired {
		t.Fatalf("repair: %v; plan %+v", err, plan)
	}
	return plan
}

func TestReplicaThatFailsAloneIsReplaced(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var buggy [3]atomic.Bool
		c, app := startWithApp(t, 3, func(i int, cfg *node.Config) { panicOnPoison(cfg, &buggy[i]) })
		leader := c.leaderOf(1)
		buggy[leader].Store(true)
		c.write(leader, app, "poison")
		c.waitForLog(leader, "replica stopped")
		buggy[leader].Store(false)
		c.wantRedundant(0, app, 4)
	})
}

func TestFailingCommandStopsOnlyItsPartition(t *testing.T) {
	t.Parallel()
	for _, remedy := range []string{"fixed binary", "repair"} {
		t.Run(remedy, func(t *testing.T) {
			t.Parallel()
			simtest.Run(t, func(t *testing.T) {
				var buggy atomic.Bool
				buggy.Store(true)
				c, app := startWithApp(t, 3, func(_ int, cfg *node.Config) { cfg.Partitions = 2; panicOnPoison(cfg, &buggy) })
				other := newAppIn(t, c.nodes[0], "other", 2)
				wantObstacle(t, c.nodes[0], accept, "has a leader")
				if _, err := c.nodes[0].Propose(t.Context(), app, create("poison")); !fault.Is(err, fault.NoQuorum) {
					t.Fatalf("the failing write returned %v, want NoQuorum", err)
				}
				for i, n := range c.nodes {
					c.write(i, other, fmt.Sprint("during", i))
					if f := failureOf(n, 1); f == nil || f.Application != "acme/sandbox" || f.Command != "CreateEntities" {
						t.Fatalf("node %d reports failure %+v", i+1, f)
					}
					if p, err := n.ChoosePartition(true); p != 2 {
						t.Errorf("a new application gets partition %d (%v), want 2", p, err)
					}
				}
				if _, err := c.nodes[0].Backup(t.Context()); err == nil || !strings.Contains(err.Error(), "for partition 1;") {
					t.Errorf("the backup returned %v, want an error that names partition 1", err)
				}
				if remedy == "fixed binary" {
					buggy.Store(false)
					for i := range c.nodes {
						c.stop(i)
						if err := c.launch(i, c.config(i, 3)); err != nil {
							t.Fatal(err)
						}
						c.write(i, other, fmt.Sprint("restarted", i))
					}
					c.wantRedundant(0, app, 4)
					return
				}
				wantObstacle(t, c.nodes[0], node.RepairOptions{AcceptDataLoss: true, Empty: true}, "has a usable replica")
				plan := mustRepair(t, c.nodes[0], accept)
				if len(plan.Losses) != 1 || !strings.Contains(plan.Losses[0], "Every replica") || !slices.Equal(plan.Applications, []string{"acme/sandbox"}) {
					t.Errorf("got plan %+v", plan)
				}
				file, err := c.machines[c.leaderOf(1)].disk.Open(plan.Discarded)
				if err != nil {
					t.Fatal(err)
				}
				defer file.Close()
				if saved, _ := io.ReadAll(file); !strings.Contains(string(saved), `"kind":"CreateEntities"`) {
					t.Errorf("the discarded entries are %s", saved)
				}
				c.wantRedundant(0, app, 3)
			})
		})
	}
}

// TestRepairAttemptsAnEntryOnEveryReplicaThatHasIt lets a replica apply an entry that fails on the
// others, and lose its effects in a crash.
func TestRepairAttemptsAnEntryOnEveryReplicaThatHasIt(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var buggy [3]atomic.Bool
		c, app := startWithApp(t, 3, func(i int, cfg *node.Config) { panicOnPoison(cfg, &buggy[i]) })
		leader := c.leaderOf(1)
		failing := []int{(leader + 1) % 3, (leader + 2) % 3}
		for _, i := range failing {
			buggy[i].Store(true)
		}
		c.write(leader, app, "poison")
		for _, i := range failing {
			c.waitForLog(i, "replica stopped")
		}
		c.machines[leader].host.Kill()
		disk := storagetest.CutPower(c.machines[leader].disk, 0, rand.New(rand.NewPCG(0, 0)))
		c.destroy(leader)
		c.machines[leader].disk = disk
		if err := c.launch(leader, c.config(leader, 3)); err != nil {
			t.Fatal(err)
		}
		waittest.Pass(20 * time.Second)

		opts := node.RepairOptions{AcceptDataLoss: true, Keep: string(c.nodes[failing[0]].ID())}
		wantObstacle(t, c.nodes[leader], opts, "may have applied it")
		mustRepair(t, c.nodes[leader], accept)
		for _, i := range failing {
			buggy[i].Store(false)
		}
		c.wantRedundant(leader, app, 4)
	})
}

// destroy stops nodes, and returns a function that removes them through another node.
func (c *cluster) destroy(which ...int) (remove func(through int)) {
	var ids []entity.NodeID
	for _, i := range which {
		ids = append(ids, c.nodes[i].ID())
		c.machines[i].host.Kill()
	}
	for _, i := range which {
		c.stop(i)
		c.machines[i].host = c.network.Host(c.machines[i].ip)
	}
	return func(through int) {
		for _, id := range ids {
			if err := c.nodes[through].SetMemberState(c.t.Context(), id, entity.Removed, true); err != nil {
				c.t.Fatal(err)
			}
		}
	}
}

func TestRepairKeepsTheWritesOfTheSurvivor(t *testing.T) {
	if testing.Short() {
		t.Skip("repairs a partition of five nodes")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		store := backup.Dir(t.TempDir())
		c := newCluster(t, 5, func(_ int, cfg *node.Config) {
			cfg.Partitions, cfg.Archive = 1, &node.ArchiveConfig{Store: store, Interval: time.Second, HoldBytes: 1 << 30}
		})
		c.start(5, 0, 1, 2, 3, 4)
		app := c.app(0, "acme")
		c.write(0, app, "before")
		c.wantRedundant(0, app, 1)
		waittest.Pass(2 * time.Second)
		hosts, others := c.hostsOf(1)
		remove, through := c.destroy(hosts[:2]...), others[0]
		waittest.Pass(3 * time.Second)
		wantObstacle(t, c.nodes[through], accept, "does not respond")
		remove(through)
		wantObstacle(t, c.nodes[through], accept, "try again in")
		waittest.Pass(15 * time.Second)
		if plan, err := c.nodes[through].Repairer().Repair(t.Context(), 1, node.RepairOptions{}); err != nil || len(plan.Losses) == 0 || failureOf(c.nodes[hosts[2]], 1) != nil {
			t.Fatalf("the dry run returned %+v, %v; it must report a loss and stop no replica", plan, err)
		}
		if plan := mustRepair(t, c.nodes[through], accept); plan.Node != c.nodes[hosts[2]].ID() || plan.Discarded != "" {
			t.Errorf("got plan %+v", plan)
		}
		c.write(through, app, "after")
		c.wantRedundant(through, app, 2)
		if second := readArchive(t, store, c.nodes[through].Cluster().ID, 2)[1]; second.Index < 1<<32 {
			t.Errorf("the second timeline starts at index %d", second.Index)
		}

		// The old majority must not come back, but must keep its data.
		var old []entity.Replica
		for _, i := range hosts[:2] {
			if err := c.launch(i, c.config(i, 5)); err != nil {
				t.Fatal(err)
			}
		}
		for _, i := range hosts[:2] {
			<-c.nodes[i].Removed()
			number, err := c.nodes[i].StoredReplica(1)
			if number == 0 {
				t.Fatalf("removed node %d has deleted its replica (error %v)", i+1, err)
			}
			old = append(old, entity.Replica{Node: c.nodes[i].ID(), Number: number})
			c.stop(i)
		}
		c.wantRedundant(through, app, 2)
		for _, r := range old {
			if keep, err := c.nodes[c.leaderOf(1)].ServeHasReplica(t.Context(), 1, r); !keep {
				t.Errorf("the leader allows the deletion of replica %v (error %v)", r, err)
			}
		}
	})
}

func TestRepairWaitsForAReplicaThatIsBeingOpened(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var armed, opening atomic.Bool
		c := newCluster(t, 2, func(_ int, cfg *node.Config) {
			cfg.Partitions, cfg.Replication = 1, 1
			cfg.Log = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{
				Level: slog.LevelDebug,
				ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
					if strings.Contains(a.Value.String(), "initial configuration") && armed.Swap(false) {
						opening.Store(true)
						waittest.Pass(3 * time.Second)
					}
					return a
				},
			}))
		})
		c.start(2, 0, 1)
		c.write(0, c.app(0, "acme"), "before")
		hosts, others := c.hostsOf(1)
		source, target := c.nodes[hosts[0]], c.nodes[others[0]]
		armed.Store(true)
		if err := source.SetMemberState(t.Context(), source.ID(), entity.Draining, false); err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, "the new replica is being opened", opening.Load)
		plan, err := source.Repairer().Repair(t.Context(), 1, node.RepairOptions{})
		if err != nil || len(plan.Replicas) != 2 {
			t.Errorf("got %+v, %v; want a plan that includes node %s", plan, err, target.ID())
		}
	})
}

// TestPlacementChangesDuringRepair delays a repair just before it writes its placement.
func TestPlacementChangesDuringRepair(t *testing.T) {
	if testing.Short() {
		t.Skip("repairs a partition of five nodes")
	}
	t.Parallel()
	for _, secondRepair := range []bool{false, true} {
		simtest.Run(t, func(t *testing.T) {
			var delay func()
			var delayed atomic.Bool
			c := newCluster(t, 5, func(_ int, cfg *node.Config) {
				cfg.Partitions = 1
				cfg.Log = slog.New(slog.NewMultiHandler(cfg.Log.Handler(), slog.NewTextHandler(io.Discard, &slog.HandlerOptions{
					ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
						if a.Key == slog.MessageKey && a.Value.String() == "repairing partition" && !delayed.Swap(true) {
							delay()
						}
						return a
					},
				})))
			})
			c.start(5, 0, 1, 2, 3, 4)
			app := c.app(0, "acme")
			c.write(0, app, "before")
			c.wantRedundant(0, app, 1)
			hosts, others := c.hostsOf(1)
			opts, through := accept, others[0]
			opts.Lost = []string{string(c.nodes[hosts[0]].ID()), string(c.nodes[hosts[1]].ID())}
			c.destroy(hosts[:2]...)
			waittest.Pass(20 * time.Second)

			if secondRepair {
				opts.Keep = string(c.nodes[hosts[2]].ID()) // Such a repair stops even a leader.
				delay = func() { mustRepair(t, c.nodes[others[1]], accept) }
				wantObstacle(t, c.nodes[through], opts, "another repair")
			} else {
				delay = func() {
					waittest.Until(t, "the placement is rewritten", func() bool { return c.nodes[through].RewritePlacement(t.Context(), 1) == nil })
				}
				mustRepair(t, c.nodes[through], opts)
			}
			c.write(through, app, "after")
			c.wantRedundant(through, app, 2)
		})
	}
}

func TestRemovedNodeKeepsItsReplicas(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4, func(_ int, cfg *node.Config) { cfg.Partitions = 1 })
		c.start(4, 0, 1, 2, 3)
		app := c.app(0, "acme")
		c.write(0, app, "before")
		c.wantRedundant(0, app, 1)
		hosts, others := c.hostsOf(1)
		n := c.nodes[hosts[0]]
		if err := c.nodes[others[0]].SetMemberState(t.Context(), n.ID(), entity.Removed, true); err != nil {
			t.Fatal(err)
		}
		<-n.Removed()
		waittest.Pass(2 * time.Second)
		if number, err := n.StoredReplica(1); number == 0 {
			t.Errorf("the node has deleted its replica (error %v)", err)
		}
	})
}

func TestRepairRecreatesALostPartition(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, func(_ int, cfg *node.Config) { cfg.Replication = 1 })
		hosts, others := c.hostsOf(1)
		c.destroy(hosts...)(others[0])
		wantObstacle(t, c.nodes[others[0]], accept, "no usable replica")
		mustRepair(t, c.nodes[others[0]], node.RepairOptions{AcceptDataLoss: true, Empty: true})
		c.write(others[1], app, "after")
		if got := count(t, c.nodes[c.leaderOf(1)], app); got != 1 {
			t.Errorf("the partition has %d entities, want 1", got)
		}
	})
}

// TestRepairSurvivesPowerLoss restarts a node from the state of its disk before each disk operation
// of a repair.
func TestRepairSurvivesPowerLoss(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var buggy, repairing atomic.Bool
		buggy.Store(true)
		disk, images := storagetest.NewDisk(), make(chan *storagetest.Disk, 1000)
		cfg := testConfig(t, storagetest.Dir)
		cfg.Partitions, cfg.ProposeTimeout = 1, time.Second
		cfg.Storage.CacheBytes, cfg.Storage.RowCacheBytes = 8<<20, 1<<20
		cfg.Storage.StateMemtableBytes, cfg.Storage.LogMemtableBytes = 1<<20, 1<<20
		panicOnPoison(&cfg, &buggy)
		cfg.Storage.FS = storagetest.Watched(disk, func() {
			if repairing.Load() && rand.N(testscale.Pick(4, 1)) == 0 {
				images <- storagetest.CutPower(disk, 50*rand.N(3), rand.New(rand.NewPCG(rand.Uint64(), 0)))
			}
		})
		n := startWith(t, cfg)
		app := newApp(t, n, "acme")
		kept := create("kept")
		kept.Request = command.RequestID(entity.NewID())
		n.Propose(t.Context(), app, kept)
		n.Propose(t.Context(), app, create("poison"))
		repairing.Store(true)
		mustRepair(t, n, accept)
		repairing.Store(false)
		stop(t, n)
		close(images)
		t.Logf("%d disk images", len(images))
		for cfg.Storage.FS = range images {
			n := startWith(t, cfg)
			if waittest.Pass(3 * time.Second); !n.Leads(1) { // The placement did not request the repair yet.
				mustRepair(t, n, accept)
			}
			if got, applied := count(t, n, app), n.Partitions()[1].Applied; got != 1 || applied>>32 != 1 {
				t.Errorf("got %d entities at index %d, want 1 after one repair", got, applied)
			}
			if out, err := n.Propose(t.Context(), app, kept); err != nil || out.Fault != nil {
				t.Errorf("a retry was not deduplicated: %v %v", err, out.Fault)
			}
			stop(t, n)
		}
	})
}
