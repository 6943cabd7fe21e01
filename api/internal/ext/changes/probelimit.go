package changes

import (
	"slices"

	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
)

// This file follows the entities that a rule hides because its subquery has reached its limit for a
// value. Any update or deletion of an inner entity with that value can end this state, even if the
// entity does not satisfy the subquery. Watching for all values would be too costly, so a position
// and a shared result record those that have met a limit.

// limitWatches returns a watch for the replaced entities that have one of the values, in each
// collection that the subqueries and read sets of the set depend on. The set may be nil.
func (s *watchSet) limitWatches(values query.LimitedValues) (list []*watch) {
	if s == nil || values == 0 {
		return nil
	}
	for _, x := range s.list {
		isOwn := x.scope != nil && (x.dependency == ownEntities || x.timeOnly)
		isListed := slices.ContainsFunc(list, func(y *watch) bool { return y.target == x.target })
		if !isOwn && !isListed && x.needsJournal() {
			list = append(list, &watch{target: x.target, limited: values})
		}
	}
	return list
}

// mayLeaveLimit reports whether a change in v after the given log index affects one of the results
// of [watchSet.limitWatches].
func (f *feed) mayLeaveLimit(w *worker, v *storage.View, list []*watch, after uint64) (bool, error) {
	affected, err := f.affectedQueries(w, v, list, scanStart{index: after}, nil)
	return affected != 0, err
}

// recordLimits adds the values that have reached a limit in v to a position, and completes the
// feed's watches accordingly.
func (f *feed) recordLimits(v *storage.View, at *feedPosition) {
	if f.watches == nil {
		return
	}
	at.limited |= query.LimitedValuesOf(v)
	f.watches = f.watches.with(f.watches.limitWatches(at.limited))
}
