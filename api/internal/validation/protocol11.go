package validation

import (
	"regexp/syntax"

	"github.com/trellisdb/trellis/api/internal/validation/regex"
	"github.com/trellisdb/trellis/storage/fault"
)

// oldMaxInstructions is the limit of release 0.2 on the total size of a schema's patterns.
const oldMaxInstructions = 1_000

// UseProtocol registers a function that returns the cluster's protocol version. It must be called
// before the first schema is parsed. By default, the validator assumes the newest version.
func (v *Validator) UseProtocol(protocol func() uint32) { v.protocol = protocol }

// checkProtocol returns a NotImplemented error if the cluster may have nodes that cannot compile a
// schema, because they would reject every write to its collection.
func (v *Validator) checkProtocol(c *compiled) error {
	if (c.recursive || c.hasNewSyntax) && v.protocol != nil && v.protocol() < 12 {
		return fault.New(fault.NotImplemented, "schema can use recursion, repeated IDs, more than %d parts, large patterns or patterns outside Go's syntax only after all nodes are upgraded", maxParts)
	}
	return nil
}

// oldPatterns applies the limits of release 0.2 to the patterns of one schema.
type oldPatterns struct{ instructions, steps int }

// accepts adds a pattern, and reports whether release 0.2 would compile it.
func (o *oldPatterns) accepts(s *Session, text string) bool {
	steps := regex.GoParseSteps(text)
	if o.steps += 2 * steps; steps > regex.MaxParseSteps || o.steps > maxCompileSteps || !s.charge(steps) {
		return false
	}
	parsed, err := syntax.Parse(text, syntax.Perl)
	if err != nil || minInstructions(parsed) > oldMaxInstructions {
		return false
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err != nil {
		return false
	}
	o.instructions += len(program.Inst)
	return o.instructions <= oldMaxInstructions
}

// minInstructions estimates the smallest size of an expression's program, without expanding
// counted repetitions. Counts saturate above the limit, because nesting could overflow them.
func minInstructions(re *syntax.Regexp) int {
	n := 0
	for _, sub := range re.Sub {
		n = min(n+minInstructions(sub), oldMaxInstructions+1)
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
