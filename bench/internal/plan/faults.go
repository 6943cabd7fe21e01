package plan

import (
	"context"
	"errors"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/mesh"
)

// Fault describes a kind of fault that can be injected into a cluster.
type Fault struct {
	Name   string
	Victim Victim
	Goal   time.Duration // longest acceptable period without an acknowledged write, in a cluster of three or more nodes

	// FromEnd is true for a fault that leaves the cluster without a quorum. The period without
	// acknowledged writes is then measured from the end of the fault instead of its start.
	FromEnd bool

	minNodes    int // minimum cluster size for this fault
	requirement requirement

	// A fault is implemented by up to three optional hooks:
	//   - The "start" hook injects a fault that persists until the cluster is healed.
	//   - The "during" hook injects a fault that lasts until the hook returns.
	//   - The "finish" hook performs any remaining cleanup after the cluster is healed.
	start  func(c *cluster.Cluster, v Targets) error
	during func(ctx context.Context, c *cluster.Cluster, v Targets, s Injection) error
	finish func(ctx context.Context, c *cluster.Cluster, v Targets) error
}

// String returns the name of the fault.
func (f Fault) String() string { return f.Name }

// Victim identifies the part of the cluster that a fault targets.
type Victim int

// These are the possible targets of a fault. Leader and Follower refer to a node's role in one
// partition, so the targeted follower may be the leader of another partition.
const (
	Leader Victim = iota
	Follower
	Link // the link between the leader and the follower
	All
)

// requirement is a cluster capability that a fault depends on.
type requirement int

const (
	requiresNothing requirement = iota
	requiresNetwork
	requiresWipe
	requiresDisks
	requiresClock
)

// Faults returns all supported faults. The Goal field of each is the longest acceptable period
// without an acknowledged write.
func Faults() []Fault {
	const second = time.Second
	cut := mesh.Rule{Cut: true}
	pass := mesh.Rule{}
	onLeader := func(do func(c *cluster.Cluster, i int) error) func(*cluster.Cluster, Targets) error {
		return func(c *cluster.Cluster, v Targets) error { return do(c, v.Leader) }
	}
	onFollower := func(do func(c *cluster.Cluster, i int) error) func(*cluster.Cluster, Targets) error {
		return func(c *cluster.Cluster, v Targets) error { return do(c, v.Follower) }
	}
	around := func(outbound, inbound mesh.Rule) func(*cluster.Cluster, int) error {
		return func(c *cluster.Cluster, i int) error { return c.SetNodeLinks(i, outbound, inbound) }
	}
	everywhere := func(r mesh.Rule) func(*cluster.Cluster, Targets) error {
		return func(c *cluster.Cluster, _ Targets) error { return c.SetAllLinks(r) }
	}
	killAll := func(c *cluster.Cluster, _ Targets) error { return c.KillAll() }
	slow := mesh.Rule{Delay: 100 * time.Millisecond, Jitter: 30 * time.Millisecond}
	lossy := mesh.Rule{Loss: 0.1, Duplicate: 0.05, Delay: 2 * time.Millisecond, Jitter: 2 * time.Millisecond}
	return []Fault{
		{Name: "kill leader", Goal: 5 * second / 2, minNodes: 1, start: onLeader((*cluster.Cluster).Kill)},
		{Name: "kill follower", Victim: Follower, Goal: second, minNodes: 2, start: onFollower((*cluster.Cluster).Kill)},
		{Name: "kill all", Victim: All, Goal: 10 * second, FromEnd: true, minNodes: 1, start: killAll},
		{Name: "kill all twice", Victim: All, Goal: 10 * second, FromEnd: true, minNodes: 1, start: killAll, during: killDuringStartup},
		{Name: "pause leader", Goal: 3 * second, minNodes: 1, start: onLeader((*cluster.Cluster).Pause)},
		{Name: "pause follower", Victim: Follower, Goal: 3 * second / 2, minNodes: 2, start: onFollower((*cluster.Cluster).Pause)},
		{Name: "rolling restart", Victim: All, Goal: 2 * second, minNodes: 1, during: rollingRestart},
		{Name: "wipe follower", Victim: Follower, Goal: second, minNodes: 3, requirement: requiresWipe, start: onFollower(func(c *cluster.Cluster, i int) error {
			return errors.Join(c.Kill(i), c.Wipe(i))
		})},

		{Name: "isolate leader", Goal: 3 * second, minNodes: 3, requirement: requiresNetwork, start: onLeader(around(cut, cut))},
		{Name: "isolate follower", Victim: Follower, Goal: second, minNodes: 3, requirement: requiresNetwork, start: onFollower(around(cut, cut))},
		{Name: "leader sends nothing", Goal: 4 * second, minNodes: 2, requirement: requiresNetwork, start: onLeader(around(cut, pass))},
		{Name: "leader hears nothing", Goal: 4 * second, minNodes: 2, requirement: requiresNetwork, start: onLeader(around(pass, cut))},
		{Name: "cut one link", Victim: Link, Goal: 3 * second, minNodes: 3, requirement: requiresNetwork, start: func(c *cluster.Cluster, v Targets) error {
			return c.SetLink(v.Leader, v.Follower, cut)
		}},
		{Name: "flapping link", Victim: Link, Goal: 5 * second, minNodes: 2, requirement: requiresNetwork, during: flap},
		{Name: "links cut one by one", Victim: All, Goal: 4 * second, FromEnd: true, minNodes: 3, requirement: requiresNetwork, during: cutAllLinks},
		{Name: "slow leader", Goal: 3 * second, minNodes: 2, requirement: requiresNetwork, start: onLeader(around(slow, slow))},
		{Name: "lossy network", Victim: All, Goal: 5 * second, minNodes: 2, requirement: requiresNetwork, start: everywhere(lossy)},
		{Name: "narrow network", Victim: All, Goal: 5 * second, minNodes: 2, requirement: requiresNetwork, start: everywhere(mesh.Rule{BitsPerSecond: 1_000_000})},

		{Name: "freeze leader's disk", Goal: 8 * second, minNodes: 3, requirement: requiresDisks, start: onLeader((*cluster.Cluster).FreezeDisk), finish: restartAfterFreeze},
		{Name: "fill leader's disk", Goal: 5 * second, minNodes: 3, requirement: requiresDisks, start: onLeader(func(c *cluster.Cluster, i int) error { return c.FillDisk(i, 64<<20) })},
		{Name: "leader's clock off", Goal: 2 * second, minNodes: 3, requirement: requiresClock,
			start: func(c *cluster.Cluster, v Targets) error {
				off := 3600
				if v.Follower > v.Leader {
					off = -off
				}
				return restartWithClockOffset(c, v.Leader, off)
			},
			finish: func(_ context.Context, c *cluster.Cluster, v Targets) error {
				return restartWithClockOffset(c, v.Leader, 0)
			}},
	}
}

// restartWithClockOffset restarts a node with its wall clock offset by the given number of seconds.
func restartWithClockOffset(c *cluster.Cluster, node, seconds int) error {
	if err := c.Stop(node); err != nil {
		return err
	}
	c.SetClock(node, seconds)
	return c.Start(node)
}

// restartAfterFreeze restarts the leader if it exited because its disk was frozen. It first waits
// briefly, because the process cannot finish exiting until the disk has been unfrozen.
func restartAfterFreeze(ctx context.Context, c *cluster.Cluster, v Targets) error {
	if err := client.Sleep(ctx, time.Second); err != nil {
		return err
	}
	if !c.Died(v.Leader) {
		return nil
	}
	return errors.Join(c.Reap(v.Leader), c.Start(v.Leader))
}

// killDuringStartup starts all nodes and kills them after a random delay, while they are still
// starting up.
func killDuringStartup(ctx context.Context, c *cluster.Cluster, _ Targets, s Injection) error {
	if err := errors.Join(client.Sleep(ctx, s.For), c.StartAll()); err != nil {
		return err
	}
	return errors.Join(client.Sleep(ctx, time.Duration(s.Seed%uint64(400*time.Millisecond))), c.KillAll())
}

// rollingRestart restarts the nodes one at a time, as in an upgrade. It waits for each node to
// become ready before stopping the next.
func rollingRestart(ctx context.Context, c *cluster.Cluster, _ Targets, _ Injection) error {
	for i := range c.Nodes() {
		if err := errors.Join(c.Stop(i), c.Start(i)); err != nil {
			return err
		}
		if err := c.WaitReady(ctx, i); err != nil {
			return err
		}
	}
	return nil
}

// flap repeatedly cuts and restores the link between the leader and a follower.
func flap(ctx context.Context, c *cluster.Cluster, v Targets, s Injection) error {
	rng := s.rng()
	for end := time.Now().Add(s.For); time.Now().Before(end); {
		for _, cut := range []bool{true, false} {
			if err := c.SetLink(v.Leader, v.Follower, mesh.Rule{Cut: cut}); err != nil {
				return err
			}
			if err := client.Sleep(ctx, 200*time.Millisecond+time.Duration(rng.Int64N(int64(700*time.Millisecond)))); err != nil {
				return err
			}
		}
	}
	return nil
}

// cutAllLinks cuts all links one at a time and then restores them in a different random order.
func cutAllLinks(ctx context.Context, c *cluster.Cluster, _ Targets, s Injection) error {
	var links [][2]int
	for i := range c.Nodes() {
		for j := range i {
			links = append(links, [2]int{i, j})
		}
	}
	rng := s.rng()
	for _, cut := range []bool{true, false} {
		rng.Shuffle(len(links), func(i, j int) { links[i], links[j] = links[j], links[i] })
		for _, l := range links {
			if err := c.SetLink(l[0], l[1], mesh.Rule{Cut: cut}); err != nil {
				return err
			}
			if err := client.Sleep(ctx, s.For/time.Duration(2*len(links))); err != nil {
				return err
			}
		}
	}
	return nil
}
