package changes

import (
	"errors"
	"hash/maphash"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// watchKey is the hash of a property and a value. A collision causes only an unnecessary check.
type watchKey uint64

// Keys that represent no value.
const (
	everyEntity watchKey = iota // for watches without an equality
	noEntity                    // for watches that depend only on their target
	timed                       // additional key of the watches that have time paths
)

// keyOf returns the key for a value of a property. Both must be case-folded.
func keyOf(property []byte, v *entity.Value) watchKey {
	var hash uint64
	switch v.Class {
	case entity.StringClass:
		hash = maphash.String(hashSeed, strings.TrimSpace(v.String)) // Lookups by name ignore this space.
	case entity.NumberClass:
		hash = maphash.Comparable(hashSeed, v.Number)
	default:
		hash = maphash.Comparable(hashSeed, v.Bool)
	}
	return watchKey(31*maphash.Bytes(hashSeed, property) + hash)
}

func stringKey(property, value string) watchKey {
	return keyOf([]byte(property), &entity.Value{Class: entity.StringClass, String: value})
}

// watchTable finds the watches that changes affect. The cost of adding or removing a watch, and of
// a change, does not depend on the watches that are filed under other values. It is not safe for
// concurrent use.
type watchTable map[watchTarget]watchBuckets

// watchBuckets holds the watches of one target. It has no empty buckets.
type watchBuckets map[watchKey][]*watchEntry

// needsJournal reports whether any watch needs the journal of the target.
func (b watchBuckets) needsJournal() bool {
	for _, bucket := range b {
		if slices.ContainsFunc(bucket, func(e *watchEntry) bool { return e.watch.needsJournal() }) {
			return true
		}
	}
	return false
}

// watchEntry is a watch in one bucket of a [watchTable].
type watchEntry struct {
	watch *watch
	owner *watcher
	key   watchKey
	index int // position in the bucket
}

// watcher owns watches in one [watchTable], and records whether any of them is affected.
type watcher struct {
	since    uint64 // log index up to which changes are ignored
	clock    int64  // time for which the watches were created; used only by a tailer
	affected bool
	filed    []*watchEntry
	group    *subscriberGroup // nil unless the table belongs to a tailer
	// passed, if not nil, collects the entities that enter or leave a scope because of the time.
	// They then do not affect the watcher.
	passed *passedSet
}

// file adds a watch to the table.
func (t watchTable) file(owner *watcher, x *watch) {
	b := t[x.target]
	if b == nil {
		b = watchBuckets{}
		t[x.target] = b
	}
	list := x.keys
	if list == nil {
		list, _ = b.chooseKeys(x.condition)
	}
	if len(list) == 0 {
		list = []watchKey{noEntity}
	}
	if x.times != nil {
		list = append(slices.Clip(list), timed)
	}
	for _, key := range list {
		if n := len(b[key]); n == 0 || b[key][n-1].watch != x || b[key][n-1].owner != owner {
			entry := &watchEntry{x, owner, key, n}
			b[key], owner.filed = append(b[key], entry), append(owner.filed, entry)
		}
	}
}

// remove removes all watches of an owner.
func (t watchTable) remove(owner *watcher) {
	for _, entry := range owner.filed {
		b := t[entry.watch.target]
		bucket := b[entry.key]
		last := len(bucket) - 1
		bucket[entry.index], bucket[last].index = bucket[last], entry.index
		bucket[last] = nil
		switch {
		case last == 0:
			delete(b, entry.key)
		case last < cap(bucket)/4:
			b[entry.key] = slices.Clone(bucket[:last])
		default:
			b[entry.key] = bucket[:last]
		}
		if len(b) == 0 {
			delete(t, entry.watch.target)
		}
	}
	owner.filed = nil
}

// chooseKeys returns keys of which every entity that matches a condition has at least one. Among
// the operands of a conjunction, it chooses the one with the lowest cost, which is about the size
// of its largest bucket. A value that many subscribers have in common thus attracts few of them.
func (b watchBuckets) chooseKeys(n ql.Node) (list []watchKey, cost int) {
	list = []watchKey{everyEntity}
	cost = math.MaxInt
	switch n := n.(type) {
	case *ql.Truth:
		if !n.Value {
			return nil, -1
		}
	case *ql.Compare:
		if n.Op == ql.Equal && !n.IsPattern() && hasKeys(n.Property) {
			const commonValueCost = 32 // More entities share a status or a flag than a UUID.
			list[0] = keyOf([]byte(n.Property), &n.Value)
			cost = len(b[list[0]])
			if _, isID := entity.ParseID(n.Value.String); !isID {
				cost += commonValueCost
			}
		}
	case *ql.Element:
		return b.chooseKeys(n.Implied())
	case *ql.And:
		for _, part := range n.List {
			if partKeys, partCost := b.chooseKeys(part); partCost < cost {
				list, cost = partKeys, partCost
			}
		}
	case *ql.Or:
		list, cost = nil, -1
		for _, part := range n.List {
			partKeys, partCost := b.chooseKeys(part)
			list = append(list, partKeys...)
			cost = max(cost, partCost)
		}
	}
	return list, cost
}

// hasKeys reports whether a scan computes the keys for the values of a property.
func hasKeys(property string) bool {
	return property != "type" && property != "created" && property != "modified"
}

// maxWatcherCost limits the total cost of the watches that one scan of a tailer evaluates for one
// watcher. A watcher that exceeds it counts as affected, so its subscribers check the changes with
// their own CPU quota.
const maxWatcherCost = 4 * sliceBytes

// scanStart is the point after which a scan checks changes.
type scanStart struct {
	index    uint64
	received uint64 // earlier log index up to which the client has received its entities; may be 0
	clock    int64  // value of ${now}; 0 if the scan ignores the clock
}

// notWritten takes the place of a log index for a change that the clock has caused.
const notWritten = math.MaxUint64

// scan marks and returns the watchers that are affected by a change in v after the given start.
// If the changes to a target are unknown, or take too long to check, all its watchers are affected.
//
// For a single subscriber, only time limits the scan, and the scan does not count toward the limits
// of the message, because it also reads hidden entities.
func (t watchTable) scan(w *worker, v *storage.View, app entity.AppID, since scanStart) ([]*watcher, error) {
	defer func(pauses int) { w.pauses = pauses }(w.pauses)
	s := &watchScan{worker: w, view: v, app: app, deadline: w.skipDeadline(), hits: map[watchKey]struct{}{}, spent: map[*watcher]int{}, late: map[entity.Seq]bool{}}
	s.since = since
	s.formerScopes = map[*query.Scope]*query.Scope{}
	s.referenced = map[query.Referrers]bool{}
	for target, buckets := range t {
		s.buckets = buckets
		complete, err := s.scanTarget(target)
		isOverBudget := errors.Is(err, errTooCostly) || (w.shared && errors.Is(err, errNoMemory))
		if err != nil && !isOverBudget {
			return nil, err
		}
		if complete {
			continue
		}
		for _, bucket := range buckets {
			for _, entry := range bucket {
				s.mark(entry.owner)
			}
		}
	}
	return s.affected, nil
}

// watchScan is the state of [watchTable.scan].
type watchScan struct {
	worker   *worker
	view     *storage.View
	app      entity.AppID
	since    scanStart
	deadline time.Time
	affected []*watcher
	spent    map[*watcher]int // cost of the watches that were evaluated

	buckets   watchBuckets          // watches of the current target
	hits      map[watchKey]struct{} // keys of the current change that have a bucket
	flattener index.Flattener

	formerScopes map[*query.Scope]*query.Scope // results of formerScope
	referenced   map[query.Referrers]bool      // results of affectsReferrers for the current change
	// late holds the entities of the current target that the journal has so far shown to be written
	// after since.clock. The client cannot have their next version.
	late map[entity.Seq]bool
}

func (s *watchScan) mark(owner *watcher) {
	if !owner.affected {
		owner.affected, s.affected = true, append(s.affected, owner)
	}
}

// pace records that the given number of bytes were processed. It yields at the end of a time slice,
// and returns errTooCostly if the scan must stop.
func (s *watchScan) pace(bytes int) error {
	if time.Now().After(s.deadline) {
		return errTooCostly
	}
	return s.worker.spend(recordBytes + bytes)
}

// scanTarget checks the changes to one target, and reports whether it has seen all of them.
func (s *watchScan) scanTarget(target watchTarget) (complete bool, err error) {
	v := s.view
	now, err := readTarget(v, s.app, target.name)
	if err = errors.Join(err, s.worker.skip(recordBytes)); err != nil {
		return now == target, err
	}
	if now != target || target.id == 0 {
		return now == target, nil
	}
	if len(s.buckets) == 1 && s.buckets[noEntity] != nil {
		return true, nil
	}
	clear(s.late)
	complete, err = s.eachChange(target.id, s.since.index, func(at uint64, r *entity.JournalEntry) error {
		former, current, err := readVersions(v, s.app, target.id, r)
		if err == nil {
			err = s.checkVersions(at, former, current)
		}
		if !s.worker.shared && s.hasTimePassed() && r.Time > s.since.clock {
			s.late[r.Seq] = true
		}
		return err
	})
	if complete {
		err = s.checkPassed(target.id)
	}
	return complete && err == nil, err
}

// eachChange calls visit with the log index and the record of each change to a collection after the
// given index, and reports whether it has seen all of them.
func (s *watchScan) eachChange(id entity.CollectionID, after uint64, visit func(uint64, *entity.JournalEntry) error) (complete bool, err error) {
	v := s.view
	head, kept, err := tables.Journals.Of(s.app).Get(v, id)
	if err != nil {
		return false, err
	}
	if !kept || head.Floor > after {
		return false, nil
	}
	journal := &journalReader{from: &source{id: id}}
	defer func() {
		err = errors.Join(err, journal.close())
		complete = err == nil
	}()
	err = journal.open(v, s.app, append(keys.AppendChange(nil, v.Partition(), s.app, id, positionAfter(after).Change), 0))
	for ; err == nil && journal.more; err = journal.advance(v, s.app) {
		r, err := entity.DecodeJournalEntry(journal.iterator.Value())
		if err != nil {
			return false, err
		}
		if err := visit(journal.at.Index, &r); err != nil {
			return false, err
		}
	}
	return err == nil, err
}

// affects reports whether a change with the given log index affects a watch.
func (s *watchScan) affects(entry *watchEntry, at uint64, former, current *entity.Entity) (bool, error) {
	switch x := entry.watch; {
	case at == notWritten && x.times == nil, at != notWritten && x.timeOnly && x.scope == nil:
		return false, nil
	case x.times != nil:
		return s.affectsTimed(entry, former, current)
	case x.referrers != nil:
		return s.affectsReferrers(*x.referrers, at, former, current)
	default:
		return x.affectedBy(s.worker, s.view, former, current)
	}
}

// checkVersions marks the watchers that a change with the given log index affects.
func (s *watchScan) checkVersions(at uint64, former, current *entity.Entity) error {
	clear(s.referenced)
	clear(s.hits)
	s.hit(everyEntity)
	size := 0
	for _, e := range []*entity.Entity{former, current} {
		if e == nil {
			continue
		}
		size += len(e.JSON)
		s.hit(stringKey("uuid", e.ID.String()))
		if err := s.flattener.Flatten(e.JSON, index.Selection{}, s); err != nil {
			return fault.Wrap(err, fault.Corrupt, "evaluate entity %s", e.ID)
		}
	}
	if err := s.worker.Scratch(2 * size); err != nil { // A condition can make a case-folded copy.
		return err
	}
	for key := range s.hits {
		for _, entry := range s.buckets[key] {
			if entry.owner.affected || at <= entry.owner.since {
				s.worker.slice += changeBytes
				continue
			}
			s.spent[entry.owner] += entry.watch.cost
			if s.worker.shared && s.spent[entry.owner] > maxWatcherCost {
				s.mark(entry.owner)
				continue
			}
			affected, err := s.affects(entry, at, former, current)
			if err != nil {
				if !s.worker.shared || errors.Is(err, errTooCostly) || s.worker.ctx.Err() != nil {
					return err
				}
				// The tailer's probes can fail after a change of settings, which must not close other streams.
				affected = true
			}
			if affected {
				s.mark(entry.owner)
			}
			if err := s.pace(size + entry.watch.cost); err != nil {
				return err
			}
		}
	}
	return s.pace(size)
}

func (s *watchScan) hit(key watchKey) {
	if s.buckets[key] != nil {
		s.hits[key] = struct{}{}
	}
}

// Scalar implements [index.Visitor].
func (s *watchScan) Scalar(path []byte, v *entity.Value) { s.hit(keyOf(path, v)) }

// Point implements [index.Visitor].
func (*watchScan) Point([]byte, float64, float64) {}
