package storage

import (
	"io"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/record"
)

// Sum is the value of a counter bucket since its last reset. As a merge operand, it is the amount
// to add to the bucket. Values wrap around on int64 overflow.
//
// Merging two sums adds their values if they have the same Reset, and otherwise keeps the sum with
// the later reset. The result therefore does not depend on the order in which Pebble merges them.
type Sum struct {
	Reset uint64 // sequence number of the last reset, or 0 if there was none
	Value int64
}

// add returns the result of merging s and o.
func (s Sum) add(o Sum) Sum {
	switch {
	case s.Reset > o.Reset:
		return s
	case s.Reset < o.Reset:
		return o
	}
	return Sum{s.Reset, s.Value + o.Value}
}

// Fields encodes or decodes the sum as Reset (uvarint) followed by Value (varint). Stored values
// and operands for [Batch.Merge] use the same encoding.
func (s *Sum) Fields(c *record.Codec) {
	c.Uvarint(&s.Reset)
	c.Varint(&s.Value)
}

// AppendSum appends the encoding of s to dst.
func AppendSum(dst []byte, s Sum) []byte { return record.Append(dst, &s) }

// DecodeSum decodes a sum written by [AppendSum]. It returns false if b is malformed.
func DecodeSum(b []byte) (s Sum, ok bool) {
	c := record.Reader(b)
	s.Fields(&c)
	return s, c.Done()
}

// appendMergedSum adds a merge operand to a counter's encoded [Sum] and appends the result to dst.
func appendMergedSum(dst, key, value, change []byte) ([]byte, error) {
	s, ok := DecodeSum(change)
	if ok && value != nil {
		var before Sum
		before, ok = DecodeSum(value)
		s = s.add(before)
	}
	if !ok {
		return dst, errMalformedSum(key)
	}
	return AppendSum(dst, s), nil
}

func errMalformedSum(key []byte) error {
	return fault.New(fault.Corrupt, "state DB: malformed counter sum at key %x", key)
}

// sumMerge implements pebble.ValueMerger.
type sumMerge struct{ sum Sum }

func newSumMerge(key, value []byte) (pebble.ValueMerger, error) {
	s, ok := DecodeSum(value)
	if !ok {
		return nil, errMalformedSum(key)
	}
	return &sumMerge{s}, nil
}

// MergeNewer implements pebble.ValueMerger.
func (m *sumMerge) MergeNewer(value []byte) error {
	s, ok := DecodeSum(value)
	if !ok {
		return fault.New(fault.Corrupt, "state DB: corrupt counter sum")
	}
	m.sum = m.sum.add(s)
	return nil
}

// MergeOlder implements pebble.ValueMerger. Merging sums is commutative, so it is the same as
// MergeNewer.
func (m *sumMerge) MergeOlder(value []byte) error { return m.MergeNewer(value) }

// Finish implements pebble.ValueMerger.
func (m *sumMerge) Finish(bool) ([]byte, io.Closer, error) { return AppendSum(nil, m.sum), nil, nil }
