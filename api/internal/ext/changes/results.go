package changes

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file maintains the results of windows and aggregates.
//
// All feeds with the same sharing key share one copy of the results. When the tailer signals a
// change, the first feed to lock them updates them from its own view, and records the changes of
// its other queries in the same view. The other feeds then send the difference between that update
// and what they sent last, so every message reflects a single point in the log.

const (
	maxWindow      = 256  // maximum number of entities in a window
	maxLiveGroups  = 1000 // maximum number of groups of a live aggregate
	windowRowBytes = 32   // memory that a feed needs to remember one entity of a window
)

// feedResults is the state of a feed's windows and aggregates.
type feedResults struct {
	queries querySet
	sent    [maxQueries]*summary // what the client has; nil if it has nothing
	// resetDue is true if the next message must reset the whole feed.
	resetDue bool
	behind   bool // true if the last message did not bring the results up to date
	// boundAt holds the versions of the credentials and permissions before the feed last compiled
	// its queries.
	boundAt versions
	shared  *sharedResults
	locked  bool // true while the feed holds the lock of shared
}

func (r *feedResults) forget(queries querySet) {
	for i := range queries.all {
		r.sent[i] = nil
	}
}

// summary identifies the content of a result. It is immutable.
type summary struct {
	window    []windowRow
	aggregate [sha256.Size]byte
}

type windowRow struct {
	id      entity.ID
	version uint64 // hash of the encoding
}

// result is a window or an aggregate, encoded for clients. It is immutable.
type result struct {
	*summary
	encoded []*encodedEntity // the entities of a window, or one element with the rows of an aggregate
	size    int              // memory in use, including that of the query's state, in bytes
	readAt  versions         // versions at some time before its view was opened

	reads     []*watch // read set of the expansions or the function
	readsSize int      // memory of reads while they are filed, in bytes; not part of size
}

// sharedResults holds the results of all feeds with one sharing key.
type sharedResults struct {
	key  fingerprint
	refs int           // guarded by Handlers.mu
	lock chan struct{} // holds a value while a feed uses the following fields

	live      [maxQueries]*query.LiveResult
	last      *update // nil if there are no results yet
	notBefore time.Time
	memory    *fairshare.ResourceBudget // pays for last
}

// update is the state of a feed's queries at one point in the log.
type update struct {
	from, at uint64    // the update covers the log entries in the range (from, at]
	clock    int64     // value of ${now}
	changes  changeSet // changes of the queries that are neither windows nor aggregates
	results  [maxQueries]*result
	seen     versions  // versions of the credentials and permissions after the view was opened
	outdated querySet  // queries whose read sets have changed since the previous update
	watches  *watchSet // value of feed.watches for the feeds that have sent the update
	// resultsLimited is like [feedPosition.limited], for the results. limited also covers the other
	// queries.
	resultsLimited, limited query.LimitedValues

	// message is the message for feeds that have sent base; it is nil until first needed.
	message *message
	base    [maxQueries]*summary
}

// size returns the memory of the update, which may be nil, in bytes.
func (u *update) size() (bytes int) {
	if u == nil {
		return 0
	}
	for _, r := range u.results {
		if r != nil {
			bytes += r.size
		}
	}
	if u.message != nil {
		bytes += u.message.size
	}
	return bytes + u.changes.bytes
}

// addResult charges a new result until the message has been built.
func (w *worker) addResult(r *result) error {
	w.base += r.size + r.readsSize
	w.inUse = 0
	return w.Scratch(0)
}

// releaseResults releases the feed's reference to the shared results, if it has one.
func (f *feed) releaseResults() {
	shared := f.results.shared
	if shared == nil {
		return
	}
	f.results.shared = nil
	f.handlers.mu.Lock()
	defer f.handlers.mu.Unlock()
	shared.refs--
	if shared.refs == 0 {
		delete(f.handlers.mu.results, shared.key)
		shared.memory.Close()
	}
}

// acquireResults returns the shared results for the feed's current sharing key. Their memory is
// charged to the client that first needs them.
func (f *feed) acquireResults() *sharedResults {
	if shared := f.results.shared; shared != nil && shared.key == f.sharingKey {
		return shared
	}
	f.releaseResults()
	f.handlers.mu.Lock()
	defer f.handlers.mu.Unlock()
	shared := f.handlers.mu.results[f.sharingKey]
	if shared == nil {
		shared = &sharedResults{key: f.sharingKey, lock: make(chan struct{}, 1), memory: f.handlers.Resources.NewBudget(f.budget.Client())}
		f.handlers.mu.results[f.sharingKey] = shared
	}
	shared.refs++
	f.results.shared = shared
	return shared
}

// buildWithResults is like [feed.buildNext], for a feed that has windows or aggregates.
func (f *feed) buildWithResults(w *worker) (*message, error) {
	now, err := f.handlers.versions(w.ctx, f.app.Number)
	if err != nil {
		return nil, err
	}
	// Do the work that other feeds cannot share before taking the lock.
	isPositioned := f.since == "" && f.at.Index != 0 && !f.at.listing && f.at.pending == 0
	if !isPositioned || now != f.results.boundAt || !f.streaming {
		m, err := f.buildAt(w, now)
		if err != nil {
			return m, err
		}
		isListing := f.at.listing || f.at.pending != 0
		needsResults := f.streaming || f.results.resetDue
		if !m.isEmpty() || isListing || !needsResults {
			return m, nil
		}
	}
	shared := f.acquireResults()
	select {
	case shared.lock <- struct{}{}:
	case <-w.ctx.Done():
		return nil, fault.Wrap(w.ctx.Err(), fault.Timeout, "timed out while waiting for the results of live queries")
	}
	f.results.locked = true
	defer func() {
		keep(shared.memory, shared.last.size())
		f.results.locked = false
		<-shared.lock
	}()
	if f.canUse(shared.last) {
		m, err := f.messageOf(w, shared.last)
		if err == nil {
			f.at = m.at
		}
		return m, err
	}
	wait(w.ctx, nil, time.Until(shared.notBefore))
	if now, err = f.handlers.versions(w.ctx, f.app.Number); err != nil {
		return nil, err
	}
	m, err := f.buildAt(w, now)
	if err != nil {
		return m, err
	}
	if !f.streaming && m.isEmpty() && f.results.resetDue { // The rule or the indexes have just changed.
		return f.newMessage(m.at, true, true, &changeSet{}), nil
	}
	return m, nil
}

// buildAt calls [feed.buildNext]. now must be read before the call.
func (f *feed) buildAt(w *worker, now versions) (*message, error) {
	m, err := f.buildNext(w)
	if err == nil {
		f.results.boundAt = now
	}
	return m, err
}

// growStack enlarges the goroutine's stack to the size that a query needs. A stream starts a
// goroutine for each message, whose stack would otherwise be copied several times when it is deep.
// The argument and the result keep the compiler from removing the frame.
//
//go:noinline
func growStack(i uint8) byte {
	var frame [16 << 10]byte
	frame[i] = i
	return frame[i/2]
}

// canUse reports whether an update, which may be nil, advances the feed without skipping a change.
// The caller's access must not have changed since the feed compiled its queries, and the client
// must have received a message for those queries.
func (f *feed) canUse(u *update) bool {
	if u == nil || u.at < f.viewIndex {
		return false
	}
	if f.rebound || u.seen != f.results.boundAt || !f.authorized(u.seen) {
		return false
	}
	// The changes of the other queries depend on the time of each feed's own position.
	if u.watches.usesTime() && (u.clock < f.viewTime || f.plainQueries() != 0) {
		return false
	}
	unsent := false
	for i := range f.results.queries.all {
		unsent = unsent || f.results.sent[i] != u.results[i].summary
	}
	isNewer := u.at > f.at.Index || (u.at == f.at.Index && unsent)
	return isNewer && (f.plainQueries() == 0 || u.from <= f.at.lastCompleteIndex())
}

// finishWithResults completes a draft. If the feed holds the lock and its other queries are up to
// date, it updates the shared results and includes them. Otherwise it announces more changes.
func (f *feed) finishWithResults(w *worker, v *storage.View, applied uint64, floors []uint64, d *draft, reset bool) (*message, error) {
	r := &f.results
	if reset {
		r.sent = [maxQueries]*summary{}
		r.resetDue = true
	}
	holdsSharedResults := r.locked && r.shared.key == f.sharingKey
	isListing := d.more || len(d.resets) > 0 || (reset && d.count() > 0)
	if !holdsSharedResults || isListing {
		return f.withoutResults(d), nil
	}
	u := &update{from: max(d.from, d.checkedFrom), at: d.at.Index, clock: d.at.clock, changes: d.changeSet, watches: f.watches, limited: d.at.limited}
	started := time.Now()
	err := panics.Catch(f.handlers.Log, "live results", func() error { return f.refreshResults(w, v, floors, u) })
	r.shared.notBefore = time.Now().Add(delayFactor * time.Since(started))
	if errors.Is(err, errNoQuota) {
		return f.withoutResults(d), nil
	}
	if err != nil { // Some results may be ahead of the others.
		r.shared.last, r.shared.live = nil, [maxQueries]*query.LiveResult{}
		return nil, err
	}
	r.shared.last = u
	return f.messageOf(w, u)
}

// withoutResults completes a draft, and leaves the results for a later message.
func (f *feed) withoutResults(d *draft) *message {
	r := &f.results
	// Postpone the reset if there is nothing to send with it.
	reset := r.resetDue && (d.count() > 0 || d.at.listing)
	r.behind = true
	r.resetDue = r.resetDue && !reset
	return f.newMessage(d.at, reset, d.more || f.streaming, &d.changeSet)
}

// refreshResults brings the shared results up to date with a view, and stores them in u.
func (f *feed) refreshResults(w *worker, v *storage.View, floors []uint64, u *update) (err error) {
	shared := f.results.shared
	if err := f.applyJournals(w, v, floors, u); err != nil {
		return err
	}
	w.leave() // Release the CPU slot, because the calls below may block.
	if u.seen, err = f.handlers.versions(w.ctx, f.app.Number); err != nil {
		return err
	}
	w.base += u.changes.bytes
	if shared.last != nil {
		u.results = shared.last.results
	}
	for i := range f.results.queries.all {
		previous := u.results[i]
		if previous != nil {
			u.base[i] = previous.summary
		}
		switch q := &f.queries[i]; {
		case q.teamList != nil:
			u.results[i], err = f.refreshTeamList(w, v, i, u)
		case q.function != nil:
			u.results[i], err = f.refreshFunction(w, v, i, u)
		case shared.live[i] == nil:
			if shared.live[i], err = f.handlers.Engine.NewLiveResult(f.request(i), f.scopes[i]); err != nil {
				break
			}
			fallthrough
		default:
			u.results[i], err = f.refresh(w, v, i, shared.live[i], u)
		}
		if err != nil {
			return f.inQuery(i, err)
		}
		if u.results[i] != previous {
			if err := w.addResult(u.results[i]); err != nil {
				return f.inQuery(i, err)
			}
		}
		u.watches = u.watches.with(u.results[i].reads)
	}
	u.resultsLimited |= query.LimitedValuesOf(v)
	u.limited |= u.resultsLimited
	u.watches = u.watches.with(u.watches.limitWatches(u.resultsLimited))
	return nil
}

// applyJournals passes the changes since the last update to the shared results, and sets
// u.outdated. It first admits the runs of the outdated functions.
func (f *feed) applyJournals(w *worker, v *storage.View, floors []uint64, u *update) error {
	shared := f.results.shared
	if shared.last == nil {
		return f.admitRuns(f.results.queries)
	}
	after, clock := shared.last.at, shared.last.clock
	if a := f.waiter.subscriberGroup; a != nil && a.watches != nil && a.watches == shared.last.watches {
		after, clock = max(after, f.waiter.from), max(clock, f.waiter.clock) // The tailer has ruled out the changes in between.
	}
	since := scanStart{index: after, clock: clock}
	changed, err := f.affectedQueries(w, v, f.subqueryWatches(f.results.queries), since, nil)
	if err != nil {
		return err
	}
	var reads []*watch
	for i := range f.results.queries.all {
		reads = append(reads, shared.last.results[i].reads...)
	}
	if u.outdated, err = f.affectedQueries(w, v, reads, since, nil); err != nil {
		return err
	}
	mayLeave, err := f.mayLeaveLimit(w, v, shared.last.watches.limitWatches(shared.last.resultsLimited), after)
	if err != nil {
		return err
	}
	if mayLeave {
		changed = f.results.queries
		u.outdated = f.results.queries
	} else {
		u.resultsLimited = shared.last.resultsLimited
	}
	if err := f.admitRuns(u.outdated); err != nil {
		return err
	}
	byCollection := map[entity.CollectionID][]int{}
	var bound [maxQueries]*query.Scope
	for i := range f.results.queries.all {
		if s := f.scopes[i]; len(s.Dependencies()) > 0 {
			bound[i] = s.On(v, probeMeter{w})
			shared.live[i].SetScope(bound[i])
		}
		if id := f.scopes[i].From.ID; floors[i] > after || changed.has(i) {
			shared.live[i].Invalidate()
		} else if id != 0 {
			byCollection[id] = append(byCollection[id], i)
		}
	}
	for id, queries := range byCollection {
		if err := f.applyJournal(w, v, id, after, queries); err != nil {
			return err
		}
	}
	for i, s := range bound {
		if s.ReachedLimit() { // The result may include a changed entity that now seems hidden.
			shared.live[i].Invalidate()
		}
	}
	return nil
}

// applyJournal passes the changes of one collection to the given queries. It applies the oldest
// replaced version and the current version of each changed entity. If there are too many changes,
// it invalidates the results instead.
func (f *feed) applyJournal(w *worker, v *storage.View, id entity.CollectionID, after uint64, queries []int) (err error) {
	shared, app := f.results.shared, f.app.Number
	journal := &journalReader{from: &source{id: id}}
	defer func() { err = errors.Join(err, journal.close()) }()
	seen := map[entity.Seq]bool{}
	start := w.read
	err = journal.open(v, app, append(keys.AppendChange(nil, v.Partition(), app, id, positionAfter(after).Change), 0))
	for ; err == nil && journal.more; err = journal.advance(v, app) {
		if len(seen) > f.handlers.cfg.MaxRecords || w.read-start > maxReadBytes {
			for _, i := range queries {
				shared.live[i].Invalidate()
			}
		}
		queries = slices.DeleteFunc(queries, func(i int) bool { return shared.live[i].Stale() })
		if len(queries) == 0 {
			return nil
		}
		r, err := entity.DecodeJournalEntry(journal.iterator.Value())
		if err != nil {
			return err
		}
		if err := w.count(recordBytes + len(r.Former)); err != nil {
			return err
		}
		if seen[r.Seq] {
			continue
		}
		seen[r.Seq] = true
		if err := f.applyChange(w, v, id, &r, queries); err != nil {
			return err
		}
	}
	return err
}

// readVersions returns the version of an entity that a change replaced, and its version in v. A
// version is nil if the entity did not exist.
func readVersions(v *storage.View, app entity.AppID, id entity.CollectionID, r *entity.JournalEntry) (former, current *entity.Entity, err error) {
	if len(r.Former) > 0 {
		e, err := entity.DecodeRecord(r.Former)
		if err != nil {
			return nil, nil, fmt.Errorf("decode previous entity version in journal of collection %d: %w", id, err)
		}
		former = &e
	}
	e, found, err := storage.ReadEntity(v, app, id, r.Seq)
	if found {
		current = &e
	}
	return former, current, err
}

func (f *feed) applyChange(w *worker, v *storage.View, id entity.CollectionID, r *entity.JournalEntry, queries []int) error {
	former, current, err := readVersions(v, f.app.Number, id, r)
	size := 0
	if current != nil {
		size = len(current.JSON)
	}
	if err != nil {
		return err
	}
	for _, i := range queries {
		if err := w.count(len(r.Former) + size); err != nil {
			return err
		}
		live := f.results.shared.live[i]
		before := live.GroupsSize()
		if err := live.Apply(former, current, w); err != nil {
			return err
		}
		w.inUse += max(0, live.GroupsSize()-before)
	}
	return nil
}

// messageOf returns the message that brings the client up to an update, and records it as sent. The
// feed must hold the lock.
func (f *feed) messageOf(w *worker, u *update) (*message, error) {
	r := &f.results
	// Every feed pays for the read sets, because each can keep those of another update filed.
	size := 0
	for i := range r.queries.all {
		size += u.results[i].readsSize
	}
	shareable := r.sent == u.base && !r.resetDue
	m := u.message
	if !shareable || m == nil {
		p := changeSet{removals: slices.Clip(u.changes.removals), sets: slices.Clip(u.changes.sets), bytes: u.changes.bytes}
		for i := range r.queries.all {
			f.addDifference(&p, i, u.results[i])
		}
		at := positionAfter(u.at)
		at.clock = u.clock
		at.limited = u.limited
		m = f.newMessage(at, r.resetDue, false, &p)
	}
	if err := w.Scratch(messageCopies*m.size + max(0, size-f.readsSize)); err != nil {
		return nil, err
	}
	f.readsSize = size
	m.encoded()
	if shareable {
		u.message = m
	}
	for i := range r.queries.all {
		r.sent[i] = u.results[i].summary
	}
	r.resetDue = false
	r.behind = false
	f.watches = u.watches
	return m, nil
}

// addDifference adds the changes that turn the client's result of query i into next.
func (f *feed) addDifference(p *changeSet, i int, next *result) {
	sent, on := f.results.sent[i], f.queryLabel(i)
	switch {
	case sent == next.summary:
		return
	case sent == nil:
		sent = (&summary{})
		if f.resetsEach() {
			p.reset(on)
		}
	}
	if q := &f.queries[i]; q.query.Aggregate != nil || q.typ == nil {
		if sent.aggregate != next.aggregate {
			p.add(next.encoded[0], true, on)
			p.sets[len(p.sets)-1].rows = true
		}
		return
	}
	// Unchanged entities keep their relative order, so only the others need a position.
	had := make(map[entity.ID]uint64, len(sent.window))
	for _, row := range sent.window {
		had[row.id] = row.version
	}
	for at, row := range next.window {
		if had[row.id] != row.version {
			p.add(next.encoded[at], true, on)
			p.sets[len(p.sets)-1].position = at + 1
		}
		delete(had, row.id)
	}
	for _, row := range sent.window {
		if _, left := had[row.id]; left {
			p.add(&encodedEntity{id: row.id}, false, on)
		}
	}
}
