package columns

import (
	"math/bits"

	"github.com/trellisdb/trellis/storage"
)

// Bitmap is a set of numbers below [storage.BlockRows].
type Bitmap [storage.BlockRows / 64]uint64

// Has reports whether i is in the set.
func (b *Bitmap) Has(i int) bool { return b[i/64]>>(i%64)&1 != 0 }

// Add adds i to the set.
func (b *Bitmap) Add(i int) { b[i/64] |= 1 << (i % 64) }

// Count returns the size of the set.
func (b *Bitmap) Count() (n int) {
	for _, word := range b {
		n += bits.OnesCount64(word)
	}
	return n
}

// Ascending appends the members to dst, smallest first.
func (b *Bitmap) Ascending(dst []uint16) []uint16 {
	for i, word := range b {
		for ; word != 0; word &= word - 1 {
			dst = append(dst, uint16(64*i+bits.TrailingZeros64(word)))
		}
	}
	return dst
}

// Unite adds the members of o.
func (b *Bitmap) Unite(o *Bitmap) {
	for i := range b {
		b[i] |= o[i]
	}
}

// Subtract removes the members of o.
func (b *Bitmap) Subtract(o *Bitmap) {
	for i := range b {
		b[i] &^= o[i]
	}
}

// Intersect removes the members that o lacks.
func (b *Bitmap) Intersect(o *Bitmap) {
	for i := range b {
		b[i] &= o[i]
	}
}

// firstN returns the set of the numbers below n.
func firstN(n int) (b Bitmap) {
	for i := 0; n > 0; i, n = i+1, n-64 {
		b[i] = ^uint64(0) >> max(0, 64-n)
	}
	return b
}
