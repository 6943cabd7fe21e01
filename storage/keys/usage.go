package keys

import "github.com/trellisdb/trellis/storage/entity"

// KindUsage is the key kind for an application's storage quotas and usage counters.
const KindUsage = 'v'

// Types of the keys of kind [KindUsage]. The type is the byte that follows the kind.
const (
	UsageTotal       = 'a' // single key per application; value: [entity.Usage]
	UsageCreator     = 'c' // key: collection and sequence number; value: UUID of the user who created the entity
	UsageReservation = 'r' // key: blob ID; value: bytes reserved for the upload (varint)
	UsageUser        = 'u' // key: UUID of a user; value: the user's usage in bytes (varint)
)

// AppPrefixLen is the length of the partition and application at the start of every key.
const AppPrefixLen = 8

// AppendUsage appends the key of an application's [entity.Usage] record.
func AppendUsage(dst []byte, p entity.Partition, app entity.AppID) []byte {
	return append(appendApp(dst, p, app, KindUsage), UsageTotal)
}

// UsageRange returns the range that contains only the [AppendUsage] key of an application.
func UsageRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	return rangeOf(AppendUsage(nil, p, app))
}

// AppendCreator appends the key that stores the creator of an entity.
func AppendCreator(dst []byte, p entity.Partition, app entity.AppID, end entity.End) []byte {
	return AppendEnd(append(appendApp(dst, p, app, KindUsage), UsageCreator), end)
}

// AppendReservation appends the key that stores the space reserved for an upload in progress.
func AppendReservation(dst []byte, p entity.Partition, app entity.AppID, blob entity.ID) []byte {
	return append(append(appendApp(dst, p, app, KindUsage), UsageReservation), blob[:]...)
}

// AppendUserUsage appends the key that stores the usage of one user.
func AppendUserUsage(dst []byte, p entity.Partition, app entity.AppID, user entity.ID) []byte {
	return append(append(appendApp(dst, p, app, KindUsage), UsageUser), user[:]...)
}

// DecodeUsage returns the type of a key of kind [KindUsage], and the bytes that follow the type.
func DecodeUsage(k []byte) (typ byte, rest []byte, ok bool) {
	if len(k) < 10 || k[8] != KindUsage {
		return 0, nil, false
	}
	return k[9], k[10:], true
}

// CountedKinds returns the kinds of the keys that count toward usage, in ascending order.
func CountedKinds() [3]byte { return [...]byte{KindEdge, KindEntity, KindBlob} }

// KindRange returns the range of an application's keys of one kind.
func KindRange(p entity.Partition, app entity.AppID, kind byte) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, kind))
}
