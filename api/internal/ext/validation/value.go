package validation

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"math"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// value is a JSON value in a canonical binary encoding: two values are equal in the sense of JSON
// Schema if and only if their bytes are equal. It needs far less memory than a tree of maps.
//
//	null, true, false   tag
//	number              tag, float64, int16 (see [entity.Number])
//	string              tag, uint32 size, unescaped bytes
//	array               tag, uint32 size, uint32 count, elements
//	object              tag, uint32 size, uint32 count, names and values, sorted by name
type value []byte

const (
	tagNull byte = iota
	tagTrue
	tagFalse
	tagNumber
	tagString
	tagArray
	tagObject
)

// maxEntityDepth is the maximum nesting depth of an entity, which bounds recursion. Request bodies
// already have a lower limit, but imported files do not.
const maxEntityDepth = 1_000

// split returns the first value in a sequence of encoded values, and the rest of the sequence.
func split(b []byte) (first value, rest []byte) {
	n := 1
	switch b[0] {
	case tagNumber:
		n = 11
	case tagString, tagArray, tagObject:
		n = 5 + int(binary.LittleEndian.Uint32(b[1:]))
	}
	return b[:n], b[n:]
}

// splitMember returns the name and value of an object's first encoded member, and the remaining
// members.
func splitMember(b []byte) (name, v value, rest []byte) {
	name, rest = split(b)
	v, rest = split(rest)
	return name, v, rest
}

func (v value) number() entity.Number {
	rest := int16(binary.LittleEndian.Uint16(v[9:])) // #nosec G115 -- the bits are those of an int16
	return entity.Number{Float: math.Float64frombits(binary.LittleEndian.Uint64(v[1:])), Rest: rest}
}

func (v value) text() []byte     { return v[5:] }
func (v value) count() int       { return int(binary.LittleEndian.Uint32(v[5:])) }
func (v value) children() []byte { return v[9:] }

func (v value) typeName() string {
	return [...]string{"null", "boolean", "boolean", "number", "string", "array", "object"}[v[0]]
}

// extent holds upper bounds on the size and complexity of a JSON document. It is computed without
// parsing the document.
type extent struct{ bytes, values, members, depth int }

func extentOf(text []byte) extent {
	count := func(c string) int { return bytes.Count(text, []byte(c)) }
	containers := count("[") + count("{")
	return extent{
		bytes:   len(text),
		values:  1 + min(count(",")+containers, len(text)/2),
		members: min(count(":"), len(text)/5),
		depth:   min(containers, maxEntityDepth),
	}
}

// encodedSize returns an upper bound on the size of the document when encoded as a [value].
func (x extent) encodedSize() int { return x.bytes + 9*x.values + 5*x.members }

// memory returns an upper bound on the bytes that an [encoder] needs for the document, including
// the result, unescaped strings, the members being sorted, and the stack.
func (x extent) memory() int { return x.encodedSize() + 2*x.bytes + 56*x.members + 1024*x.depth }

// encoder converts JSON text that is known to be well-formed to a [value].
type encoder struct {
	session  *Session
	out      []byte
	members  []member // members of the objects being encoded, outermost first
	problem  string   // reason the input cannot be encoded
	withFile bool     // whether to include an entity's file metadata, because the schema names it
}

type member struct {
	name, text []byte
	position   int
}

func newEncoder(s *Session, x extent) encoder {
	return encoder{session: s, out: make([]byte, 0, x.encodedSize()), members: make([]member, 0, x.members)}
}

// encode appends the encoding of a JSON value. It returns false if the input cannot be encoded (see
// e.problem) or the session has stopped. At depth 0 the input is an entity, and encode omits its
// server-managed file metadata unless e.withFile is set.
func (e *encoder) encode(text []byte, depth int) bool {
	if !e.session.charge(stepsPerVisit + len(text)/bytesPerScanStep) {
		return false
	}
	if len(text) == 0 || depth > maxEntityDepth {
		e.problem = "entity is malformed or nested too deeply for schema validation"
		return false
	}
	switch text[0] {
	case 'n':
		e.out = append(e.out, tagNull)
	case 't':
		e.out = append(e.out, tagTrue)
	case 'f':
		e.out = append(e.out, tagFalse)
	case '"':
		e.appendString(e.unquote(text))
	case '[':
		start, n := e.open(tagArray), 0
		for element := range jsontext.Elements(text) {
			n++
			if !e.encode(element, depth+1) {
				return false
			}
		}
		e.close(start, n)
	case '{':
		return e.encodeObject(text, depth)
	default:
		return e.encodeNumber(text)
	}
	return true
}

func (e *encoder) encodeNumber(text []byte) bool {
	// ParseFloat falls back to slow decimal arithmetic for some long or extreme numbers.
	exponent := bytes.IndexAny(text, "eE")
	isSlow := len(text) > 30 || (exponent >= 0 && len(text)-exponent > 4)
	if isSlow && !e.session.charge(stepsPerBigNumber) {
		return false
	}
	f, err := strconv.ParseFloat(string(text), 64)
	if err != nil {
		e.problem = "entity contains a number that is too large for schema validation"
		return false
	}
	n := entity.Number{Float: f}
	if f == 0 {
		n.Float = 0 // Normalize -0 to 0.
	} else if isLargeInteger(f) {
		n, _ = entity.ParseNumber(string(text))
	}
	e.out = binary.LittleEndian.AppendUint64(append(e.out, tagNumber), math.Float64bits(n.Float))
	e.out = binary.LittleEndian.AppendUint16(e.out, uint16(n.Rest)) // #nosec G115 -- only the bits matter
	return true
}

// isLargeInteger reports whether f can be the result of rounding an int64.
func isLargeInteger(f float64) bool { return math.Abs(f) >= 1<<53 && math.Abs(f) <= 1<<63 }

func (e *encoder) encodeObject(text []byte, depth int) bool {
	outer := len(e.members)
	for m := range jsontext.Members(text) {
		if !e.session.charge(stepsPerVisit) {
			return false
		}
		if name := e.unquote(m.Key); depth > 0 || e.withFile || string(name) != command.FileMetadata {
			e.members = append(e.members, member{name, m.Value, len(e.members)})
		}
	}
	members := e.members[outer:]
	slices.SortFunc(members, func(a, b member) int {
		if !e.session.charge(3 + min(len(a.name), len(b.name))/bytesPerCopyStep) {
			return 0
		}
		return cmp.Or(bytes.Compare(a.name, b.name), a.position-b.position)
	})
	start, n := e.open(tagObject), 0
	for i, m := range members {
		if i+1 < len(members) && bytes.Equal(m.name, members[i+1].name) {
			continue // If a name is duplicated, the last member wins, as in encoding/json.
		}
		e.appendString(m.name)
		n++
		if !e.encode(m.text, depth+1) {
			return false
		}
	}
	e.close(start, n)
	e.members = e.members[:outer]
	return true
}

// unquote returns the contents of a JSON string. If the session stops, the result is meaningless.
func (e *encoder) unquote(quoted []byte) []byte {
	var s string
	if len(quoted) < 2 {
		return nil
	}
	if bytes.IndexByte(quoted, '\\') < 0 || !e.session.charge(50+len(quoted)) || json.Unmarshal(quoted, &s) != nil {
		return quoted[1 : len(quoted)-1]
	}
	return []byte(s)
}

func (e *encoder) appendString(s []byte) {
	e.out = append(binary.LittleEndian.AppendUint32(append(e.out, tagString), uint32(len(s))), s...)
}

// open appends a placeholder header for an array or object. The close method later fills in its
// size and count.
func (e *encoder) open(tag byte) (start int) {
	e.out = append(e.out, tag, 0, 0, 0, 0, 0, 0, 0, 0)
	return len(e.out) - 9
}

func (e *encoder) close(start, count int) {
	binary.LittleEndian.PutUint32(e.out[start+1:], uint32(len(e.out)-start-5))
	binary.LittleEndian.PutUint32(e.out[start+5:], uint32(count))
}
