package node_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func TestOnlyNodeCannotBeRemoved(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		for _, state := range []entity.MemberState{entity.Active, entity.Draining} {
			if err := n.SetMemberState(t.Context(), n.ID(), state, false); err != nil {
				t.Fatal(err)
			}
			if err := n.SetMemberState(t.Context(), n.ID(), entity.Removed, true); !fault.Is(err, fault.Conflict) {
				t.Fatalf("removing the only node while it is %s: got %v, want Conflict", state, err)
			}
		}
	})
}

func TestConcurrentRemovalsKeepAnActiveNode(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4, nil)
		c.start(4, 0, 1, 2, 3)
		c.waitRedundant(0, 0, 1, 2)
		if err := c.nodes[0].SetMemberState(t.Context(), c.nodes[3].ID(), entity.Draining, false); err != nil {
			t.Fatal(err)
		}
		errs := make([]error, 3)
		var removing sync.WaitGroup
		for i := range errs {
			removing.Go(func() { errs[i] = c.nodes[i].SetMemberState(t.Context(), c.nodes[i].ID(), entity.Removed, true) })
		}
		removing.Wait()
		active := 0
		for i, result := range errs {
			m, err := c.nodes[3].FindMember(t.Context(), string(c.nodes[i].ID()))
			switch {
			case err != nil:
				t.Fatal(err)
			case m.State == entity.Active && fault.Is(result, fault.Conflict):
				active++
			case m.State != entity.Removed || result != nil:
				t.Errorf("node %s is %s, but its removal returned %v", m.ID, m.State, result)
			}
		}
		// The second removal is rejected unless the first node has already handed over its votes.
		if active != 1 && active != 2 {
			t.Errorf("%d active nodes remain, want 1 or 2", active)
		}
	})
}

// waitRedundant waits until the given partitions tolerate the loss of a node.
func (c *cluster) waitRedundant(through int, partitions ...entity.Partition) {
	c.t.Helper()
	for _, p := range partitions {
		waittest.Until(c.t, fmt.Sprintf("partition %d tolerates a failure", p), func() bool { return c.failureTolerance(through, p) > 0 })
	}
}

func (c *cluster) wantRemovalRejected(through, i int, force bool, want string) {
	c.t.Helper()
	err := c.nodes[through].SetMemberState(c.t.Context(), c.nodes[i].ID(), entity.Removed, force)
	if !fault.Is(err, fault.Conflict) || !strings.Contains(err.Error(), want) {
		c.t.Fatalf("removing node %d: got %v, want a conflict with %q", i+1, err, want)
	}
}

func TestRemovalKeepsAWorkingMajority(t *testing.T) {
	t.Parallel()
	for _, downtime := range []time.Duration{0, time.Minute} {
		simtest.Run(t, func(t *testing.T) {
			c, app := startWithApp(t, 3, nil)
			c.waitRedundant(0, 0, 1)
			removeDead := c.destroy(2)
			waittest.Pass(downtime)
			c.wantRemovalRejected(0, 1, true, "partitions [0 1]")
			c.wantRemovalRejected(0, 0, true, "partitions [0 1]")
			waittest.Pass(5 * time.Second)
			removeDead(0)

			// Without the dead node, the cluster can shrink from two nodes to one.
			waittest.Until(t, "the second node is removed", func() bool {
				return c.nodes[0].SetMemberState(t.Context(), c.nodes[1].ID(), entity.Removed, true) == nil
			})
			<-c.nodes[1].Removed()
			c.stop(1)
			c.write(0, app, "after")
			c.app(0, "other")
		})
	}
}

func TestRemovalWithoutForceKeepsTheSystemMajority(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, _ := startWithApp(t, 3, func(_ int, cfg *node.Config) { cfg.Replication = 1 })
		c.waitRedundant(0, 0)
		hosts, others := c.hostsOf(1)
		c.wantRemovalRejected(others[0], hosts[0], true, "partitions [1]") // The node has the only replica.
		c.destroy(others[1])
		waittest.Pass(time.Minute)
		c.wantRemovalRejected(hosts[0], others[0], false, "partitions [0]")
	})
}

// TestReplacementIsHealthyOnlyAsAVoter replaces the disks one at a time, as soon as the previous
// node is healthy.
func TestReplacementIsHealthyOnlyAsAVoter(t *testing.T) {
	if testing.Short() {
		t.Skip("replaces every disk of a cluster")
	}
	t.Parallel()
	for _, size := range []int{3, 4} {
		simtest.Run(t, func(t *testing.T) {
			const partitions = 8
			c := newCluster(t, size, func(_ int, cfg *node.Config) { cfg.Partitions = partitions })
			c.start(size, []int{0, 1, 2, 3}[:size]...)
			c.waitRedundant(0, 0, 1, 2, 3, 4, 5, 6, 7, 8)
			for i := range 2 {
				former := c.nodes[i].ID()
				c.destroy(i)
				c.machines[i].disk = storagetest.NewDisk()
				waittest.Pass(30 * time.Second)
				c.mustSucceed(c.launch(i, c.config(i, size)))
				if i == 1 { // Restart the node during the replacement.
					waittest.Until(t, "the node has an application replica", func() bool { return len(c.nodes[i].Partitions()) > 1 })
					c.stop(i)
					c.mustSucceed(c.launch(i, c.config(i, size)))
				}
				c.healthy(i)
				for p := range entity.Partition(partitions + 1) {
					var voters []string
					for _, s := range c.nodes[c.leaderOf(p)].Raft(p).GetConfiguration().Configuration().Servers {
						if s.Suffrage == raft.Voter && !strings.Contains(string(s.ID), string(former)) {
							voters = append(voters, string(s.ID))
						}
					}
					if len(voters) < 3 {
						t.Fatalf("node %d of %d is healthy, but partition %d has only the voters %v", i+1, size, p, voters)
					}
				}
			}

			// A completed replacement does not make the node wait for another member that is down.
			c.stop(2)
			c.stop(0)
			c.start(size, 0)
		})
	}
}

func TestReplacementWithANewNameWaitsForTheFormerMember(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"", "another-name", "early"} {
		simtest.Run(t, func(t *testing.T) {
			c, _ := startWithApp(t, 3, func(_ int, cfg *node.Config) { cfg.Name = "" })
			c.waitRedundant(0, 0, 1)
			former := c.nodes[2].ID()
			removeFormer := c.destroy(2)
			c.machines[2].disk = storagetest.NewDisk()
			cfg := c.config(2, 3)
			cfg.Name = name
			if name != "" { // Only the outage identifies the former member.
				waittest.Pass(30 * time.Second)
			}
			c.mustSucceed(c.launch(2, cfg))
			if name == "early" { // The cluster notices the outage only after the replacement has joined.
				down := command.SetMemberDown{ID: former, Since: time.Now().Add(time.Second).UnixMilli()}
				out, err := c.nodes[2].Propose(t.Context(), entity.Management, command.Command{Op: down})
				if err != nil || out.Fault != nil {
					t.Fatal(err, out.Fault)
				}
			}
			for range 200 {
				if c.nodes[2].Healthy(t.Context()) == nil {
					t.Fatalf("node %q is healthy while its former member still votes", name)
				}
				waittest.Pass(100 * time.Millisecond)
			}
			removeFormer(0)
			c.healthy(2)
			c.stop(1)
			c.app(0, "after")
		})
	}
}
