package validation

import (
	"bytes"
	"hash/maphash"
	"strconv"

	"github.com/trellisdb/trellis/internal/jsontext"
)

// EqualInJavaScript reports whether JavaScript parses two valid JSON values to equal values, apart
// from the order of object members.
//
// A decoded tree can be 70 times as large as its text, so the function compares 64-bit hashes. Each
// call has a random seed, which keeps a client from preparing a collision.
func EqualInJavaScript(a, b []byte) bool {
	seed := maphash.MakeSeed()
	x := valueHasher{seed, a}
	y := valueHasher{seed, b}
	return bytes.Equal(a, b) || x.next() == y.next()
}

// valueHasher hashes JSON values in one pass.
type valueHasher struct {
	seed maphash.Seed
	rest []byte
}

// more skips separators and reports whether a value follows. It consumes a closing bracket.
func (h *valueHasher) more() bool {
	h.rest = bytes.TrimLeft(h.rest, ",: \t\r\n")
	if len(h.rest) == 0 {
		return false
	}
	if h.rest[0] == ']' || h.rest[0] == '}' {
		h.rest = h.rest[1:]
		return false
	}
	return true
}

// next consumes a value and returns its hash.
func (h *valueHasher) next() (sum uint64) {
	if !h.more() {
		return 0
	}
	kind := h.rest[0]
	switch kind {
	case '[':
		for h.rest = h.rest[1:]; h.more(); {
			sum = h.pair(sum, h.next())
		}
	case '{':
		members := map[uint64]uint64{} // The last member with a name wins.
		for h.rest = h.rest[1:]; h.more(); {
			name := h.next()
			members[name] = h.next()
		}
		for name, value := range members {
			sum += h.pair(name, value)
		}
	case '"':
		sum = maphash.String(h.seed, jsontext.Unquote(h.scalar()))
	case 't', 'f', 'n':
		h.scalar()
	default:
		number, _ := strconv.ParseFloat(string(h.scalar()), 64) // An overflow results in infinity.
		kind, sum = '0', maphash.Comparable(h.seed, number)
	}
	return h.pair(uint64(kind), sum)
}

// scalar consumes a string, number or literal and returns its text.
func (h *valueHasher) scalar() (text []byte) {
	size := jsontext.ValueEnd(h.rest)
	if size <= 0 {
		size = len(h.rest)
	}
	text, h.rest = h.rest[:size], h.rest[size:]
	return text
}

func (h *valueHasher) pair(a, b uint64) uint64 { return maphash.Comparable(h.seed, [2]uint64{a, b}) }

// PatchedMembers returns the members of stored that a patch names, by case-folded name. Its memory
// does not depend on the number of stored properties.
func PatchedMembers(stored, patch []byte) map[string]jsontext.Member {
	members := map[string]jsontext.Member{}
	for m := range jsontext.Members(patch) {
		members[m.Folded()] = jsontext.Member{}
	}
	for m := range jsontext.Members(stored) {
		name := m.Folded()
		if _, named := members[name]; named {
			members[name] = m
		}
	}
	return members
}
