package changes

import (
	"context"
	"crypto/sha256"
	"hash/maphash"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
)

// This file reads listings, windows and aggregates through [entities.Call.Fetch].

// access returns the subscriber's current permissions. A feed does not keep them, because they can
// be large and have the matching budget of one request. The caller must not hold a CPU slot.
func (f *feed) access(ctx context.Context) (auth.Access, error) {
	if f.internal {
		return f.principal.In(f.app.Application)
	}
	return f.handlers.Directory.Access(ctx, f.principal, &f.app.Application, f.app.Number)
}

// request returns the engine's request for the first page of query i.
func (f *feed) request(i int) *query.Request {
	q := &f.queries[i]
	return &query.Request{App: f.app.Number, Owner: f.app, From: f.scopes[i].From, Query: q.query, Limit: q.limit, MaxGroups: maxLiveGroups}
}

// fetch performs a read for query i on behalf of the subscriber.
func (f *feed) fetch(w *worker, v *storage.View, i int, r *entities.Read) (entities.Result, error) {
	w.leave() // Release the CPU slot, because loading the permissions may block.
	access, err := f.access(w.ctx)
	if err != nil {
		return entities.Result{}, err
	}
	r.Type = f.queries[i].typ
	r.Expand = f.queries[i].expand
	r.Reserve = func(bytes int) error { return w.Scratch(messageCopies * bytes) }
	call, done, err := f.handlers.Data.ListCall(w.ctx, f.app, f.principal, access, v, r.Type)
	if err != nil {
		return entities.Result{}, err
	}
	defer done()
	if r.Complete { // Lookups and truncation run outside the engine, so wait for a turn after each slice.
		r.Count = func(bytes, _ int) error {
			w.slice += recordBytes + bytes
			if w.slice < sliceBytes {
				return nil
			}
			defer w.leave()
			return w.enter()
		}
	}
	return call.Fetch(v, r)
}

// refresh returns the result of query i, a window or an aggregate, in a view. u holds the
// previous result, if there is one, which refresh returns if it is still correct.
func (f *feed) refresh(w *worker, v *storage.View, i int, live *query.LiveResult, u *update) (*result, error) {
	if live.Stale() {
		f.handlers.counts.reruns.Inc()
	}
	// A window can be kept both as stored and as encoded entities.
	changed, err := live.Refresh(w.ctx, v, f.viewer, func(bytes int) error { return w.Scratch(2 * bytes) })
	previous := u.results[i]
	expands := f.queries[i].expand != nil
	if err != nil {
		return previous, err
	}
	if !changed && !expands {
		return previous, nil
	}
	// Expansions also depend on the caller's permissions and groups, which have no journal.
	if !changed && !u.outdated.has(i) && f.samePermissions(previous.readAt, u.seen) {
		return previous, nil
	}
	kept := live.Size()
	for n := range live.Page.Rows {
		kept += len(live.Page.Rows[n].Entity.JSON) + 4*changeBytes
	}
	w.inUse = kept
	read := &entities.Read{
		Request: f.request(i), Set: &entities.ReadSet{},
		First: live.Page, Complete: true, Truncator: &entities.Truncator{},
	}
	page, err := f.fetch(w, v, i, read)
	if err != nil {
		return nil, err
	}
	next := &result{summary: &summary{}}
	if page.Rows != nil {
		next = rowsResult(page.Rows, page.More)
	}
	if !expands { // Only new expansions need the stored entities again.
		kept = live.Size() + 2*changeBytes*len(page.Entities)
		live.Page.Rows = nil
	}
	next.size += kept
	for _, e := range page.Entities {
		e.JSON = slices.Clone(e.JSON) // The buffer has the maximum size of an encoding.
		next.size += cap(e.JSON)
		next.window = append(next.window, windowRow{e.ID, maphash.Bytes(hashSeed, e.JSON)})
		next.encoded = append(next.encoded, &encodedEntity{id: e.ID, encoded: e.JSON})
	}
	if previous != nil && previous.aggregate == next.aggregate && slices.Equal(previous.window, next.window) {
		next.summary = previous.summary
	}
	return next, f.watchReads(v, i, read.Set, next)
}

// rowsResult returns the result that consists of a JSON array of rows.
func rowsResult(rows []byte, more bool) *result {
	text := append([]byte(`"rows":`), rows...)
	if more {
		text = append(text, `,"more":true`...)
	}
	return &result{summary: &summary{aggregate: sha256.Sum256(text)}, encoded: []*encodedEntity{{encoded: text}}, size: cap(text)}
}

// pollsExpansions reports whether the feed is a JSON request for a window with expansions.
func (f *feed) pollsExpansions() bool { return !f.streaming && f.queries[0].expand != nil }

// pollExpansions builds the message of a JSON request for a window with expansions. A position
// cannot hold a read set, so it is bound to the result instead, and the client receives the whole
// result whenever its position is invalid.
func (f *feed) pollExpansions(w *worker, v *storage.View, applied uint64) (*message, error) {
	live, err := f.handlers.Engine.NewLiveResult(f.request(0), f.scopes[0])
	if err != nil {
		return nil, err
	}
	r, err := f.refresh(w, v, 0, live, &update{})
	if err == nil {
		err = w.addResult(r)
	}
	if err != nil {
		return nil, err
	}
	hash := sha256.New()
	_, _ = hash.Write(f.fingerprint[:]) // hash.Write never returns an error.
	for _, e := range r.encoded {
		_, _ = hash.Write(e.encoded)
	}
	hash.Sum(f.fingerprint[:0])
	_, unchanged := f.decodePosition(f.since)
	p := &changeSet{}
	reset := !unchanged && f.since != "now"
	if reset {
		f.handlers.counts.resets[resetNew].Inc()
		f.addDifference(p, 0, r)
	}
	m := f.newMessage(positionAfter(applied), reset, false, p)
	f.since = m.encoded().position
	f.watches = f.watches.with(r.reads)
	f.recordLimits(v, &feedPosition{}) // The position is bound to the result, so it needs none.
	f.readsSize = r.readsSize
	return m, nil
}
