package node_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// The tests in this file are not parallel, because a node measures the memory of the whole process.

// crashingNode is a single node whose process can end while it applies a command. A crash copies
// the disk, and the next run starts from that copy.
type crashingNode struct {
	t          *testing.T
	cfg        node.Config
	disk       *storagetest.Disk
	app, other entity.AppID // in partitions 1 and 2
}

// newCrashingNode returns a node that was killed after it had created the given entities in app,
// and the entity "innocent" in other. Its state lacks these entities.
func newCrashingNode(t *testing.T, names ...string) *crashingNode {
	c := &crashingNode{t: t, cfg: testConfig(t, storagetest.Dir), disk: storagetest.NewDisk()}
	c.cfg.ProposeTimeout = time.Second
	c.cfg.Storage.CacheBytes, c.cfg.Storage.RowCacheBytes = 8<<20, 1<<20
	c.cfg.Storage.StateMemtableBytes, c.cfg.Storage.LogMemtableBytes = 1<<20, 1<<20
	n := c.start()
	c.app, c.other = newAppIn(t, n, "acme", 1), newAppIn(t, n, "other", 2)
	stop(t, n)
	n = c.start()
	waittest.Pass(time.Second)
	for _, name := range names {
		n.Propose(t.Context(), c.app, create(name))
	}
	n.Propose(t.Context(), c.other, create("innocent"))
	c.disk = c.copyDisk()
	stop(t, n)
	return c
}

func (c *crashingNode) copyDisk() *storagetest.Disk {
	return storagetest.CutPower(c.disk, 100, rand.New(rand.NewPCG(0, 0)))
}

func (c *crashingNode) start() *node.Node {
	c.cfg.Storage.FS = c.disk
	return startWith(c.t, c.cfg)
}

// creates reports whether cmd creates an entity whose JSON contains name.
func creates(cmd *command.Command, name string) bool {
	op, ok := cmd.Op.(command.CreateEntities)
	return ok && strings.Contains(string(op.Items[0].JSON), name)
}

// crashAt runs the node, and crashes when it creates the named entity. It calls run, if that is not
// nil, once the node has started. It calls before, if that is not nil, just before the crash.
func (c *crashingNode) crashAt(name string, before func(), run func(*node.Node)) {
	c.t.Helper()
	crashed := make(chan *storagetest.Disk, 1)
	crash := sync.OnceFunc(func() {
		if before != nil {
			before()
		}
		crashed <- c.copyDisk()
	})
	c.cfg.BeforeCommand = func(cmd *command.Command) {
		if creates(cmd, name) {
			crash()
		}
	}
	n := c.start()
	if run != nil {
		run(n)
	}
	waittest.Until(c.t, "the node attempts to create "+name, func() bool { return len(crashed) > 0 })
	stop(c.t, n)
	c.disk = <-crashed
	c.cfg.BeforeCommand = nil
}

// useMemory holds enough memory for the node to notice.
func useMemory() {
	memory := make([]byte, 300<<20)
	time.Sleep(50 * time.Millisecond)
	runtime.KeepAlive(memory)
}

// wantStopped starts the node, and checks that only the replica of partition 1 has stopped.
func (c *crashingNode) wantStopped(crashes int) *node.Node {
	c.t.Helper()
	c.cfg.BeforeCommand = func(cmd *command.Command) {
		if creates(cmd, "poison") {
			c.t.Error("the node has attempted the fatal entry")
		}
	}
	n := c.start()
	c.cfg.BeforeCommand = nil
	f := failureOf(n, 1)
	if f == nil || f.Crashes != crashes || f.Application != "acme/sandbox" || f.Command != "CreateEntities" {
		c.t.Fatalf("got failure %+v, want %d crashes in a command of acme/sandbox", f, crashes)
	}
	if got := count(c.t, n, c.other); got != 1 {
		c.t.Errorf("the other partition has %d entities, want 1", got)
	}
	return n
}

// wantRunning starts the node, and checks that it has applied all entries and has no apply records.
func (c *crashingNode) wantRunning(entities uint64) {
	c.t.Helper()
	n := c.start()
	waittest.Until(c.t, "the replica has started", func() bool { return n.CheckLocal(c.app) == nil })
	if got := count(c.t, n, c.app); got != entities {
		c.t.Errorf("got %d entities, want %d", got, entities)
	}
	waittest.Until(c.t, "the node has removed its apply records", func() bool {
		names, err := c.disk.List(storagetest.Dir)
		return err == nil && !slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "applying-") })
	})
	stop(c.t, n)
}

func TestRepairDiscardsAnEntryThatEndsTheProcess(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := newCrashingNode(t, "kept", "poison", "later")
		for range 3 {
			c.crashAt("poison", useMemory, nil)
		}
		stop(t, c.wantStopped(3))
		n := c.wantStopped(3)
		waittest.Pass(2 * time.Second)
		plan := mustRepair(t, n, accept)
		if plan.Discarded == "" || !strings.Contains(plan.Losses[0], "--entry-retries") {
			t.Errorf("got plan %+v", plan)
		}
		stop(t, n)
		c.wantRunning(1)
	})
}

func TestOperatorRetriesAnEntryThatEndsTheProcess(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := newCrashingNode(t, "kept")
		// The first crash occurs in normal operation, and is recorded because the entry is slow.
		c.crashAt("poison", func() { time.Sleep(time.Second) }, func(n *node.Node) {
			waittest.Pass(time.Second)
			n.Propose(t.Context(), c.app, create("poison"))
		})
		c.crashAt("poison", useMemory, nil)
		c.crashAt("poison", nil, nil)
		stop(t, c.wantStopped(3))
		c.cfg.EntryRetries = 1
		c.crashAt("poison", nil, nil)
		stop(t, c.wantStopped(4))
		c.cfg.EntryRetries = 2
		c.wantRunning(2)
	})
}

func TestRetryDoesNotDependOnTheCrashCount(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := newCrashingNode(t, "kept", "poison")
		for range 3 {
			c.crashAt("poison", nil, nil)
		}
		c.crashAt("poison", useMemory, nil)
		c.crashAt("poison", nil, nil)
		stop(t, c.wantStopped(5))
		c.cfg.EntryRetries = 1
		c.crashAt("poison", nil, nil)
		c.cfg.EntryRetries = 2
		c.wantRunning(2)
	})
}

func TestSlowInterruptedEntryDelaysOnlyItsPartition(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := newCrashingNode(t, "kept", "slow")
		c.crashAt("slow", nil, nil)
		finish := make(chan struct{})
		c.cfg.BeforeCommand = func(cmd *command.Command) {
			if creates(cmd, "slow") {
				<-finish
			}
		}
		n := c.start()
		if got := count(t, n, c.other); got != 1 {
			t.Errorf("the other partition has %d entities, want 1", got)
		}
		close(finish)
		waittest.Until(t, "the slow partition accepts a write", func() bool {
			_, err := n.Propose(t.Context(), c.app, create("later"))
			return err == nil
		})
		if got := count(t, n, c.app); got != 3 {
			t.Errorf("got %d entities, want 3", got)
		}
		stop(t, n)
	})
}

func TestBackgroundReplayIsNotBlamedForMemory(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := newCrashingNode(t, "kept", "slow")
		c.crashAt("slow", nil, nil)
		c.crashAt("slow", func() {
			time.Sleep(6 * time.Second) // The node has started in the meantime.
			useMemory()
		}, nil)
		c.crashAt("slow", nil, nil)
		c.wantRunning(2)
	})
}

func TestOrderlyStopKeepsTheCrashCount(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := newCrashingNode(t, "kept", "poison")
		for range 5 {
			c.crashAt("poison", nil, nil)
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			c.cfg.Storage.FS = c.disk
			if _, err := node.Start(ctx, c.cfg); !errors.Is(err, context.Canceled) {
				t.Fatalf("the canceled start returned %v", err)
			}
		}
		c.crashAt("poison", nil, nil)
		c.wantStopped(6)
	})
}

// TestUnrelatedKillsStopNoReplica ends up to three processes in each batch, without evidence.
func TestUnrelatedKillsStopNoReplica(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := newCrashingNode(t, "first", "second", "third")
		for _, name := range []string{"first", "first", "second", "third", "third"} {
			c.crashAt(name, nil, nil)
		}
		c.wantRunning(3)
	})
}

// killEarly starts the node, and kills it at the named entry or after a second, whichever is first.
// It reports whether the node has attempted the entry.
func (c *crashingNode) killEarly(name string, before func()) (attempted bool) {
	killed := make(chan *storagetest.Disk, 1)
	c.cfg.BeforeCommand = func(cmd *command.Command) {
		if creates(cmd, name) {
			before()
			killed <- c.copyDisk()
		}
	}
	n := c.start()
	waittest.Pass(time.Second)
	attempted = len(killed) > 0
	if !attempted {
		killed <- c.copyDisk()
	}
	if got := count(c.t, n, c.other); got != 1 {
		c.t.Errorf("the other partition has %d entities, want 1", got)
	}
	stop(c.t, n)
	c.disk = <-killed
	c.cfg.BeforeCommand = nil
	return attempted
}

func TestValidEntryIsAppliedAfterManyEarlyKills(t *testing.T) {
	for name, tc := range map[string]struct {
		before   func()
		attempts int
	}{"small": {func() {}, 4}, "large": {useMemory, 2}} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				c := newCrashingNode(t, "kept", "valid")
				attempts := 0
				for range 10 {
					if c.killEarly("valid", tc.before) {
						attempts++
					}
				}
				if attempts != tc.attempts {
					t.Errorf("%d starts have attempted the entry, want %d", attempts, tc.attempts)
				}
				c.wantRunning(2)
			})
		})
	}
}

func TestSystemReplicaIsNeverStopped(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := newCrashingNode(t, "kept")
		n := c.start()
		waittest.Pass(time.Second)
		if out, err := n.Propose(t.Context(), entity.Management, create("poison")); err != nil || out.Fault != nil {
			t.Fatal(err, out.Fault)
		}
		c.disk = c.copyDisk()
		stop(t, n)
		for range 3 {
			c.crashAt("poison", useMemory, nil)
		}
		c.wantRunning(1)
	})
}
