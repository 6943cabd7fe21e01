package validation

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode/utf8"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

const (
	maxInstructions = 1_000     // maximum total number of instructions in a schema's compiled regular expressions
	maxGroups       = 100       // maximum number of capturing groups; each matcher thread allocates 16 bytes per group
	maxPatternSteps = 5_000_000 // maximum work for parsing one regular expression, which cannot be interrupted
)

var errPatternTooCostly = errors.New("regular expression is too long or too complex")

// pattern is a compiled regular expression with the size of its program.
type pattern struct {
	*regexp.Regexp
	instructions int
}

// noOnePass is a prefix that keeps the regexp package from building a one-pass matcher, which can
// copy a character class for every instruction. It does not change which strings match.
const noOnePass = "()"

// String returns the expression as it appears in the schema.
func (p *pattern) String() string { return p.Regexp.String()[len(noOnePass):] }

// parseSteps estimates the work of parsing a regular expression. Two constructs cost far more than
// their length suggests: a Unicode class copies a table, and a case-insensitive range is folded
// one character at a time.
func parseSteps(text string) int {
	steps := 100*len(text) + 20_000*(strings.Count(text, `\p`)+strings.Count(text, `\P`))
	foldsCase := false
	for rest, ok := text, true; ok && !foldsCase; {
		if _, rest, ok = strings.Cut(rest, "(?"); ok {
			foldsCase = strings.HasPrefix(strings.TrimLeft(rest, "msU"), "i")
		}
	}
	for i := 0; foldsCase && i+1 < len(text); i++ {
		switch {
		case text[i] != '-':
		case text[i+1] >= utf8.RuneSelf || strings.HasPrefix(text[i+1:], `\x{`):
			steps += 500_000
		default:
			steps += 2_000
		}
	}
	return steps
}

// retainedByParser estimates the bytes that a compiled expression keeps from parsing, because a
// character class keeps the capacity that it needed before its ranges were merged.
func retainedByParser(text string) int { return parseSteps(text) / 2 }

// parsePattern parses a regular expression, after counting the estimated work against the session's
// limit.
func (s *Session) parsePattern(text string) (*syntax.Regexp, error) {
	steps := parseSteps(text)
	if steps > maxPatternSteps || !s.charge(steps) {
		return nil, errPatternTooCostly
	}
	return syntax.Parse(text, syntax.Perl)
}

// minInstructions estimates the smallest size of an expression's program, without expanding
// counted repetitions. Counts saturate above maxInstructions, because nesting could overflow them.
func minInstructions(re *syntax.Regexp) int {
	n := 0
	for _, sub := range re.Sub {
		n = min(n+minInstructions(sub), maxInstructions+1)
	}
	switch {
	case re.Op == syntax.OpLiteral:
		return len(re.Rune)
	case re.Op == syntax.OpRepeat && re.Max < 0:
		return n*max(re.Min, 1) + 1
	case re.Op == syntax.OpRepeat:
		return n*max(re.Max, 1) + re.Max - re.Min
	case re.Op == syntax.OpCapture, re.Op == syntax.OpStar, re.Op == syntax.OpPlus, re.Op == syntax.OpQuest, len(re.Sub) == 0:
		return n + 1
	}
	return n
}

// patternCompiler compiles the regular expressions of one schema.
type patternCompiler struct {
	session      *Session
	instructions int
	memory       int // estimated bytes that the compiled expressions retain
}

// compile implements [jsonschema.RegexpEngine].
func (p *patternCompiler) compile(text string) (jsonschema.Regexp, error) {
	tooLong := fmt.Errorf("regular expressions in schema are too complex (maximum %d compiled instructions)", maxInstructions)
	if p.instructions > maxInstructions {
		return nil, tooLong
	}
	parsed, err := p.session.parsePattern(text)
	if err != nil {
		return nil, err
	}
	if n := minInstructions(parsed); n > maxInstructions {
		p.instructions += n
		return nil, tooLong
	}
	if parsed.MaxCap() > maxGroups {
		return nil, fmt.Errorf("regular expression must have at most %d capturing groups; use (?:...) instead", maxGroups)
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err != nil {
		return nil, err
	}
	if p.instructions += len(program.Inst); p.instructions > maxInstructions {
		return nil, tooLong
	}
	p.memory += 16 * parsed.MaxCap() * len(program.Inst)
	memory := 1024
	for i := range program.Inst {
		memory += 128 + 8*len(program.Inst[i].Rune)
	}
	if p.memory += memory + retainedByParser(text); !p.session.charge(parseSteps(text) + memory) {
		return nil, errPatternTooCostly
	}
	re, err := regexp.Compile(noOnePass + text)
	return &pattern{re, len(program.Inst)}, err
}
