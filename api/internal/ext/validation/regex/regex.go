// Package regex matches ECMAScript regular expressions within a budget of work and memory.
//
// Expressions have the meaning that they have with the flag u, as JSON Schema specifies. Escaped
// punctuation and unmatched braces are literals, as they are without that flag. An expression that
// is valid only in Go's syntax has Go's meaning, because stored schemas may use that syntax.
//
// The package parses an expression and translates it for one of two libraries. Go's regexp package
// matches in linear time, and is used if it can express the same meaning. Otherwise, regexp2
// matches by backtracking, with a timeout and a stack limit. Results can therefore depend on time,
// so the state machine must never use this package.
//
// For its timeouts, regexp2 starts one goroutine per process, which exits about a second after the
// last match. No server may stop it, because that would disable the timeouts of other servers in
// the process. A test must not run a backtracking match in a [testing/synctest] bubble, which would
// capture that goroutine.
//
// See docs/decisions/0152-meter-patterns-and-recursive-schemas.md.
package regex

import (
	"errors"
	"regexp"
	"regexp/syntax"
)

// Meter accounts for steps of work of roughly 10 ns each. It may block, and it returns false if
// the work must stop.
type Meter func(steps int) bool

// MaxParseSteps is the maximum work for parsing one expression, which cannot be interrupted.
const MaxParseSteps = 5_000_000

// stepsPerCompile is the cost of compiling the shortest expression.
const stepsPerCompile = 500

// ErrTooComplex is returned if a [Meter] stops the work, or if a limit is exceeded.
var ErrTooComplex = errors.New("regular expression is too long or too complex; replace large counted repetitions with minLength and maxLength")

// Syntax is a parsed expression.
type Syntax struct {
	root              *node
	hasReferences     bool
	needsBacktracking bool // whether Go's regexp package lacks one of the assertions or references
	isGo              bool // whether the expression is in Go's syntax
	// prefersGo is set for a class such as [^][], which contains brackets in Go, and is valid but
	// hardly useful in ECMAScript.
	prefersGo bool
}

// Parse parses an expression. It returns [ErrTooComplex] if the validity of text is unknown.
func Parse(text string, meter Meter) (*Syntax, error) {
	if steps := 100 * len(text); steps > MaxParseSteps || !meter(steps) {
		return nil, ErrTooComplex
	}
	parsed, err := parseECMAScript(text)
	if err == nil && !parsed.prefersGo {
		return parsed, nil
	}
	if steps := goParseSteps(text); steps > MaxParseSteps || !meter(steps) {
		return nil, ErrTooComplex
	}
	if re, goErr := syntax.Parse(text, syntax.Perl); goErr == nil {
		return &Syntax{root: fromGo(re), isGo: true}, nil
	}
	return parsed, err
}

// Program is a compiled expression. It is safe for concurrent use.
type Program struct {
	// Exactly one of these is set.
	linear       *regexp.Regexp
	backtracking *backtracker

	size     int
	width    int // maximum steps of linear for one character
	retained int
}

// Size returns the number of instructions, with all counted repetitions expanded.
func (p *Program) Size() int { return p.size }

// Retained returns an upper bound on the memory of the program, in bytes.
func (p *Program) Retained() int { return p.retained }

// Compile returns a program of at most maxSize instructions, or [ErrTooComplex]. The libraries'
// compilers cannot be interrupted, so Compile charges for their work in advance.
func (s *Syntax) Compile(maxSize int, meter Meter) (*Program, error) {
	size, width, ok := measure(s.root, maxSize, meter)
	if !ok {
		return nil, ErrTooComplex
	}
	p := &Program{size: size, width: width}
	if t := translateForGo(s); t != nil {
		if !meter(stepsPerCompile + 5*t.Len() + 50*t.nodes + 60*size + t.tableSteps) {
			return nil, ErrTooComplex
		}
		// Compilation fails if nested counts multiply to more than 1,000.
		if re, err := regexp.Compile(t.String()); err == nil {
			p.linear = re
			p.retained = 1024 + 8*t.Len() + 128*t.nodes + 96*size + t.tableBytes
			return p, nil
		}
	}
	if s.isGo {
		return nil, ErrTooComplex
	}
	t := translateForBacktracking(s)
	b, err := newBacktracker(t, meter)
	if err != nil {
		return nil, err
	}
	p.backtracking = b
	p.retained = 4096 + 32*t.Len() + 256*t.nodes + t.tableBytes + b.stackBytes()
	return p, nil
}
