package changes

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/storage"
)

// This file implements feeds that reset their queries individually. Their positions list the
// queries whose results the client has, so a client can add and remove queries and still resume.

// querySet is a set of query indexes, which are less than maxQueries.
type querySet uint32

func (s *querySet) add(i int)      { *s |= 1 << i }
func (s *querySet) has(i int) bool { return *s&(1<<i) != 0 }

// all yields the members in ascending order.
func (s *querySet) all(yield func(int) bool) {
	for i := range maxQueries {
		if s.has(i) && !yield(i) {
			return
		}
	}
}

// queryHash identifies the text of a query together with the fingerprint of its scope.
type queryHash [8]byte

func hashQuery(scopeFingerprint []byte, text string) queryHash {
	sum := sha256.Sum256(slices.Concat(binary.AppendUvarint(nil, uint64(len(scopeFingerprint))), scopeFingerprint, []byte(text)))
	return queryHash(sum[:])
}

// resetsEach reports whether the feed resets its queries individually.
func (f *feed) resetsEach() bool { return f.strict && f.multiQuery }

// plainQueries returns the queries that are neither windows nor aggregates.
func (f *feed) plainQueries() querySet {
	return querySet(1<<len(f.queries)-1) &^ f.results.queries
}

// rehash computes f.hashes from f.scopes, and adds the queries whose hashes change to f.altered.
func (f *feed) rehash() {
	hashes := make([]queryHash, len(f.scopes))
	for i, s := range f.scopes {
		hashes[i] = hashQuery(f.fingerprintOf(s), f.queries[i].text)
		if f.hashes != nil && f.hashes[i] != hashes[i] {
			f.altered.add(i)
		}
	}
	f.hashes = hashes
}

// eachBinding returns the data that positions are bound to. It does not depend on the queries.
func (f *feed) eachBinding() []byte {
	return binary.BigEndian.AppendUint32(append([]byte("each"), f.handlers.ID[:]...), uint32(f.app.Number))
}

// eachHeader is the length of a position without its hashes: the log index and the change number,
// the one-based index of the query that is being listed, and the start of the feed's fingerprint.
const eachHeader = 8 + 4 + 1 + 8

// hasClock is set in the byte of the listed query if the position's time follows the header.
const hasClock = 0x80

// encodeEach completes a position whose log index and change number are in b.
func (f *feed) encodeEach(b []byte, at *feedPosition) string {
	listed := 0
	if at.listing {
		listed = at.queryIndex + 1
	}
	b = append(append(b, byte(listed)), f.fingerprint[:8]...)
	if f.usesTime() {
		b[12] |= hasClock
		b = binary.BigEndian.AppendUint64(b, uint64(at.clock))
	}
	for i := range f.hashes {
		if !at.pending.has(i) && f.queries[i].limit == 0 {
			b = append(b, f.hashes[i][:]...)
		}
	}
	return strings.TrimSuffix(f.handlers.Engine.EncodeCursor(f.eachBinding(), at.insertLimited(b))+"."+at.cursor, ".")
}

// decodeEach parses a position, which may have been issued for other queries. The queries that it
// does not cover are pending. It returns false if the position is invalid.
func (f *feed) decodeEach(text string) (at feedPosition, ok bool) {
	text, cursor, _ := strings.Cut(text, ".")
	b, err := f.handlers.Engine.DecodeCursor(f.eachBinding(), text)
	if err != nil {
		return at, false
	}
	b = at.decodeChange(b)
	if len(b) < eachHeader || (len(b)-eachHeader)%len(queryHash{}) != 0 {
		return at, false
	}
	at.pending = f.plainQueries()
	if b[12]&hasClock != 0 && len(b) > eachHeader {
		b[12] &^= hasClock
		at.clock = int64(binary.BigEndian.Uint64(b[eachHeader:]))
		b = slices.Delete(b, eachHeader, eachHeader+8)
	}
	legacy := make([]queryHash, len(f.scopes))
	for i, s := range f.scopes {
		legacy[i] = hashQuery(s.LegacyFingerprint(0), f.queries[i].text)
	}
	for hash := range slices.Chunk(b[eachHeader:], len(queryHash{})) {
		for i := range at.pending.all {
			if f.hashes[i] == queryHash(hash) || legacy[i] == queryHash(hash) {
				at.pending &^= 1 << i
				break
			}
		}
	}
	if listed := int(b[12]); listed > 0 && listed <= len(f.queries) && bytes.Equal(b[13:eachHeader], f.fingerprint[:8]) {
		at.listing = true
		at.queryIndex = listed - 1
		at.cursor = cursor
	}
	return at, true
}

// draftEach starts the next message of a feed that resets its queries individually. It first brings
// the queries that the client has up to date, because the journals of the others may be newer than
// the position, and then starts listing the others.
func (f *feed) draftEach(w *worker, v *storage.View, applied uint64, floors []uint64, d *draft) error {
	plain, known := f.plainQueries(), true
	resend := func(queries querySet, reason resetReason) {
		if queries&plain != 0 {
			d.at = feedPosition{Change: d.at.Change, pending: d.at.pending | queries&plain, clock: d.at.clock, limited: d.at.limited}
			d.reason = reason
		}
	}
	d.at, d.reason = f.at, noReset
	switch {
	case f.since == "now":
		d.at = positionAfter(applied)
	case f.since != "":
		d.at, known = f.decodeEach(f.since)
	case f.at == feedPosition{}:
		d.at = positionAfter(applied)
		resend(plain, resetNew)
	}
	if !known || d.at.Index > applied {
		d.at = positionAfter(applied)
		resend(plain, resetUnknown)
	}
	resend(f.altered, resetAltered)
	f.results.forget(f.altered)
	for i, floor := range floors {
		if floor > d.at.Index && !d.at.pending.has(i) {
			resend(1<<i, resetOld)
		}
	}
	checked := plain &^ d.at.pending
	if d.at.listing { // After the listing, the pending queries also receive the changes since d.at.
		checked = plain
	}
	changed, err := f.changedSubqueries(w, v, checked, d)
	resend(changed, resetAltered)
	if err != nil {
		return err
	}
	if d.at.listing {
		return nil
	}
	reason, err := f.addChanges(w, v, applied, d.at.pending|f.results.queries, d)
	if reason != noReset {
		d.at = positionAfter(applied)
		resend(plain, reason)
	}
	if d.at.pending != 0 {
		d.at.listing, d.more = !d.more, true
	}
	return err
}
