package query

import (
	"slices"
	"time"

	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// tuning contains the thresholds that guide plan selection. Tests use smaller values.
type tuning struct {
	probe   int // maximum number of index keys read to test whether a conjunct has only a few matches
	trial   int // initial number of entities to evaluate before the planner considers another plan
	streams int // maximum number of index streams that one plan merges
	ties    int // number of buffered ties above which an index walk evaluates them to save memory
	// walkFactor scales the number of entities that an index walk may evaluate when there is no
	// better plan. Zero makes the planner fall back to a full scan immediately.
	walkFactor int
	// maxUnindexed is the maximum number of partially indexed entities that are evaluated
	// separately. For a large collection, the limit is raised to 1/16 of its size.
	maxUnindexed int
	minUUIDWalk  uint64 // minimum collection size for which sorting by UUID walks the UUID index
	// baseSlice and rivalSlice are the maximum numbers of keys examined in one time slice when
	// several query plans run in alternation. baseSlice applies to the base plan, and rivalSlice
	// applies to each plan that competes with it; see restricted.go.
	baseSlice, rivalSlice int
	// yieldTime is the time after which a search yields even if it has counted little work. It is
	// long, so that short queries rarely reach it on overloaded CPUs. Zero disables the check.
	yieldTime time.Duration
	maxValues int // maximum number of values of a subquery that become equalities
	headStart int // number of time slices that a plan skips if it cannot finish early

	minColumnEntities uint64 // minimum size of a collection for which columns are used; 0 disables them
	columnCredit      int    // credit with which the column plan starts; see columnrace.go
}

func defaultTuning() tuning {
	return tuning{
		probe: 128, trial: 64, streams: 32, ties: 1 << 19, walkFactor: 1, maxUnindexed: 1000, minUUIDWalk: 10_000,
		baseSlice: checkEvery, rivalSlice: checkEvery, yieldTime: 100 * time.Millisecond, maxValues: ql.MaxValues, headStart: 6,
		minColumnEntities: 1000,
	}
}

// planner chooses indexes for a query over one collection and executes the query.
//
// The condition is split into conjuncts, called factors. If a factor's index entries are already in
// the default order, they are read as a stream. If a factor has few matches, they are collected
// into an in-memory set. The planner intersects these streams and sets, and evaluates the remaining
// factors as a filter on each entity.
//
// Even if a factor has many matches, collecting them can be cheaper than filtering. A plan that
// uses a filter therefore runs with a work limit until the planner has determined that the matches
// are too numerous to collect.
type planner struct {
	search  *search
	catalog *catalog
	matcher *matcher
	factors []*term
	streams int // number of index streams in use
	probes  int // number of times that the planner has tested whether a conjunct has only a few matches
	// uuidsScattered is set if a walk of the UUID index was abandoned because it found too many
	// entities of other collections.
	uuidsScattered bool
	vectors        *runFilter // see [planner.vectorEntries]; may be nil
	mismatches     int        // number of readable candidates that did not match; see [readableRanges]
}

// maxProbes is the maximum number of times per query that the planner tests whether a conjunct of
// the condition has only a few matches.
const maxProbes = 16

// probe returns the set of entities that match a term, or false if there are too many matches to
// collect cheaply.
func (p *planner) probe(t *term) (*collectedSet, bool) {
	p.probes++
	if p.probes > maxProbes {
		return nil, false
	}
	return p.catalog.collect(t, p.search.tune.probe)
}

// planAndRun plans and executes a query over a collection. It skips the entities that are
// evaluated separately.
func (s *search) planAndRun(part *collectionState) {
	condition := part.condition
	if s.order.isDefault() && condition == nil && !s.order.explicit {
		from, ok := s.firstRank()
		if ok {
			s.scanInOrder(nil, from, attempt{maxEvals: unlimited})
		}
		return
	}
	l := s.matcher(s.req.From.ID)
	if l == nil || l.neverMatches {
		s.explain(func() *Plan { return &Plan{Kind: "nothing", Detail: "the collection has no indexes"} })
		return
	}
	c := s.newCatalog(l.settings)
	root := c.term(condition)
	p := &planner{search: s, catalog: c, matcher: l}
	switch root.kind {
	case nothing:
		s.explain(func() *Plan { return &Plan{Kind: "nothing"} })
		return
	case everything:
	case allOf:
		p.factors = root.parts
	default:
		p.factors = []*term{root}
	}
	if s.err != nil {
		return
	}
	if s.order.isDefault() {
		p.inDefaultOrder()
	} else {
		p.inOrder()
	}
}

func conditionOf(q *ql.Query) ql.Node {
	if q == nil {
		return nil
	}
	return q.Where
}

// unlimited is a limit that is never reached.
const unlimited = int(^uint(0) >> 1)

// trialLimit returns the number of entities that a plan may evaluate before other plans are
// considered.
func (p *planner) trialLimit() int { return p.search.tune.trial + 4*p.search.req.Limit }

// merge holds the index iterators that evaluate a condition. An entity is in the result if it is
// yielded by every iterator in the "in" field and by no iterator in the "out" field.
type merge struct {
	included, excluded []rankIterator
	// whether every entity in the result is known to satisfy all conjuncts other than those in the
	// deferred field
	exact    bool
	deferred []*term // conjuncts whose matches can be collected in memory later if filtering is too slow
}

// needsFilter reports whether the merged entities must still be evaluated against the condition.
func (m *merge) needsFilter() bool { return !m.exact || len(m.deferred) > 0 }

// merge decides how to evaluate each conjunct of the condition: by streaming its index entries, by
// collecting its matches in memory (now or later), or by testing each entity.
func (p *planner) merge() *merge {
	m := &merge{exact: true}
	for _, f := range p.withComposites() {
		if r, exact, ok := p.stream(f); ok {
			m.included = append(m.included, r)
			m.exact = m.exact && exact
			continue
		}
		if f.kind == noneOf {
			m.exact = p.exclude(m, f.parts[0]) && m.exact
			continue
		}
		if found, ok := p.probe(f); ok {
			m.included = append(m.included, found.rows())
			m.exact = m.exact && !found.inexact
			continue
		}
		if f.kind == opaque {
			m.exact = false
		} else {
			m.deferred = append(m.deferred, f)
		}
	}
	return m
}

// exclude removes the entities that match t from the result of m. It returns false if the indexes
// cannot identify exactly those entities.
func (p *planner) exclude(m *merge, t *term) bool {
	if r, exact, ok := p.stream(t); ok && exact {
		m.excluded = append(m.excluded, r)
		return true
	}
	if found, ok := p.probe(t); ok && !found.inexact {
		m.excluded = append(m.excluded, found.rows())
		return true
	}
	return false
}

// stream returns an iterator for a term whose index entries are in the default order. The second
// result reports whether every entity that the iterator yields matches the term.
func (p *planner) stream(t *term) (r rankIterator, exact, ok bool) {
	switch t.kind {
	case atRun:
		if p.streams >= p.search.tune.streams {
			return nil, false, false
		}
		p.streams++
		return p.search.newStream("run", t.leaf.index, t.leaf.run), !t.leaf.inexact, true
	case listed:
		return &rankList{ranks: t.leaf.ranks, index: t.leaf.index, size: len(t.leaf.ranks)}, true, true
	case anyOf:
		before := p.streams
		var in []rankIterator
		exact = true
		for _, part := range t.parts {
			r, partExact, ok := p.stream(part)
			if !ok {
				p.streams = before
				return nil, false, false
			}
			in = append(in, r)
			exact = exact && partExact
		}
		return newUnion(in), exact, true
	case allOf:
		and := &intersection{}
		exact = true
		for _, part := range t.parts {
			if part.kind == noneOf {
				if r, partExact, ok := p.stream(part.parts[0]); ok && partExact {
					and.excluded = append(and.excluded, r)
					continue
				}
			}
			r, partExact, ok := p.stream(part)
			if ok {
				and.included = append(and.included, r)
			}
			exact = exact && ok && partExact
		}
		return and, exact, len(and.included) > 0
	}
	return nil, false, false
}

// inDefaultOrder executes a query that has no sort keys.
func (p *planner) inDefaultOrder() {
	s := p.search
	from, ok := s.firstRank()
	if !ok {
		return
	}
	m := p.merge()
	if len(m.deferred) == 0 {
		p.runMerge(m, from, attempt{maxEvals: unlimited})
		return
	}
	// It is not known in advance whether it is cheaper to test each entity against the deferred
	// conjuncts or to collect their matches in memory. Alternate between the two strategies with
	// growing work limits, so that the total cost stays close to that of the cheaper one.
	from, done := p.runMerge(m, from, attempt{maxEvals: p.trialLimit(), earlyLimit: minExtraEvals + s.req.Limit})
	if done || s.err != nil {
		return
	}
	p.withGrowingLimits(func(maxKeys int) bool {
		if found, at := p.collectFirstSmall(m.deferred, maxKeys); found != nil {
			m.included = append(m.included, found.rows())
			m.exact = m.exact && !found.inexact
			m.deferred = slices.Delete(m.deferred, at, at+1)
			return true
		}
		if s.err == nil {
			from, done = p.runMerge(m, from, attempt{maxEvals: maxKeys / 4})
		}
		return done
	})
	if !done && s.err == nil {
		p.runMerge(m, from, attempt{maxEvals: unlimited})
	}
}

// minExtraEvals keeps the planner from abandoning a query plan too early. A plan that has found no
// matches is abandoned only after the number of evaluated entities reaches the page size plus
// minExtraEvals.
const minExtraEvals = 16

// attempt limits the number of entities that a plan may evaluate before the planner considers
// another plan.
type attempt struct {
	maxEvals   int
	earlyLimit int // number of evaluations after which the attempt stops if nothing has matched; zero disables this check
}

// exhausted is called before an entity is evaluated. It counts the evaluation and reports whether
// the attempt must stop because it has reached one of its limits.
func (a *attempt) exhausted(matched int) bool {
	if a.earlyLimit > 0 {
		a.earlyLimit--
		if a.earlyLimit == 0 && matched == 0 {
			return true
		}
	}
	a.maxEvals--
	return a.maxEvals < 0
}

// runMerge emits the matching entities, starting at rank from. If the attempt's limit is reached
// before the page is complete, it returns the rank at which to resume.
func (p *planner) runMerge(m *merge, from uint64, a attempt) (next uint64, done bool) {
	s := p.search
	var r rankIterator = &intersection{included: m.included, excluded: m.excluded}
	switch {
	case len(m.included) == 0 && !p.hasRareNulls():
		return s.scanInOrder(p.matcher, from, a)
	case len(m.included) == 0:
		r = s.all()
	case len(m.included) == 1 && len(m.excluded) == 0:
		r = m.included[0]
	}
	candidates := rankset.Within(r, p.nullCandidates())
	defer s.explain(func() *Plan { return filtered(r.explain(), m.needsFilter()) })
	if s.req.Limit == 0 {
		return 0, true
	}
	if !m.needsFilter() {
		p.emitExact(candidates, from)
		return 0, true
	}
	for at, ok := candidates.Seek(from); ok; at, ok = candidates.Seek(at + 1) {
		if a.exhausted(s.skipped + len(s.rows)) {
			return at, false
		}
		e, ok := s.fetch(p.item(at).end)
		if !ok {
			break
		}
		matches, ok := s.evaluate(p.matcher, &e)
		if !ok {
			break
		}
		if matches && !s.emit(s.req.From.ID, &e, 0, p.matcher.distance) {
			break
		}
		if at == ^uint64(0) { // The next rank would overflow.
			break
		}
	}
	return 0, true
}

// emitExact adds the entities that r yields to the page without evaluating the condition, because
// they are known to match.
func (p *planner) emitExact(r rankset.Iterator, from uint64) {
	s := p.search
	items := make([]item, 0, min(s.req.Limit, maxFetchBatch))
	for at, ok := r.Seek(from); ok; at, ok = r.Seek(at + 1) {
		if it := p.item(at); !s.isSeparate(it.end.Seq) {
			items = append(items, it)
		}
		if len(items) >= s.req.Limit || at == ^uint64(0) {
			break
		}
	}
	if s.err == nil {
		s.emitItems(items)
	}
}

func (p *planner) item(rank uint64) item {
	return item{end: entity.End{Collection: p.search.req.From.ID, Seq: p.search.order.seq(rank)}}
}

// collectFirstSmall finds the first conjunct in factors whose matches can be collected by reading
// at most maxKeys keys. It returns the set of matches and the conjunct's index. The set is nil if
// there is no such conjunct.
func (p *planner) collectFirstSmall(factors []*term, maxKeys int) (*collectedSet, int) {
	until := p.search.meter.examined + 3*maxKeys // Limit the total number of keys read, in case the condition has many conjuncts.
	for i, f := range factors {
		if found, ok := p.catalog.collect(f, maxKeys); ok {
			return found, i
		}
		if p.search.err != nil || p.search.meter.examined > until {
			break
		}
	}
	return nil, 0
}

// withGrowingLimits calls try with exponentially increasing key limits, up to Config.MaxSet, until
// try returns true.
func (p *planner) withGrowingLimits(try func(maxKeys int) bool) {
	for maxKeys := 8 * p.search.tune.probe; ; maxKeys *= limitGrowth {
		maxKeys = max(1, min(maxKeys, p.search.cfg.MaxSet))
		if try(maxKeys) || p.search.err != nil || maxKeys >= p.search.cfg.MaxSet {
			return
		}
	}
}

// limitGrowth is the factor by which the key limit grows between attempts.
const limitGrowth = 8
