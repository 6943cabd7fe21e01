package storage

import (
	"math/rand/v2"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
)

// A gap is a key range that contains only deleted keys. Pebble steps over each of them until they
// are compacted, so the views of a partition share a cache of gaps and seek past them. See
// docs/design/storage.md#deleted-keys.

const (
	minCachedGap = 128     // number of steps in one move from which a gap is cached
	maxSpans     = 128     // maximum length of a spanList
	maxSpanBytes = 2 << 10 // maximum total length of a span's bounds
	maxSpanAge   = 1 << 16 // number of commits after which a span expires, because each commit checks it
	maxNewSpans  = 16      // maximum number of spans that one iterator or one split adds
	// maxSplits is the number of times that commits may split a span before it is dropped. Without
	// it, appending to a queue would fill the cache with the ranges between consecutive keys.
	maxSplits = 6
)

// span is a key range, [lower, upper), in which no key has been set after a certain commit.
type span struct {
	lower, upper string
	since        uint64 // number of that commit; see statePart.started
	splits       int
}

// spanList is an immutable list of disjoint spans in ascending order.
type spanList []span

// find returns the bounds of the sublist that overlaps [lower, upper).
func (l spanList) find(lower, upper string) (from, to int) {
	from = sort.Search(len(l), func(i int) bool { return l[i].upper > lower })
	return from, max(from, sort.Search(len(l), func(i int) bool { return l[i].lower >= upper }))
}

func (l spanList) overlapping(lower, upper string) spanList {
	from, to := l.find(lower, upper)
	return l[from:to]
}

func (l spanList) isNewerThan(commits uint64) bool {
	return slices.ContainsFunc(l, func(s span) bool { return s.since > commits })
}

// with returns a list in which s replaces the spans that it overlaps.
func (l spanList) with(s span) spanList {
	if s.lower >= s.upper || len(s.lower)+len(s.upper) > maxSpanBytes {
		return l
	}
	from, to := l.find(s.lower, s.upper)
	return evictSpans(slices.Concat(l[:from], spanList{s}, l[to:]))
}

// merge is like with, but first extends s to the spans that it overlaps.
func (l spanList) merge(s span) spanList {
	for _, o := range l.overlapping(s.lower, s.upper) {
		s.lower = min(s.lower, o.lower)
		s.upper = max(s.upper, o.upper)
	}
	return l.with(s)
}

// evictSpans removes random spans from a new list until it is within its limit.
func evictSpans(l spanList) spanList {
	for len(l) > maxSpans {
		i := rand.N(len(l)) // #nosec G404 -- only affects performance
		l = slices.Delete(l, i, i+1)
	}
	return l
}

// without returns a list whose spans exclude the keys that a sorted batch sets in the given commit.
// It also drops expired spans.
func (l spanList) without(b *Batch, commit uint64) spanList {
	var result spanList // nil until a span changes
	for i, s := range l {
		set := b.setKeysIn(s)
		expired := commit > s.since+maxSpanAge
		switch {
		case len(set) > 0 || expired:
			if result == nil {
				result = append(make(spanList, 0, len(l)+1), l[:i]...)
			}
			if !expired && s.splits < maxSplits {
				result = s.appendParts(result, set)
			}
		case result != nil:
			result = append(result, s)
		}
	}
	if result == nil {
		return l
	}
	return evictSpans(result)
}

// appendParts appends the parts of s that remain when the given sorted keys are removed. It omits
// the parts between the keys if there would be many.
func (s span) appendParts(dst spanList, set [][]byte) spanList {
	add := func(lower, upper string) {
		if lower < upper && len(lower)+len(upper) <= maxSpanBytes {
			dst = append(dst, span{lower, upper, s.since, s.splits + 1})
		}
	}
	add(s.lower, string(set[0]))
	if len(set) <= maxNewSpans>>s.splits {
		for i, key := range set[1:] {
			add(string(set[i])+"\x00", string(key))
		}
	}
	add(string(set[len(set)-1])+"\x00", s.upper)
	return dst
}

// setKeysIn returns the keys that the sorted batch sets or merges in s.
func (b *Batch) setKeysIn(s span) (set [][]byte) {
	key := func(i int) []byte { return b.keyOf(&b.ops[b.order[i]]) }
	i := sort.Search(len(b.order), func(i int) bool { return string(key(i)) >= s.lower })
	for ; i < len(b.order) && string(key(i)) < s.upper; i++ {
		if !b.ops[b.order[i]].deleted {
			set = append(set, key(i))
		}
	}
	return set
}

// gapTable is one version of a [gapCache]. It is valid for a snapshot that was taken before the
// table was loaded, except for the spans that are newer than the snapshot.
type gapTable struct {
	gaps spanList // ranges that have been empty since their commit
	// watched holds ranges that may contain gaps. A reader of an old snapshot can add a gap only
	// within them, because it cannot know which other keys have been set in the meantime.
	watched spanList
}

// gapCache holds the known gaps of a partition. It is safe for concurrent use. A writer must update
// it after incrementing statePart.started, and before its changes become visible.
type gapCache struct {
	mu    sync.Mutex   // serializes updates
	table atomic.Value // holds a *gapTable; nil if both lists are empty
}

func (c *gapCache) load() gapTable {
	if t, _ := c.table.Load().(*gapTable); t != nil {
		return *t
	}
	return gapTable{}
}

func (c *gapCache) update(change func(gapTable) gapTable) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := change(c.load()); len(t.gaps)+len(t.watched) > 0 {
		c.table.Store(&gapTable{t.gaps, t.watched})
	} else {
		c.table.Store((*gapTable)(nil))
	}
}

// recordGap records that [lower, upper) is empty in a snapshot that includes the given commit.
func (part *statePart) recordGap(lower, upper string, commits uint64) {
	part.gaps.update(func(t gapTable) gapTable {
		found := span{lower: lower, upper: upper, since: part.started.Load()}
		if found.since == commits {
			return gapTable{t.gaps.merge(found), t.watched}
		}
		watched := t.watched.overlapping(lower, upper)
		if watched.isNewerThan(commits) {
			return t // Watching the range again would keep concurrent readers from ever confirming it.
		}
		for _, w := range watched {
			t.gaps = t.gaps.merge(span{lower: max(lower, w.lower), upper: min(upper, w.upper), since: found.since})
		}
		return gapTable{t.gaps, t.watched.with(found)}
	})
}

// loadGaps selects the known gaps within new bounds of the iterator.
func (i *Iterator) loadGaps(lower, upper []byte) {
	i.lower = lower
	i.upper = upper
	i.skipper = nil
	t, _ := i.part.gaps.table.Load().(*gapTable)
	if t == nil || lower == nil || upper == nil {
		return
	}
	from, to := string(lower), string(upper)
	gaps := t.gaps.overlapping(from, to)
	if len(gaps)+len(t.watched.overlapping(from, to)) == 0 {
		return
	}
	if gaps.isNewerThan(i.snapshot.commits) {
		gaps = i.snapshot.gaps.overlapping(from, to)
	}
	i.skipper = &gapSkipper{iter: i.iter, part: i.part, recorded: &i.recorded, commits: i.snapshot.commits, gaps: gaps, lower: slices.Clone(lower), upper: slices.Clone(upper)}
}

// watchGaps makes later iterators search the current range for gaps if most of its keys were
// deleted. Other scans therefore do not pay for measuring each move.
func (i *Iterator) watchGaps() {
	total := i.Skipped()
	skipped, moves := total-i.earlierSkips, int(i.moves-i.earlierMoves) // #nosec G115 -- a number of steps cannot overflow
	i.earlierSkips, i.earlierMoves = total, i.moves
	if i.skipper == nil && skipped >= max(minCachedGap, 4*moves) && i.recorded < maxNewSpans {
		i.recorded++
		i.part.gaps.update(func(t gapTable) gapTable {
			return gapTable{t.gaps, t.watched.with(span{lower: string(i.lower), upper: string(i.upper), since: i.part.started.Load()})}
		})
	}
}

// positioner has the methods that move an iterator.
type positioner interface {
	SeekGE(key []byte) bool
	SeekLT(key []byte) bool
	First() bool
	Last() bool
	Next() bool
	Prev() bool
}

func (i *Iterator) positioner() positioner {
	if i.skipper != nil {
		return i.skipper
	}
	return i.iter
}

// gapSkipper moves a Pebble iterator past known gaps, and records the gaps that it finds.
type gapSkipper struct {
	iter         iteratorHandle
	part         *statePart
	recorded     *int   // points to Iterator.recorded
	commits      uint64 // commit count of the iterator's snapshot
	gaps         spanList
	lower, upper []byte // bounds of the iterator
	start, limit []byte // buffers for the key at which a move starts, and the next gap's bound
}

// First implements [positioner].
func (g *gapSkipper) First() bool { return g.SeekGE(g.lower) }

// Last implements [positioner].
func (g *gapSkipper) Last() bool { return g.SeekLT(g.upper) }

// SeekGE implements [positioner].
func (g *gapSkipper) SeekGE(key []byte) bool {
	g.start = append(g.start[:0], key...)
	return g.forward(false)
}

// SeekLT implements [positioner].
func (g *gapSkipper) SeekLT(key []byte) bool {
	g.start = append(g.start[:0], key...)
	return g.backward(false)
}

// Next implements [positioner].
func (g *gapSkipper) Next() bool {
	if !pebbleIterator(g.iter).Valid() {
		return g.iter.Next()
	}
	g.start = append(append(g.start[:0], g.iter.Key()...), 0)
	return g.forward(true)
}

// Prev implements [positioner].
func (g *gapSkipper) Prev() bool {
	if !pebbleIterator(g.iter).Valid() {
		return g.iter.Prev()
	}
	g.start = append(g.start[:0], g.iter.Key()...)
	return g.backward(true)
}

// forward moves to the first key at or after g.start. isAdjacent specifies that the iterator is at
// the preceding key. Pebble pauses at each gap, and a seek then continues behind it.
func (g *gapSkipper) forward(isAdjacent bool) bool {
	it := pebbleIterator(g.iter)
	before := skippedKeys(g.iter)
	n := sort.Search(len(g.gaps), func(i int) bool { return g.gaps[i].upper > string(g.start) })
	from := g.start
	jumps := 0
	state := pebble.IterAtLimit
	for ; state == pebble.IterAtLimit; n++ {
		var limit []byte
		if n < len(g.gaps) {
			if g.gaps[n].since > g.commits {
				continue
			}
			g.limit = append(g.limit[:0], g.gaps[n].lower...)
			limit = g.limit
		}
		switch {
		case limit != nil && string(limit) <= string(from):
		case isAdjacent && jumps == 0:
			state = it.NextWithLimit(limit)
		default:
			state = it.SeekGEWithLimit(from, limit)
		}
		if state == pebble.IterAtLimit {
			from = []byte(g.gaps[n].upper)
			jumps++
		}
	}
	end := g.upper
	if state == pebble.IterValid {
		end = it.Key()
	}
	g.record(g.start, end, skippedKeys(g.iter)-before, jumps)
	return state == pebble.IterValid
}

// backward is like forward, but moves to the last key before g.start.
func (g *gapSkipper) backward(isAdjacent bool) bool {
	it := pebbleIterator(g.iter)
	before := skippedKeys(g.iter)
	n := sort.Search(len(g.gaps), func(i int) bool { return g.gaps[i].lower >= string(g.start) }) - 1
	from := g.start
	jumps := 0
	state := pebble.IterAtLimit
	for ; state == pebble.IterAtLimit; n-- {
		var limit []byte
		if n >= 0 {
			if g.gaps[n].since > g.commits {
				continue
			}
			g.limit = append(g.limit[:0], g.gaps[n].upper...)
			limit = g.limit
		}
		switch {
		case limit != nil && string(limit) >= string(from):
		case isAdjacent && jumps == 0:
			state = it.PrevWithLimit(limit)
		default:
			state = it.SeekLTWithLimit(from, limit)
		}
		if state == pebble.IterAtLimit {
			from = []byte(g.gaps[n].lower)
			jumps++
		}
	}
	end := g.lower
	if state == pebble.IterValid {
		g.limit = append(append(g.limit[:0], it.Key()...), 0)
		end = g.limit
	}
	g.record(end, g.start, skippedKeys(g.iter)-before, jumps)
	return state == pebble.IterValid
}

// record caches the empty range that a move has crossed, if crossing it was expensive.
func (g *gapSkipper) record(lower, upper []byte, skipped, jumps int) {
	wasCheap := skipped < minCachedGap && jumps < 2
	if wasCheap || g.iter.Error() != nil || *g.recorded >= maxNewSpans {
		return
	}
	if from, to := max(string(lower), string(g.lower)), min(string(upper), string(g.upper)); from < to {
		*g.recorded++
		g.part.recordGap(from, to, g.commits)
	}
}
