package storage_test

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestOverlappingRangeDeletions verifies that many small range deletions and many that cover them
// do not make a read allocate memory for every pair, however they are divided into batches. It also
// verifies that they cause few flushes.
func TestOverlappingRangeDeletions(t *testing.T) {
	const small, covering = 4000, 200
	key := func(i int) []byte { return fmt.Appendf(nil, "\x00\x00\x00\x02key %05d", i) }
	for name, tc := range map[string]struct {
		commitEvery   int
		coveringFirst bool
	}{
		"small batches":             {commitEvery: 1},
		"one batch":                 {commitEvery: small + covering},
		"large batch, then small":   {commitEvery: small},
		"small batches, then large": {commitEvery: small, coveringFirst: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := bulkStore(t)
			// Pebble starts with small memtables, which would fill up during the test.
			setChunks(t, s, entity.NewID(), 1024, 8<<10)
			if err := s.State().Flush(); err != nil {
				t.Fatal(err)
			}
			flushed := s.Metrics().Flushes
			b := s.State().NewBatch(2)
			commit := func() {
				if err := b.Commit(); err != nil {
					t.Fatal(err)
				}
				b.Reset()
			}
			deleteAll := func() {
				for range covering {
					if b.DeleteRange(key(0), key(2*small)); tc.commitEvery <= small {
						commit()
					}
				}
			}
			b.Set(key(1), []byte("deleted"))
			b.Set(key(2*small), []byte("kept"))
			commit()
			if tc.coveringFirst {
				deleteAll()
			}
			for i := range small {
				if b.DeleteRange(key(2*i), key(2*i+1)); (i+1)%tc.commitEvery == 0 {
					commit()
				}
			}
			if !tc.coveringFirst {
				deleteAll()
			}
			commit()

			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			values := valuesIn(t, b, key(0), key(2*small+1))
			runtime.ReadMemStats(&after)
			if values != "kept" {
				t.Errorf("stored values = %q, want %q", values, "kept")
			}
			if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 32<<20 {
				t.Errorf("a scan allocated %d MiB, want at most 32", allocated>>20)
			}
			if flushes := s.Metrics().Flushes - flushed; flushes > 20 {
				t.Errorf("got %d flushes, want at most 20", flushes)
			}
		})
	}
}

// valuesIn returns the concatenated values of the keys in [lower, upper).
func valuesIn(t *testing.T, b *storage.Batch, lower, upper []byte) string {
	t.Helper()
	var values []byte
	if err := b.Scan(lower, upper, func(_, value []byte) bool {
		values = append(values, value...)
		return true
	}); err != nil {
		t.Fatal(err)
	}
	return string(values)
}
