package storage

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trellisdb/trellis/storage/keys"
)

// missesBeforeSeek is the number of lookups of unused UUIDs after which a batch seeks a range of
// them. A batch seeks at most once, because a seek steps over deleted keys, and is useless for
// random UUIDs.
const missesBeforeSeek = 8

// randomTail is the number of trailing bytes in which the UUIDs of an unused range may differ. The
// other bytes of a version 7 UUID change about once a minute.
const randomTail = 12

// unusedUUIDs is a range of the UUID index that has no stored key. Every creation checks that its
// UUID is unused, and new UUIDs ascend, so one seek replaces the lookups of a bulk load.
type unusedUUIDs struct {
	misses       int
	lower, upper []byte
	commits      uint64 // value of statePart.commits before the seek
}

// isUnusedUUID reports whether key is known not to be stored. The range is valid only until the
// next change to the partition starts.
func (b *Batch) isUnusedUUID(key []byte) bool {
	u := &b.unused
	isInRange := u.upper != nil && bytes.Compare(key, u.lower) >= 0 && bytes.Compare(key, u.upper) < 0
	return isInRange && b.state.part(b.partition).started.Load() == u.commits
}

// recordMiss records that key is not stored, and may seek the unused UUIDs that follow it. It
// ignores a failed seek, because the lookups then report any error that concerns their keys.
func (b *Batch) recordMiss(key []byte) {
	if _, isUUID := keys.DecodeUUID(key); !isUUID {
		return
	}
	u := &b.unused
	u.misses++
	if u.misses != missesBeforeSeek {
		return
	}
	commits := b.state.part(b.partition).commits.Load()
	lower, upper := bytes.Clone(key), bytes.Clone(key)
	copy(upper[len(upper)-randomTail:], bytes.Repeat([]byte{0xff}, randomTail))
	it, err := pebbleDB(b.state.db).NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper, KeyTypes: pebble.IterKeyTypePointsOnly})
	if err != nil {
		return
	}
	end := upper
	if it.First() {
		end = bytes.Clone(it.Key())
	}
	if it.Close() == nil {
		u.lower = lower
		u.upper = end
		u.commits = commits
	}
}
