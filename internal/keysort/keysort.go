// Package keysort sorts byte strings with a most-significant-digit radix sort. Storage keys have
// long common prefixes, which a comparison sort would read again in every comparison.
package keysort

import (
	"bytes"
	"encoding/binary"
	"math/bits"
	"slices"
)

const (
	wordBytes = 8
	// maxInsertion is the size of the largest group that is sorted by insertion.
	maxInsertion = 24
	// maxPasses limits the passes over one key. A comparison sort finishes the groups that remain,
	// so no input takes much longer than with that sort alone.
	maxPasses = 24
	// maxKeptItems is the capacity of the largest buffer that a Sorter keeps between calls.
	maxKeptItems = 1 << 10
)

// item is a key that is being sorted.
type item struct {
	word  uint64 // wordBytes bytes of the key, in big-endian order and padded with zeros
	index uint32
}

// A Sorter holds the buffers for sorting. The zero value is ready to use. It is not safe for
// concurrent use.
type Sorter struct {
	key    func(index uint32) []byte
	buffer []item
	spare  []item // part of buffer that receives the items of one pass
}

// Sort sorts indexes by their keys, in the order of [bytes.Compare]. The sort is stable.
func (s *Sorter) Sort(indexes []uint32, key func(index uint32) []byte) {
	n := len(indexes)
	s.key = key
	s.buffer = slices.Grow(s.buffer[:0], 2*n)
	items := s.buffer[:n]
	s.spare = s.buffer[n : 2*n]
	for i, index := range indexes {
		items[i].index = index
	}
	s.load(items, 0)
	s.sort(items, 0, maxPasses)
	for i := range items {
		indexes[i] = items[i].index
	}
	s.key, s.spare = nil, nil
	if cap(s.buffer) > maxKeptItems {
		s.buffer = nil
	}
}

// load sets the word of each item to the bytes of its key at the given offset. It reports whether
// any key is longer than the offset.
func (s *Sorter) load(items []item, offset int) (hasMore bool) {
	for i := range items {
		key := s.key(items[i].index)
		hasMore = hasMore || len(key) > offset
		if len(key) >= offset+wordBytes {
			items[i].word = binary.BigEndian.Uint64(key[offset:])
			continue
		}
		var padded [wordBytes]byte
		copy(padded[:], key[min(offset, len(key)):])
		items[i].word = binary.BigEndian.Uint64(padded[:])
	}
	return hasMore
}

// sort sorts items whose words start at offset, and whose padded keys are equal before it.
func (s *Sorter) sort(items []item, offset, passes int) {
	if len(items) < 2 {
		return
	}
	var differing uint64
	for i := range items {
		differing |= items[i].word ^ items[0].word
	}
	switch {
	case passes == 0:
		s.sortByComparison(items)
	case differing == 0:
		if s.load(items, offset+wordBytes) {
			s.sort(items, offset+wordBytes, passes-1)
		} else {
			s.sortByComparison(items) // The keys can still differ in their number of trailing zeros.
		}
	case len(items) <= maxInsertion:
		s.sortByInsertion(items, offset, passes-1)
	default:
		s.sortByDigit(items, max(bits.Len64(differing)-8, 0), offset, passes-1)
	}
}

// sortByDigit distributes items by the 8 bits of their words from bit shift upward, and sorts each
// group. The higher bits must be equal.
func (s *Sorter) sortByDigit(items []item, shift, offset, passes int) {
	var next [256]uint32
	for i := range items {
		next[byte(items[i].word>>shift)]++
	}
	var total uint32
	for digit, count := range &next {
		next[digit] = total
		total += count
	}
	spare := s.spare[:len(items)]
	for _, it := range items {
		digit := byte(it.word >> shift)
		spare[next[digit]] = it
		next[digit]++
	}
	copy(items, spare)
	for start := 0; start < len(items); {
		end := int(next[byte(items[start].word>>shift)])
		s.sort(items[start:end], offset, passes)
		start = end
	}
}

// sortByInsertion sorts items by their words, and then sorts each group with equal words.
func (s *Sorter) sortByInsertion(items []item, offset, passes int) {
	for i, it := range items {
		for ; i > 0 && items[i-1].word > it.word; i-- {
			items[i] = items[i-1]
		}
		items[i] = it
	}
	for start := 0; start < len(items); {
		end := start + 1
		for end < len(items) && items[end].word == items[start].word {
			end++
		}
		s.sort(items[start:end], offset, passes)
		start = end
	}
}

func (s *Sorter) sortByComparison(items []item) {
	for i := range items {
		items[i].word = uint64(i) // This is faster than slices.SortStableFunc.
	}
	slices.SortFunc(items, func(a, b item) int {
		if order := bytes.Compare(s.key(a.index), s.key(b.index)); order != 0 {
			return order
		}
		return int(a.word - b.word) // #nosec G115 -- a difference of positions
	})
}
