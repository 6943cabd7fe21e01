package regex

import (
	"errors"
	"io"
	"unicode/utf8"
)

const (
	stepsPerMatch     = 20 // cost of starting a match
	stepsPerCharacter = 4  // cost of reading a character, in addition to the active instructions
)

// ErrSlow is returned by [Matcher.Match] if only [Program.MatchSlowly] can find the result.
var ErrSlow = errors.New("regular expression needs more time or memory")

// Matcher holds the buffers of a match, which the next match reuses. The zero value is ready for
// use. A Matcher is not safe for concurrent use.
type Matcher struct {
	reader meteredReader
	runes  []rune
}

// MatchMemory returns an upper bound on the bytes that [Matcher.Match] needs for a text of the
// given length.
func (p *Program) MatchMemory(textBytes int) int {
	if p.backtracking != nil {
		// The buffer of runes and the stack are copied when they grow.
		return 8*min(textBytes, maxQuickScanSteps) + 3*p.backtracking.stackBytes()
	}
	// Go rounds the size of its two queues up, by a factor of at most 8 and to at most 16,384.
	return 8<<10 + 40*p.size + 320*min(p.size, 2048) + 400*min(p.width, p.size)
}

// Match reports whether text contains a match of p. If the result is unknown, it returns
// [ErrTooComplex] or [ErrSlow], which the caller must not treat as a mismatch.
func (m *Matcher) Match(p *Program, text []byte, meter Meter) (bool, error) {
	if p.backtracking != nil {
		return m.backtrack(p.backtracking, text, meter)
	}
	m.reader = meteredReader{rest: text, meter: meter, steps: stepsPerCharacter + p.width}
	if !meter(stepsPerMatch) {
		return false, ErrTooComplex
	}
	matched := p.linear.MatchReader(&m.reader)
	if m.reader.stopped {
		return false, ErrTooComplex
	}
	return matched, nil
}

// meteredReader charges for each character before Go's regexp package processes it. That package
// has no other means of pausing or stopping a match.
type meteredReader struct {
	rest    []byte
	meter   Meter
	steps   int // cost of one character
	stopped bool
}

// ReadRune implements [io.RuneReader]. It ends the text early if the meter stops the work.
func (r *meteredReader) ReadRune() (rune, int, error) {
	r.stopped = r.stopped || !r.meter(r.steps)
	if r.stopped || len(r.rest) == 0 {
		return 0, 0, io.EOF
	}
	c, size := utf8.DecodeRune(r.rest)
	r.rest = r.rest[size:]
	return c, size, nil
}
