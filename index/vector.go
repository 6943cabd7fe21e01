package index

import (
	"errors"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// priceVectorByte is the price per character of decoding a vector and building its entry.
const priceVectorByte work.Units = 8

// maxVectorJSON is the length of the longest vector in which every character is escaped.
const maxVectorJSON = 2 + 8*entity.MaxDimensions + 6

var errNotOneString = errors.New("must be one string; convert an array of numbers with vector() of the client")

// VectorReader extracts vectors from entities. The zero value is ready to use. It is not safe for
// concurrent use.
type VectorReader struct {
	// Vector is the result of the last call of Read. It is empty unless the entity has exactly one
	// value at the path, and that value is a vector. The next call overwrites it.
	Vector entity.Vector
	// Invalid is the reason why the entity's value is not a vector, as in [entity.ParseVector]. It is
	// nil if the entity has a vector or no value.
	Invalid error
}

// Read looks for a vector at a case-folded path of an entity's JSON. It returns an error if the
// JSON is malformed, or [work.ErrExceeded] if meter, which may be nil, reaches its limit.
func (r *VectorReader) Read(meter *work.Meter, json []byte, path string) error {
	found := vectorValues{path: path}
	f := flattener{visitor: &found, only: []string{path}, below: true, meter: meter, intercept: found.add}
	r.Vector, r.Invalid = r.Vector[:0], nil
	if err := f.run(json); err != nil {
		return err
	}
	if found.count == 0 {
		return nil
	}
	if found.count > 1 || jsontext.First(found.last) != '"' || len(found.last) > maxVectorJSON {
		r.Invalid = errNotOneString
		return nil
	}
	if !meter.Charge(foldCost(found.last) + work.Of(len(found.last), priceVectorByte)) {
		return work.ErrExceeded
	}
	r.Vector, r.Invalid = entity.ParseVector(r.Vector, jsontext.Unquote(found.last))
	return nil
}

// vectorValues counts the values at or below a path without decoding them. It implements [Visitor]
// and [NestedVisitor].
type vectorValues struct {
	path  string
	count int
	last  []byte // JSON of the last value if it is a scalar at the path itself
}

func (v *vectorValues) add(path, scalar []byte) bool {
	if len(path) < len(v.path) { // The traversal also visits the prefixes of the path.
		return true
	}
	v.count++
	v.last = nil
	if string(path) == v.path {
		v.last = scalar
	}
	return true
}

func (v *vectorValues) Scalar([]byte, *entity.Value)    {}
func (v *vectorValues) Point(path []byte, _, _ float64) { v.add(path, nil) }
func (v *vectorValues) NestedArray(path []byte)         { v.add(path, nil) }

// addVector adds the entry of a vector index, unless the entity has no vector.
func (s *Set) addVector(c *Collection, k *entity.Constraint, e *entity.Entity) error {
	var r VectorReader
	if err := r.Read(c.Meter, e.JSON, k.Properties[0]); err != nil {
		return err
	}
	if len(r.Vector) == 0 {
		return nil
	}
	start := len(s.arena)
	s.arena = keys.AppendTail(keys.AppendSearch(s.arena, c.Partition, c.App, c.Storage, k.Number), e.Seq)
	middle := len(s.arena)
	s.arena = append(s.arena, r.Vector...)
	s.add(start, middle)
	return nil
}
