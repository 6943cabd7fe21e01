package rankset

// A Superset includes every entity of one collection that matches a condition, and possibly other
// entities. The zero value contains every rank.
type Superset struct {
	Filter Filter // set of candidate ranks; nil if no entity can be excluded
	Finite bool   // whether Filter contains only existing entities, so that the set can be enumerated
	Runs   int    // number of index key ranges that Filter reads
}

// Contains reports whether the set contains a rank.
func (s *Superset) Contains(rank uint64) bool {
	return s.Filter == nil || s.Filter.LowerBound(rank) == rank
}

// Seek implements [Iterator], but accepts ranks in any order. The set must be finite.
func (s *Superset) Seek(rank uint64) (uint64, bool) {
	for rank != End {
		next := s.Filter.LowerBound(rank)
		if next == rank {
			return rank, true
		}
		rank = next
	}
	return 0, false
}

// Empty returns a set that contains no ranks.
func Empty() Superset { return Superset{Filter: union{}, Finite: true} }

// Intersect returns the intersection of sets, which is finite if any of them is. The earlier sets
// are consulted first.
func Intersect(sets ...Superset) Superset {
	var all Superset
	var filters intersection
	for _, set := range sets {
		if set.Filter != nil {
			filters = append(filters, set.Filter)
			all.Finite = all.Finite || set.Finite
			all.Runs += set.Runs
		}
	}
	if len(filters) > 0 {
		all.Filter = filters
	}
	return all
}

// Unite returns the union of sets, which is finite if all of them are. The earlier sets are
// consulted first.
func Unite(sets ...Superset) Superset {
	filters := union{}
	finite := true
	runs := 0
	for _, set := range sets {
		if set.Filter == nil {
			return Superset{}
		}
		filters = append(filters, set.Filter)
		finite = finite && set.Finite
		runs += set.Runs
	}
	return Superset{Filter: filters, Finite: finite, Runs: runs}
}

// Complement returns the ranks that are not in set. The result is not finite. The set must contain
// only matches of its condition, because the result would otherwise omit matches of the negated
// condition. It must also be finite, because a search skips its members one at a time.
func Complement(set Superset) Superset {
	return Superset{Filter: complement{set.Filter}, Runs: set.Runs}
}
