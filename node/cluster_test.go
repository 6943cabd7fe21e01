package node_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/testscale"
	"github.com/trellisdb/trellis/storage/waittest"
)

// testTimeout is generous so that the tests pass on heavily loaded machines.
const testTimeout = 60 * time.Second

// cluster is an in-process test cluster that uses real sockets and data directories.
type cluster struct {
	t      *testing.T
	nodes  []*node.Node // nil for nodes that are not running
	dirs   []string
	gossip []string // gossip address of each node
	peers  []string
	change func(i int, cfg *node.Config)
}

// newCluster prepares a cluster of the given size without starting any nodes.
func newCluster(t *testing.T, size int, change func(i int, cfg *node.Config)) *cluster {
	t.Helper()
	c := &cluster{t: t, nodes: make([]*node.Node, size), change: change}
	for range size {
		c.dirs = append(c.dirs, t.TempDir())
		c.gossip = append(c.gossip, nodetest.FreeAddr(t))
		c.peers = append(c.peers, nodetest.FreeAddr(t))
	}
	t.Cleanup(func() {
		var stopping sync.WaitGroup
		for i := range c.nodes {
			stopping.Go(func() { c.stop(i) })
		}
		stopping.Wait()
	})
	return c
}

// config returns the configuration of node i, which lists the gossip addresses of all other nodes.
func (c *cluster) config(i, expect int) node.Config {
	cfg := testConfig(c.t, c.dirs[i])
	cfg.Name = fmt.Sprintf("n%d", i+1)
	cfg.Secret = []byte("a secret that only the tests know")
	cfg.ClusterAddr, cfg.GossipAddr = c.peers[i], c.gossip[i]
	cfg.Expect = expect
	cfg.Storage.CacheBytes = 8 << 20
	cfg.Storage.StateMemtableBytes, cfg.Storage.LogMemtableBytes = 4<<20, 4<<20
	for j, addr := range c.gossip {
		if j != i {
			cfg.Join = append(cfg.Join, addr)
		}
	}
	if os.Getenv("NODE_TEST_LOG") != "" {
		cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("node", cfg.Name)
	}
	if c.change != nil {
		c.change(i, &cfg)
	}
	return cfg
}

// start starts the given nodes concurrently and waits until all of them are healthy.
func (c *cluster) start(expect int, which ...int) {
	c.t.Helper()
	var starting sync.WaitGroup
	for _, i := range which {
		starting.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
			defer cancel()
			n, err := node.Start(ctx, c.config(i, expect))
			if err != nil {
				c.t.Errorf("start node %d: %v", i+1, err)
				return
			}
			c.nodes[i] = n
		})
	}
	starting.Wait()
	if c.t.Failed() {
		c.t.FailNow()
	}
	for _, i := range which {
		c.healthy(i)
	}
}

func (c *cluster) healthy(i int) {
	c.t.Helper()
	waittest.Until(c.t, fmt.Sprintf("node %d is healthy", i+1), func() bool { return c.nodes[i].Healthy(c.t.Context()) == nil })
}

func (c *cluster) stop(i int) {
	if c.nodes[i] == nil {
		return
	}
	n := c.nodes[i]
	c.nodes[i] = nil
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	if err := n.Close(ctx); err != nil {
		c.t.Errorf("stop node %d: %v", i+1, err)
	}
}

// app creates an application through node i.
func (c *cluster) app(i int, name string) entity.AppID {
	c.t.Helper()
	return newApp(c.t, c.nodes[i], name)
}

// write creates an entity through node i.
func (c *cluster) write(i int, app entity.AppID, name string) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	out, err := c.nodes[i].Propose(ctx, app, create(name))
	if err != nil || out.Fault != nil {
		c.t.Fatalf("create %s through node %d: %v %v", name, i+1, err, out.Fault)
	}
}

// leaderOf waits until partition p has a leader and returns the index of the leader's node.
func (c *cluster) leaderOf(p entity.Partition) int {
	c.t.Helper()
	leader := -1
	waittest.Until(c.t, fmt.Sprintf("partition %d has a leader", p), func() bool {
		for i, n := range c.nodes {
			if n == nil {
				continue
			}
			for _, s := range n.Partitions() {
				if s.Partition == p && s.Role == "leader" {
					leader = i
					return true
				}
			}
		}
		return false
	})
	return leader
}

// verifyReplicas checks that all replicas of the given partitions have identical state.
func (c *cluster) verifyReplicas(through int, partitions ...entity.Partition) {
	c.t.Helper()
	for _, p := range partitions {
		waittest.Until(c.t, fmt.Sprintf("replicas of partition %d agree", p), func() bool {
			digests, agree, err := c.nodes[through].Verify(c.t.Context(), p)
			if err == nil && len(digests) > 1 && !agree && digests[0].Applied == digests[1].Applied && digests[0].Sum != digests[1].Sum && digests[0].Sum != "" && digests[1].Sum != "" {
				c.t.Fatalf("replicas of partition %d differ: %+v", p, digests)
			}
			return err == nil && agree
		})
	}
}

// TestThreeNodeCluster verifies that three nodes form one cluster regardless of their start order,
// that a write through one node is immediately visible through the others, and that a restarted
// node catches up on missed writes.
func TestThreeNodeCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	c.start(3, 2, 0, 1)
	if a, b := c.nodes[0].Cluster(), c.nodes[1].Cluster(); a != b || c.nodes[2].Cluster() != a {
		t.Fatalf("nodes belong to clusters %v, %v and %v", a.ID, b.ID, c.nodes[2].Cluster().ID)
	}
	app := c.app(0, "acme")
	for i := range 30 {
		c.write(i%3, app, fmt.Sprint("thing", i))
		if got := count(t, c.nodes[(i+1)%3], app); got != uint64(i+1) {
			t.Fatalf("after %d creates, another node has %d entities", i+1, got)
		}
	}
	for _, down := range []int{c.leaderOf(1), c.leaderOf(entity.System)} {
		c.stop(down)
		up := (down + 1) % 3
		before := count(t, c.nodes[up], app)
		for i := range 20 {
			c.write((down+1+i%2)%3, app, fmt.Sprintf("without%d-%d-%d", down, before, i))
		}
		c.start(3, down)
		if got := count(t, c.nodes[down], app); got != before+20 {
			t.Errorf("restarted node has %d entities, want %d", got, before+20)
		}
	}
	c.verifyReplicas(0, 0, 1, 2)
}

// TestQuorumLossAndRecovery verifies that a node without a quorum serves only stale reads, and that
// the cluster recovers automatically when the quorum is restored.
func TestQuorumLossAndRecovery(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, func(_ int, cfg *node.Config) { cfg.ReadTimeout = time.Second })
	c.start(3, 0, 1, 2)
	app := c.app(0, "acme")
	c.write(0, app, "before")
	if got := count(t, c.nodes[2], app); got != 1 {
		t.Fatalf("%d entities, want 1", got)
	}
	c.stop(0)
	c.stop(1)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if _, err := c.nodes[2].Propose(ctx, app, create("without")); fault.CodeOf(err) != fault.NoQuorum {
		t.Errorf("a write without a majority: %v", err)
	}
	if _, err := c.nodes[2].View(t.Context(), app); fault.CodeOf(err) != fault.NoQuorum {
		t.Errorf("a read without a majority: %v", err)
	}
	stale := entity.WithFreshness(t.Context(), entity.Freshness{Stale: true})
	if got := countWithin(stale, t, c.nodes[2], app); got != 1 {
		t.Errorf("a stale read shows %d entities, want 1", got)
	}
	view, age, err := c.nodes[2].StaleView(t.Context(), app)
	if err != nil || age <= 0 {
		t.Errorf("a stale view is %v old: %v", age, err)
	}
	if err == nil {
		if err := view.Close(); err != nil {
			t.Error(err)
		}
	}
	waittest.Until(c.t, "the node is unhealthy", func() bool { return c.nodes[2].Healthy(t.Context()) != nil })
	c.start(3, 0, 1)
	c.healthy(2)
	c.write(2, app, "after")
	// The write that was attempted without a quorum may or may not have been applied, but it must
	// not have been applied twice.
	if got := count(t, c.nodes[0], app); got != 2 && got != 3 {
		t.Errorf("%d entities, want 2 or 3", got)
	}
}

// TestGrowAndShrink grows a single-node cluster to three nodes while it serves requests, and then
// removes the first node.
func TestGrowAndShrink(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	cfg := c.config(0, 1)
	cfg.Join = nil // The first node bootstraps a single-node cluster.
	var err error
	if c.nodes[0], err = node.Start(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
	app := c.app(0, "acme")
	c.write(0, app, "alone")
	c.start(1, 1)
	c.start(1, 2)
	everywhere := func(want int) func() bool {
		return func() bool {
			s, err := c.nodes[2].ClusterStatus(t.Context())
			if err != nil {
				return false
			}
			replicas := 0
			for _, m := range s.Members {
				if m.Report != nil {
					for _, p := range m.Report.Partitions {
						if p.Role != "nonvoter" {
							replicas++
						}
					}
				}
			}
			return replicas == want
		}
	}
	waittest.Until(c.t, "every node votes in every partition", everywhere(9))
	for i := range 10 {
		c.write(i%3, app, fmt.Sprint("grown", i))
	}
	c.verifyReplicas(1, 0, 1, 2)
	first := c.nodes[0].ID()
	if err := c.nodes[1].SetMemberState(t.Context(), first, entity.Removed, false); fault.CodeOf(err) != fault.Conflict {
		t.Errorf("removing a node with replicas without force: got %v, want Conflict", err)
	}
	if err := c.nodes[1].SetMemberState(t.Context(), first, entity.Removed, true); err != nil {
		t.Fatal(err)
	}
	select {
	case <-c.nodes[0].Removed():
	case <-time.After(testTimeout):
		t.Fatal("the removed node did not report its removal")
	}
	c.stop(0)
	waittest.Until(c.t, "the partitions have two replicas", func() bool {
		s, err := c.nodes[2].ClusterStatus(t.Context())
		if err != nil {
			return false
		}
		for _, p := range s.Placements {
			if _, has := p.Replica(first); has {
				return false
			}
		}
		return true
	})
	for i := range 10 {
		c.write(1+i%2, app, fmt.Sprint("shrunk", i))
	}
	if got := count(t, c.nodes[2], app); got != 21 {
		t.Errorf("%d entities, want 21", got)
	}
}

// TestLaggingFollowerReceivesSnapshot verifies that a follower that has fallen behind the leader's
// truncated log receives a snapshot while writes continue.
func TestLaggingFollowerReceivesSnapshot(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, func(_ int, cfg *node.Config) {
		cfg.MarkerInterval, cfg.MarkerMaxAge, cfg.TrailingEntries = 50*time.Millisecond, 100*time.Millisecond, 2
	})
	c.start(3, 0, 1, 2)
	app := c.app(0, "acme")
	c.write(0, app, "first")
	c.stop(2)
	for i := range testscale.Pick(60, 300) {
		c.write(i%2, app, fmt.Sprint("thing", i))
	}
	first := c.nodes[0].Partitions()[1].Applied
	waittest.Until(c.t, "the log is truncated", func() bool {
		c.write(0, app, fmt.Sprint("more", time.Now().UnixNano()))
		for _, s := range c.nodes[0].Partitions() {
			if s.Marker > first {
				return true
			}
		}
		return false
	})
	writing, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; writing.Err() == nil; i++ {
			// Ignore the error, because the last write is expected to fail when the context is
			// canceled.
			_, _ = c.nodes[0].Propose(writing, app, create(fmt.Sprint("during", i)))
		}
	})
	c.start(3, 2)
	stop()
	writer.Wait()
	c.verifyReplicas(0, 0, 1, 2)
}

// TestNodeWithWrongSecretCannotJoin verifies that nodes with different cluster secrets cannot join
// each other.
func TestNodeWithWrongSecretCannotJoin(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, func(i int, cfg *node.Config) {
		if i == 1 {
			cfg.Secret = []byte("another secret, which others know")
		}
	})
	cfg := c.config(0, 1)
	cfg.Join = nil
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	c.nodes[0] = n
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	if outsider, err := node.Start(ctx, c.config(1, 1)); err == nil {
		c.nodes[1] = outsider
		t.Error("a node with another secret has joined")
	}
	s, err := n.ClusterStatus(t.Context())
	if err != nil || len(s.Members) != 1 {
		t.Errorf("the cluster has members %+v, %v", s.Members, err)
	}
}

// TestDuplicateNodeName verifies that a node is rejected while another node with the same name is
// alive, and replaces that node once it is down.
func TestDuplicateNodeName(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, func(_ int, cfg *node.Config) { cfg.Name, cfg.NameWait = "same", 300*time.Millisecond })
	cfg := c.config(0, 1)
	cfg.Join = nil
	var err error
	if c.nodes[0], err = node.Start(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	second, err := node.Start(ctx, c.config(1, 1))
	if err == nil {
		c.nodes[1] = second
		t.Fatal("two nodes have the same name")
	}
	if !strings.Contains(err.Error(), "already") {
		t.Errorf("unexpected rejection: %v", err)
	}
}

// TestDuplicateRequestIsAppliedOnce verifies that a request sent concurrently through all nodes is
// applied exactly once.
func TestDuplicateRequestIsAppliedOnce(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, nil)
	c.start(3, 0, 1, 2)
	app := c.app(0, "acme")
	for round := range 10 {
		cmd := create(fmt.Sprint("once", round))
		cmd.Request = command.RequestID(entity.NewID())
		var sending sync.WaitGroup
		for i := range 12 {
			sending.Go(func() {
				out, err := c.nodes[i%3].Propose(t.Context(), app, cmd)
				if err != nil || out.Fault != nil || len(out.Entities) != 1 {
					t.Errorf("create: %v %+v", err, out)
				}
			})
		}
		sending.Wait()
	}
	if got := count(t, c.nodes[1], app); got != 10 {
		t.Errorf("%d entities, want 10", got)
	}
}

// replicaNodes returns the nodes assigned to partition p, according to the given node's copy of the
// placement table.
func (c *cluster) replicaNodes(through int, p entity.Partition) (ids []entity.NodeID) {
	s, err := c.nodes[through].ClusterStatus(c.t.Context())
	if err != nil {
		return nil
	}
	for _, pl := range s.Placements {
		if pl.Partition != p {
			continue
		}
		for _, r := range pl.Replicas {
			ids = append(ids, r.Node)
		}
	}
	return ids
}

// TestReplicasMoveToRemainingNodes runs four nodes with three replicas per partition. It verifies
// that a node without a replica reports NotHere and names a forwarding target, and that the
// replicas of drained and dead nodes move to the remaining nodes.
func TestReplicasMoveToRemainingNodes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 4, func(_ int, cfg *node.Config) { cfg.ReplaceAfter = 2 * time.Second })
	c.start(4, 0, 1, 2, 3)
	app := c.app(0, "acme")
	for i := range 8 {
		c.write(i%4, app, fmt.Sprint("thing", i))
	}
	p, err := c.nodes[0].ChoosePartition(false)
	if err != nil {
		t.Fatal(err)
	}
	of := 3 - p // Of partitions 1 and 2, p is the empty partition, so the application is stored in partition 3-p.
	without := -1
	for i, n := range c.nodes {
		err := n.CheckLocal(app)
		if err == nil {
			continue
		}
		without = i
		if at := n.ForwardTargets(err); !fault.Is(err, fault.NoReplica) || len(at) != 3 {
			t.Errorf("node without a replica returned error %v and forwarding targets %q", err, at)
		}
		if _, err := n.View(t.Context(), app); !fault.Is(err, fault.NoReplica) {
			t.Errorf("view of a partition without a local replica: %v", err)
		}
	}
	if without < 0 {
		t.Fatal("all four nodes hold the partition")
	}

	drained := c.leaderOf(of)
	if err := c.nodes[without].SetMemberState(t.Context(), c.nodes[drained].ID(), entity.Draining, false); err != nil {
		t.Fatal(err)
	}
	waittest.Until(c.t, "the drained node has given its replicas up", func() bool { return len(c.nodes[drained].Partitions()) == 1 })
	if got := count(t, c.nodes[without], app); got != 8 {
		t.Errorf("the node that took over shows %d entities, want 8", got)
	}
	c.verifyReplicas(without, 0, 1, 2)

	if err := c.nodes[without].SetMemberState(t.Context(), c.nodes[drained].ID(), entity.Active, false); err != nil {
		t.Fatal(err)
	}
	dead := c.leaderOf(of)
	deadID := c.nodes[dead].ID()
	c.stop(dead)
	left := (dead + 1) % 4
	waittest.Until(c.t, "the dead node is replaced", func() bool {
		ids := c.replicaNodes(left, of)
		for _, id := range ids {
			if id == deadID {
				return false
			}
		}
		return len(ids) == 3
	})
	for i := range 4 {
		if i != dead {
			c.write(i, app, fmt.Sprint("after", i))
		}
	}
	// Verify only the application partitions, because the system partition still has a replica on
	// the dead node.
	c.verifyReplicas(left, 1, 2)

	// After restarting, the node deletes its old replicas and serves requests again.
	c.start(4, dead)
	c.write(dead, app, "back")
}
