package jsontext

import (
	"bytes"
	"iter"
	"regexp"
)

// Value is a valid encoded JSON value, or nil for a missing value. Its methods scan the encoding on
// every call, so use it for small documents with a fixed structure, such as settings.
type Value []byte

// IsObject reports whether v is an object.
func (v Value) IsObject() bool { return First(v) == '{' }

// IsArray reports whether v is an array.
func (v Value) IsArray() bool { return First(v) == '[' }

// Members returns the names and values of an object in order, including duplicate names. It returns
// nothing if v is not an object.
func (v Value) Members() iter.Seq2[string, Value] {
	return func(yield func(string, Value) bool) {
		for m := range Members(v) {
			if !yield(unquoteKeepingSurrogates(m.Key), m.Value) {
				return
			}
		}
	}
}

// Get returns the value of the first object member with exactly the given name, or nil if there is
// none.
func (v Value) Get(name string) Value {
	for m := range Members(v) {
		if m.IsExactly(name) {
			return m.Value
		}
	}
	return nil
}

// Text returns the decoded string, and reports whether v is a string.
func (v Value) Text() (text string, ok bool) {
	if len(v) < 2 || v[0] != '"' {
		return "", false
	}
	return unquoteKeepingSurrogates(v), true
}

// Bool returns the boolean value of v and reports whether v is a boolean.
func (v Value) Bool() (value, ok bool) {
	value = string(v) == "true"
	return value, value || string(v) == "false"
}

// escapePattern matches the escape sequences in a JSON string. An escaped UTF-16 surrogate is
// matched together with any \u escape that directly follows it. For other escapes, the pattern
// matches the backslash and the next character, so that the second backslash in \\ is not mistaken
// for the start of another escape.
var escapePattern = regexp.MustCompile(`\\u[dD][89a-fA-F]..(?:\\u....)?|\\.`)

// unquoteKeepingSurrogates is like [Unquote], but an unpaired surrogate is kept as the literal text
// of its escape, and an invalid pair becomes a single U+FFFD. This must match release 0.1.0,
// because the result may be stored.
func unquoteKeepingSurrogates(quoted []byte) string {
	if bytes.Contains(quoted, []byte(`\u`)) {
		quoted = escapePattern.ReplaceAllFunc(quoted, func(escape []byte) []byte {
			switch len(escape) {
			case len(`\ud800`):
				return append([]byte{'\\'}, escape...)
			case len(`\ud800\udc00`):
				decoded := []rune(Unquote([]byte(`"` + string(escape) + `"`)))
				return []byte(string(decoded[0]))
			}
			return escape
		})
	}
	return Unquote(quoted)
}

// AppendValue appends v without white space, and encodes its strings with [AppendString]. It
// preserves the order of members, duplicate names and the formatting of numbers.
func AppendValue(dst []byte, v Value) []byte {
	for i := 0; i < len(v); i++ {
		if size := StringEnd(v[i:]); size > 0 {
			dst = AppendString(dst, unquoteKeepingSurrogates(v[i:i+size]))
			i += size - 1
		} else if v[i] > ' ' {
			dst = append(dst, v[i])
		}
	}
	return dst
}
