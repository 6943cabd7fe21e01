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

var errNoResultMemory = fault.New(fault.Overloaded, "not enough memory for the results of live queries; retry later")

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
	memory    fairshare.Reservation
	kept      int // part of memory that the results use while changes are applied, in bytes
}

// reserveScratch reserves memory for the results and for n more bytes. If the memory is not
// available, it invalidates the given queries and returns false.
func (s *sharedResults) reserveScratch(n int, queries []int) bool {
	ok := s.memory.Grow(s.kept + n)
	if !ok {
		for _, i := range queries {
			s.live[i].Invalidate()
		}
	}
	return ok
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

	// message is the message for feeds that have sent base; it is nil until first needed.
	message *message
	base    [maxQueries]*summary
}

// releaseResults releases the feed's reference to the shared results, if it has one.
func (f *feed) releaseResults() {
	shared := f.results.shared
	if shared == nil {
		return
	}
	f.results.shared = nil
	f.h.mu.Lock()
	defer f.h.mu.Unlock()
	if shared.refs--; shared.refs == 0 {
		delete(f.h.mu.results, shared.key)
		shared.memory.Release()
	}
}

// acquireResults returns the shared results for the feed's current sharing key. Their memory is
// charged to the client that first needs them.
func (f *feed) acquireResults() *sharedResults {
	if shared := f.results.shared; shared != nil && shared.key == f.sharingKey {
		return shared
	}
	f.releaseResults()
	f.h.mu.Lock()
	defer f.h.mu.Unlock()
	shared := f.h.mu.results[f.sharingKey]
	if shared == nil {
		shared = &sharedResults{key: f.sharingKey, lock: make(chan struct{}, 1), memory: f.h.messages.Reserve(f.client.As(f.principal.Identity().Key()), 0)}
		f.h.mu.results[f.sharingKey] = shared
	}
	shared.refs++
	f.results.shared = shared
	return shared
}

// buildWithResults is like [feed.buildNext], for a feed that has windows or aggregates.
func (f *feed) buildWithResults(w *worker) (*message, error) {
	now, err := f.h.versions(w.ctx, f.app.Number)
	if err != nil {
		return nil, err
	}
	// Do the work that other feeds cannot share before taking the lock.
	if f.since != "" || f.at.Index == 0 || f.at.listing || f.at.pending != 0 || now != f.results.boundAt || !f.streaming {
		m, err := f.buildAt(w, now)
		if err != nil || !m.isEmpty() || f.at.listing || f.at.pending != 0 || !f.streaming && !f.results.resetDue {
			return m, err
		}
	}
	shared := f.acquireResults()
	select {
	case shared.lock <- struct{}{}:
	case <-w.ctx.Done():
		return nil, fault.Wrap(w.ctx.Err(), fault.Timeout, "timed out while waiting for the results of live queries")
	}
	f.results.locked = true
	defer func() { f.results.locked = false; <-shared.lock }()
	if f.canUse(shared.last) {
		m, err := f.messageOf(w, shared.last)
		if err == nil {
			f.at = m.at
		}
		return m, err
	}
	wait(w.ctx, nil, time.Until(shared.notBefore))
	if now, err = f.h.versions(w.ctx, f.app.Number); err != nil {
		return nil, err
	}
	m, err := f.buildAt(w, now)
	if err == nil && !f.streaming && m.isEmpty() && f.results.resetDue { // The rule or the indexes have just changed.
		m = f.newMessage(m.at, true, true, &changeSet{})
	}
	return m, err
}

// buildAt calls [feed.buildNext]. now must be read before the call.
func (f *feed) buildAt(w *worker, now versions) (*message, error) {
	growStack(0)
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
	if u == nil || f.rebound || u.at < f.viewIndex || u.seen != f.results.boundAt || !f.authorized(u.seen) {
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
	isNewer := u.at > f.at.Index || u.at == f.at.Index && unsent
	return isNewer && (f.plainQueries() == 0 || u.from <= f.at.lastCompleteIndex())
}

// finishWithResults completes a draft. If the feed holds the lock and its other queries are up to
// date, it updates the shared results and includes them. Otherwise it announces more changes.
func (f *feed) finishWithResults(w *worker, v *storage.View, applied uint64, floors []uint64, d *draft, reset bool) (*message, error) {
	r := &f.results
	if reset {
		r.sent, r.resetDue = [maxQueries]*summary{}, true
	}
	if !r.locked || r.shared.key != f.sharingKey || d.more || len(d.resets) > 0 || reset && d.count() > 0 {
		r.behind = true
		// Postpone the reset if there is nothing to send with it.
		if reset = r.resetDue && (d.count() > 0 || d.at.listing); reset {
			r.resetDue = false
		}
		return f.newMessage(d.at, reset, d.more || f.streaming, &d.changeSet), nil
	}
	u := &update{from: max(d.from, d.checkedFrom), at: d.at.Index, clock: d.at.clock, changes: d.changeSet, watches: f.watches}
	started := time.Now()
	err := panics.Catch(f.h.Log, "live results", func() error { return f.refreshResults(w, v, floors, u) })
	r.shared.notBefore = time.Now().Add(delayFactor * time.Since(started))
	if err != nil { // Some results may be ahead of the others.
		r.shared.last, r.shared.live = nil, [maxQueries]*query.LiveResult{}
		r.shared.memory.Release()
		return nil, err
	}
	r.shared.last = u
	return f.messageOf(w, u)
}

// refreshResults brings the shared results up to date with a view, and stores them in u.
func (f *feed) refreshResults(w *worker, v *storage.View, floors []uint64, u *update) (err error) {
	shared := f.results.shared
	if err := f.applyJournals(w, v, floors, u); err != nil {
		return err
	}
	w.leave() // Release the CPU slot, because the query engine acquires its own.
	if u.seen, err = f.h.versions(w.ctx, f.app.Number); err != nil {
		return err
	}
	size, newReads := u.changes.bytes, 0
	if shared.last != nil {
		u.results = shared.last.results
	}
	reserve := func(bytes int) error {
		if !shared.memory.Grow(size + bytes) {
			return errNoResultMemory
		}
		return nil
	}
	for i := range f.results.queries.all {
		previous := u.results[i]
		if previous != nil {
			u.base[i] = previous.summary
		}
		switch q := &f.queries[i]; {
		case q.teamList != nil:
			u.results[i], err = f.refreshTeamList(w, v, i, u, reserve)
		case q.function != nil:
			u.results[i], err = f.refreshFunction(w, v, i, u, reserve)
		case shared.live[i] == nil:
			if shared.live[i], err = f.h.Engine.NewLiveResult(f.request(i), f.scopes[i]); err != nil {
				break
			}
			fallthrough
		default:
			u.results[i], err = f.refresh(w, v, i, shared.live[i], u, reserve)
		}
		if err == nil && u.results[i] != previous {
			newReads += u.results[i].readsSize
			err = f.reserveConditions(f.compiled + newReads)
		}
		if err != nil {
			return f.inQuery(i, err)
		}
		size, u.watches = size+u.results[i].size, u.watches.with(u.results[i].reads)
	}
	// The update's message is a further copy of whatever has changed, and is charged when it is built.
	shared.memory.Shrink(size)
	return reserve(0)
}

// applyJournals passes the changes since the last update to the shared results, and sets
// u.outdated.
func (f *feed) applyJournals(w *worker, v *storage.View, floors []uint64, u *update) error {
	shared := f.results.shared
	if shared.last == nil {
		return nil
	}
	shared.kept = shared.memory.Size()
	defer func() { shared.memory.Shrink(shared.kept) }()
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
	byCollection := map[entity.CollectionID][]int{}
	for i := range f.results.queries.all {
		if s := f.scopes[i]; len(s.Dependencies()) > 0 {
			shared.live[i].SetScope(s.On(v, probeMeter{w}))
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
	return nil
}

// applyJournal passes the changes of one collection to the given queries. It applies the oldest
// replaced version and the current version of each changed entity. If there are too many changes
// or memory is short, it invalidates the results instead.
func (f *feed) applyJournal(w *worker, v *storage.View, id entity.CollectionID, after uint64, queries []int) (err error) {
	shared, app := f.results.shared, f.app.Number
	journal := &journalReader{from: &source{id: id}}
	defer func() { err = errors.Join(err, journal.close()) }()
	seen, start := map[entity.Seq]bool{}, w.read
	err = journal.open(v, app, append(keys.AppendChange(nil, v.Partition(), app, id, positionAfter(after).Change), 0))
	for ; err == nil && journal.more; err = journal.advance(v, app) {
		if len(seen) > f.h.cfg.MaxRecords || w.read-start > maxReadBytes {
			for _, i := range queries {
				shared.live[i].Invalidate()
			}
		}
		if queries = slices.DeleteFunc(queries, func(i int) bool { return shared.live[i].Stale() }); len(queries) == 0 {
			return nil
		}
		r, err := entity.DecodeJournalEntry(journal.it.Value())
		if !shared.reserveScratch(len(r.Former), queries) {
			return err
		}
		if err == nil {
			err = w.count(recordBytes + len(r.Former))
		}
		if err == nil && !seen[r.Seq] {
			seen[r.Seq], err = true, f.applyChange(w, v, id, &r, queries)
		}
		if err != nil {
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
	// The worker yields while it holds both versions and the case-folded text of one.
	shared, scratch := f.results.shared, len(r.Former)+size+max(len(r.Former), size)
	if err != nil || !shared.reserveScratch(scratch, queries) {
		return err
	}
	for _, i := range queries {
		if err := w.count(len(r.Former) + size); err != nil {
			return err
		}
		before := shared.live[i].GroupsSize()
		err := shared.live[i].Apply(former, current, w)
		growth := shared.live[i].GroupsSize() - before
		if err != nil || !shared.reserveScratch(scratch+growth, queries) {
			return err
		}
		shared.kept += growth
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
	if err := f.replaceReadSets(size); err != nil {
		return nil, err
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
		m = f.newMessage(at, r.resetDue, false, &p)
	}
	if err := w.reserve(2 * m.size); err != nil {
		return nil, err
	}
	if m.encoded(); shareable && u.message == nil && r.shared.memory.Grow(r.shared.memory.Size()+m.size) {
		u.message = m
	}
	for i := range r.queries.all {
		r.sent[i] = u.results[i].summary
	}
	r.resetDue, r.behind, f.watches = false, false, u.watches
	return m, nil
}

// addDifference adds the changes that turn the client's result of query i into next.
func (f *feed) addDifference(p *changeSet, i int, next *result) {
	sent, on := f.results.sent[i], f.queryLabel(i)
	switch {
	case sent == next.summary:
		return
	case sent == nil:
		if sent = (&summary{}); f.resetsEach() {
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
