package validation

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// NumberMap preserves the digits of stored numbers, such as 64-bit IDs, while they pass through
// JavaScript, which has only float64. It assigns a different float64 to each long number: the
// nearest one, or the next free one if several numbers round alike. The assignment keeps equality
// and order, and can be reversed even after code has moved, sorted or filtered the numbers.
//
// Signs are not part of the assignment. A NumberMap is immutable.
type NumberMap struct {
	stored  map[float64]string // by assigned value
	shifted map[string]float64 // numbers that were not assigned their nearest value
}

// maxNumberBytes is the length of the longest number whose digits are restored. It bounds the
// growth of a result that repeats a number.
const maxNumberBytes = 100

// longNumber is an unsigned JSON number for which [parseLong] returns true.
type longNumber struct {
	text    string
	digits  string // significant digits
	nearest float64
}

// compare orders numbers by their exact values.
func (a longNumber) compare(b longNumber) int {
	order := strings.Compare(a.digits, b.digits)
	if first := [2]byte{a.digits[0], b.digits[0]}; first == [2]byte{'9', '1'} || first == [2]byte{'1', '9'} {
		order = -order // If these round alike, a power of ten lies between them.
	}
	return cmp.Or(cmp.Compare(a.nearest, b.nearest), order)
}

// maxLongNumbers is the number of long numbers above which a [NumberMap] takes more memory than a
// hook or a mutation reserves.
const maxLongNumbers = 50_000

var errDigitsTooLong = fault.New(fault.EntityTooLarge, "value exceeds %d bytes with the stored digits of its numbers", command.MaxEntity)

// hasLongNumbers reports whether a document has more than limit long numbers.
func hasLongNumbers(document []byte, limit int) bool {
	for _, text := range jsontext.Numbers(document) {
		if _, long := parseLong(text); long {
			limit--
			if limit < 0 {
				return true
			}
		}
	}
	return false
}

// HookVersions returns the new and the former version of an entity as a hook must receive them. It
// returns an EntityTooLarge error if the new version has too many long numbers.
func HookVersions(v *command.HookVersion) (next, former []byte, err error) {
	if hasLongNumbers(v.Entity, maxLongNumbers) {
		return nil, nil, fault.New(fault.EntityTooLarge, "entity must have at most %d numbers of 15 or more digits to pass through a hook", maxLongNumbers)
	}
	numbers, complete := hookNumbers(v)
	former = v.Former
	if complete {
		former = numbers.ToJavaScript(former)
	}
	return numbers.ToJavaScript(v.Entity), former, nil
}

// hookNumbers returns the assignment for a hook. It omits a former version with too many long
// numbers, so that such an entity can still be shrunk or deleted.
func hookNumbers(v *command.HookVersion) (_ *NumberMap, complete bool) {
	if hasLongNumbers(v.Former, maxLongNumbers) {
		return NewNumberMap(v.Entity), false
	}
	return NewNumberMap(v.Entity, v.Former), true
}

// NumberMapBytes estimates the memory that [NewNumberMap] needs for a document.
func NumberMapBytes(document []byte) (size int) {
	const perNumber = 160
	for _, text := range jsontext.Numbers(document) {
		if _, long := parseLong(text); long {
			size += perNumber
		}
	}
	return size
}

// NewNumberMap returns the assignment for the numbers in the given JSON documents.
func NewNumberMap(documents ...[]byte) *NumberMap {
	var all []longNumber
	for _, document := range documents {
		for _, text := range jsontext.Numbers(document) {
			if nearest, ok := parseLong(text); ok {
				all = append(all, longNumber{string(text), significantDigits(string(text)), nearest})
			}
		}
	}
	slices.SortStableFunc(all, longNumber.compare)
	n := &NumberMap{stored: map[float64]string{}, shifted: map[string]float64{}}
	var assigned float64
	for i, number := range all {
		if i == 0 || number.compare(all[i-1]) != 0 {
			assigned = max(number.nearest, math.Nextafter(assigned, math.MaxFloat64))
			n.stored[assigned] = number.text
		}
		if assigned != number.nearest {
			n.shifted[number.text] = assigned
		}
	}
	return n
}

// parseLong parses an unsigned number, and reports whether its float64 is at least 2^53 or has at
// least 15 digits. Other numbers are never restored, because a constant such as 1 in the code must
// not turn into a client's 1.00000000000000000001.
func parseLong(text []byte) (float64, bool) {
	const minDigits = 15
	if len(text) > maxNumberBytes || (len(text) < minDigits && !bytes.ContainsAny(text, "eE")) {
		return 0, false
	}
	f, err := strconv.ParseFloat(string(text), 64)
	return f, err == nil && (f >= 1<<53 || len(significantDigits(strconv.FormatFloat(f, 'e', -1, 64))) >= minDigits)
}

func significantDigits(number string) string {
	if i := strings.IndexAny(number, "eE"); i >= 0 {
		number = number[:i]
	}
	return strings.Trim(strings.Replace(number, ".", "", 1), "0")
}

// ToJavaScript returns one of the documents given to [NewNumberMap] as JavaScript must receive it.
func (n *NumberMap) ToJavaScript(document []byte) []byte {
	if len(n.shifted) == 0 {
		return document
	}
	return replaceNumbers(document, func(text []byte) string {
		if f, ok := n.shifted[string(text)]; ok {
			return strconv.FormatFloat(f, 'e', -1, 64)
		}
		return ""
	})
}

// fromJavaScript restores the stored digits in a JSON value that JavaScript has produced. It
// returns nil if they would make the value too large for an entity.
func (n *NumberMap) fromJavaScript(value []byte) []byte {
	if len(n.stored) == 0 {
		return value
	}
	restored := 0
	value = replaceNumbers(value, func(text []byte) string {
		f, _ := strconv.ParseFloat(string(text), 64) // An invalid number matches nothing.
		restored += len(n.stored[f])
		if restored > command.MaxEntity {
			return ""
		}
		return n.stored[f]
	})
	if restored > command.MaxEntity {
		return nil
	}
	return value
}

// RestoreDigits returns a mutation's patch with the digits that JavaScript dropped when it read the
// stored entity. Unlike a hook, a mutation reads the nearest float64 of every number, so
// RestoreDigits returns an IllegalArgument error if it cannot determine which number is meant.
func RestoreDigits(stored, patch []byte, received Integers) ([]byte, error) {
	if !hasLongNumbers(patch, 0) {
		return patch, nil
	}
	current := PatchedMembers(stored, patch)
	grown := 0
	var restored jsontext.Builder
	for m := range jsontext.Members(patch) {
		value := current[m.Folded()].Value
		switch {
		case value != nil && isSameValue(value, m.Value):
		case !hasLongNumbers(m.Value, 0):
			value = m.Value
		case hasLongNumbers(value, maxLongNumbers):
			return nil, fault.New(fault.EntityTooLarge, "cannot restore the digits of property %.100q, because it has more than %d numbers of 15 or more digits", m.Name(), maxLongNumbers)
		default:
			numbers := NewNumberMap(value)
			if len(numbers.shifted) > 0 {
				return nil, fault.New(fault.IllegalArgument, "cannot change property %.100q, because JavaScript cannot distinguish its numbers; store them as strings", m.Name())
			}
			value = numbers.fromJavaScript(m.Value)
			grown += len(value) - len(m.Value)
			if value == nil || grown > command.MaxEntity {
				return nil, errDigitsTooLong
			}
		}
		// The function may have replaced a stored integer with another one that rounds alike.
		value, err := received.Restore(received.roundOthers(value))
		if err != nil {
			return nil, fault.New(fault.IllegalArgument, "cannot write property %.100q, because JavaScript cannot distinguish the integers that it has received; omit the property, or store them as strings", m.Name())
		}
		restored.Key(m.Key).Raw(value)
	}
	return restored.Finish(), nil
}

// isSameValue reports whether JavaScript returned a value unchanged. It compares numbers as
// float64, at any depth.
func isSameValue(stored, returned []byte) bool {
	if bytes.Equal(stored, returned) {
		return true
	}
	if stored == nil || jsontext.IsEmpty(stored) || stored[0] == '"' {
		same, _ := model.Equal(nil, stored, returned) // Without a meter, Equal cannot fail.
		return same
	}
	return EqualInJavaScript(stored, returned)
}

// replaceNumbers returns a copy of a JSON value in which each number is replaced with the result of
// replace, unless that result is empty.
func replaceNumbers(value []byte, replace func(text []byte) string) []byte {
	result := make([]byte, 0, len(value))
	copied := 0
	for at, text := range jsontext.Numbers(value) {
		if replacement := replace(text); replacement != "" {
			result = append(append(result, value[copied:at]...), replacement...)
			copied = at + len(text)
		}
	}
	return append(result, value[copied:]...)
}
