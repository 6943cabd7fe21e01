package storage

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// appendMerged applies a merge operand to value and appends the result to dst. If includesBase is
// true, value is the full stored value; otherwise it is an earlier operand.
func appendMerged(dst, key, value, change []byte, includesBase bool) ([]byte, error) {
	if keys.IsCounter(key) {
		return appendMergedSum(dst, key, value, change)
	}
	m, err := newMerge(key, change)
	if err != nil {
		return dst, err
	}
	if value != nil {
		if err := m.MergeOlder(value); err != nil {
			return dst, err
		}
	}
	return m.(*bitmapMerge).change.append(dst, includesBase), nil
}

// mergeName is the versioned name of the state DB's merge operator. Pebble supports one operator
// per database, so the operator dispatches on the key kind. Pebble records the name in the database
// and in each table, and rejects data written under a different name.
const mergeName = "trellis.merge.2"

func newMerge(key, value []byte) (pebble.ValueMerger, error) {
	if keys.IsCounter(key) {
		return newSumMerge(key, value)
	}
	kind, _, _, _, ok := keys.DecodeIndex(key)
	m := &bitmapMerge{}
	if !ok || kind != keys.KindPresent || !m.change.mergeNewer(value) {
		return nil, fault.New(fault.Corrupt, "state DB: invalid bitmap merge operand at key %x", key)
	}
	return m, nil
}
