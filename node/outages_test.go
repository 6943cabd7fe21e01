package node_test

import (
	"slices"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
)

// member reads a member's record through node i.
func (c *cluster) member(i int, id entity.NodeID) entity.Member {
	c.t.Helper()
	m, err := c.nodes[i].FindMember(c.t.Context(), string(id))
	if err != nil {
		c.t.Fatal(err)
	}
	return m
}

func TestElectionsDoNotDelayReplacement(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4, func(_ int, cfg *node.Config) {
			cfg.Partitions, cfg.ReplaceAfter, cfg.RemoveAfter = 1, 30*time.Second, 0
		})
		c.start(4, 0, 1, 2, 3)
		victim := c.leaderOf(1)
		id, other := c.nodes[victim].ID(), (victim+1)%4
		c.stop(victim)
		time.Sleep(20 * time.Second)
		leader := c.leaderOf(entity.System)
		c.network.Cut(simtest.Isolation(c.machines[leader].ip)...)
		waittest.Until(t, "the leader steps down", func() bool { return c.nodes[leader].Partitions()[0].Role != "leader" })
		time.Sleep(2 * time.Second)
		c.network.Heal()
		if !slices.Contains(c.replicaNodes(other, 1), id) {
			t.Fatal("the replica was replaced early")
		}
		time.Sleep(20 * time.Second)
		if slices.Contains(c.replicaNodes(other, 1), id) {
			t.Fatal("the replica was not replaced in time")
		}
		c.start(4, victim)
		waittest.Until(t, "the outage has ended", func() bool { return c.member(other, id).DownSince == 0 })
	})
}

func TestNodeWithBlockedClusterPortIsReplacedAndRemoved(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4, func(_ int, cfg *node.Config) {
			cfg.Partitions, cfg.ReplaceAfter, cfg.RemoveAfter = 1, 2*time.Second, 15*time.Second
		})
		c.start(4, 0, 1, 2, 3)
		victim := c.leaderOf(1)
		id, other := c.nodes[victim].ID(), (victim+1)%4
		c.network.Cut(simtest.Cut{To: c.machines[victim].ip, Port: clusterPort})
		time.Sleep(14 * time.Second)
		if c.member(other, id).State == entity.Removed {
			t.Fatal("the node was removed early")
		}
		waittest.Until(t, "the node is removed", func() bool { return c.member(other, id).State == entity.Removed })
	})
}

func TestVoterIsNotRemovedAutomatically(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, _ := startWithApp(t, 3, func(_ int, cfg *node.Config) {
			cfg.Replication, cfg.ReplaceAfter, cfg.RemoveAfter = 1, time.Second, time.Second
		})
		other := c.leaderOf(1)
		id := c.nodes[(other+1)%3].ID() // This node has only a vote in the system partition.
		c.stop((other + 1) % 3)
		time.Sleep(8 * time.Second)
		if m := c.member(other, id); m.State != entity.Active || m.DownSince == 0 {
			t.Errorf("got %+v, want an active member that is down", m)
		}
	})
}

func TestNodeReceivesTwoReplicasAtATime(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 2, func(_ int, cfg *node.Config) { cfg.Partitions = 5 })
		c.startFirst()
		if err := c.launch(1, c.config(1, 1)); err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, "the new node votes in all partitions", func() bool {
			s, _ := c.nodes[0].ClusterStatus(t.Context())
			planned, voting := 0, 0
			for _, pl := range s.Placements[1:] {
				planned += len(pl.Replicas) - 1
				if servers := c.nodes[0].Raft(pl.Partition).GetConfiguration().Configuration().Servers; len(servers) == 2 && servers[1].Suffrage == servers[0].Suffrage {
					voting++
				}
			}
			if planned-voting > 2 {
				t.Fatalf("the node receives %d replicas", planned-voting)
			}
			return voting == 5
		})
	})
}

func TestCriticalZones(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		zones := []string{"a", "b", "a"}
		c, _ := startWithApp(t, 3, func(i int, cfg *node.Config) { cfg.Zone = zones[i] })
		expect := func(want ...string) {
			t.Helper()
			waittest.Until(t, "the critical zones match", func() bool {
				s, _ := c.nodes[0].ClusterStatus(t.Context())
				got, zoned := s.CriticalZones()
				return zoned && slices.Equal(got, want)
			})
		}
		expect("a")
		c.stop(2)
		expect("a", "b")
		zones[2] = "c"
		c.start(3, 2)
		expect()
	})
}
