package keys

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/entity"
)

// KindConstraint is the key kind for the index entries of unique keys, references and lookups. A
// key consists of the collection, the constraint number, a value and the inverted sequence number.
// That value is a [KeyHash], the target's UUID or a 16-byte hash, respectively. Entries are empty.
// A unique key can also list its exempt entities under 16 zero bytes.
const KindConstraint = 'K'

// KeyHash is the SHA-256 hash of an entity's values for the properties of a unique key.
type KeyHash [32]byte

// AppendConstraint appends the key prefix that all entities with the given value share in a
// constraint's index. For the value, see [KindConstraint]. Complete the key with [AppendTail].
func AppendConstraint(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, number uint32, value []byte) []byte {
	return append(appendProperty(dst, p, app, KindConstraint, c, entity.PropertyID(number)), value...)
}

// ConstraintRange returns the key range of the entities that have the given value in a constraint's
// index, newest first.
func ConstraintRange(p entity.Partition, app entity.AppID, c entity.StorageID, number uint32, value []byte) (lower, upper []byte) {
	return rangeOf(AppendConstraint(nil, p, app, c, number, value))
}

// DecodeKeyEntry returns the constraint number and hash in the index entry of a unique key. It
// returns false for any other key.
func DecodeKeyEntry(k []byte) (number uint32, hash KeyHash, ok bool) {
	if len(k) != 17+len(hash)+tailSize || k[8] != KindConstraint {
		return 0, hash, false
	}
	return binary.BigEndian.Uint32(k[13:]), KeyHash(k[17 : 17+len(hash)]), true
}
