package validation

import (
	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/trellisdb/trellis/api/internal/ext/validation/regex"
)

// maxInstructions is the maximum total size of a schema's distinct regular expressions.
const maxInstructions = 250_000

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
	matched, err := e.matcher.Match(re.(*pattern).Program, text, e.meter)
	if err != nil {
		return e.halt(errTooCostly)
	}
	return matched
}
