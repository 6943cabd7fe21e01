package wire

import (
	"encoding/json"
	"strconv"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// MaxDepth is the maximum nesting depth of a JSON body.
const MaxDepth = jsontext.MaxDepth

// CheckJSON returns a JSONParse error unless b is a single valid JSON value (RFC 8259) in UTF-8,
// nested at most [MaxDepth] levels deep, whose numbers are within the range of a float64. Input
// that passes this check is safe for a lenient parser.
func CheckJSON(b []byte) error {
	if jsontext.IsTooDeep(b) { // This check comes first, to bound the parser's stack.
		return fault.New(fault.JSONParse, "body must not be nested more than %d levels deep", MaxDepth)
	}
	if !utf8.Valid(b) {
		return fault.New(fault.JSONParse, "body is not valid UTF-8")
	}
	if !json.Valid(b) {
		return fault.New(fault.JSONParse, "body is not valid JSON")
	}
	return checkNumbers(b)
}

// endOfString returns the index of the quote that closes the string starting at b[i], or the last
// index of b if the string is unterminated.
func endOfString(b []byte, i int) int {
	if size := jsontext.StringEnd(b[i:]); size > 0 {
		return i + size - 1
	}
	return len(b) - 1
}

// checkNumbers verifies that all numbers in valid JSON are within the range of a float64. It parses
// only numbers that are long or have an exponent.
func checkNumbers(b []byte) error {
	for i := 0; i < len(b); i++ {
		c := b[i]
		if c == '"' {
			i = endOfString(b, i)
			continue
		}
		if c != '-' && (c < '0' || c > '9') {
			continue
		}
		start, exponent := i, false
		for ; i < len(b); i++ {
			c = b[i]
			if c == 'e' || c == 'E' {
				exponent = true
			} else if c != '+' && c != '-' && c != '.' && (c < '0' || c > '9') {
				break
			}
		}
		number := b[start:i]
		i--
		if !exponent && len(number) < 300 {
			continue
		}
		if len(number) > 1024 {
			return fault.New(fault.JSONParse, "JSON number must have at most 1024 digits")
		}
		if _, err := strconv.ParseFloat(string(number), 64); err != nil {
			return fault.New(fault.JSONParse, "number %.40s is out of range", number)
		}
	}
	return nil
}
