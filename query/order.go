package query

import (
	"bytes"
	"encoding/binary"

	"golang.org/x/text/language"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/collation"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/cursor"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	// maxSortKeys is the maximum number of sort keys in a query. The limit ensures that a cursor
	// has enough space for the value of each key.
	maxSortKeys = 32
	// maxCircles is the maximum number of "within" conditions that are used as implicit sort keys when
	// a query has no "order by" clause. Further conditions do not affect the order.
	maxCircles = 8
)

// order is the total order of a query result. Entities are compared by their sort keys. Ties are
// broken by the sequence number of the entity or, in a query over connections, of its edge.
//
// An entity's position in the order is a byte string that consists of its encoded sort values
// followed by its rank. Positions are compared bytewise and are stored in cursors.
type order struct {
	keys         []sortKey
	explicit     bool       // whether the query has an "order by" clause
	oldest       bool       // whether ties are ordered oldest first instead of newest first
	maxStringLen int        // number of leading bytes of a string that are significant for sorting
	near         *ql.Near   // the query's "near" condition; may be nil
	signs        []byte     // signs of its vector while entities are sorted by them; see approximate.go
	circle       *ql.Within // condition whose center is the origin for Row.Distance; may be nil
	listed       bool       // whether the query reads an activity list, which has its own default order
	search       *ql.Search // the query's search condition; may be nil

	collators map[collation.Order]*collation.Collator // shared by the matchers of all collections
}

// sortKind identifies the kind of value that a sort key compares.
type sortKind byte

const (
	byValue sortKind = iota
	byCreated
	byModified
	byUUID
	byType
	byDistance
	byRelevance
	byCollation
	byVector
)

// sortKey is one component of a sort order.
type sortKey struct {
	kind      sortKind
	property  string
	desc      bool
	lat, lng  float64         // origin for sorting by distance, in degrees
	collation collation.Order // used if kind is byCollation
}

// newOrder returns the sort order of a query. If all entities are in one collection, it drops sort
// keys that have no effect: "type", and any key that follows a unique key such as "created".
func newOrder(q *ql.Query, oldestFirst, oneType bool) (*order, error) {
	o := &order{maxStringLen: keys.MaxValue}
	if q == nil {
		o.oldest = oldestFirst
		return o, nil
	}
	circles := q.Circles()
	if len(circles) > 0 {
		o.circle = circles[0]
	}
	o.explicit = len(q.Order) > 0
	var err error
	if o.search, err = q.Search(); err != nil {
		return nil, err
	}
	if o.near, err = q.Near(); err != nil {
		return nil, err
	}
	switch {
	case o.near != nil:
		o.keys = []sortKey{{kind: byVector}}
		o.oldest = oldestFirst
	case len(q.Order) > maxSortKeys:
		return nil, fault.New(fault.IllegalArgument, "too many sort keys: %d (maximum %d)", len(q.Order), maxSortKeys)
	case o.explicit:
		o.collators = map[collation.Order]*collation.Collator{}
		for _, k := range q.Order {
			key := newSortKey(k, circles)
			key.collation, err = resolveCollation(k.Collation)
			if err != nil {
				return nil, err
			}
			if oneType && key.kind == byType {
				continue
			}
			o.keys = append(o.keys, key)
			isUnique := key.kind == byCreated || key.kind == byModified || key.kind == byUUID
			if oneType && isUnique {
				break // This key is unique within a collection, so later keys have no effect.
			}
		}
	case len(circles) > 0:
		o.oldest = true
		for _, n := range circles[:min(len(circles), maxCircles)] {
			o.keys = append(o.keys, sortKey{kind: byDistance, property: n.Property, lat: n.Lat, lng: n.Lng})
		}
	case o.search != nil:
		o.keys = []sortKey{{kind: byRelevance}}
	default:
		o.oldest = oldestFirst
	}
	if n := len(o.keys); n > 0 {
		o.maxStringLen = min(o.maxStringLen, (cursor.MaxPosition-8)/n-3)
	}
	return o, nil
}

func newSortKey(k ql.SortKey, circles []*ql.Within) sortKey {
	key := sortKey{property: k.Property, desc: k.Desc}
	switch k.Property {
	case "created":
		key.kind = byCreated
	case "modified":
		key.kind = byModified
	case "uuid":
		key.kind = byUUID
	case "type":
		key.kind = byType
	default:
		if k.Collation != "" {
			key.kind = byCollation
		}
		for _, n := range circles {
			if n.Property == k.Property {
				key.kind = byDistance
				key.lat = n.Lat
				key.lng = n.Lng
				break
			}
		}
	}
	return key
}

// resolveCollation returns the order of a "collate" clause, or the neutral order if tag is empty.
func resolveCollation(tag string) (collation.Order, error) {
	if tag == "" {
		return collation.Order{}, nil
	}
	resolved, err := collation.Resolve(language.Make(tag))
	if err != nil {
		return collation.Order{}, fault.New(fault.IllegalArgument, "cannot sort with collate '%s': %v", tag, err)
	}
	return resolved, nil
}

// canMergeWalks reports whether the order has sort keys, and compares as much of a string as an
// index stores. Index walks that are merged by their keys then yield entities in this order.
func (o *order) canMergeWalks() bool { return !o.isDefault() && o.maxStringLen >= keys.MaxValue }

// isDefault reports whether the order has no sort keys, so that entities are in the default order.
func (o *order) isDefault() bool { return len(o.keys) == 0 }

// appendCollationVersions appends the nonzero versions of the order's collation keys to dst.
func (o *order) appendCollationVersions(dst []byte) []byte {
	for _, key := range o.keys {
		if key.kind == byCollation && key.collation.Version() != 0 {
			dst = append(dst, key.collation.Version())
		}
	}
	return dst
}

// rank converts the sequence number of an entity or edge to its position in the default order.
// Lower ranks come first.
func (o *order) rank(seq entity.Seq) uint64 {
	if o.oldest {
		return uint64(seq)
	}
	return ^uint64(seq)
}

// seq is the inverse of rank.
func (o *order) seq(rank uint64) entity.Seq {
	if o.oldest {
		return entity.Seq(rank)
	}
	return entity.Seq(^rank)
}

// matcherSize estimates the memory that the sort keys need in each matcher, in bytes.
func (o *order) matcherSize() (size int) {
	for _, key := range o.keys {
		size += propertyTestsSize + len(key.property) + 2*o.maxStringLen
	}
	return size
}

// sortValue records v as a candidate for the current entity's value of a sort key. An entity can
// have several values for one key. If they have different types, only the values of the type that
// sorts first are used. Among those values, an ascending sort uses the smallest and a descending
// sort uses the largest.
func (l *matcher) sortValue(key int, v *entity.Value) {
	if k := &l.order.keys[key]; k.kind == byCollation && v.Class == entity.StringClass {
		if l.order.collators[k.collation] == nil {
			l.order.collators[k.collation] = collation.New(k.collation)
			l.Pace(yieldSteps) // Creating a collator is slow.
		}
		l.Spend(keySteps)
		prefix := v.String[:min(len(v.String), 2*keys.MaxValue)] // Only a prefix of the key is compared.
		collated := l.order.collators[k.collation].Key(prefix)
		v = &entity.Value{Class: entity.StringClass, String: unsafeString(collated)}
	}
	l.scratch = truncateEncoded(keys.AppendValue(l.scratch[:0], v), l.order.maxStringLen)
	l.updateSortValue(key)
}

func (l *matcher) sortDistance(key int, lat, lng float64) {
	k := &l.order.keys[key]
	l.scratch = keys.AppendNumber(l.scratch[:0], entity.Int(index.Distance(k.lat, k.lng, lat, lng)))
	l.updateSortValue(key)
}

func (l *matcher) updateSortValue(key int) {
	old := l.encodedKeys[key]
	if len(old) > 0 {
		if old[0] < l.scratch[0] {
			return
		}
		if old[0] == l.scratch[0] && (bytes.Compare(l.scratch, old) < 0) == l.order.keys[key].desc {
			return
		}
	}
	l.encodedKeys[key] = append(old[:0], l.scratch...)
}

// appendPosition appends the sort position of the most recently evaluated entity to dst. seq is the
// sequence number of the entity or, in a query over connections, of its edge.
func (l *matcher) appendPosition(dst []byte, e *entity.Entity, seq entity.Seq) []byte {
	for i := range l.order.keys {
		key := &l.order.keys[i]
		at := len(dst)
		switch key.kind {
		case byCreated:
			dst = appendTime(dst, e.Created, e.Seq)
		case byModified:
			dst = appendTime(dst, e.Modified, e.Rev)
		case byUUID:
			dst = l.appendText(dst, unsafeString(e.ID.AppendText(l.idText[:0])))
		case byType:
			dst = l.appendText(dst, l.typ)
		case byVector:
			dst = appendDistance(dst, l.distance)
		case byRelevance:
			dst = keys.AppendNumber(dst, entity.Int(l.Rank))
		default:
			if len(l.encodedKeys[i]) == 0 {
				dst = append(dst, keys.ClassMissing)
			}
			dst = append(dst, l.encodedKeys[i]...)
		}
		if key.desc {
			invert(dst[at+1:])
		}
	}
	return binary.BigEndian.AppendUint64(dst, l.order.rank(seq))
}

func (l *matcher) appendText(dst []byte, s string) []byte {
	at := len(dst)
	dst = keys.AppendValue(dst, &entity.Value{Class: entity.StringClass, String: s})
	return dst[:at+len(truncateEncoded(dst[at:], l.order.maxStringLen))]
}

func appendTime(dst []byte, ms int64, number entity.Seq) []byte {
	return binary.BigEndian.AppendUint64(keys.AppendNumber(dst, entity.Int(ms)), uint64(number))
}

func invert(b []byte) {
	for i := range b {
		b[i] = ^b[i]
	}
}

// These constants mirror the string encoding of the keys package. truncatedEnd is the last byte of
// a truncated string, and zeroEscape follows each zero byte within a string.
const (
	truncatedEnd = 0x02
	zeroEscape   = 0xff
)

// truncateEncoded truncates an encoded string to at most limit bytes, not counting the leading type
// byte or the terminator. An encoded value of any other type is returned unchanged. Truncation
// preserves order, except that distinct strings can become equal.
func truncateEncoded(encoded []byte, limit int) []byte {
	if encoded[0] != keys.ClassString || len(encoded) <= limit+3 {
		return encoded
	}
	end := 1
	for end < len(encoded)-2 {
		size := 1
		if encoded[end] == 0 && encoded[end+1] == zeroEscape {
			size = 2
		}
		if end+size > limit+1 {
			break
		}
		end += size
	}
	return append(encoded[:end], 0, truncatedEnd)
}

// decodedPosition is an entity's position in the result order, split into its sort values and its
// rank. The sort values always use the ascending encoding, even for descending sort keys.
type decodedPosition struct {
	raw         []byte
	encodedKeys [][]byte
	rank        uint64
}

// parse splits an encoded position into its components. It returns false if the position is not
// valid for this order.
func (o *order) parse(text []byte) (decodedPosition, bool) {
	p := decodedPosition{raw: text}
	rest := bytes.Clone(text)
	for i := range o.keys {
		key := &o.keys[i]
		end := keys.ValueEnd(rest, key.desc)
		if end > 0 && (key.kind == byCreated || key.kind == byModified) {
			end += 8
		}
		if end <= 0 || end > len(rest) {
			return p, false
		}
		if key.desc {
			invert(rest[1:end])
		}
		p.encodedKeys = append(p.encodedKeys, rest[:end:end])
		rest = rest[end:]
	}
	if o.listed && o.isDefault() {
		return p, len(rest) == keys.ListPositionSize
	}
	if len(rest) != 8 {
		return p, false
	}
	p.rank = binary.BigEndian.Uint64(rest)
	return p, true
}
