package storage

import (
	"encoding/binary"
	"io"
	"math/bits"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Bitmap holds one bit for each entity in a block of [keys.PresentBlock] entities. For example, a
// bit can record whether the entity has a given property.
type Bitmap [keys.PresentBlock / 64]uint64

// Has reports whether the bit for entity seq is set. The entity must belong to the bitmap's block.
func (b *Bitmap) Has(seq entity.Seq) bool {
	n := seq % keys.PresentBlock
	return b[n/64]>>(n%64)&1 != 0
}

// Count returns the number of set bits.
func (b *Bitmap) Count() (n int) {
	for _, word := range b {
		n += bits.OnesCount64(word)
	}
	return n
}

// Encodings of bitmaps and their merge operands. The first byte selects the encoding, and all
// numbers are big-endian. A bit position and a count take 2 bytes each.
//
//   - 1 (sparse): the positions of the set bits, if there are fewer than 64.
//   - 2 (dense): the whole bitmap, as 8-byte words.
//   - 3 (change): a count, that many positions to set, and then the positions to clear.
//
// The encoding of a bitmap is canonical. It does not depend on the order in which Pebble merged the
// operands, so all replicas store the same bytes. An encoded bitmap is also a valid operand that
// sets its bits.
const (
	formSparse = 1
	formDense  = 2
	formChange = 3
)

// denseThreshold is the minimum number of set bits for which the dense encoding is used.
const denseThreshold = 64

// AppendPresence appends an operand for [Batch.Merge] that sets the bit for entity seq if has is
// true, and clears it otherwise.
func AppendPresence(dst []byte, seq entity.Seq, has bool) []byte {
	position := uint16(seq % keys.PresentBlock)
	if has {
		return binary.BigEndian.AppendUint16(append(dst, formSparse), position)
	}
	return binary.BigEndian.AppendUint16(append(dst, formChange, 0, 0), position)
}

// Presence combines bit updates for several entities of one block into a single merge operand. The
// zero value contains no updates.
type Presence struct{ change change }

// Set records that the bit for entity seq is to be set if has is true, and cleared otherwise.
func (p *Presence) Set(seq entity.Seq, has bool) {
	n := seq % keys.PresentBlock
	bit := uint64(1) << (n % 64)
	p.change.set[n/64] &^= bit
	p.change.clear[n/64] &^= bit
	if has {
		p.change.set[n/64] |= bit
	} else {
		p.change.clear[n/64] |= bit
	}
}

// Append appends the recorded updates as an operand for [Batch.Merge], and resets p.
func (p *Presence) Append(dst []byte) []byte {
	dst = p.change.append(dst, false)
	*p = Presence{}
	return dst
}

// DecodeBitmap decodes a stored bitmap. It returns false if v is malformed.
func DecodeBitmap(v []byte) (Bitmap, bool) {
	var c change
	ok := c.mergeOlder(v) && len(v) > 0 && v[0] != formChange
	return c.set, ok
}

// change holds the bits to set and the bits to clear in a bitmap. The two sets are disjoint.
type change struct{ set, clear Bitmap }

// mergeOlder merges an encoded operand that is older than the changes in c. It returns false if the
// operand is malformed.
func (c *change) mergeOlder(form []byte) bool {
	var o change
	if !o.decode(form) {
		return false
	}
	for i := range c.set {
		c.set[i] |= o.set[i] &^ c.clear[i]
		c.clear[i] |= o.clear[i] &^ c.set[i]
	}
	return true
}

// mergeNewer merges an encoded operand that is newer than the changes in c. It returns false if the
// operand is malformed.
func (c *change) mergeNewer(form []byte) bool {
	var n change
	if !n.decode(form) {
		return false
	}
	for i := range c.set {
		c.set[i] = c.set[i]&^n.clear[i] | n.set[i]
		c.clear[i] = c.clear[i]&^n.set[i] | n.clear[i]
	}
	return true
}

func (c *change) decode(form []byte) bool {
	if len(form) == 0 {
		return false
	}
	body := form[1:]
	switch form[0] {
	case formSparse:
		return c.set.add(body)
	case formDense:
		if len(body) != keys.PresentBlock/8 {
			return false
		}
		for i := range c.set {
			c.set[i] = binary.BigEndian.Uint64(body[8*i:])
		}
		return true
	case formChange:
		if len(body) < 2 {
			return false
		}
		n := 2 * int(binary.BigEndian.Uint16(body))
		body = body[2:]
		if n > len(body) {
			return false
		}
		return c.set.add(body[:n]) && c.clear.add(body[n:])
	}
	return false
}

// add sets the bits at the given 2-byte positions. It returns false if the list is malformed.
func (b *Bitmap) add(positions []byte) bool {
	if len(positions)%2 != 0 {
		return false
	}
	for ; len(positions) > 0; positions = positions[2:] {
		n := binary.BigEndian.Uint16(positions)
		if n >= keys.PresentBlock {
			return false
		}
		b[n/64] |= 1 << (n % 64)
	}
	return true
}

func (b *Bitmap) appendPositions(dst []byte) []byte {
	for i, word := range b {
		for ; word != 0; word &= word - 1 {
			dst = binary.BigEndian.AppendUint16(dst, uint16(64*i+bits.TrailingZeros64(word)))
		}
	}
	return dst
}

// append appends the encoding of c to dst. The result is a complete bitmap if includesBase is true,
// which means that there are no older operands to merge with.
func (c *change) append(dst []byte, includesBase bool) []byte {
	switch {
	case !includesBase && c.clear != Bitmap{}:
		dst = append(dst, formChange)
		dst = binary.BigEndian.AppendUint16(dst, uint16(c.set.Count()))
		return c.clear.appendPositions(c.set.appendPositions(dst))
	case c.set.Count() < denseThreshold:
		return c.set.appendPositions(append(dst, formSparse))
	}
	dst = append(dst, formDense)
	for _, word := range c.set {
		dst = binary.BigEndian.AppendUint64(dst, word)
	}
	return dst
}

// bitmapMerge implements pebble.ValueMerger.
type bitmapMerge struct{ change change }

func errCorruptBitmap() error { return fault.New(fault.Corrupt, "state DB: corrupt bitmap") }

// MergeNewer implements pebble.ValueMerger.
func (m *bitmapMerge) MergeNewer(value []byte) error {
	if !m.change.mergeNewer(value) {
		return errCorruptBitmap()
	}
	return nil
}

// MergeOlder implements pebble.ValueMerger.
func (m *bitmapMerge) MergeOlder(value []byte) error {
	if !m.change.mergeOlder(value) {
		return errCorruptBitmap()
	}
	return nil
}

// Finish implements pebble.ValueMerger. An empty bitmap is kept rather than deleted, because the
// existence of a key must not depend on when compactions ran. The state machine deletes it.
func (m *bitmapMerge) Finish(includesBase bool) ([]byte, io.Closer, error) {
	return m.change.append(nil, includesBase), nil, nil
}
