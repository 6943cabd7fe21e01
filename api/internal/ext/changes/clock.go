package changes

import (
	"cmp"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file follows the rules that use ${now}. A position holds the time at which the client's
// results were evaluated. A feed evaluates the entities that the clock has passed since then, and
// those that were written, at both times. The tailer only wakes the feeds that they may affect.

// tickInterval is the time between two scans in which a tailer reads the index entries that the
// clock has passed.
const tickInterval = time.Second

// usesTime reports whether any of the feed's scopes can change without a write.
func (f *feed) usesTime() bool { return slices.ContainsFunc(f.scopes, (*query.Scope).UsesTime) }

// usesTime reports whether any watch in the set, which may be nil, has a time path.
func (s *watchSet) usesTime() bool {
	return s != nil && slices.ContainsFunc(s.list, func(x *watch) bool { return x.times != nil })
}

// checkClockIndex returns an error if following the clock would read a whole collection at every
// tick. A collection that has any index also indexes the paths that read rules compare.
func checkClockIndex(v *storage.View, app entity.AppID, t watchTarget) error {
	settings, _, err := storage.SharedSettings(v, app, t.id)
	if err != nil {
		return err
	}
	if !settings.Plan.Indexes() {
		return fault.New(fault.IllegalArgument, `a live query under a rule with ${now} needs an index, but the setting "fields" of collection %s is "none"; `+
			`change it to a list of properties or to "all"`, t.name)
	}
	return nil
}

// timePaths returns the distinct time paths of the watches.
func (b watchBuckets) timePaths() (list []query.TimePath) {
	for _, entry := range b[timed] {
		for _, path := range entry.watch.times {
			if !slices.Contains(list, path) {
				list = append(list, path)
			}
		}
	}
	return list
}

// nextTick returns a channel that fires when the tailer must follow the clock, or nil if no watch
// depends on it.
func (x *watchIndex) nextTick() <-chan time.Time {
	for _, buckets := range x.table {
		if buckets[timed] != nil {
			return time.After(tickInterval - time.Since(x.ticked))
		}
	}
	return nil
}

// checkPassed checks the entities of a collection that the clock has passed.
func (s *watchScan) checkPassed(id entity.CollectionID) error {
	if !s.hasTimePassed() {
		return nil
	}
	for _, path := range s.buckets.timePaths() {
		s.worker.clockScans.Inc()
		for _, span := range path.Spans(s.since.clock, s.view.Now()) {
			err := span.Each(s.view, s.app, id, s.pace, func(e *entity.Entity) error { return s.checkVersions(notWritten, e, e) })
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *watchScan) hasTimePassed() bool { return s.since.clock != 0 && s.since.clock != s.view.Now() }

// formerScope returns a scope as of the time at which the scan starts, bound to the scan's view.
func (s *watchScan) formerScope(scope *query.Scope) (_ *query.Scope, err error) {
	if s.formerScopes[scope] == nil {
		s.formerScopes[scope], err = scope.At(s.view, cmp.Or(s.since.clock, s.view.Now()), s.worker)
	}
	return s.formerScopes[scope], err
}

// affectsTimed is like [watch.affectedBy], for a watch that has time paths.
func (s *watchScan) affectsTimed(entry *watchEntry, former, current *entity.Entity) (bool, error) {
	x := entry.watch
	isCandidate, err := x.matchesAny(former, current)
	if err != nil {
		return isCandidate, err
	}
	if !isCandidate || s.worker.shared || x.scope == nil {
		return isCandidate, nil
	}
	then, err := s.formerScope(x.scope)
	if err != nil {
		return false, err
	}
	now := x.scope.On(s.view, s.worker)
	if !x.timeOnly {
		before, err := then.Contribution(x.dependency, former)
		if err != nil {
			return false, err
		}
		after, err := now.Contribution(x.dependency, current)
		return before != after || then.ReachedLimit() || now.ReachedLimit(), err
	}
	was, errThen := contains(then, former)
	is, errNow := contains(now, former)
	if err := cmp.Or(errThen, errNow); err != nil {
		return was != is, err
	}
	if then.ReachedLimit() || now.ReachedLimit() { // The client may have an entity that has expired.
		return true, nil
	}
	if was == is || entry.owner.passed == nil {
		return was != is, nil
	}
	if was && s.late[former.Seq] { // The version may have been written with a time that had passed.
		return false, nil
	}
	remains, err := contains(now, current)
	if !remains {
		current = nil
	}
	// Without a reset, the journal would report the removal of an entity that was never visible.
	return (!was && !remains) || !entry.owner.passed.add(x.queryIndex, former.ID, current), err
}

// contains reports whether a bound scope contains a version of an entity, which may be nil.
func contains(scope *query.Scope, e *entity.Entity) (bool, error) {
	if e == nil {
		return false, nil
	}
	return scope.Confirm(e)
}

// passedSet holds the entities that have entered or left the results of a feed because of the time.
type passedSet struct {
	list  []passedEntity
	bytes int
}

type passedEntity struct {
	queryIndex int
	id         entity.ID
	matches    bool // whether the result now contains the entity
}

// add records an entity. current is nil unless the result now contains it. add returns false if the
// entity does not fit in a message.
func (p *passedSet) add(queryIndex int, id entity.ID, current *entity.Entity) bool {
	added := passedEntity{queryIndex, id, current != nil}
	if slices.Contains(p.list, added) {
		return true
	}
	if current != nil {
		p.bytes += len(current.JSON)
	}
	p.list = append(p.list, added)
	return len(p.list) <= MaxMessageChanges && p.bytes <= MaxMessageBytes
}

// findPassed sets d.passed for the given queries, and returns those that must be reset instead.
func (f *feed) findPassed(w *worker, v *storage.View, queries querySet, d *draft) (querySet, error) {
	list := slices.DeleteFunc(f.subqueryWatches(queries), func(x *watch) bool { return !x.timeOnly || !d.at.hasEntitiesOf(x.queryIndex) })
	passed := &d.passed
	if queries&f.results.queries != 0 { // A poll for a window or an aggregate needs the whole result.
		passed = nil
	}
	return f.affectedQueries(w, v, list, scanStart{index: d.at.lastCompleteIndex(), clock: d.at.clock}, passed)
}

// hasEntitiesOf reports whether the client may have entities of a query that no reset will discard.
func (p *feedPosition) hasEntitiesOf(query int) bool {
	return !p.pending.has(query) || (p.listing && p.queryIndex == query && p.cursor != "")
}

// addPassed adds a change for each entity in d.passed for which the draft has none.
func (f *feed) addPassed(w *worker, v *storage.View, d *draft) error {
	var entered [maxQueries][]ql.Node
	for _, p := range d.passed.list {
		on := f.queryLabel(p.queryIndex)
		same := func(it item) bool { return it.entity.id == p.id && it.queryIndex == on }
		switch {
		case slices.Contains(d.resets, on) || !d.at.hasEntitiesOf(p.queryIndex):
		case slices.ContainsFunc(d.sets, same) || slices.ContainsFunc(d.removals, same):
		case p.matches:
			id := entity.Value{Class: entity.StringClass, String: p.id.String()}
			entered[p.queryIndex] = append(entered[p.queryIndex], &ql.Compare{Property: "uuid", Op: ql.Equal, Value: id, Stored: true})
		default:
			d.add(&encodedEntity{id: p.id}, false, on)
		}
	}
	for i, ids := range entered {
		if ids == nil {
			continue
		}
		req := f.request(i)
		req.Query = new(*req.Query)
		req.Limit = len(ids)
		req.HasCapacity = func(int, int) bool { return true }
		w.inUse = messageCopies * d.bytes
		restrictErr := req.Query.Restrict(ql.Any(ids...))
		countErr := w.count(min(d.passed.bytes, MaxMessageBytes))
		if err := cmp.Or(restrictErr, countErr); err != nil {
			return err
		}
		page, err := f.fetch(w, v, i, &entities.Read{Request: req})
		if err != nil {
			return f.inQuery(i, err)
		}
		for _, e := range page.Entities {
			d.add(&encodedEntity{id: e.ID, encoded: e.JSON}, true, f.queryLabel(i))
		}
	}
	return nil
}
