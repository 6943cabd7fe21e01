package tables

import (
	"bytes"
	"encoding/binary"
	"reflect"
	"sync"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
)

// Reader reads individual keys of a partition. Views and batches implement it.
type Reader interface {
	Partition() entity.Partition
	Get(dst, key []byte) ([]byte, bool, error)
}

// Scanner reads key ranges of a partition, in ascending order until visit returns false or an
// error.
type Scanner interface {
	Partition() entity.Partition
	While(lower, upper []byte, visit func(key, value []byte) (bool, error)) error
}

// Writer changes keys of a partition. It must copy its arguments.
type Writer interface {
	Partition() entity.Partition
	Set(key, value []byte)
	Delete(key []byte)
}

// maxGroupSize is the maximum size of an encoded group, in bytes.
const maxGroupSize = 20

// Span is the key range of a [Row], a [Table] or [Groups].
type Span struct {
	Schema *Schema

	app       entity.AppID
	group     [maxGroupSize]byte
	groupSize byte // 0 unless the span is a single group
}

// Range returns the bounds [lower, upper) of the span in partition p. The range also contains the
// keys of tables that share its prefix.
func (s Span) Range(p entity.Partition) (lower, upper []byte) {
	lower = appendKey(s, nil, p, nil)
	return lower, keys.Successor(lower)
}

// Count returns the number of keys in the span's range, without decoding them.
func (s Span) Count(r Scanner) (n int, err error) {
	lower, upper := s.Range(r.Partition())
	err = r.While(lower, upper, func(_, _ []byte) (bool, error) {
		n++
		return true, nil
	})
	return n, err
}

// The functions below implement the generic types without type parameters, because the compiler
// instantiates generic code again in every package that uses it. They are not methods of Span,
// because every instantiation would get a wrapper for each promoted method. They take pointers to
// keys and values; the key of a row is nil.

// scratch holds the buffers of one call. They are pooled because they escape through interfaces.
type scratch struct {
	codec      record.Codec
	key, value [256]byte
}

var scratches = sync.Pool{New: func() any { return new(scratch) }}

func appendKey(s Span, dst []byte, p entity.Partition, key any) []byte {
	if s.Schema.scope.isInSystemPartition() {
		p = entity.System // A reader or writer of another partition then rejects the key.
	}
	dst = binary.BigEndian.AppendUint32(dst, uint32(p))
	dst = binary.BigEndian.AppendUint32(dst, uint32(s.app))
	dst = append(dst, s.Schema.prefix...)
	c := record.Writer(append(dst, s.group[:s.groupSize]...))
	keyFields(&c, key)
	return c.Written()
}

// groupSpan returns the span of one group.
func groupSpan(s Span, group any) Span {
	buf := scratches.Get().(*scratch)
	defer scratches.Put(buf)
	c := record.Writer(buf.key[:0])
	keyFields(&c, group)
	s.groupSize = byte(copy(s.group[:], c.Written()))
	return s
}

// get returns a pointer to the value of a key, or nil if the key does not exist or cannot be read.
func get(s Span, r Reader, key any) (any, error) {
	buf := scratches.Get().(*scratch)
	defer scratches.Put(buf)
	stored := appendKey(s, buf.key[:0], r.Partition(), key)
	raw, found, err := r.Get(nil, stored)
	if err != nil || !found {
		return nil, err
	}
	value := reflect.New(s.Schema.value).Interface()
	if err := s.Schema.decodeValue(buf, stored, raw, value); err != nil {
		return nil, err
	}
	return value, nil
}

func has(s Span, r Reader, key any) (bool, error) {
	buf := scratches.Get().(*scratch)
	defer scratches.Put(buf)
	_, found, err := r.Get(buf.value[:0], appendKey(s, buf.key[:0], r.Partition(), key))
	return found, err
}

func put(s Span, w Writer, key, value any) {
	buf := scratches.Get().(*scratch)
	defer scratches.Put(buf)
	buf.codec = record.Writer(buf.value[:0])
	valueFields(&buf.codec, value)
	w.Set(appendKey(s, buf.key[:0], w.Partition(), key), buf.codec.Written())
}

func remove(s Span, w Writer, key any) {
	buf := scratches.Get().(*scratch)
	defer scratches.Put(buf)
	w.Delete(appendKey(s, buf.key[:0], w.Partition(), key))
}

// scan decodes each record, starting at the key from, into key and value, and then calls visit.
func scan(s Span, r Scanner, from, key, value any, visit func() (bool, error)) error {
	_, upper := s.Range(r.Partition())
	return r.While(appendKey(s, nil, r.Partition(), from), upper, func(k, v []byte) (bool, error) {
		if other := Find(k); other != nil && other != s.Schema {
			return true, nil
		}
		reflect.ValueOf(value).Elem().SetZero()
		if err := s.Schema.decode(k, bytes.Clone(v), nil, key, value); err != nil {
			return false, err
		}
		return visit()
	})
}

// decode decodes the stored key k and value v. It skips the group if that argument is nil.
func (s *Schema) decode(k, v []byte, group, key, value any) error {
	if Find(k) != s {
		return s.malformed(k)
	}
	c := record.Reader(k[s.keyOffset()-s.groupSize:])
	keyFields(&c, group)
	c = record.Reader(k[s.keyOffset():])
	keyFields(&c, key)
	buf := scratches.Get().(*scratch)
	defer scratches.Put(buf)
	return s.decodeValue(buf, k, v, value)
}

func (s *Schema) decodeValue(buf *scratch, k, v []byte, value any) error {
	buf.codec = record.Reader(v)
	valueFields(&buf.codec, value)
	if !buf.codec.Done() {
		return s.malformed(k)
	}
	if s.keyOf != nil {
		c := record.Writer(buf.value[:0])
		keyFields(&c, s.keyOf(value))
		if !bytes.Equal(c.Written(), k[s.keyOffset():]) {
			return s.malformed(k)
		}
	}
	return nil
}

// keyOffset returns the position in a stored key that follows the group.
func (s *Schema) keyOffset() int { return keys.AppPrefixLen + len(s.prefix) + s.groupSize }

func (s *Schema) malformed(key []byte) error {
	return fault.New(fault.Corrupt, "malformed %s record at key %x", s.name, key)
}
