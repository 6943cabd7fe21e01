package query

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file implements the query plans that compete with the base plan when a read rule applies;
// see restricted.go. Each plan processes one index entry at a time. A plan must not batch entries
// or limit their number, because the entries of hidden entities would then affect its timing and
// could be detected.

const (
	// maxRangeRivals is the maximum number of range conditions in a query that get their own
	// competing plan.
	maxRangeRivals = 3
	// maxCheckedRuns is the maximum number of index key ranges that a competing plan searches to
	// find out whether an entity is readable before loading it. If the read rule needs more ranges,
	// as it can for a caller in many groups, the seeks would cost more than loading the entity.
	maxCheckedRuns = 16
)

// rivals returns the plans that read rings or ranges, the most promising first. The
// choice depends only on the query, the read rule and the collection settings. For a query in the
// default order, the last argument is the rank at which the page starts. Only the given conjuncts
// are considered for range plans.
func (p *planner) rivals(factors []*term, from uint64) (list []*rival) {
	var circle *ql.Within
	if !p.search.order.isDefault() {
		circle = p.sortedCircle()
		if circle != nil {
			r := p.newRival("rings")
			r.run = func() bool { r.searchRings(circle); return true }
			list = append(list, r)
		}
	}
	ranges := 0
	for _, f := range factors {
		source := rangeSource(f)
		if source == nil || (source.kind != nothing && !hasRange(source)) {
			continue
		}
		isReadByRings := circle != nil && f.leaf != nil && f.leaf.circle == circle
		if isReadByRings {
			continue
		}
		r := p.newRival("range")
		r.run = func() bool { r.readCandidates(source, from); return true }
		list = append(list, r)
		ranges++
		if ranges == maxRangeRivals {
			break
		}
	}
	return list
}

// orderedRivals returns the candidate plans that read an index whose order matches the query's sort
// order.
func (p *planner) orderedRivals(branches []branch) (list []*rival) {
	if p.search.order.isDefault() {
		return nil
	}
	if p.search.order.maxStringLen < keys.MaxValue {
		// The query compares fewer leading bytes of each string than the indexes store, so no index
		// matches the query's sort order.
		return nil
	}
	if len(branches) > 0 {
		r := p.newRival("branches")
		var walks []*orderedWalk
		var others []ql.Node // rule branches that have no suitable composite index
		for i := range branches {
			if w := r.branchWalk(&branches[i]); w == nil {
				others = append(others, ql.All(branches[i].equalities...))
			} else if !p.search.collectionState(p.catalog.collection).hasSubqueries || !hasWalk(walks, w) {
				walks = append(walks, w)
			}
		}
		p.search.fail(r.search.err)
		p.search.fail(p.search.meter.retain(len(walks) * (nodeSize + 8*len(p.factors))))
		r.run = func() bool { r.mergeBranches(walks, others); return true }
		if len(others) == 0 {
			r.first = true
			return []*rival{r}
		}
		if len(walks) > 0 {
			list = append(list, r)
		}
	}
	r := p.newRival("walk")
	r.run = func() bool {
		w := r.bestWalk()
		if w != nil {
			r.walkInOrder(w)
		}
		return w != nil
	}
	return append(list, r)
}

// branchWalk returns the best composite index traversal for one branch (alternative) of the read
// rule. The index must have a leading key that the branch constrains to a single value. The result
// is nil if there is no such index. The caller must start the traversal.
func (p *planner) branchWalk(b *branch) (best *orderedWalk) {
	p = p.forBranch(b)
	for _, x := range p.catalog.composites() {
		w := p.compositeWalk(x)
		if w != nil && w.betterThan(best) && slices.ContainsFunc(b.terms, func(t *term) bool { return !slices.Contains(w.rest, t) }) {
			best = w
		}
	}
	return best
}

// mergeBranches collects candidates for the page from every "or" branch of the read rule. The first
// argument holds an index traversal for each branch that has a suitable index; each traversal is
// read only as far as the page requires. The second argument holds the remaining branches, for
// which every entity that might match is evaluated.
func (r *rival) mergeBranches(walks []*orderedWalk, others []ql.Node) {
	for _, w := range walks {
		w.start()
		r.walkInOrder(w)
		if v, ok := w.walk.(*valueWalk); ok && r.search.fail(v.scan.close()) {
			return
		}
	}
	if len(others) > 0 {
		b := filterBuilder{catalog: r.catalog}
		r.offerAll(rankset.Intersect(b.build(ql.Any(others...), false), r.candidates()))
	}
}

// walkInOrder adds the entities of w to r.best, stopping when no remaining entity can be on the
// page. The walk must already have been started.
func (r *rival) walkInOrder(w *orderedWalk) {
	var last []byte // greatest sort position of any matching entity found so far
	pageComplete := func() bool { return r.best.full() && bytes.Compare(last, r.best.items[0].pos) >= 0 }
	visit := func(seq entity.Seq) bool {
		if pos := r.offerIndexed(seq); bytes.Compare(pos, last) > 0 {
			last = append(last[:0], pos...)
		}
		return r.search.err == nil && (w.tieOrder != alreadySorted || !pageComplete())
	}
	if w.walk != nil {
		for seq, newGroup, ok := w.walk.next(); ok; seq, newGroup, ok = w.walk.next() {
			if (newGroup && pageComplete()) || !visit(seq) {
				return
			}
		}
	}
	if w.missing != nil && !pageComplete() {
		candidates := r.candidates()
		r.eachMissing(w, &candidates, visit)
	}
}

// searchRings collects candidates for the page from successively larger rings around the center of
// within. It stops when the remaining entities are too far away to be on the page.
func (r *rival) searchRings(within *ql.Within) {
	property := r.catalog.property(within.Property)
	r.search.eachRing(within, func(radius float64, inner, outer int64) bool {
		for _, cells := range r.catalog.circle(property, within, radius).ranges {
			r.eachEntry(cells, func(key, value []byte) {
				mm, ok := distanceOf(within, value)
				inRing := ok && inner < mm && mm <= outer
				if inRing && !r.best.tooFar(mm) {
					r.offerOnce(keys.Tail(key))
				}
			})
		}
		return r.search.err == nil && !r.best.tooFar(outer+1)
	})
}

// rangeSource simplifies t to a union of index lookups that finds every entity that matches t, and
// possibly others. It keeps only one operand of each conjunction. It returns nil if t cannot be
// simplified in this way.
func rangeSource(t *term) *term {
	switch t.kind {
	case nothing, listed, atRun, inRanges:
		return t
	case allOf:
		for _, part := range t.parts {
			if source := rangeSource(part); source != nil {
				return source
			}
		}
	case anyOf:
		union := &term{kind: anyOf, parts: make([]*term, len(t.parts))}
		for i, part := range t.parts {
			union.parts[i] = rangeSource(part)
			if union.parts[i] == nil {
				return nil
			}
		}
		return union
	}
	return nil
}

// hasRange reports whether evaluating t involves scanning a range of index values. The base plan
// does not use indexes for such terms, so a query that contains one gets an additional competing
// plan.
func hasRange(t *term) bool { return t.kind == inRanges || slices.ContainsFunc(t.parts, hasRange) }

// readTerm collects candidates for the page by reading the index entries of t, which must be a
// result of rangeSource. If the query uses the default sort order, readTerm skips entities that
// fall outside the page. The from argument is the rank at which the page starts.
func (r *rival) readTerm(t *term, from uint64) {
	s := r.search
	offer := func(seq entity.Seq) {
		var pos [8]byte
		rank := s.order.rank(seq)
		if !s.order.isDefault() || (rank >= from && r.best.wants(binary.BigEndian.AppendUint64(pos[:0], rank))) {
			r.offerOnce(seq)
		}
	}
	var u rangeUnion
	u.add(t)
	slices.Sort(u.ranks)
	for _, rank := range slices.Compact(u.ranks) {
		offer(s.order.seq(rank))
	}
	for _, seg := range u.disjoint() {
		r.eachEntry(seg.keyRange, func(key, value []byte) {
			if seg.test == nil || seg.test(key, value) != no {
				offer(seg.leaf.seqOf(key))
			}
		})
	}
}

// rangeUnion collects the index ranges of a term returned by rangeSource.
type rangeUnion struct {
	segments []segment
	ranks    []uint64 // ranks of the entities that the query selects by UUID
}

// segment is a key range in one index.
type segment struct {
	keyRange
	leaf *leaf
	test func(key, value []byte) verdict // filters the entries; nil accepts all entries
}

func (u *rangeUnion) add(t *term) {
	switch t.kind {
	case listed:
		u.ranks = append(u.ranks, t.leaf.ranks...)
	case atRun:
		u.segments = append(u.segments, segment{keyRange: keyRange{t.leaf.run, keys.Successor(t.leaf.run)}, leaf: t.leaf})
	case inRanges:
		for _, bounds := range t.leaf.ranges {
			u.segments = append(u.segments, segment{keyRange: bounds, leaf: t.leaf, test: t.leaf.test})
		}
	case anyOf:
		for _, part := range t.parts {
			u.add(part)
		}
	}
}

// disjoint merges overlapping segments so that each key is read only once. This limits timing
// attacks: by repeating a comparison, an attacker could otherwise multiply the time spent on the
// key of an entity that the read rule hides.
func (u *rangeUnion) disjoint() (merged []segment) {
	all := slices.DeleteFunc(u.segments, func(seg segment) bool { return seg.empty() })
	slices.SortFunc(all, func(a, b segment) int { return bytes.Compare(a.lower, b.lower) })
	for _, seg := range all {
		if len(merged) == 0 || bytes.Compare(seg.lower, merged[len(merged)-1].upper) >= 0 {
			merged = append(merged, seg)
			continue
		}
		last := &merged[len(merged)-1]
		last.test = nil
		if bytes.Compare(seg.upper, last.upper) > 0 {
			last.upper = seg.upper
		}
	}
	return merged
}

// eachEntry calls visit for each index entry in a range. visit must not retain its arguments.
func (r *rival) eachEntry(bounds keyRange, visit func(key, value []byte)) {
	if bounds.empty() {
		return
	}
	scan := (&collector{catalog: r.catalog}).scan(bounds)
	for ok := scan.first(); ok; ok = scan.next() {
		visit(scan.key(), scan.value())
	}
}

// offerAll calls r.offer for the entities in set, which must be finite.
func (r *rival) offerAll(set rankset.Superset) {
	s, from := r.search, uint64(0)
	if s.order.isDefault() {
		from, _ = s.firstRank()
	}
	for at, ok := set.Seek(from); ok && s.err == nil; at, ok = set.Seek(at + 1) {
		var pos [8]byte
		if s.order.isDefault() && !r.best.wants(binary.BigEndian.AppendUint64(pos[:0], at)) {
			return
		}
		r.offer(s.order.seq(at))
	}
}

// offerOnce is like offerIndexed, but skips an entity that has already been selected for the page.
func (r *rival) offerOnce(seq entity.Seq) {
	if !r.best.members[seq] && (r.evaluated == nil || !r.evaluated.has(seq)) {
		r.offerIndexed(seq)
	}
}

// offerIndexed is like offer, but first uses the read rule's indexes to avoid loading an entity
// that the viewer may not read. It also skips partially indexed entities, which [rival.execute]
// evaluates last.
func (r *rival) offerIndexed(seq entity.Seq) []byte {
	s, rank := r.search, r.search.order.rank(seq)
	if readable := s.readable(s.collectionState(r.catalog.collection)); readable.Runs <= maxCheckedRuns {
		if !readable.Contains(rank) {
			return nil
		}
	} else if s.excluded(r.item(rank).end) {
		return nil
	}
	if r.omitted.Contains(rank) {
		return nil
	}
	return r.offer(seq)
}

// offer loads an entity and, if it is readable and matches the query, passes it to r.best. For a
// match, it returns the sort position, which is valid until the next call. Otherwise it returns an
// empty slice.
func (r *rival) offer(seq entity.Seq) []byte {
	s := r.search
	end := entity.End{Collection: r.catalog.collection, Seq: seq}
	s.pos = s.pos[:0]
	if e, ok := s.fetchReadable(end); ok {
		if r.matches == nil {
			s.consider(r.best, r.matcher, &e, end, 0)
		} else if matches, _ := s.evaluate(r.matcher, &e); matches {
			r.matches.add(seq)
		}
		if r.evaluated != nil {
			r.evaluated.add(seq)
		}
	}
	return s.pos
}
