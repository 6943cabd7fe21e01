package document

import (
	"bytes"
	"cmp"
	"hash/maphash"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// AppendValue appends the stored form of a valid JSON value to dst. It removes white space, keeps
// only the last value of a repeated key, and converts geo points to canonical form. The key
// argument is the name under which the value is stored. AppendValue makes a single pass over the
// value, regardless of its nesting depth.
func AppendValue(dst, value []byte, key string) []byte {
	n := normalizer{src: value, dst: slices.Grow(dst, len(value))}
	n.value(casefold.Equal(key, "location"))
	return n.dst
}

// strictValue is like [AppendValue], but follows the rules of [NormalizeStrict].
func strictValue(value []byte) ([]byte, error) {
	n := normalizer{src: value, dst: make([]byte, 0, len(value)), strict: true}
	n.value(false)
	return n.dst, n.err
}

// normalizer converts a JSON value to its stored form.
type normalizer struct {
	src     []byte // unread input
	dst     []byte
	members []span // members of the nested objects currently being parsed, from outermost to innermost
	scratch []byte
	strict  bool
	err     error // the first repeated name, if strict is set
}

// span is the position of an object member in the output.
type span struct {
	hash        uint64 // hash of the result of normalizer.name
	key, keyEnd int32
	value, end  int32
}

var keySeed = maphash.MakeSeed()

// next skips white space and separators, and returns the next byte, or 0 at the end of the input.
func (n *normalizer) next() byte {
	for ; len(n.src) > 0; n.src = n.src[1:] {
		switch c := n.src[0]; c {
		case ' ', '\t', '\r', '\n', ',', ':':
		default:
			return c
		}
	}
	return 0
}

// copy moves size bytes from the input to the output. If size is negative, which happens for
// malformed input, it moves all remaining bytes.
func (n *normalizer) copy(size int) {
	if size < 0 || size > len(n.src) {
		size = len(n.src)
	}
	n.dst = append(n.dst, n.src[:size]...)
	n.src = n.src[size:]
}

// value copies the next value. The location argument is true if the value's key is "location".
func (n *normalizer) value(location bool) {
	switch n.next() {
	case '{':
		n.object(location)
	case '[':
		n.copy(1)
		for first := true; n.next() != ']' && len(n.src) > 0; first = false {
			if !first {
				n.dst = append(n.dst, ',')
			}
			n.value(false)
		}
		n.copy(1)
	default:
		n.copy(jsontext.ValueEnd(n.src))
	}
}

func (n *normalizer) object(location bool) {
	start, base := len(n.dst), len(n.members)
	n.copy(1)
	for n.next() == '"' {
		size := jsontext.StringEnd(n.src)
		if size < 0 {
			break
		}
		if len(n.members) > base {
			n.dst = append(n.dst, ',')
		}
		name := n.name(n.src[:size])
		m := span{hash: maphash.Bytes(keySeed, name), key: int32(len(n.dst)), keyEnd: int32(len(n.dst) + size)}
		n.copy(size)
		n.dst = append(n.dst, ':')
		m.value = int32(len(n.dst))
		n.value(!n.strict && n.next() == '{' && casefold.Equal(string(name), "location"))
		m.end = int32(len(n.dst))
		if len(n.members) == cap(n.members) {
			n.members = slices.Grow(n.members, max(8, len(n.members)))
		}
		n.members = append(n.members, m)
	}
	n.copy(1)
	all := n.members[base:]
	n.members = n.members[:base]
	unique := n.withoutRepeats(all)
	if location && len(unique) == 2 {
		if point, ok := n.geoPoint(unique); ok {
			n.dst = append(n.dst[:start], point...)
			return
		}
	}
	if len(unique) < len(all) && !n.strict {
		n.rewrite(start, unique)
	}
}

// name returns the content of a JSON string, in the form in which names are compared. It may alias
// quoted.
func (n *normalizer) name(quoted []byte) []byte {
	name := quoted[1 : len(quoted)-1]
	if bytes.IndexByte(quoted, '\\') >= 0 {
		name = []byte(jsontext.Unquote(quoted))
	}
	if n.strict && slices.ContainsFunc(name, func(c byte) bool { return c >= utf8.RuneSelf || (c >= 'A' && c <= 'Z') }) {
		return casefold.Append(nil, string(name))
	}
	return name
}

// withoutRepeats removes duplicate keys from an object's members. For each key, it keeps the
// position and spelling of the first occurrence and the value of the last. It modifies the slice in
// place.
func (n *normalizer) withoutRepeats(members []span) []span {
	slices.SortFunc(members, func(a, b span) int { return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.key, b.key)) })
	unique := members[:0]
	for _, m := range members {
		if last := len(unique) - 1; last >= 0 && n.sameKey(unique[last], m) {
			unique[last].value, unique[last].end = m.value, m.end
			if n.strict && n.err == nil {
				n.err = DuplicateNameError(jsontext.Unquote(n.dst[m.key:m.keyEnd]))
			}
		} else {
			unique = append(unique, m)
		}
	}
	return unique
}

func (n *normalizer) sameKey(a, b span) bool {
	x := n.dst[a.key:a.keyEnd]
	y := n.dst[b.key:b.keyEnd]
	return a.hash == b.hash && (bytes.Equal(x, y) || bytes.Equal(n.name(x), n.name(y)))
}

// rewrite replaces the object at the end of the output with an object that contains only the given
// members.
func (n *normalizer) rewrite(start int, members []span) {
	slices.SortFunc(members, func(a, b span) int { return cmp.Compare(a.key, b.key) })
	// Reserve room for the unread input as well, so that the scratch buffer need not grow again
	// when an enclosing object is rewritten.
	b := slices.Grow(n.scratch[:0], len(n.dst)-start+len(n.src))
	for _, m := range members {
		b = append(append(append(b, n.dst[m.key:m.keyEnd]...), ':'), n.dst[m.value:m.end]...)
		b = append(b, ',')
	}
	b[len(b)-1] = '}'
	n.dst = append(n.dst[:start+1], b...)
	n.scratch = b
}

// geoPoint returns the canonical JSON for an object that consists of a latitude and a longitude. It
// returns false for any other object, which the caller then stores unchanged.
func (n *normalizer) geoPoint(members []span) ([]byte, bool) {
	var latitude, longitude []byte
	for _, m := range members {
		switch value := n.dst[m.value:m.end]; strings.ToLower(jsontext.Unquote(n.dst[m.key:m.keyEnd])) {
		case "latitude", "lat":
			latitude = coordinate(value)
		case "longitude", "lon":
			longitude = coordinate(value)
		}
	}
	if latitude == nil || longitude == nil {
		return nil, false
	}
	return slices.Concat([]byte(`{"latitude":`), latitude, []byte(`,"longitude":`), longitude, []byte("}")), true
}

// coordinate returns the JSON number in value, which may be a number or a numeric string. It
// returns nil for other values.
func coordinate(value []byte) []byte {
	switch first := jsontext.First(value); {
	case first == '-' || (first >= '0' && first <= '9'):
		return value
	case first == '"' && len(value) > 1:
		text := []byte(strings.TrimSpace(jsontext.Unquote(value)))
		mayBeNumber := len(text) > 0 && len(text) <= 64 && !bytes.ContainsAny(text, "\"{[tfn")
		if mayBeNumber && wire.CheckJSON(text) == nil {
			return text
		}
	}
	return nil
}
