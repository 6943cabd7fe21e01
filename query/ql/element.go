package ql

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// Limits on the operator "any". They are part of the replication protocol.
const (
	MaxElementLevels = 2
	maxElementPath   = 512 // in bytes; it is repeated in each path of the condition
)

// Element is true if one object at Property satisfies Where. It represents "a any (…)".
//
// The paths in Where are full paths, so they start with Property and a dot, although the text omits
// that prefix. Code that lists, checks or converts tests therefore needs no special case. Code that
// draws a conclusion about the entity from a test must use [Element.Implied].
type Element struct {
	Property string
	Where    Node // never nil; has no [Subquery], [Search], [Near] or [Within]
	At       Position
}

// Pos implements [Node].
func (n *Element) Pos() Position { return n.At }

func (n *Element) appendTo(dst []byte, _ int) []byte {
	return appendElement(dst, n.Property, n.Relative())
}

func appendElement(dst []byte, property string, relative Node) []byte {
	dst = append(appendName(dst, property), " any ("...)
	return append(relative.appendTo(dst, precLowest), ')')
}

// Relative returns a copy of n.Where whose paths are relative to the object.
func (n *Element) Relative() Node { return trimPrefix(n.Where, n.Property+".") }

// TrimPrefix returns a copy of n in which a prefix of n.Property is removed from all paths.
func (n *Element) TrimPrefix(prefix string) *Element {
	return &Element{Property: strings.TrimPrefix(n.Property, prefix), Where: trimPrefix(n.Where, prefix), At: n.At}
}

// trimPrefix returns a copy of the condition of an [Element] without a prefix of its paths.
func trimPrefix(n Node, prefix string) Node {
	trim := func(part Node) Node { return trimPrefix(part, prefix) }
	switch n := n.(type) {
	case *And:
		return &And{List: mapList(n.List, trim), At: n.At}
	case *Or:
		return &Or{List: mapList(n.List, trim), Written: trim(n.Written), At: n.At}
	case *Not:
		return &Not{Of: trim(n.Of), At: n.At}
	case *Element:
		return n.TrimPrefix(prefix)
	case *Compare:
		c := *n
		c.Property = strings.TrimPrefix(c.Property, prefix)
		return &c
	case *Caller:
		c := *n
		c.Property = strings.TrimPrefix(c.Property, prefix)
		return &c
	case *Contains:
		return &Contains{Property: strings.TrimPrefix(n.Property, prefix), Text: n.Text, At: n.At}
	case *In:
		return &In{Property: strings.TrimPrefix(n.Property, prefix), Values: n.Values, At: n.At}
	case *Exists:
		return &Exists{Property: strings.TrimPrefix(n.Property, prefix), Stored: n.Stored, At: n.At, Skipped: n.Skipped}
	}
	return n
}

func mapList(list []Node, convert func(Node) Node) []Node {
	mapped := make([]Node, len(list))
	for i, n := range list {
		mapped[i] = convert(n)
	}
	return mapped
}

// Implied returns a condition without "any" and "not" that is true for the entity whenever n is
// true. The converse does not hold, because different objects can satisfy its tests.
func (n *Element) Implied() Node { return implied(n.Where) }

func implied(n Node) Node {
	switch n := n.(type) {
	case *And:
		return All(mapList(n.List, implied)...)
	case *Or:
		return Any(mapList(n.List, implied)...)
	case *Not: // Another object can satisfy the operand.
		return &Truth{Value: true}
	case *Element:
		return n.Implied()
	}
	return n
}

// HasElement reports whether a condition, which may be nil, has an [Element] outside its
// subqueries.
func HasElement(n Node) bool {
	_, count := findNodes[*Element](n)
	return count > 0
}

// WithoutElements returns a condition without "any" that is true whenever n, which may be nil, is
// true. It does not change subqueries.
func WithoutElements(n Node) Node {
	if !HasElement(n) {
		return n
	}
	return MapTests(n, true, func(n Node, positive bool) Node {
		element, ok := n.(*Element)
		switch {
		case !ok:
			return n
		case positive:
			return element.Implied()
		}
		return &Truth{}
	})
}

// element parses the rest of the following production. The caller has already consumed the token
// name, and property is its full path.
//
//	element = property "any" "(" disjunction ")" .
func (p *parser) element(name token, property string) (Node, error) {
	operator := p.take()
	switch {
	case p.tok.kind != tokOpen:
		return nil, tokenError(operator, fault.QueryParse, "must be followed by a condition in parentheses, as in lines any (sku = 'tea' and count > 1)")
	case len(p.elements) == MaxElementLevels:
		return nil, tokenError(operator, fault.IllegalArgument, "exceeds the limit of 2 levels of any")
	case len(property) > maxElementPath || slices.Contains(strings.Split(property, "."), ""):
		return nil, tokenError(name, fault.IllegalArgument, "must be a path of at most 512 bytes without an empty name, because any follows it")
	}
	p.strict, p.extended = true, true
	p.hasElement = true
	p.elements = append(p.elements, elementPath{folded: property, spelled: p.spelling(name)})
	where, err := p.group()
	if err != nil {
		return nil, err
	}
	p.elements = p.elements[:len(p.elements)-1]
	return &Element{Property: property, Where: where, At: name.at}, nil
}

// elementPath is the full path of an "any" that encloses the parser's position.
type elementPath struct{ folded, spelled string }

// fullPath returns the full path of a case-folded property at the parser's position.
func (p *parser) fullPath(property string) string {
	if len(p.elements) == 0 {
		return property
	}
	return p.elements[len(p.elements)-1].folded + "." + property
}

// spelling returns the full path of a property at the parser's position, as the text spells it.
func (p *parser) spelling(name token) string {
	if name.kind == tokQuoted {
		name.text = unquote(name.text)
	}
	if len(p.elements) == 0 {
		return name.text
	}
	return p.elements[len(p.elements)-1].spelled + "." + name.text
}

// checkInElement returns an error if a test that starts with the given token is inside "any", and
// cannot apply to one object.
func (p *parser) checkInElement(first token, test Node) error {
	if len(p.elements) == 0 {
		return nil
	}
	switch test.(type) {
	case *Subquery, *Search, *Near, *Within:
		return tokenError(first, fault.IllegalArgument, "starts a test that cannot be used inside any; move subqueries, readable, updatable, search, near and within out of its parentheses")
	}
	return nil
}
