package node_test

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

const (
	// handOverLimit bounds the time for which a node with a slow disk remains a leader.
	handOverLimit = 30 * time.Second
	// exitDelay is the time in which the goroutines of a crashed process stop running tasks.
	exitDelay = 100 * time.Millisecond
)

// ailments holds the faults of a machine whose node keeps running. They outlast a restart. See
// package simtest for the limits of their simulation.
type ailments struct {
	clockOffset atomic.Int64
	wrongSince  atomic.Int64 // time at which clockOffset was set, in Unix nanoseconds
	syncDelay   atomic.Int64
	resumes     atomic.Int64 // end of the latest pause, in Unix nanoseconds
	removed     atomic.Bool  // whether the disk belongs to a removed member
}

func (a *ailments) remainingPause() time.Duration { return time.Until(time.Unix(0, a.resumes.Load())) }

func (a *ailments) configure(cfg *node.Config) {
	cfg.ClockOffset = func() time.Duration { return time.Duration(a.clockOffset.Load()) }
	cfg.BeforeLogWrite = func() { time.Sleep(max(time.Duration(a.syncDelay.Load()), a.remainingPause())) }
	cfg.Storage.FS = errorfs.Wrap(cfg.Storage.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSync && strings.HasPrefix(filepath.Base(op.Path), "generations") {
			time.Sleep(2 * time.Duration(a.syncDelay.Load())) // The delay includes the sync of the directory.
		}
		return nil
	}))
}

// witnessTask returns a periodic task that fails the test if node i must not run tasks. A node with
// a wrong clock would run them early, or schedule them too early.
func (a *ailments) witnessTask(t *testing.T, i int) tasks.Kind {
	return tasks.Kind{Name: "witness", EveryPartition: true, Run: func(_ context.Context, job *tasks.Job) (tasks.Step, error) {
		if offset := time.Duration(a.clockOffset.Load()); offset != 0 && job.Now.UnixNano() > a.wrongSince.Load() {
			t.Errorf("node %d has run a task although its clock is off by %v", i+1, offset)
		}
		if a.removed.Load() {
			t.Errorf("node %d has run a task after its removal", i+1)
		}
		return tasks.Step{Idle: true, NotBefore: job.Now.Add(stepDelay)}, nil
	}}
}

func (c *campaign) ailmentKinds() []faultKind {
	return []faultKind{
		{name: "wrong clock", inject: func(_ *faultRun, victim, _ int) {
			offset := []time.Duration{2 * time.Minute, -2 * time.Minute, fortyDays, -fortyDays}[c.rng.IntN(4)]
			c.ailments[victim].wrongSince.Store(time.Now().UnixNano())
			c.ailments[victim].clockOffset.Store(int64(offset))
		}},
		{name: "slow disk", inject: func(_ *faultRun, victim, _ int) {
			c.ailments[victim].syncDelay.Store(int64(250*time.Millisecond + c.upTo(time.Second)))
			time.Sleep(c.upTo(20 * time.Second)) // A second fault can precede or follow the handover.
		}},
		{name: "pause", inject: func(_ *faultRun, victim, _ int) {
			duration := c.upTo(20 * time.Second) // It can exceed the lease of the node's membership.
			c.ailments[victim].resumes.Store(time.Now().Add(duration).UnixNano())
			c.machines[victim].host.Pause(duration)
		}},
	}
}

// isWell reports whether node i is running and has no ailment.
func (c *campaign) isWell(i int) bool {
	a := &c.ailments[i]
	return c.nodes[i] != nil && a.clockOffset.Load() == 0 && a.syncDelay.Load() == 0 && a.remainingPause() <= 0 && !a.removed.Load()
}

// serviceLimit returns the time within which the nodes must serve despite the current faults.
func (c *campaign) serviceLimit() time.Duration {
	for i := range c.ailments {
		if c.ailments[i].syncDelay.Load() != 0 {
			return handOverLimit
		}
	}
	return recoveryLimit
}

// cure corrects all clocks and disks, and waits until all paused nodes have resumed.
func (c *campaign) cure() {
	for i := range c.ailments {
		a := &c.ailments[i]
		a.clockOffset.Store(0)
		time.Sleep(max(time.Duration(a.syncDelay.Swap(0)), a.remainingPause()))
	}
}

// anyRound runs a round of any kind. The faults that discard a disk are not combined with others,
// because a second fault could then lose data legitimately.
func (c *campaign) anyRound() {
	switch c.rng.IntN(16) {
	case 0:
		c.returnRemovedNode()
	case 1:
		c.replaceDisksInTurn()
	default:
		c.round()
	}
}

// returnRemovedNode removes a node while it is down, and restarts it with its old disk, either
// before or after it has left its Raft groups. It then gives the node an empty disk.
func (c *campaign) returnRemovedNode() {
	victim := []int{c.leaderOf(0), c.leaderOf(1), c.rng.IntN(len(c.nodes))}[c.rng.IntN(3)]
	id, through := c.nodes[victim].ID(), c.nodes[(victim+1)%len(c.nodes)]
	c.t.Logf("%s: fault \"removed node returns\"; victim %d", time.Now().Format("15:04:05.000"), victim)
	c.injected++
	hosts, _ := c.hostsOf(1)
	c.crash(50*c.rng.IntN(3), victim)
	time.Sleep(exitDelay)
	waittest.Until(c.t, "the node is removed", func() bool { return through.SetMemberState(c.t.Context(), id, entity.Removed, true) == nil })
	c.ailments[victim].removed.Store(true)
	time.Sleep(c.upTo(5*time.Second) * time.Duration(c.rng.IntN(2)))
	c.startStopped()
	c.checkService("after the return", hosts, time.Now().Add(recoveryLimit))
	select {
	case <-c.nodes[victim].Removed():
	case <-time.After(testTimeout):
		c.t.Fatalf("node %d has not noticed its removal", victim+1)
	}
	time.Sleep(c.upTo(3 * time.Second))
	c.replaceDisk(victim)
	c.awaitSettled()
}

// replaceDisksInTurn replaces each of a majority of the disks as soon as the previous node reports
// that it has caught up.
func (c *campaign) replaceDisksInTurn() {
	hosts, others := c.hostsOf(1)
	c.rng.Shuffle(len(hosts), func(a, b int) { hosts[a], hosts[b] = hosts[b], hosts[a] })
	for _, victim := range slices.Concat(hosts, others)[:len(c.nodes)/2+1] {
		c.t.Logf("%s: fault \"replaced disk\"; victim %d", time.Now().Format("15:04:05.000"), victim)
		c.injected++
		c.replaceDisk(victim)
	}
	c.awaitSettled()
}

// replaceDisk restarts node i with an empty disk, and waits until it is healthy.
func (c *campaign) replaceDisk(i int) {
	c.crash(0, i)
	c.machines[i].disk = storagetest.NewDisk()
	time.Sleep(exitDelay)
	c.ailments[i].removed.Store(false)
	c.startStopped()
	c.healthy(i)
}
