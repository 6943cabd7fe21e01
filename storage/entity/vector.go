package entity

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
)

// Limits on the number of dimensions of a [Vector]. They are part of the replication protocol.
const (
	MinDimensions = 2
	MaxDimensions = 4096
)

// Vector is a nonzero embedding whose elements are signed bytes. It holds the value of a vector
// index entry: the sum of the squared elements (4 bytes, big-endian), followed by the elements.
type Vector []byte

const vectorHeader = 4

var (
	errVectorEncoding = errors.New("must be a string of signed bytes in unpadded base64url; create it with vector() of the client")
	errZeroVector     = errors.New("must have an element that is not zero")
)

// ParseVector decodes a vector from unpadded base64url (RFC 4648), and reuses the memory of buffer,
// which may be nil. The message of an error is a predicate whose subject is the vector.
func ParseVector(buffer Vector, text string) (Vector, error) {
	encoding := base64.RawURLEncoding.Strict()
	n := encoding.DecodedLen(len(text))
	if n < MinDimensions || n > MaxDimensions {
		return nil, fmt.Errorf("must have %d to %d dimensions (got %d)", MinDimensions, MaxDimensions, n)
	}
	v := slices.Grow(buffer[:0], vectorHeader+n)[:vectorHeader+n]
	decoded, err := encoding.Decode(v[vectorHeader:], []byte(text))
	if err != nil {
		return nil, errVectorEncoding
	}
	if encoding.EncodedLen(decoded) != len(text) { // The decoder skips line breaks.
		return nil, errVectorEncoding
	}
	squares := v.dot(v)
	if squares == 0 {
		return nil, errZeroVector
	}
	binary.BigEndian.PutUint32(v, uint32(squares))
	return v, nil
}

// Dimensions returns the number of elements, which is 0 for a nil vector.
func (v Vector) Dimensions() int { return max(0, len(v)-vectorHeader) }

// String returns the text that [ParseVector] accepts.
func (v Vector) String() string { return base64.RawURLEncoding.EncodeToString(v[vectorHeader:]) }

// Distance returns the cosine distance, from 0 to 2, to a vector with as many dimensions. Every
// platform computes the same value, because the sums and their product are exact, and IEEE 754
// defines the rounding of the other operations.
func (v Vector) Distance(o Vector) float64 {
	product := int64(binary.BigEndian.Uint32(v)) * int64(binary.BigEndian.Uint32(o))
	return 1 - float64(v.dot(o))/math.Sqrt(float64(product))
}

// dot returns the dot product, whose magnitude is at most 2^26.
func (v Vector) dot(o Vector) int32 { return dot(v[vectorHeader:], o[vectorHeader:]) }

// portableDot implements [dot] without vector instructions.
func portableDot(a, b []byte) (sum int32) {
	product := func(i int) int32 { return int32(int8(a[i])) * int32(int8(b[i])) }
	for ; len(a) >= 8 && len(b) >= 8; a, b = a[8:], b[8:] { // Unrolling saves a quarter of the time.
		sum += product(0) + product(1) + product(2) + product(3) + product(4) + product(5) + product(6) + product(7)
	}
	for i := range a {
		sum += product(i)
	}
	return sum
}
