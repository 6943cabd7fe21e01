package regex

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

const (
	maxNesting = 100 // maximum nesting depth of groups
	unbounded  = -1  // upper bound of a repetition such as a*
)

// node is a part of a syntax tree.
type node struct {
	op       opcode
	negated  bool // for lookarounds and word boundaries
	lazy     bool
	hasLoop  bool // whether it contains an unbounded repetition; set by the compiler
	class    *class
	children []*node
	min, max int32 // bounds of a repetition
	// The capturing groups within a repetition are numbered from group up to, but excluding,
	// endGroup. For a capture or a backreference, group is its number.
	group, endGroup int32
}

// flags holds the modifiers that a group such as (?i:a) sets.
type flags struct{ ignoreCase, multiline, dotAll bool }

// parser parses the syntax of ECMAScript. After an error, it behaves as if the input had ended.
type parser struct {
	flags
	rest          string
	err           error
	depth         int
	groups        int32
	names         map[string][]int32 // group numbers by name and by decimal number
	references    []reference
	hasEmptyClass bool
	prefersGo     bool
}

// reference is a backreference whose group may not have been parsed yet.
type reference struct {
	*node
	name string
}

func parseECMAScript(text string) (*Syntax, error) {
	p := parser{rest: text, names: map[string][]int32{}}
	root := p.alternatives()
	if p.rest != "" {
		p.fail("unmatched )")
	}
	expanded := 0
	for _, r := range p.references {
		groups := p.names[r.name]
		if len(groups) == 0 {
			p.fail("backreference to missing group %.40q", r.name)
		}
		expanded += len(groups)
		if expanded > len(text) {
			return nil, ErrTooComplex
		}
		// Groups in different alternatives may share a name. Those that did not match are empty.
		for _, group := range groups {
			r.children = append(r.children, &node{op: opBackreference, group: group, class: r.class})
		}
	}
	if len(p.references) == 0 {
		p.groups = 0
	}
	if p.err != nil {
		return nil, p.err
	}
	return &Syntax{root: root, groups: p.groups, prefersGo: p.prefersGo}, nil
}

func (p *parser) fail(format string, args ...any) {
	p.rest = ""
	if p.err == nil {
		p.err = fmt.Errorf(format, args...)
	}
}

// accept consumes a prefix, and reports whether the input had it.
func (p *parser) accept(prefix string) (ok bool) {
	p.rest, ok = strings.CutPrefix(p.rest, prefix)
	return ok
}

var (
	boundsToken    = regexp.MustCompile(`^\{(\d+)(,?)(\d*)\}`)
	nameToken      = regexp.MustCompile(`^<([\pL\p{Nl}_$][\pL\pN\pM_$]*)>`)
	modifiersToken = regexp.MustCompile(`^([ims]*)(?:-([ims]+))?:`)
	numberToken    = regexp.MustCompile(`^([1-9]\d*)`)
	octalToken     = regexp.MustCompile(`^0[0-7]{0,2}`)
	controlToken   = regexp.MustCompile(`^c[A-Za-z]`)
	hexToken       = regexp.MustCompile(`^(?:x[[:xdigit:]]{2}|u[[:xdigit:]]{4}|u\{[[:xdigit:]]+\})`)
	pairToken      = regexp.MustCompile(`^u([dD][89abAB][[:xdigit:]]{2})\\u([dD][c-fC-F][[:xdigit:]]{2})`)
	propertyToken  = regexp.MustCompile(`^[pP]\{[\w=]+\}`)
	posixToken     = regexp.MustCompile(`^\[:\^?[a-z]+:\]`)
)

// token consumes a token and returns its submatches, or nil if the input does not start with it.
func (p *parser) token(re *regexp.Regexp) []string {
	const maxToken = 128
	m := re.FindStringSubmatch(p.rest[:min(len(p.rest), maxToken)])
	if m != nil {
		p.rest = p.rest[len(m[0]):]
	}
	return m
}

// number converts valid digits. It saturates on overflow.
func number(text string, base int) int32 {
	n, _ := strconv.ParseInt(text, base, 32)
	return int32(n)
}

func (p *parser) next() rune {
	r, size := utf8.DecodeRuneInString(p.rest)
	p.rest = p.rest[size:]
	if size == 0 {
		p.fail("missing ] or incomplete escape at the end")
	}
	return r
}

func (p *parser) alternatives() *node {
	all := &node{op: opAlternatives}
	for more := true; more; more = p.accept("|") {
		sequence := &node{op: opSequence}
		for p.rest != "" && p.rest[0] != '|' && p.rest[0] != ')' {
			sequence.children = append(sequence.children, p.term())
		}
		all.children = append(all.children, sequence)
	}
	return all
}

func (p *parser) term() *node {
	first := p.groups
	if p.quantifier() != nil {
		p.fail("quantifier must follow a character or a group; possessive quantifiers are not supported")
	}
	atom := p.atom()
	n := p.quantifier()
	if n == nil {
		return atom
	}
	n.children = []*node{atom}
	n.lazy = p.accept("?")
	n.group = first
	n.endGroup = p.groups
	return n
}

// quantifier returns a repetition without its operand, or nil if no quantifier follows.
func (p *parser) quantifier() *node {
	switch {
	case p.accept("*"):
		return &node{op: opRepeat, max: unbounded}
	case p.accept("+"):
		return &node{op: opRepeat, min: 1, max: unbounded}
	case p.accept("?"):
		return &node{op: opRepeat, max: 1}
	case !strings.HasPrefix(p.rest, "{"):
		return nil
	}
	m := p.token(boundsToken)
	if m == nil {
		return nil
	}
	n := &node{op: opRepeat, min: number(m[1], 10), max: unbounded}
	if m[2] == "" {
		n.max = n.min
	} else if m[3] != "" {
		n.max = number(m[3], 10)
		if n.max < n.min {
			p.fail("bounds of %s must be in ascending order", m[0])
		}
	}
	return n
}

func (p *parser) atom() *node {
	c := &class{ignoreCase: p.ignoreCase}
	switch r := p.next(); r {
	case '(':
		return p.group()
	case '^', '$':
		if p.multiline {
			c.spans = newlines
		}
		if r == '^' {
			return &node{op: opStart, class: c}
		}
		return &node{op: opEnd, class: c}
	case '.':
		c.negated = true
		if !p.dotAll {
			c.spans = newlines
		}
	case '[':
		p.brackets(c)
	case '\\':
		return p.atomEscape(c)
	default:
		if r == ']' && p.hasEmptyClass { // Go reads []a] as one class.
			p.fail(`unmatched ]; write \] for a bracket`)
		}
		c.spans = []span{{r, r}}
	}
	return &node{op: opClass, class: c}
}

// group parses the rest of a group after its opening parenthesis.
func (p *parser) group() *node {
	outer, n := p.flags, &node{op: opCapture}
	p.depth++
	if p.depth > maxNesting {
		p.fail("groups must be nested at most %d levels deep", maxNesting)
	}
	switch {
	case !p.accept("?"):
	case p.accept("="):
		n.op = opLookahead
	case p.accept("!"):
		n.op, n.negated = opLookahead, true
	case p.accept("<="):
		n.op = opLookbehind
	case p.accept("<!"):
		n.op, n.negated = opLookbehind, true
	default:
		if m := p.token(modifiersToken); m != nil {
			apply := func(flag string, was bool) bool {
				return (was || strings.Contains(m[1], flag)) && !strings.Contains(m[2], flag)
			}
			n.op, p.flags = opSequence, flags{apply("i", p.ignoreCase), apply("m", p.multiline), apply("s", p.dotAll)}
		} else if m := p.token(nameToken); m != nil {
			p.names[m[1]] = append(p.names[m[1]], p.groups)
		} else {
			p.fail("invalid group (?%.3s; use (?:...), (?i:...), (?<name>...) or a lookaround", p.rest)
		}
	}
	if n.op == opCapture {
		n.group = p.groups
		p.groups++
		p.names[strconv.Itoa(int(p.groups))] = []int32{n.group}
	}
	n.children = []*node{p.alternatives()}
	if !p.accept(")") {
		p.fail("missing )")
	}
	p.flags = outer
	p.depth--
	return n
}

// atomEscape parses the rest of an escape outside brackets. c is an empty class.
func (p *parser) atomEscape(c *class) *node {
	if negated := p.accept("B"); negated || p.accept("b") {
		c.spans, c.ignoreCase = word, false
		if p.ignoreCase {
			c.spans = foldedWord
		}
		return &node{op: opBoundary, negated: negated, class: c}
	}
	m := p.token(numberToken)
	if m == nil && p.accept("k") {
		m = p.token(nameToken)
		if m == nil {
			p.fail(`\k must be followed by <name>`)
		}
	}
	if m != nil {
		n := &node{op: opSequence, class: c}
		p.references = append(p.references, reference{n, m[1]})
		return n
	}
	if r, ok := p.escape(c); ok {
		c.spans = []span{{r, r}}
	}
	return &node{op: opClass, class: c}
}

// brackets parses the rest of a class after its opening bracket.
func (p *parser) brackets(c *class) {
	c.negated = p.accept("^")
	p.hasEmptyClass = p.hasEmptyClass || strings.HasPrefix(p.rest, "]")
	p.prefersGo = p.prefersGo || strings.HasPrefix(p.rest, "][") || (!c.negated && strings.HasPrefix(p.rest, "]"))
	member := func() (r rune, isCharacter bool) {
		if strings.HasPrefix(p.rest, "[:") && p.token(posixToken) != nil {
			p.fail("ECMAScript has no classes such as [:alpha:]; use a range")
		}
		r, isCharacter = p.next(), true
		if r == '\\' {
			r, isCharacter = p.escape(c)
		}
		if isCharacter {
			c.spans = append(c.spans, span{r, r})
		}
		return r, isCharacter
	}
	for p.err == nil && !p.accept("]") {
		low, ok := member()
		if !ok || strings.HasPrefix(p.rest, "-]") || !p.accept("-") {
			continue
		}
		high, ok := member()
		if !ok {
			low, high = '-', '-'
		} else if high < low {
			p.fail("range %c-%c must be in ascending order", low, high)
		}
		c.spans = append(c.spans, span{low, high})
	}
	c.spans = merge(c.spans)
}

// escape parses the text after a backslash. It either returns a character, or adds a set to c.
func (p *parser) escape(c *class) (r rune, isCharacter bool) {
	if m := p.token(propertyToken); m != nil {
		hasProperty := property(`\` + m[0])
		if hasProperty == nil {
			p.fail(`unknown Unicode property \%s; use a name such as \p{Letter} or \p{Script=Greek}`, m[0])
		}
		c.properties = append(c.properties, hasProperty)
		return 0, false
	}
	if m := p.token(pairToken); m != nil {
		return utf16.DecodeRune(number(m[1], 16), number(m[2], 16)), true
	}
	if m := p.token(hexToken); m != nil {
		r = number(strings.Trim(m[0], "xu{}"), 16)
		if r > unicode.MaxRune {
			p.fail(`\%s exceeds the largest code point`, m[0])
		}
		return r, true
	}
	if m := p.token(octalToken); m != nil {
		return number(m[0], 8), true
	}
	if m := p.token(controlToken); m != nil {
		return rune(m[0][1] % 32), true
	}
	r = p.next()
	if spans := shorthands[r]; spans != nil {
		if r == 'W' && p.ignoreCase {
			spans = complement(foldedWord)
		}
		c.spans = append(c.spans, spans...)
		return 0, false
	}
	if i := strings.IndexRune("btnvfr", r); i >= 0 {
		return '\b' + rune(i), true
	}
	if r <= unicode.MaxASCII && (unicode.IsLetter(r) || unicode.IsDigit(r)) {
		p.fail(`invalid escape \%c; use the syntax of ECMAScript, such as ^ and $ for \A and \Z`, r)
	}
	return r, true
}
