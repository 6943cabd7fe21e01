package storage

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// maxRangeDeletions is the maximum number of range deletions in a memtable, unless they all belong
// to one batch.
const maxRangeDeletions = 256

// rangeDeletions limits the number of range deletions in each memtable of the state DB. Pebble
// splits them into fragments that each list all deletions that cover them, so overlapping ranges
// need quadratic memory. It rebuilds the fragments after each new deletion, while all readers wait.
// A flush discards the redundant entries.
type rangeDeletions struct {
	mu      sync.Mutex
	count   int             // upper bound on the number of range deletions in the current memtable
	flushed <-chan struct{} // closed when the most recently started flush completes; nil before the first flush
}

// commit commits a Pebble batch that contains n disjoint range deletions. If they would exceed the
// limit, it first starts a flush, which replaces the memtable immediately.
func (s *State) commit(batch batchHandle, n int) error {
	if n == 0 {
		return pebbleBatch(batch).Commit(pebble.NoSync)
	}
	r := &s.rangeDeletions
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.count > 0 && r.count+n > maxRangeDeletions {
		if r.flushed != nil { // Wait here, because Pebble would stall all writes while it waits.
			done := s.pacer.expedite()
			<-r.flushed
			done()
		}
		flushed, err := pebbleDB(s.db).AsyncFlush()
		if err != nil {
			return err
		}
		r.count, r.flushed = 0, flushed
	}
	r.count += n
	return pebbleBatch(batch).Commit(pebble.NoSync)
}

// disjointRanges returns the union of the batch's range deletions. It is equivalent to them,
// because they all precede the batch's other operations.
func (b *Batch) disjointRanges() []keyRange {
	list := make([]keyRange, len(b.ranges))
	for i, r := range b.ranges {
		list[i] = keyRange{lower: r[0], upper: r[1]}
	}
	return mergeRanges(list)
}
