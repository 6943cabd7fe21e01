package node_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const fortyDays = 40 * 24 * time.Hour

// clockCluster is a cluster whose nodes have adjustable clocks. It has two periodic tasks that run
// ten times a second: an ordinary one, and one that stands in for the expiry of data.
type clockCluster struct {
	*cluster
	app      entity.AppID
	offsets  [5]atomic.Int64
	steps    [5]atomic.Int64 // steps of the ordinary task, by node
	expiries atomic.Int64
}

func startClockCluster(t *testing.T, size int, change func(*node.Config)) *clockCluster {
	c := &clockCluster{}
	c.cluster = newCluster(t, size, func(i int, cfg *node.Config) {
		cfg.Partitions = 1
		cfg.ClockOffset = func() time.Duration { return time.Duration(c.offsets[i].Load()) }
		if change != nil {
			change(cfg)
		}
	})
	counting := func(name string, count *atomic.Int64) tasks.Kind {
		return tasks.Kind{Name: name, EveryPartition: true, Run: func(_ context.Context, job *tasks.Job) (tasks.Step, error) {
			count.Add(1)
			return tasks.Step{Idle: true, NotBefore: job.Now.Add(100 * time.Millisecond)}, nil
		}}
	}
	c.kinds = []tasks.Kind{tasks.ExpireTokens(), counting(entity.TaskExpireResponses, &c.expiries)}
	c.kindsOf = func(i int) []tasks.Kind { return []tasks.Kind{counting("ordinary", &c.steps[i])} }
	c.start(size, []int{0, 1, 2, 3, 4}[:size]...)
	c.app = c.cluster.app(0, "acme")
	waittest.Pass(3 * time.Second)
	return c
}

// increases reports whether a counter increases within d.
func increases(count *atomic.Int64, d time.Duration) bool {
	before := count.Load()
	waittest.Pass(d)
	return count.Load() > before
}

// wantSidelined checks that node i takes no part in the cluster's work because of its clock.
func (c *clockCluster) wantSidelined(i int, direction string) {
	c.t.Helper()
	n := c.nodes[i]
	if err := n.Serving(c.t.Context()); !fault.Is(err, fault.NoQuorum) || !strings.Contains(err.Error(), direction) {
		c.t.Errorf("Serving returned %v, want an error with %q", err, direction)
	}
	if _, err := n.Propose(c.t.Context(), c.app, create("wrong")); !fault.Is(err, fault.NoQuorum) {
		c.t.Errorf("Propose returned %v, want NoQuorum", err)
	}
	if err := n.CheckLocal(c.app); !fault.Is(err, fault.NoReplica) || n.CheckForwarded() == nil {
		c.t.Errorf("the node serves requests instead of forwarding them (error %v)", err)
	}
	if increases(&c.steps[i], 3*time.Second) {
		c.t.Error("the node has run a task")
	}
	for range 30 { // The preferred replica must not regain leadership.
		if led := n.LedPartitions(); len(led) > 0 {
			c.t.Fatalf("the node leads the partitions %v", led)
		}
		waittest.Pass(time.Second)
	}
	c.write((i+1)%len(c.nodes), c.app, "during"+direction)
	if !increases(&c.expiries, time.Second) {
		c.t.Error("no other node runs the tasks")
	}
}

func TestLeaderWithWrongClockIsSidelined(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startClockCluster(t, 3, nil)
		waittest.Pass(15 * time.Second) // Leadership moves to the preferred replicas.
		leader := c.leaderOf(1)
		c.offsets[leader].Store(int64(50 * time.Second))
		if !increases(&c.steps[leader], 3*time.Second) {
			t.Error("a skew of less than a minute has stopped the tasks")
		}
		c.offsets[leader].Store(int64(fortyDays))
		c.wantSidelined(leader, "960h0m0s ahead") // No poll has run since the jump.
		c.offsets[leader].Store(0)
		c.healthy(leader)
		c.write(leader, c.app, "after")

		c.stop(leader)
		c.offsets[leader].Store(int64(-time.Hour))
		before := c.steps[leader].Load()
		if err := c.launch(leader, c.config(leader, 3)); err != nil {
			t.Fatal(err)
		}
		if err := c.nodes[leader].AwaitClockComparison(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.wantSidelined(leader, "behind")
		if c.steps[leader].Load() != before {
			t.Error("a node that started with a wrong clock has run a task")
		}
	})
}

// TestWrongClockLeavesNoTimeInTheLog protects restores to a time, which need the times of a log to
// increase.
func TestWrongClockLeavesNoTimeInTheLog(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		start := time.Now()
		c := startClockCluster(t, 3, nil)
		waittest.Pass(15 * time.Second) // Leadership moves to the preferred replicas.
		leader := c.leaderOf(1)
		other := (leader + 1) % 3
		c.offsets[leader].Store(int64(-time.Hour))
		c.write(other, c.app, "before the transfer")

		// After a restart of all nodes, any of them can be elected before it has compared clocks.
		for wrong := range 3 {
			for i := range 3 {
				c.stop(i)
				c.offsets[i].Store(0)
			}
			c.offsets[wrong].Store(int64(-time.Hour))
			for i := range 3 {
				if err := c.launch(i, c.config(i, 3)); err != nil {
					t.Fatal(err)
				}
			}
			waittest.Pass(10 * time.Second)
		}
		for p := range entity.Partition(2) {
			entries, err := c.nodes[0].ReadLog(p, c.nodes[0].FirstLogIndex(p))
			if err != nil || len(entries) == 0 {
				t.Fatalf("read %d entries of partition %d: %v", len(entries), p, err)
			}
			for _, e := range entries {
				if !e.AppendedAt.IsZero() && e.AppendedAt.Before(start) {
					t.Errorf("entry %d of partition %d has a time %v before the test", e.Index, p, start.Sub(e.AppendedAt))
				}
			}
		}
	})
}

func TestStartWaitsForTheClockThatBreaksATie(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startClockCluster(t, 3, nil)
		c.stop(2)
		c.stop(0)
		c.offsets[0].Store(int64(-time.Hour))
		if err := c.launch(0, c.config(0, 3)); err != nil {
			t.Fatal(err)
		}
		waittest.Pass(3 * time.Second)
		if clock := c.nodes[0].Clock(); !clock.Status().NoMajority || clock.HasCompared() {
			t.Errorf("got %+v, want a tie that does not complete the comparison", clock.Status())
		}
		waittest.Pass(5 * time.Second)
		if !c.nodes[0].Clock().HasCompared() {
			t.Error("the node still waits for a node that is down")
		}
	})
}

func TestTasksAreSuspendedWithoutAMajorityOfClocks(t *testing.T) {
	t.Parallel()
	for size := 2; size <= 3; size++ {
		simtest.Run(t, func(t *testing.T) {
			c := startClockCluster(t, size, nil)
			c.offsets[0].Store(int64(fortyDays))
			c.offsets[2].Store(int64(-fortyDays))
			waittest.Pass(2 * time.Second)
			for i, n := range c.nodes {
				if increases(&c.steps[i], 2*time.Second) || n.Serving(t.Context()) != nil || !n.Report().Clock.NoMajority {
					t.Errorf("node %d of %d must serve, report the problem and run no tasks: %+v", i+1, size, n.Report().Clock)
				}
				c.write(i, c.app, string(n.ID()))
			}
			c.offsets[0].Store(0)
			if !increases(&c.expiries, 5*time.Second) {
				t.Errorf("the tasks of %d nodes have not resumed", size)
			}
		})
	}
}

// TestExpiryWaitsAfterAJump moves all clocks together, as a laptop that has slept or a bad time
// server does.
func TestExpiryWaitsAfterAJump(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 2} {
		simtest.Run(t, func(t *testing.T) {
			c := startClockCluster(t, size, nil)
			setClocks := func(offset time.Duration) {
				for i := range size {
					c.offsets[i].Store(int64(offset))
				}
			}
			setClocks(fortyDays)
			if increases(&c.expiries, time.Minute) || c.nodes[0].MayExpire() {
				t.Error("data has expired in the minute after a jump")
			}
			c.write(0, c.app, "during")
			if !increases(&c.steps[c.leaderOf(1)], time.Second) || c.nodes[0].Serving(t.Context()) != nil {
				t.Error("the cluster does not work after a jump")
			}
			setClocks(0)
			if !increases(&c.expiries, 3*time.Second) {
				t.Error("expiry has not resumed after the clock was corrected")
			}
			if size == 1 {
				setClocks(fortyDays)
				if increases(&c.expiries, 4*time.Minute) || !increases(&c.expiries, 2*time.Minute) {
					t.Error("expiry must resume five minutes after a jump that lasts")
				}
			}
		})
	}
}

func TestExpiryWaitsAfterAStartWithAFutureClock(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startClockCluster(t, 1, nil)
		for _, offset := range []time.Duration{time.Hour, fortyDays} {
			c.stop(0)
			c.offsets[0].Store(int64(offset))
			before := c.expiries.Load()
			c.start(1, 0)
			waittest.Pass(time.Minute)
			if expired := c.expiries.Load() > before; expired != (offset == time.Hour) {
				t.Errorf("after a start with a clock %v ahead, expiry has run: %t", offset, expired)
			}
		}
	})
}

func TestTasksRecoverFromAClockThatWasAhead(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startClockCluster(t, 1, nil)
		n, id := c.nodes[0], tasks.PeriodicTaskID(entity.TaskExpireTokens)
		c.offsets[0].Store(int64(8 * time.Hour))
		waittest.Pass(6 * time.Minute)
		op := command.ScheduleTask{ID: id, NotBefore: time.Now().Add(9 * time.Hour).UnixMilli()}
		if out, err := n.Propose(t.Context(), c.app, command.Command{Op: op}); err != nil || out.Fault != nil {
			t.Fatal(err, out.Fault)
		}
		c.offsets[0].Store(0)
		waittest.Pass(3 * time.Second)
		view, err := n.LocalView(1)
		if err != nil {
			t.Fatal(err)
		}
		defer view.Close()
		if task, _, err := tables.Tasks.Get(view, id); err != nil || task.NotBefore > time.Now().Add(time.Hour).UnixMilli() {
			t.Errorf("the hourly task is due in %v (error %v)", time.Until(time.UnixMilli(task.NotBefore)), err)
		}
	})
}

// TestRemovedNodesDoNoBackgroundWork lets the old majority of a repaired partition elect a leader
// while it cannot learn of its removal.
func TestRemovedNodesDoNoBackgroundWork(t *testing.T) {
	if testing.Short() {
		t.Skip("repairs a partition and runs its old majority")
	}
	t.Parallel()
	for _, restart := range []bool{true, false} {
		simtest.Run(t, func(t *testing.T) {
			store := backup.Dir(t.TempDir())
			c := startClockCluster(t, 5, func(cfg *node.Config) {
				cfg.Archive = &node.ArchiveConfig{Store: store, Interval: time.Second, HoldBytes: 1 << 30}
			})
			c.write(0, c.app, "before")
			c.wantRedundant(0, c.app, 1)
			hosts, others := c.hostsOf(1)
			old, through := hosts[:2], others[0]
			var cuts []simtest.Cut
			for _, i := range old {
				for _, j := range append(others, hosts[2]) {
					cuts = append(cuts, simtest.Link(c.machines[i].ip, c.machines[j].ip)...)
				}
			}
			ids := []entity.NodeID{c.nodes[old[0]].ID(), c.nodes[old[1]].ID()}
			c.network.Cut(cuts...)
			if restart {
				c.destroy(old...)
			}
			waittest.Pass(20 * time.Second)
			for _, id := range ids {
				if err := c.nodes[through].SetMemberState(t.Context(), id, entity.Removed, true); err != nil {
					t.Fatal(err)
				}
			}
			before := c.steps[old[0]].Load() + c.steps[old[1]].Load()
			mustRepair(t, c.nodes[through], accept)
			c.write(through, c.app, "after")
			waittest.Pass(3 * time.Second)

			for _, i := range old {
				if restart {
					if err := c.launch(i, c.config(i, 5)); err != nil {
						t.Fatal(err)
					}
				}
			}
			waittest.Until(t, "the old group has a leader", func() bool {
				return slices.ContainsFunc(old, func(i int) bool { return c.nodes[i].Leads(1) })
			})
			waittest.Pass(10 * time.Second)
			if c.steps[old[0]].Load()+c.steps[old[1]].Load() != before {
				t.Errorf("a removed node has run a task (restarted: %t)", restart)
			}
			if newest := readArchive(t, store, c.nodes[through].Cluster().ID, 2)[1]; newest.Index < 1<<32 {
				t.Errorf("the newest timeline starts at index %d, before the repair", newest.Index)
			}
		})
	}
}

func TestLeadershipIsNotTransferredToADeadNode(t *testing.T) {
	t.Parallel()
	for offset := 1; offset <= 2; offset++ {
		simtest.Run(t, func(t *testing.T) {
			c := startClockCluster(t, 3, nil)
			leader := c.leaderOf(1)
			dead, survivor := (leader+offset)%3, (leader+3-offset)%3
			c.machines[dead].host.Kill()
			c.offsets[leader].Store(int64(fortyDays))
			waittest.Pass(5 * time.Second)
			if led := c.nodes[survivor].LedPartitions(); len(led) != 2 {
				t.Errorf("the node with the correct clock leads only the partitions %v", led)
			}
			if slices.ContainsFunc(c.machines[leader].log.read(), func(line string) bool { return strings.Contains(line, "failed to transfer") }) {
				t.Error("a transfer has failed")
			}
		})
	}
}
