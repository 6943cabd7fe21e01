package query

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// term is a query condition translated into operations on the indexes of a collection.
type term struct {
	kind  termKind
	parts []*term
	leaf  *leaf
}

type termKind byte

const (
	everything termKind = iota // the term matches every entity
	nothing                    // the term matches no entity
	opaque                     // the term cannot be evaluated with an index
	// An atRun term matches the index entries for a single value. These entries are stored in the
	// default result order.
	atRun
	// An inRanges term matches the entries in one or more index key ranges. The ranges can yield
	// entities in any order and more than once.
	inRanges
	listed // the term matches an explicit list of entities
	allOf
	anyOf
	noneOf // negation of the term's only operand
)

// leaf is a comparison that can be evaluated with an index.
type leaf struct {
	index string // index name, for display in query plans
	// property is the compared property if the comparison selects a simple range of that property's
	// ordered index. Otherwise it is nil.
	property *property
	// bounds returns the range of index keys under prefix whose values satisfy the comparison. The
	// descending argument specifies whether the index stores the values in descending order.
	bounds func(prefix []byte, descending bool) keyRange
	equal  *entity.Value // operand of an equality, or the missing value for a null test; otherwise nil

	run    []byte     // index key prefix, if the term's kind is atRun
	ranges []keyRange // index key ranges, if the term's kind is inRanges
	test   func(key, value []byte) verdict
	ranks  []uint64 // ranks of the matching entities, if the term is an explicit list of entities
	circle *ql.Within
	// inexact is set if the index can yield entities that do not satisfy the comparison.
	inexact bool
}

// seqOf returns the entity sequence number in one of the leaf's index keys.
func (l *leaf) seqOf(key []byte) entity.Seq {
	if l.property != nil && (l.property.id == keys.PropCreated || l.property.id == keys.PropModified) {
		return keys.TimeTail(key)
	}
	return keys.Tail(key)
}

// keyRange is the half-open key range [lower, upper).
type keyRange struct{ lower, upper []byte }

func (r keyRange) empty() bool { return bytes.Compare(r.lower, r.upper) >= 0 }

func (r keyRange) intersect(o keyRange) keyRange {
	if bytes.Compare(o.lower, r.lower) > 0 {
		r.lower = o.lower
	}
	if bytes.Compare(o.upper, r.upper) < 0 {
		r.upper = o.upper
	}
	return r
}

// verdict is the result of testing a comparison against an index entry.
type verdict byte

const (
	no verdict = iota
	yes
	maybe // the entry is inconclusive, for example because its value is truncated
)

func constant(value bool) *term {
	if value {
		return &term{kind: everything}
	}
	return &term{kind: nothing}
}

// term translates a condition into index operations.
func (c *catalog) term(n ql.Node) *term {
	switch n := n.(type) {
	case nil:
		return constant(true)
	case *ql.And:
		return c.allOf(n.List)
	case *ql.Or:
		return c.anyOf(n.List)
	case *ql.Not:
		part := c.term(n.Of)
		switch part.kind {
		case everything, nothing:
			return constant(part.kind == nothing)
		case opaque:
			if exists, ok := n.Of.(*ql.Exists); ok && exists.Skipped == 0 {
				return c.nullTest(exists.Property)
			}
			return &term{kind: opaque}
		}
		return &term{kind: noneOf, parts: []*term{part}}
	case *ql.Truth:
		return constant(n.Value)
	case *ql.Compare:
		return c.compare(n)
	case *ql.Contains:
		return c.contains(n)
	case *ql.Within:
		return c.within(n)
	case *ql.Exists:
		if n.Skipped == 0 { // No index has the skipped values.
			return c.exists(n)
		}
	case *ql.Search:
		return c.searchTerm(n)
	case *ql.Element:
		return c.element(n)
	}
	return &term{kind: opaque}
}

// element returns the term for "any". An index does not record which object has a value, so the
// term has an opaque part, which keeps plans from proving or negating it.
func (c *catalog) element(n *ql.Element) *term {
	unproven := &term{kind: opaque}
	candidates := c.term(n.Implied())
	switch candidates.kind {
	case nothing:
		return candidates
	case everything, opaque:
		return unproven
	case allOf:
		return &term{kind: allOf, parts: append(candidates.parts, unproven)}
	}
	return &term{kind: allOf, parts: []*term{candidates, unproven}}
}

func (c *catalog) allOf(list []ql.Node) *term {
	all := &term{kind: allOf}
	for _, n := range list {
		switch part := c.term(n); part.kind {
		case nothing:
			return part
		case everything:
		case allOf:
			all.parts = append(all.parts, part.parts...)
		default:
			all.parts = append(all.parts, part)
		}
	}
	if !c.narrow(all) {
		return constant(false)
	}
	switch len(all.parts) {
	case 0:
		return constant(true)
	case 1:
		return all.parts[0]
	}
	return all
}

// narrow intersects the ranges in a conjunction that apply to the same single-valued property. It
// returns false if an intersection is empty.
func (c *catalog) narrow(all *term) bool {
	merged := make(map[*property]*leaf)
	kept := all.parts[:0]
	for _, part := range all.parts {
		if part.kind != inRanges || part.leaf.bounds == nil || !c.singleValued(part.leaf.property) {
			kept = append(kept, part)
			continue
		}
		first := merged[part.leaf.property]
		if first == nil {
			own := *part.leaf
			part = &term{kind: inRanges, leaf: &own}
			merged[own.property] = &own
			kept = append(kept, part)
			continue
		}
		first.ranges = []keyRange{first.ranges[0].intersect(part.leaf.ranges[0])}
		if first.ranges[0].empty() {
			return false
		}
		firstBounds, partBounds := first.bounds, part.leaf.bounds
		first.bounds = func(prefix []byte, descending bool) keyRange {
			return firstBounds(prefix, descending).intersect(partBounds(prefix, descending))
		}
		first.inexact = first.inexact || part.leaf.inexact
	}
	all.parts = kept
	return true
}

func (c *catalog) anyOf(list []ql.Node) *term {
	some := &term{kind: anyOf}
	for _, n := range list {
		switch part := c.term(n); part.kind {
		case everything:
			return part
		case nothing:
		case opaque:
			return &term{kind: opaque}
		default:
			some.parts = append(some.parts, part)
		}
	}
	switch len(some.parts) {
	case 0:
		return constant(false)
	case 1:
		return some.parts[0]
	}
	if len(list) == 2 {
		return cmp.Or(c.storedForm(list, some.parts), some)
	}
	return some
}

// storedForm simplifies two alternatives that compare a property with values of different classes,
// as the client does for a Date. If the index has no value of one class, it returns the term of the
// other, which can then limit an index range. Otherwise it returns nil.
//
// Like [catalog.singleValued], the result depends on all entities, but not on the query's values.
func (c *catalog) storedForm(list []ql.Node, parts []*term) *term {
	var compared [2]*ql.Compare
	for i, n := range list {
		compared[i], _ = conjunctsOf(n)[0].(*ql.Compare)
		if compared[i] == nil || cond.IsSystem(compared[i].Property) {
			return nil
		}
	}
	if compared[0].Property != compared[1].Property || compared[0].Value.Class == compared[1].Value.Class {
		return nil
	}
	s := c.search
	p := c.property(compared[0].Property)
	if !p.covered || !p.usable || !p.hasID {
		return nil
	}
	prefix := keys.AppendOrdered(nil, s.view.Partition(), s.req.App, c.storage, p.id)
	for i, n := range compared {
		ofClass := keys.AppendValue(slices.Clip(prefix), &n.Value)[:len(prefix)+1]
		values := s.scan(ofClass, keys.Successor(ofClass))
		isStored := values.first()
		if !s.fail(values.close()) && !isStored {
			return parts[1-i]
		}
	}
	return nil
}
