package rankset

// An Iterator yields distinct ranks in ascending order.
type Iterator interface {
	// Seek returns the first member at or after rank. The argument must not decrease between calls.
	// Seek returns false if there is no such member or the iterator has failed to read its source.
	Seek(rank uint64) (uint64, bool)
}

// Within returns an iterator over the ranks of source that belong to set. The set need not be
// finite, because it is consulted only for ranks that source yields.
func Within(source Iterator, set Superset) Iterator {
	if set.Filter == nil {
		return source
	}
	return &filteredIterator{source: source, filter: set.Filter}
}

type filteredIterator struct {
	source Iterator
	filter Filter
}

func (f *filteredIterator) Seek(rank uint64) (uint64, bool) {
	for rank != End {
		at, ok := f.source.Seek(rank)
		if !ok {
			break
		}
		rank = f.filter.LowerBound(at)
		if rank == at {
			return at, true
		}
	}
	return 0, false
}
