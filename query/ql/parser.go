package ql

import (
	"cmp"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxDepth  = 500  // maximum nesting depth of parentheses and "not"
	maxDirect = 1000 // maximum number of entities in a direct query
)

// start is the position of the first character of a query.
var start = Position{Line: 1, Column: 1}

// Parse parses a query. If the query starts with "where" or "order by", "select *" is implied. Any
// other query that does not start with "select" is parsed as a condition. An empty query selects
// every entity.
//
// A query that has only Usergrid's syntax also has its leniency: tokens that follow it become
// [Query.Unparsed], and [Query.IndexedOnly] is set. Any other query has the meaning that
// [ParseStrict] gives it.
func Parse(text string) (*Query, error) { return parse(text, false, (*parser).query) }

// ParseStrict is like [Parse], but returns a QueryParse error if tokens follow a complete query,
// and [Query.Misleading] if there is one. It always sets [Query.Exact].
func ParseStrict(text string) (*Query, error) { return parse(text, true, (*parser).query) }

// AddFilter restricts q to a condition without "where" or "direct", which may be empty. If the
// condition has syntax that Usergrid does not have, q loses Usergrid's leniency.
func (q *Query) AddFilter(text string) error {
	filter, err := parse(text, q.Exact, (*parser).filter)
	if err != nil {
		return err
	}
	q.Exact = filter.Exact
	q.IndexedOnly = q.IndexedOnly && filter.IndexedOnly
	q.HasElement = q.HasElement || filter.HasElement
	q.Misleading = cmp.Or(q.Misleading, filter.Misleading)
	return q.Restrict(filter.Where)
}

// parse applies a production to a text.
func parse(text string, strict bool, production func(*parser) (*Query, error)) (*Query, error) {
	for exact := strict; ; exact = true {
		p, err := newParser(text)
		if err != nil {
			return nil, err
		}
		p.strict, p.exact = exact, exact
		q, err := production(p)
		switch {
		case err != nil:
			return nil, err
		case strict && p.misleading != nil:
			return nil, p.misleading
		case exact || !p.strict: // Otherwise the text is not Usergrid's, and is parsed again.
			q.Exact = exact
			q.IndexedOnly = !exact
			q.HasElement = p.hasElement
			q.Misleading = p.misleading
			return q, nil
		}
	}
}

// filter parses an input that is empty or consists of exactly one condition.
func (p *parser) filter() (*Query, error) {
	if p.tok.kind == tokEnd {
		return &Query{}, nil
	}
	n, err := p.wholeCondition()
	return &Query{Where: n}, err
}

// wholeCondition parses a condition that must extend to the end of the input.
func (p *parser) wholeCondition() (Node, error) {
	n, err := p.disjunction()
	if err != nil {
		return n, err
	}
	if p.tok.kind != tokEnd {
		return nil, unexpected(p.tok)
	}
	return n, nil
}

// parser is a recursive descent parser with one method for each production of the grammar. On entry
// to such a method, tok is the production's first token; on return, tok is the token that follows
// the production.
type parser struct {
	lex   lexer
	tok   token
	depth int // number of parentheses and "not" operators that enclose tok
	level int // number of subqueries that enclose tok
	rule  *ruleParser
	// strict is true if tokens after a complete query are an error. Syntax that Usergrid does not have
	// sets it, because no client can rely on those tokens being ignored.
	strict bool
	exact  bool // whether the input is known not to have Usergrid's leniency
	// extended is true if the input has syntax that the rules of protocol 12 do not have.
	extended   bool
	misleading error // see [Query.Misleading]
	// position is the most recent unquoted path that looks as if it selected an array element.
	position token

	elements   []elementPath // paths of the "any" operators that enclose tok, outermost first
	hasElement bool          // whether the input has "any"
}

func newParser(text string) (*parser, error) {
	if !utf8.ValidString(text) {
		return nil, notUTF8(text)
	}
	p := &parser{lex: lexer{rest: text, at: start}}
	p.take()
	return p, nil
}

// take returns the current token and advances to the next.
func (p *parser) take() token {
	t := p.tok
	p.tok = p.lex.scan()
	if t.kind == tokQuoted {
		p.strict, p.extended = true, true
	}
	return t
}

// accept consumes the current token if it has kind k, and reports whether it did.
func (p *parser) accept(k kind) bool {
	if p.tok.kind != k {
		return false
	}
	p.take()
	return true
}

// expect consumes and returns the current token, or returns an error if the token does not have
// kind k.
func (p *parser) expect(k kind) (token, error) {
	if p.tok.kind != k {
		return token{}, unexpected(p.tok)
	}
	return p.take(), nil
}

// peek returns the kind of the token after the current token.
func (p *parser) peek() kind {
	ahead := p.lex
	return ahead.scan().kind
}

// descend consumes an opening parenthesis or a "not" and increments the nesting depth.
func (p *parser) descend() error {
	if p.depth == maxDepth {
		return tokenError(p.tok, fault.QueryParse, "exceeds the maximum nesting depth")
	}
	p.depth++
	p.take()
	return nil
}

// query parses the following production:
//
//	query = "select" projection [ [ "where" ] condition ] [ ordering ] [ ignored ] .
func (p *parser) query() (*Query, error) {
	q := &Query{}
	isBareCondition := p.isBareCondition()
	if p.accept(tokSelect) {
		if p.startsAggregate() {
			return p.aggregate()
		}
		if err := p.projection(q); err != nil {
			return nil, err
		}
	}
	if p.accept(tokWhere) || isBareCondition || p.startsCondition() {
		if err := p.condition(q); err != nil {
			return nil, err
		}
	}
	if err := p.ordering(q); err != nil {
		return nil, err
	}
	return q, p.ignored(q)
}

// isBareCondition reports whether the query starts without a clause keyword and must therefore be
// parsed as a condition.
func (p *parser) isBareCondition() bool {
	switch p.tok.kind {
	case tokSelect, tokWhere, tokOrderBy, tokEnd:
		return false
	}
	return !p.atLimit()
}

// startsCondition reports whether the current token starts a condition, as opposed to ignored
// trailing tokens.
func (p *parser) startsCondition() bool {
	return p.tok.kind == tokOpen || p.tok.kind == tokNot || p.tok.kind == tokQuoted || (isProperty(p.tok.kind) && !p.atLimit())
}

// projection parses the following production:
//
//	projection = "*" | name { "," name } | "{" renaming { "," renaming } "}" .
func (p *parser) projection(q *Query) error {
	switch {
	case p.accept(tokStar):
		return nil
	case p.accept(tokOpenBrace):
		q.Labeled = true
		if err := p.columns(q, p.renaming); err != nil {
			return err
		}
		_, err := p.expect(tokCloseBrace)
		return err
	}
	return p.columns(q, p.column)
}

// columns parses a comma-separated list of columns.
func (p *parser) columns(q *Query, column func() (Column, error)) error {
	for {
		c, err := column()
		if err != nil {
			return err
		}
		q.Columns = append(q.Columns, c)
		if !p.accept(tokComma) {
			return nil
		}
	}
}

func (p *parser) column() (Column, error) {
	name, err := p.name()
	return Column{Property: name}, err
}

// name parses the name of a column, and returns it as the client spelled it.
func (p *parser) name() (string, error) {
	if p.tok.kind == tokQuoted {
		return unquote(p.take().text), nil
	}
	name, err := p.expect(tokName)
	return name.text, err
}

// renaming parses a labeled column:
//
//	renaming = name ":" name .
func (p *parser) renaming() (Column, error) {
	label, err := p.name()
	if err != nil {
		return Column{}, err
	}
	if _, err := p.expect(tokColon); err != nil {
		return Column{}, err
	}
	name, err := p.name()
	return Column{Label: label, Property: name}, err
}

// condition parses the following production. The word "direct" starts a direct query only if a
// target follows; otherwise it is a property name.
//
//	condition = direct | disjunction .
func (p *parser) condition(q *Query) (err error) {
	if p.tok.kind == tokDirect {
		if k := p.peek(); k == tokName || k == tokUUID {
			q.Direct, err = p.direct()
			return err
		}
	}
	q.Where, err = p.disjunction()
	return err
}

// direct parses the list of entities in a direct query. The list cannot be combined with other
// conditions.
//
//	direct = "direct" target { "," target } .
func (p *parser) direct() ([]string, error) {
	p.take()
	var targets []string
	for {
		if len(targets) == maxDirect {
			return nil, fault.New(fault.TooManyDirect, "direct query must list at most %d entities", maxDirect)
		}
		t, err := p.target()
		if err != nil {
			return nil, err
		}
		targets = append(targets, t)
		if !p.accept(tokComma) {
			break
		}
	}
	if p.tok.kind == tokAnd || p.tok.kind == tokOr {
		return nil, unexpected(p.tok)
	}
	return targets, nil
}

// target parses one entity of a direct query:
//
//	target = name | uuid .
func (p *parser) target() (string, error) {
	switch p.tok.kind {
	case tokName:
		return p.take().text, nil
	case tokUUID:
		return literal(p.take()), nil
	}
	return "", unexpected(p.tok)
}

// disjunction parses the following production:
//
//	disjunction = conjunction { ( "or" | "||" ) conjunction } .
func (p *parser) disjunction() (Node, error) {
	at := p.tok.at
	n, err := p.conjunction()
	if err != nil {
		return n, err
	}
	if p.tok.kind != tokOr {
		return n, nil
	}
	list := appendTerms(nil, n)
	for p.accept(tokOr) {
		n, err := p.conjunction()
		if err != nil {
			return nil, err
		}
		list = appendTerms(list, n)
	}
	return &Or{List: list, At: at}, nil
}

// conjunction parses the following production:
//
//	conjunction = negation { ( "and" | "&&" ) negation } .
func (p *parser) conjunction() (Node, error) {
	at := p.tok.at
	n, err := p.negation()
	if err != nil {
		return n, err
	}
	if p.tok.kind != tokAnd {
		return n, nil
	}
	list := appendFactors(nil, n)
	for p.accept(tokAnd) {
		n, err := p.negation()
		if err != nil {
			return nil, err
		}
		list = appendFactors(list, n)
	}
	return &And{List: list, At: at}, nil
}

// negation parses the following production:
//
//	negation = { "not" } primary .
func (p *parser) negation() (Node, error) {
	at, outerDepth := p.tok.at, p.depth
	negated := false
	for p.tok.kind == tokNot {
		if err := p.descend(); err != nil {
			return nil, err
		}
		negated = !negated
	}
	position := p.position
	n, err := p.primary()
	p.depth = outerDepth
	if _, isNot := n.(*Not); negated || isNot {
		p.checkNegated(position)
	}
	if err != nil {
		return n, err
	}
	if !negated {
		return n, nil
	}
	p.extended = p.extended || (p.rule != nil && !IsSelfContained(n))
	return negate(n, at), nil
}

// checkNegated records an error if a path such as tags.0 has been parsed since p.position had the
// given value. Its negation would match every entity if tags is an array.
func (p *parser) checkNegated(position token) {
	if p.exact && p.position != position && p.misleading == nil {
		p.misleading = tokenError(p.position, fault.IllegalArgument, "cannot be negated, because a path cannot select an array element by position. "+
			"Omit the number to test all elements, or put the path in double quotes if the number is a property name")
	}
}

// primary parses the following production:
//
//	primary = "(" disjunction ")" | "true" | "false" | test .
func (p *parser) primary() (Node, error) {
	first := p.tok
	switch {
	case first.kind == tokOpen:
		return p.group()
	case (first.kind == tokTrue || first.kind == tokFalse) && !isOperator(p.peek()):
		p.take()
		p.strict = true
		return &Truth{Value: first.kind == tokTrue, At: first.at}, nil
	}
	n, err := p.test()
	if err != nil {
		return n, err
	}
	if err := p.checkInElement(first, n); err != nil {
		return nil, err
	}
	if p.rule != nil {
		return n, p.admit(first, n)
	}
	return n, nil
}

// test parses the following production:
//
//	test = comparison | predicate | search | rankedSearch | proximity | element | variableTest |
//	       inheritance .
func (p *parser) test() (Node, error) {
	if p.atVariable() {
		return p.variableTest()
	}
	if inherits := p.atInheritance(); inherits != 0 {
		return p.inheritance(inherits)
	}
	at := p.tok.at
	if p.atWord("search") && p.peek() == tokOpen {
		return p.rankedSearch()
	}
	name := p.tok
	property, err := p.path(at)
	if err != nil {
		return nil, err
	}
	if p.atWord("any") {
		return p.element(name, property)
	}
	return p.testOf(property, at)
}

// testOf parses the rest of a test. The caller has already consumed the property.
func (p *parser) testOf(property string, at Position) (Node, error) {
	if n, done, err := p.predicate(property, at); done {
		return n, err
	}
	switch {
	case p.rule != nil && (p.tok.kind == tokContains || p.tok.kind == tokWithin):
		return nil, errNotInRule(p.tok)
	case p.accept(tokContains):
		return p.search(property, at)
	case p.accept(tokWithin):
		return p.proximity(property, at)
	}
	return p.comparison(property, at)
}

func (p *parser) group() (Node, error) {
	if err := p.descend(); err != nil {
		return nil, err
	}
	n, err := p.disjunction()
	if err != nil {
		return nil, err
	}
	p.depth--
	_, err = p.expect(tokClose)
	return n, err
}

// comparison parses the operator and value of a comparison. The caller has already consumed the
// property.
//
//	comparison = property operator value .
func (p *parser) comparison(property string, at Position) (Node, error) {
	op, err := p.operator()
	if err != nil {
		return nil, err
	}
	return p.operand(Compare{Property: property, Op: op, At: at})
}

// operand parses the value or variable of the comparison c.
func (p *parser) operand(c Compare) (Node, error) {
	if p.atVariable() {
		return p.compareVariable(c, p.take())
	}
	if p.rule != nil && p.tok.kind == tokString {
		if err := p.checkRuleString(c.Op); err != nil {
			return nil, err
		}
	}
	value, err := p.value()
	if err != nil {
		return nil, err
	}
	compareWith := func(value entity.Value) Node {
		n := c
		n.Value = value
		return &n
	}
	if c.Op != Equal || value.Class != entity.StringClass {
		return compareWith(value), nil
	}
	return p.withSpellings(value.String, c.At, func(text string) Node { return compareWith(entity.Value{Class: entity.StringClass, String: text}) }), nil
}

// operator parses a comparison operator:
//
//	operator = "<" | "<=" | "=" | ">=" | ">" | "lt" | "lte" | "eq" | "gte" | "gt" .
func (p *parser) operator() (Op, error) {
	var op Op
	switch p.tok.kind {
	case tokEqual:
		op = Equal
	case tokLess:
		op = Less
	case tokLessEqual:
		op = LessEqual
	case tokGreater:
		op = Greater
	case tokGreaterEqual:
		op = GreaterEqual
	default:
		return 0, unexpected(p.tok)
	}
	p.take()
	return op, nil
}

// value parses a literal:
//
//	value = string | integer | decimal | boolean | uuid .
func (p *parser) value() (entity.Value, error) {
	switch p.tok.kind {
	case tokString, tokUUID:
		return entity.Value{Class: entity.StringClass, String: foldedText(p.take())}, nil
	case tokTrue, tokFalse:
		return entity.Value{Class: entity.BoolClass, Bool: p.take().kind == tokTrue}, nil
	case tokNumber:
		n, ok := entity.ParseNumber(p.tok.text)
		if !ok {
			return entity.Value{}, tokenError(p.tok, fault.QueryParse, "is too large a number")
		}
		if entity.IsAmbiguousInteger(p.tok.text) {
			p.misleading = tokenError(p.tok, fault.IllegalArgument, "must be between -2^63 and 2^63-1 to be compared exactly; "+
				"store such integers as strings, or append .0 to compare approximately")
		}
		p.take()
		return entity.Value{Class: entity.NumberClass, Number: n}, nil
	}
	return entity.Value{}, unexpected(p.tok)
}

// search parses a word search. The caller has already consumed the property and the keyword
// "contains".
//
//	search = property "contains" string .
func (p *parser) search(property string, at Position) (Node, error) {
	t, err := p.expect(tokString)
	if err != nil {
		return nil, err
	}
	return p.withSpellings(literal(t), at, func(text string) Node { return &Contains{Property: property, Text: text, At: at} }), nil
}

// proximity parses a location search. The caller has already consumed the property and the keyword
// "within".
//
//	proximity = property "within" number "of" number "," number .
func (p *parser) proximity(property string, at Position) (Node, error) {
	meters, err := p.number(0, math.MaxFloat64, "must be a finite, non-negative distance in meters")
	if err != nil {
		return nil, err
	}
	if _, err := p.expect(tokOf); err != nil {
		return nil, err
	}
	lat, err := p.number(-90, 90, "must be a latitude between -90 and 90 degrees")
	if err != nil {
		return nil, err
	}
	if _, err := p.expect(tokComma); err != nil {
		return nil, err
	}
	lng, err := p.number(-180, 180, "must be a longitude between -180 and 180 degrees")
	if err != nil {
		return nil, err
	}
	return &Within{Property: property, Meters: meters, Lat: lat, Lng: lng, At: at}, nil
}

// number parses an integer or a decimal. If the value is outside [low, high], it returns an
// IllegalArgument error with the given problem description.
func (p *parser) number(low, high float64, problem string) (float64, error) {
	t, err := p.expect(tokNumber)
	if err != nil {
		return 0, err
	}
	n, ok := entity.ParseNumber(t.text)
	if !ok || n.Float < low || n.Float > high {
		return 0, tokenError(t, fault.IllegalArgument, problem)
	}
	return n.Float, nil
}

// ordering parses the following production. The result is discarded for a direct query, which
// returns entities in the listed order.
//
//	ordering = "order by" sortkey { "," sortkey } .
func (p *parser) ordering(q *Query) error {
	if !p.accept(tokOrderBy) {
		return nil
	}
	seen := map[string]bool{}
	for {
		name := p.tok
		key, err := p.sortKey()
		if err != nil {
			return err
		}
		if seen[key.Property] {
			return tokenError(name, fault.QueryParse, "is already a sort key")
		}
		seen[key.Property] = true
		q.Order = append(q.Order, key)
		if !p.accept(tokComma) {
			break
		}
	}
	if q.Direct != nil {
		q.Order = nil
	}
	return nil
}

// sortKey parses the following production:
//
//	sortkey = property [ "collate" string ] [ "asc" | "desc" ] .
//
// The collation may also follow the direction.
func (p *parser) sortKey() (SortKey, error) {
	property, err := p.property()
	if err != nil {
		return SortKey{}, err
	}
	collation, err := p.collation()
	key := SortKey{Property: property, Collation: collation, Desc: p.direction()}
	if err != nil {
		return key, err
	}
	if collation == "" {
		key.Collation, err = p.collation()
	}
	return key, err
}

// direction parses an optional "asc" or "desc", and reports whether it is "desc".
func (p *parser) direction() bool { return !p.accept(tokAsc) && p.accept(tokDesc) }

// property parses a property name, which may also be one of several keywords:
//
//	property = name | "asc" | "desc" | "contains" | "within" | "direct" .
func (p *parser) property() (string, error) {
	if p.tok.kind == tokQuoted {
		return casefold.String(unquote(p.take().text)), nil
	}
	if !isProperty(p.tok.kind) {
		return "", unexpected(p.tok)
	}
	if hasPosition(p.tok.text) {
		p.position = p.tok
	}
	return casefold.String(p.take().text), nil
}

// hasPosition reports whether a segment of a path consists of digits, as in "tags.0".
func hasPosition(path string) bool {
	for segment := range strings.SplitSeq(path, ".") {
		if segment != "" && strings.Trim(segment, "0123456789") == "" {
			return true
		}
	}
	return false
}

func isOperator(k kind) bool { return k >= tokNotEqual && k <= tokGreater }

func isProperty(k kind) bool {
	switch k {
	case tokName, tokAsc, tokDesc, tokContains, tokWithin, tokDirect:
		return true
	}
	return false
}

// ignored skips the tokens that follow a complete query. It returns an error for a malformed token
// or a rule variable.
// In strict mode, every such token is an error. A final limit clause is stored in q.
func (p *parser) ignored(q *Query) error {
	for p.tok.kind != tokEnd {
		if p.atLimit() {
			p.take()
			q.Limit = p.tok.text
		} else if p.strict && p.atWord("limit") {
			return tokenError(p.tok, fault.QueryParse, "cannot be parsed. It must be followed by only a number; pass offset as a parameter")
		} else if p.strict {
			return unexpected(p.tok)
		} else if q.Unparsed == "" {
			q.Unparsed = p.tok.text + p.lex.rest
		}
		switch p.tok.kind {
		case tokBadRune, tokBadEscape, tokOpenString, tokVariable, tokQuoted, tokNotEqual:
			return unexpected(p.tok)
		}
		p.take()
	}
	return nil
}
