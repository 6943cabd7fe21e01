package query

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// separateSet holds the entities that every plan skips, because their index entries would mislead
// it. They are evaluated one by one, and merged into the page or the aggregate. They are:
//
//   - Entities in which a queried property is not indexed (unindexed.go).
//   - Entities that have several values for a property that the condition limits to a range. For
//     example, [0, 9] satisfies "n > 3 and n < 5", but has no index entry in that range.
//   - Entities that [Request.Pending] replaces. Their pending versions are evaluated instead.
//   - Orphans that an aggregate has listed (orphans.go). They are not evaluated.
//
// A copy of the set is not affected by later additions.
type separateSet struct {
	skipped    []entity.Seq // in ascending order
	candidates []entity.Seq // the skipped entities that can match, in ascending order
	arrays     []string     // properties for which only skipped entities have several values
}

// add makes plans skip more entities. It ignores the candidates that are already skipped, because
// such an entity may have been replaced.
func (set *separateSet) add(skipped, candidates []entity.Seq) {
	candidates = slices.DeleteFunc(slices.Clone(candidates), func(seq entity.Seq) bool { return containsSeq(set.skipped, seq) })
	set.skipped = sortedUnion(set.skipped, skipped)
	set.candidates = sortedUnion(set.candidates, candidates)
}

// sortedUnion returns the distinct elements of the lists in a new slice, in ascending order.
func sortedUnion(lists ...[]entity.Seq) []entity.Seq {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}

// isSeparate reports whether plans must skip a stored entity.
func (s *search) isSeparate(seq entity.Seq) bool {
	return len(s.separate.skipped) > 0 && containsSeq(s.separate.skipped, seq)
}

func containsSeq(sorted []entity.Seq, seq entity.Seq) bool {
	_, found := slices.BinarySearch(sorted, seq)
	return found
}

// findSeparate fills s.separate, except for the partially indexed entities.
func (s *search) findSeparate() {
	part := s.collectionState(s.req.From.ID)
	if part == nil || part.from.ID == 0 || part.hidesAll() {
		return
	}
	s.separate.add(s.req.Pending.Replaced, nil)
	if orphans := s.req.orphans; orphans != nil {
		s.fail(s.meter.retain(orphanSize * len(orphans.seqs)))
		s.separate.add(orphans.seqs, nil)
	}
	names, seqs := s.findArrays(part)
	if len(seqs) > 0 {
		s.separate.add(seqs, s.candidatesAmong(part, seqs))
		s.separate.arrays = names
	}
}

// maxSeparateArrays is the number of entities after which [search.findArrays] ignores further
// properties. Their memory is not charged, because the entities may be hidden.
const maxSeparateArrays = 400

// findArrays returns the properties that the condition limits to a range and for which only a few
// entities have several values. It also returns those entities.
func (s *search) findArrays(part *collectionState) (names []string, seqs []entity.Seq) {
	var c *catalog
	ql.Walk(part.condition, func(n ql.Node) {
		compare, ok := n.(*ql.Compare)
		if !ok || (compare.Op == ql.Equal && !compare.IsPattern()) {
			return
		}
		if cond.IsSystem(compare.Property) || len(seqs) >= maxSeparateArrays || slices.Contains(names, compare.Property) {
			return
		}
		if c == nil {
			c = s.newCatalog(part.settings)
		}
		if p := c.property(compare.Property); !c.singleValued(p) && p.stats.ListsAll() {
			names, seqs = append(names, p.name), sortedUnion(seqs, p.stats.Listed)
		}
	})
	return names, seqs
}

// candidatesAmong returns the entities that the equalities of the read rule and of the condition do
// not exclude, so that a query need not load the entities of other users.
func (s *search) candidatesAmong(part *collectionState, seqs []entity.Seq) (found []entity.Seq) {
	s.substitute(part)
	p := s.newPlanner(part)
	if p == nil {
		return nil
	}
	candidates := p.candidates()
	for _, seq := range slices.Backward(seqs) {
		if s.err == nil && candidates.Contains(s.order.rank(seq)) {
			found = append(found, seq)
		}
	}
	part.readable, s.runs = nil, 0 // Leave the plan its full number of iterators.
	return found
}

// eachSeparateMatch calls visit for each readable match among the separate entities, while the
// matcher holds its values. visit must not retain the entity.
func (s *search) eachSeparateMatch(visit func(*entity.Entity)) {
	offer := func(e *entity.Entity) {
		l := s.matcher(s.req.From.ID)
		if l == nil || l.neverMatches {
			return
		}
		if matches, _ := s.evaluateAny(l, e); matches {
			visit(e)
		}
	}
	for _, seq := range slices.Backward(s.separate.candidates) { // Storage order is newest first.
		if s.err != nil {
			return
		}
		if e, readable := s.fetchReadable(entity.End{Collection: s.req.From.ID, Seq: seq}); readable {
			offer(&e)
		}
	}
	for _, pending := range s.req.Pending.Entities {
		if !s.fail(s.meter.add(1)) && s.admit(s.req.From.ID, &pending) {
			offer(&pending)
		}
	}
}

// aggregateSeparate adds the separate matches to an aggregation.
func (s *search) aggregateSeparate(a *Aggregation) {
	s.eachSeparateMatch(func(e *entity.Entity) {
		s.addJoined(a, s.collectionState(s.req.From.ID).joins, e, s.req.From.Type)
	})
}

// checkAssigned returns an error if a query, which may be nil, names an unassigned property.
func (p *Pending) checkAssigned(q *ql.Query) error {
	if q == nil || len(p.Unassigned) == 0 {
		return nil
	}
	names := q.Properties()
	for _, column := range q.Columns {
		names = append(names, column.Property)
	}
	for _, property := range p.Unassigned {
		if slices.ContainsFunc(names, func(name string) bool { return casefold.Equal(name, property) }) {
			return fault.New(fault.IllegalArgument, "cannot query property %.100q after creating an entity, because its value is assigned at commit; read first", property)
		}
	}
	return nil
}

// mergedMatches holds the separate matches that are inserted between the rows that a plan emits.
type mergedMatches struct {
	items  []item // in result order
	next   int    // number of items that have been added to the page or skipped
	offset int    // number of rows to skip, including those that the plan skips
}

// collection executes a query over a collection. [search.findSeparate] must have run.
func (s *search) collection() {
	part := s.collectionState(s.req.From.ID)
	if part == nil {
		return
	}
	runPlan := s.planAndRun
	switch {
	case part.from.ID == 0: // Only pending entities exist.
		runPlan = func(*collectionState) {}
	case part.isRestricted():
		runPlan = s.runRestricted
	case part.condition != nil || s.order.explicit:
		s.findUnindexed(part)
	}
	if len(s.separate.candidates) == 0 && len(s.req.Pending.Entities) == 0 {
		runPlan(part)
		return
	}
	s.substitute(part) // The plan shares the matcher, which must have the final condition.
	before := s.meter.examined
	s.merged = mergedMatches{items: s.firstSeparateMatches(), offset: s.offset}
	examined := s.meter.examined - before
	// A plan skips entities without loading them, so it may skip only those that precede the page
	// wherever the separate matches belong.
	s.offset = max(0, s.offset-len(s.merged.items))
	runPlan(part)
	s.mergeUntil(nil)
	s.offset = s.merged.offset
	s.merged = mergedMatches{}
	s.explain(func() *Plan { return s.planWithSeparate(examined) })
}

// firstSeparateMatches returns the separate matches that can be on the page or within its offset,
// in result order.
func (s *search) firstSeparateMatches() []item {
	if s.req.Limit == 0 {
		return nil
	}
	best := s.newTopK()
	from, _ := s.firstRank()
	s.eachSeparateMatch(func(e *entity.Entity) {
		if s.order.isDefault() && s.order.rank(e.Seq) < from {
			return
		}
		s.pos = s.matcher(s.req.From.ID).appendPosition(s.pos[:0], e, e.Seq)
		if !s.fail(s.meter.retain(best.growth(s.pos))) {
			best.offer(s.pos, entity.End{Collection: s.req.From.ID, Seq: e.Seq}, 0)
		}
	})
	return best.sorted()
}

// isMerging reports whether the separate matches can still affect the next row of the plan.
func (s *search) isMerging() bool {
	return s.merged.next < len(s.merged.items) || s.skipped < s.merged.offset
}

// mergeBefore adds the separate matches that precede a row to the page. It returns false if they
// have filled the page or the search has failed.
func (s *search) mergeBefore(row *Row) bool {
	if s.merged.next == len(s.merged.items) {
		return true
	}
	own := *row // Only this copy escapes to the heap.
	pos, err := s.positionOf(&own)
	return !s.fail(err) && s.mergeUntil(pos)
}

// mergeUntil is like [search.mergeBefore] for a position, or for the end of the result if it is
// nil.
func (s *search) mergeUntil(pos []byte) bool {
	for m := &s.merged; s.err == nil && !s.full(); m.next++ {
		if m.next == len(m.items) || (pos != nil && bytes.Compare(m.items[m.next].pos, pos) > 0) {
			return true
		}
		if row, ok := s.row(&m.items[m.next], nil); ok {
			s.addRow(row)
		}
	}
	return false
}

// planWithSeparate returns the recorded plan with a step for the separate entities.
func (s *search) planWithSeparate(examined int) *Plan {
	var reasons []string
	for _, o := range s.omissions {
		if !o.overLimit {
			reasons = append(reasons, o.String())
		}
	}
	for _, name := range s.separate.arrays {
		reasons = append(reasons, fmt.Sprintf("%q has several values in some entities", name))
	}
	step := &Plan{Kind: "look at", Detail: strings.Join(reasons, ", "), Estimated: len(s.separate.candidates), Examined: examined}
	if s.plan == nil { // A query records its plan only once it has become slow.
		return step
	}
	return &Plan{Kind: "merge", Estimated: s.plan.Estimated, Examined: s.plan.Examined + examined, Parts: []*Plan{s.plan, step}}
}
