package rankset

import "slices"

// End is greater than the rank of every entity.
const End = ^uint64(0)

// A Filter is a set of ranks that can be tested in any order.
type Filter interface {
	// LowerBound returns rank if it is a member. Otherwise it returns a greater rank, such that no
	// member lies between the two. That rank need not be a member, and is [End] only if no member
	// follows. The result is undefined if the filter has failed to read its source.
	LowerBound(rank uint64) uint64
}

// A List is a [Filter] whose members are stored in ascending order.
type List []uint64

// LowerBound returns the first member at or after rank, or [End] if there is none.
func (l List) LowerBound(rank uint64) uint64 {
	if i, _ := slices.BinarySearch(l, rank); i < len(l) {
		return l[i]
	}
	return End
}

// union contains the ranks that are in at least one of its operands.
type union []Filter

func (u union) LowerBound(rank uint64) uint64 {
	bound := End
	for _, f := range u {
		bound = min(bound, f.LowerBound(rank))
		if bound == rank {
			break
		}
	}
	return bound
}

// intersection contains the ranks that are in all of its operands. It returns the bound of the
// first operand that lacks a rank, without searching for a common member.
type intersection []Filter

func (all intersection) LowerBound(rank uint64) uint64 {
	for _, f := range all {
		if bound := f.LowerBound(rank); bound != rank {
			return bound
		}
	}
	return rank
}

// complement contains the ranks that are not in its operand.
type complement struct{ operand Filter }

func (c complement) LowerBound(rank uint64) uint64 {
	if c.operand.LowerBound(rank) == rank {
		return rank + 1
	}
	return rank
}

// IntersectEagerly returns the intersection of two filters, at least one of which must be finite.
// Unlike the result of [Intersect], it searches for the next common member, so its lower bound is
// always a member or [End] and never a rank that only one operand contains.
func IntersectEagerly(first, second Filter) Filter {
	return &eagerIntersection{both: Superset{Filter: intersection{first, second}}, from: End, at: End}
}

type eagerIntersection struct {
	both     Superset
	from, at uint64 // most recently requested rank, and the first member at or after that rank
}

func (e *eagerIntersection) LowerBound(rank uint64) uint64 {
	if rank < e.from || rank > e.at {
		at, ok := e.both.Seek(rank)
		e.from, e.at = rank, at
		if !ok {
			e.at = End
		}
	}
	return e.at
}
