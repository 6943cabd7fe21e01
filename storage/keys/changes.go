package keys

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/entity"
)

// KindChange is the key kind for change journal entries.
const KindChange = 'j' // key: collection, log index and change number; value: journal entry

// Change identifies a change to an entity. It consists of the index of the Raft log entry that made
// the change and the zero-based position of the change within that log entry.
type Change struct {
	Index  uint64
	Number uint32
}

// AppendChange appends the key of an entry in a collection's journal. The key consists of the
// partition (4 bytes), application (4), 'j', collection (4), log index (8) and change number (4).
func AppendChange(dst []byte, p entity.Partition, app entity.AppID, c entity.CollectionID, at Change) []byte {
	dst = binary.BigEndian.AppendUint64(appendCollection(dst, p, app, KindChange, c), at.Index)
	return binary.BigEndian.AppendUint32(dst, at.Number)
}

// DecodeChange is the inverse of AppendChange.
func DecodeChange(k []byte) (c entity.CollectionID, at Change, ok bool) {
	if len(k) != 9+4+8+4 || k[8] != KindChange {
		return 0, at, false
	}
	return entity.CollectionID(binary.BigEndian.Uint32(k[9:])), Change{binary.BigEndian.Uint64(k[13:]), binary.BigEndian.Uint32(k[21:])}, true
}

// ChangeRange returns the key range of a collection's journal entries.
func ChangeRange(p entity.Partition, app entity.AppID, c entity.CollectionID) (lower, upper []byte) {
	return rangeOf(appendCollection(nil, p, app, KindChange, c))
}

// Before reports whether change c was applied before o.
func (c Change) Before(o Change) bool {
	return c.Index < o.Index || (c.Index == o.Index && c.Number < o.Number)
}
