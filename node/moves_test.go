package node_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
	"github.com/trellisdb/trellis/storage/tables"
)

var (
	moveClusters = flag.Int("move-clusters", testscale.Pick(0, 6), "number of clusters in which TestMoveSurvivesFaults interrupts every step; 0 means two steps in one cluster")
	moveSteps    = []node.MoveStep{"start", "copy", "fence", "switch", "activate", "clean up"}
	fillers      = command.Rules{Collection: "fillers", Type: "filler"}
)

// moveGate suspends a move before a chosen step.
type moveGate struct{ next atomic.Pointer[moveStop] }

type moveStop struct {
	step             node.MoveStep
	reached, release chan struct{}
}

func (g *moveGate) install(_ int, cfg *node.Config) {
	cfg.Partitions = 2
	cfg.BeforeMoveStep = func(ctx context.Context, _ entity.Move, step node.MoveStep) {
		if s := g.next.Load(); s != nil && s.step == step && g.next.CompareAndSwap(s, nil) {
			close(s.reached)
			select {
			case <-s.release:
			case <-ctx.Done():
			}
		}
	}
}

// moveUntil starts a move, and returns when it is suspended before a step.
func (c *cluster) moveUntil(g *moveGate, app entity.AppID, to entity.Partition, step node.MoveStep) (resume func()) {
	c.t.Helper()
	s := &moveStop{step, make(chan struct{}), make(chan struct{})}
	g.next.Store(s)
	c.startMove(app, to)
	select {
	case <-s.reached:
	case <-time.After(testTimeout):
		c.t.Fatalf("the move has not reached the step %q", step)
	}
	return func() { close(s.release) }
}

func (c *cluster) startMove(app entity.AppID, to entity.Partition) {
	c.t.Helper()
	if _, err := c.nodes[0].StartMove(c.t.Context(), app, to); err != nil {
		c.t.Fatal(err)
	}
}

// awaitMove waits until the latest move has finished and only one copy is left, which it checks.
func (c *cluster) awaitMove() (m entity.Move) {
	c.t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !m.IsFinished(); time.Sleep(500 * time.Millisecond) {
		if list, err := c.nodes[0].Moves(c.t.Context()); err == nil {
			m = list[len(list)-1]
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("the move has not finished: %+v", m)
		}
	}
	kept, left := m.To, m.From
	if m.State == entity.MoveAborted {
		kept, left = left, kept
	}
	for _, n := range c.nodes {
		waittest.Until(c.t, "the obsolete copy is deleted", func() bool { return len(movingKeys(n, left, m.App)) == 0 })
	}
	for _, p := range []entity.Partition{entity.System, kept, left} {
		view := c.nodes[c.leaderOf(p)].Store().State().View(p)
		report, err := verify.Partition(c.t.Context(), view)
		if view.Close(); err != nil || report.Found > 0 {
			c.t.Fatalf("check of partition %d: %v %v", p, err, report.Problems)
		}
	}
	return m
}

// movingKeys returns a node's copy of an application, without the partition numbers.
func movingKeys(n *node.Node, p entity.Partition, app entity.AppID) map[string]string {
	view, found := n.Store().State().View(p), map[string]string{}
	defer view.Close()
	for _, s := range storage.MovingSpans(p, app) {
		view.Each(s.Lower, s.Upper, func(key, value []byte) error { found[string(key[4:])] = string(value); return nil })
	}
	tables.Each(view, tables.Tasks, func(id entity.ID, t entity.Task) {
		if t.App == app {
			found[id.String()] = fmt.Sprint(t)
		}
	})
	return found
}

func (c *cluster) mustApply(app entity.AppID, op command.Op) {
	c.t.Helper()
	if out, err := c.nodes[0].Propose(c.t.Context(), app, command.Command{Op: op}); err != nil || out.Fault != nil {
		c.t.Errorf("%T: %v %v", op, err, out.Fault)
	}
}

// addFillers creates n entities of 4 KB.
func (c *cluster) addFillers(app entity.AppID, n int) (ids []entity.ID) {
	op := command.CreateEntities{Rules: fillers}
	for i := range n {
		ids = append(ids, entity.NewID())
		op.Items = append(op.Items, command.NewEntity{ID: ids[i], JSON: fmt.Appendf(nil, `{"n":%d,"text":%q}`, rand.N(1000), strings.Repeat("x", 4000))})
	}
	c.mustApply(app, op)
	return ids
}

// TestMoveSurvivesFaults moves an application back and forth under a recorded workload, and injects
// a fault into the leader of a random partition at each step.
func TestMoveSurvivesFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("injects a fault at each step of a move")
	}
	t.Parallel()
	for i := range max(1, *moveClusters) {
		seed := *faultSeed
		if seed == 0 {
			seed = rand.Uint64()
		}
		t.Run(fmt.Sprint(i, "/seed=", seed), func(t *testing.T) {
			t.Parallel()
			simtest.Run(t, func(t *testing.T) { interruptMoves(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func interruptMoves(t *testing.T, rng *rand.Rand) {
	var gate moveGate
	size := []int{3, 3, 5}[rng.IntN(3)]
	r := &faultRun{rng: rng, workload: startWorkload(newCluster(t, size, func(i int, cfg *node.Config) {
		gate.install(i, cfg)
		cfg.MarkerLogBytes, cfg.TrailingEntries = 8<<10, 8 // Make lagging nodes need snapshots.
	}), time.Second)}
	app, home := r.apps[1], entity.Partition(1)
	r.addFillers(app, 80)
	r.mustApply(app, command.KeepChanges{Collection: items.Collection, Until: 1 << 60})
	pause := faultKind{name: "pause", inject: func(r *faultRun, victim, _ int) { r.machines[victim].host.Pause(r.upTo(8 * time.Second)) }}
	kinds := slices.Concat(faultKinds[:len(faultKinds)-1], []faultKind{pause, pause})
	order := rng.Perm(len(moveSteps))
	if *moveClusters == 0 {
		order = order[:2]
	}
	for _, i := range order {
		step := moveSteps[i]
		resume := r.moveUntil(&gate, app, 3-home, step)
		kind, victim := kinds[rng.IntN(len(kinds))], r.leaderOf([]entity.Partition{home, home, 3 - home, entity.System}[rng.IntN(4)])
		if resume(); rng.IntN(2) == 0 {
			time.Sleep(r.upTo(5 * time.Millisecond)) // Interrupt the step itself.
		}
		kind.inject(r, victim, (victim+1)%size)
		time.Sleep(r.upTo(8 * time.Second))
		r.network.Heal()
		r.startStopped()
		r.awaitRedundancy()
		m := r.awaitMove()
		t.Logf("fault %q on node %d at step %q: %v after %d attempts; %s", kind.name, victim+1, step, m.State, m.Attempts, m.Error)
		if m.State == entity.MoveDone {
			home = m.To
		} else if m.Sequence != 0 {
			t.Fatalf("the move was aborted after its switch: %+v", m)
		}
	}
	r.finish()
}

func TestMoveCopiesConcurrentChanges(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var onStep func(entity.Move, node.MoveStep)
		c, app := startWithApp(t, 1, func(_ int, cfg *node.Config) {
			cfg.Partitions = 2
			cfg.BeforeMoveStep = func(_ context.Context, m entity.Move, step node.MoveStep) { onStep(m, step) }
		})
		ids := slices.Concat(c.addFillers(app, 100), c.addFillers(app, 100))
		c.mustApply(app, command.KeepChanges{Collection: fillers.Collection, Until: 1 << 60})
		var tasks []entity.ID
		fenced, compared := false, false
		onStep = func(m entity.Move, step node.MoveStep) {
			if step == "switch" {
				if d := cmp.Diff(movingKeys(c.nodes[0], m.From, app), movingKeys(c.nodes[0], m.To, app)); d != "" {
					t.Errorf("the copies differ (-source +target):\n%s", d)
				}
				compared = true
			}
			if fenced {
				return
			}
			fenced = step == "fence"
			ids = append(ids, c.addFillers(app, 5)...)
			rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
			if rand.N(3) == 0 {
				c.mustApply(app, command.CutChanges{Collection: fillers.Collection, Before: 1 << 60})
			}
			c.mustApply(app, command.UpdateEntities{Rules: fillers, IDs: ids[:4], Patch: fmt.Appendf(nil, `{"n":%d}`, rand.N(1000))})
			c.mustApply(app, command.DeleteEntities{Collection: fillers.Collection, IDs: ids[:2]})
			c.mustApply(app, command.Count{Deltas: []command.CounterDelta{{Time: 1000, Increments: []command.Increment{{Name: "a.b", By: 1}}}}})
			ids, tasks = ids[2:], append(tasks, entity.NewID())
			c.mustApply(app, command.PutTask{Task: command.NewTask{ID: tasks[len(tasks)-1], Kind: "unknown"}})
			c.mustApply(app, command.ScheduleTask{ID: tasks[rand.N(len(tasks))], NotBefore: rand.Int64N(1000)})
			if len(tasks) > 6 {
				c.mustApply(app, command.CancelTask{ID: tasks[0]})
				tasks = tasks[1:]
			}
		}
		c.startMove(app, 2)
		if m := c.awaitMove(); m.State != entity.MoveDone || !compared || m.Sequence < 8 {
			t.Errorf("got %+v, want a move of many chunks", m)
		}
	})
}

func TestMoveIsAbortedBeforeAFollowersDiskIsFull(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var gate moveGate
		var free [3]atomic.Uint64
		var reserve atomic.Uint64
		c, app := startWithApp(t, 3, func(i int, cfg *node.Config) {
			gate.install(i, cfg)
			free[i].Store(1 << 40)
			reserve.Store(cfg.MinFreeBytes)
			cfg.Storage.FS = storagetest.WithFreeSpace(cfg.Storage.FS, &free[i])
		})
		time.Sleep(30 * time.Second) // Let leadership reach the preferred nodes.
		resume := c.moveUntil(&gate, app, 2, "copy")
		for i := range free {
			if i != c.leaderOf(1) && i != c.leaderOf(2) {
				free[i].Store(reserve.Load() - 1)
				break
			}
		}
		time.Sleep(10 * time.Second)
		resume()
		if m := c.awaitMove(); m.State != entity.MoveAborted || !strings.Contains(m.Error, "disk of node") {
			t.Errorf("got %+v, want a move that is aborted because of a full disk", m)
		}
	})
}

func TestCopyWaitsForASlowFollower(t *testing.T) {
	if testing.Short() {
		t.Skip("moves an application to a slow follower")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var slow, applied atomic.Int64
		c, app := startWithApp(t, 3, func(i int, cfg *node.Config) {
			cfg.Partitions = 2
			cfg.BeforeCommand = func(cmd *command.Command) {
				if cmd.Kind() == command.KindLoadKeys && int64(i) == slow.Load() {
					time.Sleep(200 * time.Millisecond)
					applied.Add(1)
				}
			}
			cfg.BeforeMoveStep = func(_ context.Context, m entity.Move, _ node.MoveStep) {
				if lag := int64(m.Sequence) - applied.Load(); lag > 6 {
					t.Errorf("the follower lags by %d chunks", lag)
				}
				time.Sleep(50 * time.Millisecond)
			}
		})
		for range 5 {
			c.addFillers(app, 100)
		}
		time.Sleep(30 * time.Second) // Let leadership reach the preferred nodes.
		slow.Store(int64(c.leaderOf(2)+1) % 3)
		c.startMove(app, 2)
		if m := c.awaitMove(); m.State != entity.MoveDone || m.Sequence < 15 {
			t.Errorf("got %+v, want a move of many chunks", m)
		}
	})
}

func TestRequestIsAppliedOnceAcrossAMove(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var gate moveGate
		c, app := startWithApp(t, 1, gate.install)
		cmd := create("once")
		cmd.Request, cmd.FirstPartition = command.RequestID(entity.NewID()), 1
		propose := func() {
			if out, err := c.nodes[0].Propose(t.Context(), app, cmd); err != nil || out.Fault != nil {
				t.Fatalf("propose: %v %v", err, out.Fault)
			}
		}
		propose()
		defer c.moveUntil(&gate, app, 2, "clean up")()
		propose()
		if err := c.nodes[0].CancelMove(t.Context(), 1); !fault.Is(err, fault.Conflict) {
			t.Errorf("cancellation after the switch returned %v, want a conflict", err)
		}
	})
}

func TestAbortedMoveLiftsItsFence(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var gate moveGate
		c, app := startWithApp(t, 1, gate.install)
		for i, reason := range []string{"canceled", "in time"} {
			c.moveUntil(&gate, app, 2, "switch")
			if _, err := c.nodes[0].StartMove(t.Context(), app, 2); !fault.Is(err, fault.Conflict) {
				t.Errorf("second move returned %v, want a conflict", err)
			}
			if i == 0 {
				c.nodes[0].CancelMove(t.Context(), 1)
			}
			c.write(0, app, reason)
			if m := c.awaitMove(); m.State != entity.MoveAborted || !strings.Contains(m.Error, reason) {
				t.Errorf("got %+v, want a move that is aborted with %q", m, reason)
			}
		}
	})
}

func TestRepairDuringAMove(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		step   node.MoveStep
		broken entity.Partition
		fails  entity.ResidenceState // the command that the repair discards
		want   entity.MoveState
	}{
		{"activate", 2, entity.ResidenceActive, entity.MoveDone},
		{"fence", 1, entity.ResidenceFenced, entity.MoveAborted},
	} {
		simtest.Run(t, func(t *testing.T) {
			var gate moveGate
			var bugs atomic.Int32 // The command fails once in the replica, and twice in the repair.
			c, app := startWithApp(t, 1, func(i int, cfg *node.Config) {
				gate.install(i, cfg)
				cfg.BeforeCommand = func(cmd *command.Command) {
					if op, ok := cmd.Op.(command.SetResidence); ok && op.State == tc.fails && bugs.Add(1) <= 3 {
						panic("injected bug")
					}
				}
			})
			c.moveUntil(&gate, app, 2, tc.step)()
			time.Sleep(20 * time.Second)
			if _, err := c.nodes[0].Repairer().Repair(t.Context(), tc.broken, accept); err != nil {
				t.Fatal(err)
			}
			if m := c.awaitMove(); m.State != tc.want {
				t.Errorf("got %+v, want %v", m, tc.want)
			}
			c.write(0, app, "after")
			if got := count(t, c.nodes[0], app); got != 2 {
				t.Errorf("got %d entities, want 2", got)
			}
		})
	}
}

func TestTargetActivatesWithoutTheSource(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var gate moveGate
		c, app := startWithApp(t, 1, gate.install)
		c.moveUntil(&gate, app, 2, "activate")
		c.write(0, app, "after")
	})
}

func TestMoveIsRevertedIfTheTargetIsLost(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var gate moveGate
		c, app := startWithApp(t, 1, gate.install)
		c.mustApply(app, command.KeepChanges{Collection: items.Collection, Until: 1 << 60})
		c.moveUntil(&gate, app, 2, "clean up")()
		if err := c.nodes[0].RejectReplica(2); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if _, err := c.nodes[0].Repairer().Repair(t.Context(), 2, node.RepairOptions{AcceptDataLoss: true, Empty: true}); err != nil {
			t.Fatal(err)
		}
		if m := c.awaitMove(); m.State != entity.MoveAborted || count(t, c.nodes[0], app) != 1 {
			t.Errorf("got %+v, want an aborted move and the source's data", m)
		}
		view := c.nodes[0].Store().State().View(1)
		defer view.Close()
		if journals, _ := storage.Journals(view); len(journals) != 1 || journals[0].Floor < 1<<32 {
			t.Errorf("the journals were not reset: %+v", journals)
		}
	})
}
