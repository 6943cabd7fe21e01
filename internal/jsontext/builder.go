package jsontext

import (
	"slices"
	"strconv"
)

// Builder writes a compact JSON object or array, and inserts the commas and colons. To add a
// member, call [Builder.Name] or [Builder.Key] and then write one value:
//
//	var b jsontext.Builder
//	b.Name("title").Text(title)
//	b.Name("size").Int(size)
//	return b.Finish()
//
// The zero value is an empty object. A Builder checks neither the order of calls nor raw input, and
// allocates only to grow its buffer. The state machine stores its output, which must not change.
type Builder struct {
	buf     []byte
	isArray bool // whether the outermost value is an array
}

// BuildObject returns a builder that appends an object to dst.
func BuildObject(dst []byte) Builder { return Builder{buf: append(dst, '{')} }

// BuildArray returns a builder that appends an array to dst.
func BuildArray(dst []byte) Builder { return Builder{buf: append(dst, '['), isArray: true} }

// Extend returns a builder that adds members to a copy of a compact JSON object.
func Extend(object []byte) Builder { return Builder{buf: slices.Clip(object[:len(object)-1])} }

// next returns the buffer with the separator that must precede another name or value.
func (b *Builder) next() []byte {
	if len(b.buf) == 0 {
		return append(b.buf, '{')
	}
	switch b.buf[len(b.buf)-1] {
	case '{', '[', ':':
		return b.buf
	}
	return append(b.buf, ',')
}

// Name starts a member, and encodes its name with [AppendString].
func (b *Builder) Name(name string) *Builder {
	b.buf = append(AppendString(b.next(), name), ':')
	return b
}

// Key starts a member whose name is already a JSON string, such as [Member.Key].
func (b *Builder) Key(key []byte) *Builder {
	b.buf = append(append(b.next(), key...), ':')
	return b
}

// Raw writes a value that is already JSON.
func (b *Builder) Raw(value []byte) { b.buf = append(b.next(), value...) }

// Text writes a string, which it encodes with [AppendString].
func (b *Builder) Text(s string) { b.buf = AppendString(b.next(), s) }

// Quoted writes a string whose contents appendText appends. They must not need escaping.
func (b *Builder) Quoted(appendText func(dst []byte) []byte) {
	b.buf = append(appendText(append(b.next(), '"')), '"')
}

// Int writes a signed integer.
func (b *Builder) Int(n int64) { b.buf = strconv.AppendInt(b.next(), n, 10) }

// Uint writes an unsigned integer.
func (b *Builder) Uint(n uint64) { b.buf = strconv.AppendUint(b.next(), n, 10) }

// Bool writes true or false.
func (b *Builder) Bool(value bool) { b.buf = strconv.AppendBool(b.next(), value) }

// Null writes null.
func (b *Builder) Null() { b.buf = append(b.next(), "null"...) }

// StartObject starts a nested object.
func (b *Builder) StartObject() { b.buf = append(b.next(), '{') }

// EndObject ends the object that [Builder.StartObject] started.
func (b *Builder) EndObject() { b.buf = append(b.buf, '}') }

// StartArray starts a nested array.
func (b *Builder) StartArray() { b.buf = append(b.next(), '[') }

// EndArray ends the array that [Builder.StartArray] started.
func (b *Builder) EndArray() { b.buf = append(b.buf, ']') }

// IsEmpty reports whether the current object has no members.
func (b *Builder) IsEmpty() bool { return len(b.buf) == 0 || b.buf[len(b.buf)-1] == '{' }

// Finish ends the outermost object or array and returns the buffer. The builder must not be used
// afterward.
func (b *Builder) Finish() []byte {
	switch {
	case b.isArray:
		return append(b.buf, ']')
	case len(b.buf) == 0:
		return []byte("{}")
	}
	return append(b.buf, '}')
}

// ObjectOf returns a JSON object with the given members.
func ObjectOf(members ...Member) []byte {
	var b Builder
	for _, m := range members {
		b.Key(m.Key).Raw(m.Value)
	}
	return b.Finish()
}
