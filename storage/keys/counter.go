package keys

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/entity"
)

// Key kinds for an application's counters.
const (
	KindCounter     = 'N' // key: counter, dimensions, resolution and bucket; value: sum, updated by the merge operator
	KindCounterName = 'n' // key: counter name; value: counter record, or the next counter ID if the name is empty
)

// resetMarker is the byte that identifies a counter key as the record of a reset. It appears at the
// position where the key of a counter sum has its dimension mask. It is greater than any mask, so a
// counter's resets sort after its sums.
const resetMarker = 0x80

// AppendCounterName appends the key of a counter's record, given its case-folded name.
func AppendCounterName(dst []byte, p entity.Partition, app entity.AppID, name string) []byte {
	return append(appendApp(dst, p, app, KindCounterName), name...)
}

// CounterNameRange returns the key range of all counter records of an application, which are sorted
// by name.
func CounterNameRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, KindCounterName))
}

// DecodeCounterName is the inverse of AppendCounterName.
func DecodeCounterName(k []byte) (name string, ok bool) {
	if len(k) < 9 || k[8] != KindCounterName {
		return "", false
	}
	return string(k[9:]), true
}

// AppendCounterSeries appends the key prefix of a counter's sums for the given dimensions. The
// prefix consists of the partition (4 bytes), application (4), 'N', counter (4) and dimension mask
// (1), followed by each dimension that is set.
//
// The mask bits are 1 for the user (16 bytes), 2 for the group (16 bytes) and 4 for the category.
// The category is terminated by 00 01, and its zero bytes are escaped as 00 ff.
func AppendCounterSeries(dst []byte, p entity.Partition, app entity.AppID, c entity.CounterID, d *entity.Dimensions) []byte {
	dst = binary.BigEndian.AppendUint32(appendApp(dst, p, app, KindCounter), uint32(c))
	mask := d.Mask()
	dst = append(dst, mask)
	if mask&entity.ByUser != 0 {
		dst = append(dst, d.User[:]...)
	}
	if mask&entity.ByGroup != 0 {
		dst = append(dst, d.Group[:]...)
	}
	if mask&entity.ByCategory != 0 {
		for i := range len(d.Category) {
			dst = append(dst, d.Category[i])
			if d.Category[i] == 0 {
				dst = append(dst, escaped)
			}
		}
		dst = append(dst, 0, endMark)
	}
	return dst
}

// AppendBucket appends the suffix of a counter key: the resolution (1 byte) and the start time of
// the bucket (8 bytes). The start time must not be negative.
func AppendBucket(dst []byte, r entity.Resolution, bucket int64) []byte {
	return binary.BigEndian.AppendUint64(append(dst, byte(r)), uint64(bucket))
}

// AppendCounterResets appends the key prefix of the records of a counter's resets. Use
// [AppendBucket] to complete the key.
func AppendCounterResets(dst []byte, p entity.Partition, app entity.AppID, c entity.CounterID) []byte {
	return append(binary.BigEndian.AppendUint32(appendApp(dst, p, app, KindCounter), uint32(c)), resetMarker)
}

// CounterRange returns the key range of a counter's sums or, if the "cleared" parameter is true, of
// the records of its resets.
func CounterRange(p entity.Partition, app entity.AppID, c entity.CounterID, cleared bool) (lower, upper []byte) {
	lower = binary.BigEndian.AppendUint32(appendApp(nil, p, app, KindCounter), uint32(c))
	if cleared {
		return rangeOf(append(lower, resetMarker))
	}
	return lower, append(append([]byte(nil), lower...), resetMarker)
}

// BucketRange returns the key range of the buckets with the given key prefix and resolution whose
// start times are in [from, to].
func BucketRange(prefix []byte, r entity.Resolution, from, to int64) (lower, upper []byte) {
	lower = AppendBucket(append([]byte(nil), prefix...), r, from)
	upper = AppendBucket(append([]byte(nil), prefix...), r, to)
	return lower, Successor(upper)
}

// DecodeBucket decodes the suffix that [AppendBucket] appended to a key.
func DecodeBucket(k []byte) (r entity.Resolution, bucket int64, ok bool) {
	if len(k) < 9 {
		return 0, 0, false
	}
	tail := k[len(k)-9:]
	r, bucket = entity.Resolution(tail[0]), int64(binary.BigEndian.Uint64(tail[1:]))
	return r, bucket, r < entity.Resolutions && bucket >= 0 && r.Bucket(bucket) == bucket
}

// CounterKey is a decoded key of kind [KindCounter].
type CounterKey struct {
	Counter    entity.CounterID
	Reset      bool // whether the key records a reset instead of a sum
	Dimensions entity.Dimensions
	Resolution entity.Resolution
	Bucket     int64
}

// DecodeCounter decodes a key of kind [KindCounter]. It returns false if k is malformed.
func DecodeCounter(k []byte) (c CounterKey, ok bool) {
	if len(k) < 9+4+1+9 || k[8] != KindCounter {
		return c, false
	}
	if c.Resolution, c.Bucket, ok = DecodeBucket(k); !ok {
		return c, false
	}
	c.Counter = entity.CounterID(binary.BigEndian.Uint32(k[9:]))
	mask, rest := k[13], k[14:len(k)-9]
	if mask == resetMarker {
		c.Reset = true
		return c, len(rest) == 0
	}
	if mask&^(entity.ByUser|entity.ByGroup|entity.ByCategory) != 0 {
		return c, false
	}
	id := func(bit byte, to *entity.ID) bool {
		if mask&bit == 0 {
			return true
		}
		if len(rest) < len(to) {
			return false
		}
		rest = rest[copy(to[:], rest):]
		return !to.IsZero()
	}
	if !id(entity.ByUser, &c.Dimensions.User) || !id(entity.ByGroup, &c.Dimensions.Group) {
		return c, false
	}
	if mask&entity.ByCategory != 0 {
		if c.Dimensions.Category, ok = decodeCategory(rest); !ok {
			return c, false
		}
		rest = nil
	}
	return c, len(rest) == 0
}

func decodeCategory(b []byte) (string, bool) {
	var text []byte
	for i := 0; i < len(b); i++ {
		switch {
		case b[i] != 0:
			text = append(text, b[i])
		case i+1 == len(b):
			return "", false
		case b[i+1] == escaped:
			text = append(text, 0)
			i++
		default:
			return string(text), b[i+1] == endMark && i+2 == len(b) && len(text) > 0
		}
	}
	return "", false
}

// IsCounter reports whether k is the key of a counter sum. It does not validate the whole key.
func IsCounter(k []byte) bool { return len(k) > 9+4 && k[8] == KindCounter && k[13] != resetMarker }
