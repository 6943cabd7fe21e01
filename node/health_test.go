package node_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// diskCluster is a cluster of three nodes whose disks have adjustable latencies.
type diskCluster struct {
	*cluster
	app      entity.AppID
	ailments [3]ailments
}

func startDiskCluster(t *testing.T) *diskCluster {
	c := &diskCluster{}
	c.cluster, c.app = startWithApp(t, 3, func(i int, cfg *node.Config) { c.ailments[i].configure(cfg) })
	waittest.Pass(15 * time.Second) // Leadership moves to the preferred replicas.
	return c
}

func (c *diskCluster) setLatency(latency time.Duration, nodes ...int) {
	for _, i := range nodes {
		c.ailments[i].syncDelay.Store(int64(latency))
	}
}

// writeFor writes and reads through node i for the given time, and returns their median duration.
func (c *diskCluster) writeFor(i int, d time.Duration) time.Duration {
	var took []time.Duration
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		start := time.Now()
		c.write(i, c.app, entity.NewID().String())
		count(c.t, c.nodes[i], c.app)
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	return took[len(took)/2]
}

func (c *diskCluster) terms() [2]uint64 {
	return [2]uint64{c.replica(0, 0).Term, c.replica(0, 1).Term}
}

func TestNodeWithSlowDiskHandsOver(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startDiskCluster(t)
		slow := c.leaderOf(1)
		healthy := (slow + 1) % 3
		c.makeLeader(slow, entity.System)
		c.setLatency(time.Second, slow)
		t.Log("before the handover:", c.writeFor(healthy, 5*time.Second))
		c.writeFor(healthy, 15*time.Second)
		if r := c.nodes[slow].Report(); !r.SlowDisk || r.DiskLatency != time.Second || c.nodes[healthy].Report().SlowDisk {
			t.Errorf("the slow node reports the latency %v, and slow: %t", r.DiskLatency, r.SlowDisk)
		}
		t.Log("through the slow node:", c.writeFor(slow, 5*time.Second))
		wantNoLeadership := func(when string) {
			t.Helper()
			for range 20 {
				if led := c.nodes[slow].LedPartitions(); len(led) > 0 {
					t.Fatalf("%s, the slow node leads the partitions %v", when, led)
				}
				if took := c.writeFor(healthy, time.Second); took > 50*time.Millisecond {
					t.Fatalf("%s, a write and a read through a healthy node took %v", when, took)
				}
			}
		}
		wantNoLeadership("after the handover")
		c.stop(slow)
		c.start(3, slow)
		wantNoLeadership("after a restart")
		c.setLatency(0, slow)
		wantNoLeadership("soon after the recovery")
		waittest.Until(t, "the node leads again", func() bool { return c.nodes[slow].Leads(1) })
	})
}

func TestLeadershipStaysUnlessOtherDisksAreMuchFaster(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates several minutes")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startDiskCluster(t)
		leader, terms := c.leaderOf(1), c.terms()
		second, third := (leader+1)%3, (leader+2)%3
		check := func(when string, d time.Duration) {
			t.Helper()
			c.writeFor(third, d)
			if c.terms() != terms {
				t.Fatalf("%s, the terms changed from %v to %v", when, terms, c.terms())
			}
		}
		c.setLatency(3*time.Second, leader)
		waittest.Pass(time.Second)
		c.setLatency(0, leader)
		check("after one long sync", 15*time.Second)
		if c.nodes[leader].Report().SlowDisk {
			t.Error("one long sync counts as a slow disk")
		}
		for i := range 3 {
			c.setLatency(180*time.Millisecond, 0, 1, 2)
			c.setLatency(220*time.Millisecond, (leader+i)%3)
			check("near the threshold", 12*time.Second)
		}
		c.setLatency(time.Second, 0, 1, 2)
		check("while all disks are slow", 20*time.Second)
		for _, fast := range []int{second, third} {
			c.setLatency(time.Second, 0, 1, 2)
			c.setLatency(0, fast)
			check("while the disks take turns", 15*time.Second)
		}
		c.setLatency(0, 0, 1, 2)
	})
}

func TestSlowDisksDoNotKeepALeaderWithABrokenLink(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startDiskCluster(t)
		leader := c.leaderOf(entity.System)
		recovering, separated := (leader+1)%3, (leader+2)%3
		c.setLatency(time.Second, leader, recovering)
		waittest.Until(t, "both disks are slow", func() bool { return c.nodes[leader].Report().SlowDisk && c.nodes[recovering].Report().SlowDisk })
		c.setLatency(0, recovering)
		c.network.Cut(simtest.Link(c.machines[leader].ip, c.machines[separated].ip)...)
		waittest.Pass(handOverLimit)
		if !c.nodes[recovering].Leads(entity.System) {
			t.Error("the only node that reaches all others does not lead the system partition")
		}
		c.setLatency(0, leader)
	})
}

func TestLeadershipReturnsOnlyAfterTheLogIsApplied(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var replays [3]atomic.Bool
		c, app := startWithApp(t, 3, func(i int, cfg *node.Config) {
			cfg.BeforeCommand = func(cmd *command.Command) {
				if cmd.App > entity.Management && replays[i].Load() {
					time.Sleep(time.Second)
				}
			}
		})
		waittest.Pass(15 * time.Second) // Leadership moves to the preferred replicas.
		preferred := c.leaderOf(1)
		other := (preferred + 1) % 3
		c.stop(preferred)
		for i := range 20 {
			c.write(other, app, fmt.Sprint("missed", i))
		}
		replays[preferred].Store(true)
		c.mustSucceed(c.launch(preferred, c.config(preferred, 3)))
		waittest.Until(t, "the node leads again", func() bool {
			start := time.Now()
			count(t, c.nodes[other], app)
			if took := time.Since(start); took > time.Second {
				t.Fatalf("a read took %v", took)
			}
			return c.nodes[preferred].Leads(1)
		})
	})
}
