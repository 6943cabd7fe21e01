package deployments

import (
	"bytes"
	"hash/maphash"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// leaf is a scalar, an empty array or an empty object in an entity. As in rules, paths ignore case,
// array elements have the path of their array, and a name with dots is a nested path.
type leaf struct {
	path     []byte // case-folded
	pathHash uint64 // computed by segment, so that long names are not hashed for each leaf
	dotted   bool   // whether a name on the path contains a dot
	text     []byte // value as JSON
	offset   int    // position of text in the entity
}

var leafSeed = maphash.MakeSeed()

// isBelow reports whether l is at or below a case-folded path.
func (l *leaf) isBelow(path string) bool {
	if len(l.path) < len(path) || string(l.path[:len(path)]) != path {
		return false
	}
	return len(l.path) == len(path) || l.path[len(path)] == '.'
}

// valueHash identifies the value of l. It ignores case, the notation of a fraction, and whether a
// number is quoted.
func (l *leaf) valueHash() uint64 {
	if l.text[0] == '"' {
		return maphash.String(leafSeed, casefold.String(jsontext.Unquote(l.text)))
	}
	if bytes.IndexByte(l.text, '.') < 0 {
		return maphash.Bytes(leafSeed, l.text)
	}
	number, _ := strconv.ParseFloat(string(l.text), 64) // An overflow yields an infinity.
	return maphash.String(leafSeed, strconv.FormatFloat(number, 'f', -1, 64))
}

// hash identifies the path and the value of l.
func (l *leaf) hash() uint64 {
	return maphash.Comparable(leafSeed, [2]uint64{l.pathHash, l.valueHash()})
}

// enter extends the path of l by the name of a member.
func (l *leaf) enter(key []byte, isTopLevel bool) {
	type step struct {
		parent  uint64
		segment string
	}
	name := casefold.String(jsontext.Unquote(key))
	if !isTopLevel {
		l.path = append(l.path, '.')
	}
	l.path = append(l.path, name...)
	l.dotted = l.dotted || strings.Contains(name, ".")
	for segment := range strings.SplitSeq(name, ".") {
		l.pathHash = maphash.Comparable(leafSeed, step{l.pathHash, segment})
	}
}

// leafFilter selects leaves. It must not keep its argument.
type leafFilter func(*leaf) bool

// eachLeaf calls visit for the leaves of a valid JSON object, in order, except for null and "",
// which count as missing. visit must not keep its argument.
func eachLeaf(object []byte, visit func(*leaf)) {
	var l leaf
	var walk func(value []byte, depth int) int
	walk = func(value []byte, depth int) int {
		isLeaf := true
		size := jsontext.Walk(value, func(key, rest []byte) int {
			isLeaf = false
			parent := l
			if key != nil {
				l.enter(key, depth == 0)
			}
			size := walk(rest, depth+1)
			parent.path = l.path[:len(parent.path)] // Keep the buffer, which may have grown.
			l = parent
			return size
		})
		if !isLeaf || depth == 0 {
			return size
		}
		size = jsontext.ValueEnd(value)
		if size > 0 && !jsontext.IsEmpty(value[:size]) {
			l.text = value[:size]
			l.offset = len(object) - len(value)
			visit(&l)
		}
		return size
	}
	walk(object, 0)
}

// findLeaf returns the path of the first selected leaf of an object, and whether there is one.
func findLeaf(object []byte, selects leafFilter) (path string, found bool) {
	eachLeaf(object, func(l *leaf) {
		if !found && selects(l) {
			path = string(l.path)
			found = true
		}
	})
	return path, found
}

func hasLeaf(object []byte, selects leafFilter) bool {
	_, found := findLeaf(object, selects)
	return found
}

// leafHashes returns the hashes of all leaves of an object.
func leafHashes(object []byte) map[uint64]bool {
	hashes := map[uint64]bool{}
	eachLeaf(object, func(l *leaf) { hashes[l.hash()] = true })
	return hashes
}

// valueHashes returns the hashes of the values of the selected leaves of an object.
func valueHashes(object []byte, selects leafFilter) map[uint64]bool {
	hashes := map[uint64]bool{}
	eachLeaf(object, func(l *leaf) {
		if selects(l) {
			hashes[l.valueHash()] = true
		}
	})
	return hashes
}

// alterLeaves returns a copy of an object in which alter has replaced each selected leaf.
func alterLeaves(object []byte, selects leafFilter, alter func(text []byte) string) []byte {
	var altered []byte
	copied := 0
	eachLeaf(object, func(l *leaf) {
		if selects(l) {
			altered = append(altered, object[copied:l.offset]...)
			altered = append(altered, alter(l.text)...)
			copied = l.offset + len(l.text)
		}
	})
	return append(altered, object[copied:]...)
}

func nullValue([]byte) string { return "null" }

// otherValue returns another scalar of the same type. It keeps an empty array or object.
func otherValue(text []byte) string {
	switch text[0] {
	case '[', '{':
		return string(text)
	case 't':
		return "false"
	case 'f':
		return "true"
	case '"': // Both ends change, because a handler may use only one.
		return `"1` + string(text[1:len(text)-1]) + `1"`
	}
	number, _ := strconv.ParseFloat(string(text), 64) // An overflow yields an infinity.
	if number == 0 {
		return "1"
	}
	return "0"
}
