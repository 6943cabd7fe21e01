package storage_test

import (
	"encoding/binary"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// TestRowCacheIsConsistentDuringCommits reads a set of keys while each commit sets all of them to
// the next number in a sequence. A view must return the same number for every key, whether it reads
// from the row cache or from Pebble. That number must be at least the last one committed before the
// view was opened, and must never decrease between a reader's successive views.
func TestRowCacheIsConsistentDuringCommits(t *testing.T) {
	const p, app, keysPerCommit = 3, 16, 24
	commits := testscale.Pick[uint64](300, 1500)
	store := storagetest.Open(t, storagetest.NewDisk())
	key := func(n int) []byte { return keys.AppendEntity(nil, p, app, 1, entity.Seq(n+1)) }
	var acknowledged atomic.Uint64
	batch := store.State().NewBatch(p)
	commit := func(number uint64) {
		batch.Reset()
		for n := range keysPerCommit {
			batch.Set(key(n), binary.BigEndian.AppendUint64(nil, number))
		}
		if err := batch.Commit(); err != nil {
			t.Errorf("commit: %v", err)
		}
		acknowledged.Store(number)
	}
	commit(1)
	stop := make(chan struct{})
	var wg sync.WaitGroup
	for r := range 4 {
		rng := rand.New(rand.NewPCG(uint64(r), 1))
		wg.Go(func() { readNumbers(t, store, p, key, keysPerCommit, rng, &acknowledged, stop) })
	}
	for number := uint64(2); number <= commits && !t.Failed(); number++ {
		commit(number)
	}
	close(stop)
	wg.Wait()
}

func readNumbers(t *testing.T, store *storage.Store, p entity.Partition, key func(int) []byte, n int, rng *rand.Rand, acknowledged *atomic.Uint64, stop <-chan struct{}) {
	var before uint64
	for {
		select {
		case <-stop:
			return
		default:
		}
		floor := acknowledged.Load()
		view := store.State().View(p)
		var observed uint64
		for range 6 {
			value, ok, err := view.Get(nil, key(rng.IntN(n)))
			if err != nil || !ok {
				t.Errorf("get: %v %v", ok, err)
				break
			}
			number := binary.BigEndian.Uint64(value)
			if observed != 0 && number != observed {
				t.Errorf("one view returned both %d and %d", observed, number)
			}
			observed = number
		}
		if err := view.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		if observed < floor {
			t.Errorf("a view shows %d after %d was committed", observed, floor)
		}
		if observed < before {
			t.Errorf("view returned %d after an earlier view returned %d", observed, before)
		}
		if before = observed; t.Failed() {
			return
		}
	}
}

// A key deleted individually or by a range deletion must disappear immediately, while keys set in
// the same commit must be visible.
func TestRowCacheReflectsDeletes(t *testing.T) {
	const p, app = 2, 16
	store := storagetest.Open(t, storagetest.NewDisk())
	key := func(n int) []byte { return keys.AppendEntity(nil, p, app, 1, entity.Seq(n)) }
	show := func() (found [4]bool) {
		for range 2 { // The second iteration reads from the cache.
			view := store.State().View(p)
			for n := range found {
				_, ok, err := view.Get(nil, key(n))
				if err != nil {
					t.Fatal(err)
				}
				found[n] = ok
			}
			if err := view.Close(); err != nil {
				t.Fatal(err)
			}
		}
		return found
	}
	apply := func(fill func(*storage.Batch)) {
		t.Helper()
		b := store.State().NewBatch(p)
		fill(b)
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
	}
	apply(func(b *storage.Batch) {
		for n := range 4 {
			b.Set(key(n), []byte("value"))
		}
	})
	if got := show(); got != [4]bool{true, true, true, true} {
		t.Fatalf("after setting all: %v", got)
	}
	apply(func(b *storage.Batch) { b.Delete(key(2)) })
	if got := show(); got != [4]bool{true, true, false, true} {
		t.Fatalf("after deleting one: %v", got)
	}
	apply(func(b *storage.Batch) {
		lower, upper := keys.EntityRange(p, app, 1)
		b.DeleteRange(lower, upper)
		b.Set(key(1), []byte("again"))
	})
	if got := show(); got != [4]bool{false, true, false, false} {
		t.Fatalf("after deleting the range: %v", got)
	}
}

// TestCachedAbsenceIsInvalidated verifies that when the row cache has recorded a key as missing,
// writing the key invalidates that record. It uses a collection settings key, the only kind whose
// absence is cached.
func TestCachedAbsenceIsInvalidated(t *testing.T) {
	const p, app = 2, 16
	store := storagetest.Open(t, storagetest.NewDisk())
	key := keys.AppendSettings(nil, p, app, 1)
	lower, upper := keys.IndexRange(p, app, 1, keys.KindSettings)
	show := func() (value string, found bool) {
		for range 2 { // The second iteration reads from the cache.
			view := store.State().View(p)
			raw, ok, err := view.Get([]byte("before "), key)
			if err != nil {
				t.Fatal(err)
			}
			if value, found = string(raw), ok; view.Close() != nil {
				t.Fatal("failed to close the view")
			}
		}
		return value, found
	}
	for step, do := range []func(*storage.Batch){
		func(b *storage.Batch) { b.Set(keys.AppendSettings(nil, p, app, 2), []byte("other")) },
		func(b *storage.Batch) { b.Set(key, []byte("some")) },
		func(b *storage.Batch) { b.Set(key, nil) },
		func(b *storage.Batch) { b.Delete(key) },
		func(b *storage.Batch) { b.Set(key, []byte("again")) },
		func(b *storage.Batch) { b.DeleteRange(lower, upper) },
	} {
		b := store.State().NewBatch(p)
		do(b)
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		want, there := "before ", step == 1 || step == 2 || step == 4
		if step == 1 {
			want += "some"
		} else if step == 4 {
			want += "again"
		}
		if value, found := show(); value != want || found != there {
			t.Errorf("step %d: %q, %t, want %q, %t", step, value, found, want, there)
		}
	}
}
