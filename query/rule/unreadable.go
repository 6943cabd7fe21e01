package rule

import (
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/ql"
)

// Conditions skip some values, which would let an entity pass a rule that should deny it. This file
// makes the affected tests unknown for such an entity.

// guard returns a copy of a condition in which each test that can skip a value is unknown for an
// entity that has one. It keeps the positions of all operands. positive is false if n must be false
// for the rule to grant access.
func guard(n ql.Node, positive bool) ql.Node {
	guardAll := func(list []ql.Node) (guarded []ql.Node) {
		for _, part := range list {
			guarded = append(guarded, guard(part, positive))
		}
		return guarded
	}
	switch n := n.(type) {
	case *ql.And:
		return &ql.And{List: guardAll(n.List)}
	case *ql.Or:
		return &ql.Or{List: guardAll(n.List)}
	case *ql.Not:
		return &ql.Not{Of: guard(n.Of, !positive)}
	case *ql.Element:
		element := &ql.Element{Property: n.Property, Where: guard(n.Where, positive)}
		if positive { // A skipped object cannot grant access.
			return element
		}
		return ql.Any(&ql.Exists{Property: n.Property, Skipped: ql.NestedArray}, element)
	}
	if !needsGuard(n) {
		return n
	}
	hidden := &ql.Exists{Property: propertyOf(n), Skipped: ql.Coordinate}
	if positive {
		return ql.All(n, &ql.Not{Of: hidden})
	}
	return ql.Any(n, hidden)
}

// needsGuard reports whether [guard] can change a node, apart from its operands.
func needsGuard(n ql.Node) bool {
	switch n := n.(type) {
	case *ql.Compare:
		return index.IsCoordinatePath(n.Property)
	case *ql.Caller:
		return index.IsCoordinatePath(n.Property)
	case *ql.Exists:
		return index.IsCoordinatePath(n.Property)
	case *ql.Element:
		return true
	}
	return false
}
