package keys

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"slices"
)

// Span is where a key lies in a buffer of less than 4 GiB.
type Span struct {
	Start, End uint32
	Item       uint32 // tells the caller whose key it is
}

// Sorter puts keys in order. Keys that are written together have long prefixes in common, which a sort
// by comparisons reads again and again. This is a radix sort, most significant byte first, that skips them.
//
// The zero value is ready. It keeps its memory, and is not safe for concurrent use.
type Sorter struct {
	spare []Span
	todo  []bucket
}

// bucket is a part of the spans that is not in order yet. Their keys share depth bytes.
type bucket struct{ from, to, depth uint32 }

// fewKeys is the largest bucket that is sorted by insertion.
const fewKeys = 5

// Sort orders spans by their keys in buf. Equal keys keep their order.
func (s *Sorter) Sort(buf []byte, spans []Span) {
	s.spare = slices.Grow(s.spare[:0], len(spans))
	s.todo = append(s.todo[:0], bucket{to: uint32(len(spans))})
	for len(s.todo) > 0 {
		b := s.todo[len(s.todo)-1]
		s.todo = s.todo[:len(s.todo)-1]
		part := spans[b.from:b.to]
		if len(part) <= fewKeys {
			insertionSort(buf, part, b.depth)
			continue
		}
		b.depth += commonPrefix(buf, part, b.depth)
		s.distribute(buf, part, b)
	}
}

// distribute orders the spans of a bucket by one byte, and notes the buckets that this makes.
func (s *Sorter) distribute(buf []byte, part []Span, b bucket) {
	digit := func(k Span) uint { // 0: the key has ended
		if at := k.Start + b.depth; at < k.End {
			return uint(buf[at]) + 1
		}
		return 0
	}
	var next [257]uint32 // first how many keys have a digit, then where the next of them goes
	var used [5]uint64
	for _, k := range part {
		d := digit(k)
		next[d]++
		used[d/64] |= 1 << (d % 64)
	}
	var at uint32
	for i, word := range used {
		for ; word != 0; word &= word - 1 {
			d := 64*i + bits.TrailingZeros64(word)
			count := next[d]
			if d > 0 && count > 1 {
				s.todo = append(s.todo, bucket{b.from + at, b.from + at + count, b.depth + 1})
			}
			next[d], at = at, at+count
		}
	}
	for _, k := range append(s.spare[:0], part...) {
		d := digit(k)
		part[next[d]] = k
		next[d]++
	}
}

// commonPrefix returns how many bytes all keys share behind depth.
func commonPrefix(buf []byte, part []Span, depth uint32) uint32 {
	prefix := buf[part[0].Start+depth : part[0].End]
	for i := len(part) - 1; i > 0 && len(prefix) > 0; i-- {
		key := buf[part[i].Start+depth : part[i].End]
		n, most := 0, min(len(key), len(prefix))
		for n+8 <= most && binary.LittleEndian.Uint64(key[n:]) == binary.LittleEndian.Uint64(prefix[n:]) {
			n += 8
		}
		for n < most && key[n] == prefix[n] {
			n++
		}
		prefix = prefix[:n]
	}
	return uint32(len(prefix))
}

func insertionSort(buf []byte, part []Span, depth uint32) {
	rest := func(i int) []byte { return buf[part[i].Start+depth : part[i].End] }
	for i := 1; i < len(part); i++ {
		for j := i; j > 0 && bytes.Compare(rest(j), rest(j-1)) < 0; j-- {
			part[j], part[j-1] = part[j-1], part[j]
		}
	}
}
