package entity

import (
	"cmp"
	"math"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/storage/record"
)

// Class is the type of a value for comparison and sorting. Values of different classes are never
// equal. Sorted results are grouped by class, and a descending sort reverses the values within each
// class but not the order of the classes.
type Class uint8

// Value classes, in sort order.
const (
	NumberClass Class = 1 + iota
	StringClass
	BoolClass
	MissingClass // a missing value, which sorts last and matches no comparison
)

// Number is a JSON number. It represents every int64 and every finite float64 exactly, and compares
// them by their mathematical value.
type Number struct {
	Float float64 // the value as a float64, rounded toward zero
	Rest  int16   // the exact value minus Float; nonzero only for integers of magnitude above 2^53
}

// maxExact is 2^53. Every integer up to this magnitude is exactly representable as a float64.
const maxExact = 1 << 53

// Int returns i as a Number.
func Int(i int64) Number {
	f := float64(i)
	if i >= -maxExact && i <= maxExact {
		return Number{Float: f}
	}
	roundedAwayFromZero := (i > 0 && (f >= 1<<63 || int64(f) > i)) || (i < 0 && int64(f) < i)
	if roundedAwayFromZero {
		f = math.Nextafter(f, 0)
	}
	return Number{Float: f, Rest: int16(i - int64(f))}
}

// Float returns f, which must be finite, as a Number. Negative zero is converted to zero.
func Float(f float64) Number { return Number{Float: f + 0} }

// ParseNumber parses a number in JSON or query language syntax. An integer in the int64 range is
// represented exactly, and any other number is rounded to the nearest float64. It returns false if
// the input is not a finite number.
func ParseNumber(text string) (Number, bool) {
	if i, err := strconv.ParseInt(text, 10, 64); err == nil {
		return Int(i), true
	}
	f, ok := ParseFloat(text)
	if !ok || math.IsInf(f, 0) || math.IsNaN(f) {
		return Number{}, false
	}
	return Float(f), true
}

// IsAmbiguousInteger reports whether text is an integer that [ParseNumber] would confuse with
// another one. Beyond int64, each float64 represents only the integer that is its shortest decimal
// form. That is how JavaScript writes a number such as 1e20.
func IsAmbiguousInteger(text string) bool {
	digits := strings.TrimLeft(text, "+-0")
	if len(digits) < Int64Digits || strings.ContainsAny(digits, ".eE") {
		return false
	}
	if _, err := strconv.ParseInt(text, 10, 64); err == nil {
		return false
	}
	f, _ := ParseFloat(text) // An overflow results in infinity.
	return f == math.MinInt64 || strconv.FormatFloat(math.Abs(f), 'f', -1, 64) != digits
}

// Int64Digits is the number of decimal digits of the largest int64.
const Int64Digits = 19

// Int returns n as an int64. It returns false if n is not an integer or is out of range.
func (n Number) Int() (int64, bool) {
	if n.Float != math.Trunc(n.Float) || n.Float < -1<<63 || n.Float >= 1<<63 {
		return 0, false
	}
	return int64(n.Float) + int64(n.Rest), true
}

// Fields encodes or decodes the number as the bits of Float (uvarint) followed by Rest (varint).
func (n *Number) Fields(c *record.Codec) {
	bits := math.Float64bits(n.Float)
	rest := int64(n.Rest)
	c.Uvarint(&bits)
	c.Varint(&rest)
	n.Float, n.Rest = math.Float64frombits(bits), int16(rest)
	c.Check(int64(n.Rest) == rest && !math.IsNaN(n.Float))
}

// Compare returns -1, 0 or 1 as n is less than, equal to or greater than o.
func (n Number) Compare(o Number) int {
	if c := cmp.Compare(n.Float, o.Float); c != 0 {
		return c
	}
	return cmp.Compare(n.Rest, o.Rest)
}

// Value is a number, string or boolean that can be compared and sorted, or a missing value. Class
// determines which of the other fields is used.
type Value struct {
	Class  Class
	Number Number
	String string
	Bool   bool
}
