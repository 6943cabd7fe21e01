package ql

import (
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
)

// Limits on the subqueries of one condition. They are part of the replication protocol.
const (
	MaxSubqueries     = 4
	MaxSubqueryLevels = 2
)

// Subquery is true if a UUID in Property is also in the Column of an entity of
// Collection that matches Where. All names are case-folded. Package query/model must resolve a
// subquery before it can be evaluated.
type Subquery struct {
	Property   string
	Negated    bool // whether the operator is "not in"
	Column     string
	Collection string
	Where      Node // condition on the inner entity; never nil
	At         Position
	ColumnAt   Position
	// Inherits is not zero if a rule has "readable" or "updatable". Resolving the rule then sets
	// Collection to the target of Property, and Where to the rules of that collection.
	Inherits Inheritance

	Resolved bool
	// Key lists the properties of the unique key or lookup that finds the inner entities, in the order
	// of its constraint. It is nil if Column is "uuid", or if a query must search the inner
	// collection.
	Key    []string
	Lookup bool // whether Key describes a lookup, which only rules use
	// Guarded is true if deleting an entity that Property or Where refers to must not make a rule's
	// "not in" true. It is false if the rule was resolved under protocol 12.
	Guarded bool
	Target  string // collection that Property refers to; empty unless Guarded
	// DeniesOrphans is true if the inherited rules deny the inner entities that a pending cascade will
	// delete.
	DeniesOrphans bool

	// Stored is true if the subquery comes from a rule. It then ignores the inner collection's rules,
	// and "not in" is also false unless Property holds one or more UUIDs and nothing else.
	Stored bool
	Every  bool      // whether "in" must hold for every value of Property, instead of any
	Origin *Subquery // the rule's subquery before its variables were substituted; nil unless Stored
}

// Pos implements [Node].
func (n *Subquery) Pos() Position { return n.At }

func (n *Subquery) appendTo(dst []byte, _ int) []byte {
	if n.IsInherited() && !n.Stored { // A substituted rule must show the condition that it applies.
		return append(dst, n.Text()...)
	}
	name := appendProperty
	if n.Property == "direct" { // Without quotes, "direct in" starts a direct query.
		name = appendName
	}
	dst = name(dst, n.Property)
	if n.Negated {
		dst = append(dst, " not"...)
	}
	dst = appendProperty(append(dst, " in (select "...), n.Column)
	dst = appendName(append(dst, " from "...), n.Collection)
	if truth, ok := n.Where.(*Truth); !ok || !truth.Value {
		dst = n.Where.appendTo(append(dst, " where "...), precLowest)
	}
	return append(dst, ')')
}

// Subqueries returns the subqueries of a condition, which may be nil. Each is followed by the
// subqueries that it contains.
func Subqueries(n Node) (list []*Subquery) {
	Walk(n, func(n Node) {
		if s, ok := n.(*Subquery); ok {
			list = append(append(list, s), Subqueries(s.Where)...)
		}
	})
	return list
}

// Fixed returns the first [Compare] or [Caller] in the top-level conjunction of n that requires a
// property to equal one value, or nil if there is none.
func Fixed(n Node, property string) Node {
	switch n := n.(type) {
	case *And:
		for _, part := range n.List {
			if found := Fixed(part, property); found != nil {
				return found
			}
		}
	case *Or:
		if len(n.List) == 1 {
			return Fixed(n.List[0], property)
		}
	case *Compare:
		if n.Property == property && n.Op == Equal && !n.IsPattern() {
			return n
		}
	case *Caller:
		if n.Property == property && n.Variable == User {
			return n
		}
	}
	return nil
}

// atSubquery reports whether the input continues with `[ "not" ] "in" "(" "select"`.
func (p *parser) atSubquery() bool {
	ahead, t := p.lex, p.tok
	if t.kind == tokNot {
		t = ahead.scan()
	}
	return t.is("in") && ahead.scan().kind == tokOpen && ahead.scan().kind == tokSelect
}

// subquery parses the rest of the following production, after the first property:
//
//	subquery = property [ "not" ] "in" "(" "select" property "from" name [ "where" disjunction ] ")" .
func (p *parser) subquery(property string, at Position) (_ Node, err error) {
	n := &Subquery{Property: property, Negated: p.accept(tokNot), Where: &Truth{Value: true}, At: at}
	p.take()
	p.take()
	p.strict = true
	if p.level == MaxSubqueryLevels {
		return nil, tokenError(p.tok, fault.IllegalArgument, "exceeds the limit of 2 levels of subqueries")
	}
	p.take()
	p.level++
	n.ColumnAt = p.tok.at
	if n.Column, err = p.path(n.ColumnAt); err != nil {
		return nil, err
	}
	if !p.acceptWord("from") {
		return nil, unexpected(p.tok)
	}
	collection, err := p.name()
	if err != nil {
		return nil, err
	}
	n.Collection = casefold.String(collection)
	if p.accept(tokWhere) {
		position := p.position
		if n.Where, err = p.disjunction(); err != nil {
			return nil, err
		}
		if n.Negated {
			p.checkNegated(position)
		}
	} else if p.rule != nil && !n.Negated {
		p.misleading = errNoCondition(n)
	}
	p.level--
	if p.tok.kind == tokOrderBy || p.atWord("limit") {
		return nil, tokenError(p.tok, fault.IllegalArgument, "cannot be used in a subquery")
	}
	_, err = p.expect(tokClose)
	return n, err
}
