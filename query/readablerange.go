package query

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file reads the ranges of composite indexes that prove a branch of the read rule. Such a
// range contains no hidden entity, so a plan may count, batch and retain its entries.

// isProvenBy reports whether the viewer may read every entity in a range.
func (b *branch) isProvenBy(r *indexRange) bool {
	return b.sufficient && !slices.ContainsFunc(b.terms, func(t *term) bool { return slices.Contains(r.rest, t) })
}

// isFullyIndexed reports whether every readable entity has all index entries that the query can
// use. The result does not depend on hidden entities.
func (p *planner) isFullyIndexed() bool {
	s := p.search
	if !p.catalog.settings.HasPartialEntities {
		return true
	}
	partial := p.partiallyIndexed()
	part := s.collectionState(p.catalog.collection)
	if part.rule != nil {
		partial = rankset.Intersect(partial, *s.readable(part))
	}
	for at, ok := partial.Seek(0); ok && s.err == nil; at, ok = partial.Seek(at + 1) {
		if _, readable := s.fetchReadable(p.item(at).end); readable {
			return false
		}
	}
	return s.err == nil
}

// walkReadable builds the page from composite indexes if they serve the condition and the whole
// sort order for every branch. No plan needs to compete in that case. Otherwise it returns false.
func (p *planner) walkReadable(branches []branch) bool {
	s := p.search
	if len(branches) == 0 || len(branches) > s.tune.streams || !s.order.canMergeWalks() {
		return false
	}
	// An array in a hidden entity keeps a comparison of the sort property from limiting the range. It
	// must not also select a plan that needs more memory.
	isUnserved := func(t *term) bool { return !t.limitsRangeOf(s.order.keys[0].property) }
	var walks []*orderedWalk
	for i := range branches {
		w := p.branchWalk(&branches[i])
		if w == nil || !branches[i].isProvenBy(&w.indexRange) {
			return false
		}
		if slices.ContainsFunc(w.rest, isUnserved) || w.values < len(s.order.keys) {
			return false
		}
		if i > 0 && (w.tieOrder != walks[0].tieOrder || !slices.Equal(w.rest, walks[0].rest)) {
			return false
		}
		walks = append(walks, w)
	}
	if !p.isFullyIndexed() {
		return false
	}
	walks[0].walk = startMerged(walks)
	p.readWalk(walks[0], nil, unlimited)
	for i := range s.rows { // A corrupt index must not grant access to an entity.
		if !s.admit(p.catalog.collection, &s.rows[i].Entity) {
			s.fail(fault.New(fault.Corrupt, "partition %d: index %s contradicts an entity", s.view.Partition(), walks[0].index))
			break
		}
	}
	return true
}

// startMerged starts walks over composite indexes, and returns a walk that merges them.
func startMerged(walks []*orderedWalk) walk {
	merged := &mergedWalk{}
	for _, w := range walks {
		w.start()
		merged.heads = append(merged.heads, walkHead{source: w.walk.(*valueWalk), consumed: true})
	}
	if len(walks) == 1 {
		return walks[0].walk
	}
	return merged
}

// mergedWalk merges walks that have the same sort order. If their ties are [alreadySorted], it
// yields each entity once. Otherwise, an entity can be repeated within its group of ties.
type mergedWalk struct {
	heads  []walkHead
	values []byte // sort values of the previous entity; nil at the start
}

// walkHead is the current entry of one walk.
type walkHead struct {
	source                    *valueWalk
	values                    []byte // sort values, encoded so that they compare in the query's order
	seq                       entity.Seq
	newGroup, valid, consumed bool
}

func (h *walkHead) advance() {
	w := h.source
	h.seq, h.newGroup, h.valid = w.next()
	h.consumed = false
	if !h.valid {
		return
	}
	h.values = append(h.values[:0], w.group[len(w.prefix):]...)
	for i, rest := 0, h.values; w.back && i < len(w.desc); i++ {
		end := keys.ValueEnd(rest, w.desc[i])
		invert(rest[1:end])
		rest = rest[end:]
	}
}

// next implements [walk].
func (m *mergedWalk) next() (seq entity.Seq, newGroup, ok bool) {
	var first *walkHead
	for i := range m.heads {
		h := &m.heads[i]
		if h.consumed {
			h.advance()
		}
		if h.valid && (first == nil || cmp.Or(bytes.Compare(h.values, first.values), cmp.Compare(first.seq, h.seq)) < 0) {
			first = h
		}
	}
	if first == nil {
		return 0, false, false
	}
	for i := range m.heads {
		m.heads[i].consumed = m.heads[i].seq == first.seq
	}
	// The first entity does not start a group if it ties with the cursor.
	newGroup = first.newGroup && !bytes.Equal(first.values, m.values)
	m.values = append(m.values[:0], first.values...)
	return first.seq, newGroup, true
}

// used implements [walk].
func (m *mergedWalk) used() (back bool, examined int) {
	for i := range m.heads {
		examined += m.heads[i].source.scan.examined()
	}
	return m.heads[0].source.back, examined
}

const (
	// keysPerMismatch is the number of entries that a [readableRanges] reads for each entity that
	// was loaded but did not match.
	keysPerMismatch = 64
	maxRangeEntries = 1 << 20 // maximum number of entries that a [readableRanges] collects
	rangeChunk      = 1 << 10 // number of entries for which it reserves memory in one step
)

// readableRanges is the set of entities in one composite index range for each branch of the read
// rule. The entries are not ordered by rank, so the filter treats every entity as a member until it
// has collected them. It reads them in proportion to planner.mismatches, so a large range adds
// little to a query whose candidates are few or mostly match.
type readableRanges struct {
	planner   *planner
	unread    []keyRange
	scan      *scan
	inRange   bool // whether scan is positioned in unread[0]
	abandoned bool
	ranks     rankset.List
}

// rangeCandidates returns a superset of the matches that is not finite, and the conjuncts that the
// set does not prove.
func (p *planner) rangeCandidates(branches []branch) (set rankset.Superset, rest []*term) {
	if len(p.factors) == 0 {
		return rankset.Superset{}, nil
	}
	f := &readableRanges{planner: p}
	useful := false
	unproven := map[*term]bool{}
	for i := range branches {
		b := &branches[i]
		branchPlanner := p.forBranch(b)
		best := indexRange{used: len(b.terms)}
		isRun := false
		for _, x := range p.catalog.composites() {
			r := branchPlanner.compositeRange(x, len(x.Keys))
			if !b.isProvenBy(&r) {
				continue
			}
			// Among equal ranges, prefer one that [planner.compositeRuns] does not read already.
			winsTie := r.used == best.used && isRun && r.isNarrowed()
			if r.used > best.used || winsTie {
				best, isRun = r, r.fixed == len(x.Keys)
			}
		}
		if best.prefix == nil {
			return rankset.Superset{}, p.factors
		}
		f.unread = append(f.unread, best.keyRange)
		useful = useful || !isRun
		for _, t := range best.rest {
			unproven[t] = true
		}
	}
	if !useful {
		return rankset.Superset{}, p.factors
	}
	return rankset.Unite(rankset.Superset{Filter: f}, p.partiallyIndexed()), slices.DeleteFunc(slices.Clone(p.factors), func(t *term) bool { return !unproven[t] })
}

func (f *readableRanges) LowerBound(rank uint64) uint64 {
	for len(f.unread) > 0 {
		if f.abandoned || len(f.ranks) >= keysPerMismatch*f.planner.mismatches {
			return rank
		}
		f.readEntry()
	}
	return f.ranks.LowerBound(rank)
}

func (f *readableRanges) readEntry() {
	s := f.planner.search
	if f.inRange {
		f.inRange = f.scan.next()
	} else {
		f.scan = s.scan(f.unread[0].lower, f.unread[0].upper)
		f.inRange = f.scan.first()
	}
	if !f.inRange {
		s.fail(f.scan.close())
		f.unread = f.unread[1:]
		if len(f.unread) == 0 {
			slices.Sort(f.ranks)
		}
		return
	}
	f.ranks = append(f.ranks, s.order.rank(keys.Tail(f.scan.key())))
	if len(f.ranks)%rangeChunk == 0 {
		f.abandoned = len(f.ranks) == maxRangeEntries || !s.meter.borrow(rangeChunk*rankSize)
	}
}
