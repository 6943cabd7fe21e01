package changes

import (
	"cmp"
	"hash/maphash"
	"slices"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file converts scopes and read sets to watches, and checks them on a feed's own view.

// Memory of a watch and of each of its entries in a [watchTable], in bytes.
const watchBytes, watchKeyBytes = 256, 128

// hashSeed seeds the hashes that never leave the process.
var hashSeed = maphash.MakeSeed()

// A watch selects the changes to one collection that can alter the result of a query. It is
// immutable.
type watch struct {
	queryIndex int
	target     watchTarget
	// keys, if not nil, lists values of which an entity must have at least one.
	keys []watchKey
	// condition is true for every entity that can matter; nil is true for all.
	condition ql.Node
	widened   func() *rule.Rule // compiles condition on first use; nil if condition is nil
	cost      int               // CPU time of one call of affectedBy, as a number of bytes read

	scope      *query.Scope // nil for an entry of a read set
	dependency int          // index in the dependencies of scope, or ownEntities

	times     []query.TimePath    // paths that are compared with ${now}
	timeOnly  bool                // whether other watches cover the writes
	referrers *query.Referrers    // see [query.Dependency.Referrers]
	limited   query.LimitedValues // set only by [watchSet.limitWatches]
}

// ownEntities marks the watch for the entities that a scope itself selects.
const ownEntities = -1

// watchTarget identifies a collection with its settings, or the deployment of functions. A watch is
// invalid in any view in which its target differs.
type watchTarget struct {
	name    string              // [wire.FunctionsWord] for the deployment
	id      entity.CollectionID // zero if there is no such collection
	version uint64              // hash of the settings, or number of the deployment
}

func readTarget(v *storage.View, app entity.AppID, name string) (t watchTarget, err error) {
	t.name = name
	if name == wire.FunctionsWord {
		deployment, _, err := tables.Bundle.In(app).Get(v)
		t.version = deployment.Number
		return t, err
	}
	t.id, _, err = storage.ReadCollectionID(v, app, name)
	if err != nil {
		return t, err
	}
	if t.id == 0 {
		return t, nil
	}
	settings, _, err := v.Shared(keys.AppendSettings(nil, v.Partition(), app, t.id))
	t.version = maphash.Bytes(hashSeed, settings)
	return t, err
}

func newWatch(queryIndex int, collection string, conditions ...ql.Node) *watch {
	x := &watch{queryIndex: queryIndex, target: watchTarget{name: collection}}
	for _, n := range conditions {
		if x.condition == nil {
			x.condition = n
		} else if n != nil {
			x.condition = &ql.And{List: []ql.Node{x.condition, n}}
		}
	}
	if x.condition != nil {
		x.widened = sync.OnceValue(func() *rule.Rule { return rule.Widen(x.condition) })
	}
	return x
}

// size estimates the memory of the watch while it is filed.
func (x *watch) size() int {
	size := watchBytes + len(x.target.name) + len(x.keys)*watchKeyBytes
	if x.condition != nil {
		size += 2 * query.ParsedSize(&ql.Query{Where: x.condition}) // once more for the widened copy
		ql.Walk(x.condition, func(ql.Node) { size += watchKeyBytes })
	}
	return size
}

// needsJournal reports whether the watch depends on entities, and not only on its target.
func (x *watch) needsJournal() bool { return x.keys == nil || len(x.keys) > 0 }

// matchesAny reports whether the condition can be true for one of the versions, which may be nil.
func (x *watch) matchesAny(versions ...*entity.Entity) (matches bool, err error) {
	for _, e := range versions {
		matches = e != nil
		if matches && x.widened != nil {
			matches, err = x.widened().Matches(&rule.Caller{}, e, rule.Stored)
		}
		if err != nil {
			return matches, err
		}
		if matches {
			return true, nil
		}
	}
	return false, nil
}

// affectedBy reports whether the result can depend on the difference between a replaced version of
// an entity and its version in v. A nil version means that the entity does not exist.
func (x *watch) affectedBy(w *worker, v *storage.View, former, current *entity.Entity) (bool, error) {
	if x.limited != 0 {
		return former != nil && x.limited.MayBeIn(former), nil
	}
	var values [2]string
	var bound *query.Scope
	for i, e := range []*entity.Entity{former, current} {
		matches, err := x.matchesAny(e)
		if matches && x.scope != nil && bound == nil {
			bound = x.scope.On(v, w)
		}
		switch {
		case err != nil || !matches || x.scope == nil:
		case x.dependency == ownEntities:
			matches, err = bound.Confirm(e)
		default:
			matches = false
			values[i], err = bound.Contribution(x.dependency, e)
		}
		if err != nil {
			return matches, err
		}
		if matches {
			return true, nil
		}
	}
	return values[0] != values[1] || bound.ReachedLimit(), nil
}

// watchSet holds the watches of all queries of a feed, as of one view. It is immutable.
type watchSet struct {
	list []*watch
	// usesAccount is true if every change to the application's principals must wake the subscriber.
	usesAccount bool
}

// with returns a set that has additional watches.
func (s *watchSet) with(list []*watch) *watchSet {
	if len(list) == 0 {
		return s
	}
	return &watchSet{slices.Concat(s.list, list), s.usesAccount}
}

// watchScopes sets f.watches to the watches of the feed's scopes, or to nil if each query depends
// only on the entities that it selects. [query.Scope.Size] covers their memory, because they
// replace the entries in a shared matcher.
func (f *feed) watchScopes(v *storage.View) error {
	needed := false
	for i, s := range f.scopes {
		needed = needed || len(s.Dependencies()) > 0 || f.queries[i].hasReadSet()
	}
	f.watches = nil
	if !needed {
		return nil
	}
	f.watches = &watchSet{}
	for i, s := range f.scopes {
		q := &f.queries[i]
		// A stream notices new permissions for its expansions when it rechecks its access.
		f.watches.usesAccount = f.watches.usesAccount || s.UsesAccount() || q.teamList != nil || (q.hasReadSet() && !f.streaming)
		cost := compileCost(s.Size())
		add := func(dependency int, collection string, conditions ...ql.Node) *watch {
			x := newWatch(i, collection, conditions...)
			x.scope = s
			x.dependency = dependency
			x.cost = cost
			f.watches.list = append(f.watches.list, x)
			return x
		}
		if q.typ != nil {
			add(ownEntities, s.From.Name, s.Candidates())
		}
		for n, d := range s.Dependencies() {
			if d.IsOwn() {
				d.Where, d.Rule = s.Candidates(), nil
			}
			x := add(n, d.From.Name, d.Where, d.Rule)
			x.times = d.Times
			x.timeOnly = d.IsTimeOnly()
			x.referrers = d.Referrers
		}
	}
	return f.resolveTargets(v, f.watches.list)
}

// watchReads stores the watches for the read set of query i in its result.
func (f *feed) watchReads(v *storage.View, i int, set *entities.ReadSet, r *result) error {
	lookups := map[string]*watch{} // One watch covers the settings and all lookups of a collection.
	for n := range set.Entries {
		d := &set.Entries[n]
		if d.Kind != command.ReadEntity && d.Kind != command.ReadSettings {
			x := newWatch(i, d.Collection, d.Where)
			x.cost = compileCost(x.size())
			x.times = d.Times
			x.timeOnly = d.TimeOnly
			for _, id := range d.Values {
				x.keys = append(x.keys, stringKey(d.Property, id.String()))
			}
			r.reads = append(r.reads, x)
			continue
		}
		x := lookups[d.Collection]
		if x == nil {
			x = newWatch(i, d.Collection)
			x.keys = []watchKey{}
			lookups[d.Collection] = x
			r.reads = append(r.reads, x)
		}
		if id := cmp.Or(d.ID, d.Target.ID); !id.IsZero() {
			x.keys = append(x.keys, stringKey("uuid", id.String()))
		}
		for _, alias := range d.Target.Aliases {
			x.keys = append(x.keys, stringKey(casefold.String(alias.Property), casefold.String(alias.Value)))
		}
	}
	if set.Deployment != 0 {
		r.reads = append(r.reads, newWatch(i, wire.FunctionsWord))
	}
	for _, x := range r.reads {
		r.readsSize += x.size()
	}
	r.readAt = f.results.boundAt
	return f.resolveTargets(v, r.reads)
}

// resolveTargets completes the targets of new watches. It returns a journalNeededError with all
// collections whose journals are needed, but are missing or expire soon.
func (f *feed) resolveTargets(v *storage.View, list []*watch) (err error) {
	var missing journalNeededError
	targets := map[string]watchTarget{}
	checked := map[string]bool{}
	for _, x := range list {
		t, known := targets[x.target.name]
		if !known {
			if t, err = readTarget(v, f.app.Number, x.target.name); err != nil {
				return err
			}
			targets[t.name] = t
		}
		if x.times != nil {
			if err := checkClockIndex(v, f.app.Number, t); err != nil {
				return err
			}
		}
		if x.needsJournal() && !checked[t.name] {
			if _, kept, err := f.journalFloor(v, t.id); err != nil {
				return err
			} else if !kept {
				missing.collections = append(missing.collections, t.name)
			}
			checked[t.name] = true
		}
		x.target = t
	}
	if missing.collections != nil {
		return missing
	}
	return nil
}

// subqueryWatches returns the watches for the [query.Scope.Dependencies] of the given queries.
func (f *feed) subqueryWatches(queries querySet) (list []*watch) {
	if f.watches == nil {
		return nil
	}
	for _, x := range f.watches.list {
		if x.scope != nil && x.dependency != ownEntities && queries.has(x.queryIndex) {
			list = append(list, x)
		}
	}
	return list
}

// affectedQueries returns the queries with a watch in the list that is affected by a change in v
// after the given start. passed may be nil; see [watcher].
func (f *feed) affectedQueries(w *worker, v *storage.View, list []*watch, since scanStart, passed *passedSet) (affected querySet, err error) {
	if len(list) == 0 {
		return 0, nil
	}
	table := watchTable{}
	watchers := make([]watcher, len(f.queries))
	for _, x := range list {
		watchers[x.queryIndex].passed = passed
		table.file(&watchers[x.queryIndex], x)
	}
	_, err = table.scan(w, v, f.app.Number, since)
	for i := range watchers {
		if watchers[i].affected {
			affected.add(i)
		}
	}
	return affected, err
}

// changedSubqueries returns those of the given queries for which a subquery has gained or lost a
// value since the draft's position. It must be called before the draft receives any entities,
// because the journal of a query's own collection does not record such changes to its result. It
// also calls [feed.findPassed].
func (f *feed) changedSubqueries(w *worker, v *storage.View, queries querySet, d *draft) (querySet, error) {
	list := slices.DeleteFunc(f.subqueryWatches(queries), func(x *watch) bool { return x.timeOnly })
	checkedFrom := max(d.at.lastCompleteIndex(), f.checkedIndex)
	if len(list) > 0 {
		d.checkedFrom = checkedFrom
	}
	mayLeave, err := f.mayLeaveLimit(w, v, f.watches.limitWatches(d.at.limited), checkedFrom)
	if err != nil {
		return 0, err
	}
	if mayLeave {
		d.at.limited = 0
		return queries, nil
	}
	changed, err := f.affectedQueries(w, v, list, scanStart{index: d.checkedFrom, received: d.at.lastCompleteIndex(), clock: d.at.clock}, nil)
	if err != nil {
		return 0, err
	}
	outdated, err := f.findPassed(w, v, queries&^changed, d)
	return changed | outdated, err
}
