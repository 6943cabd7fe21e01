package query

import (
	"maps"
	"math/bits"
	"slices"

	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file finds all matches of a query, for totals and aggregates.

// seqSet is a set of entities of one collection, stored as a sparse bitmap.
type seqSet struct {
	search *search // pays for the memory; may be nil
	blocks map[entity.Seq]*storage.Bitmap
	size   int

	last       *storage.Bitmap // most recently used block; nil if there is none
	lastNumber entity.Seq
}

// blockSize is the memory that one block of a [seqSet] uses, in bytes.
const blockSize = keys.PresentBlock/8 + 32

func (s *search) newSeqSet() *seqSet {
	return &seqSet{search: s, blocks: map[entity.Seq]*storage.Bitmap{}}
}

// block returns the block that covers seq, or nil if the set has none.
func (set *seqSet) block(seq entity.Seq) *storage.Bitmap {
	if number := seq / keys.PresentBlock; set.last == nil || number != set.lastNumber {
		set.last = set.blocks[number]
		set.lastNumber = number
	}
	return set.last
}

// retain charges memory to the set's search, if it has one.
func (set *seqSet) retain(size int) {
	if set.search != nil {
		set.search.fail(set.search.meter.retain(size))
	}
}

func (set *seqSet) has(seq entity.Seq) bool {
	b := set.block(seq)
	return b != nil && b.Has(seq)
}

func (set *seqSet) add(seq entity.Seq) {
	b := set.block(seq)
	if b == nil {
		set.retain(blockSize)
		b = new(storage.Bitmap)
		set.blocks[seq/keys.PresentBlock] = b
	}
	if !b.Has(seq) {
		b[seq%keys.PresentBlock/64] |= 1 << (seq % 64)
		set.size++
	}
}

func (set *seqSet) remove(seq entity.Seq) {
	if set.has(seq) {
		set.block(seq)[seq%keys.PresentBlock/64] &^= 1 << (seq % 64)
		set.size--
	}
}

// all yields the members, newest first. The caller may remove the current member.
func (set *seqSet) all(yield func(entity.Seq) bool) {
	for _, number := range slices.Backward(slices.Sorted(maps.Keys(set.blocks))) {
		for i, word := range slices.Backward(set.blocks[number][:]) {
			for word != 0 {
				n := bits.Len64(word) - 1
				word &^= 1 << n
				if !yield(number*keys.PresentBlock + entity.Seq(64*i+n)) {
					return
				}
			}
		}
	}
}

// addAll adds the entities that r yields.
func (set *seqSet) addAll(r rankset.Iterator) *seqSet {
	for at, ok := r.Seek(0); ok && at != rankset.End && set.search.err == nil; at, ok = r.Seek(at + 1) {
		set.add(set.search.order.seq(at))
	}
	return set
}

// matchSet is the result of evaluating a condition with indexes. It is valid only for the entities
// that are not evaluated separately.
type matchSet struct {
	members *seqSet // nil stands for every entity
	exact   bool    // whether every member is known to match
}

// keysPerScannedEntity is the approximate cost of evaluating an entity during a scan, measured in
// index keys.
const keysPerScannedEntity = 5

// matchSet evaluates as much of the condition with indexes as is cheaper than loading entities.
func (p *planner) matchSet() matchSet {
	s, m := p.search, p.merge()
	result := matchSet{exact: m.exact}
	if len(m.included) == 0 && len(m.deferred) > 1 { // Start with the most selective conjunct.
		p.withGrowingLimits(func(maxKeys int) bool {
			found, at := p.collectFirstSmall(m.deferred, maxKeys)
			if found != nil {
				m.included = append(m.included, found.rows())
				result.exact = result.exact && !found.inexact
				m.deferred = slices.Delete(m.deferred, at, at+1)
			}
			return found != nil
		})
	}
	if len(m.included) == 0 && (len(m.excluded) > 0 || (len(m.deferred) == 0 && p.hasRareNulls())) {
		m.included = append(m.included, s.all())
	}
	if len(m.included) > 0 {
		result.members = s.newSeqSet().addAll(rankset.Within(&intersection{included: m.included, excluded: m.excluded}, p.nullCandidates()))
	}
	for _, f := range m.deferred {
		k := &collector{catalog: p.catalog, maxKeys: keysPerScannedEntity * int(p.catalog.entityCount()), into: s.newSeqSet()}
		if result.members != nil {
			k.maxKeys = min(k.maxKeys, stepsPerFetch*result.members.size)
		}
		found, ok := k.collect(f)
		result.exact = result.exact && ok && !found.inexact
		if !ok {
			continue
		}
		k.into.addAll(found.rows())
		if result.members != nil {
			for seq := range k.into.all {
				if !result.members.has(seq) {
					k.into.remove(seq)
				}
			}
		}
		result.members = k.into
	}
	return result
}

// newPlanner returns a planner for the condition of a collection, or nil if the search has failed
// or the collection has no indexes.
func (s *search) newPlanner(part *collectionState) *planner {
	l := s.matcher(part.from.ID)
	if l == nil || l.neverMatches {
		return nil
	}
	p := &planner{search: s, catalog: s.newCatalog(part.settings), matcher: l}
	switch root := p.catalog.term(part.condition); root.kind {
	case everything:
	case allOf:
		p.factors = root.parts
	default:
		p.factors = []*term{root}
	}
	return p
}

// aggregate executes an aggregate query.
func (s *search) aggregate() {
	a := s.newAggregation()
	if a == nil {
		return
	}
	defer s.explain(func() *Plan {
		return &Plan{Kind: "aggregate", Index: a.index, Estimated: int(a.matches), Examined: s.meter.examined}
	})
	addIfMatches := func(c entity.CollectionID, e *entity.Entity) bool {
		part := s.collectionState(c)
		return (s.matches(c, e) && s.addJoined(a, part.joins, e, part.from.Type)) || s.err == nil
	}
	switch {
	case s.req.Limit == 0:
	case s.req.Edges != nil:
		s.eachTarget(0, func(_ *collectionState, edge *edgeHead, e *entity.Entity) bool {
			return addIfMatches(edge.far.Collection, e)
		})
	case s.req.From.ID == 0:
		s.aggregateSeparate(a)
	case s.req.List != nil:
		s.eachListed(false, func(_ int64, e *entity.Entity) bool { return addIfMatches(s.req.From.ID, e) })
	case s.collectionState(s.req.From.ID) != nil:
		part := s.collectionState(s.req.From.ID)
		if p := s.raceColumns(part, func() { s.aggregateCollection(a, part) }); p != nil {
			a.reset()
			a = p.aggregation
			a.index = "columns"
			s.fail(s.meter.retain(a.size))
		}
	}
	if s.err == nil {
		a.meter, s.aggregation = nil, a
	}
}

func (s *search) aggregateCollection(a *Aggregation, part *collectionState) {
	s.substitute(part)
	s.findSeparate()
	if part.hidesAll() || s.aggregateBySorting(a, part) {
		return
	}
	if !part.isRestricted() && part.condition != nil {
		s.findUnindexed(part)
	}
	p := s.newPlanner(part)
	switch {
	case p == nil || p.aggregateByComposite(a, part):
	case part.isRestricted():
		rivals := p.valueRivals(part)
		for _, r := range rivals {
			r.matches = r.search.newSeqSet()
		}
		if winner := s.race(rivals, func() { p.aggregateReadable(a, part) }); winner != nil {
			a.reset()
			s.fail(s.meter.retain(blockSize * len(winner.matches.blocks)))
			p.addEach(a, winner.matches.all, true)
		}
	default:
		p.aggregateAll(a)
	}
	s.aggregateSeparate(a)
}

// addEntity adds an entity to the aggregation if it matches. If proven is set, it is known to
// match. addEntity returns false if the search has failed.
func (p *planner) addEntity(a *Aggregation, e *entity.Entity, proven bool) bool {
	s := p.search
	if !proven {
		if matches, ok := s.evaluate(p.matcher, e); !ok || !matches {
			return ok
		}
	}
	return s.addJoined(a, p.matcher.joins, e, s.req.From.Type)
}

// aggregateAll aggregates the matches in a collection that hides nothing from the viewer.
func (p *planner) aggregateAll(a *Aggregation) {
	s, set := p.search, p.matchSet()
	if set.members != nil {
		for _, seq := range s.separate.skipped {
			set.members.remove(seq)
		}
	}
	switch {
	case s.err != nil, set.exact && p.aggregateSet(a, set.members):
	case set.members == nil:
		all := s.scan(keys.EntityRange(s.view.Partition(), s.req.App, p.catalog.storage))
		for ok := all.first(); ok; ok = all.next() {
			_, seq, _ := keys.DecodeEntity(all.key())
			if s.isSeparate(seq) {
				continue
			}
			if e, ok := s.decode(all.value(), seq); !ok || !p.addEntity(a, &e, set.exact) {
				return
			}
		}
	default:
		p.addEach(a, set.members.all, set.exact)
	}
}

func (p *planner) addEach(a *Aggregation, seqs func(func(entity.Seq) bool), proven bool) {
	for seq := range seqs {
		if e, ok := p.search.fetch(entity.End{Collection: p.catalog.collection, Seq: seq}); !ok || !p.addEntity(a, &e, proven) {
			return
		}
	}
}

// aggregateReadable aggregates the matches in a collection whose read rule can hide entities. It
// visits the same candidates as the base plan in restricted.go.
func (p *planner) aggregateReadable(a *Aggregation, part *collectionState) {
	s := p.search
	branches := p.branches(part.rule)
	ranges, _ := p.rangeCandidates(branches)
	candidates := rankset.Intersect(p.compositeRuns(branches), p.candidates(), ranges)
	var unproven rankset.Superset
	if a.countsOnly() && len(a.grouping) == 0 {
		unproven = p.unprovenCandidates()
	}
	listOrphans := func() {}
	if s.req.HideOrphans && part.hidesOrphans {
		advance, stop := s.listOrphans()
		defer stop()
		listOrphans = advance
	}
	var proven groupTotals
	for at, ok := candidates.Seek(0); ok && s.err == nil && proven.count <= a.maxWork; at, ok = candidates.Seek(at + 1) {
		listOrphans()
		if s.isSeparate(s.order.seq(at)) {
			continue
		}
		if !unproven.Contains(at) {
			proven.count++
		} else if e, readable := s.fetchReadable(p.item(at).end); readable {
			p.addEntity(a, &e, false)
			p.mismatches += bit(!p.matcher.matched)
		}
	}
	if proven.count > 0 {
		s.fail(a.addTotals(nil, &proven))
	}
}

// unprovenCandidates returns the entities that might be hidden, or might not match, even though
// they are among [planner.candidates].
func (p *planner) unprovenCandidates() rankset.Superset {
	part := p.search.collectionState(p.catalog.collection)
	if !p.provenByRuns(part.rule) || !p.provenByRuns(part.condition) {
		return rankset.Superset{}
	}
	if part.readRule == nil {
		return p.partiallyIndexed()
	}
	b := filterBuilder{catalog: p.catalog}
	return rankset.Unite(p.partiallyIndexed(), b.omitted(part.readRule.Properties(), false))
}

// provenByRuns reports whether a [filterBuilder] finds exactly the fully indexed entities that
// match a condition, which may be nil.
func (p *planner) provenByRuns(n ql.Node) bool {
	proven := true
	ql.Walk(n, func(n ql.Node) {
		switch n := n.(type) {
		case *ql.And, *ql.Or, *ql.Not, *ql.In:
		case *ql.Compare:
			t := p.catalog.compare(n)
			proven = proven && ((t.kind == atRun && !t.leaf.inexact) || t.kind == listed)
		default:
			proven = false
		}
	})
	return proven
}
