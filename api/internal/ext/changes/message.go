package changes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Limits on the size of a message. A message with a single entity or change may exceed
// MaxMessageBytes.
const (
	MaxMessageChanges = 256
	MaxMessageBytes   = 1 << 20
)

// messageCopies allows for an encoded message and for the entities from which it is built.
const messageCopies = 2

var messageLimit = batchLimit{changes: MaxMessageChanges, bytes: MaxMessageBytes}

// message is a batch of changes that is sent to a client as a unit. It is immutable.
type message struct {
	at          feedPosition // client's position after it has received the message
	changeCount int          // number of changes
	size        int          // upper bound on the encoded size in bytes, excluding the position
	first       entity.ID    // entity of the first change; set only for a [Listener]
	reset       bool
	more        bool
	// seen holds the version numbers of the credentials and permissions at the time when the
	// message was built. It is set only if several streams share the message.
	seen    versions
	encoded func() *encoding // returns the wire encoding, which is computed on first use
}

// encoding is the wire format of a message.
type encoding struct {
	event    []byte // message encoded as server-sent events
	text     []byte // subslice of event that contains the JSON object without its closing brace
	position string
}

// newMessage creates a message from one or more change sets, each of which becomes a separate
// event. Only the last event carries the new resume position, so a client that disconnects partway
// through receives the whole message again. Encoding is deferred until first use, and f must not
// change before then.
func (f *feed) newMessage(at feedPosition, reset, more bool, parts ...*changeSet) *message {
	at.announcesMore = more
	m := &message{at: at, reset: reset, more: more}
	for _, p := range parts {
		m.changeCount += p.count()
		m.size += p.bytes + 128
	}
	m.encoded = sync.OnceValue(func() *encoding {
		e := &encoding{position: f.encodePosition(&at)}
		b := make([]byte, 0, m.size+len(e.position))
		for i, p := range parts {
			last := i == len(parts)-1
			if last {
				b = append(append(append(b, "id: "...), e.position...), '\n')
			}
			b = append(b, "data: "...)
			start := len(b)
			b = append(b, '{')
			if reset {
				b = append(b, `"reset":true,`...)
			}
			b = fmt.Appendf(p.appendTo(append(b, `"changes":[`...)), `],"more":%t`, more || !last)
			end := len(b)
			b = append(b, "}\n\n"...)
			e.event, e.text = b, b[start:end:end]
		}
		return e
	})
	return m
}

// journalNeededError indicates that collections have no journal, or one that expires soon.
type journalNeededError struct{ collections []string }

func (u journalNeededError) Error() string {
	return fmt.Sprintf("journals of collections %q are missing or about to expire", u.collections)
}

// next builds the client's next message and advances the feed's position past it.
// On success, the feed's budget covers two copies of the message until [feed.releaseMessage].
func (f *feed) next(ctx context.Context) (*message, error) {
	ctx = context.WithValue(ctx, auth.AddressKey{}, f.address)
	f.runs.wait(ctx)
	for {
		w := f.newWorker(ctx)
		build := f.buildNext
		if f.results.queries != 0 && !f.pollsExpansions() {
			build = f.buildWithResults
		}
		m, err := build(w)
		keep(f.conditions, f.parsed+f.compiled+f.readsSize-freeBytes)
		if err == nil {
			return m, nil
		}
		f.releaseMessage()
		var u journalNeededError
		switch {
		case errors.Is(err, errNoMemory):
			err = f.waitForMemory(ctx, w.needed)
		case errors.As(err, &u):
			// Give the command a context with its own entity.Freshness value. Running a command
			// modifies that value, and the one in ctx is shared by all streams.
			staleCtx := entity.WithFreshness(ctx, entity.Freshness{Stale: true})
			for _, name := range u.collections {
				keep := command.KeepChanges{Collection: name, Until: time.Now().Add(f.handlers.cfg.Retention).UnixMilli()}
				if _, err = cluster.Do(staleCtx, f.handlers.Cluster, command.Unrestricted(), f.app.Number, keep); err != nil {
					break
				}
			}
			f.fresh = time.Now()
		}
		if err != nil {
			return nil, err
		}
	}
}

// listenerMemoryTimeout is the maximum time that a [Listener] waits for memory. It is short because
// a waiting listener occupies a task worker.
const listenerMemoryTimeout = 100 * time.Millisecond

// waitForMemory blocks until the feed has reserved the given number of bytes for its next message.
// It reserves extra memory, so that the message need not be built again for each further entity.
func (f *feed) waitForMemory(ctx context.Context, bytes int) error {
	f.handlers.counts.memoryWaits.Inc()
	timeout := f.handlers.cfg.Timeout
	if f.internal {
		timeout = listenerMemoryTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return f.message.Admit(ctx, max(bytes+bytes/8, min(2*bytes, f.budget.Limit()/8)))
}

// admissionTimeout is the maximum time that [feed.admit] waits.
const admissionTimeout = 2 * time.Second

// admit returns an Overloaded error if the client's share has little free memory. Idle subscribers
// keep their memory, so they would otherwise block the client's other requests indefinitely.
func (f *feed) admit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, admissionTimeout)
	defer cancel()
	headroom := f.budget.Reservation(0)
	defer headroom.Release()
	if headroom.Admit(ctx, f.budget.Limit()/16) != nil {
		return fault.New(fault.Overloaded, "not enough memory for more live queries with large conditions or results; retry later")
	}
	return nil
}

// buildNext opens a view and builds the next message from it.
func (f *feed) buildNext(w *worker) (m *message, err error) {
	defer w.leave()
	ctx := w.ctx
	if f.internal && wire.RequestIn(ctx) == nil { // A request only determines the first position.
		w.base += deliveryBytes
	} else if f.tail != nil {
		w.base += buildBytes
	}
	var v *storage.View
	if f.fresh.IsZero() {
		// Acquire the CPU slot before opening the view. Otherwise the view could become outdated
		// while the worker waits for the slot, and the feed would fall behind the other
		// subscribers.
		if err := w.enter(); err != nil {
			return nil, err
		}
		if err := w.count(recordBytes); err != nil {
			return nil, err
		}
		if f.results.queries != 0 {
			growStack(0)
		}
		if v, _, err = f.handlers.Cluster.StaleView(withoutWaiting(ctx), f.app.Number); err != nil {
			w.leave() // Do not hold the slot while a move has fenced the application.
			v, _, err = f.handlers.Cluster.StaleView(ctx, f.app.Number)
		}
	} else {
		// Open this view without holding a CPU slot, because opening it may block while waiting for
		// a quorum.
		v, err = f.handlers.Cluster.View(entity.WithFreshness(ctx, entity.Freshness{Since: f.fresh}), f.app.Number)
	}
	if err != nil {
		return nil, err
	}
	err = cluster.WithView(v, func(v *storage.View) error {
		v = v.Prepaid(nil) // The worker pays for the visible data.
		applied, err := storage.AppIndex(v, f.app.Number)
		if err != nil {
			return err
		}
		if !f.fresh.IsZero() || !f.isCurrent(ctx, applied) {
			w.leave() // Release the CPU slot, because the calls below may block.
			if err := f.handlers.Cluster.WaitApplied(ctx, f.app.Number, applied); err != nil {
				return err
			}
			// Check the caller's access again, because the view may include permission changes.
			if _, err := f.reauthorize(ctx); err != nil {
				return err
			}
		}
		if err := w.enter(); err != nil {
			return err
		}
		f.viewIndex, f.viewTime = applied, v.Now()
		m, err = f.buildMessage(w, v, applied)
		return err
	})
	if err == nil {
		m.encoded() // Encode now, because the encoding includes the feed's fingerprint, which may change later.
		f.at = m.at
		f.fresh = time.Time{}
		f.rebound = false
		f.altered = 0
	}
	return m, err
}

// withoutWaiting returns a canceled context, with which a local read fails only if it would block.
func withoutWaiting(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	cancel()
	return ctx
}

// isCurrent reports whether the given log index has been applied and the caller's authorization is
// still valid. It never blocks, and returns false if the check would have to wait.
func (f *feed) isCurrent(ctx context.Context, applied uint64) bool {
	ctx = withoutWaiting(ctx)
	if f.handlers.Cluster.WaitApplied(ctx, f.app.Number, applied) != nil {
		return false
	}
	if f.internal {
		return true
	}
	now, err := f.handlers.versions(ctx, f.app.Number)
	return err == nil && f.authorized(now)
}

// bind compiles each of the feed's queries into a [query.Scope], using the current rules and index
// settings, and reserves memory for the result. It sets f.rebound if the result differs from the
// previous one.
func (f *feed) bind(w *worker, v *storage.View) error {
	scopes := make([]*query.Scope, len(f.queries))
	size := 0
	for i := range f.queries {
		var err error
		if scopes[i], err = f.compile(w, v, i); err != nil {
			return f.inQuery(i, err)
		}
		bytes := scopes[i].Size()
		size, w.base = size+bytes, w.base+bytes
		if err := w.count(compileCost(bytes)); err != nil {
			return err
		}
	}
	isCostly := f.results.queries != 0 || f.parsed+size > freeBytes
	if f.scopes == nil && f.subscribes && isCostly {
		if err := f.admit(w.ctx); err != nil {
			return err
		}
	}
	before := f.fingerprint
	f.scopes, f.compiled = scopes, size
	f.fingerprint = f.computeFingerprint(f.fingerprintOf)
	f.sharingKey = f.computeSharingKey()
	f.rebound = f.rebound || before != f.fingerprint
	if f.resetsEach() && before != f.fingerprint {
		f.rehash()
	}
	return f.watchScopes(v)
}

// compile returns the scope of query i for the feed's viewer.
func (f *feed) compile(w *worker, v *storage.View, i int) (*query.Scope, error) {
	q := &f.queries[i]
	if q.teamList != nil {
		return f.teamListScope(v, q)
	}
	if q.function != nil { // The scope matches no entities, and only identifies the call.
		return query.NewScope(v, f.app.Number, query.Collection{Name: q.text}, q.query, f.viewer)
	}
	id, _, err := storage.ReadCollectionID(v, f.app.Number, q.typ.Collection)
	if err != nil {
		return nil, err
	}
	from := entities.SourceOf(id, q.typ)
	if f.scopes == nil || len(f.scopes[i].Dependencies()) == 0 {
		// Keep the CPU slot if possible, so that the view does not become outdated.
		if s, err := query.NewScope(v, f.app.Number, from, q.query, f.viewer); f.internal || (err == nil && len(s.Dependencies()) == 0) {
			return s, err
		}
	}
	w.leave() // Release the CPU slot, because loading the permissions may block.
	access, err := f.access(w.ctx)
	if err != nil {
		return nil, err
	}
	call, done, err := f.handlers.Data.ListCall(w.ctx, f.app, f.principal, access, v, q.typ)
	if err != nil {
		return nil, err
	}
	defer done()
	s, err := f.handlers.Engine.NewScope(w.ctx, v, &query.Request{App: f.app.Number, Owner: f.app, From: from, For: f.viewer, Query: q.query, Inner: call.Reader().InnerSource})
	if err != nil {
		return nil, err
	}
	return s, w.enter()
}

// journalFloors returns, for each query, the log index after which the journal of its collection
// contains every change. It returns a journalNeededError if a journal is missing or has less than
// half of its retention period left.
func (f *feed) journalFloors(v *storage.View) ([]uint64, error) {
	floors := make([]uint64, len(f.scopes))
	for i, s := range f.scopes {
		floor, kept, err := f.journalFloor(v, s.From.ID)
		if err != nil {
			return nil, err
		}
		floors[i] = floor
		if !kept {
			return nil, journalNeededError{[]string{s.From.Name}}
		}
	}
	return floors, nil
}

// journalFloor is like [feed.journalFloors], for one collection. It returns false instead of a
// journalNeededError. A collection that does not exist needs no journal.
func (f *feed) journalFloor(v *storage.View, id entity.CollectionID) (floor uint64, kept bool, err error) {
	if id == 0 {
		return 0, true, nil
	}
	head, ok, err := tables.Journals.Of(f.app.Number).Get(v, id)
	return head.Floor, ok && time.Until(time.UnixMilli(head.Until)) >= f.handlers.cfg.Retention/2, err
}

// draft is a message that is being built.
type draft struct {
	changeSet
	from   uint64 // log index after which the changes start
	at     feedPosition
	more   bool
	reason resetReason // why results are sent again; noReset if they are not

	checkedFrom uint64 // log index after which subqueries were checked for changes; 0 if none were
	passed      passedSet
}

// buildMessage builds the next message from a view. The last argument is the index of the last log
// entry that the view reflects.
func (f *feed) buildMessage(w *worker, v *storage.View, applied uint64) (*message, error) {
	if err := f.bind(w, v); err != nil {
		return nil, err
	}
	if f.pollsExpansions() {
		return f.pollExpansions(w, v, applied)
	}
	floors, err := f.journalFloors(v)
	if err != nil {
		return nil, err
	}
	d := &draft{}
	if f.resetsEach() {
		err = f.draftEach(w, v, applied, floors, d)
	} else {
		err = f.draftAll(w, v, applied, slices.Max(floors), d)
	}
	if err != nil {
		return nil, err
	}
	if f.since != "" {
		f.owesEnd = d.at.announcesMore
	}
	if d.at.listing {
		if err := f.addListing(w, v, applied, d); err != nil {
			return nil, err
		}
	}
	if d.passed.list != nil {
		if err := f.addPassed(w, v, d); err != nil {
			return nil, err
		}
	}
	d.at.clock = v.Now()
	f.recordLimits(v, &d.at)
	reset := d.reason != noReset && !f.resetsEach()
	var m *message
	if f.results.queries != 0 {
		m, err = f.finishWithResults(w, v, applied, floors, d, reset)
	} else {
		m = f.newMessage(d.at, reset, d.more, &d.changeSet)
		if f.internal && m.changeCount > 0 {
			m.first = slices.Concat(d.removals, d.sets)[0].entity.id
		}
	}
	if err != nil {
		return nil, err
	}
	if d.reason != noReset {
		f.handlers.counts.resets[d.reason].Inc()
	}
	f.since, f.checkedIndex = "", applied
	return m, nil
}

// draftAll starts the next message of a feed whose queries are reset together.
func (f *feed) draftAll(w *worker, v *storage.View, applied, floor uint64, d *draft) (err error) {
	d.at, d.reason = f.at, noReset
	switch {
	case f.since != "":
		var ok bool
		if f.since == "now" {
			d.at = positionAfter(applied)
		} else if d.at, ok = f.decodePosition(f.since); !ok {
			d.reason = resetUnknown
		}
		if f.results.queries != 0 && f.streaming { // A position does not contain results.
			d.reason = resetNew
		}
	case f.at == feedPosition{}:
		d.reason = resetNew
	case f.rebound:
		d.reason = resetAltered
	}
	if d.reason == noReset && (d.at.Index < floor || d.at.Index > applied) {
		d.reason = resetOld
	}
	// A JSON request for a window or an aggregate receives the whole result after any change.
	skipped := f.results.queries
	polls := f.results.queries != 0 && !f.streaming && !f.results.resetDue
	if polls {
		skipped = 0
	}
	if d.reason == noReset {
		if changed, err := f.changedSubqueries(w, v, ^skipped, d); err != nil {
			return err
		} else if changed != 0 {
			d.reason = resetAltered
		}
	}
	if d.reason == noReset && !d.at.listing {
		d.reason, err = f.addChanges(w, v, applied, skipped, d)
		if d.reason == noReset && polls && d.count() > 0 {
			d.reason = resetNew
		}
	}
	if d.reason != noReset {
		*d = draft{at: positionAfter(applied), reason: d.reason}
		d.at.listing = true
	}
	return err
}

// addChanges adds the changes after the draft's position, for all queries except the skipped ones.
// If the results must be sent again instead, it adds nothing and returns the reason.
func (f *feed) addChanges(w *worker, v *storage.View, applied uint64, skipped querySet, d *draft) (resetReason, error) {
	scopes := make([]*query.Scope, len(f.scopes))
	for i, s := range f.scopes {
		if !skipped.has(i) {
			scopes[i] = s.On(v, probeMeter{w})
		}
	}
	g, err := scanJournals(w, v, f.app.Number, d.at.Change, groupScopes(scopes, w), f.messageLimit(), f.handlers.cfg.MaxRecords)
	if errors.Is(err, errTooLarge) {
		// If a changed entity matches several queries, a copy for each may exceed the message size
		// limit. The full results can be split across messages.
		return resetLarge, nil
	}
	if err != nil {
		return noReset, err
	}
	// It is unknown whether the client has an entity that a limit hides, and a removal would reveal
	// the UUID of one that it never had.
	if slices.ContainsFunc(scopes, (*query.Scope).ReachedLimit) {
		return resetAltered, nil
	}
	for _, c := range g.list {
		c.distribute(func(e *encodedEntity, set bool, on int) { d.add(e, set, f.queryLabel(on)) })
	}
	d.from = d.at.Index
	if g.truncated {
		d.at.Change, d.more = g.last, true
	} else {
		d.at.Change = positionAfter(applied).Change
	}
	return noReset, nil
}

func (f *feed) messageLimit() batchLimit { return cmp.Or(f.limit, messageLimit) }

func (f *feed) queryLabel(on int) int {
	if f.multiQuery {
		return on
	}
	return -1
}

// addListing adds the next page of the full query results. Changes that
// occur while the pages are being sent are delivered after the last page. If the client's memory
// quota runs out, addListing adds fewer entities, or errNoMemory if no entity fits.
func (f *feed) addListing(w *worker, v *storage.View, applied uint64, d *draft) error {
	p := &d.changeSet
	at := &d.at
	limit := f.messageLimit()
	for at.queryIndex < len(f.queries) && p.count() < limit.changes && p.bytes < limit.bytes {
		if f.results.queries.has(at.queryIndex) || (f.resetsEach() && !at.pending.has(at.queryIndex)) {
			at.queryIndex++
			continue
		}
		s := f.scopes[at.queryIndex]
		shape := wire.Shape{Type: s.From.Type, Path: "/" + s.From.Name}
		w.inUse = messageCopies * p.bytes
		var page entities.Result
		if s.From.ID != 0 {
			req := f.request(at.queryIndex)
			req.Limit = limit.changes - p.count()
			req.Cursor = at.cursor
			req.HasCapacity = func(rows, bytes int) bool {
				return p.bytes+bytes < limit.bytes && w.Scratch(messageCopies*(bytes+rows*(entityOverhead(&shape)+changeBytes))) == nil
			}
			// The query engine always returns at least one row, even if there is no memory for it.
			var err error
			page, err = f.fetch(w, v, at.queryIndex, &entities.Read{Request: req})
			if errors.Is(err, errNoMemory) && p.count() > 0 {
				break
			} else if err != nil {
				return f.inQuery(at.queryIndex, err)
			}
		}
		if f.resetsEach() && at.cursor == "" {
			p.reset(at.queryIndex)
		}
		for _, e := range page.Entities {
			p.add(&encodedEntity{id: e.ID, encoded: e.JSON}, true, f.queryLabel(at.queryIndex))
		}
		at.cursor = page.Cursor
		if at.cursor == "" {
			at.pending &^= 1 << at.queryIndex
			at.queryIndex++
		}
	}
	if at.queryIndex == len(f.queries) {
		at.queryIndex, at.listing = 0, false
	}
	d.from = math.MaxUint64
	d.more = at.listing || at.Index != applied
	return nil
}
