package raftfsm

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

var manyLogs = flag.Int("logs", testscale.Pick(8, 200), "number of random logs to apply to the replicas")

const (
	testPartition          = entity.Partition(3)
	testWindow             = 20
	testIdempotencyRecords = 15
)

// replica is a state machine with a simulated disk that can be restarted.
type replica struct {
	t       *testing.T
	fs      *storagetest.Disk
	store   *storage.Store
	machine *Machine
}

func newReplica(t *testing.T) *replica {
	r := &replica{t: t, fs: storagetest.NewDisk()}
	if err := r.fs.MkdirAll("data", 0o700); err != nil {
		t.Fatal(err)
	}
	root, err := r.fs.OpenDir("/")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(root.Sync(), root.Close()); err != nil {
		t.Fatal(err)
	}
	r.start()
	return r
}

func (r *replica) start() {
	r.t.Helper()
	r.store = openStore(r.t, r.fs, 1<<20)
	var err error
	r.machine, err = Open(Config{
		Partition: testPartition, State: r.store.State(), DedupEntries: testWindow,
		Halt: func(err error) { r.t.Errorf("halted: %v", err) },
	})
	if err != nil {
		r.t.Fatal(err)
	}
	r.machine.tx.Idempotency.MaxRecords = testIdempotencyRecords
}

func (r *replica) stop() {
	r.t.Helper()
	if err := r.store.Close(); err != nil {
		r.t.Fatal(err)
	}
}

func (r *replica) digest() storage.Digest {
	r.t.Helper()
	return digestOf(r.t, r.store.State(), testPartition)
}

// crash returns the contents of a disk after a power loss that preserves the given percentage of
// unsynced data.
func crash(fs *storagetest.Disk, percent int) *storagetest.Disk {
	return storagetest.CutPower(fs, percent, rand.New(rand.NewPCG(1, 1)))
}

// clean fails the test if verification reports any problem.
func (r *replica) clean() {
	r.t.Helper()
	mustVerify(r.t, r.store.State(), testPartition)
}

// apply applies the log to the replica in batches of random size, and records each entry's outcomes
// by log index.
func (r *replica) apply(log []*raft.Log, rng *rand.Rand, most int, outcomes map[uint64][]command.Outcome) {
	for len(log) > 0 {
		n := min(1+rng.IntN(most), len(log))
		for i, response := range r.machine.ApplyBatch(log[:n]) {
			if o, ok := response.([]command.Outcome); ok {
				outcomes[log[i].Index] = o
			}
		}
		log = log[n:]
	}
}

// TestReplicasAgreeWithTheModel applies random logs to the model and to two replicas. One replica
// applies entries individually; the other applies them in batches and restarts.
func TestReplicasAgreeWithTheModel(t *testing.T) {
	for seed := range uint64(*manyLogs) {
		rng := rand.New(rand.NewPCG(seed, 1))
		log := randomLog(rng, 20+rng.IntN(60), testWindow)

		plain, batched := newReplica(t), newReplica(t)
		first, second := map[uint64][]command.Outcome{}, map[uint64][]command.Outcome{}
		plain.apply(log, rng, 1, first)
		for rest := log; len(rest) > 0; {
			n := min(1+rng.IntN(40), len(rest))
			batched.apply(rest[:n], rng, 16, second)
			batched.stop()
			batched.start()
			back := rng.IntN(n) // After a restart, Raft replays entries that may already have been applied.
			if responses := batched.machine.ApplyBatch(rest[back:n]); responses[0] != nil {
				t.Errorf("an entry was applied twice")
			}
			rest = rest[n:]
		}

		m := newModel(testWindow)
		for _, entry := range log {
			if entry.Type != raft.LogCommand {
				continue
			}
			cmds, err := command.DecodeEntry(entry.Data)
			if err != nil {
				t.Fatal(err)
			}
			for i := range cmds {
				want := m.apply(entry.Index, &cmds[i])
				got, err := outcomeOf(first[entry.Index][i])
				if err != nil {
					t.Fatalf("seed %d, entry %d: %v", seed, entry.Index, err)
				}
				what := cmds[i].Op
				if op, ok := what.(command.CreateEntities); ok && len(op.Items) > 1 && !op.Partial {
					// If several items are invalid, the model and the machine may report different
					// errors, so accept any error code.
					if want.Code != "" && got.Code != "" {
						want.Code = got.Code
					}
				}
				switch what.(type) {
				case command.PutSettings, command.Configure, command.ClearSettings, command.Reindex:
					// The model does not track index plans, so it cannot predict when these
					// commands are rejected. Accept Conflict (too many plans) and
					// ServiceResourceNotFound (missing collection).
					if want.Code == "" && (got.Code == fault.Conflict || got.Code == fault.ServiceResourceNotFound) {
						want.Code = got.Code
					}
				}
				if d := cmp.Diff(want, got); d != "" {
					t.Fatalf("seed %d, entry %d, command %d (%T) (-model +machine):\n%s", seed, entry.Index, i, what, d)
				}
			}
		}
		if d := cmp.Diff(first, second); d != "" {
			t.Errorf("outcomes (-entry by entry +in batches):\n%s", d)
		}
		if a, b := plain.digest(), batched.digest(); a != b {
			t.Errorf("digests differ: %v and %v", a, b)
		}
		plain.clean()
		checkIndexesMatchRebuild(t, plain.store.State())
		if last := log[len(log)-1].Index; plain.machine.Applied() != last || batched.digest().Applied != last {
			t.Errorf("applied %d, want %d", plain.machine.Applied(), last)
		}
		plain.stop()
		batched.stop()
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// restoreFrom restores r from a snapshot of another replica's current state.
func (r *replica) restoreFrom(other *replica) {
	r.t.Helper()
	ctx := context.Background()
	spool, err := other.store.State().Spool(ctx, testPartition, other.store.SpoolDir()+"/test")
	if err != nil {
		r.t.Fatal(err)
	}
	stream, err := spool.Open()
	if err != nil {
		r.t.Fatal(err)
	}
	if err := r.machine.Restore(stream); err != nil {
		r.t.Fatal(err)
	}
	if err := spool.Remove(); err != nil {
		r.t.Fatal(err)
	}
}

// TestRestoredReplicaAgrees restores a third replica, either empty or partly up to date, from a
// snapshot taken at a random point. It then simulates a power loss and applies the rest of the log,
// which includes retries of requests from before the snapshot.
func TestRestoredReplicaAgrees(t *testing.T) {
	for seed := range uint64(*manyLogs) / 2 {
		rng := rand.New(rand.NewPCG(seed, 3))
		log := randomLog(rng, 20+rng.IntN(60), testWindow)
		source, late := newReplica(t), newReplica(t)
		want, got := map[uint64][]command.Outcome{}, map[uint64][]command.Outcome{}
		at := rng.IntN(len(log))
		late.apply(log[:rng.IntN(at+1)], rng, 8, map[uint64][]command.Outcome{})
		source.apply(log[:at+1], rng, 8, want)
		versions := late.machine.Version(16)
		late.restoreFrom(source)
		if source.digest() != late.digest() || late.machine.Applied() != log[at].Index {
			t.Errorf("restored to index %d, want %d", late.machine.Applied(), log[at].Index)
		}
		if late.machine.Version(16) == versions {
			t.Error("restore did not change the version")
		}
		if rng.IntN(2) == 0 {
			fs := crash(late.fs, 0)
			late.stop()
			late.fs = fs
			late.start()
			if late.machine.Applied() != log[at].Index {
				t.Errorf("after a crash at index %d, want %d", late.machine.Applied(), log[at].Index)
			}
		}
		clear(want)
		source.apply(log[at+1:], rng, 8, want)
		// Apply some entries that the snapshot already includes. Raft can do the same, because a
		// snapshot's contents may be newer than the log index that it records.
		from := rng.IntN(at + 2)
		late.apply(log[from:], rng, 8, got)
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("outcomes (-source +restored):\n%s", d)
		}
		if source.digest() != late.digest() {
			t.Error("digests differ")
		}
		late.clean()
		if rng.IntN(4) == 0 { // Restoring an older snapshot must not roll the state back.
			older := newReplica(t)
			older.apply(log[:at+1], rng, 8, map[uint64][]command.Outcome{})
			late.restoreFrom(older)
			if source.digest() != late.digest() {
				t.Error("older snapshot replaced newer state")
			}
			older.stop()
		}
		source.stop()
		late.stop()
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// TestCorruptSnapshotChangesNothing verifies that a snapshot with one flipped byte is rejected and
// leaves the state unchanged.
func TestCorruptSnapshotChangesNothing(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 4))
	source, late := newReplica(t), newReplica(t)
	source.apply(randomLog(rng, 50, testWindow), rng, 8, map[uint64][]command.Outcome{})
	late.apply(randomLog(rng, 5, testWindow), rng, 8, map[uint64][]command.Outcome{})
	before := late.digest()
	spool, err := source.store.State().Spool(context.Background(), testPartition, source.store.SpoolDir()+"/test")
	if err != nil {
		t.Fatal(err)
	}
	stream, err := spool.Open()
	if err != nil {
		t.Fatal(err)
	}
	whole, err := io.ReadAll(stream)
	if err := errors.Join(err, stream.Close(), spool.Remove()); err != nil {
		t.Fatal(err)
	}
	for range 40 {
		corrupted := bytes.Clone(whole)
		corrupted[rng.IntN(len(corrupted))] ^= 1 << rng.IntN(8)
		if err := late.machine.Restore(io.NopCloser(bytes.NewReader(corrupted))); err == nil {
			t.Fatal("a corrupt snapshot was restored")
		}
		if late.digest() != before {
			t.Fatal("a corrupt snapshot changed the state")
		}
	}
	source.stop()
	late.stop()
}

// TestCrashLeavesAPrefix simulates a power loss at a random point and keeps part of the unsynced
// data. The recovered state must correspond exactly to a prefix of the log, and replaying the
// remaining entries must reproduce the original state.
func TestCrashLeavesAPrefix(t *testing.T) {
	for seed := range uint64(*manyLogs) {
		rng := rand.New(rand.NewPCG(seed, 2))
		log := randomLog(rng, 20+rng.IntN(60), testWindow)
		r := newReplica(t)
		digests := map[uint64]storage.Digest{0: r.digest()}
		var durable uint64 // index that the last flush made durable
		crash := rng.IntN(len(log))
		for i, entry := range log[:crash+1] {
			r.machine.ApplyBatch([]*raft.Log{entry})
			digests[entry.Index] = r.digest()
			if rng.IntN(15) == 0 && i < crash {
				if err := r.store.State().Flush(); err != nil {
					t.Fatal(err)
				}
				durable = entry.Index
			}
		}
		after := storagetest.CutPower(r.fs, []int{0, 50, 100}[rng.IntN(3)], rng)
		r.stop()

		survivor := &replica{t: t, fs: after}
		survivor.start()
		at := survivor.machine.Applied()
		want, known := digests[at]
		if !known || at < durable {
			t.Errorf("state is at %d, flushed up to %d", at, durable)
		}
		if got := survivor.digest(); got != want {
			t.Errorf("state recovered at index %d differs from the original state at that index", at)
		}
		survivor.clean()
		survivor.apply(log, rng, 8, map[uint64][]command.Outcome{})
		whole := newReplica(t)
		whole.apply(log, rng, 64, map[uint64][]command.Outcome{})
		if survivor.digest() != whole.digest() {
			t.Errorf("replaying the log produced a different state")
		}
		survivor.stop()
		whole.stop()
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}
