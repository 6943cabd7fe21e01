// Package regex matches ECMAScript regular expressions within a budget of work and memory.
//
// Expressions have the meaning that they have with the flag u, as JSON Schema specifies. Escaped
// punctuation and unmatched braces are literals, as they are without that flag. An expression that
// is valid only in Go's syntax has Go's meaning, because stored schemas may use that syntax.
//
// An expression without backreferences runs as a nondeterministic finite automaton (NFA), in
// linear time unless it has many lookarounds. Only expressions with backreferences backtrack. See
// docs/design/resources.md#schema-validation.
package regex

import (
	"errors"
	"regexp/syntax"
	"slices"
)

// StepMeter accounts for steps of work of roughly 10 ns each. It may block, and it returns false if
// the work must stop.
type StepMeter func(steps int) bool

// MaxParseSteps is the maximum work for parsing one expression, which cannot be interrupted.
const MaxParseSteps = 5_000_000

// ErrTooComplex is returned if a [StepMeter] stops the work, or if a size limit is exceeded.
var ErrTooComplex = errors.New("regular expression is too long or too complex; replace large counted repetitions with minLength and maxLength")

// opcode is the kind of a [node] or an [instruction].
type opcode uint8

const (
	// These occur only in syntax trees.
	opSequence opcode = iota
	opAlternatives
	opRepeat
	opCapture

	opClass         // consumes a member of the class
	opStart         // asserts that the previous character is missing or in the class
	opEnd           // asserts that the next character is missing or in the class
	opBoundary      // asserts that exactly one adjacent character is in the class
	opLookahead     // runs the program at arg
	opLookbehind    // runs the program at arg from right to left
	opBackreference // consumes the text between the positions in the slots arg and arg+1

	// These occur only in programs.
	opSplit    // continues at next, or else at arg
	opSave     // stores the position in the slot arg
	opClear    // resets the slot arg
	opProgress // asserts that the position differs from the slot arg
	opTable    // looks up the position in the results of the lookaround Program.tables[arg]
	opMatch
)

// Syntax is a parsed expression.
type Syntax struct {
	root   *node
	groups int32 // number of capturing groups, or 0 if there are no backreferences
	// prefersGo is set for a class such as [^][], which contains brackets in Go, and is valid but
	// hardly useful in ECMAScript.
	prefersGo bool
}

// Parse parses an expression. It returns [ErrTooComplex] if the validity of text is unknown.
func Parse(text string, meter StepMeter) (*Syntax, error) {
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
		return &Syntax{root: fromGo(re)}, nil
	}
	return parsed, err
}

type instruction struct {
	op        opcode
	negated   bool
	next, arg int32
	class     *class
}

// Program is a compiled expression. It is immutable.
type Program struct {
	code        []instruction
	start       int32
	slots       int32 // number of positions that a backtracking match records; 0 for an NFA
	classBytes  int
	lookarounds int
	tables      []table // inner lookarounds precede outer ones
}

// maxTables limits the memory for the results of lookarounds, which need a bit for each position.
const maxTables = 16

// table is a lookaround that is evaluated for all positions in one pass, because a run at each
// position would take quadratic time. Its code runs in the opposite direction, so it ends at the
// positions for which the lookaround matches.
type table struct {
	start    int32
	backward bool
}

// Size returns the number of instructions.
func (p *Program) Size() int { return len(p.code) }

// Retained returns an upper bound on the memory of the program, in bytes.
func (p *Program) Retained() int { return 128 + 24*cap(p.code) + 8*cap(p.tables) + p.classBytes }

// Compile returns a program of at most maxSize instructions, or [ErrTooComplex].
func (s *Syntax) Compile(maxSize int, meter StepMeter) (*Program, error) {
	c := compiler{Program: &Program{slots: 2 * s.groups}, maxSize: maxSize, meter: meter}
	c.measure(s.root)
	c.anchored = anchoredLookaheads(s.root)
	c.start = c.compile(s.root, c.emit(instruction{op: opMatch}), false)
	if !c.charge() {
		return nil, ErrTooComplex
	}
	return c.Program, nil
}

// compiler emits the instructions for each node after those of its successor.
type compiler struct {
	*Program
	maxSize    int
	meter      StepMeter
	failed     bool
	anchored   []*node // lookaheads that run only once
	tableCount int     // includes the tables that are being compiled
}

// anchoredLookaheads returns the first lookaheads that directly follow a leading "^".
func anchoredLookaheads(root *node) []*node {
	if root.op != opAlternatives || root.children[0].op != opSequence {
		return nil
	}
	terms, end := root.children[0].children, 1
	if len(terms) == 0 || terms[0].op != opStart || len(terms[0].class.spans) > 0 {
		return nil
	}
	for end < min(len(terms), maxTables) && terms[end].op == opLookahead {
		end++
	}
	return terms[1:end]
}

func (c *compiler) measure(n *node) {
	if n.class != nil {
		c.classBytes += 80 + 8*(cap(n.class.spans)+cap(n.class.properties))
	}
	for _, child := range n.children {
		c.measure(child)
		n.hasLoop = n.hasLoop || child.hasLoop || n.max == unbounded
	}
}

// charge accounts for a few instructions, and reports whether compilation may continue.
func (c *compiler) charge() bool {
	c.failed = c.failed || len(c.code) > c.maxSize || !c.meter(10)
	return !c.failed
}

func (c *compiler) emit(i instruction) int32 {
	c.code = append(c.code, i)
	return int32(len(c.code) - 1)
}

// compile emits code that matches n and continues at next. It returns the entry point.
func (c *compiler) compile(n *node, next int32, backward bool) int32 {
	if !c.charge() {
		return next
	}
	switch last := len(n.children) - 1; n.op {
	case opSequence:
		for i := range n.children {
			if !backward {
				i = last - i
			}
			next = c.compile(n.children[i], next, backward)
		}
		return next
	case opAlternatives:
		entry := c.compile(n.children[last], next, backward)
		for i := last - 1; i >= 0; i-- {
			entry = c.emit(instruction{op: opSplit, next: c.compile(n.children[i], next, backward), arg: entry})
		}
		return entry
	case opRepeat:
		return c.repeat(n, next, backward)
	case opCapture:
		if c.slots == 0 {
			return c.compile(n.children[0], next, backward)
		}
		body := c.compile(n.children[0], c.emit(instruction{op: opSave, arg: 2*n.group + 1, next: next}), backward)
		return c.emit(instruction{op: opSave, arg: 2 * n.group, next: body})
	case opLookahead, opLookbehind:
		if c.slots == 0 && n.hasLoop && c.tableCount < maxTables && !slices.Contains(c.anchored, n) {
			c.tableCount++
			t := table{backward: n.op == opLookahead}
			t.start = c.compile(n.children[0], c.emit(instruction{op: opMatch}), t.backward)
			c.tables = append(c.tables, t)
			return c.emit(instruction{op: opTable, negated: n.negated, arg: int32(len(c.tables) - 1), next: next})
		}
		c.lookarounds++
		body := c.compile(n.children[0], c.emit(instruction{op: opMatch}), n.op == opLookbehind)
		return c.emit(instruction{op: n.op, negated: n.negated, arg: body, next: next})
	}
	return c.emit(instruction{op: n.op, negated: n.negated, class: n.class, arg: 2 * n.group, next: next})
}

// repeat compiles a repetition by copying its operand.
func (c *compiler) repeat(n *node, exit int32, backward bool) int32 {
	choice := func(body int32) instruction {
		if n.lazy {
			return instruction{op: opSplit, next: exit, arg: body}
		}
		return instruction{op: opSplit, next: body, arg: exit}
	}
	entry, required := exit, n.min
	if n.max == unbounded {
		entry = c.emit(instruction{})
		body := c.iteration(n, entry, backward, true)
		// An NFA needs no copy for the first iteration, which would double at each level of nesting.
		c.code[entry] = choice(body)
		if required > 0 && c.slots == 0 {
			entry, required = body, required-1
		}
	}
	for i := n.min; i < n.max && c.charge(); i++ {
		entry = c.emit(choice(c.iteration(n, entry, backward, true)))
	}
	for ; required > 0 && c.charge(); required-- {
		entry = c.iteration(n, entry, backward, false)
	}
	return entry
}

// iteration compiles one copy of the operand of a repetition. In ECMAScript, each iteration resets
// its groups, and an optional iteration must not be empty. Only backreferences can observe that.
func (c *compiler) iteration(n *node, next int32, backward, optional bool) int32 {
	operand := n.children[0]
	if c.slots == 0 || operand.op == opClass {
		return c.compile(operand, next, backward)
	}
	if slot := c.slots; optional {
		c.slots++
		next = c.compile(operand, c.emit(instruction{op: opProgress, arg: slot, next: next}), backward)
		next = c.emit(instruction{op: opSave, arg: slot, next: next})
	} else {
		next = c.compile(operand, next, backward)
	}
	for group := n.group; group < n.endGroup && c.charge(); group++ {
		next = c.emit(instruction{op: opClear, arg: 2*group + 1, next: next})
	}
	return next
}
