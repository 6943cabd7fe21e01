// Package jsontext reads and builds JSON without converting it to Go values. The readers return
// subslices of their input. They differ in how they look up a member:
//
//   - [Find] follows the rules for entity properties: it ignores case, and the last member wins.
//   - [Value] follows the rules for settings: names are exact, and the first member wins.
//   - [Fields] decodes all names once, for repeated lookups.
//
// [Builder] writes objects and arrays.
//
// The input should already have been validated with encoding/json. For valid input, with or without
// white space, the package finds every member, element and value. For invalid input, it returns
// unspecified results or an error, but never panics. It uses no recursion, so deep nesting is safe.
//
// The package is deterministic and performs no I/O.
package jsontext

import (
	"bytes"
	"encoding/json"
	"iter"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
)

// Member is a name-value pair of a JSON object.
type Member struct {
	Key   []byte // raw JSON name, including the quotes
	Value []byte // raw JSON value
}

// Object iterates over the top-level members of a JSON object in the order in which they appear.
type Object struct {
	rest  []byte
	first bool
	err   error
}

// NewObject returns an iterator over a JSON object. The input must not have surrounding white
// space, and must not be modified during the iteration.
func NewObject(text []byte) Object {
	if len(text) < 2 || text[0] != '{' || text[len(text)-1] != '}' {
		return Object{err: errMalformed()}
	}
	return Object{rest: skipSpace(text[1 : len(text)-1]), first: true}
}

func errMalformed() error { return fault.New(fault.IllegalArgument, "not a JSON object") }

// Next returns the next member. It returns false after the last member or if the object is
// malformed.
func (o *Object) Next() (Member, bool) {
	b := o.rest
	if len(b) == 0 {
		return Member{}, false
	}
	if !o.first {
		if b[0] != ',' {
			return o.errMalformed()
		}
		b = skipSpace(b[1:])
	}
	o.first = false
	size := StringEnd(b)
	if size < 0 {
		return o.errMalformed()
	}
	m := Member{Key: b[:size:size]}
	b = skipSpace(b[size:])
	if len(b) == 0 || b[0] != ':' {
		return o.errMalformed()
	}
	b = skipSpace(b[1:])
	size = ValueEnd(b)
	if size < 0 {
		return o.errMalformed()
	}
	m.Value, o.rest = b[:size:size], skipSpace(b[size:])
	return m, true
}

func (o *Object) errMalformed() (Member, bool) {
	o.rest, o.err = nil, errMalformed()
	return Member{}, false
}

// Err returns the error that stopped the iteration, if any.
func (o *Object) Err() error { return o.err }

// Members returns an iterator over the members of a JSON object. It stops at the first syntax
// error.
func Members(object []byte) iter.Seq[Member] {
	return func(yield func(Member) bool) {
		o := NewObject(trim(object))
		for m, ok := o.Next(); ok && yield(m); m, ok = o.Next() {
		}
	}
}

// Find returns the member of object with the given name, ignoring case. If several members match,
// it returns the last.
func Find(object []byte, name string) (found Member, ok bool) {
	name = casefold.String(name)
	for m := range Members(object) {
		if m.Is(name) {
			found, ok = m, true
		}
	}
	return found, ok
}

// FindText returns the decoded value of the named member. It returns false if the member is missing
// or is not a string.
func FindText(object []byte, name string) (string, bool) {
	m, _ := Find(object, name)
	return m.Text()
}

// Elements returns an iterator over the elements of a JSON array. It stops at the first syntax
// error.
func Elements(array []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		b := trim(array)
		if len(b) < 2 || b[0] != '[' {
			return
		}
		for b = skipSpace(b[1:]); ; b = skipSpace(b[1:]) {
			size := ValueEnd(b)
			if size < 0 || !yield(b[:size:size]) {
				return
			}
			b = skipSpace(b[size:])
			if len(b) == 0 || b[0] != ',' {
				return
			}
		}
	}
}

// Walk calls visit for each member or element of the object or array at the start of b, and returns
// the length of that object or array. It returns -1 if the input is incomplete.
//
// The function receives the member's raw name, or nil for an element, and the input from the start
// of the value onward. It returns the value's length, or 0 to skip the value. A negative result
// stops the walk. Recursive code should use Walk, because [Members] and [Elements] scan each value
// before they return it, and therefore scan nested data once for each level.
func Walk(b []byte, visit func(key, rest []byte) int) int {
	if len(b) == 0 || (b[0] != '{' && b[0] != '[') {
		return -1
	}
	rest := skipSpace(b[1:])
	for len(rest) > 0 && rest[0] != '}' && rest[0] != ']' {
		var key []byte
		if b[0] == '{' {
			size := StringEnd(rest)
			if size < 0 {
				return -1
			}
			key, rest = rest[:size:size], skipSpace(rest[size:])
			rest = skipSpace(bytes.TrimPrefix(rest, []byte{':'}))
			if len(rest) == 0 {
				return -1
			}
		}
		size := visit(key, rest)
		if size == 0 {
			size = ValueEnd(rest)
		}
		if size < 0 {
			return -1
		}
		rest = skipSpace(bytes.TrimPrefix(skipSpace(rest[size:]), []byte{','}))
	}
	if len(rest) == 0 {
		return -1
	}
	return len(b) - len(rest) + 1
}

func isSpace(c byte) bool { return c == ' ' || c == '\n' || c == '\t' || c == '\r' }

// skipSpace returns b without leading white space.
func skipSpace(b []byte) []byte {
	for len(b) > 0 && isSpace(b[0]) {
		b = b[1:]
	}
	return b
}

func trim(b []byte) []byte {
	for b = skipSpace(b); len(b) > 0 && isSpace(b[len(b)-1]); {
		b = b[:len(b)-1]
	}
	return b
}

// First returns the first non-space byte of a JSON value, which indicates its type, or 0 if there
// is none.
func First(text []byte) byte {
	text = skipSpace(text)
	if len(text) > 0 {
		return text[0]
	}
	return 0
}

// StringEnd returns the length of the JSON string at the start of b, or -1 if there is no complete
// string.
func StringEnd(b []byte) int {
	if len(b) == 0 || b[0] != '"' {
		return -1
	}
	// The first quote usually ends the string, and IndexByte finds it much faster than the loop.
	if n := bytes.IndexByte(b[1:], '"'); n >= 0 && b[n] != '\\' {
		return n + 2
	}
	for i := 1; i < len(b); i++ {
		switch b[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
	return -1
}

// ValueEnd returns the length of the JSON value at the start of b, or -1 if there is no complete
// value.
func ValueEnd(b []byte) int {
	if len(b) == 0 {
		return -1
	}
	switch b[0] {
	case '"':
		return StringEnd(b)
	case '{', '[':
		var n BracketScanner
		if size, complete := n.Feed(b); complete {
			return size
		}
		return -1
	}
	for i, c := range b {
		switch c {
		case ',', '}', ']', ' ', '\t', '\n', '\r':
			if i == 0 {
				return -1
			}
			return i
		case '"', ':', '{', '[':
			return -1
		}
	}
	return len(b)
}

// BracketScanner finds the end of a JSON object or array that may arrive in chunks. The zero value
// is ready for the first chunk.
type BracketScanner struct {
	depth           int
	quoted, escaped bool
}

// Feed scans the next chunk. It returns the number of bytes that belong to the value, and reports
// whether the value is now complete.
func (n *BracketScanner) Feed(b []byte) (size int, complete bool) {
	for i := 0; i < len(b); i++ {
		if n.quoted {
			i = n.skipString(b, i)
			if i == len(b) {
				break
			}
		}
		switch b[i] {
		case '"':
			n.quoted = !n.quoted
		case '{', '[':
			n.depth++
		case '}', ']':
			n.depth--
			if n.depth <= 0 {
				return i + 1, true
			}
		}
	}
	return len(b), false
}

// skipString scans a JSON string from index i, which must be inside the string. It returns the
// index of the closing quote, or len(b) if b ends before the string does.
func (n *BracketScanner) skipString(b []byte, i int) int {
	escaped := n.escaped
	// See StringEnd.
	if size := bytes.IndexByte(b[i:], '"'); size > 0 && b[i+size-1] != '\\' {
		n.escaped = false
		return i + size
	}
	for ; i < len(b); i++ {
		if escaped {
			escaped = false
		} else if b[i] == '"' {
			break
		} else {
			escaped = b[i] == '\\'
		}
	}
	n.escaped = escaped
	return i
}

// IsEmpty reports whether a JSON value is null or the empty string.
func IsEmpty(value []byte) bool { return string(value) == "null" || string(value) == `""` }

// Unquote returns the decoded contents of a JSON string.
func Unquote(quoted []byte) string {
	if bytes.IndexByte(quoted, '\\') >= 0 {
		if s, ok := unquoteSimple(quoted); ok {
			return s
		}
		var s string
		if json.Unmarshal(quoted, &s) == nil { // If decoding fails, fall back to returning the text between the quotes.
			return s
		}
	}
	return string(quoted[1 : len(quoted)-1])
}

// simpleEscapes maps the second byte of each two-byte escape sequence to the byte that it encodes.
var simpleEscapes = [256]byte{'"': '"', '\\': '\\', '/': '/', 'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t'}

// unquoteSimple decodes a valid JSON string of ASCII characters and two-byte escape sequences,
// several times faster than encoding/json. It returns false for any other input.
func unquoteSimple(quoted []byte) (string, bool) {
	last := len(quoted) - 1
	if last < 1 || quoted[0] != '"' || quoted[last] != '"' {
		return "", false
	}
	var s strings.Builder
	s.Grow(last)
	for i := 1; i < last; i++ {
		c := quoted[i]
		switch {
		case c < ' ' || c == '"' || c >= utf8.RuneSelf:
			return "", false
		case c == '\\':
			i++
			c = simpleEscapes[quoted[i]]
			if c == 0 || i == last {
				return "", false
			}
		}
		s.WriteByte(c)
	}
	return s.String(), true
}

// Name returns the decoded name of the member.
func (m Member) Name() string { return Unquote(m.Key) }

// Folded returns the case-folded name of the member. Members with the same folded name refer to the
// same property.
func (m Member) Folded() string { return casefold.String(m.Name()) }

// Is reports whether the member's case-folded name equals name, which must already be folded.
func (m Member) Is(name string) bool {
	key := m.Key[1 : len(m.Key)-1]
	for i, c := range key {
		if c == '\\' || c >= utf8.RuneSelf {
			return m.Folded() == name
		}
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		if i >= len(name) || name[i] != c {
			return false
		}
	}
	return len(key) == len(name)
}

// IsExactly reports whether the member's name equals name, case-sensitively.
func (m Member) IsExactly(name string) bool {
	key := m.Key[1 : len(m.Key)-1]
	if bytes.IndexByte(key, '\\') < 0 {
		return string(key) == name
	}
	// The key contains an escape sequence, so its decoded form is shorter than the key. It can
	// therefore equal name only if the key is longer than name.
	return len(key) > len(name) && m.Name() == name
}

// Text returns the decoded value of the member. It returns false if the value is not a string.
func (m Member) Text() (string, bool) {
	if len(m.Value) < 2 || m.Value[0] != '"' {
		return "", false
	}
	return Unquote(m.Value), true
}

// MaxDepth is the maximum nesting depth of the JSON that a client may supply.
const MaxDepth = 100

// IsTooDeep reports whether b, which need not be valid JSON, has more than [MaxDepth] levels.
func IsTooDeep(b []byte) bool {
	depth := 0
	for i := 0; i < len(b); i++ {
		switch b[i] {
		case '"':
			size := StringEnd(b[i:])
			if size <= 0 {
				return false
			}
			i += size - 1
		case '{', '[':
			depth++
			if depth > MaxDepth {
				return true
			}
		case '}', ']':
			depth--
		}
	}
	return false
}

// Numbers yields the offset and text of each number in a JSON value, without its sign.
func Numbers(value []byte) iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		for i := 0; i < len(value); {
			size := 1
			if c := value[i]; c == '"' {
				size = StringEnd(value[i:])
			} else if c >= '0' && c <= '9' {
				size = len(value) - i - len(bytes.TrimLeft(value[i:], "0123456789.eE+-"))
				if !yield(i, value[i:i+size]) {
					return
				}
			}
			if size < 0 {
				return
			}
			i += size
		}
	}
}
