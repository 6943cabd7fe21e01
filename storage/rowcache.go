package storage

import (
	"bytes"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// rowShards is the number of independently locked shards in the row cache.
const rowShards = 16

// maxRow is the maximum combined size of a cached key and value, in bytes.
const maxRow = 8 << 10

// rowOverhead is the approximate size of a cache entry in bytes, excluding its key and value.
const rowOverhead = 96

// admissionRatio controls admission to a full row cache: a miss adds its row with probability
// 1/admissionRatio. A frequently read row is therefore admitted quickly, while a one-time scan
// displaces few rows.
const admissionRatio = 4

// rowCache caches the latest committed values of individual keys, so that frequent reads avoid a
// Pebble lookup.
//
// The cache is never stale. A commit first increments statePart.started, then evicts the rows that
// it changes, then makes its changes visible, and finally increments statePart.commits. Using these
// counters, a view reads or fills the cache only if no commit was in progress when its snapshot was
// taken and none has started since. The snapshot and the cache then both reflect the latest
// committed state.
type rowCache struct {
	seed   maphash.Seed
	max    int // capacity of each shard, in bytes
	shards [rowShards]rowShard
}

type rowShard struct {
	mu    sync.RWMutex
	rows  map[uint64]row // keyed by hash of the row key; a hash collision evicts the existing row
	bytes int
}

// row is the cached value of a key, or a record that the key does not exist. The key and value
// share one allocation, because memory latency dominates the cost of reading a row. Rows are
// immutable and shared between readers.
type row struct {
	data   []byte // the key followed by the value
	keyLen int32
	absent bool
}

func (r row) key() []byte   { return r.data[:r.keyLen] }
func (r row) value() []byte { return r.data[r.keyLen:len(r.data):len(r.data)] }
func (r row) size() int     { return len(r.data) + rowOverhead }

func newRowCache(size int64) *rowCache {
	c := &rowCache{seed: maphash.MakeSeed(), max: int(size / rowShards)}
	for i := range c.shards {
		c.shards[i].rows = make(map[uint64]row)
	}
	return c
}

// isCacheable reports whether key is eligible for the row cache. The cache holds entities, their
// UUID and unique index entries, the collection metadata that every query reads, and the records
// that mark users as anonymous. It also holds some ranges; see [cachedPrefix].
func isCacheable(key []byte) bool {
	if !isApplicationKey(key) {
		return false
	}
	switch keys.KindOf(key) {
	case keys.KindEntity, keys.KindUUID, keys.KindUnique, keys.KindCollection, keys.KindProperty, keys.KindSettings:
		return true
	}
	return hasPrefixInApp(key, allAnonymous)
}

// isAbsenceCacheable reports whether the row cache may also record that key does not exist. This is
// true for collection settings and the records of anonymous users, which are usually absent.
func isAbsenceCacheable(key []byte) bool {
	return isApplicationKey(key) && (keys.KindOf(key) == keys.KindSettings || hasPrefixInApp(key, allAnonymous))
}

// isApplicationKey reports whether key belongs to an application rather than to the partition's
// metadata.
func isApplicationKey(key []byte) bool {
	app, ok := keys.AppOf(key)
	return ok && app != entity.NoApp
}

func (c *rowCache) locate(key []byte) (_ *rowShard, hash uint64) {
	hash = maphash.Bytes(c.seed, key)
	return &c.shards[hash%rowShards], hash
}

// get returns the cached row for key, if any.
func (c *rowCache) get(key []byte) (row, bool) {
	s, hash := c.locate(key)
	s.mu.RLock()
	r, ok := s.rows[hash]
	s.mu.RUnlock()
	return r, ok && bytes.Equal(r.key(), key)
}

// put caches a copy of key and value if the stillValid callback returns true. The callback runs
// under the shard's lock, so a commit cannot evict the key between the check and the insertion. If
// the shard is full, put either evicts other rows or skips the new row.
func (c *rowCache) put(key, value []byte, found bool, stillValid func() bool) {
	size := len(key) + len(value) + rowOverhead
	if len(key)+len(value) > maxRow || size > c.max {
		return
	}
	s, hash := c.locate(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if (s.bytes+size > c.max && rand.IntN(admissionRatio) > 0) || !stillValid() {
		return
	}
	s.drop(hash)
	for victim := range s.rows {
		if s.bytes+size <= c.max {
			break
		}
		s.drop(victim)
	}
	s.rows[hash] = row{data: slices.Concat(key, value), keyLen: int32(len(key)), absent: !found} // #nosec G115 -- at most maxRow
	s.bytes += size
}

func (s *rowShard) drop(hash uint64) {
	if r, ok := s.rows[hash]; ok {
		s.bytes -= r.size()
		delete(s.rows, hash)
	}
}

// drop evicts the row for key.
func (c *rowCache) drop(key []byte) {
	s, hash := c.locate(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop(hash)
}

// dropRange evicts all rows that hold keys in [lower, upper).
func (c *rowCache) dropRange(lower, upper []byte) {
	if prefix := cachedPrefix(lower); prefix != nil {
		lower = prefix
	}
	if keys.SameKind(lower, upper) && !isCacheable(lower) && !overlapsMemberships(lower, upper) {
		return // Most range deletions end here, and need not visit every row.
	}
	for i := range c.shards {
		s := &c.shards[i]
		s.mu.Lock()
		for hash, r := range s.rows {
			if bytes.Compare(r.key(), lower) >= 0 && bytes.Compare(r.key(), upper) < 0 {
				s.drop(hash)
			}
		}
		s.mu.Unlock()
	}
}
