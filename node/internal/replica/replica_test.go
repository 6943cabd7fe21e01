package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func TestMain(m *testing.M) {
	leaktest.Exit(m.Run())
}

const (
	partition = entity.Partition(3)
	app       = entity.AppID(16)
)

// group is a set of replicas of one partition, each with its own store and network. The replicas
// run without nodes and call each other directly instead of using RPCs.
type group struct {
	*testing.T
	networks []*peer.Network // nil for a standalone replica
	disks    []*storagetest.Disk
	stores   []*storage.Store
	trailing uint64          // value for Config.TrailingEntries
	logSyncs []nodetest.Gate // blocks each replica's log syncs

	progressRequests atomic.Uint64                                          // number of progress requests sent
	onHeartbeat      atomic.Pointer[func(to entity.NodeID, responded bool)] // called before and after each heartbeat

	mu           sync.Mutex
	replicas     []*Replica // nil for closed replicas
	unresponsive bool       // if set, replicas do not respond to Peers calls, although Raft traffic continues
}

func name(i int) entity.NodeID { return entity.NodeID(fmt.Sprintf("n%d", i+1)) }

func self(i int) entity.Replica {
	return entity.Replica{Node: name(i), Number: uint32(i + 1), Voter: true}
}

// newGroup returns a running group of the given size.
func newGroup(t *testing.T, size int) *group {
	g := newStoppedGroup(t, size)
	for i := range size {
		g.open(i, g.servers())
	}
	return g
}

// newStoppedGroup creates the stores and networks of a group, but opens no replica.
func newStoppedGroup(t *testing.T, size int) *group {
	g := &group{T: t, replicas: make([]*Replica, size), logSyncs: make([]nodetest.Gate, size)}
	host := simtest.NewNetwork(0).Host("127.0.0.1")
	for i := range size {
		g.disks = append(g.disks, storagetest.NewDisk())
		g.stores = append(g.stores, storagetest.Open(t, nodetest.GateLogSyncs(g.disks[i], &g.logSyncs[i])))
		if size == 1 {
			g.networks = append(g.networks, nil)
			continue
		}
		n, err := peer.Listen(t.Context(), "127.0.0.1:0", peer.Config{ID: name(i), Sockets: host, Secret: []byte("a secret of the test, long enough")})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := n.Close(); err != nil {
				t.Error(err)
			}
		})
		g.networks = append(g.networks, n)
	}
	t.Cleanup(g.closeAll)
	return g
}

// servers returns the initial configuration, in which every replica is a voter.
func (g *group) servers() []raft.Server {
	var servers []raft.Server
	for i := range g.stores {
		id := self(i).ServerID()
		servers = append(servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	return servers
}

func (g *group) closeAll() {
	for i := range g.stores {
		g.close(i)
	}
}

func (g *group) open(i int, bootstrap []raft.Server) {
	g.Helper()
	r, err := Open(Config{
		Partition: partition, Replica: self(i), Store: g.stores[i], Network: g.networks[i], Peers: fakePeers{g}, Metrics: NewMetrics(nil),
		LargeAppends: make(chan struct{}, 1), LargeApplies: make(chan struct{}, 1), Permits: NewPermits(1),
		EntryCommands: 10, EntryBytes: 1 << 20,
		ProposeTimeout: 15 * time.Second, ReadTimeout: 5 * time.Second, MarkerLogBytes: 1, MarkerMaxAge: time.Hour, TrailingEntries: g.trailing,
		Log: slog.New(slog.DiscardHandler), Halt: func(err error) { g.Errorf("halted: %v", err) }, Wake: func() {},
	}, bootstrap)
	if err != nil {
		g.Fatal(err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.replicas[i] = r
}

func (g *group) close(i int) {
	g.Helper()
	g.mu.Lock()
	r := g.replicas[i]
	g.replicas[i] = nil
	g.mu.Unlock()
	if r != nil {
		if err := r.Close(); err != nil {
			g.Error(err)
		}
	}
}

// on returns the replica on the given node, or an error if the node is unresponsive.
func (g *group) on(id entity.NodeID) (*Replica, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i, r := range g.replicas {
		if r != nil && !g.unresponsive && name(i) == id {
			return r, nil
		}
	}
	return nil, errors.New("no response")
}

func (g *group) setUnresponsive(unresponsive bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.unresponsive = unresponsive
}

// fakePeers implements [Peers] by calling the group's replicas directly.
type fakePeers struct{ g *group }

func (o fakePeers) Address(id entity.NodeID) (string, error) {
	for i, n := range o.g.networks {
		if name(i) == id {
			return n.Addr().String(), nil
		}
	}
	return "", errors.New("no such node")
}

func (o fakePeers) Alive(id entity.NodeID) bool { _, err := o.g.on(id); return err == nil }

func (fakePeers) MayLead(entity.Partition, entity.NodeID) bool { return true }

func (o fakePeers) ReadIndex(ctx context.Context, _ <-chan struct{}, at entity.NodeID, q rpc.ReadIndexRequest) (rpc.Index, error) {
	r, err := o.g.on(at)
	if err != nil || !r.IsLeader() {
		return rpc.Index{}, err
	}
	if x, ok := r.TryReadIndex(&q); ok {
		return x, nil
	}
	x, _ := r.Confirm().Wait(ctx)
	return x, nil
}

func (o fakePeers) Progress(_ entity.Partition, of entity.Replica, result func(rpc.ReplicaProgress, error)) {
	o.g.progressRequests.Add(1)
	r, err := o.g.on(of.Node)
	if err != nil {
		result(rpc.ReplicaProgress{}, err)
		return
	}
	result(r.Progress(of.ServerID()), nil)
}

func (o fakePeers) Heartbeat(ctx context.Context, to entity.NodeID, h rpc.Heartbeat) (rpc.HeartbeatResponse, error) {
	if onHeartbeat := o.g.onHeartbeat.Load(); onHeartbeat != nil {
		(*onHeartbeat)(to, false)
		defer (*onHeartbeat)(to, true)
	}
	time.Sleep(20 * time.Millisecond) // Simulate the node's heartbeat batching delay.
	o.g.mu.Lock()
	// Deliver the heartbeat even to a replica marked unresponsive, because that flag does not
	// affect Raft traffic.
	var r *Replica
	for i := range o.g.replicas {
		if name(i) == to {
			r = o.g.replicas[i]
		}
	}
	o.g.mu.Unlock()
	if r == nil {
		return rpc.HeartbeatResponse{}, errors.New("no response")
	}
	if p, ok := r.TryHeartbeat(&h); ok {
		return p, nil
	}
	return r.HandleHeartbeat(ctx, &h), nil
}

// leader waits until all replicas agree on a leader and returns the leader's index.
func (g *group) leader() (at int) {
	g.Helper()
	waittest.Until(g, "there is a leader", func() bool {
		at = slices.IndexFunc(g.replicas, func(r *Replica) bool { return r != nil && r.IsLeader() })
		return at >= 0 && !slices.ContainsFunc(g.replicas, func(r *Replica) bool {
			if r == nil {
				return false
			}
			known, ok := r.Leader().Replica()
			return !ok || known.Node != name(at)
		})
	})
	return at
}

// create proposes the creation of an entity on replica i.
func (g *group) create(i int) error {
	out, err := g.replicas[i].Propose(g.Context(), command.AppendCommand(nil, &command.Command{
		Request: command.RequestID(entity.NewID()), Time: 1000, App: app, Protocol: protocol.Newest, Budget: command.DefaultBudget, Op: command.CreateEntities{
			Rules: command.Rules{Collection: "things", Type: "thing"},
			Items: []command.NewEntity{{ID: entity.NewID(), Created: 1000, JSON: []byte(`{}`)}},
		},
	}))
	if err == nil && out.Fault != nil {
		err = out.Fault
	}
	return err
}

// count returns the number of entities found by a linearizable read on replica i.
func (g *group) count(i int) uint64 {
	g.Helper()
	if err := g.replicas[i].AwaitWithin(g.Context(), g.replicas[i].cfg.ReadTimeout, time.Now()); err != nil {
		g.Fatal(err)
	}
	v, err := g.replicas[i].View()
	if err != nil {
		g.Fatal(err)
	}
	c, _, err := storage.ReadCollection(v, app, "things")
	if err := errors.Join(err, v.Close()); err != nil {
		g.Fatal(err)
	}
	return c.Count
}

// TestStandaloneReplica verifies that the only replica of a group elects itself, serves reads
// without peers and retains its state across a restart.
func TestStandaloneReplica(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 1)
		g.leader()
		for range 3 {
			if err := g.create(0); err != nil {
				t.Fatal(err)
			}
		}
		r := g.replicas[0]
		if n := g.count(0); n != 3 || !r.Standalone() || !r.IsSoleVoter() || !r.Ready() || r.Age() != 0 {
			t.Errorf("got %d entities and status %+v, want 3 on a ready standalone replica", n, r.Status())
		}
		if !r.MarkerDue(time.Now()) {
			t.Error("MarkerDue = false, want true")
		}
		if err := r.Mark(); err != nil {
			t.Fatal(err)
		}
		applied := r.Machine().Applied()
		if s := r.Status(); s.Marker != applied || r.MarkerDue(time.Now()) || s.Role != RoleLeader || s.Accepted < 3 {
			t.Errorf("after a marker at %d: %+v", applied, s)
		}
		g.close(0)
		g.open(0, nil)
		if now := g.replicas[0].Machine().Applied(); now < applied {
			t.Errorf("applied index after a restart = %d, want at least %d", now, applied)
		}
		g.leader()
		if n := g.count(0); n != 3 {
			t.Errorf("got %d entities after a restart, want 3", n)
		}
	})
}

// TestFollowerReadsAreLinearizable verifies that a read on a follower either observes all
// acknowledged writes or fails. The network has no latency, so the test also covers a write and two
// reads that happen within one tick of the clock.
func TestFollowerReadsAreLinearizable(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 3)
		for want := range uint64(20) {
			leader := g.leader()
			if err := g.create(leader); err != nil {
				t.Fatal(err)
			}
			for i := range g.replicas {
				if n := g.count(i); n != want+1 {
					t.Fatalf("replica %d shows %d entities, %d were acknowledged", i+1, n, want+1)
				}
			}
		}
		leader := g.leader()
		follower := (leader + 1) % 3
		if err := g.create(follower); !fault.Is(err, fault.NoQuorum) || !errors.Is(err, raft.ErrNotLeader) {
			t.Errorf("proposal on a follower: got %v, want ErrNotLeader", err)
		}
		if age := g.replicas[follower].Age(); age < 0 || !g.replicas[follower].Ready() {
			t.Errorf("follower is not ready or has a negative age: %v", age)
		}
		g.setUnresponsive(true)
		for _, i := range []int{leader, follower} {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			if err := g.replicas[i].Await(ctx, time.Now()); !fault.Is(err, fault.NoQuorum) {
				t.Errorf("replica %d confirmed a read although no peer responds: %v", i+1, err)
			}
			cancel()
		}
		g.setUnresponsive(false)
		if n := g.count(follower); n != 20 {
			t.Errorf("the follower shows %d entities", n)
		}
	})
}

// TestReconcileMatchesPlacement verifies that Reconcile demotes, promotes and removes servers and
// transfers leadership.
func TestReconcileMatchesPlacement(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 3)
		pl := entity.Placement{Partition: partition, Formed: true}
		for i := range 3 {
			pl.Replicas = append(pl.Replicas, self(i))
		}
		leader := g.leader()
		g.replicas[leader].TransferLeadership(t.Context())
		waittest.Until(t, "another replica leads", func() bool {
			now := g.leader()
			if now == leader {
				g.replicas[leader].TransferLeadership(t.Context())
			}
			return now != leader
		})

		// reconcileUntil calls Reconcile until the group has the given configuration.
		reconcileUntil := func(want string) {
			t.Helper()
			waittest.Until(t, "the group is "+want, func() bool {
				r := g.replicas[g.leader()]
				if err := r.Reconcile(t.Context(), &pl); err != nil {
					t.Logf("not reconciled yet: %v", err)
				}
				have := ""
				for _, s := range serversOf(r.Servers()) {
					have += fmt.Sprintf("%s:%t ", s.ID, s.Voter)
				}
				return have == want
			})
		}
		last := (g.leader() + 1) % 3
		pl.Replicas[last].Voter = false
		want, left := "", ""
		for i := range 3 {
			want += fmt.Sprintf("%s:%t ", self(i).ServerID(), i != last)
			if i != last {
				left += self(i).ServerID() + ":true "
			}
		}
		reconcileUntil(want)
		waittest.Until(t, "the replica reports that it is a nonvoter", func() bool { return g.replicas[last].Status().Role == RoleNonvoter })
		pl.Replicas = slices.Delete(pl.Replicas, last, last+1)
		reconcileUntil(left)
		r := g.replicas[g.leader()]
		for i := range 3 {
			if has, err := r.HasServer(t.Context(), self(i).ServerID()); err != nil || has != (i != last) {
				t.Errorf("replica %d belongs to the group: %v, %v", i+1, has, err)
			}
		}
		if err := g.create(g.leader()); err != nil {
			t.Error(err)
		}
	})
}

// TestClosedReplicaRejectsReads verifies that a closed replica does not expose its state, which may
// have been deleted.
func TestClosedReplicaRejectsReads(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 1)
		g.leader()
		if err := g.create(0); err != nil {
			t.Fatal(err)
		}
		r := g.replicas[0]
		s, err := r.Spool(t.Context(), time.Now(), "spool")
		if err != nil {
			t.Fatal(err)
		}
		n, err := io.Copy(io.Discard, s)
		if err := errors.Join(err, s.Close()); err != nil || n != s.Size || n == 0 {
			t.Errorf("spool reports %d bytes, read %d (error: %v)", s.Size, n, err)
		}
		g.close(0)
		var absent NotHereError
		if v, err := r.View(); !fault.Is(err, fault.NoReplica) || !errors.As(err, &absent) || absent.Partition != partition {
			t.Errorf("view %v, %v", v, err)
		}
		if _, err := r.Spool(t.Context(), time.Now(), "spool"); !fault.Is(err, fault.NoReplica) {
			t.Errorf("spool: %v", err)
		}
		if s := r.Progress(self(0).ServerID()); s != (rpc.ReplicaProgress{}) {
			t.Errorf("progress = %+v", s)
		}
	})
}

// TestLeaderSyncsInParallelWithFollowers verifies that followers receive an entry before it is
// durable on the leader. Until it is durable there, the entry must not be applied, reported as
// committed or acknowledged.
func TestLeaderSyncsInParallelWithFollowers(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 3)
		leader := g.leader()
		l, other, late := g.replicas[leader], (leader+1)%3, (leader+2)%3
		term, before := l.raft.CurrentTerm(), l.raft.LastIndex()

		g.close(late)
		g.logSyncs[leader].Close()
		defer g.logSyncs[leader].Open()
		result := make(chan error, 1)
		go func() { result <- g.create(leader) }()
		waittest.Until(t, "the other follower has the entry", func() bool { return l.raft.CommitIndex() > before })
		index := before + 1
		g.open(late, nil)
		r := g.replicas[late]
		waittest.Until(t, "the late follower has also received the entry", func() bool { return r.raft.LastIndex() >= index })
		// HandleHeartbeat goes through Raft's main loop, so this call waits until the loop has
		// finished processing the append.
		r.HandleHeartbeat(t.Context(), &rpc.Heartbeat{From: string(l.id), Term: term})
		followerCommit := r.raft.CommitIndex()
		x, _ := l.TryReadIndex(&rpc.ReadIndexRequest{Server: self(other).ServerID(), Term: term})
		applied, responded := l.machine.Applied(), len(result) > 0
		if followerCommit >= index || x.Index >= index || x.Index == 0 || applied >= index || responded {
			t.Errorf("entry %d is not durable on the leader, but follower commit index = %d, read index = %d, applied index = %d, acknowledged = %v",
				index, followerCommit, x.Index, applied, responded)
		}
		g.logSyncs[leader].Open()
		if err := <-result; err != nil {
			t.Fatal(err)
		}
		for i := range g.replicas {
			if n := g.count(i); n != 1 {
				t.Errorf("replica %d shows %d entities, want 1", i+1, n)
			}
		}
	})
}

// TestStandaloneExecutesDuringSync verifies that a write is neither acknowledged nor visible before
// it is durable, and that the wait for the disk neither blocks reads nor counts as a slow apply.
func TestStandaloneExecutesDuringSync(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 1)
		r := g.replicas[g.leader()]
		before := r.machine.Usage().Work
		g.logSyncs[0].Close()
		defer g.logSyncs[0].Open()
		result := make(chan error, 1)
		go func() { result <- g.create(0) }()
		waittest.Until(t, "the executed command waits for the disk", func() bool { return r.machine.Usage().Work > before && r.ApplyElapsed() == 0 })
		if n := g.count(0); n != 0 || len(result) > 0 {
			t.Errorf("the entry is not durable, but %d entities are visible and %d writes are acknowledged", n, len(result))
		}
		g.logSyncs[0].Open()
		if err := <-result; err != nil || g.count(0) != 1 {
			t.Errorf("got error %v and %d entities, want none and 1", err, g.count(0))
		}
	})
}

// TestHeartbeatPacing verifies that an idle leader sends its next heartbeat without waiting for the
// Raft library's timer. While a write is blocked on the disk, the leader must use the timer, so
// that requests do not queue up for Raft's main loop.
func TestHeartbeatPacing(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		const timer = heartbeatTimeout / 10 // the Raft library's minimum heartbeat interval
		g := newGroup(t, 3)
		var responded sync.Map // map from entity.NodeID to the time.Time of the last heartbeat response
		var prompt, timed atomic.Int64
		onHeartbeat := func(to entity.NodeID, over bool) {
			if over {
				responded.Store(to, time.Now())
			} else if at, ok := responded.Load(to); ok && time.Since(at.(time.Time)) < timer {
				prompt.Add(1)
				timed.Store(0)
			} else {
				timed.Add(1)
			}
		}
		g.onHeartbeat.Store(&onHeartbeat)
		waittest.Until(t, "heartbeats are sent without a timer delay", func() bool { return prompt.Load() >= 20 })

		leader := g.leader()
		g.logSyncs[leader].Close()
		result := make(chan error, 1)
		go func() { result <- g.create(leader) }()
		waittest.Until(t, "heartbeats wait for timers", func() bool { return timed.Load() >= 10 })
		g.logSyncs[leader].Open()
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

// TestViewIncludesEarlyResponses verifies that a standalone replica acknowledges a write before its
// effects are visible, and that View and Drain then wait for them.
func TestViewIncludesEarlyResponses(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 1)
		r := g.replicas[g.leader()]
		publish := make(chan struct{})
		defer r.Machine().Observe(func(*storage.Batch) { <-publish })()
		if err := g.create(0); err != nil {
			t.Error(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		if r.Drain(ctx) == nil {
			t.Error("Drain did not wait for an acknowledged write")
		}
		if err := r.Await(t.Context(), time.Now()); !fault.Is(err, fault.NoQuorum) {
			t.Errorf("a read during a stalled commit returned %v, want NoQuorum", err)
		}
		visible := make(chan uint64, 1)
		go func() {
			v, err := r.View()
			if err != nil {
				t.Error(err)
				visible <- 0
				return
			}
			c, _, err := storage.ReadCollection(v, app, "things")
			if err := errors.Join(err, v.Close()); err != nil {
				t.Error(err)
			}
			visible <- c.Count
		}()
		select {
		case <-visible:
			t.Error("view did not wait for an acknowledged write")
			visible <- 1
		case <-time.After(20 * time.Millisecond):
		}
		close(publish)
		if n := <-visible; n != 1 {
			t.Errorf("the view shows %d entities", n)
		}
	})
}
