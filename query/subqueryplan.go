package query

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file finds the candidates of a query with subqueries (docs/design/queries.md#subqueries).
// Probes confirm each candidate.

// maxInnerReads is the number of readable inner entities after which a search stops listing the
// values of a subquery. A large entity counts several times.
const maxInnerReads = 1000

// conjunction is like [ql.All], but ignores nil conditions.
func conjunction(list ...ql.Node) ql.Node {
	return ql.All(slices.DeleteFunc(list, func(n ql.Node) bool { return n == nil })...)
}

func conjunctsOf(n ql.Node) []ql.Node {
	if and, ok := n.(*ql.And); ok {
		return and.List
	}
	return []ql.Node{n}
}

// equalsID returns a comparison that does not depend on the index settings.
func equalsID(property string, id entity.ID) *ql.Compare {
	return &ql.Compare{Property: property, Op: ql.Equal, Value: entity.Value{Class: entity.StringClass, String: id.String()}, Stored: true}
}

// substitute adds the values of small subqueries to a collection's condition and rule, and replaces
// the subqueries that a single probe decides. Their conjunction keeps its meaning.
func (s *search) substitute(p *collectionState) {
	if !p.hasSubqueries || p.substituted {
		return
	}
	p.sufficient = map[ql.Node]ql.Node{}
	replace := func(n ql.Node, positive bool) ql.Node {
		if n, ok := n.(*ql.Subquery); ok && s.err == nil && !p.hidesAll() {
			return s.substitution(p, n, positive)
		}
		return n
	}
	p.rule = ql.MapTests(p.rule, true, replace)
	p.condition = ql.MapTests(p.condition, true, replace)
	p.substituted, p.readable = true, nil
}

// substitution returns the replacement for one subquery.
func (s *search) substitution(p *collectionState, n *ql.Subquery, positive bool) ql.Node {
	if fixed, ok := ql.Fixed(p.condition, n.Property).(*ql.Compare); ok {
		value, isID := entity.ParseID(fixed.Value.String)
		holds := n.Negated && !n.Stored
		if isID {
			found, err := s.probe(n, value)
			if errors.Is(err, rule.ErrProbeLimit) { // The rule decides for each entity.
				return n
			}
			holds = !s.fail(err) && found != n.Negated
		}
		if holds && !n.Negated && !n.Every {
			p.sufficient[n] = fixed
		}
		if holds {
			return n
		}
		// Another element of a list could satisfy "in".
		if n.Negated || n.Every || model.IsSingleID(p.settings, n.Property) {
			return &ql.Truth{}
		}
	}
	if cmp.Or(n.Origin, n).Negated || !positive { // No index serves the inverted condition of a rule.
		return n
	}
	inner, err := s.inner(n)
	if s.fail(err) {
		return n
	}
	values, complete := inner.listValues()
	if s.fail(inner.takeError()) || !complete || s.fail(s.meter.retain(2*nodeSize*len(values))) {
		p.large = append(p.large, n)
		return n
	}
	equalities := make([]ql.Node, len(values))
	for i, value := range values {
		s.noteValue(n, value)
		equalities[i] = equalsID(n.Property, value)
	}
	some := ql.Any(equalities...)
	if !n.Every {
		p.sufficient[n] = some
	}
	if slices.Contains(conjunctsOf(p.condition), ql.Node(n)) && inComposite(p.settings, n.Property) {
		p.values = append(p.values, some)
	}
	return ql.All(some, n)
}

// noteValue records that an index has found a value in the set of a subquery, which saves its
// probe. The lookup of a rule must still be probed, because it can reach its limit first, and a
// list would then return an entity that other reads deny.
func (s *search) noteValue(n *ql.Subquery, value entity.ID) {
	if !n.Stored || !n.Lookup {
		s.prober.cache.put(cmp.Or(n.Origin, n), value, true)
	}
}

func inComposite(settings *entity.Settings, property string) bool {
	return slices.ContainsFunc(settings.Plan.Composites, func(x entity.Composite) bool {
		return slices.ContainsFunc(x.Keys, func(k entity.CompositeKey) bool { return k.Property == property })
	})
}

// listValues returns the distinct values of an inner search, or false if they are too many or too
// costly to find. Both limits count only readable entities.
func (s *search) listValues() (values []entity.ID, complete bool) {
	var unread []entity.End // proven matches, which need not be loaded if there are too many
	reads := 0
	read := func(end entity.End) {
		if e, readable := s.getReadable(end); readable {
			reads += 1 + sizeKeys(len(e.JSON))
			for _, value := range s.valuesOf(&e) {
				if len(values) <= s.tune.maxValues && !slices.Contains(values, value) {
					values = append(values, value)
				}
			}
		}
	}
	for end, proven := range s.innerCandidates {
		if proven {
			unread = append(unread, end)
		} else {
			read(end)
		}
		if len(values)+len(unread) > s.tune.maxValues || reads > maxInnerReads {
			return nil, false
		}
	}
	for _, end := range unread {
		read(end)
		if len(values) > s.tune.maxValues || reads > maxInnerReads {
			return nil, false
		}
	}
	return values, true
}

// valuesOf returns the values that a readable entity contributes to the set of an inner search.
func (s *search) valuesOf(e *entity.Entity) []entity.ID {
	if !s.matches(s.req.From.ID, e) {
		return nil
	}
	return rule.Contribution(s.subquery, e)
}

// innerCandidates yields each possible match of an inner search once, and whether indexes prove
// that it is a readable match.
func (s *search) innerCandidates(yield func(end entity.End, proven bool) bool) {
	part := s.collectionState(s.req.From.ID)
	s.substitute(part)
	if s.err != nil {
		return
	}
	if part.from.ID == 0 || part.hidesAll() {
		return
	}
	p := s.newPlanner(part)
	if p == nil || (part.rule == nil && p.yieldRange(yield)) {
		return
	}
	candidates := p.candidates()
	unproven := p.unprovenCandidates()
	for at, ok := candidates.Seek(0); ok && s.err == nil; at, ok = candidates.Seek(at + 1) {
		if !yield(p.item(at).end, !unproven.Contains(at)) {
			return
		}
	}
}

// yieldRange implements [search.innerCandidates] for a condition that has a range but no equality,
// and returns false for other conditions. The collection must not have hidden entities.
func (p *planner) yieldRange(yield func(entity.End, bool) bool) bool {
	var source *term
	for _, f := range p.factors {
		t := rangeSource(f)
		if t != nil && !hasRange(t) {
			return false
		}
		source = cmp.Or(source, t)
	}
	if source == nil {
		return false
	}
	s := p.search
	seen := s.newSeqSet()
	more := true
	visit := func(seq entity.Seq) {
		if !seen.has(seq) {
			seen.add(seq)
			more = yield(entity.End{Collection: p.catalog.collection, Seq: seq}, false)
		}
	}
	var u rangeUnion
	u.add(source)
	for _, seg := range u.disjoint() {
		entries := (&collector{catalog: p.catalog}).scan(seg.keyRange)
		for ok := more && entries.first(); ok; ok = more && entries.next() {
			visit(seg.leaf.seqOf(entries.key()))
		}
	}
	slices.Sort(u.ranks)
	rest := rankset.Unite(rankset.Superset{Filter: rankset.List(u.ranks), Finite: true}, p.partiallyIndexed())
	for at, ok := rest.Seek(0); ok && more && s.err == nil; at, ok = rest.Seek(at + 1) {
		visit(s.order.seq(at))
	}
	return true
}

// valueRivals returns a plan for each conjunct that large subqueries can narrow down. The plan
// iterates over the inner entities, and reads the index entries of each value.
func (p *planner) valueRivals(part *collectionState) (list []*rival) {
	if len(part.large) == 0 {
		return nil
	}
	for _, conjunct := range conjunctsOf(conjunction(part.rule, part.condition)) {
		var subqueries []*ql.Subquery
		rest := ql.MapTests(conjunct, true, func(n ql.Node, _ bool) ql.Node {
			if n, ok := n.(*ql.Subquery); ok && slices.Contains(part.large, n) && p.catalog.compare(equalsID(n.Property, entity.ID{})).kind != opaque {
				subqueries = append(subqueries, n)
				return &ql.Truth{}
			}
			return n
		})
		if subqueries != nil {
			r := p.newRival("values")
			r.run = func() bool { return r.readValues(subqueries, rest) }
			r.delay = p.search.tune.headStart
			list = append(list, r)
		}
	}
	return list
}

// readValues offers the entities that match one of the subqueries or the condition rest. It returns
// false if no index serves rest.
func (r *rival) readValues(subqueries []*ql.Subquery, rest ql.Node) bool {
	s, others := r.search, (&filterBuilder{catalog: r.catalog}).build(rest, false)
	if !others.Finite {
		return false
	}
	r.offerAll(rankset.Intersect(others, r.candidates()))
	entries := &runCursor{search: s}
	for _, n := range subqueries {
		inner, err := s.inner(n)
		if s.fail(err) {
			break
		}
		seen := map[entity.ID]bool{}
		for end := range inner.innerCandidates {
			var values []entity.ID
			if e, readable := inner.fetchReadable(end); readable {
				values = inner.valuesOf(&e)
			}
			for _, value := range values {
				if seen[value] || s.fail(inner.err) {
					continue
				}
				if (n.Lookup || needsSearch(n)) && !s.fail(s.meter.retain(cachedProbeSize)) { // Other values do not repeat.
					seen[value] = true
				}
				s.noteValue(n, value)
				r.readValue(r.catalog.compare(equalsID(n.Property, value)), entries)
			}
			if s.err != nil {
				break
			}
		}
		s.fail(inner.takeError())
	}
	return true
}

// readValue offers the entities that satisfy an equality and can be on the page. It ignores the
// query's other index runs, because their hidden entries would cost a seek for every value.
func (r *rival) readValue(t *term, entries *runCursor) {
	s, from := r.search, uint64(0)
	if s.order.isDefault() {
		from, _ = s.firstRank()
	} else if w := r.branchWalk(&branch{terms: []*term{t}}); w != nil && s.order.maxStringLen == keys.MaxValue {
		r.mergeBranches([]*orderedWalk{w}, nil)
		s.open = slices.DeleteFunc(s.open, func(c *scan) bool { return c.iterator == nil })
		return
	}
	if t.kind != atRun {
		r.readTerm(t, from)
		return
	}
	run := entries.newRun(t.leaf.run)
	for at := run.firstKey(from); at != rankset.End && s.err == nil; at = run.firstKey(at + 1) {
		var pos [8]byte
		if s.order.isDefault() && !r.best.wants(binary.BigEndian.AppendUint64(pos[:0], at)) {
			return
		}
		r.offerOnce(s.order.seq(at))
	}
}

// hasWalk reports whether a list has a walk over the same range as w.
func hasWalk(list []*orderedWalk, w *orderedWalk) bool {
	return slices.ContainsFunc(list, func(o *orderedWalk) bool { return bytes.Equal(o.lower, w.lower) && bytes.Equal(o.upper, w.upper) })
}

// sortedWalk returns a started walk that yields every match in exactly the order of the result, or
// nil if no such walk is likely to be the best plan for a query with subqueries.
func (p *planner) sortedWalk(part *collectionState, branches []branch) walk {
	s := p.search
	if !part.hasSubqueries || !s.order.canMergeWalks() || len(branches) > s.tune.streams {
		return nil
	}
	var walks []*orderedWalk
	for i := range branches {
		var best *orderedWalk
		branchPlanner := p.forBranch(&branches[i])
		for _, x := range p.catalog.composites() {
			if w := branchPlanner.compositeWalk(x); w != nil && w.fixed > 0 && w.betterThan(best) {
				best = w
			}
		}
		if best == nil || best.tieOrder != alreadySorted {
			walks = nil
			break
		}
		if !hasWalk(walks, best) {
			walks = append(walks, best)
		}
	}
	if walks != nil && p.isFullyIndexed() {
		return startMerged(walks)
	}
	if kind := s.order.keys[0].kind; len(part.large) > 0 && (kind == byCreated || kind == byModified) {
		if w := p.propertyWalk(); w != nil && p.isFullyIndexed() {
			return w.walk
		}
	}
	return nil
}

// emitWalk is the base plan of a query that has a [planner.sortedWalk].
func (p *planner) emitWalk(w walk) {
	s, load := p.search, p.search.getReadable
	if _, sequential := w.(*plainWalk); sequential {
		load = s.fetchReadable
	}
	for seq, _, ok := w.next(); ok; seq, _, ok = w.next() {
		if e, readable := load(entity.End{Collection: p.catalog.collection, Seq: seq}); readable {
			if matches, _ := s.evaluate(p.matcher, &e); matches && !s.emit(p.catalog.collection, &e, 0, p.matcher.distance) {
				return
			}
		}
	}
}
