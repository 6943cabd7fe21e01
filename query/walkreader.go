package query

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// walkReader builds a page from the entities that an ordered index walk yields.
type walkReader struct {
	planner    *planner
	ordered    *orderedWalk
	candidates *collectedSet // candidate entities; nil means all entities
	filter     bool
	maxEvals   int
	misses     int // number of further entities outside the candidate set that the walk may skip before it is abandoned

	skipped   int          // number of matches before items that were dropped because of the offset
	items     []item       // matches found so far, in result order
	pending   []entity.Seq // entities that are in result order but have not been evaluated yet
	group     []entity.Seq // entities that tie in the index and have not been sorted yet
	best      *topK        // first matches among the current ties that have left group; nil if none has
	resumed   bool         // whether the current group of ties may include entities that were returned on earlier pages
	abandoned bool
}

// readWalk emits the matching entities in the order of an index walk. If the set of candidates is
// not nil, only entities in that set are considered.
//
// The walk is abandoned once it has evaluated maxEvals entities or has cost more than fetching all
// candidates directly. In that case, readWalk emits nothing and returns false.
func (p *planner) readWalk(w *orderedWalk, in *collectedSet, maxEvals int) bool {
	s := p.search
	f := &walkReader{planner: p, ordered: w, candidates: in, filter: len(w.rest) > 0, maxEvals: maxEvals}
	if in != nil {
		f.filter = in.inexact
		f.misses = stepsPerFetch * len(in.ranks)
	}
	f.resumed = s.after != nil && w.tieOrder != alreadySorted
	if s.req.Limit > 0 {
		f.items = make([]item, 0, min(s.req.Limit, maxFetchBatch)+1)
		f.run()
	}
	if s.err == nil && f.abandoned {
		return false
	}
	s.explain(f.plan)
	if s.err == nil && s.req.Limit > 0 {
		s.skipped += f.skipped
		s.emitItems(f.items)
	}
	return true
}

func (f *walkReader) run() {
	if f.ordered.walk != nil {
		for seq, newGroup, ok := f.ordered.walk.next(); ok; seq, newGroup, ok = f.ordered.walk.next() {
			if newGroup {
				if !f.finishGroup() {
					return
				}
				// The walk has moved past the entities that have the same sort values as the
				// cursor, so no further entity can have appeared on an earlier page.
				f.resumed = false
			}
			if !f.add(seq) {
				return
			}
		}
		if v, ok := f.ordered.walk.(*plainWalk); ok && v.abandoned {
			f.abandoned, f.planner.uuidsScattered = true, true
		}
		if f.abandoned || f.planner.search.err != nil || !f.finishGroup() {
			return
		}
	}
	if f.ordered.missing == nil || f.addMissing() {
		_ = f.finishGroup() && f.flush()
	}
}

// remaining returns the number of matches that the walk must still find.
func (f *walkReader) remaining() int { return f.planner.search.req.Limit - f.skipped - len(f.items) }

func (f *walkReader) pageFull() bool { return f.remaining() <= 0 }

// addMatch appends a match to the items, unless the offset skips it.
func (f *walkReader) addMatch(it item) {
	if f.skipped < f.planner.search.offset {
		f.skipped++
	} else {
		f.items = append(f.items, it)
	}
}

// add processes the next entity of the walk. It returns false if the walk should stop.
func (f *walkReader) add(seq entity.Seq) bool {
	if f.planner.search.isSeparate(seq) {
		return true
	}
	if f.candidates != nil {
		if _, found := slices.BinarySearch(f.candidates.ranks, f.planner.search.order.rank(seq)); !found {
			f.misses--
			f.abandoned = f.misses < 0
			return !f.abandoned
		}
	}
	if f.ordered.tieOrder != alreadySorted {
		if s := f.planner.search; len(f.group) > s.tune.ties && (s.meter.restricted || f.ordered.tieOrder == byPosition) {
			if !f.flush() || !f.selectBest(f.group) {
				return false
			}
			f.group = f.group[:0]
		}
		if len(f.group) == cap(f.group) && f.planner.search.fail(f.planner.search.meter.retain(rankSize*len(f.group)/4)) {
			return false
		}
		f.group = append(f.group, seq)
		return true
	}
	f.pending = append(f.pending, seq)
	return len(f.pending) < f.batchSize() || f.flush()
}

// batchSize returns the number of entities to evaluate in one batch.
func (f *walkReader) batchSize() int {
	want := f.remaining()
	if f.filter {
		want = max(2*want, 16)
	}
	return min(want, 512)
}

// flush evaluates the pending entities. It returns false if the walk should stop.
func (f *walkReader) flush() bool {
	p := f.planner
	kept := f.pending
	if f.filter {
		kept = f.matching(f.pending)
		if p.search.err != nil {
			return false
		}
	}
	for _, seq := range kept {
		f.addMatch(p.item(p.search.order.rank(seq)))
		if f.pageFull() {
			return false
		}
	}
	f.pending = f.pending[:0]
	f.abandoned = f.maxEvals < 0
	return !f.abandoned
}

// matching returns the entities in seqs that match the condition, preserving their order. It
// fetches them in storage order, which is faster.
func (f *walkReader) matching(seqs []entity.Seq) []entity.Seq {
	s := f.planner.search
	sorted := slices.Clone(seqs)
	slices.SortFunc(sorted, func(a, b entity.Seq) int { return -cmp.Compare(a, b) })
	matched := make(map[entity.Seq]bool, len(sorted))
	for _, seq := range sorted {
		f.maxEvals--
		e, ok := s.fetch(entity.End{Collection: s.req.From.ID, Seq: seq})
		if !ok {
			return nil
		}
		if matched[seq], ok = s.evaluate(f.planner.matcher, &e); !ok {
			return nil
		}
	}
	return slices.DeleteFunc(seqs, func(seq entity.Seq) bool { return !matched[seq] })
}

// finishGroup sorts and processes the completed group of tied entities. It returns false if the
// walk should stop.
func (f *walkReader) finishGroup() bool {
	group, resumed := f.group, f.resumed
	if f.ordered.tieOrder == alreadySorted || len(group) == 0 {
		return true
	}
	f.group, f.resumed = f.group[:0], false
	o := f.planner.search.order
	switch {
	case f.best != nil, f.ordered.tieOrder == byPosition && (len(group) > 1 || resumed):
		return f.flush() && f.sortGroup(group)
	case f.ordered.tieOrder == newestFirst || f.ordered.tieOrder == oldestFirst:
		sign := 1
		if f.ordered.tieOrder == newestFirst {
			sign = -1
		}
		if resumed {
			last := o.seq(f.planner.search.after.rank)
			group = slices.DeleteFunc(group, func(seq entity.Seq) bool { return sign*cmp.Compare(seq, last) <= 0 })
		}
		slices.SortFunc(group, func(a, b entity.Seq) int { return sign * cmp.Compare(a, b) })
	}
	for _, seq := range slices.Compact(group) { // A [mergedWalk] can repeat an entity.
		f.pending = append(f.pending, seq)
		if len(f.pending) >= f.batchSize() && !f.flush() {
			return false
		}
	}
	return true
}

// selectBest evaluates tied entities, and keeps in f.best only those that can be on the page.
func (f *walkReader) selectBest(group []entity.Seq) bool {
	p := f.planner
	if f.best == nil {
		f.best = p.search.newTopK()
		f.best.limit = f.remaining()
		f.best.members = map[entity.Seq]bool{}
	}
	slices.SortFunc(group, func(a, b entity.Seq) int { return -cmp.Compare(a, b) })
	for _, seq := range slices.Compact(group) {
		end := entity.End{Collection: p.search.req.From.ID, Seq: seq}
		if f.filter {
			f.maxEvals--
		}
		e, ok := p.search.fetch(end)
		if !ok || !p.search.consider(f.best, p.matcher, &e, end, 0) {
			return false
		}
	}
	return true
}

// sortGroup evaluates every entity in a group of ties and adds the matches in sort order.
func (f *walkReader) sortGroup(group []entity.Seq) bool {
	if !f.selectBest(group) {
		return false
	}
	for _, it := range f.best.sorted() {
		f.addMatch(it)
	}
	f.best = nil
	if f.pageFull() {
		return false
	}
	f.abandoned = f.maxEvals < 0
	return !f.abandoned
}

// addMissing adds the entities that have no value for the walk's property. It returns false if the
// walk should stop or the search has failed.
func (f *walkReader) addMissing() bool {
	s := f.planner.search
	if s.after == nil || s.after.encodedKeys[0][0] != keys.ClassMissing {
		f.resumed = false
	}
	var source rankset.Iterator = s.all()
	if f.candidates != nil {
		source = &rankList{ranks: f.candidates.ranks}
	}
	return f.planner.eachMissing(f.ordered, source, f.add)
}

// eachMissing calls visit for each entity in source that has no value for the walk's property. It
// returns false if visit returns false or the search has failed.
func (p *planner) eachMissing(w *orderedWalk, source rankset.Iterator, visit func(entity.Seq) bool) bool {
	s := p.search
	start := uint64(0)
	if s.after != nil && s.after.encodedKeys[0][0] == keys.ClassMissing && w.tieOrder == alreadySorted {
		start = s.after.rank + 1
		if start == 0 {
			return true
		}
	}
	if !w.all {
		source = rankset.Within(source, p.catalog.lacking(w.missing))
	}
	for at, ok := source.Seek(start); ok; at, ok = source.Seek(at + 1) {
		if !visit(s.order.seq(at)) {
			return false
		}
		if at == ^uint64(0) {
			break
		}
	}
	return s.err == nil
}
