package query

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file evaluates a collection's read rule from its indexes, without reading entities, so that
// large entities that the viewer cannot read add almost nothing to the cost of a query. The
// evaluation only excludes entities. It never grants access: the rule remains part of the query's
// condition, which decides for every entity that is not excluded.

// endRank is greater than the rank of every entity.
const endRank = ^uint64(0)

// rankFilter is a set of entities, identified by rank.
type rankFilter interface {
	// lowerBound returns rank if the set contains it. Otherwise it returns a greater rank, and
	// the set contains nothing between the two. Ranks may be requested in any order. The result
	// is meaningless if the search has failed.
	lowerBound(rank uint64) uint64
}

// readable is a superset of the entities of one collection that the viewer may read.
type readable struct {
	filter rankFilter // nil if the indexes cannot exclude any entity
	finite bool       // filter contains only ranks of existing entities
}

// seek implements [rows], but accepts ranks in any order. The filter must not be nil.
func (r *readable) seek(rank uint64) (uint64, bool) {
	for rank != endRank {
		next := r.filter.lowerBound(rank)
		if next == rank {
			return rank, true
		}
		rank = next
	}
	return 0, false
}

// explain implements [rows]. Plans are never shown to a viewer that a rule binds.
func (r *readable) explain() *Plan { return &Plan{Kind: "rule"} }

// readable returns the entities of a collection that the viewer might be allowed to read. It returns
// nil if no rule binds the viewer, or if the indexes cannot exclude any entity.
func (s *search) readable(c entity.CollectionID) *readable {
	p := s.part(c)
	if p == nil || p.rule == nil {
		return nil
	}
	if p.readable == nil {
		b := &filterBuilder{catalog: s.newCatalog(p.settings), cursor: &runCursor{s: s}}
		b.catalog.c, b.catalog.ignoreOmissions = c, true
		r := b.build(p.rule, false)
		p.readable = &r
	}
	if p.readable.filter == nil {
		return nil
	}
	return p.readable
}

// hasReadRule reports whether a read rule can hide entities of the queried collection.
func (s *search) hasReadRule() bool {
	p := s.part(s.req.From.ID)
	return p != nil && p.rule != nil
}

// waste tracks the cost of reading large entities that did not match, in examined keys.
//
// Checking the rule's indexes costs more than reading a small entity and much less than reading a
// large one, and the size is unknown before the read. A search therefore spends only as many keys on
// checks as it has wasted on large entities. Queries over small entities make no checks at all.
type waste struct {
	total int
	spent int // on checks of the rule's indexes
}

func (w *waste) justifiesCheck() bool { return w.spent < w.total }

// excluded reports whether the rule's indexes show that the viewer cannot read an entity, so that
// the caller can skip it. It returns false if a check is not worth its cost; see [waste].
func (s *search) excluded(end entity.End) bool {
	if !s.waste.justifiesCheck() {
		return false
	}
	before, rank := s.meter.examined, s.order.rank(end.Seq)
	r := s.readable(end.Collection)
	excluded := r != nil && r.filter.lowerBound(rank) != rank
	s.waste.spent += s.meter.examined - before
	return excluded
}

// stepReadable advances a scan of entities from the entity seq to the next one in the default
// order. Like [search.excluded], it skips entities that the viewer cannot read. It seeks past them,
// because stepping onto an entity loads it from disk.
func (s *search) stepReadable(all *scan, seq entity.Seq) bool {
	if !s.waste.justifiesCheck() {
		return s.stepRank(all)
	}
	before, following := s.meter.examined, s.order.rank(seq)+1
	next, ok := following, true
	if r := s.readable(s.req.From.ID); r != nil {
		next, ok = r.seek(following)
	}
	s.waste.spent += s.meter.examined - before
	if next == following {
		return s.stepRank(all)
	}
	return ok && s.seekRank(all, s.req.From.ID, next)
}

// filterBuilder translates a read rule into a [rankFilter].
type filterBuilder struct {
	catalog *catalog
	cursor  *runCursor
}

// build returns a superset of the entities that match n, or that do not match n if negated is set.
func (b *filterBuilder) build(n ql.Node, negated bool) readable {
	switch n := n.(type) {
	case *ql.And:
		return b.combine(n.List, negated, !negated)
	case *ql.Or:
		return b.combine(n.List, negated, negated)
	case *ql.Not:
		return b.build(n.Of, !negated)
	case *ql.Truth:
		if n.Holds == negated {
			return readable{filter: unionFilter{}, finite: true}
		}
	case *ql.Compare:
		return b.compare(n, negated)
	}
	return readable{}
}

// combine returns the intersection or the union of the sets of the given conditions.
func (b *filterBuilder) combine(list []ql.Node, negated, intersect bool) readable {
	var filters []rankFilter
	finite := 0
	for _, n := range list {
		part := b.build(n, negated)
		if part.filter != nil {
			filters = append(filters, part.filter)
		}
		if part.finite {
			finite++
		}
	}
	switch {
	case intersect && len(filters) > 0:
		return readable{filter: intersectionFilter(filters), finite: finite > 0}
	case !intersect && len(filters) == len(list):
		return readable{filter: unionFilter(filters), finite: finite == len(list)}
	}
	return readable{}
}

// compare returns the set for one comparison. An entity whose property is not indexed might match,
// so it always belongs to the set.
func (b *filterBuilder) compare(n *ql.Compare, negated bool) readable {
	c := b.catalog
	var indexed readable
	switch t := c.compare(n); {
	case t.kind == nothing && !negated:
		indexed = readable{filter: unionFilter{}, finite: true}
	case t.kind == atRun && !negated:
		indexed = readable{filter: b.cursor.newRun(t.leaf.run), finite: true}
	case t.kind == atRun && !t.leaf.loose:
		return readable{filter: complementFilter{b.cursor.newRun(t.leaf.run)}}
	case t.kind == inRanges || t.kind == listed:
		indexed = readable{filter: &rangeFilter{catalog: c, term: t, negated: negated}}
	default:
		return readable{}
	}
	if _, system := systemNames[n.Property]; !system && !negated && c.settings.LeavesOut {
		bucket, mark := omissionBucket(c.settings, n.Property)
		indexed.filter = unionFilter{indexed.filter, b.cursor.newOmittedRun(c.c, bucket, mark)}
	}
	return indexed
}

// omissionBucket returns the bucket and the mark of the entities that lack index entries for a
// property.
func omissionBucket(settings *entity.Settings, property string) (uint32, index.Mark) {
	bucket, mark := index.LeftOut(property)
	if settings.Requires(property) {
		bucket = index.RequiredBucket
	}
	return bucket, mark
}

type unionFilter []rankFilter

func (u unionFilter) lowerBound(rank uint64) uint64 {
	bound := endRank
	for _, f := range u {
		if bound = min(bound, f.lowerBound(rank)); bound == rank {
			break
		}
	}
	return bound
}

type intersectionFilter []rankFilter

func (all intersectionFilter) lowerBound(rank uint64) uint64 {
	for _, f := range all {
		if bound := f.lowerBound(rank); bound != rank {
			return bound
		}
	}
	return rank
}

type complementFilter struct{ of rankFilter }

func (c complementFilter) lowerBound(rank uint64) uint64 {
	if c.of.lowerBound(rank) == rank {
		return rank + 1
	}
	return rank
}

// rangeFilter is the set of a comparison whose index entries are not ordered by rank. The entries
// must be collected in memory, so the filter contains every rank until the search has wasted as many
// keys as collecting takes.
type rangeFilter struct {
	catalog   *catalog
	term      *term
	negated   bool
	attempted int // the key limit of the last attempt to collect the entries
	collected *set
}

func (r *rangeFilter) lowerBound(rank uint64) uint64 {
	s := r.catalog.s
	limit := min(s.waste.total, s.cfg.MaxSet)
	if r.collected == nil && limit > r.attempted && s.waste.total >= 2*r.attempted {
		r.attempted = limit
		if found, ok := r.catalog.collect(r.term, limit); ok {
			r.collected = found
		}
	}
	if r.collected == nil {
		return rank
	}
	i, found := slices.BinarySearch(r.collected.ranks, rank)
	switch {
	case r.negated && found && !r.collected.loose:
		return rank + 1
	case r.negated:
		return rank
	case i == len(r.collected.ranks):
		return endRank
	}
	return r.collected.ranks[i]
}

// runCursor is an iterator that several runs share, because a rule can have one run for each of the
// viewer's groups.
type runCursor struct {
	s     *search
	scan  *scan
	owner *runFilter // the run that moved the iterator last
	key   []byte
}

// runFilter is the set of entities whose index keys have a common prefix.
type runFilter struct {
	cursor *runCursor
	prefix []byte
	mark   *index.Mark // if not nil, only keys whose value has this mark belong to the set

	// The last lookup showed that the first key at or after the rank from has the rank at.
	from, at uint64
}

func (c *runCursor) newRun(prefix []byte) *runFilter {
	return &runFilter{cursor: c, prefix: prefix, from: endRank, at: endRank}
}

// newOmittedRun returns the entities that have a mark in a bucket of [keys.AppendLeftOut].
func (c *runCursor) newOmittedRun(collection entity.CollectionID, bucket uint32, mark index.Mark) *runFilter {
	r := c.newRun(keys.AppendLeftOut(nil, c.s.view.Partition(), c.s.req.App, collection, bucket))
	r.mark = &mark
	return r
}

func (r *runFilter) lowerBound(rank uint64) uint64 {
	at := r.firstKey(rank)
	if at != rank || r.mark == nil || r.marked() {
		return at
	}
	return rank + 1
}

// firstKey returns the rank of the first key at or after rank, ignoring marks.
func (r *runFilter) firstKey(rank uint64) uint64 {
	if rank < r.from || rank > r.at {
		r.move(rank)
	}
	return r.at
}

// marked reports whether the key that firstKey found has the run's mark.
func (r *runFilter) marked() bool {
	c := r.cursor
	if c.owner != r {
		r.move(r.at)
	}
	if r.at == endRank || c.s.err != nil {
		return false
	}
	value := c.scan.value()
	return !c.s.fail(c.s.meter.add(sizeKeys(len(value)))) && r.mark.In(value)
}

// move positions the shared iterator at the run's first key at or after rank.
func (r *runFilter) move(rank uint64) {
	c, s := r.cursor, r.cursor.s
	adjacent := c.owner == r && r.at != endRank && rank == r.at+1
	if c.scan == nil {
		c.scan = s.scan(r.prefix, keys.Successor(r.prefix))
	} else if c.owner != r {
		c.scan.again(r.prefix, keys.Successor(r.prefix))
	}
	c.owner = r
	c.key = keys.AppendTail(append(c.key[:0], r.prefix...), s.order.seq(rank))
	var found bool
	switch {
	case adjacent:
		found = s.stepRank(c.scan)
	case s.order.oldest:
		found = c.scan.seekBefore(append(c.key, 0))
	default:
		found = c.scan.seek(c.key)
	}
	r.from, r.at = rank, endRank
	if found {
		r.at = s.order.rank(keys.Tail(c.scan.key()))
	}
}
