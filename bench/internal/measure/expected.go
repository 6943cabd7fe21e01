package measure

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strconv"
)

// expectedValues maps a JSON member name to the numbers that a response must have under that name,
// in document order.
type expectedValues map[string][]float64

// check verifies a response. It tolerates rounding errors of less than half a cent.
func (e expectedValues) check(resp []byte) error {
	for name, want := range e {
		if got := jsonNumbers(resp, name); !slices.EqualFunc(got, want, func(a, b float64) bool { return math.Abs(a-b) < 0.005 }) {
			return fmt.Errorf("response has %s %v, want %v: %.200s", name, got, want, resp)
		}
	}
	return nil
}

// jsonNumbers returns the numeric values of all members with the given name in compact JSON. It
// does not decode the document, because the client shares its CPUs with the server.
func jsonNumbers(document []byte, name string) (numbers []float64) {
	for key := []byte(`"` + name + `":`); ; {
		_, document, _ = bytes.Cut(document, key)
		end := bytes.IndexAny(document, ",}")
		if end < 0 {
			return numbers
		}
		if n, err := strconv.ParseFloat(string(document[:end]), 64); err == nil {
			numbers = append(numbers, n)
		}
	}
}
