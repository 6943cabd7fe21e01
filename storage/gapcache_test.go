package storage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

func queueKey(n int) []byte {
	prefix, _ := keys.EntityRange(1, entity.FirstApp, 1)
	return fmt.Appendf(bytes.Clone(prefix), "%06d", n)
}

func commitChange(t *testing.T, s *State, change func(*Batch)) {
	b := s.NewBatch(1)
	change(b)
	if err := b.Commit(); err != nil {
		t.Error(err)
	}
}

func TestPollingSkipsDeletedKeys(t *testing.T) {
	t.Parallel()
	const length, polls = 10, 5000
	for name, position := range map[string]func(int) int{
		"ascending":  func(n int) int { return n },
		"descending": func(n int) int { return 99_999 - n },
		"scattered":  func(n int) int { return n * 7919 % 100_000 },
	} {
		for _, backward := range []bool{false, true} {
			s, skipped := openSmall(t, vfs.NewMem()).State(), 0
			pinned := s.View(1) // Keep compactions from removing the deletions.
			for n := range polls {
				v := s.View(1)
				commitChange(t, s, func(b *Batch) { // As in a busy partition, no view is current.
					if b.Set(queueKey(position(n)), nil); n >= length {
						b.Delete(queueKey(position(n - length)))
					}
				})
				it, _ := v.Scan(queueKey(0), queueKey(100_000))
				first, next, found := it.First, it.Next, 0
				if backward {
					first, next = it.Last, it.Prev
				}
				for ok := first(); ok; ok = next() {
					found++
				}
				skipped += it.Skipped()
				it.Close()
				if v.Close(); found != min(n, length) {
					t.Fatalf("%s: poll %d found %d keys", name, n, found)
				}
			}
			pinned.Close()
			t.Logf("%s, backward %v: %d steps per poll", name, backward, skipped/polls)
			if skipped/polls > 2*minCachedGap {
				t.Error("polls step over too many deleted keys")
			}
		}
	}
}

func TestGapSurvivesWritesAtBothEnds(t *testing.T) {
	t.Parallel()
	s := openSmall(t, vfs.NewMem()).State()
	s.part(1).recordGap(string(queueKey(0)), string(queueKey(9)), 0)
	commitChange(t, s, func(b *Batch) { b.Set(queueKey(1), nil); b.Set(queueKey(8), nil) })
	if gaps := s.part(1).gaps.load().gaps; len(gaps) != 3 {
		t.Errorf("got gaps %v, want three", gaps)
	}
}

// TestGapsDoNotChangeResults compares random moves in old and new views with a plain iterator,
// while other readers record gaps and a writer fills them.
func TestGapsDoNotChangeResults(t *testing.T) {
	t.Parallel()
	const size = 1500
	seed := rand.Uint64()
	t.Log("seed", seed)
	rng, s := rand.New(rand.NewPCG(seed, 0)), openSmall(t, vfs.NewMem()).State()
	views, rounds := []*View{s.View(1), s.View(1), s.View(1)}, 0
	for range 1500 {
		var readers sync.WaitGroup
		for i := range views {
			own := rand.New(rand.NewPCG(seed, rng.Uint64()))
			readers.Go(func() {
				if own.IntN(1+8*i) == 0 {
					views[i].Close()
					views[i] = s.View(1)
				}
				compareMoves(t, views[i], own, size)
			})
		}
		commitChange(t, s, func(b *Batch) {
			switch at := rng.IntN(size); rng.IntN(12) {
			case 0, 1:
				for n := range rng.IntN(500) {
					b.Delete(queueKey((at + n) % size))
				}
			case 2:
				b.DeleteRange(queueKey(at), queueKey(at+200))
			}
			for range rng.IntN(4) {
				b.Set(queueKey(rng.IntN(size)), nil)
			}
		})
		if readers.Wait(); t.Failed() {
			break
		}
		rounds += min(1, len(s.part(1).gaps.load().gaps))
	}
	for _, v := range views {
		v.Close()
	}
	if rounds < 100 {
		t.Errorf("only %d rounds had cached gaps", rounds)
	}
}

func compareMoves(t *testing.T, v *View, rng *rand.Rand, size int) {
	got, _ := v.Scan(nil, nil)
	want, _ := pebbleSnapshot(v.snapshot.snap).NewIter(&pebble.IterOptions{})
	defer got.Close()
	defer want.Close()
	for n := range 16 {
		key, choices := queueKey(rng.IntN(size)), 8
		if n%8 == 0 {
			lower, upper := queueKey(rng.IntN(size/2)), queueKey(size-rng.IntN(size/2))
			got.SetBounds(lower, upper)
			want.SetBounds(lower, upper)
			choices = 4
		}
		choice := rng.IntN(choices)
		move := []func(positioner) bool{
			func(p positioner) bool { return p.SeekGE(key) }, func(p positioner) bool { return p.SeekLT(key) },
			positioner.First, positioner.Last, positioner.Next, positioner.Next, positioner.Prev, positioner.Prev,
		}[choice]
		if ok := move(got); ok != move(want) || ok && !bytes.Equal(got.Key(), want.Key()) {
			t.Errorf("move %d of kind %d returned %v at %q, want %q", n, choice, ok, got.Key(), want.Key())
			return
		}
	}
}

func TestReplacingAPartitionDropsItsGaps(t *testing.T) {
	t.Parallel()
	s := openSmall(t, vfs.NewMem()).State()
	record := func() { s.part(1).recordGap(string(queueKey(0)), string(queueKey(9)), 0) }
	record()
	if err := replacePartition(s, 1, func(pebble.KeyRange) error { record(); return pebbleDB(s.db).Set(queueKey(5), nil, pebble.NoSync) }); err != nil {
		t.Fatal(err)
	}
	record()
	v, found := s.View(1), 0
	defer v.Close()
	if v.Each(queueKey(0), queueKey(9), func(_, _ []byte) error { found++; return nil }); found != 1 {
		t.Errorf("found %d keys, want 1", found)
	}
}

func TestSnapshotIgnoresNewerGaps(t *testing.T) {
	t.Parallel()
	s := openSmall(t, vfs.NewMem()).State()
	commitChange(t, s, func(b *Batch) { b.Set(queueKey(5), nil) })
	v := s.View(1)
	defer v.Close()
	commitChange(t, s, func(b *Batch) { b.Delete(queueKey(5)) })
	part := s.part(1)
	part.recordGap(string(queueKey(0)), string(queueKey(9)), part.commits.Load())
	// A gap can be recorded between taking a snapshot and loading its gaps.
	v.snapshot.gaps = part.gaps.load().gaps
	it, _ := v.Scan(queueKey(0), queueKey(9))
	defer it.Close()
	if !it.First() || !it.Last() {
		t.Error("the view skips a key that was deleted after it was opened")
	}
}
