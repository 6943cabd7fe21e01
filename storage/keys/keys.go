// Package keys defines the key layout of the state DB. It encodes tuples as byte strings that sort
// in tuple order.
//
// Every key starts with the partition (4 bytes), the application (4 bytes) and a kind byte. All
// numbers are big-endian, so each partition, application and collection occupies a contiguous
// range. docs/format/state.md documents every key. Any change to the layout changes the storage
// format. The keys of small record types are declared in package tables.
//
// The package is deterministic and performs no I/O. Functions named Append... append a key to dst
// and return the extended slice. Functions named ...Range return the bounds [lower, upper) of all
// keys with a given prefix.
package keys

import (
	"encoding/binary"
	"iter"
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
)

// Key kinds for application data.
const (
	KindEntity     = 'E' // key: collection and inverted sequence number; value: entity record
	KindUUID       = 'W' // key: entity UUID; value: collection and sequence number
	KindUnique     = 'U' // unique index; key: collection, property and property value; value: the entity's sequence number
	KindCollection = 'M' // key: collection; value: next sequence number and entity count
	KindName       = 'd' // name-to-ID dictionary entry (see AppendName); key: dictionary and name; value: ID
	KindBlob       = 'b' // prefix of tables.Blobs
	KindChunk      = 'B' // key: blob ID and chunk number; value: chunk data
)

// Key kinds for partition metadata, which is stored under entity.NoApp.
const (
	metaApplied = 'a' // value: last applied log index (8 bytes)
	metaDedup   = 'D' // key: deduplication epoch and request ID; value: result of the request
	metaQueue   = 'q' // task queue; key: state, priority, application, due time and task ID; value: task kind
)

// AppPrefixLen is the length of the partition and application at the start of every key.
const AppPrefixLen = 8

// CountedKinds returns the kinds of the keys that count toward usage, in ascending order.
func CountedKinds() [3]byte { return [...]byte{KindEdge, KindEntity, KindBlob} }

func appendApp(dst []byte, p entity.Partition, app entity.AppID, kind byte) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(p))
	dst = binary.BigEndian.AppendUint32(dst, uint32(app))
	return append(dst, kind)
}

func appendCollection(dst []byte, p entity.Partition, app entity.AppID, kind byte, c entity.CollectionID) []byte {
	return binary.BigEndian.AppendUint32(appendApp(dst, p, app, kind), uint32(c))
}

func appendStorage(dst []byte, p entity.Partition, app entity.AppID, kind byte, s entity.StorageID) []byte {
	return binary.BigEndian.AppendUint32(appendApp(dst, p, app, kind), uint32(s))
}

// storageKinds lists the kinds of the keys in which an [entity.StorageID] follows the kind.
var storageKinds = []byte{
	KindEntity, KindUnique, KindName, KindOrdered, KindComposite, KindWord, KindGeo, KindPresent, KindLeftOut, KindSearch, KindConstraint, KindProperty,
}

// StorageRanges returns the lower and upper bounds of all key ranges of a storage.
func StorageRanges(p entity.Partition, app entity.AppID, s entity.StorageID) iter.Seq2[[]byte, []byte] {
	return func(yield func(lower, upper []byte) bool) {
		for _, kind := range storageKinds {
			if !yield(rangeOf(appendStorage(nil, p, app, kind, s))) {
				return
			}
		}
	}
}

// StorageOf returns the storage to which an application's key belongs, or 0 if it belongs to none.
func StorageOf(k []byte) entity.StorageID {
	if len(k) < 9+4 || !slices.Contains(storageKinds, k[8]) {
		return 0
	}
	s := entity.StorageID(binary.BigEndian.Uint32(k[9:]))
	if s == Verbs {
		return 0
	}
	return s
}

// Successor returns the smallest key that is greater than every key with the given prefix. It
// returns nil if the prefix consists only of 0xff bytes.
func Successor(prefix []byte) []byte {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			upper := append([]byte(nil), prefix[:i+1]...)
			upper[i]++
			return upper
		}
	}
	return nil
}

func rangeOf(prefix []byte) (lower, upper []byte) { return prefix, Successor(prefix) }

// PartitionRange returns the range of all keys in a partition.
func PartitionRange(p entity.Partition) (lower, upper []byte) {
	return rangeOf(binary.BigEndian.AppendUint32(nil, uint32(p)))
}

// PartitionOf returns the partition that k belongs to. It returns false if k is too short.
func PartitionOf(k []byte) (entity.Partition, bool) {
	if len(k) < 4 {
		return 0, false
	}
	return entity.Partition(binary.BigEndian.Uint32(k)), true
}

// AppOf returns the application that k belongs to. It returns false if k is too short.
func AppOf(k []byte) (entity.AppID, bool) {
	if len(k) < 8 {
		return 0, false
	}
	return entity.AppID(binary.BigEndian.Uint32(k[4:])), true
}

// KindOf returns the kind byte of k, or 0 if k is too short.
func KindOf(k []byte) byte {
	if len(k) < 9 {
		return 0
	}
	return k[8]
}

// SameKind reports whether a and b have the same partition, application and kind. If so, all keys
// between them do too.
func SameKind(a, b []byte) bool {
	return len(a) >= 9 && len(b) >= 9 && [9]byte(a) == [9]byte(b)
}

// AppRange returns the range of all keys of an application.
func AppRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	k := binary.BigEndian.AppendUint32(nil, uint32(p))
	return rangeOf(binary.BigEndian.AppendUint32(k, uint32(app)))
}

// KindRange returns the range of an application's keys of one kind.
func KindRange(p entity.Partition, app entity.AppID, kind byte) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, kind))
}

// AppendApplied appends the key of a partition's last applied log index.
func AppendApplied(dst []byte, p entity.Partition) []byte {
	return appendApp(dst, p, entity.NoApp, metaApplied)
}

// AppendDedup appends the key under which a request's result is recorded, so that a duplicate of
// the request can be detected. The keys are grouped by epoch; see [DedupRange].
func AppendDedup(dst []byte, p entity.Partition, epoch uint64, request [16]byte) []byte {
	dst = binary.BigEndian.AppendUint64(appendApp(dst, p, entity.NoApp, metaDedup), epoch)
	return append(dst, request[:]...)
}

// DecodeDedup is the inverse of AppendDedup.
func DecodeDedup(k []byte) (epoch uint64, request [16]byte, ok bool) {
	if len(k) != 9+8+16 || k[8] != metaDedup {
		return 0, request, false
	}
	copy(request[:], k[17:])
	return binary.BigEndian.Uint64(k[9:]), request, true
}

// DedupRange returns the range of the [AppendDedup] keys whose epoch is in [from, to).
func DedupRange(p entity.Partition, from, to uint64) (lower, upper []byte) {
	lower = binary.BigEndian.AppendUint64(appendApp(nil, p, entity.NoApp, metaDedup), from)
	upper = binary.BigEndian.AppendUint64(appendApp(nil, p, entity.NoApp, metaDedup), to)
	return lower, upper
}

// AppendEntity appends the key of an entity record. The key consists of the partition (4 bytes),
// application (4), 'E', collection (4) and sequence number (8). The sequence number is inverted, so
// that a forward scan returns the newest entity first.
func AppendEntity(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, seq entity.Seq) []byte {
	return binary.BigEndian.AppendUint64(appendStorage(dst, p, app, KindEntity, c), ^uint64(seq))
}

// EntityRange returns the key range of a collection's entities, which sort newest first.
func EntityRange(p entity.Partition, app entity.AppID, c entity.StorageID) (lower, upper []byte) {
	return rangeOf(appendStorage(nil, p, app, KindEntity, c))
}

// DecodeEntity is the inverse of AppendEntity.
func DecodeEntity(k []byte) (c entity.StorageID, seq entity.Seq, ok bool) {
	if len(k) != 9+4+8 || k[8] != KindEntity {
		return 0, 0, false
	}
	return entity.StorageID(binary.BigEndian.Uint32(k[9:])), entity.Seq(^binary.BigEndian.Uint64(k[13:])), true
}

// AppendUUID appends the key that maps an entity's UUID to its collection and sequence number.
// UUIDs are unique within an application.
func AppendUUID(dst []byte, p entity.Partition, app entity.AppID, id entity.ID) []byte {
	return append(appendApp(dst, p, app, KindUUID), id[:]...)
}

// UUIDRange returns the range of all [AppendUUID] keys of an application.
func UUIDRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, KindUUID))
}

// DecodeUUID is the inverse of [AppendUUID].
func DecodeUUID(k []byte) (id entity.ID, ok bool) {
	if len(k) != 9+16 || k[8] != KindUUID {
		return id, false
	}
	copy(id[:], k[9:])
	return id, true
}

// EndBytes is the size of the result of [AppendEnd].
const EndBytes = 12

// AppendEnd appends an entity reference: the collection (4 bytes) and sequence number (8 bytes).
// Values stored under [AppendUUID] keys also have this format.
func AppendEnd(dst []byte, end entity.End) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(end.Collection))
	return binary.BigEndian.AppendUint64(dst, uint64(end.Seq))
}

// DecodeEnd is the inverse of AppendEnd.
func DecodeEnd(v []byte) (entity.End, bool) {
	if len(v) != EndBytes {
		return entity.End{}, false
	}
	return decodeEnd(v), true
}

// AppendUnique appends the key of a unique index entry. The property value is normalized by
// [AppendUniqueString], so values that differ only in case have the same key.
func AppendUnique(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, prop entity.PropertyID, value string) []byte {
	dst = appendStorage(dst, p, app, KindUnique, c)
	dst = binary.BigEndian.AppendUint32(dst, uint32(prop))
	return AppendUniqueString(dst, value)
}

// DecodeUnique returns the collection, property and encoded value of a unique index key. The value
// aliases k.
func DecodeUnique(k []byte) (c entity.StorageID, prop entity.PropertyID, value []byte, ok bool) {
	if len(k) <= 9+8 || k[8] != KindUnique {
		return 0, 0, nil, false
	}
	return entity.StorageID(binary.BigEndian.Uint32(k[9:])), entity.PropertyID(binary.BigEndian.Uint32(k[13:])), k[17:], true
}

// AppendSeq appends a sequence number as 8 bytes. Values stored under [AppendUnique] keys have this
// format. The keys of small record types are declared in package tables.
func AppendSeq(dst []byte, seq entity.Seq) []byte {
	return binary.BigEndian.AppendUint64(dst, uint64(seq))
}

// DecodeSeq is the inverse of AppendSeq.
func DecodeSeq(v []byte) (entity.Seq, bool) {
	if len(v) != 8 {
		return 0, false
	}
	return entity.Seq(binary.BigEndian.Uint64(v)), true
}

// AppendCollection appends the key that stores a collection's entity count and next sequence
// number.
func AppendCollection(dst []byte, p entity.Partition, app entity.AppID, c entity.CollectionID) []byte {
	return appendCollection(dst, p, app, KindCollection, c)
}

// DecodeCollection is the inverse of AppendCollection.
func DecodeCollection(k []byte) (entity.CollectionID, bool) {
	if len(k) != 9+4 || k[8] != KindCollection {
		return 0, false
	}
	return entity.CollectionID(binary.BigEndian.Uint32(k[9:])), true
}

// CollectionRange returns the range of all [AppendCollection] keys of an application.
func CollectionRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, KindCollection))
}

// AppendName appends the key of a name in a name-to-ID dictionary. If owner is 0, the dictionary
// holds the application's collection names. If owner is a collection's storage, it holds its
// property names. Names are compared bytewise, so callers must case-fold them first.
func AppendName(dst []byte, p entity.Partition, app entity.AppID, owner entity.StorageID, name string) []byte {
	return append(appendStorage(dst, p, app, KindName, owner), name...)
}

// NameRange returns the key range of the name-to-ID dictionary selected by owner; see [AppendName].
// The keys are sorted by name.
func NameRange(p entity.Partition, app entity.AppID, owner entity.StorageID) (lower, upper []byte) {
	return rangeOf(appendStorage(nil, p, app, KindName, owner))
}

// DecodeName is the inverse of AppendName.
func DecodeName(k []byte) (owner entity.StorageID, name string, ok bool) {
	if len(k) < 9+4 || k[8] != KindName {
		return 0, "", false
	}
	return entity.StorageID(binary.BigEndian.Uint32(k[9:])), string(k[13:]), true
}
