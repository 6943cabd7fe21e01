package storage

import (
	"bytes"
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// kindOffset is the position of the kind in a key, after the partition and the application.
const kindOffset = 8

// These sample keys define the layout of the membership data that the row cache holds.
var (
	sampleEdges, _ = keys.EdgeRange(0, 0, keys.Outbound, entity.End{}, 0)
	sampleRoles, _ = tables.TeamRoles.In(0).Of(entity.End{}).Range(0)
	allRoles, _    = tables.TeamRoles.In(0).Range(0)
	allAnonymous   = tables.Records.In(0).Key(0, entity.AnonymousRecordPrefix)
)

// hasPrefixInApp reports whether key starts with prefix, ignoring partitions and applications.
func hasPrefixInApp(key, prefix []byte) bool {
	return keys.KindOf(key) == prefix[kindOffset] && bytes.HasPrefix(key[kindOffset:], prefix[kindOffset:])
}

// cachedPrefix returns the prefix of the cacheable range that contains key, or nil if there is no
// such range. The row cache stores an entity's outbound edges with one verb, or a user's team
// roles, as a single row under that prefix.
func cachedPrefix(key []byte) []byte {
	switch {
	case keys.KindOf(key) == keys.Outbound && len(key) >= len(sampleEdges):
		return key[:len(sampleEdges)]
	case hasPrefixInApp(key, allRoles) && len(key) >= len(sampleRoles):
		return key[:len(sampleRoles)]
	}
	return nil
}

// overlapsMemberships reports whether [lower, upper) can contain cached membership data. The bounds
// must have the same partition, application and kind.
func overlapsMemberships(lower, upper []byte) bool {
	overlaps := func(prefix []byte) bool {
		prefix = prefix[kindOffset:]
		return bytes.Compare(lower[kindOffset:], keys.Successor(prefix)) < 0 && bytes.Compare(upper[kindOffset:], prefix) > 0
	}
	return keys.KindOf(lower) == keys.Outbound || overlaps(allRoles) || overlaps(allAnonymous)
}

// cachingScanner is a view whose scans use the row cache if they cover exactly one [cachedPrefix].
type cachingScanner struct{ *View }

// While is like [View.While].
func (s cachingScanner) While(lower, upper []byte, visit func(key, value []byte) (bool, error)) error {
	isCurrent := func() bool { return s.part.isCommitted(s.snapshot) }
	isCacheableRange := inPartition(lower, s.partition) && len(cachedPrefix(lower)) == len(lower) && bytes.Equal(upper, keys.Successor(lower))
	if !isCacheableRange || !isCurrent() {
		return s.View.While(lower, upper, visit)
	}
	if r, ok := s.state.rows.get(lower); ok && isCurrent() {
		return s.visitEntries(r, visit)
	}
	var entries []byte
	complete := true
	err := s.View.While(lower, upper, func(key, value []byte) (bool, error) {
		more, err := visit(key, value)
		complete = complete && more && len(entries)+len(key)+len(value) <= maxRow
		if complete {
			for _, field := range [...][]byte{key[len(lower):], value} {
				entries = append(binary.AppendUvarint(entries, uint64(len(field))), field...)
			}
		}
		return more, err
	})
	if err != nil {
		return err
	}
	if complete {
		s.state.rows.put(lower, entries, true, isCurrent)
	}
	return nil
}

// visitEntries visits a cached range, whose value alternates length-prefixed key suffixes and
// values. It uses the view's budget like a scan.
func (s cachingScanner) visitEntries(r row, visit func(key, value []byte) (bool, error)) error {
	if err := s.stopped(); err != nil {
		return err
	}
	key := append(make([]byte, 0, 64), r.key()...)
	entries := r.value()
	next := func() (field []byte) {
		size, n := binary.Uvarint(entries)
		field = entries[n:][:size:size]
		entries = entries[n:][size:]
		return field
	}
	for len(entries) > 0 {
		key = append(key[:r.keyLen], next()...)
		value := next()
		if err := s.collect(len(key) + len(value)); err != nil {
			return err
		}
		more, err := visit(key, value)
		if err != nil {
			return err
		}
		if !more {
			break
		}
	}
	return nil
}
