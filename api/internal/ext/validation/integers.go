package validation

import (
	"maps"
	"regexp"
	"strconv"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// Integers holds the digits of the large integers that a function has received, by the float64 to
// which JavaScript rounds them. The digits are "" if several integers round alike. Unlike a
// [NumberMap], it need not know all documents in advance. Signs are ignored.
type Integers map[float64]string

// roundInteger returns the float64 of an unsigned number that may be a large int64, or else 0.
func roundInteger(text []byte) float64 {
	const minDigits = 16 // length of 2^53
	if len(text) < minDigits {
		return 0
	}
	i, err := strconv.ParseUint(string(text), 10, 64)
	if err != nil || !isLargeInteger(float64(i)) {
		return 0
	}
	return float64(i)
}

// Add records the integers of a JSON value, and returns the number of bytes by which n has grown.
func (n Integers) Add(value []byte) (growth int64) {
	const entryBytes = 80
	for _, text := range jsontext.Numbers(value) {
		f := roundInteger(text)
		if digits, found := n[f]; f != 0 && !found {
			n[f] = string(text)
			growth += entryBytes
		} else if found && digits != string(text) {
			n[f] = ""
		}
	}
	return growth
}

// Restore restores the digits in a JSON value that the function has produced. It leaves ambiguous
// integers unchanged, and then returns an IllegalArgument error in addition to the result.
func (n Integers) Restore(value []byte) (_ []byte, err error) {
	if len(n) == 0 {
		return value, nil
	}
	value = replaceNumbers(value, func(text []byte) string {
		f := roundInteger(text)
		digits, found := n[f]
		if found && digits == "" && err == nil {
			err = fault.New(fault.IllegalArgument, "JavaScript cannot distinguish the integers that it has rounded to %s; store them as strings", text)
		}
		return digits
	})
	return value, err
}

// HaveSameIntegers reports whether two JSON values contain the same large integers.
func HaveSameIntegers(a, b []byte) bool {
	inA, inB := Integers{}, Integers{}
	inA.Add(a)
	inB.Add(b)
	return maps.Equal(inA, inB)
}

// roundOthers rounds the large integers in a JSON value that the function has not received, as
// JavaScript does.
func (n Integers) roundOthers(value []byte) []byte {
	return replaceNumbers(value, func(text []byte) string {
		f := roundInteger(text)
		if _, found := n[f]; found || f == 0 {
			return ""
		}
		return strconv.FormatFloat(f, 'f', -1, 64)
	})
}

// queryToken matches a string, a quoted name, a word or an unsigned number in a query.
var queryToken = regexp.MustCompile(`'(?:\\.|[^'\\])*'?|"(?:\\.|[^"\\])*"?|[\w.]+`)

// RestoreInQuery is like [Integers.Restore] for the text of a query. The caller must limit its
// length.
func (n Integers) RestoreInQuery(query string) (_ string, err error) {
	if len(n) == 0 {
		return query, nil
	}
	restored := queryToken.ReplaceAllFunc([]byte(query), func(token []byte) []byte {
		// An integer with other digits than JavaScript writes comes from a BigInt, and is exact.
		if err == nil && string(token) == strconv.FormatFloat(roundInteger(token), 'f', -1, 64) {
			token, err = n.Restore(token)
		}
		return token
	})
	return string(restored), err
}
