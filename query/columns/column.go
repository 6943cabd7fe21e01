package columns

import (
	"bytes"
	"math"
	"slices"
	"unsafe"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/storage/entity"
)

// An entity that exceeds one of these limits is an exception.
const (
	maxValues = 8        // number of values of a property
	MaxText   = 128      // total length of a property's strings, in bytes
	maxEntity = 64 << 10 // size of the entity's JSON, in bytes
)

// Kind specifies what a column has.
type Kind byte

// These constants are the kinds of columns.
const (
	// Values are the values of a property that conditions test. An object, a location, a nested array
	// and a number that may have been rounded are exceptions.
	Values Kind = 'a' + iota
	// Revisions are the numbers in [entity.Entity.Rev]. The column has no property.
	Revisions
	// Words are the lengths of a property's texts; see [cond.WordCounter].
	Words
	// WordsWithoutSymbols is like Words for a search that ignores symbols.
	WordsWithoutSymbols
	// Vectors are the bytes of a property's [entity.Vector].
	Vectors
	// Signs are the results of [AppendSigns] for a property's vector.
	Signs
)

// Column identifies the segments that have the same content.
type Column struct {
	Kind     Kind
	Property string // case-folded; not "uuid" or "type"
}

func (c Column) name() string { return string(c.Kind) + c.Property }

// AppendSigns appends the result of [entity.Vector.AppendSigns] and one more byte. Two vectors have
// the same dimensions if their results have the same length and the same last byte.
func AppendSigns(dst []byte, v entity.Vector) []byte {
	return append(v.AppendSigns(dst), byte(v.Dimensions()%64))
}

// content is what one entity has for a column.
type content struct {
	column      Column
	values      []entity.Value
	text        []byte // storage for the strings in values
	isException bool

	words  *cond.WordCounter
	vector index.VectorReader
}

func (c *content) addNumber(n int64) {
	c.values = append(c.values, entity.Value{Class: entity.NumberClass, Number: entity.Int(n)})
}

// addBytes adds a string that aliases b.
func (c *content) addBytes(b []byte) {
	c.values = append(c.values, entity.Value{Class: entity.StringClass, String: unsafe.String(unsafe.SliceData(b), len(b))})
}

// add adds a copy of a value of the JSON.
func (c *content) add(v *entity.Value) {
	mayBeRounded := math.Abs(v.Number.Float) >= 1<<63
	switch start := len(c.text); {
	case len(c.values) == maxValues, start+len(v.String) > MaxText, mayBeRounded:
		c.isException = true
	case v.Class == entity.StringClass:
		c.text = append(c.text, v.String...)
		c.addBytes(c.text[start:])
	default:
		c.values = append(c.values, *v)
	}
}

// derive adds the values that are not simply those of the JSON.
func (c *content) derive(e *entity.Entity) error {
	switch property := c.column.Property; c.column.Kind {
	case Values:
		if property == "created" {
			c.addNumber(e.Created)
		} else {
			c.addNumber(e.Modified)
		}
	case Revisions:
		c.addNumber(int64(e.Rev)) // #nosec G115 -- sequence numbers count writes
	case Words, WordsWithoutSymbols:
		if c.words == nil {
			c.words = cond.NewWordCounter(property, c.column.Kind == WordsWithoutSymbols)
		}
		n, err := c.words.Count(e)
		c.addNumber(int64(n))
		return err
	case Vectors, Signs:
		err := c.vector.Read(nil, e.JSON, property)
		switch {
		case len(c.vector.Vector) == 0:
		case c.column.Kind == Vectors:
			c.addBytes(c.vector.Vector)
		default:
			c.text = AppendSigns(c.text, c.vector.Vector)
			c.addBytes(c.text)
		}
		return err
	}
	return nil
}

// reader finds the contents of an entity. It implements [index.Visitor] and [index.NestedVisitor].
type reader struct {
	stored    []*content // contents that have the values of the JSON
	paths     []string   // their properties
	derived   []*content // other contents
	flattener index.Flattener
}

// use selects the contents that read fills.
func (r *reader) use(contents []*content) {
	r.stored = r.stored[:0]
	r.paths = r.paths[:0]
	r.derived = r.derived[:0]
	for _, c := range contents {
		if c.column.Kind == Values && !cond.IsSystem(c.column.Property) {
			r.stored = append(r.stored, c)
			r.paths = append(r.paths, c.column.Property)
		} else {
			r.derived = append(r.derived, c)
		}
	}
}

// passes returns the number of times that read parses an entity.
func (r *reader) passes() int {
	n := min(len(r.stored), 1)
	for _, c := range r.derived {
		if c.column.Kind != Values && c.column.Kind != Revisions {
			n++
		}
	}
	return n
}

// read fills the contents. They are valid until the next call. A large or malformed entity is an
// exception in every column.
func (r *reader) read(e *entity.Entity) {
	for _, list := range [...][]*content{r.stored, r.derived} {
		for _, c := range list {
			c.values = c.values[:0]
			c.text = slices.Grow(c.text[:0], MaxText)
			c.isException = len(e.JSON) > maxEntity
		}
	}
	if len(e.JSON) > maxEntity {
		return
	}
	for _, c := range r.derived {
		c.isException = c.derive(e) != nil
	}
	if len(r.stored) > 0 && r.flattener.Flatten(e.JSON, index.Selection{Paths: r.paths, Below: true}, r) != nil {
		for _, c := range r.stored {
			c.isException = true
		}
	}
}

// Scalar implements [index.Visitor]. v is nil if the value at the path is not a scalar.
func (r *reader) Scalar(path []byte, v *entity.Value) {
	for i, c := range r.stored {
		property := r.paths[i]
		switch {
		case len(path) < len(property) || string(path[:len(property)]) != property:
		case len(path) == len(property) && v != nil:
			c.add(v)
		case len(path) == len(property) || bytes.HasPrefix(path[len(property):], []byte(".")):
			c.isException = true
		}
	}
}

// Point implements [index.Visitor].
func (r *reader) Point(path []byte, _, _ float64) { r.Scalar(path, nil) }

// NestedArray implements [index.NestedVisitor].
func (r *reader) NestedArray(path []byte) { r.Scalar(path, nil) }
