package node_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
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
	halted      atomic.Bool  // whether the node has halted because of its removal
}

func (a *ailments) remainingPause() time.Duration { return time.Until(time.Unix(0, a.resumes.Load())) }

func (a *ailments) configure(cfg *node.Config) {
	cfg.ClockOffset = func() time.Duration { return time.Duration(a.clockOffset.Load()) }
	unexpected := cfg.Halt
	cfg.Halt = func(err error) {
		if errors.Is(err, node.ErrRemoved) {
			a.halted.Store(true)
		} else {
			unexpected(err)
		}
	}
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
		if a.clockOffset.Swap(0) != 0 {
			// Until its peers have read this clock again, it would confirm the next wrong clock.
			time.Sleep(2 * time.Second)
		}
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
	case 2:
		c.loseMajority()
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
	c.awaitExit(victim)
	time.Sleep(c.upTo(3 * time.Second))
	c.replaceDisk(victim)
	c.awaitSettled()
}

// awaitExit waits until removed node i has exited or would exit.
func (c *campaign) awaitExit(i int) {
	waittest.Until(c.t, "the node has noticed its removal", func() bool {
		if c.nodes[i] == nil || c.ailments[i].halted.Swap(false) {
			return true
		}
		select {
		case <-c.nodes[i].Removed():
			return true
		default:
			return false
		}
	})
}

// loseMajority destroys a majority of the nodes, and repairs the cluster as the runbook describes.
// No write may be lost, because it waits until one survivor has the whole log of both partitions.
// Some lost nodes then return with their old disks.
func (c *campaign) loseMajority() {
	hosts, _ := c.hostsOf(1)
	survivor := hosts[c.rng.IntN(len(hosts))]
	lost := slices.DeleteFunc(c.rng.Perm(len(c.nodes)), func(i int) bool { return i == survivor })[:len(c.nodes)/2+1]
	c.t.Logf("%s: fault \"loss of the majority\"; victims %v, hosts %v", time.Now().Format("15:04:05.000"), lost, hosts)
	c.injected++
	c.must(c.nodes[survivor].FlushRegistry()) // A server does this before it first becomes ready.
	waittest.Until(c.t, "the survivor has all entries", func() bool {
		return !slices.ContainsFunc(c.nodes, func(n *node.Node) bool {
			isAhead := func(p entity.Partition) bool { return n.Raft(p).LastIndex() > c.nodes[survivor].Raft(p).LastIndex() }
			return isAhead(0) || n.Hosts(1) && isAhead(1)
		})
	})
	c.crash(50*c.rng.IntN(3), lost...)
	if c.rng.IntN(3) == 0 {
		c.crash(100, survivor)
		c.startNodes(survivor)
	}
	running := slices.DeleteFunc(slices.Clone(c.nodes), func(n *node.Node) bool { return n == nil })
	through := running[c.rng.IntN(len(running))]
	waittest.Until(c.t, "no survivor knows a leader", func() bool {
		return !slices.ContainsFunc(running, func(n *node.Node) bool { return n.Raft(0).Leader() != "" })
	})
	time.Sleep(16 * time.Second)
	mustRepairPartition(c.t, through, 0, losing(lost...))
	c.repairLeaderless(slices.Index(c.nodes, through))
	returning := lost[:c.rng.IntN(len(lost)+1)]
	for _, i := range lost {
		c.ailments[i].removed.Store(true)
	}
	c.startNodes(returning...)
	for _, i := range lost {
		c.awaitExit(i)
		c.crash(0, i)
		c.machines[i].disk = storagetest.NewDisk()
	}
	time.Sleep(time.Second) // The old processes stop their tasks.
	for _, i := range lost {
		c.ailments[i].removed.Store(false)
	}
	c.startStopped()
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

func TestNodeThatStoredNoStateLearnsOfItsRemoval(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		nodes := newCluster(t, 5, func(_ int, cfg *node.Config) { cfg.MarkerInterval = time.Hour })
		c := faultRun{workload: startWorkload(nodes, time.Second), rng: rand.New(rand.NewPCG(1, 0))}
		id := c.nodes[0].ID()
		c.crash(0, 0)
		waittest.Until(t, "the node is removed", func() bool { return c.nodes[1].SetMemberState(t.Context(), id, entity.Removed, true) == nil })
		waittest.Pass(recoveryLimit)
		err := c.launch(0, c.config(0, 5))
		if err == nil { // In some runs, the node has stored its state.
			<-c.nodes[0].Removed()
		} else if !errors.Is(err, node.ErrRemoved) {
			t.Error(err)
		}
	})
}
