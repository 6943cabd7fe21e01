package ql

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// Pattern is a string that may contain wildcards. "*" matches any sequence of characters, including
// the empty sequence. "?" matches exactly one character, but is a wildcard only if the pattern also
// contains "*".
type Pattern struct {
	head, tail string   // parts before the first "*" and after the last "*"
	middle     []string // non-empty parts between consecutive "*" wildcards
	literal    bool     // whether the pattern has no wildcards, in which case head is the entire string
}

// HasWildcard reports whether text contains "*" and is therefore a wildcard pattern.
func HasWildcard(text string) bool { return strings.IndexByte(text, '*') >= 0 }

// NewPattern compiles a case-folded string into a pattern.
func NewPattern(text string) Pattern {
	head, rest, found := strings.Cut(text, "*")
	if !found {
		return Pattern{head: text, literal: true}
	}
	p := Pattern{head: head}
	for {
		part, after, found := strings.Cut(rest, "*")
		if !found {
			p.tail = part
			return p
		}
		if part != "" {
			p.middle = append(p.middle, part)
		}
		rest = after
	}
}

// Prefix returns the literal text before the first wildcard. Every match starts with this prefix.
func (p Pattern) Prefix() string {
	if p.literal {
		return p.head
	}
	prefix, _, _ := strings.Cut(p.head, "?")
	return prefix
}

// A Pacer can interrupt a long match.
type Pacer interface {
	// Pace is called periodically during a match with the amount of work done, in steps. One step
	// is comparable to scanning 64 bytes. If Pace returns false, the match stops.
	Pace(steps int) bool
}

// Match reports whether the pattern matches all of s, which must be case-folded.
func (p Pattern) Match(s string) bool { return p.MatchPaced(s, nil) }

// MatchPaced is like [Pattern.Match], but reports its work to pacer, which may be nil. It returns
// false if the pacer stops the match.
//
// The parts between the "*" wildcards are matched from left to right, each at its leftmost
// occurrence. No backtracking is needed, because that choice leaves the most text for the remaining
// parts.
func (p Pattern) MatchPaced(s string, pacer Pacer) bool {
	if p.literal {
		return s == p.head
	}
	n := matchHead(p.head, s)
	if n < 0 {
		return false
	}
	s = s[n:]
	n = matchTail(p.tail, s)
	if n < 0 {
		return false
	}
	s = s[:len(s)-n]
	for _, part := range p.middle {
		n = find(part, s, pacer)
		if n < 0 {
			return false
		}
		s = s[n:]
	}
	return true
}

// find returns the end of the first match of part in s. It returns -1 if there is no match or if
// pacer stops the search.
func find(part, s string, pacer Pacer) int {
	if strings.IndexByte(part, '?') < 0 {
		const window = 64 << 10
		for from := 0; from < len(s); from += window {
			text := s[from:min(len(s), from+window+len(part)-1)]
			if i := strings.Index(text, part); i >= 0 {
				return from + i + len(part)
			}
			if pacer != nil && !pacer.Pace(len(text)/64) {
				break
			}
		}
		return -1
	}
	if len(part) > len(s) {
		return -1
	}
	if len(part) > 8 && len(s) > 128 {
		return findParallel(part, s, pacer)
	}
	const stepCompares = 32
	compares := 0 // upper bound on the number of bytes compared since the last call to pacer.Pace
	for i := range s {
		if n := matchHead(part, s[i:]); n >= 0 {
			return i + n
		}
		compares += len(part)
		if compares >= 8*stepCompares && pacer != nil {
			if !pacer.Pace(compares / stepCompares) {
				break
			}
			compares = 0
		}
	}
	return -1
}

// findParallel implements find with the bit-parallel Shift-And algorithm, which advances all
// partial matches simultaneously. For each character of s, it updates one uint64 per 64 characters
// of the pattern. Testing each start position separately would take minutes for a long pattern and
// a large entity.
func findParallel(part, s string, pacer Pacer) int {
	runes := []rune(part)
	words := (len(runes) + 63) / 64
	// Build a bit mask for each character of the pattern. Bit i is set if the character matches
	// runes[i].
	wild := make([]uint64, words)
	for i, r := range runes {
		if r == '?' {
			wild[i/64] |= 1 << (i % 64)
		}
	}
	masks := map[rune][]uint64{}
	for i, r := range runes {
		if masks[r] == nil {
			masks[r] = slices.Clone(wild)
		}
		masks[r][i/64] |= 1 << (i % 64)
	}
	// Bit i of state is set if the last i+1 characters read from s match the first i+1 characters
	// of the pattern.
	state := make([]uint64, words)
	last := uint64(1) << ((len(runes) - 1) % 64)
	const stride = 256 // number of characters to scan between calls to pacer.Pace
	if pacer != nil && !pacer.Pace(len(runes)+len(masks)*words/8) {
		return -1
	}
	for end, n := 0, 1; end < len(s); n++ {
		if n%stride == 0 && pacer != nil && !pacer.Pace(stride*(16+words)/32) {
			break
		}
		r, size := utf8.DecodeRuneInString(s[end:])
		end += size
		mask, ok := masks[r]
		if !ok {
			mask = wild
		}
		carry := uint64(1)
		for i, bits := range state {
			state[i], carry = (bits<<1|carry)&mask[i], bits>>63
		}
		if state[words-1]&last != 0 {
			return end
		}
	}
	return -1
}

// matchHead returns the length in bytes of the prefix of s that matches part, or -1 if there is no
// match.
func matchHead(part, s string) int {
	n := 0
	for i := 0; i < len(part); i++ {
		switch {
		case n == len(s):
			return -1
		case part[i] == '?':
			_, size := utf8.DecodeRuneInString(s[n:])
			n += size
		case part[i] != s[n]:
			return -1
		default:
			n++
		}
	}
	return n
}

// matchTail returns the length in bytes of the suffix of s that matches part, or -1 if there is no
// match.
func matchTail(part, s string) int {
	n := len(s)
	for i := len(part) - 1; i >= 0; i-- {
		switch {
		case n == 0:
			return -1
		case part[i] == '?':
			_, size := utf8.DecodeLastRuneInString(s[:n])
			n -= size
		case part[i] != s[n-1]:
			return -1
		default:
			n--
		}
	}
	return len(s) - n
}
