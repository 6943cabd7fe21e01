package storage

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// Metrics holds summary statistics of both databases, for status pages and benchmarks.
type Metrics struct {
	CacheBytes     int64  // current size of the block cache
	CacheHits      int64  // block cache hits since the store was opened
	CacheMisses    int64  // block cache misses since the store was opened
	SegmentBytes   int    // current size of the cache of segments
	MemtableBytes  uint64 // current size of all memtables
	DiskBytes      uint64 // disk usage of all tables and write-ahead logs
	StateDiskBytes uint64 // part of DiskBytes used by the state DB
	Compactions    int64  // compactions completed since the store was opened
	Flushes        int64  // flushes completed since the store was opened
	ReadAmp        int    // read amplification: the number of tables that a state DB read may have to search
	L0Files        int64  // number of level 0 files in the state DB; grows when compaction falls behind
	WrittenBytes   uint64 // bytes written by flushes and compactions of the state DB
}

// Metrics returns the current statistics of the store.
func (s *Store) Metrics() Metrics {
	state := pebbleDB(s.state.db).Metrics()
	log := pebbleDB(s.logDB.db).Metrics()
	return Metrics{
		CacheBytes:     state.BlockCache.Size, // Both databases share one block cache, so this is the total for both.
		CacheHits:      state.BlockCache.Hits,
		CacheMisses:    state.BlockCache.Misses,
		SegmentBytes:   s.state.SegmentBytes(),
		MemtableBytes:  state.MemTable.Size + log.MemTable.Size,
		DiskBytes:      diskUsage(state) + diskUsage(log),
		StateDiskBytes: diskUsage(state),
		ReadAmp:        state.ReadAmp(),
		Compactions:    state.Compact.Count + log.Compact.Count,
		Flushes:        state.Flush.Count + log.Flush.Count,
		L0Files:        state.Levels[0].TablesCount,
		WrittenBytes:   written(state),
	}
}

// diskUsage returns the disk space that a database occupies, in bytes. Pebble 2.1.7 omits the blob
// files that exist at startup from BlobFiles.Local.LiveSize, but subtracts them when they are
// deleted, so that term of m.DiskSpaceUsage is too low or has wrapped around. All files are local.
func diskUsage(m *pebble.Metrics) uint64 {
	return m.DiskSpaceUsage() - m.BlobFiles.Local.LiveSize + m.BlobFiles.LiveSize
}

// written returns the bytes written by flushes and compactions. It does not use m.Total, which adds
// the bytes of all commits, or BlobBytesFlushed, which Pebble also counts in BlobBytesCompacted.
func written(m *pebble.Metrics) (sum uint64) {
	for i := range m.Levels {
		l := &m.Levels[i]
		sum += l.TableBytesFlushed + l.TableBytesCompacted + l.BlobBytesCompacted
	}
	return sum
}

// FreeBytes returns the disk space available to this process on the data directory's file system.
func (s *Store) FreeBytes() (uint64, error) {
	usage, err := s.fs.GetDiskUsage(s.cfg.Dir)
	if err != nil {
		return 0, fmt.Errorf("get free space of %s: %w", s.cfg.Dir, err)
	}
	return usage.AvailBytes, nil
}
