package regex

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf16"
)

const (
	maxGoCount    = 1000    // maximum bound of a repetition in Go's syntax
	lastCased     = 0x1e943 // last character that has another case
	stepsPerTable = 20_000  // cost of copying the table of a Unicode property
	bytesPerTable = 16 << 10
)

// barrier is an assertion that always holds. It keeps regexp2 from optimizing the end of a
// lookaround, after which the stack limit would not bound the captures of a final loop.
const barrier = `(?:\b|\B)`

// translation is an expression in the syntax of one of the libraries, with the quantities that
// determine its cost. It spells out all classes and modifiers, on which the libraries disagree.
type translation struct {
	strings.Builder
	forGo       bool
	captures    bool // whether groups capture; Go would allocate every group for every instruction
	unsupported bool // whether Go cannot express a node

	nodes, spans           int
	tableSteps, tableBytes int // cost of Unicode properties, case folding and lists of groups
	classSteps             int // cost of the most expensive class for one character

	// When regexp2 leaves a lookaround, it shrinks its stack but keeps the captures. These fields
	// determine how many captures it can keep for each slot of its stack.
	lookaroundGroups int // number of groups within lookarounds
	loopLevels       int // maximum of scope.loopLevels for a group
}

// scope describes the ancestors of a node.
type scope struct {
	repetitions  int
	inLookaround bool
	inLoop       bool // whether there is a repetition within the innermost lookaround, if any
	loopLevels   int  // number of enclosing repetitions that are separated by lookarounds
}

// translateForGo returns nil if Go's regexp package cannot express s, or would take too long to
// parse it.
func translateForGo(s *Syntax) *translation {
	if s.needsBacktracking {
		return nil
	}
	t := &translation{forGo: true}
	// A leading group disables the one-pass matcher, whose tables can have quadratic size.
	t.WriteString("()")
	t.write(s.root, scope{})
	if t.unsupported || t.tableSteps > MaxParseSteps {
		return nil
	}
	return t
}

func translateForBacktracking(s *Syntax) *translation {
	t := &translation{captures: s.hasReferences}
	// The expression is compiled from right to left, which disables an optimization that takes
	// exponential time, and the lookahead restores the direction. The lookahead also searches for
	// the start of a match, because regexp2 does not check its timeout during its own search.
	t.WriteString(`^(?=[\s\S]*?`)
	t.write(s.root, scope{})
	t.WriteString(barrier + ")")
	return t
}

func (t *translation) write(n *node, s scope) {
	t.nodes++
	switch n.op {
	case opClass:
		t.writeClass(n.class)
	case opAssertion, opBackreference:
		t.WriteString(n.text)
	case opRepeat:
		t.writeRepeat(n, s)
	case opSequence:
		for _, child := range n.children {
			t.write(child, s)
		}
	case opAlternatives:
		separator := "(?:"
		for _, child := range n.children {
			t.WriteString(separator)
			t.write(child, s)
			separator = "|"
		}
		t.WriteByte(')')
	case opCapture:
		t.writeCapture(n, s)
	case opLookaround:
		s.inLookaround, s.inLoop = true, false
		t.WriteString(n.text)
		t.WriteString(barrier) // A lookbehind ends on the left.
		t.write(n.children[0], s)
		t.WriteString(barrier)
		t.WriteByte(')')
	}
}

func (t *translation) writeCapture(n *node, s scope) {
	if !t.captures {
		t.write(n.children[0], s)
		return
	}
	// Each enclosing repetition collects and resets the group.
	t.tableSteps += 5 * s.repetitions * s.repetitions
	t.tableBytes += 64 * s.repetitions
	t.loopLevels = max(t.loopLevels, s.loopLevels)
	if s.inLookaround {
		t.lookaroundGroups++
	}
	t.WriteByte('(')
	t.write(n.children[0], s)
	t.WriteByte(')')
}

func (t *translation) writeRepeat(n *node, s scope) {
	s.repetitions++
	if !s.inLoop && n.max != 1 {
		s.inLoop = true
		s.loopLevels++
	}
	t.unsupported = t.unsupported || max(n.min, n.max) > maxGoCount
	t.WriteString("(?:")
	t.write(n.children[0], s)
	switch {
	case n.max != unbounded:
		fmt.Fprintf(t, "){%d,%d}", n.min, n.max)
	case n.min == 0:
		t.WriteString(")*")
	default:
		fmt.Fprintf(t, "){%d,}", n.min)
	}
	if n.lazy {
		t.WriteByte('?')
	}
}

func (t *translation) writeClass(c *class) {
	t.classSteps = max(t.classSteps, c.steps())
	if c.ignoreCase {
		t.WriteString("(?i:")
		defer t.WriteByte(')')
	}
	spans, negated := c.spans, c.negated
	if len(spans)+len(c.properties) == 0 { // Go has no syntax for an empty class.
		spans, negated = []span{{0, unicode.MaxRune}}, !negated
	}
	if len(spans) == 1 && spans[0].low == spans[0].high && len(c.properties) == 0 && !negated {
		t.writeRune(spans[0].low)
		return
	}
	t.WriteByte('[')
	if negated {
		t.WriteByte('^')
	}
	for _, s := range spans {
		t.writeSpan(s, c.ignoreCase)
	}
	for _, escape := range c.properties {
		if t.forGo {
			// Go folds the case of \P{Lu} before it takes the complement, and ECMAScript afterward.
			escape = goProperty(escape)
			t.unsupported = t.unsupported || escape == "" || c.ignoreCase
			t.tableSteps += stepsPerTable
			t.tableBytes += bytesPerTable
		} else {
			t.spans += 16 // regexp2 copies tables of up to 32 ranges, and shares larger ones.
		}
		t.WriteString(escape)
	}
	t.WriteByte(']')
}

func (t *translation) writeSpan(s span, ignoreCase bool) {
	t.spans++
	t.writeRune(s.low)
	if s.high > s.low {
		t.WriteByte('-')
		t.writeRune(s.high)
	}
	if !ignoreCase {
		return
	}
	// Go folds every character, and regexp2 only the few thousand that have another case.
	folded := max(0, int(min(s.high, lastCased)-s.low)+1)
	if !t.forGo {
		folded = min(folded, 3000)
	}
	t.tableSteps += 10 * folded
	t.tableBytes += 32 * min(folded, 3000)
}

func (t *translation) writeRune(r rune) {
	switch {
	case r <= unicode.MaxASCII && !unicode.IsLetter(r) && !unicode.IsDigit(r):
		fmt.Fprintf(t, `\x%02x`, r)
	case !utf16.IsSurrogate(r):
		t.WriteRune(r)
	case t.forGo:
		fmt.Fprintf(t, `\x{%x}`, r)
	default:
		fmt.Fprintf(t, `\u{%x}`, r)
	}
}
