package query

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file evaluates conditions using only indexes, without reading entities. The result is a
// superset of the matching entities, so it can exclude entities but never grants access.
// [search.admit] and the matcher check every entity that is not excluded.

// readable returns a superset of the entities that the viewer may read in the collection described
// by p. The collection must have a read rule.
func (s *search) readable(p *collectionState) *rankset.Superset {
	if p.readable == nil {
		b := filterBuilder{catalog: s.newCatalog(p.settings), ranges: true}
		b.catalog.collection, b.catalog.storage = p.from.ID, s.storageOf(p.from.ID)
		r := b.build(p.rule, false)
		p.readable = &r
	}
	return p.readable
}

// waste tracks the work that a search has wasted on reading large entities that turned out to be
// hidden from the viewer. Work is measured in examined keys.
//
// A search can avoid reading a hidden entity by first checking the indexes of the read rule. That
// check can cost more than reading a small entity but much less than reading a large one, and the
// entity's size is unknown in advance. As a compromise, a search spends at most as much work on
// these checks as it has already wasted.
type waste struct {
	total int
	spent int // number of keys examined while checking the read rule's indexes
}

// excluded reports whether the read rule's indexes show that the viewer cannot read an entity, so
// that the caller can skip it. It returns false without checking if the search has used up its
// budget for such checks; see [waste].
func (s *search) excluded(end entity.End) bool {
	if s.waste.spent >= s.waste.total {
		return false
	}
	p := s.collectionState(end.Collection)
	if p == nil || p.rule == nil {
		return false
	}
	before := s.meter.examined
	excluded := !s.readable(p).Contains(s.order.rank(end.Seq))
	s.waste.spent += s.meter.examined - before
	return excluded
}

// filterBuilder translates a condition into a [rankset.Superset].
type filterBuilder struct {
	catalog *catalog
	// ranges specifies whether range comparisons are evaluated with a [rangeFilter]. It is set only
	// for read rules, never for a client's query. Whether a range fits in memory depends on the
	// index keys of entities that the client may not read, so a client could detect such entities
	// by varying the range.
	ranges bool
	// among is an optional filter that limits the result. If it is not nil, each index key range is
	// intersected with it before the ranges are combined. The intersection is eager, so that it
	// never returns the rank of an entity that the read rule's indexes show to be hidden. Such a
	// rank would cause an extra seek in each of the query's other key ranges. With hundreds of
	// ranges, an attacker could measure that delay and detect the hidden entity.
	among rankset.Filter

	// cache of the sets built so far, keyed by index key prefix, so that identical comparisons read
	// the index only once
	runs map[string]rankset.Superset
}

// build returns a superset of the entities that match n, or that do not match n if negated is set.
// n may be nil.
func (b *filterBuilder) build(n ql.Node, negated bool) rankset.Superset {
	switch n := n.(type) {
	case *ql.And:
		return b.combine(n.List, negated, !negated)
	case *ql.Or:
		return b.combine(n.List, negated, negated)
	case *ql.Not:
		return b.build(n.Of, !negated)
	case *ql.Truth:
		if n.Value == negated {
			return rankset.Empty()
		}
	case *ql.Compare:
		return b.comparison(n.Property, b.catalog.compare(n), negated)
	case *ql.Contains:
		return b.comparison(n.Property, b.catalog.contains(n), negated)
	case *ql.Element:
		if !negated {
			return b.build(n.Implied(), false)
		}
	case *ql.Search: // A search is never negated, and its index omits no entity.
		return b.indexed(b.catalog.searchTerm(n))
	}
	return rankset.Superset{}
}

// combine returns the intersection or the union of the sets of the given conditions.
func (b *filterBuilder) combine(list []ql.Node, negated, all bool) rankset.Superset {
	sets := make([]rankset.Superset, len(list))
	for i, n := range list {
		sets[i] = b.build(n, negated)
	}
	if all {
		return rankset.Intersect(sets...)
	}
	return rankset.Unite(sets...)
}

// comparison returns the set for one comparison of a property. An entity in which the property is
// not indexed might match, so it always belongs to the set.
func (b *filterBuilder) comparison(property string, t *term, negated bool) rankset.Superset {
	var set rankset.Superset
	switch {
	case t.kind == inRanges && b.ranges:
		set = rankset.Superset{Filter: &rangeFilter{catalog: b.catalog, term: t, negated: negated}}
	case !negated:
		set = b.indexed(t)
	case t.kind == atRun && !t.leaf.inexact, t.kind == listed:
		set = rankset.Complement(b.indexed(t))
	}
	if negated || set.Filter == nil {
		return set
	}
	if cond.IsSystem(property) || !b.catalog.settings.HasPartialEntities {
		return set
	}
	return rankset.Unite(set, b.omitted([]string{property}, false))
}

// indexed returns a superset of the entities that match t, ignoring entities that are only
// partially indexed. It uses only index lookups whose entries are stored in the default result
// order.
func (b *filterBuilder) indexed(t *term) rankset.Superset {
	switch t.kind {
	case nothing:
		return rankset.Empty()
	case atRun:
		return b.run(t.leaf.run)
	case listed:
		if b.among != nil {
			ranks := slices.DeleteFunc(slices.Clone(t.leaf.ranks), func(rank uint64) bool { return b.among.LowerBound(rank) != rank })
			return rankset.Superset{Filter: rankset.List(ranks), Finite: true}
		}
		return rankset.Superset{Filter: rankset.List(t.leaf.ranks), Finite: true}
	case allOf, anyOf:
		sets := make([]rankset.Superset, len(t.parts))
		for i, part := range t.parts {
			sets[i] = b.indexed(part)
		}
		if t.kind == allOf {
			return rankset.Intersect(sets...)
		}
		return rankset.Unite(sets...)
	}
	return rankset.Superset{}
}

// omitted returns the entities that lack index entries for any of the properties. If composite is
// set, the result also includes entities that are missing only from a composite index.
func (b *filterBuilder) omitted(properties []string, composite bool) rankset.Superset {
	c := b.catalog
	if !c.settings.HasPartialEntities {
		return rankset.Empty()
	}
	var sets []rankset.Superset
	add := func(bucket uint32, mark index.Mark) {
		sets = append(sets, rankset.Superset{Filter: c.search.nextCursor().newOmittedRun(c.collection, bucket, mark), Finite: true, Runs: 1})
	}
	for _, name := range properties {
		bucket, mark := omissionBucket(c.settings, name)
		add(bucket, mark)
		if composite && bucket == index.RequiredBucket {
			add(index.OmissionMark(name))
		}
	}
	return rankset.Unite(sets...)
}

// run returns the set of entities whose index keys start with prefix.
func (b *filterBuilder) run(prefix []byte) rankset.Superset {
	set, ok := b.runs[string(prefix)]
	if ok {
		return set
	}
	set = rankset.Superset{Filter: b.catalog.search.nextCursor().newRun(prefix), Finite: true, Runs: 1}
	if b.among != nil {
		set.Filter = rankset.IntersectEagerly(set.Filter, b.among)
	}
	if b.runs == nil {
		b.runs = map[string]rankset.Superset{}
	}
	b.runs[string(prefix)] = set
	return set
}

// nextCursor returns the iterator to use for a new [runFilter]. Each filter gets its own iterator
// up to a limit, after which all further filters share one.
func (s *search) nextCursor() *runCursor {
	s.runs++
	if s.runs <= s.tune.streams+1 {
		s.cursor = &runCursor{search: s}
	}
	return s.cursor
}

// omissionBucket returns the bucket number and the [index.Mark] for a property. When an entity is
// stored without index entries for the property, the entity is listed in that bucket and tagged
// with that mark.
func omissionBucket(settings *entity.Settings, property string) (uint32, index.Mark) {
	bucket, mark := index.OmissionMark(property)
	if settings.Requires(property) {
		bucket = index.RequiredBucket
	}
	return bucket, mark
}

// rangeFilter is the set of entities that match a range comparison. The index entries of a range
// are not ordered by rank, so they must first be collected in memory. To bound that cost, the
// filter examines no more keys than the search has already wasted on reading entities that turned
// out to be hidden; see [waste]. Until the entries have been collected, the filter treats every
// entity as a member.
type rangeFilter struct {
	catalog   *catalog
	term      *term
	negated   bool
	attempted int // key limit of the most recent attempt to collect the entries
	collected *collectedSet
}

func (r *rangeFilter) LowerBound(rank uint64) uint64 {
	s := r.catalog.search
	limit := min(s.waste.total, s.cfg.MaxSet)
	if r.collected == nil && limit > r.attempted && s.waste.total >= 2*r.attempted {
		r.attempted = limit
		if s.meter.borrow(limit * rankSize) {
			k := &collector{catalog: r.catalog, maxKeys: limit, reserved: true}
			r.collected, _ = k.collect(r.term)
		}
	}
	if r.collected == nil {
		return rank
	}
	switch bound := rankset.List(r.collected.ranks).LowerBound(rank); {
	case !r.negated:
		return bound
	case bound == rank && !r.collected.inexact:
		return rank + 1
	}
	return rank
}

// runCursor is an iterator that several [runFilter] values can share. Sharing bounds the number of
// iterators, because a read rule can need one filter for each of the viewer's groups.
type runCursor struct {
	search *search
	scan   *scan
	owner  *runFilter // filter that most recently positioned the iterator
	key    []byte
}

// runFilter is the set of entities whose index keys have a common prefix.
type runFilter struct {
	cursor *runCursor
	prefix []byte
	mark   *index.Mark // if not nil, only keys whose value has this mark belong to the set

	// These fields cache the most recently requested rank, and the rank of the first key at or
	// after it.
	from, at uint64
}

func (c *runCursor) newRun(prefix []byte) *runFilter {
	return &runFilter{cursor: c, prefix: prefix, from: rankset.End, at: rankset.End}
}

// newOmittedRun returns the set of entities in which a property was left unindexed. The bucket and
// mark identify the property; see [keys.AppendLeftOut].
func (c *runCursor) newOmittedRun(collection entity.CollectionID, bucket uint32, mark index.Mark) *runFilter {
	r := c.newRun(keys.AppendLeftOut(nil, c.search.view.Partition(), c.search.req.App, c.search.storageOf(collection), bucket))
	r.mark = &mark
	return r
}

func (r *runFilter) LowerBound(rank uint64) uint64 {
	at := r.firstKey(rank)
	if at != rank || r.mark == nil || r.marked() {
		return at
	}
	return rank + 1
}

// firstKey returns the smallest rank, at or after the given rank, for which the filter has an index
// key. It ignores r.mark.
func (r *runFilter) firstKey(rank uint64) uint64 {
	if rank < r.from || rank > r.at {
		r.move(rank)
	}
	return r.at
}

// marked reports whether the index entry most recently found by firstKey has r.mark in its value.
func (r *runFilter) marked() bool {
	c := r.cursor
	if c.owner != r {
		r.move(r.at)
	}
	if r.at == rankset.End || c.search.err != nil {
		return false
	}
	value := c.scan.value()
	return !c.search.fail(c.search.meter.add(sizeKeys(len(value)))) && r.mark.In(value)
}

// move positions the shared iterator at the filter's first key at or after rank.
func (r *runFilter) move(rank uint64) {
	c, s := r.cursor, r.cursor.search
	adjacent := c.owner == r && r.at != rankset.End && rank == r.at+1
	if c.scan == nil {
		c.scan = s.scan(r.prefix, keys.Successor(r.prefix))
	} else if c.owner != r {
		c.scan.setBounds(r.prefix, keys.Successor(r.prefix))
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
	r.from, r.at = rank, rankset.End
	if found {
		r.at = s.order.rank(keys.Tail(c.scan.key()))
	}
}
