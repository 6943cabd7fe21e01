package ql

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Truth is a constant condition: the literal true or false.
type Truth struct {
	Value bool
	At    Position
}

// Caller is an equality comparison between a property and a caller [Variable]. It occurs only in
// rules.
type Caller struct {
	Property string // case-folded property path
	Variable Variable
	At       Position
	// Roles restricts the variable Groups to the groups in which the caller has one of these team
	// roles, as in ${groups:admin}. It is empty if every group matches.
	Roles []string
}

// Member is true if the caller is a member of a group. It occurs only in rules.
type Member struct {
	Group string // case-folded and trimmed path or UUID of the group
	At    Position
	// From and To are the byte offsets of the group literal, including its quotes, in the text of
	// the rule.
	From, To int
}

// Variable is a placeholder in a rule for an attribute of the caller.
type Variable uint8

// These are the variables that a rule can use.
const (
	User   Variable = 1 + iota // the caller's UUID
	Groups                     // the UUID of any group that the caller belongs to
)

// String returns the variable as it is written in a rule.
func (w Variable) String() string {
	if w == Groups {
		return "${groups}"
	}
	return "${user}"
}

// Pos implements [Node].
func (n *Truth) Pos() Position { return n.At }

// Pos implements [Node].
func (n *Caller) Pos() Position { return n.At }

// Pos implements [Node].
func (n *Member) Pos() Position { return n.At }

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
}

// ParseRule parses a row-level rule. A rule is a single condition without wildcard patterns,
// "contains" or "within". It may contain [Truth], [Caller] and [Member] nodes, but Caller,
// Member and [Subquery] must not be under "not".
func ParseRule(text string) (Node, error) { return new(ruleParser).parse(text) }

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
// subquery as the text spells it, by the node's position. The node is nil if the rule is invalid.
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
	p.rule, r.size = r, len(text)
	n, err := p.disjunction()
	if err == nil && p.tok.kind != tokEnd {
		return nil, unexpected(p.tok)
	}
	return n, err
}

// ruleTerm parses a primary expression of a rule:
//
//	ruleTerm = "true" | "false" | "${groups}" "=" ( string | uuid ) | property operator ruleValue | subquery .
func (p *parser) ruleTerm() (Node, error) {
	first := p.tok
	if p.accept(tokTrue) || p.accept(tokFalse) {
		return &Truth{Value: first.kind == tokTrue, At: first.at}, nil
	}
	if ahead := *p; isProperty(ahead.take().kind) && ahead.atSubquery() {
		p.addPath(p.take())
		return p.subquery(casefold.String(first.text), first.at)
	}
	if p.rule.comparisons++; p.rule.comparisons > MaxComparisons {
		return nil, tokenError(first, fault.IllegalArgument, "exceeds the limit of 16 comparisons per rule")
	}
	if p.accept(tokGroups) {
		if strings.Contains(first.text, ":") {
			return nil, tokenError(first, fault.QueryParse, "must follow a property, as in team = ${groups:admin}")
		}
		return p.member(first.at)
	}
	property, err := p.property()
	if err != nil {
		return nil, err
	}
	p.addPath(first)
	if word := p.tok; word.kind == tokContains || word.kind == tokWithin {
		return nil, tokenError(word, fault.QueryParse, "cannot be used in a rule")
	}
	return p.ruleComparison(property, first.at)
}

// addPath records a path for [RuleSpellings] and, unless it belongs to an inner collection, for
// [RulePaths].
func (p *parser) addPath(t token) {
	if p.rule.spellings != nil {
		p.rule.spellings[t.at] = t.text
	}
	if p.level == 0 {
		p.rule.paths = append(p.rule.paths, t.text)
	}
}

// ruleComparison parses the operator and the operand of a comparison in a rule. Variables can be
// used only with the equality operator.
//
//	ruleValue = value | "${user}" | "${groups}" .
func (p *parser) ruleComparison(property string, at Position) (Node, error) {
	equal := p.tok.kind == tokEqual
	switch next := p.peek(); {
	case equal && (next == tokUser || next == tokGroups):
		p.take()
		variable := p.take()
		if variable.kind == tokUser {
			return &Caller{Property: property, Variable: User, At: at}, nil
		}
		roles, err := parseRoles(variable)
		if err != nil {
			return nil, err
		}
		return &Caller{Property: property, Variable: Groups, Roles: roles, At: at}, nil
	case equal && next == tokString:
		ahead := p.lex
		value := ahead.scan()
		text := literal(value)
		if _, n := variableToken(text); n > 1 && n == len(text) {
			return nil, tokenError(value, fault.QueryParse, "is a string; write the variable without quotes")
		}
		if HasWildcard(text) {
			return nil, tokenError(value, fault.QueryParse, "is a pattern; wildcards are not allowed in rules")
		}
	}
	return p.comparison(property, at)
}

func (p *parser) member(at Position) (Node, error) {
	if _, err := p.expect(tokEqual); err != nil {
		return nil, err
	}
	if p.tok.kind != tokString && p.tok.kind != tokUUID {
		return nil, unexpected(p.tok)
	}
	to := p.rule.size - len(p.lex.rest)
	from := to - len(p.tok.text)
	return &Member{Group: literal(p.take()), At: at, From: from, To: to}, nil
}

// checkNegatable returns an error if n depends on the caller. The negation of such a condition
// would be true for guests, so a user could gain access by signing out.
func checkNegatable(n Node) error {
	var list []Node
	switch n := n.(type) {
	case *And:
		list = n.List
	case *Or:
		list = n.List
	case *Not:
		list = []Node{n.Of}
	case *Subquery:
		return fault.New(fault.IllegalArgument, "subquery at %s must not be under not; write 'PROPERTY not in (select …)' instead", n.At)
	case *Caller, *Member:
		return fault.New(fault.QueryParse, "The query cannot be parsed. The comparison '%s' at %s is under a not operator, which is not allowed because the condition would be true for guests", shorten(Format(n)), n.Pos())
	}
	for _, part := range list {
		if err := checkNegatable(part); err != nil {
			return err
		}
	}
	return nil
}

// variableToken returns the kind and length of the variable, such as ${user}, at the start of text.
// It returns tokBadRune if there is none.
func variableToken(text string) (kind, int) {
	if n := len(rolesPrefix); len(text) > n && casefold.Equal(text[:n], rolesPrefix) {
		if end := strings.IndexByte(text[:min(len(text), MaxRule)], '}'); end > 0 && !strings.ContainsFunc(text[:end], isNotPrintableASCII) {
			return tokGroups, end + 1
		}
	}
	for _, word := range []struct {
		kind kind
		text string
	}{{tokUser, User.String()}, {tokGroups, Groups.String()}} {
		if n := len(word.text); len(text) >= n && casefold.Equal(text[:n], word.text) {
			return word.kind, n
		}
	}
	return tokBadRune, 1
}

// All returns the conjunction of the given conditions. Constant operands are simplified, so the
// result may be a single [Truth].
func All(list ...Node) Node { return join(list, false) }

// Any returns the disjunction of the given conditions. Constant operands are simplified, so the
// result may be a single [Truth].
func Any(list ...Node) Node { return join(list, true) }

// join returns the disjunction of list if isOr is true, and otherwise the conjunction. It
// simplifies constant operands.
func join(list []Node, isOr bool) Node {
	var kept []Node
	for _, n := range list {
		truth, constant := n.(*Truth)
		switch {
		case constant && truth.Value == isOr:
			return truth
		case constant:
		case isOr:
			kept = appendTerms(kept, n)
		default:
			kept = appendFactors(kept, n)
		}
	}
	switch {
	case len(kept) == 0:
		return &Truth{Value: !isOr}
	case len(kept) == 1:
		return kept[0]
	case isOr:
		return &Or{List: kept, At: kept[0].Pos()}
	}
	return &And{List: kept, At: kept[0].Pos()}
}

// rolesPrefix starts a variable that lists team roles, such as ${groups:admin,member}.
const rolesPrefix = "${groups:"

func isNotPrintableASCII(r rune) bool { return r < ' ' || r > '~' }

// parseRoles returns the sorted roles that a ${groups} token lists, or nil if it lists none.
func parseRoles(variable token) (roles []string, err error) {
	if len(variable.text) <= len(rolesPrefix) {
		return nil, nil
	}
	for role := range strings.SplitSeq(variable.text[len(rolesPrefix):len(variable.text)-1], ",") {
		if role = strings.ToLower(strings.TrimSpace(role)); !entity.ValidTeamRole(role) || len(roles) == entity.MaxTeamRoles {
			return nil, tokenError(variable, fault.QueryParse, "must list 1 to 16 team roles, separated by commas")
		}
		roles = append(roles, role)
	}
	slices.Sort(roles)
	return slices.Compact(roles), nil
}
