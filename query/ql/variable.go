package ql

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Caller is a comparison between a property and a [Variable]. It occurs only in rules.
type Caller struct {
	Property string // case-folded property path
	Op       Op     // always Equal for the variables User and Groups
	Variable Variable
	At       Position
	// Roles restricts the variable Groups to the groups in which the caller has one of these team
	// roles, as in ${groups:admin}. It is empty if every group matches.
	Roles  []string
	Name   string // case-folded property of the caller, for the variable UserProperty
	Offset int64  // milliseconds that are added to the variable Now
}

// Attribute is a comparison between a property of the caller and a constant, such as
// ${user.plan} = 'pro'. It occurs only in rules.
type Attribute struct {
	Name  string // case-folded property of the caller
	Op    Op
	Value entity.Value
	At    Position
}

// Member is true if the caller is a member of a group. It occurs only in rules.
type Member struct {
	Group string // case-folded and trimmed path or UUID of the group
	At    Position
	// From and To are the byte offsets of the group literal, including its quotes, in the text of
	// the rule.
	From, To int
}

// Variable is a placeholder in a rule for a value that depends on the request.
type Variable uint8

// These are the variables that a rule can use. Their numbers are stored.
const (
	User         Variable = 1 + iota // the caller's UUID
	Groups                           // the UUID of any group that the caller belongs to
	UserProperty                     // a top-level property of the caller
	Now                              // the time of the request
)

// String returns the variable as it is written in a rule.
func (w Variable) String() string {
	return [...]string{User: "${user}", Groups: "${groups}", UserProperty: "${user.PROPERTY}", Now: "${now}"}[w]
}

// Pos implements [Node].
func (n *Caller) Pos() Position { return n.At }

// Pos implements [Node].
func (n *Member) Pos() Position { return n.At }

// Pos implements [Node].
func (n *Attribute) Pos() Position { return n.At }

// These prefixes start the variables that have an argument.
const (
	rolesPrefix = "${groups:"
	userPrefix  = "${user."
	nowPrefix   = "${now"
)

// MaxOffset is the largest absolute value of [Caller.Offset]. At about 1,000 years, it ensures that
// every time has a year of four digits.
const MaxOffset = 31_000_000_000_000

var variableSyntax = regexp.MustCompile(`^(?i)\$\{(user(\.[^}]*)?|groups(:[ -|~]*)?|now([ +-][^}]*)?)\}`)

// variableToken returns the kind and length of the variable, such as ${user}, at the start of text.
// It returns tokBadRune if there is none.
func variableToken(text string) (kind, int) {
	if found := variableSyntax.FindString(text[:min(len(text), MaxRule)]); found != "" {
		return tokVariable, len(found)
	}
	return tokBadRune, 1
}

func (p *parser) atVariable() bool { return p.rule != nil && p.tok.kind == tokVariable }

// parseVariable returns a comparison that has only the fields that describe a variable.
func parseVariable(t token) (n *Caller, err error) {
	text := casefold.String(strings.TrimSuffix(t.text, "}"))
	if name, ok := strings.CutPrefix(text, userPrefix); ok {
		if name == "" || strings.Contains(name, ".") {
			return nil, tokenError(t, fault.QueryParse, "must name a top-level property of the user")
		}
		return &Caller{Variable: UserProperty, Name: name}, nil
	}
	if offset, ok := strings.CutPrefix(text, nowPrefix); ok {
		millis, ok := parseOffset(offset)
		if !ok {
			return nil, tokenError(t, fault.QueryParse, "must have an offset in milliseconds of less than 980 years, as in ${now - 900000}")
		}
		return &Caller{Variable: Now, Offset: millis}, nil
	}
	switch {
	case text+"}" == User.String():
		return &Caller{Variable: User}, nil
	case !strings.HasPrefix(text+":", rolesPrefix):
		return nil, unexpected(t)
	}
	n = &Caller{Variable: Groups}
	n.Roles, err = parseRoles(t)
	return n, err
}

// parseOffset parses the text that follows "now" in a variable. The text must be blank, or a sign
// and a number of milliseconds of at most [MaxOffset].
func parseOffset(text string) (millis int64, ok bool) {
	text = strings.TrimSpace(text)
	if text == "" {
		return 0, true
	}
	sign, digits := text[:1], strings.TrimSpace(text[1:])
	if sign != "+" && sign != "-" {
		return 0, false
	}
	millis, err := strconv.ParseInt(sign+digits, 10, 64)
	if err != nil {
		return 0, false
	}
	return millis, -MaxOffset <= millis && millis <= MaxOffset
}

// parseRoles returns the sorted roles that a ${groups} token lists, or nil if it lists none.
func parseRoles(variable token) (roles []string, err error) {
	if len(variable.text) <= len(rolesPrefix) {
		return nil, nil
	}
	for role := range strings.SplitSeq(variable.text[len(rolesPrefix):len(variable.text)-1], ",") {
		role = strings.ToLower(strings.TrimSpace(role))
		if !entity.ValidTeamRole(role) || len(roles) == entity.MaxTeamRoles {
			return nil, tokenError(variable, fault.QueryParse, "must list 1 to 16 team roles, separated by commas")
		}
		roles = append(roles, role)
	}
	slices.Sort(roles)
	return slices.Compact(roles), nil
}

// compareVariable returns the comparison c with a variable as its value.
func (p *parser) compareVariable(c Compare, variable token) (Node, error) {
	n, err := parseVariable(variable)
	if err != nil {
		return nil, err
	}
	n.Property = c.Property
	n.Op = c.Op
	n.At = c.At
	if n.Variable > Groups {
		p.extended = true
	} else if n.Op != Equal {
		return nil, tokenError(variable, fault.QueryParse, "must be compared with = or !=")
	}
	return n, nil
}

// variableTest parses a test that starts with a variable:
//
//	variableTest = variable ( operator | "!=" ) ( property | value ) | variable [ "not" ] "in" list .
func (p *parser) variableTest() (Node, error) {
	first := p.take()
	variable, err := parseVariable(first)
	ahead := p.lex
	next := ahead.scan()
	if err != nil {
		return nil, err
	}
	switch {
	case isOperator(p.tok.kind) && ((isProperty(next.kind) && !next.is("null")) || next.kind == tokQuoted):
		return p.mirrored(first)
	case variable.Variable == UserProperty:
		return p.attribute(variable.Name, first)
	case variable.Variable == Groups && variable.Roles == nil:
		return p.member(first.at)
	case variable.Variable == User:
		return nil, tokenError(first, fault.QueryParse, "must be compared with a property, as in editors = ${user}, which also matches a list. "+
			"To require a signed-in user, write ${groups} = '$registered'. To test the caller alone, use a group or ${user.PROPERTY}")
	}
	return nil, tokenError(first, fault.QueryParse, "must be compared with a property, as in team = ${groups:admin} or starts <= ${now}")
}

// mirrored parses the operator and the property that follow a variable.
func (p *parser) mirrored(variable token) (n Node, err error) {
	p.extended = true
	c := Compare{Op: Equal, Unequal: p.accept(tokNotEqual), At: variable.at}
	if !c.Unequal {
		if c.Op, err = p.operator(); err != nil {
			return nil, err
		}
	}
	c.Op = [...]Op{Equal: Equal, Less: Greater, LessEqual: GreaterEqual, Greater: Less, GreaterEqual: LessEqual}[c.Op]
	if c.Property, err = p.path(c.At); err != nil {
		return nil, err
	}
	n, err = p.compareVariable(c, variable)
	if c.Unequal {
		n = &Not{Of: n, At: c.At}
	}
	return n, err
}

// attribute parses the comparison of a property of the caller with constants.
func (p *parser) attribute(name string, variable token) (Node, error) {
	p.extended = true
	n, err := p.testOf(name, variable.at)
	if err != nil {
		return nil, err
	}
	n = MapTests(n, true, func(n Node, _ bool) Node {
		if c, ok := n.(*Compare); ok && c.Exact == "" {
			return &Attribute{Name: name, Op: c.Op, Value: c.Value, At: c.At}
		}
		err = tokenError(variable, fault.QueryParse, "must be compared with a property or with constants, using =, !=, <, <=, >, >= or in. A missing value denies access, so give the property a default")
		return n
	})
	return n, err
}

// member parses the operator and the group that follow ${groups}.
func (p *parser) member(at Position) (Node, error) {
	negated := p.accept(tokNotEqual)
	if !negated && !p.accept(tokEqual) {
		return nil, unexpected(p.tok)
	}
	if p.tok.kind != tokString && p.tok.kind != tokUUID {
		return nil, unexpected(p.tok)
	}
	to := p.rule.size - len(p.lex.rest)
	from := to - len(p.tok.text)
	n := &Member{Group: literal(p.take()), At: at, From: from, To: to}
	if negated {
		p.extended = true
		return &Not{Of: n, At: at}, nil
	}
	return n, nil
}
