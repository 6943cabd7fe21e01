package query

import (
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// orderedWalk is an index traversal that yields entities in the query's sort order. Entities with
// equal index values may need further sorting.
type orderedWalk struct {
	indexRange
	// underlying index iterator; nil if none of the entities still to be returned has a value for
	// the sort property
	walk     walk
	tieOrder tieOrder
	missing  *property // if not nil, entities that lack this property are returned after the walk ends
	all      bool      // whether all entities lack the sort property
	values   int       // number of sort keys that the index covers
	start    func()    // seeks to the start of the page
	index    string
}

// tieOrder specifies how to order entities that have equal values in an index.
type tieOrder byte

const (
	alreadySorted tieOrder = iota // the index order is already correct
	newestFirst                   // ties must be sorted newest first
	oldestFirst                   // ties must be sorted oldest first
	byPosition                    // ties must be fetched and sorted by values that are not in the index
)

// inOrder executes a query that has sort keys.
func (p *planner) inOrder() {
	s := p.search
	w := p.bestWalk()
	if s.err != nil {
		return
	}
	provesCondition := w != nil && len(w.rest) == 0
	if provesCondition && (p.readWalk(w, nil, unlimited) || s.err != nil) {
		return
	}
	factors := p.withComposites()
	for _, f := range factors {
		if found, ok := p.probe(f); ok {
			p.sortSet(found)
			return
		}
	}
	if s.err != nil {
		return
	}
	if p.nearest() || p.rankByTiers() {
		return
	}
	p.race(factors)
}

// race executes a sorted query that no single index can serve. It alternates between two strategies
// until one succeeds: walking an index in sort order while filtering the entities, and collecting a
// small set of candidates in memory. The work limits of both strategies grow in each round.
func (p *planner) race(factors []*term) {
	s := p.search
	tries, done := p.trialLimit(), false
	p.withGrowingLimits(func(bound int) bool {
		if w := p.bestWalk(); w != nil && p.readWalk(w, nil, tries) {
			done = true
			return true
		}
		tries = bound / 16
		found, at := p.collectFirstSmall(factors, bound)
		if found == nil {
			return false
		}
		done = true
		w := p.bestWalk()
		if w == nil || p.shouldFetchAll(found) {
			p.sortSet(found)
			return true
		}
		walked := p.readWalk(w, p.refine(found, factors, at), unlimited)
		if !walked && s.err == nil {
			p.sortSet(found)
		}
		return true
	})
	if done || s.err != nil {
		return
	}
	if w := p.bestWalk(); w == nil || (!p.readWalk(w, nil, p.maxWalkEvals()) && s.err == nil) {
		s.scanForTop(p.matcher)
	}
}

// maxWalkEvals returns the number of entities that an index traversal may evaluate before a full
// scan of the collection becomes cheaper. Evaluating an entity found through an index costs about
// five times as much as evaluating it during a scan. If the collection is too large to scan, there
// is no limit.
func (p *planner) maxWalkEvals() int {
	n := p.catalog.entityCount()
	if n > uint64(p.search.cfg.MaxKeys-p.search.meter.examined) {
		return unlimited
	}
	return int(n/10) * p.search.tune.walkFactor
}

// stepsPerFetch is the approximate cost of fetching an entity, measured in index walk steps.
const stepsPerFetch = 20

// shouldFetchAll reports whether fetching every entity in a set is cheaper than walking the sort
// index until enough of the set's members are found to fill a page. The estimate assumes that the
// members are spread evenly over the index. A wrong estimate does little harm, because a walk is
// abandoned before it becomes expensive.
func (p *planner) shouldFetchAll(found *collectedSet) bool {
	m, n := uint64(len(found.ranks)), p.catalog.entityCount()
	return stepsPerFetch*m*m <= uint64(p.search.req.Limit+1)*n
}

// refine narrows a set of candidate entities. The set holds the matches of one conjunct of the
// condition, factors[which], and refine intersects it with the index entries of the other
// conjuncts.
func (p *planner) refine(found *collectedSet, factors []*term, which int) *collectedSet {
	p.streams = 0
	and := &intersection{included: []rankIterator{&rankList{ranks: found.ranks}}}
	exact := !found.inexact
	for i, f := range factors {
		if i == which {
			continue
		}
		if r, partExact, ok := p.stream(f); ok {
			and.included = append(and.included, r)
			exact = exact && partExact
			continue
		}
		exact = false
	}
	if len(and.included) > 1 {
		var kept []uint64
		for at, ok := and.Seek(0); ok; at, ok = and.Seek(at + 1) {
			kept = append(kept, at)
		}
		found.ranks = kept
	}
	found.inexact = !exact
	return found
}

// sortSet fetches every entity in a set and emits the first page of matches in sort order.
func (p *planner) sortSet(found *collectedSet) {
	s := p.search
	defer s.explain(func() *Plan { return parentPlan("sort", filtered(found.rows().explain(), true)) })
	if s.req.Limit == 0 {
		return
	}
	best := s.newTopK()
	for _, rank := range found.ranks {
		end := p.item(rank).end
		e, ok := s.fetch(end)
		if !ok || !s.consider(best, p.matcher, &e, end, 0) {
			return
		}
	}
	s.emitItems(best.sorted())
}

// bestWalk returns a traversal of the index that best serves both the query's condition and its
// sort order, or nil if no index is suitable.
func (p *planner) bestWalk() *orderedWalk {
	if p.search.order.maxStringLen < keys.MaxValue {
		// This query sorts strings by a shorter prefix than the indexes store, so no index is in
		// the query's sort order.
		return nil
	}
	best := p.propertyWalk()
	for _, x := range p.catalog.composites() {
		if w := p.compositeWalk(x); w != nil && w.betterThan(best) {
			best = w
		}
	}
	if best != nil && best.start != nil {
		best.start()
	}
	return best
}

func (w *orderedWalk) betterThan(o *orderedWalk) bool {
	if o == nil || w.used != o.used {
		return o == nil || w.used > o.used
	}
	return w.values > o.values || (w.values == o.values && w.tieOrder == alreadySorted && o.tieOrder != alreadySorted)
}

// propertyWalk returns a walk over the index of the first sort key, or nil if there is no usable
// index.
func (p *planner) propertyWalk() *orderedWalk {
	key := &p.search.order.keys[0]
	w := &orderedWalk{indexRange: indexRange{rest: p.factors}, values: 1, index: key.property}
	switch key.kind {
	case byCreated, byModified:
		return p.timeWalk(w, key)
	case byUUID:
		return p.uuidWalk(w, key)
	case byValue:
		return p.valueWalk(w, key)
	}
	return nil
}

func (p *planner) valueWalk(w *orderedWalk, key *sortKey) *orderedWalk {
	s := p.search
	if len(s.order.keys) > 1 {
		w.tieOrder = byPosition
	}
	prop := p.catalog.property(key.property)
	if prop.covered && !prop.usable {
		return nil
	}
	w.missing = prop
	w.all = !prop.covered || !prop.hasID
	if w.all || (s.after != nil && s.after.encodedKeys[0][0] == keys.ClassMissing) {
		return w
	}
	w.indexRange = p.propertyRange(prop.name, prop.id)
	v := &valueWalk{search: s, index: key.property, prefix: w.prefix, bounds: w.keyRange, desc: []bool{false}, back: key.desc, mask: flagOf(key)}
	if w.used == 0 {
		p.catalog.loadStats(prop)
	}
	if w.used > 0 || prop.stats.With == p.catalog.entityCount() {
		w.missing = nil
	}
	w.walk = v
	w.start = func() { v.start(p.resumeAt(w)) }
	return w
}

func flagOf(key *sortKey) byte {
	if key.desc {
		return keys.FlagLargest
	}
	return keys.FlagSmallest
}

// resumeAt returns the position at which a walk resumes after the cursor, or nil for the first
// page.
func (p *planner) resumeAt(w *orderedWalk) *walkStart {
	after := p.search.after
	if after == nil {
		return nil
	}
	at := &walkStart{rank: after.rank, afterRank: w.tieOrder == alreadySorted}
	for i, encoded := range after.encodedKeys[:w.values] {
		switch p.search.order.keys[i].kind {
		case byCreated, byModified:
			encoded = encoded[:len(encoded)-8]
		}
		at.encodedKeys = append(at.encodedKeys, encoded)
	}
	return at
}

func (p *planner) timeWalk(w *orderedWalk, key *sortKey) *orderedWalk {
	s := p.search
	if !p.catalog.indexed() {
		return nil
	}
	id := keys.PropCreated
	if key.kind == byModified {
		id = keys.PropModified
	}
	w.indexRange = p.propertyRange(key.property, id)
	v := &plainWalk{search: s, index: key.property, back: key.desc, bounds: w.keyRange}
	v.seq = func(k, _ []byte) (entity.Seq, bool) { return keys.TimeTail(k), true }
	if s.after != nil {
		v.after = slices.Concat(w.prefix, s.after.encodedKeys[0])
	}
	w.walk = v
	return w
}

// uuidWalk returns an iterator that yields the collection's entities in UUID order. It reads the
// application-wide UUID index and skips the entries of other collections.
//
// Sorting in memory can be cheaper, so there are two shortcuts. For a small collection, uuidWalk
// returns nil. For a larger collection that could still be sorted within the limit on examined
// keys, the iterator stops once it has skipped more entries than the collection has entities.
// Neither shortcut is used if a read rule can hide entities, because both depend on the
// collection's size, which would reveal hidden entities.
func (p *planner) uuidWalk(w *orderedWalk, key *sortKey) *orderedWalk {
	s, n := p.search, p.catalog.entityCount()
	if (n < s.tune.minUUIDWalk && !s.meter.restricted) || p.uuidsScattered {
		return nil
	}
	lower, upper := keys.UUIDRange(s.view.Partition(), s.req.App)
	v := &plainWalk{search: s, index: "uuid", back: key.desc, bounds: keyRange{lower, upper}, maxSkips: unlimited}
	if left := s.cfg.MaxKeys - s.meter.examined; n < uint64(max(left, 0)) && !s.meter.restricted {
		v.maxSkips = min(int(n), left-int(n))
	}
	v.seq = func(_, value []byte) (entity.Seq, bool) {
		end, ok := keys.DecodeEnd(value)
		if end.Collection != p.catalog.collection {
			return 0, ok
		}
		return end.Seq, ok
	}
	if s.after != nil {
		text, _, ok := keys.DecodeValue(s.after.encodedKeys[0])
		id, isID := entity.ParseID(text.String)
		if !ok || !isID {
			return nil
		}
		v.after = slices.Concat(lower, id[:])
	}
	w.walk = v
	return w
}
