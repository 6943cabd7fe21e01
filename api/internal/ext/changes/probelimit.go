package changes

import (
	"slices"

	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
)

// This file follows the entities that a rule hides because its subquery has reached its limit. Any
// update or deletion of an inner entity can end that state, even if the entity does not satisfy the
// subquery. Watching for all of them would be too costly for every feed, so a position and a shared
// result record whether they have met a limit.

// limitedFlag is set in the encoded log index of a position that is [feedPosition.limited].
const limitedFlag = 1 << 63

// limitWatches returns a watch for the updates and deletions in each collection that the subqueries
// and read sets of the set depend on. The set may be nil.
func (s *watchSet) limitWatches() (list []*watch) {
	if s == nil {
		return nil
	}
	for _, x := range s.list {
		isOwn := x.scope != nil && (x.dependency == ownEntities || x.timeOnly)
		isListed := slices.ContainsFunc(list, func(y *watch) bool { return y.target == x.target })
		if !isOwn && !isListed && x.needsJournal() {
			list = append(list, &watch{target: x.target, anyReplacement: true})
		}
	}
	return list
}

// withLimitWatches returns the set with its [watchSet.limitWatches].
func (s *watchSet) withLimitWatches() *watchSet { return s.with(s.limitWatches()) }

// mayLeaveLimit reports whether a change in v after the given log index can have brought a subquery
// of the set below its limit.
func (f *feed) mayLeaveLimit(w *worker, v *storage.View, s *watchSet, after uint64) (bool, error) {
	affected, err := f.affectedQueries(w, v, s.limitWatches(), scanStart{index: after}, nil)
	return affected != 0, err
}

// recordLimit marks a position whose entities were read from v if a subquery has reached its limit,
// and completes the feed's watches accordingly.
func (f *feed) recordLimit(v *storage.View, at *feedPosition) {
	if f.watches == nil {
		return
	}
	at.limited = at.limited || query.ReachedLimit(v)
	if at.limited {
		f.watches = f.watches.withLimitWatches()
	}
}
