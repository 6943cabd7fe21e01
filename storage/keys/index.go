package keys

import (
	"encoding/binary"
	"math"

	"github.com/trellisdb/trellis/storage/entity"
)

// Key kinds for a collection's indexes and settings.
const (
	// KindOrdered is the key kind for ordered index entries. A key consists of the collection,
	// property, property value and inverted sequence number. The stored value holds flags such as
	// FlagSmallest.
	KindOrdered = 'I'
	// KindComposite is the key kind for composite index entries. A key consists of the collection,
	// index number, property values and inverted sequence number. The stored value holds flags such
	// as FlagSmallest.
	KindComposite = 'X'
	KindWord      = 'T' // key: collection, property, word and inverted sequence number; empty value
	KindGeo       = 'G' // key: collection, property, S2 cell and inverted sequence number; value: latitude and longitude
	// KindPresent is the key kind for bitmaps that record which entities have a property. Each
	// bitmap covers one block of PresentBlock entities. A key consists of the collection, property
	// and inverted block number.
	KindPresent = 'P'
	// KindLeftOut is the key kind for the list of partially indexed entities. A key consists of the
	// collection, a bucket number (see AppendLeftOut) and the entity's inverted sequence number.
	// The value identifies the entity's unindexed properties.
	KindLeftOut = 'O'
	// KindSearch is the key kind for search index entries. A key consists of the collection, the
	// constraint number, a normalized word and the inverted sequence number. The value is empty. The
	// key of a vector index entry has no word, and its value is an [entity.Vector].
	KindSearch = 'Z'

	KindProperty = 'p' // key: collection and property; value: property statistics (entity counts)
	KindSettings = 's' // key: collection; value: settings record
)

// Reserved IDs of the built-in properties that are indexed for every entity. These IDs are never
// assigned to other properties.
const (
	PropCreated  entity.PropertyID = math.MaxUint32 - 1
	PropModified entity.PropertyID = math.MaxUint32
)

// PresentBlock is the number of entities covered by one [KindPresent] bitmap.
const PresentBlock = 1024

// Flags of an ordered index entry. An entity with several values for a property has one entry per
// value, and the flags mark the entries that determine its sort position: the smallest value for an
// ascending sort, and the largest for a descending sort. If the values have different types, only
// the type that sorts first is considered (see entity.Class). If an entity has a single value, its
// entry has both flags.
//
// A composite index entry has these two flags for each property, starting with the least
// significant bits.
const (
	FlagSmallest byte = 1 << iota
	FlagLargest
)

// RepeatMark follows the flags of an ordered or composite index entry if the key contains a number
// that the entity has more than once, as in [5, 5]. See [entity.IndexPlan.MarksRepeats].
const RepeatMark byte = 1

func appendProperty(dst []byte, p entity.Partition, app entity.AppID, kind byte, c entity.StorageID, prop entity.PropertyID) []byte {
	return binary.BigEndian.AppendUint32(appendStorage(dst, p, app, kind, c), uint32(prop))
}

// AppendOrdered appends the key prefix of a property's ordered index. Complete the key with
// [AppendValue] and [AppendTail].
func AppendOrdered(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, prop entity.PropertyID) []byte {
	return appendProperty(dst, p, app, KindOrdered, c, prop)
}

// SplitOrdered splits an ordered index key into the prefix shared by all entries of the property
// and the encoded value (see [AppendValue]). Both results alias k.
func SplitOrdered(k []byte) (prefix, form []byte) { return k[:17], k[17 : len(k)-tailSize] }

const tailSize = 8

// AppendTail appends the suffix of an index key, which is the entity's sequence number. The number
// is inverted so that entries with equal values sort newest first.
func AppendTail(dst []byte, seq entity.Seq) []byte {
	return binary.BigEndian.AppendUint64(dst, ^uint64(seq))
}

// Tail returns the sequence number that [AppendTail] appended to k.
func Tail(k []byte) entity.Seq {
	return entity.Seq(^binary.BigEndian.Uint64(k[len(k)-tailSize:]))
}

// AppendCreated appends an entity's key in the creation time index. Unlike most index keys, it does
// not invert the sequence number. Entities with the same creation time therefore sort in creation
// order, and the index can be scanned in either direction.
func AppendCreated(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, ms int64, seq entity.Seq) []byte {
	dst = AppendNumber(AppendOrdered(dst, p, app, c, PropCreated), entity.Int(ms))
	return binary.BigEndian.AppendUint64(dst, uint64(seq))
}

// AppendModified appends an entity's key in the modification time index. Keys sort by time,
// revision and sequence number, all ascending.
func AppendModified(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, ms int64, rev, seq entity.Seq) []byte {
	dst = AppendNumber(AppendOrdered(dst, p, app, c, PropModified), entity.Int(ms))
	dst = binary.BigEndian.AppendUint64(dst, uint64(rev))
	return binary.BigEndian.AppendUint64(dst, uint64(seq))
}

// TimeTail returns the sequence number at the end of an [AppendCreated] or [AppendModified] key.
func TimeTail(k []byte) entity.Seq { return entity.Seq(binary.BigEndian.Uint64(k[len(k)-8:])) }

// AppendComposite appends the key prefix of a composite index. Complete the key with one value per
// property, using [AppendValue] or [AppendDescending] according to its declared direction, followed
// by [AppendTail].
func AppendComposite(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, number uint32) []byte {
	return appendProperty(dst, p, app, KindComposite, c, entity.PropertyID(number))
}

// AppendWords appends the key prefix of a property's word index. Complete the key with [AppendWord]
// and [AppendTail].
func AppendWords(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, prop entity.PropertyID) []byte {
	return appendProperty(dst, p, app, KindWord, c, prop)
}

// AppendSearch appends the key prefix of the search or vector index with the given constraint
// number. Complete the key with [AppendTail], preceded by [AppendWord] for a search index.
func AppendSearch(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, number uint32) []byte {
	return appendProperty(dst, p, app, KindSearch, c, entity.PropertyID(number))
}

// AppendGeo appends the key prefix of a property's geo index. Complete the key with an S2 leaf cell
// (see [AppendCell]) and [AppendTail].
func AppendGeo(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, prop entity.PropertyID) []byte {
	return appendProperty(dst, p, app, KindGeo, c, prop)
}

// AppendCell appends an S2 cell ID as 8 bytes. The leaf cells within any larger cell form a
// contiguous key range.
func AppendCell(dst []byte, cell uint64) []byte { return binary.BigEndian.AppendUint64(dst, cell) }

// AppendPoint appends the value of a geo index entry: the latitude and longitude in degrees.
func AppendPoint(dst []byte, lat, lng float64) []byte {
	dst = binary.BigEndian.AppendUint64(dst, math.Float64bits(lat))
	return binary.BigEndian.AppendUint64(dst, math.Float64bits(lng))
}

// DecodePoint is the inverse of AppendPoint.
func DecodePoint(v []byte) (lat, lng float64, ok bool) {
	if len(v) != 16 {
		return 0, 0, false
	}
	return math.Float64frombits(binary.BigEndian.Uint64(v)), math.Float64frombits(binary.BigEndian.Uint64(v[8:])), true
}

// AppendPresent appends the key of a property's presence bitmap for the block that contains entity
// seq. The bitmap records which entities in the block have a value for the property. The newest
// block sorts first.
func AppendPresent(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, prop entity.PropertyID, seq entity.Seq) []byte {
	dst = appendProperty(dst, p, app, KindPresent, c, prop)
	return binary.BigEndian.AppendUint64(dst, ^(uint64(seq) / PresentBlock))
}

// DecodePresent is the inverse of [AppendPresent]. It returns the first sequence number of the
// block.
func DecodePresent(k []byte) (c entity.StorageID, prop entity.PropertyID, first entity.Seq, ok bool) {
	kind, c, prop, rest, ok := DecodeIndex(k)
	if !ok || kind != KindPresent || len(rest) != 8 {
		return 0, 0, 0, false
	}
	block := ^binary.BigEndian.Uint64(rest)
	return c, prop, entity.Seq(block * PresentBlock), block <= math.MaxUint64/PresentBlock
}

// AppendLeftOut appends the prefix of a key that records that an entity is only partially indexed.
// Such keys are grouped into numbered buckets; package index chooses the bucket based on which
// property was omitted from the indexes. Complete the key with [AppendTail].
func AppendLeftOut(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, bucket uint32) []byte {
	return appendProperty(dst, p, app, KindLeftOut, c, entity.PropertyID(bucket))
}

// AppendPropertyStats appends the key of a property's statistics.
func AppendPropertyStats(dst []byte, p entity.Partition, app entity.AppID, c entity.StorageID, prop entity.PropertyID) []byte {
	return appendProperty(dst, p, app, KindProperty, c, prop)
}

// PropertyStatsRange returns the key range of the statistics of all properties in a collection.
func PropertyStatsRange(p entity.Partition, app entity.AppID, c entity.StorageID) (lower, upper []byte) {
	return rangeOf(appendStorage(nil, p, app, KindProperty, c))
}

// AppendSettings appends the key of a collection's settings.
func AppendSettings(dst []byte, p entity.Partition, app entity.AppID, c entity.CollectionID) []byte {
	return appendCollection(dst, p, app, KindSettings, c)
}

// DecodeSettings is the inverse of AppendSettings.
func DecodeSettings(k []byte) (entity.CollectionID, bool) {
	if len(k) != 9+4 || k[8] != KindSettings {
		return 0, false
	}
	return entity.CollectionID(binary.BigEndian.Uint32(k[9:])), true
}

// IndexRange returns the key range of all indexes of the given kind in a collection.
func IndexRange(p entity.Partition, app entity.AppID, c entity.StorageID, kind byte) (lower, upper []byte) {
	return rangeOf(appendStorage(nil, p, app, kind, c))
}

// DecodeIndex returns the kind and collection of an index key, its property ID or composite index
// number, and the remaining bytes, which alias k.
func DecodeIndex(k []byte) (kind byte, c entity.StorageID, prop entity.PropertyID, rest []byte, ok bool) {
	if len(k) < 9+8 {
		return 0, 0, 0, nil, false
	}
	switch k[8] {
	case KindOrdered, KindComposite, KindWord, KindGeo, KindPresent, KindProperty, KindLeftOut, KindConstraint, KindSearch:
	default:
		return 0, 0, 0, nil, false
	}
	return k[8], entity.StorageID(binary.BigEndian.Uint32(k[9:])), entity.PropertyID(binary.BigEndian.Uint32(k[13:])), k[17:], true
}
