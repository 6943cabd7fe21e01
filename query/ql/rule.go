package ql

import (
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// Truth is a constant condition: the literal true or false.
type Truth struct {
	Value bool
	At    Position
}

// Pos implements [Node].
func (n *Truth) Pos() Position { return n.At }

// These constants limit the size of a rule.
const (
	MaxRule        = 1024 // maximum length of a rule, in bytes
	MaxComparisons = 16
)

// ruleParser holds the additional parser state that is needed for rules.
type ruleParser struct {
	size        int // length of the rule text, in bytes
	comparisons int
	paths       []string // property paths as they are spelled
	// spellings, if not nil, receives all property paths, including those of inner collections.
	spellings map[Position]string
	RuleSyntax
}

// RuleSyntax describes the text of a rule.
type RuleSyntax struct {
	Extended   bool  // whether protocol 12 does not accept the syntax
	New        bool  // whether the text has "any", "readable" or "updatable", which need protocol 14
	Misleading error // see [Query.Misleading]
}

// ParseRule parses a row-level rule, or the condition of a batch operation. It is a single
// condition of limited size that may have variables, but no wildcard patterns, "contains", "search"
// or "within".
func ParseRule(text string) (Node, error) { return new(ruleParser).parse(text) }

// ParseRuleSyntax is like [ParseRule], but also describes the text.
func ParseRuleSyntax(text string) (Node, RuleSyntax, error) {
	var r ruleParser
	root, err := r.parse(text)
	return root, r.RuleSyntax, err
}

// RulePaths returns the property paths of a rule as the text spells them, in order. For an invalid
// rule, it returns the paths that precede the error.
func RulePaths(text string) []string {
	var r ruleParser
	if text != "" {
		_, _ = r.parse(text)
	}
	return r.paths
}

// RuleSpellings is like [ParseRule], but also returns the property path of each comparison and
// subquery as the text spells it, by the node's position, and each column by [Subquery.ColumnAt].
// The node is nil if the rule is invalid.
func RuleSpellings(text string) (Node, map[Position]string) {
	r := ruleParser{spellings: map[Position]string{}}
	root, err := r.parse(text)
	if err != nil {
		return nil, nil
	}
	return root, r.spellings
}

func (r *ruleParser) parse(text string) (Node, error) {
	if len(text) > MaxRule {
		return nil, fault.New(fault.IllegalArgument, "rule must be at most %d bytes long (got %d)", MaxRule, len(text))
	}
	p, err := newParser(text)
	if err != nil {
		return nil, err
	}
	p.rule = r
	p.exact = true
	r.size = len(text)
	n, err := p.wholeCondition()
	if err == nil {
		err = checkInheritance(n)
	}
	r.Extended, r.Misleading = p.extended, p.misleading
	r.New = r.New || p.hasElement
	f := fault.ClientError(err)
	if f != nil && (strings.HasSuffix(f.Message, "cannot be parsed") || strings.HasSuffix(f.Message, "is not allowed")) {
		err = fault.New(f.Code, "%s%s", f.Message, ruleHint)
	}
	return n, err
}

// ruleHint follows each syntax error in a rule that has no hint of its own.
const ruleHint = ". Compare a property with a constant or, in a rule, write owner = ${user}, team = ${groups}, " +
	"readable(post), created > ${now - 1000} or room in (select room from seats where member = ${user}). Other checks need a hook"

// path parses the property of the test at a position, and returns its full path. In a rule, it
// records the path for [RuleSpellings] and, unless it belongs to an inner collection, for
// [RulePaths].
func (p *parser) path(at Position) (string, error) {
	t := p.tok
	property, err := p.property()
	if err != nil {
		return property, err
	}
	property = p.fullPath(property)
	if p.rule == nil {
		return property, nil
	}
	if p.rule.spellings != nil {
		p.rule.spellings[at] = p.spelling(t)
	}
	if p.level == 0 {
		p.rule.paths = append(p.rule.paths, p.spelling(t))
	}
	return property, nil
}

// admit returns an error unless a rule can have the test that starts with the given token.
func (p *parser) admit(first token, test Node) error {
	switch test.(type) {
	case *Search:
		return errNotInRule(first)
	case *Element: // Its tests have already been counted.
		return nil
	}
	p.rule.comparisons += Comparisons(test)
	if p.rule.comparisons > MaxComparisons {
		return tokenError(first, fault.IllegalArgument, "exceeds the limit of 16 comparisons per rule")
	}
	return nil
}

// Comparisons returns the number of tests in a condition that count toward [MaxComparisons],
// without those in its subqueries.
func Comparisons(condition Node) (count int) {
	Walk(condition, func(n Node) {
		switch n.(type) {
		case *Compare, *Exists, *Caller, *Member, *Attribute:
			count++
		}
	})
	return count
}

func errNotInRule(t token) error {
	return tokenError(t, fault.QueryParse, "cannot be used in a rule. To test the elements of a list, write tags = 'a'")
}

// checkRuleString checks the current token, which is the string operand of op in a rule.
func (p *parser) checkRuleString(op Op) error {
	text := literal(p.tok)
	if _, n := variableToken(text); n > 1 && n == len(text) {
		p.misleading = tokenError(p.tok, fault.QueryParse, "is a string; write the variable without quotes")
		// A stored rule of protocol 12 can have the other forms, so its text must remain readable.
		if op == Equal && !strings.HasPrefix(text, userPrefix) && !strings.HasPrefix(text, nowPrefix) {
			return p.misleading
		}
	}
	if op == Equal && HasWildcard(text) {
		return tokenError(p.tok, fault.QueryParse, "is a pattern; wildcards are not allowed in rules")
	}
	return nil
}
