package functions

import (
	"bytes"
	"math"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/jsontext"
)

const (
	// maxLazyBytes is the total size of an attempt's reads above which no more entities are lazy. It
	// bounds the memory for keeping their text in addition to their properties.
	maxLazyBytes = 1 << 20
	// maxLazyNames bounds the search for a repeated name in one object.
	maxLazyNames = 128
)

// appendLazy appends the exact text that JSON.stringify would return for a parsed entity. The guest
// parses that text only on use, and copies it into the result if the entity is unchanged; see
// LazyEntity in js/entity.js. If the entity needs any other conversion than shorter numbers,
// appendLazy appends nothing. The entity must be valid JSON.
func appendLazy(dst, text []byte) []byte {
	hasRareEscape := bytes.Contains(text, []byte(`\u`)) || bytes.Contains(text, []byte(`\/`))
	if jsontext.First(text) != '{' || hasRareEscape || !utf8.Valid(text) {
		return dst
	}
	out := dst
	names := make([][]byte, 0, 32) // names in the open objects
	starts := make([]int, 0, 8)    // index of each open object's first name
	var buffer [32]byte
	for len(text) > 0 {
		size := 1
		switch c := text[0]; {
		case c <= ' ':
			return dst
		case c == '{':
			starts = append(starts, len(names))
		case c == '}':
			last := len(starts) - 1
			names = names[:starts[last]]
			starts = starts[:last]
		case c == '"':
			size = jsontext.StringEnd(text)
			if text[size] == ':' {
				name := text[1 : size-1]
				if !isPlainName(name, names[starts[len(starts)-1]:]) {
					return dst
				}
				names = append(names, name)
			}
		case c == '-' || isDigit(c):
			size = bytes.IndexAny(text, ",]}")
			f, err := strconv.ParseFloat(string(text[:size]), 64)
			if err != nil {
				return dst
			}
			if !isPlainNumber(f) {
				return dst
			}
			digits := strconv.AppendFloat(buffer[:0], f, 'f', -1, 64)
			if len(digits) > size { // The read limits have counted the stored size.
				return dst
			}
			out = append(out, digits...)
			text = text[size:]
			continue
		}
		out = append(out, text[:size]...)
		text = text[size:]
	}
	return out
}

// isPlainName reports whether a name that follows others in an object keeps its position in
// JavaScript, which puts integers first, and has no meaning to the language or to js/collection.js.
func isPlainName(name []byte, earlier [][]byte) bool {
	switch string(name) {
	case "then", "toJSON", "metadata":
		return false
	}
	if (len(name) > 0 && isDigit(name[0])) || len(earlier) == maxLazyNames {
		return false
	}
	return !slices.ContainsFunc(earlier, func(other []byte) bool { return bytes.Equal(other, name) })
}

// isPlainNumber reports whether JavaScript writes f without an exponent, and keeps its sign. It
// excludes large integers, whose digits [run.serveExactly] must see.
func isPlainNumber(f float64) bool {
	if f == 0 {
		return !math.Signbit(f)
	}
	return math.Abs(f) >= 1e-6 && math.Abs(f) < 1<<53
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

// utf16Length returns the length of valid UTF-8 as a JavaScript string.
func utf16Length(text []byte) (n int) {
	for _, r := range string(text) {
		n += utf16.RuneLen(r)
	}
	return n
}
