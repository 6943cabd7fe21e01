package node_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// replica returns the status that node i reports for its replica of partition p.
func (c *cluster) replica(i int, p entity.Partition) replica.Status {
	c.t.Helper()
	for _, s := range c.nodes[i].Partitions() {
		if s.Partition == p {
			return s
		}
	}
	c.t.Fatalf("node %d has no replica of partition %d", i+1, p)
	return replica.Status{}
}

func (c *cluster) failureTolerance(through int, p entity.Partition) int {
	c.t.Helper()
	s, err := c.nodes[through].ClusterStatus(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	return s.FailureTolerance(p)
}

// makeLeader transfers leadership of partition p to node i.
func (c *cluster) makeLeader(i int, p entity.Partition) {
	c.t.Helper()
	id := raft.ServerID(c.replica(i, p).Server)
	waittest.Until(c.t, fmt.Sprintf("node %d leads partition %d", i+1, p), func() bool {
		if leader := c.leaderOf(p); leader != i {
			// Ignore the error, because the next iteration retries the transfer.
			_ = c.nodes[leader].Raft(p).LeadershipTransferToServer(id, raft.ServerAddress(id)).Error()
			return false
		}
		return true
	})
}

// TestStateWithoutItsLogIsNotCaughtUp sets up a replica that has the latest state, and therefore
// serves correct reads, but is missing a thousand log entries. Until the replica has received those
// entries, it must not become a voter or count toward a quorum, and its node must not report that
// it is ready.
func TestStateWithoutItsLogIsNotCaughtUp(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start(3, 0, 1, 2)
		c.app(0, "acme")
		other, err := c.nodes[0].ChoosePartition(false)
		if err != nil {
			t.Fatal(err)
		}
		// Of partitions 1 and 2, ChoosePartition returned the empty partition, so p is the partition
		// that stores the application.
		p := 3 - other
		waittest.Until(c.t, "the partition can bear a loss", func() bool { return c.failureTolerance(0, p) == 1 })

		// Transfer leadership of each partition to its preferred leader now. Otherwise, the cluster
		// could start that transfer by itself later, while the test is making a follower fall behind.
		system, leader := 0, 0
		status, err := c.nodes[0].ClusterStatus(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for i, n := range c.nodes {
			for _, pl := range status.Placements {
				if first := pl.Replicas[0].Node == n.ID(); first && pl.Partition == entity.System {
					system = i
				} else if first && pl.Partition == p {
					leader = i
				}
			}
		}
		c.makeLeader(system, entity.System)
		c.makeLeader(leader, p)
		behind := 0
		for behind == system || behind == leader {
			behind++
		}

		// Wait until the follower recognizes the current leader and has caught up with it. The test is
		// about to stop the follower from receiving log entries, after which it could not start
		// following a new leader.
		waittest.Until(c.t, "the third node follows the leader", func() bool {
			now := c.replica(behind, p)
			return now.Leader == c.replica(leader, p).Server && now.Held == c.replica(leader, p).Held
		})
		waittest.Pass(100 * time.Millisecond) // Let the task runners create the periodic tasks.
		c.machines[behind].logSyncs.Close()
		entry := command.AppendEntry(nil, []command.Command{{App: entity.NoApp, Op: command.TermStart{}}})
		var written []raft.ApplyFuture
		for range 1000 {
			written = append(written, c.nodes[leader].Raft(p).Apply(entry, 0))
		}
		for _, w := range written {
			if err := w.Error(); err != nil {
				t.Fatal(err)
			}
		}
		id := raft.ServerID(c.replica(behind, p).Server)
		if err := c.nodes[leader].Raft(p).DemoteVoter(id, 0, 0).Error(); err != nil {
			t.Fatal(err)
		}
		waittest.Until(c.t, "the leader has applied it all", func() bool {
			s := c.replica(leader, p)
			return s.Applied == s.Commit
		})
		if err := c.nodes[behind].CopyStateFrom(t.Context(), p, c.nodes[leader]); err != nil {
			t.Fatal(err)
		}
		taken := time.Now()
		if err := c.nodes[leader].Reconcile(t.Context(), p); err != nil {
			t.Fatal(err)
		}
		for _, s := range c.replica(leader, p).Servers {
			if s.ID == string(id) && s.Voter {
				t.Fatal("replica became a voter although its log lacks 1000 entries")
			}
		}
		waittest.Until(c.t, "reads through the replica are up to date", func() bool {
			fresh := c.replica(behind, p).Fresh
			return fresh >= 0 && fresh < time.Since(taken).Milliseconds()
		})
		if c.replica(behind, p).Ready {
			t.Error("replica is ready although its log lacks 1000 entries")
		}
		if n := c.failureTolerance(c.leaderOf(p), p); n != 0 {
			t.Errorf("failure tolerance = %d, want 0", n)
		}

		c.machines[behind].logSyncs.Open()
		waittest.Until(c.t, "the partition can bear a loss", func() bool { return c.failureTolerance(leader, p) == 1 })
		c.healthy(behind)
		c.verifyReplicas(c.leaderOf(p), p)
	})
}
