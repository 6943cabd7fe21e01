package entity

import (
	"encoding/binary"
	"math/bits"
)

// signBlock is the number of elements that [Vector.AppendSigns] mixes with each other.
const signBlock = 64

// AppendSigns appends one bit for each element, rounded up to a multiple of 64. The more bits two
// vectors share, the smaller their angle is likely to be. The bits are not stored.
//
// They are the signs after a fixed rotation, because some models have elements whose own signs
// never change. Each block of elements is multiplied by pseudorandom signs and a Hadamard matrix.
func (v Vector) AppendSigns(dst []byte) []byte {
	flips := uint64(0x9e3779b97f4a7c15)
	for rest := v[vectorHeader:]; len(rest) > 0; rest = rest[min(len(rest), signBlock):] {
		var block [signBlock]int32
		for i, element := range rest[:min(len(rest), signBlock)] {
			block[i] = int32(int8(element)) * (1 - 2*int32(flips>>i&1))
		}
		hadamard(&block)
		var signs uint64
		for i, element := range &block {
			signs |= uint64(uint32(element)>>31) << i
		}
		dst = binary.LittleEndian.AppendUint64(dst, signs)
		flips = bits.RotateLeft64(flips, 23) * 0xd1342543de82ef95
	}
	return dst
}

// hadamard applies the Walsh-Hadamard transform in three passes, each of which combines 4 elements.
func hadamard(x *[signBlock]int32) {
	for range 3 {
		in := *x
		for i := range signBlock / 4 {
			a, b := in[i]+in[i+16], in[i]-in[i+16]
			c, d := in[i+32]+in[i+48], in[i+32]-in[i+48]
			x[4*i] = a + c
			x[4*i+1] = b + d
			x[4*i+2] = a - c
			x[4*i+3] = b - d
		}
	}
}

// DifferentSigns returns the number of bits in which two results of [Vector.AppendSigns] differ.
// They must have the same length.
func DifferentSigns(a, b []byte) (n int) {
	for ; len(a) >= 8 && len(b) >= 8; a, b = a[8:], b[8:] {
		n += bits.OnesCount64(binary.LittleEndian.Uint64(a) ^ binary.LittleEndian.Uint64(b))
	}
	return n
}
