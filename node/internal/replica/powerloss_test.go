package replica

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// TestGroupSurvivesPowerLoss repeatedly cuts the power of some or all replicas of a group during
// concurrent writes. After each restart, every replica must have every acknowledged write, and
// all replicas must have the same state.
//
// The test runs in real time, because writes wait for a mutex while a log sync is blocked.
func TestGroupSurvivesPowerLoss(t *testing.T) {
	t.Parallel()
	// These constants are offsets from the current leader's index in g.replicas, and identify the
	// three replicas by role.
	const leader, follower1, follower2 = 0, 1, 2
	all := []int{leader, follower1, follower2}
	rounds := []struct {
		name    string
		cut     []int // replicas that lose power
		stalled []int // replicas whose log syncs hang shortly before the power loss
		late    []int // replicas that restart only after the others have committed new writes
		percent int   // chance, in percent, that an unsynced disk block survives the power loss
	}{
		{name: "all replicas", cut: all, late: []int{leader}},
		{name: "all replicas, torn writes", cut: all, stalled: all, percent: 50},
		{name: "all replicas, only the leader has synced", cut: all, stalled: []int{follower1, follower2}, late: []int{leader}},
		{name: "all replicas, only a follower has synced", cut: all, stalled: []int{leader, follower1}, late: []int{follower2}},
		{name: "both followers", cut: []int{follower1, follower2}, stalled: []int{follower1, follower2}},
		{name: "the leader and a follower", cut: []int{leader, follower1}, stalled: []int{leader, follower1}, percent: 50},
		{name: "the leader", cut: []int{leader}, stalled: []int{leader}, late: []int{leader}},
		{name: "a follower", cut: []int{follower1}, late: []int{follower1}},
	}
	rounds = rounds[:testscale.Pick(2, len(rounds))]
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))

	g := newStoppedGroup(t, 3)
	defer g.closeAll() // Close the replicas before the cleanup functions close the stores opened by restart.
	g.trailing = 4     // A short log forces a replica that restarts late to fetch a snapshot.
	for i := range g.replicas {
		g.open(i, g.servers())
	}
	w := startWriters(g)
	defer w.stop()

	for _, round := range rounds {
		t.Logf("power loss: %s", round.name)
		// Truncate the Raft logs between two series of writes, so that the first series survives
		// the power loss only if the state database was flushed to disk.
		w.awaitProgress()
		g.markAll()
		w.awaitProgress()

		first := g.leader()
		resolve := func(roles []int) (indexes []int) {
			for _, role := range roles {
				indexes = append(indexes, (first+role)%len(g.replicas))
			}
			return indexes
		}
		cut, late := resolve(round.cut), resolve(round.late)
		g.cutPower(cut, resolve(round.stalled), round.percent, rng)
		for _, i := range cut {
			if !slices.Contains(late, i) {
				g.restart(i)
			}
		}
		w.awaitProgress()
		g.markAll()
		for _, i := range late {
			g.restart(i)
		}
		w.verify()
	}
}

// markAll creates a marker (a log truncation point) on every running replica.
func (g *group) markAll() {
	for i, r := range g.replicas {
		if r == nil {
			continue
		}
		// Mark fails while the replica is catching up. The failure is harmless, because a real node
		// would retry later.
		if err := r.Mark(); err != nil {
			g.Logf("no marker on replica %d: %v", i+1, err)
		}
	}
}

// cutPower stops the replicas listed in cut and replaces their disks with the contents that would
// survive a power loss. Just before that, it briefly blocks log syncs on the replicas listed in
// stalled.
func (g *group) cutPower(cut, stalled []int, percent int, rng *rand.Rand) {
	for _, i := range stalled {
		g.logSyncs[i].Close()
	}
	// Wait briefly, so that a replica that wrongly acknowledges unsynced writes has time to do so.
	// If the wait is too short, the test may miss that bug, but it cannot fail spuriously.
	time.Sleep(50 * time.Millisecond)

	// Disconnect each replica from its clients and peers before copying its disk, so that nothing
	// it does after the power loss has any effect.
	stopped := make(map[int]*Replica)
	g.mu.Lock()
	for _, i := range cut {
		stopped[i], g.replicas[i] = g.replicas[i], nil
	}
	g.mu.Unlock()
	for _, i := range cut {
		if err := stopped[i].trans.Close(); err != nil {
			g.Error(err)
		}
		g.disks[i] = storagetest.CutPower(g.disks[i], percent, rng)
	}

	for _, i := range stalled {
		g.logSyncs[i].Open()
	}
	for i, r := range stopped {
		if err := errors.Join(r.Close(), g.stores[i].Close()); err != nil {
			g.Error(err)
		}
	}
}

// restart opens replica i on the disk contents that survived cutPower.
func (g *group) restart(i int) {
	g.Helper()
	g.stores[i] = storagetest.Open(g.T, nodetest.GateLogSyncs(g.disks[i], &g.logSyncs[i]))
	g.open(i, nil)
}

// writers is a set of concurrent clients that create entities and record which writes were
// acknowledged.
type writers struct {
	g       *group
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu struct {
		sync.Mutex
		acknowledged []entity.ID
		paused       bool
	}
}

func startWriters(g *group) *writers {
	ctx, cancel := context.WithCancel(g.Context())
	w := &writers{g: g, cancel: cancel}
	for range 4 {
		w.running.Go(func() {
			for ctx.Err() == nil {
				w.write(ctx)
				time.Sleep(2 * time.Millisecond) // Limit the test's CPU usage.
			}
		})
	}
	return w
}

func (w *writers) stop() {
	w.cancel()
	w.running.Wait()
}

func (w *writers) setPaused(paused bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.paused = paused
}

// state returns the IDs of the acknowledged entities, and whether the writers are paused.
func (w *writers) state() (acknowledged []entity.ID, paused bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.acknowledged, w.mu.paused
}

// write creates one entity on each replica that considers itself the leader.
func (w *writers) write(ctx context.Context) {
	if _, paused := w.state(); paused {
		return
	}
	for i := range w.g.logSyncs {
		r, err := w.g.on(name(i))
		if err != nil || !r.IsLeader() {
			continue
		}
		id := entity.NewID()
		ctx, cancel := context.WithCancel(ctx)
		// Cancel the proposal if the replica is closed, because a closed replica never responds.
		unregister := context.AfterFunc(r.ctx, cancel)
		out, err := r.Propose(ctx, command.AppendCommand(nil, &command.Command{
			Request: command.RequestID(id), Time: 1000, App: app, Protocol: protocol.Newest, Budget: command.DefaultBudget, Op: command.CreateEntities{
				Rules: command.Rules{Collection: "things", Type: "thing"},
				Items: []command.NewEntity{{ID: id, Created: 1000, JSON: []byte(`{}`)}},
			},
		}))
		unregister()
		cancel()
		// Count the write as acknowledged only if the replica responded before its simulated power
		// loss.
		if current, _ := w.g.on(name(i)); err == nil && out.Fault == nil && current == r {
			w.mu.Lock()
			w.mu.acknowledged = append(w.mu.acknowledged, id)
			w.mu.Unlock()
		}
	}
}

// awaitProgress waits until 20 more writes have been acknowledged.
func (w *writers) awaitProgress() {
	w.g.Helper()
	before, _ := w.state()
	waittest.Until(w.g, "the group acknowledges writes", func() bool {
		now, _ := w.state()
		return len(now) >= len(before)+20
	})
}

// verify checks that the replicas' states are identical and contain all acknowledged entities.
// All replicas must be running.
func (w *writers) verify() {
	g := w.g
	g.Helper()
	for _, r := range g.replicas {
		waittest.Until(g, "the replica has caught up during writes", func() bool {
			return r.AwaitWithin(g.Context(), 10*time.Second, time.Now()) == nil
		})
	}
	w.setPaused(true)
	defer w.setPaused(false)

	acknowledged, _ := w.state()
	if lost := g.countMissing(g.leader(), acknowledged); lost > 0 {
		g.Fatalf("%d of %d acknowledged writes are lost", lost, len(acknowledged))
	}
	digests := make([]storage.Digest, len(g.stores))
	waittest.Until(g, "all replicas have applied the same index", func() bool {
		for i, store := range g.stores {
			err := g.replicas[i].AwaitWithin(g.Context(), 10*time.Second, time.Now())
			if err == nil {
				digests[i], err = store.State().Digest(g.Context(), partition)
			}
			if err != nil {
				g.Logf("no digest of replica %d: %v", i+1, err) // The replica may be installing a snapshot.
				return false
			}
		}
		return !slices.ContainsFunc(digests, func(d storage.Digest) bool { return d.Applied != digests[0].Applied })
	})
	if slices.ContainsFunc(digests, func(d storage.Digest) bool { return d != digests[0] }) {
		g.Fatalf("the replicas have diverged: %+v", digests)
	}
}

// countMissing returns how many of the entities a linearizable read on replica i does not find.
func (g *group) countMissing(i int, ids []entity.ID) (missing int) {
	g.Helper()
	waittest.Until(g, "the replica serves a linearizable read", func() bool {
		var err error
		if missing, err = readMissing(g.Context(), g.replicas[i], ids); err != nil {
			g.Logf("read on replica %d: %v", i+1, err) // Installing a snapshot invalidates open views.
		}
		return err == nil
	})
	return missing
}

func readMissing(ctx context.Context, r *Replica, ids []entity.ID) (missing int, err error) {
	if err := r.AwaitWithin(ctx, 10*time.Second, time.Now()); err != nil {
		return 0, err
	}
	v, err := r.View()
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	collection, _, err := storage.ReadCollectionID(v, app, "things")
	if err != nil {
		return 0, err
	}
	for _, id := range ids {
		_, found, err := storage.ReadEntityByID(v, app, collection, id)
		if err != nil {
			return 0, err
		}
		if !found {
			missing++
		}
	}
	return missing, nil
}
