package validation

import (
	"fmt"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/trellisdb/trellis/api/internal/ext/validation/regex"
)

// maxInstructions is the maximum total size of a schema's distinct regular expressions.
const maxInstructions = 250_000

// A match may take time in proportion to the lengths of its text and its expression. Further work,
// which only backtracking and large counted repetitions need, has one limit for all strings of a
// write. The limits count steps, so the result does not depend on the load of the node.
const (
	minPatternStepsPerByte = 16
	maxPatternStepsPerByte = 200
	maxExcessSteps         = 2_000_000
)

var errPatternTooCostly = fmt.Errorf("%w; shorten the strings that must match a pattern, write fewer at a time, or simplify the pattern", errTooCostly)

// pattern is a compiled regular expression.
type pattern struct {
	*regex.Program
	text string
}

// String implements [jsonschema.Regexp].
func (p *pattern) String() string { return p.text }

// MatchString implements [jsonschema.Regexp]. Only the library's evaluator calls it, which never
// runs a declared schema.
func (p *pattern) MatchString(string) bool { panic("validation: pattern matched without a work limit") }

// patternCompiler compiles the regular expressions of one schema.
type patternCompiler struct {
	session      *Session
	patterns     map[string]*pattern
	instructions int
	memory       int // estimated bytes that the compiled expressions retain
}

// compile implements [jsonschema.RegexpEngine].
func (p *patternCompiler) compile(text string) (jsonschema.Regexp, error) {
	if known := p.patterns[text]; known != nil {
		return known, nil
	}
	parsed, err := regex.Parse(text, p.session.charge)
	if err != nil {
		return nil, err
	}
	program, err := parsed.Compile(maxInstructions-p.instructions, p.session.charge)
	if err != nil {
		return nil, err
	}
	p.instructions += program.Size()
	p.memory += program.Retained()
	p.patterns[text] = &pattern{program, text}
	return p.patterns[text], nil
}

// largest returns the patterns that need the most memory to match a short and a long string.
func (p *patternCompiler) largest() (found [2]*pattern) {
	for _, candidate := range p.patterns {
		if found[0] == nil || candidate.MatchMemory(0) > found[0].MatchMemory(0) {
			found[0] = candidate
		}
		if found[1] == nil || candidate.MatchMemory(1<<20) > found[1].MatchMemory(1<<20) {
			found[1] = candidate
		}
	}
	return found
}

// matchPattern reports whether a regular expression matches text. If the result is unknown, it
// stops the session, so that a keyword such as "not" cannot turn that into success.
func (e *evaluator) matchPattern(re jsonschema.Regexp, text []byte) bool {
	if e.stopped != nil {
		return false
	}
	p := re.(*pattern)
	// The matcher allocates memory for each instruction of the program.
	e.matchSteps = p.Size()/4 + 4*len(p.text) + (len(text)+1)*min(minPatternStepsPerByte+len(p.text), maxPatternStepsPerByte)
	matched, err := e.matcher.Match(p.Program, text, e.matchMeter)
	e.excessSteps = min(maxExcessSteps, e.excessSteps+max(0, -e.matchSteps))
	if err != nil {
		return e.halt(errPatternTooCostly)
	}
	return matched
}

// chargeMatch is the [regex.StepMeter] of a match.
func (e *evaluator) chargeMatch(steps int) bool {
	e.matchSteps -= steps
	return e.charge(steps) && e.excessSteps-e.matchSteps <= maxExcessSteps
}
