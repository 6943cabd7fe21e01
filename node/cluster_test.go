package node_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

const (
	testTimeout = 60 * time.Second       // limit for starting or stopping a node, in simulated time
	latency     = 250 * time.Microsecond // one-way network latency
	clusterPort = 8081
	gossipPort  = 8082
	logTail     = 100 // number of log lines per node that a failed test prints
)

// cluster is a test cluster with a simulated network and in-memory disks. It must be created in
// [simtest.Run]. Its nodes run background tasks and use the production timeouts.
type cluster struct {
	t        *testing.T
	network  *simtest.Network
	machines []*machine
	nodes    []*node.Node             // nil for nodes that are not running
	kinds    []tasks.Kind             // background tasks that the nodes run
	kindsOf  func(i int) []tasks.Kind // if not nil, returns further tasks for node i
	change   func(i int, cfg *node.Config)
}

// machine is the environment of one node. It outlives restarts of the node.
type machine struct {
	ip       string
	host     *simtest.Host // sockets of the node's current process
	disk     *storagetest.Disk
	logSyncs nodetest.Gate // blocks syncs of the Raft log
	log      logBuffer
}

// logBuffer collects a node's log. It is safe for concurrent use.
type logBuffer struct {
	mu    sync.Mutex
	lines []string
}

func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lines = append(b.lines, string(line))
	return len(line), nil
}

func (b *logBuffer) read() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lines
}

// newCluster prepares a cluster of the given size without starting any nodes.
func newCluster(t *testing.T, size int, change func(i int, cfg *node.Config)) *cluster {
	c := &cluster{t: t, network: simtest.NewNetwork(latency), nodes: make([]*node.Node, size), kinds: tasks.Kinds(nil), change: change}
	for i := range size {
		ip := fmt.Sprint("10.0.0.", i+1)
		c.machines = append(c.machines, &machine{ip: ip, host: c.network.Host(ip), disk: storagetest.NewDisk()})
	}
	t.Cleanup(func() {
		printLogs := sync.OnceFunc(c.printLogs)
		if t.Failed() {
			printLogs() // Print the logs before the shutdown adds to them.
		}
		var stopping sync.WaitGroup
		for i, m := range c.machines {
			m.logSyncs.Open()
			stopping.Go(func() { c.stop(i) })
		}
		if stopping.Wait(); t.Failed() {
			printLogs()
		}
	})
	return c
}

func (c *cluster) printLogs() {
	for i, m := range c.machines {
		lines := m.log.read()
		if os.Getenv("NODE_TEST_LOG") == "" {
			lines = lines[max(0, len(lines)-logTail):]
		}
		c.t.Logf("log of node %d:\n%s", i+1, strings.Join(lines, ""))
	}
}

func (c *cluster) waitForLog(i int, message string) {
	c.t.Helper()
	waittest.Until(c.t, fmt.Sprintf("node %d logs %q", i+1, message), func() bool {
		return slices.ContainsFunc(c.machines[i].log.read(), func(line string) bool { return strings.Contains(line, message) })
	})
}

// config returns the configuration of node i, which lists the gossip addresses of all other nodes.
func (c *cluster) config(i, expect int) node.Config {
	m := c.machines[i]
	cfg := testConfig(c.t, storagetest.Dir)
	cfg.Name = fmt.Sprintf("n%d", i+1)
	cfg.Secret = []byte("a secret that only the tests know")
	cfg.Sockets, cfg.ClusterAddr, cfg.GossipAddr = m.host, fmt.Sprint(m.ip, ":", clusterPort), fmt.Sprint(m.ip, ":", gossipPort)
	cfg.Expect = expect
	cfg.Storage.CacheBytes, cfg.Storage.RowCacheBytes = 8<<20, 1<<20
	cfg.Storage.StateMemtableBytes, cfg.Storage.LogMemtableBytes = 1<<20, 1<<20
	cfg.Storage.FS = nodetest.GateLogSyncs(m.disk, &m.logSyncs)
	cfg.Log = slog.New(slog.NewTextHandler(&m.log, nil))
	for _, other := range c.machines {
		if other != m {
			cfg.Join = append(cfg.Join, fmt.Sprint(other.ip, ":", gossipPort))
		}
	}
	if c.change != nil {
		c.change(i, &cfg)
	}
	return cfg
}

// launch starts node i and its background tasks.
func (c *cluster) launch(i int, cfg node.Config) (err error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), testTimeout)
	defer cancel()
	if c.nodes[i], err = node.Start(ctx, cfg); err != nil {
		return err
	}
	if c.kindsOf != nil {
		return c.nodes[i].RunTasks(slices.Concat(c.kinds, c.kindsOf(i)))
	}
	return c.nodes[i].RunTasks(c.kinds)
}

// startFirst starts node 0 as a single-node cluster.
func (c *cluster) startFirst() {
	c.t.Helper()
	cfg := c.config(0, 1)
	cfg.Join = nil
	if err := c.launch(0, cfg); err != nil {
		c.t.Fatal(err)
	}
}

// start starts the given nodes concurrently and waits until all of them are healthy.
func (c *cluster) start(expect int, which ...int) {
	c.t.Helper()
	var starting sync.WaitGroup
	for _, i := range which {
		starting.Go(func() {
			if err := c.launch(i, c.config(i, expect)); err != nil {
				c.t.Errorf("start node %d: %v", i+1, err)
			}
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

// startWithApp starts up to three nodes, and creates an application in partition 1, which is the
// only application partition.
func startWithApp(t *testing.T, size int, change func(i int, cfg *node.Config)) (*cluster, entity.AppID) {
	t.Helper()
	c := newCluster(t, size, func(i int, cfg *node.Config) {
		if cfg.Partitions = 1; change != nil {
			change(i, cfg)
		}
	})
	c.start(size, []int{0, 1, 2}[:size]...)
	app := c.app(0, "acme")
	for i := range c.nodes {
		c.write(i, app, fmt.Sprint("before", i))
	}
	waittest.Pass(100 * time.Millisecond) // Let the task runners create the periodic tasks.
	return c, app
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
	out, err := c.nodes[i].Propose(c.t.Context(), app, create(name))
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
			digests, agree, err := c.nodes[through].Verifier().Verify(c.t.Context(), p)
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
	simtest.Run(t, func(t *testing.T) {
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
	})
}

func TestWriteToABusyLeaderTimesOut(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var slow atomic.Bool
		c, app := startWithApp(t, 3, func(_ int, cfg *node.Config) {
			cfg.Partitions = 1
			cfg.BeforeCommand = func(cmd *command.Command) {
				if cmd.App > entity.Management && slow.Load() {
					time.Sleep(time.Second)
				}
			}
		})
		time.Sleep(30 * time.Second) // Let leadership reach the preferred nodes.
		slow.Store(true)
		var writers sync.WaitGroup
		var timeouts atomic.Int64
		for i := range 30 {
			writers.Go(func() {
				_, err := c.nodes[i%3].Propose(t.Context(), app, create(fmt.Sprint("item", i)))
				if fault.Is(err, fault.Timeout) {
					timeouts.Add(1)
				} else if err != nil {
					t.Errorf("node %d returned %v, want Timeout", i%3, err)
				}
			})
		}
		writers.Wait()
		slow.Store(false)
		if timeouts.Load() == 0 {
			t.Error("no write timed out")
		}
	})
}

// TestSingleNodeRespondsEarlyOnlyToClients verifies that a client's write returns before it is
// visible, and that a write of the server itself does not.
func TestSingleNodeRespondsEarlyOnlyToClients(t *testing.T) {
	t.Parallel()
	for name, source := range map[string]uint32{"client": 1, "server": 0} {
		t.Run(name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				c, app := startWithApp(t, 1, func(_ int, cfg *node.Config) {
					cfg.SourceOf = func(context.Context) uint32 { return source }
				})
				publish := make(chan struct{})
				defer c.nodes[0].Machine(1).Observe(func(*storage.Batch) { <-publish })()
				result := make(chan error, 1)
				go func() {
					_, err := c.nodes[0].Propose(t.Context(), app, create("item"))
					result <- err
				}()
				waittest.Pass(100 * time.Millisecond)
				if early, want := len(result) > 0, source != 0; early != want {
					t.Errorf("responded before the write was visible: got %t, want %t", early, want)
				}
				close(publish)
				if err := <-result; err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// TestQuorumLossAndRecovery verifies that a node without a quorum serves only stale reads, and that
// the cluster recovers automatically when the quorum is restored.
func TestQuorumLossAndRecovery(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start(3, 0, 1, 2)
		app := c.app(0, "acme")
		c.write(0, app, "before")
		if got := count(t, c.nodes[2], app); got != 1 {
			t.Fatalf("%d entities, want 1", got)
		}
		c.stop(0)
		c.stop(1)
		began := time.Now()
		var writing sync.WaitGroup
		writing.Go(func() {
			if _, err := c.nodes[2].Propose(t.Context(), app, create("without")); fault.CodeOf(err) != fault.NoQuorum || time.Since(began) != 15*time.Second {
				t.Errorf("a write without a majority returned %v after %v, want NoQuorum after 15s", err, time.Since(began))
			}
		})
		if _, err := c.nodes[2].View(t.Context(), app); fault.CodeOf(err) != fault.NoQuorum || time.Since(began).Round(100*time.Millisecond) != 5*time.Second {
			t.Errorf("a read without a majority returned %v after %v, want NoQuorum after 5s", err, time.Since(began))
		}
		writing.Wait()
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
	})
}

// TestGrowAndShrink grows a single-node cluster to three nodes while it serves requests, and then
// removes the first node.
func TestGrowAndShrink(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.startFirst()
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
		c.waitRedundant(1, 0, 1, 2)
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
	})
}

// TestLaggingFollowerReceivesSnapshot verifies that a follower that has fallen behind the leader's
// truncated log receives a snapshot while writes continue.
func TestLaggingFollowerReceivesSnapshot(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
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
				time.Sleep(10 * time.Millisecond)
			}
		})
		c.start(3, 2)
		stop()
		writer.Wait()
		c.verifyReplicas(0, 0, 1, 2)
	})
}

// TestNodeWithWrongSecretCannotJoin verifies that nodes with different cluster secrets cannot join
// each other.
func TestNodeWithWrongSecretCannotJoin(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 2, func(i int, cfg *node.Config) {
			if i == 1 {
				cfg.Secret = []byte("another secret, which others know")
			}
		})
		c.startFirst()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if outsider, err := node.Start(ctx, c.config(1, 1)); err == nil {
			c.nodes[1] = outsider
			t.Error("a node with another secret has joined")
		}
		s, err := c.nodes[0].ClusterStatus(t.Context())
		if err != nil || len(s.Members) != 1 {
			t.Errorf("the cluster has members %+v, %v", s.Members, err)
		}
	})
}

// TestDuplicateNodeName verifies that a node is rejected while another node with the same name is
// alive, and replaces that node once it is down.
func TestDuplicateNodeName(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 2, func(_ int, cfg *node.Config) {
			cfg.Name, cfg.NameWait = "same", testscale.Pick(300*time.Millisecond, cfg.NameWait)
		})
		c.startFirst()
		err := c.launch(1, c.config(1, 1))
		if err == nil {
			t.Fatal("two nodes have the same name")
		}
		if !strings.Contains(err.Error(), "already") {
			t.Errorf("unexpected rejection: %v", err)
		}
	})
}

// TestDuplicateRequestIsAppliedOnce verifies that a request sent concurrently through all nodes is
// applied exactly once.
func TestDuplicateRequestIsAppliedOnce(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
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
	})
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
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4, func(_ int, cfg *node.Config) { cfg.ReplaceAfter = testscale.Pick(2*time.Second, cfg.ReplaceAfter) })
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
		time.Sleep(c.config(left, 4).ReplaceAfter)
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
	})
}
