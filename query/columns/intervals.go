package columns

import (
	"slices"
	"strings"
	"unsafe"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// intervals holds the results of a condition that only compares values with constants. The result
// is then the same for all values between two adjacent constants, so a column of distinct values,
// such as times, needs only a few evaluations.
type intervals struct {
	numbers []entity.Number // ascending
	strings []string
	// The results have an element for each interval and each constant, in ascending order; see
	// Filter.results.
	numberResults, stringResults []byte
}

// newIntervals returns nil if a condition has a test that depends on more than the order of values.
func newIntervals(condition ql.Node) *intervals {
	x := new(intervals)
	isOrdered := true
	ql.Walk(condition, func(n ql.Node) {
		switch n := n.(type) {
		case *ql.And, *ql.Or, *ql.Not, *ql.In, *ql.Exists:
		case *ql.Compare:
			isOrdered = isOrdered && n.IsProvable() && !n.IsPattern()
			x.numbers = append(x.numbers, n.Value.Number)
			x.strings = append(x.strings, n.Value.String)
		default:
			isOrdered = false
		}
	})
	if !isOrdered {
		return nil
	}
	slices.SortFunc(x.numbers, entity.Number.Compare)
	slices.Sort(x.strings)
	x.numbers = slices.Compact(x.numbers)
	x.strings = slices.Compact(x.strings)
	x.numberResults = make([]byte, 2*len(x.numbers)+1)
	x.stringResults = make([]byte, 2*len(x.strings)+1)
	return x
}

// result returns the place of the result for a code, or nil unless it has one number or string. x
// may be nil.
func (x *intervals) result(s *Segment, code Code) *byte {
	e := &s.entries[code]
	switch {
	case x == nil || e.continues:
	case e.class == entity.NumberClass:
		n, _ := s.Number(code)
		return &x.numberResults[locate(x.numbers, n, entity.Number.Compare)]
	case e.class == entity.StringClass:
		text := s.Bytes(code)
		return &x.stringResults[locate(x.strings, unsafe.String(unsafe.SliceData(text), len(text)), strings.Compare)]
	}
	return nil
}

// locate returns twice the number of constants below a value, plus 1 if the value is one of them.
func locate[T any](constants []T, value T, compare func(T, T) int) int {
	below, found := slices.BinarySearchFunc(constants, value, compare)
	if found {
		return 2*below + 1
	}
	return 2 * below
}
