package index

import (
	"bytes"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
)

// This file finds the values that [Flatten] skips. Its results and prices are part of the
// replication protocol. Each function charges a meter, which may be nil, and returns
// [work.ErrExceeded] if that meter reaches its limit.

// priceLocationByte is the cost per byte of [HidesPosition].
const priceLocationByte = 16 * priceByte

// AnyOnPath reports whether test is true for a JSON value at or above a case-folded path of an
// object. It passes the elements of an array instead of the array. rest is the part of the path
// below the value, and is empty for a value at the path.
func AnyOnPath(meter *work.Meter, object []byte, path string, test func(value []byte, rest string) bool) (bool, error) {
	for m := range jsontext.Members(object) {
		cost := m.Cost()
		if !meter.Charge(priceToken + cost.Scan + foldCost(m.Key)) {
			return false, work.ErrExceeded
		}
		rest, isOnPath := strings.CutPrefix(path, m.Folded())
		if !isOnPath || (rest != "" && rest[0] != '.') {
			continue
		}
		rest = strings.TrimPrefix(rest, ".")
		values := slices.Values([][]byte{m.Value})
		if jsontext.First(m.Value) == '[' {
			values = jsontext.Elements(m.Value)
		}
		for value := range values {
			if !meter.Charge(priceToken + jsontext.SkipCost(value)) {
				return false, work.ErrExceeded
			}
			if test(value, rest) {
				return true, nil
			}
			if rest == "" || jsontext.First(value) != '{' {
				continue
			}
			found, err := AnyOnPath(meter, value, rest, test)
			if err != nil {
				return false, err
			}
			if found {
				return true, nil
			}
		}
	}
	return false, nil
}

// HasNestedArray reports whether a compact JSON object has an array directly inside an array at or
// above a case-folded path.
func HasNestedArray(meter *work.Meter, object []byte, path string) (bool, error) {
	if !meter.Charge(work.Of(len(object), priceByte)) {
		return false, work.ErrExceeded
	}
	if !bytes.Contains(object, []byte("[[")) && !bytes.Contains(object, []byte(",[")) {
		return false, nil
	}
	return AnyOnPath(meter, object, path, func(value []byte, _ string) bool { return jsontext.First(value) == '[' })
}

// HidesCoordinate reports whether [HidesPosition] is true for a parent of a case-folded path.
func HidesCoordinate(meter *work.Meter, object []byte, path string) (bool, error) {
	return AnyOnPath(meter, object, path, func(value []byte, rest string) bool {
		if rest == "" || strings.Contains(rest, ".") {
			return false
		}
		meter.Add(8*priceToken + work.Of(len(value), priceLocationByte))
		return HidesPosition(value, rest)
	})
}
