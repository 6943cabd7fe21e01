package storage

import (
	"sync"
)

const (
	// minBulkSize is the minimum size, in bytes, of a value that is treated as bulk data. Blob
	// chunks are at least this large in both the state DB and the log; typical entities are
	// smaller.
	minBulkSize = 48 << 10
	// bulkDivisor limits the memory used by large values: a memtable is flushed once they occupy
	// 1/bulkDivisor of it.
	bulkDivisor = 8
)

// bulk triggers early memtable flushes while large values are being written. Keeping small values
// in the memtable pays off, because they are often overwritten or deleted before a flush. Large
// values are written only once, so keeping them would just waste memory.
type bulk struct {
	db    dbHandle
	pacer *pacer
	limit uint64 // size of bulk values that triggers a flush, in bytes
	mu    struct {
		sync.Mutex
		bytes   uint64          // size of the bulk values written since the last flush
		flushed <-chan struct{} // closed when the most recently started flush completes; nil before the first flush
	}
}

// recordWrite records that size bytes of bulk values were committed, and starts a flush once the
// total reaches the limit. If the previous flush is still running, recordWrite waits for it, just
// as Pebble stalls writers when its memtables are full.
func (b *bulk) recordWrite(size int) error {
	if size == 0 {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.bytes += uint64(size)
	if b.mu.bytes < b.limit { // #nosec G115 -- an in-memory size is not negative
		return nil
	}
	if b.mu.flushed != nil {
		done := b.pacer.expedite()
		<-b.mu.flushed
		done()
	}
	flushed, err := pebbleDB(b.db).AsyncFlush()
	b.mu.bytes, b.mu.flushed = 0, flushed
	return err
}

// bulkBytes returns size if a value of that size is a bulk value, and 0 otherwise.
func bulkBytes(size int) int {
	if size < minBulkSize {
		return 0
	}
	return size
}
