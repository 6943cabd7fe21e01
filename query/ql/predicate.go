package ql

import (
	"slices"

	"golang.org/x/text/language"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file parses the syntax that Usergrid does not have. Its words are not reserved, so they
// remain valid property names.

// Limits on the operators in this file.
const (
	MaxValues           = 200 // maximum number of values in the list of an [In]
	MaxSearchProperties = 8
)

// is reports whether the token is the given lowercase word, ignoring case.
func (t token) is(word string) bool { return t.kind == tokName && casefold.Equal(t.text, word) }

func (p *parser) atWord(word string) bool { return p.tok.is(word) }

// acceptWord consumes the current token if it is the given word, and reports whether it did.
func (p *parser) acceptWord(word string) bool { return p.atWord(word) && p.accept(tokName) }

// atLimit reports whether the rest of the input is "limit" followed by a number.
func (p *parser) atLimit() bool {
	ahead := p.lex
	return p.atWord("limit") && ahead.scan().kind == tokNumber && ahead.scan().kind == tokEnd
}

// predicate parses the rest of the following production. The caller has already consumed the
// property. If none of the operators follows, done is false and no token has been consumed.
//
//	predicate = property ( ( "!=" | "==" ) value | [ "not" ] "in" list | "is" [ "not" ] "null" ) | subquery | near .
func (p *parser) predicate(property string, at Position) (n Node, done bool, err error) {
	ahead, negated := p.lex, false
	switch {
	case p.atSubquery():
		n, err = p.subquery(property, at)
		return n, true, err
	case p.atWord("near"):
		n, err = p.near(property, at)
	case p.accept(tokExact):
		n, err = p.exactOperand(property, at)
	case p.accept(tokNotEqual):
		negated = true
		n, err = p.operand(Compare{Property: property, Op: Equal, Unequal: true, At: at})
	case p.atWord("in"), p.tok.kind == tokNot && ahead.scan().is("in"):
		negated = p.accept(tokNot)
		p.take()
		n, err = p.list(property, at)
	case p.acceptWord("is"):
		negated = !p.accept(tokNot)
		n = &Exists{Property: property, At: at}
		if !p.acceptWord("null") {
			err = unexpected(p.tok)
		}
	default:
		return nil, false, nil
	}
	p.strict, p.extended = true, true
	if negated {
		n = &Not{Of: n, At: at}
	}
	return n, true, err
}

// exactOperand parses the value that follows "==".
func (p *parser) exactOperand(property string, at Position) (_ Node, err error) {
	n := &Compare{Property: property, Op: Equal, Literal: true, At: at}
	if p.tok.kind == tokString {
		n.Exact = unquote(p.tok.text)
	}
	n.Value, err = p.value()
	return n, err
}

// near parses the rest of the following production, after the property:
//
//	near = property "near" string .
func (p *parser) near(property string, at Position) (Node, error) {
	operator := p.take()
	if p.rule != nil {
		return nil, tokenError(operator, fault.QueryParse, "cannot be used in a rule or in the condition of a write")
	}
	if p.tok.kind != tokString {
		return nil, tokenError(operator, fault.QueryParse, "must be followed by a quoted vector; convert an array of numbers with vector() of the client")
	}
	vector, err := entity.ParseVector(nil, unquote(p.take().text))
	if err != nil {
		return nil, tokenError(operator, fault.IllegalArgument, "has an invalid vector, which "+err.Error())
	}
	return &Near{Property: property, Vector: vector, IsApproximate: p.acceptWord("approximately"), At: at}, nil
}

// list parses the values of "in":
//
//	list = "(" [ value { "," value } ] ")" .
func (p *parser) list(property string, at Position) (Node, error) {
	if _, err := p.expect(tokOpen); err != nil {
		return nil, err
	}
	in := &In{Property: property, At: at}
	or := &Or{Written: in, At: at}
	for more := p.tok.kind != tokClose; more; more = p.accept(tokComma) {
		if len(in.Values) == MaxValues {
			return nil, tokenError(p.tok, fault.IllegalArgument, "exceeds the limit of 200 values in a list")
		}
		value, err := p.value()
		if err != nil {
			return nil, err
		}
		in.Values = append(in.Values, value)
		or.List = append(or.List, &Compare{Property: property, Op: Equal, Value: value, Literal: true, At: at})
	}
	_, err := p.expect(tokClose)
	return or, err
}

// rankedSearch parses the following production:
//
//	rankedSearch = "search" "(" string "," property { "," property } ")" .
func (p *parser) rankedSearch() (Node, error) {
	n := &Search{At: p.take().at}
	p.strict = true
	p.take()
	text, err := p.expect(tokString)
	if err != nil {
		return nil, err
	}
	n.Text = foldedText(text)
	if p.tok.kind != tokComma {
		return nil, tokenError(p.tok, fault.QueryParse, "cannot be parsed. Name the properties to search, as in search('text', title)")
	}
	for p.accept(tokComma) {
		if len(n.Properties) == MaxSearchProperties {
			return nil, tokenError(p.tok, fault.IllegalArgument, "exceeds the limit of 8 properties in a search")
		}
		property, err := p.property()
		if err != nil {
			return nil, err
		}
		if !slices.Contains(n.Properties, property) {
			n.Properties = append(n.Properties, property)
		}
	}
	_, err = p.expect(tokClose)
	return n, err
}

// collation parses an optional "collate" clause and returns its canonical language tag.
func (p *parser) collation() (string, error) {
	const maxTag = 64
	if !p.atWord("collate") || p.peek() != tokString {
		return "", nil
	}
	p.take()
	name := p.take()
	if len(name.text) <= maxTag {
		if tag, err := language.Parse(unquote(name.text)); err == nil {
			return tag.String(), nil
		}
	}
	return "", tokenError(name, fault.IllegalArgument, "is not a known BCP 47 language tag, such as 'sv' or 'und'")
}

// Walk calls visit for n and for every node below it. n may be nil. Walk enters the condition of
// an [Element], but not that of a [Subquery], which applies to another collection.
func Walk(n Node, visit func(Node)) {
	if n == nil {
		return
	}
	visit(n)
	var parts []Node
	switch n := n.(type) {
	case *And:
		parts = n.List
	case *Or:
		parts = n.List
		if n.Written != nil {
			if in, ok := n.Written.(*In); ok {
				visit(in)
			}
		}
	case *Not:
		Walk(n.Of, visit)
	case *Element:
		Walk(n.Where, visit)
	}
	for _, part := range parts {
		Walk(part, visit)
	}
}

// Search returns the query's [Search] condition, or nil if it has none. It returns an
// IllegalArgument error if there are several, or if one is an operand of "or" or "not".
func (q *Query) Search() (*Search, error) { return soleFactor[*Search](q.Where, "search") }

// Near is like [Query.Search] for the [Near] condition. It also returns an error if the query has
// such a condition and another sort order.
func (q *Query) Near() (*Near, error) {
	near, err := soleFactor[*Near](q.Where, "near")
	if near == nil {
		return nil, err
	}
	if _, circles := findNodes[*Within](q.Where); circles > 0 || q.Order != nil {
		return nil, fault.New(fault.IllegalArgument, "query with near must not have order by or within, because near sorts the results")
	}
	return near, nil
}

// HasNear reports whether the query has a [Near] condition, even in an invalid position.
func (q *Query) HasNear() bool {
	_, count := findNodes[*Near](q.Where)
	return count > 0
}

// IsApproximate reports whether the query has a [Near] condition that is approximate.
func (q *Query) IsApproximate() bool {
	near, count := findNodes[*Near](q.Where)
	return count > 0 && near.IsApproximate
}

// soleFactor returns the condition's only node of a type, which must be a conjunct, or nil.
func soleFactor[T Node](condition Node, operator string) (none T, err error) {
	found, count := findNodes[T](condition)
	if count > 1 || (count == 1 && !slices.Contains(appendFactors(nil, condition), Node(found))) {
		return none, fault.New(fault.IllegalArgument, "query must have at most one %s, and not under or or not", operator)
	}
	return found, nil
}

// findNodes returns the condition's last node of a type, and the number of such nodes.
func findNodes[T Node](condition Node) (found T, count int) {
	Walk(condition, func(n Node) {
		if n, ok := n.(T); ok {
			found, count = n, count+1
		}
	})
	return found, count
}
