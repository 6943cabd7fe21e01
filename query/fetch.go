package query

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	initialFetchBatch = 16  // number of entities fetched in the first batch, before their average size is known
	maxFetchBatch     = 256 // maximum number of entities fetched in one batch
	// prefetchBytes limits the total size of the entities that are fetched speculatively, without
	// knowing whether they fit in the page.
	prefetchBytes = 512 << 10
	// maxAdjacentGap is the largest difference between the sequence numbers of two entities that
	// count as stored close together.
	maxAdjacentGap = 16
)

// storageOf returns the storage of a collection. It fails the search if that cannot be read.
func (s *search) storageOf(c entity.CollectionID) entity.StorageID {
	if s.storage.Collection() != c {
		id, err := s.view.StorageOf(s.req.App, c)
		s.storage = id
		s.fail(err)
	}
	return s.storage
}

// get reads an entity without checking the read rule; the viewer must already be known to have
// access. The entity's JSON remains valid after the call and is shared with other readers.
func (s *search) get(end entity.End) (e entity.Entity, found bool) {
	e, found = s.getUncharged(end)
	return e, found && !s.fail(s.meter.read(len(e.JSON)))
}

// getReadable is like [search.get], but also evaluates the read rule. It reports a hidden entity as
// not found.
func (s *search) getReadable(end entity.End) (e entity.Entity, found bool) {
	if s.excluded(end) {
		return e, false
	}
	e, found = s.getUncharged(end)
	found = found && s.admit(end.Collection, &e)
	return e, found
}

func (s *search) getUncharged(end entity.End) (e entity.Entity, found bool) {
	if s.fail(s.meter.add(1)) {
		return e, false
	}
	s.key = keys.AppendEntity(s.key[:0], s.view.Partition(), s.req.App, s.storageOf(end.Collection), end.Seq)
	raw, found, err := s.view.Shared(s.key)
	if s.fail(err) || !found {
		return e, false
	}
	return s.decodeUncharged(raw, end.Seq)
}

// decode decodes an entity record and records the cost of reading it. The entity aliases raw.
func (s *search) decode(raw []byte, seq entity.Seq) (entity.Entity, bool) {
	if s.fail(s.meter.read(len(raw))) {
		return entity.Entity{}, false
	}
	return s.decodeUncharged(raw, seq)
}

func (s *search) decodeUncharged(raw []byte, seq entity.Seq) (entity.Entity, bool) {
	e, err := entity.DecodeRecord(raw)
	if err == nil && e.Seq != seq {
		err = fault.New(fault.Corrupt, "entity %s is stored under sequence number %d, but its record has sequence number %d", e.ID, seq, e.Seq)
	}
	return e, !s.fail(err)
}

// emitItems fetches the entities identified by items and adds them to the page, in order. Every
// entity must exist, because the items were read from the same storage view.
func (s *search) emitItems(items []item) {
	if s.order.signs != nil {
		s.shortlist = items
		return
	}
	skip := min(max(s.offset-s.skipped, 0), len(items))
	s.skipped += skip
	items = items[skip:]
	for ; len(items) > 0 && s.isMerging(); items = items[1:] {
		row, ok := s.row(&items[0], nil)
		if !ok || !s.mergeBefore(&row) || !s.addRow(row) {
			return
		}
	}
	size := initialFetchBatch
	s.rows = slices.Grow(s.rows, min(len(items), max(s.remaining(), 0)))
	for len(items) > 0 && s.err == nil {
		n := min(size, len(items))
		if !s.emitBatch(items[:n]) {
			return
		}
		items = items[n:]
		average := s.bytes/len(s.rows) + 1
		size = min(max((s.cfg.PageBytes-s.bytes)/average, 1), maxFetchBatch)
	}
}

// emitBatch fetches the entities that the items refer to and adds them to the page. It returns
// false if the page is full or the search has failed. It prefetches up to prefetchBytes of entities
// in storage order, which is faster, and fetches the remaining entities on demand.
func (s *search) emitBatch(items []item) bool {
	offset, n := len(s.rows), min(len(items), max(s.remaining(), 0))
	s.rows = slices.Grow(s.rows, n)
	fetched := s.rows[offset : offset+n] // Fetch directly into the page's backing array.
	order := make([]int, len(fetched))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return cmp.Compare(items[b].end.Seq, items[a].end.Seq) })
	clear(fetched)
	adjacent := s.scanAdjacent(items[:n], order)
	if adjacent != nil {
		defer func() { s.fail(adjacent.close()) }()
	}
	bytes := 0
	for _, i := range order {
		if bytes >= prefetchBytes {
			break
		}
		row, ok := s.row(&items[i], adjacent)
		bytes += len(row.Entity.JSON)
		if !ok || s.fail(s.meter.holdRows(min(bytes, prefetchBytes))) {
			return false
		}
		fetched[i] = row
	}
	for i := range fetched {
		if fetched[i].Entity.JSON == nil && !s.full() {
			var ok bool
			if fetched[i], ok = s.row(&items[i], nil); !ok {
				return false
			}
		}
		if s.full() || !s.reserveRow(len(fetched[i].Entity.JSON)) {
			clear(fetched[i:]) // Clear unused rows so that their entities can be garbage collected.
			break
		}
		s.rows = s.rows[:offset+i+1]
		s.bytes += len(fetched[i].Entity.JSON)
	}
	return !s.full() && s.err == nil
}

// scanAdjacent returns an iterator over the items' entities if most are stored close to another
// one, as they are when the sort order follows the order of creation. Otherwise, it returns nil,
// because individual lookups can use the row cache and the Bloom filters. The argument order lists
// the positions in items from the newest to the oldest entity.
func (s *search) scanAdjacent(items []item, order []int) *scan {
	if len(items) < initialFetchBatch {
		return nil
	}
	c := items[0].end.Collection
	oldest := items[order[len(order)-1]].end.Seq
	newest := items[order[0]].end.Seq
	jumps, previous := 0, newest
	for _, i := range order {
		if items[i].end.Collection != c {
			return nil
		}
		if previous-items[i].end.Seq > maxAdjacentGap {
			jumps++
		}
		previous = items[i].end.Seq
	}
	if jumps > len(items)/2 {
		return nil
	}
	storageID := s.storageOf(c)
	first := keys.AppendEntity(nil, s.view.Partition(), s.req.App, storageID, newest)
	last := keys.AppendEntity(nil, s.view.Partition(), s.req.App, storageID, oldest)
	return s.scan(first, keys.Successor(last))
}

// getFrom is like [search.get], but reads through the given iterator unless it is nil. It
// returns the pending version of an entity that has one.
func (s *search) getFrom(entities *scan, end entity.End) (e entity.Entity, found bool) {
	if pending := s.req.Pending.Find(end.Seq); pending != nil {
		return *pending, true
	}
	if entities == nil {
		return s.get(end)
	}
	s.key = keys.AppendEntity(s.key[:0], s.view.Partition(), s.req.App, s.storageOf(end.Collection), end.Seq)
	// A step is cheaper than a seek, unless it passes many old versions of an entity.
	if entities.seq == end.Seq+1 && entities.skipped == 0 {
		found = entities.next()
	} else {
		found = entities.seek(s.key)
	}
	entities.seq = end.Seq
	if !found || string(entities.key()) != string(s.key) {
		return e, false
	}
	e, found = s.decode(entities.value(), end.Seq)
	if found {
		e.JSON = s.arena.clone(e.JSON)
	}
	return e, found
}

// row fetches the entity identified by an item and returns it as a result row. The iterator may be
// nil; see [search.getFrom].
func (s *search) row(it *item, entities *scan) (Row, bool) {
	e, ok := s.getFrom(entities, it.end)
	if !ok {
		s.fail(fault.New(fault.Corrupt, "entity %d of collection %d is missing", it.end.Seq, it.end.Collection))
		return Row{}, false
	}
	row := Row{Collection: it.end.Collection, Entity: e, Distance: NoDistance, Eseq: it.eseq}
	if s.order.circle != nil || s.order.near != nil {
		l := s.matcher(it.end.Collection)
		if l == nil {
			return row, false
		}
		if s.fail(l.read(&e)) {
			return row, false
		}
		row.Distance = l.distance
	}
	return row, true
}

// fetch reads an entity that is known to exist, for example because it was found in an index. The
// result is valid until the next call. fetch is fastest when the entities of one collection are
// read in key order.
func (s *search) fetch(end entity.End) (e entity.Entity, ok bool) {
	if !s.seekEntity(end) {
		return e, false
	}
	return s.decode(s.entities.value(), end.Seq)
}

// fetchReadable is like [search.fetch], but also returns false for a hidden entity.
func (s *search) fetchReadable(end entity.End) (e entity.Entity, ok bool) {
	if !s.seekEntity(end) {
		return e, false
	}
	e, ok = s.decodeUncharged(s.entities.value(), end.Seq)
	ok = ok && s.admit(end.Collection, &e)
	return e, ok
}

// seekEntity positions s.entities at an entity. It fails the search with a Corrupt error if the
// entity does not exist.
func (s *search) seekEntity(end entity.End) bool {
	if s.entities == nil {
		s.entities = s.scan(keys.EntityRange(s.view.Partition(), s.req.App, s.storageOf(end.Collection)))
	}
	s.key = keys.AppendEntity(s.key[:0], s.view.Partition(), s.req.App, s.storageOf(end.Collection), end.Seq)
	if !s.entities.seek(s.key) || string(s.entities.key()) != string(s.key) {
		s.fail(fault.New(fault.Corrupt, "partition %d: index of collection %d in application %d refers to missing entity %d",
			s.view.Partition(), end.Collection, s.req.App, end.Seq))
		return false
	}
	return true
}
