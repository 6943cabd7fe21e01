// Package record implements the binary encoding of records that are stored, written to the Raft
// log, or sent between nodes.
//
// A type lists its fields in a single method, which a [Codec] uses for both encoding and decoding:
//
//	func (m *Mark) Fields(c *record.Codec) {
//		c.Version(1)
//		c.Fixed(m.ID[:])
//		c.Uvarint(&m.Position)
//		c.Text(&m.Name)
//	}
//
// A record is malformed if it is truncated, has trailing bytes, or is not encoded canonically.
// Check this once after decoding, with [Codec.Done]; fields that cannot be decoded are left zero.
// Decoding never allocates a list or string that is longer than the remaining input. Encoding does
// not modify the record, so other goroutines may read it concurrently.
//
// The package is deterministic and performs no I/O.
package record

import (
	"encoding/binary"
	"math"
	"slices"
)

// Codec encodes or decodes the fields of a record. A Codec created by [Writer] encodes, and one
// created by [Reader] decodes.
type Codec struct {
	buf     []byte // output so far when encoding, or remaining input when decoding
	reading bool
	failed  bool
	// minEnd is used while encoding to detect output that a decoder would reject. A decoder checks
	// each list's element count against the number of bytes that remain. minEnd is the length that
	// b must reach, by the end of the current record or nested byte string, for all lists written
	// so far to pass that check.
	minEnd    int
	allocated Allocated
}

// Allocated counts the data that a [Codec] has decoded into new memory. The counts depend only on
// the input and its format, not on the platform.
type Allocated struct {
	Elements  int // number of elements in all lists
	TextBytes int // total length of all strings
}

// TakeAllocated returns the counts for the fields that were decoded since its previous call.
func (c *Codec) TakeAllocated() Allocated {
	allocated := c.allocated
	c.allocated = Allocated{}
	return allocated
}

// Writer returns a Codec that encodes by appending to dst.
func Writer(dst []byte) Codec { return Codec{buf: dst} }

// Reader returns a Codec that decodes b. Decoded byte slices alias b.
func Reader(b []byte) Codec { return Codec{buf: b, reading: true} }

// Reading reports whether the Codec is decoding.
func (c *Codec) Reading() bool { return c.reading }

// Written returns the slice passed to [Writer], extended with the encoded fields.
func (c *Codec) Written() []byte { return c.buf }

// Done reports whether all input was decoded without error.
func (c *Codec) Done() bool { return !c.failed && len(c.buf) == 0 }

// Readable reports whether the data encoded so far would decode without error.
func (c *Codec) Readable() bool { return !c.failed && len(c.buf) >= c.minEnd }

// Check marks the record as malformed if ok is false. When decoding, no further input is read. When
// encoding, output continues and [Codec.Readable] reports the failure.
func (c *Codec) Check(ok bool) {
	if ok {
		return
	}
	c.failed = true
	if c.reading {
		c.buf = nil
	}
}

// take consumes the next n bytes of the input and returns them without copying.
func (c *Codec) take(n uint64) []byte {
	if n > uint64(len(c.buf)) {
		c.Check(false)
		return nil
	}
	b := c.buf[:n:n]
	c.buf = c.buf[n:]
	return b
}

// takeText is like [Codec.take], but returns a copy of the bytes.
func (c *Codec) takeText(n uint64) string {
	text := string(c.take(n))
	c.allocated.TextBytes += len(text)
	return text
}

// Version encodes or decodes a version byte. Decoding fails if the stored version differs.
func (c *Codec) Version(version byte) {
	v := version
	c.Byte(&v)
	c.Check(v == version)
}

// Byte encodes or decodes each argument as a single byte.
func (c *Codec) Byte(list ...*byte) {
	for _, v := range list {
		if !c.reading {
			c.buf = append(c.buf, *v)
		} else if b := c.take(1); b != nil {
			*v = b[0]
		} else {
			*v = 0
		}
	}
}

// Bool encodes or decodes booleans as one byte each, 0 or 1.
func (c *Codec) Bool(list ...*bool) {
	for _, v := range list {
		var b byte
		if *v {
			b = 1
		}
		c.Byte(&b)
		if c.reading {
			c.Check(b <= 1)
			*v = b == 1
		}
	}
}

// Flags encodes or decodes up to 8 booleans as the bits of one byte, least significant bit first.
func (c *Codec) Flags(list ...*bool) {
	var bits byte
	for i, v := range list {
		if *v {
			bits |= 1 << i
		}
	}
	c.Byte(&bits)
	if c.reading {
		c.Check(int(bits)>>len(list) == 0)
		for i, v := range list {
			*v = bits>>i&1 == 1
		}
	}
}

// Fixed encodes or decodes fixed-length byte slices, without a length prefix.
func (c *Codec) Fixed(list ...[]byte) {
	for _, v := range list {
		if c.reading {
			copy(v, c.take(uint64(len(v))))
		} else {
			c.buf = append(c.buf, v...)
		}
	}
}

// Uvarint encodes or decodes unsigned integers as varints.
func (c *Codec) Uvarint(list ...*uint64) {
	for _, v := range list {
		if c.reading {
			*v = c.uvarint()
		} else {
			c.put(*v)
		}
	}
}

// put appends v as a uvarint.
func (c *Codec) put(v uint64) {
	if v < 0x80 { // Most values need only one byte.
		c.buf = append(c.buf, byte(v))
		return
	}
	c.buf = binary.AppendUvarint(c.buf, v)
}

// uvarint decodes a uvarint and rejects encodings that are not minimal.
func (c *Codec) uvarint() uint64 {
	if len(c.buf) > 0 && c.buf[0] < 0x80 { // Most values need only one byte.
		v := c.buf[0]
		c.buf = c.buf[1:]
		return uint64(v)
	}
	v, n := binary.Uvarint(c.buf)
	if n <= 0 || c.buf[n-1] == 0 {
		c.Check(false)
		return 0
	}
	c.buf = c.buf[n:]
	return v
}

// Uvarint32 is like [Codec.Uvarint] but for 32-bit integers.
func (c *Codec) Uvarint32(list ...*uint32) {
	for _, v := range list {
		if !c.reading {
			c.put(uint64(*v))
			continue
		}
		wide := c.uvarint()
		if wide > math.MaxUint32 {
			c.Check(false)
			wide = 0
		}
		*v = uint32(wide)
	}
}

// Uint32 encodes or decodes an integer as 4 big-endian bytes.
func (c *Codec) Uint32(v *uint32) {
	if !c.reading {
		c.buf = binary.BigEndian.AppendUint32(c.buf, *v)
	} else if b := c.take(4); b != nil {
		*v = binary.BigEndian.Uint32(b)
	} else {
		*v = 0
	}
}

// Uint64 encodes or decodes an integer as 8 big-endian bytes.
func (c *Codec) Uint64(v *uint64) {
	if !c.reading {
		c.buf = binary.BigEndian.AppendUint64(c.buf, *v)
	} else if b := c.take(8); b != nil {
		*v = binary.BigEndian.Uint64(b)
	} else {
		*v = 0
	}
}

// Unsigned is like [Codec.Uvarint] but for int64 values that must not be negative.
func (c *Codec) Unsigned(list ...*int64) {
	for _, v := range list {
		if !c.reading {
			c.Check(*v >= 0)
			c.put(uint64(*v))
			continue
		}
		wide := c.uvarint()
		c.Check(wide <= math.MaxInt64)
		*v = int64(wide)
	}
}

// Varint encodes or decodes signed integers as zigzag varints.
func (c *Codec) Varint(list ...*int64) {
	for _, v := range list {
		if c.reading {
			zigzag := c.uvarint()
			*v = int64(zigzag>>1) ^ -int64(zigzag&1)
		} else {
			c.put(uint64(*v)<<1 ^ uint64(*v>>63))
		}
	}
}

// Bytes encodes or decodes length-prefixed byte slices. An empty slice is decoded as nil.
func (c *Codec) Bytes(list ...*[]byte) {
	for _, v := range list {
		if !c.reading {
			c.put(uint64(len(*v)))
			c.buf = append(c.buf, *v...)
			continue
		}
		*v = c.take(c.uvarint())
		if len(*v) == 0 {
			*v = nil
		}
	}
}

// Text encodes or decodes length-prefixed strings.
func (c *Codec) Text(list ...*string) {
	for _, v := range list {
		if c.reading {
			*v = c.takeText(c.uvarint())
		} else {
			c.put(uint64(len(*v)))
			c.buf = append(c.buf, *v...)
		}
	}
}

// TextList encodes or decodes lists of strings.
func (c *Codec) TextList(lists ...*[]string) {
	for _, list := range lists {
		for i := range List(c, list, 1) {
			c.Text(&(*list)[i])
		}
	}
}

// Rest encodes or decodes a byte slice that extends to the end of the record. An empty slice is
// decoded as nil.
func (c *Codec) Rest(v *[]byte) {
	if !c.reading {
		c.buf = append(c.buf, *v...)
		return
	}
	*v = c.take(uint64(len(c.buf)))
	if len(*v) == 0 {
		*v = nil
	}
}

// RestText encodes or decodes a string that extends to the end of the record.
func (c *Codec) RestText(v *string) {
	if c.reading {
		*v = c.takeText(uint64(len(c.buf)))
	} else {
		c.buf = append(c.buf, *v...)
	}
}

// Nested encodes or decodes a group of fields as a single length-prefixed byte string. The callback
// processes the fields.
func (c *Codec) Nested(fields func()) {
	if c.reading {
		c.readNested(c.uvarint(), fields)
		return
	}
	start := len(c.buf)
	c.writeNested(fields)
	var size [binary.MaxVarintLen64]byte
	n := binary.PutUvarint(size[:], uint64(len(c.buf)-start))
	c.buf = slices.Insert(c.buf, start, size[:n]...)
}

// Sized is like [Codec.Nested] but uses a 4-byte length prefix. Because the prefix has a fixed
// size, it can be filled in after the fields are encoded, without moving them.
func (c *Codec) Sized(fields func()) {
	var size uint32
	c.Uint32(&size)
	if c.reading {
		c.readNested(uint64(size), fields)
		return
	}
	start := len(c.buf)
	c.writeNested(fields)
	binary.BigEndian.PutUint32(c.buf[start-4:], uint32(len(c.buf)-start))
}

// writeNested runs the callback to encode the contents of a nested byte string. It is the
// counterpart of [Codec.readNested].
func (c *Codec) writeNested(fields func()) {
	outer := c.minEnd
	c.minEnd = 0
	fields()
	c.Check(len(c.buf) >= c.minEnd)
	c.minEnd = outer
}

// readNested runs the callback to decode a nested byte string. The callback must consume exactly
// the next size bytes.
func (c *Codec) readNested(size uint64, fields func()) {
	inner := c.take(size)
	rest := c.buf
	c.buf = inner
	fields()
	c.Check(len(c.buf) == 0)
	if !c.failed {
		c.buf = rest
	}
}

// Count is like [Codec.Uvarint] but for counts of type int, which must be in the uint32 range.
func (c *Codec) Count(list ...*int) {
	for _, v := range list {
		n := uint32(*v)
		c.Uvarint32(&n)
		if c.reading {
			*v = int(n)
		}
	}
}

// Len encodes or decodes the number of elements in a list and returns it. When decoding, n is
// ignored. The size argument is the minimum encoded size of an element in bytes, which lets the
// decoder reject a count that is too large for the remaining input.
func (c *Codec) Len(n, size int) int {
	if !c.reading {
		c.put(uint64(n))
		c.minEnd = max(c.minEnd, len(c.buf)+n*size)
		return n
	}
	read := c.uvarint()
	if read > uint64(len(c.buf)/size) {
		c.Check(false)
		return 0
	}
	c.allocated.Elements += int(read)
	return int(read)
}

// List encodes or decodes the length of a list and returns the list, so that the caller can process
// each element. The size argument is the minimum encoded size of an element, in bytes. An empty
// list is decoded as nil.
func List[T any](c *Codec, list *[]T, size int) []T {
	n := c.Len(len(*list), size)
	if c.reading {
		*list = nil
		if n > 0 {
			*list = make([]T, n)
		}
	}
	return *list
}

// Optional encodes or decodes a flag that indicates whether *v is non-nil. When decoding, it
// allocates *v if the flag is set. It returns *v, so that the caller can process its fields if it
// is not nil.
func Optional[T any](c *Codec, v **T) *T {
	present := *v != nil
	c.Bool(&present)
	if c.reading {
		*v = nil
		if present {
			*v = new(T)
		}
	}
	return *v
}

// Record is implemented by types that a [Codec] can encode and decode.
type Record interface {
	// Fields encodes or decodes all fields of the record.
	Fields(c *Codec)
}

// Append appends the encoding of r to dst. Append can be inlined, so it avoids a heap allocation if
// the concrete type of r is known at the call site.
func Append(dst []byte, r Record) []byte {
	c := Codec{buf: dst}
	r.Fields(&c)
	return c.buf
}
