package storage

import (
	"bytes"
	"cmp"
	"slices"
	"sync"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// BlockRows is the number of consecutive sequence numbers that form a block. A row is the offset of
// a sequence number in its block.
const BlockRows = 1 << rowBits

const (
	rowBits = 12
	// maxChanges is the number of changes that a block remembers. Reading more entities individually
	// would take about as long as a scan of the block.
	maxChanges = 512
	// logShare is the part of the cache, as a divisor, that segments leave to the lists of changes.
	logShare = 16

	tableOverhead  = 512 // memory of a segmentTable or a series, in bytes
	blockOverhead  = 32  // memory of an empty blockLog or cachedSegment, in bytes
	changeOverhead = 8   // memory of one change, in bytes
)

// A Segment is immutable data that a reader has derived from the entities of one block.
type Segment interface {
	// Size returns the memory that the segment uses, in bytes.
	Size() int
}

// segmentCache holds segments, and records which entities have changed since they were derived. See
// docs/design/queries.md#column-segments.
//
// A commit first increments statePart.started, then records its changes, and then makes them
// visible. A table reads that counter after it has been registered, so it records every commit
// that has a higher number.
type segmentCache struct {
	mu     sync.Mutex
	limit  int
	bytes  int
	clock  uint64 // incremented for each [Segments]
	tables map[tableKey]*segmentTable
	owners map[string]int // bytes by owner
}

// tableKey is the prefix that the keys of a collection's entities share.
type tableKey [13]byte

// segmentTable holds the segments of one collection.
type segmentTable struct {
	key    tableKey
	owner  string
	blocks []blockLog
	tail   uint64 // floor of the blocks that follow
	series map[string]*series
	bytes  int
	used   uint64 // value of segmentCache.clock at the last use
}

// blockLog lists the changes of a block.
type blockLog struct {
	floor   uint64   // number of the commit after which the list is complete
	changes []uint64 // commit number << rowBits | row, in the order of the commits
}

// series holds the segments that have the same name, by block.
type series struct {
	segments []cachedSegment
	bytes    int
	used     uint64
}

type cachedSegment struct {
	Segment
	commits uint64 // of the view from which the segment was derived
}

func newSegmentCache(limit int64) *segmentCache {
	return &segmentCache{limit: int(limit), tables: map[tableKey]*segmentTable{}, owners: map[string]int{}}
}

// record notes the changes of a commit.
func (c *segmentCache) record(b *Batch, commit uint64) {
	for _, r := range b.ranges {
		c.dropRange(r[0], r[1])
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.tables) == 0 {
		return
	}
	for i := range b.ops {
		key := b.keyOf(&b.ops[i])
		_, seq, isEntity := keys.DecodeEntity(key)
		if !isEntity {
			continue
		}
		if t := c.tables[tableKey(key)]; t != nil {
			c.recordChange(t, seq, commit)
		}
	}
}

func (c *segmentCache) recordChange(t *segmentTable, seq entity.Seq, commit uint64) {
	if seq/BlockRows >= entity.Seq(len(t.blocks)) {
		t.tail = commit
		return
	}
	log := &t.blocks[seq/BlockRows]
	before := cap(log.changes)
	if len(log.changes) == maxChanges {
		log.floor = max(log.floor, log.changes[maxChanges/4]>>rowBits)
		log.changes = slices.Delete(log.changes, 0, maxChanges/4)
	}
	log.changes = append(log.changes, commit<<rowBits|uint64(seq%BlockRows))
	if c.bytes > c.limit {
		*log = blockLog{floor: commit}
	}
	c.charge(t, changeOverhead*(cap(log.changes)-before))
}

// dropRange drops the tables that can have entities in [lower, upper).
func (c *segmentCache) dropRange(lower, upper []byte) {
	if keys.SameKind(lower, upper) && keys.KindOf(lower) != keys.KindEntity {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, t := range c.tables {
		startsBefore := bytes.Compare(lower[:min(len(lower), len(key))], key[:]) <= 0
		if startsBefore && bytes.Compare(key[:], upper) < 0 {
			c.drop(t)
		}
	}
}

func (c *segmentCache) charge(t *segmentTable, bytes int) {
	t.bytes += bytes
	c.bytes += bytes
	c.owners[t.owner] += bytes
	if c.owners[t.owner] == 0 {
		delete(c.owners, t.owner)
	}
}

func (c *segmentCache) drop(t *segmentTable) {
	c.charge(t, -t.bytes)
	delete(c.tables, t.key)
	t.blocks = nil
	t.series = nil
}

// makeRoom evicts data until the cache can hold more bytes of an owner, and reports whether it has
// succeeded. It evicts from the owner that would have the most. That owner's data is kept if it has
// been used since the given time, so that a scan of too many segments does not evict its own.
func (c *segmentCache) makeRoom(owner string, bytes int, since uint64) bool {
	for c.bytes+bytes > c.limit-c.limit/logShare {
		largest := owner
		most := c.owners[owner] + bytes
		for other, size := range c.owners {
			if size > most {
				largest, most = other, size
			}
		}
		before := since
		if largest != owner {
			before = c.clock + 1
		}
		if !c.evictOldest(largest, before) {
			return false
		}
	}
	return true
}

// evictOldest evicts the least recently used series or empty table of an owner. It returns false if
// none was last used before the given time.
func (c *segmentCache) evictOldest(owner string, before uint64) bool {
	var oldest *segmentTable
	var oldestName string
	for _, t := range c.tables {
		if t.owner != owner {
			continue
		}
		if len(t.series) == 0 && t.used < before {
			oldest, before = t, t.used
		}
		for name, s := range t.series {
			if s.used < before {
				oldest = t
				oldestName = name
				before = s.used
			}
		}
	}
	switch {
	case oldest == nil:
		return false
	case len(oldest.series) == 0:
		c.drop(oldest)
	default:
		c.charge(oldest, -oldest.series[oldestName].bytes)
		delete(oldest.series, oldestName)
	}
	return true
}

// SegmentBytes returns the memory that the cache of segments uses.
func (s *State) SegmentBytes() int {
	s.segments.mu.Lock()
	defer s.segments.mu.Unlock()
	return s.segments.bytes
}

// Segments gives one view access to the cached segments of a collection.
type Segments struct {
	cache   *segmentCache
	table   *segmentTable
	commits uint64
	opened  uint64 // value of segmentCache.clock
}

// Segments returns the cached segments of the first blocks of a collection, or nil if the cache has
// no room for the collection. The cache divides its memory equally among the owners that need it.
func (v *View) Segments(owner string, app entity.AppID, id entity.StorageID, blocks int) *Segments {
	prefix, _ := keys.EntityRange(v.partition, app, id)
	c := v.state.segments
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clock++
	t := c.tables[tableKey(prefix)]
	if t == nil {
		t = &segmentTable{key: tableKey(prefix), owner: owner, tail: v.part.started.Load(), series: map[string]*series{}}
		c.tables[t.key] = t
		c.charge(t, tableOverhead)
	}
	t.used = c.clock
	added := max(0, blocks-len(t.blocks))
	if added > 0 && !c.makeRoom(t.owner, blockOverhead*added, c.clock) {
		if len(t.blocks) == 0 {
			c.drop(t)
		}
		return nil
	}
	t.blocks = append(t.blocks, slices.Repeat([]blockLog{{floor: t.tail}}, added)...)
	c.charge(t, blockOverhead*added)
	return &Segments{cache: c, table: t, commits: v.snapshot.commits, opened: c.clock}
}

// Get returns a segment of a block, or nil if there is none. It appends to changed the rows in
// which the segment can differ from the view. They are in any order, and can be repeated.
func (s *Segments) Get(block int, name string, changed []uint16) (Segment, []uint16) {
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()
	found := s.table.series[name]
	if found == nil {
		return nil, changed
	}
	found.used = s.cache.clock
	if block >= len(found.segments) {
		return nil, changed
	}
	cached := found.segments[block]
	log := &s.table.blocks[block]
	common := min(cached.commits, s.commits)
	if cached.Segment == nil || common < log.floor {
		return nil, changed
	}
	first, _ := slices.BinarySearchFunc(log.changes, common+1, func(change, commit uint64) int {
		return cmp.Compare(change>>rowBits, commit)
	})
	for _, change := range log.changes[first:] {
		changed = append(changed, uint16(change%BlockRows))
	}
	return cached.Segment, changed
}

// Put caches a segment that equals the view, unless the cache has a newer one. It returns false if
// the cache has no room.
func (s *Segments) Put(block int, name string, segment Segment) bool {
	c := s.cache
	t := s.table
	c.mu.Lock()
	defer c.mu.Unlock()
	if block >= len(t.blocks) { // The table has been dropped.
		return false
	}
	t.used = c.clock
	into := cmp.Or(t.series[name], &series{})
	into.used = c.clock
	added := max(0, block+1-len(into.segments))
	growth := segment.Size() + blockOverhead*added
	switch {
	case into.bytes == 0:
		growth += tableOverhead + len(name)
	case added > 0 || into.segments[block].Segment == nil:
	case into.segments[block].commits > s.commits:
		return true
	default:
		growth -= into.segments[block].Size()
	}
	if growth > 0 && !c.makeRoom(t.owner, growth, s.opened) {
		return false
	}
	into.segments = append(into.segments, make([]cachedSegment, added)...)
	into.segments[block] = cachedSegment{segment, s.commits}
	into.bytes += growth
	t.series[name] = into
	c.charge(t, growth)
	return true
}
