package ql

import (
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// Limits on a rule together with the conditions that it inherits. They are part of the replication
// protocol.
const (
	MaxExpandedSubqueries  = 16
	MaxExpandedLevels      = 6
	MaxExpandedComparisons = 64
)

// Inheritance selects the rules of a reference's target that a [Subquery] applies.
type Inheritance uint8

// These are the tests that inherit rules. The zero value means that a subquery inherits nothing.
const (
	Readable  Inheritance = 1 + iota // the read rule
	Updatable                        // the read rule and the update rule
)

// String returns the name of the test as it is written in a rule.
func (i Inheritance) String() string {
	return [...]string{Readable: "readable", Updatable: "updatable"}[i]
}

// IsInherited reports whether the subquery represents "readable" or "updatable".
func (n *Subquery) IsInherited() bool { return n.Inherits != 0 }

// Text returns "readable(PROPERTY)" or "updatable(PROPERTY)" for a subquery that is inherited.
func (n *Subquery) Text() string {
	return n.Inherits.String() + "(" + string(appendProperty(nil, n.Property)) + ")"
}

// NegatedInheritance returns an inherited subquery that is under "not" or "not in", or nil if the
// condition has none.
func NegatedInheritance(condition Node) (found *Subquery) {
	Walk(condition, func(n Node) {
		if found != nil {
			return
		}
		switch n := n.(type) {
		case *Not:
			found = firstInherited(n.Of)
		case *Subquery:
			if n.Negated {
				found = firstInherited(n.Where)
			} else {
				found = NegatedInheritance(n.Where)
			}
		}
	})
	return found
}

func firstInherited(condition Node) *Subquery {
	for _, s := range Subqueries(condition) {
		if s.IsInherited() {
			return s
		}
	}
	return nil
}

// checkInheritance returns an error if a rule negates an inherited subquery. A rule is not true if
// it is unknown, so its negation could grant access to a caller who signs out.
func checkInheritance(root Node) error {
	s := NegatedInheritance(root)
	if s == nil {
		return nil
	}
	return fault.New(fault.IllegalArgument, "%.100s must not be under not or not in, because losing access to its target would grant access (%s)", s.Text(), s.At)
}

// atInheritance returns the test that the input continues with, or 0.
func (p *parser) atInheritance() Inheritance {
	for _, i := range [...]Inheritance{Readable, Updatable} {
		if p.atWord(i.String()) && p.peek() == tokOpen {
			return i
		}
	}
	return 0
}

// inheritance parses the following production:
//
//	inheritance = ( "readable" | "updatable" ) "(" property ")" .
func (p *parser) inheritance(inherits Inheritance) (Node, error) {
	name := p.take()
	if p.rule == nil {
		return nil, tokenError(name, fault.IllegalArgument, "can be used only in a rule. In a query, a subquery already applies the read rule of its collection")
	}
	p.rule.New = true
	p.take()
	argument := p.tok
	property, err := p.path(name.at)
	if err != nil {
		return nil, err
	}
	if property == "" || strings.Contains(property, ".") {
		return nil, tokenError(argument, fault.IllegalArgument, "must be a top-level reference. To inherit through several references, use "+
			inherits.String()+" in the rule of each collection")
	}
	if _, err := p.expect(tokClose); err != nil {
		return nil, err
	}
	return &Subquery{Property: property, Column: "uuid", Where: &Truth{Value: true}, Inherits: inherits, At: name.at}, nil
}

// errNoCondition returns the [RuleSyntax.Misleading] for a rule's "in" subquery without "where".
func errNoCondition(n *Subquery) error {
	remedy := "where readable(REFERENCE) or another condition"
	if n.Column == "uuid" {
		remedy = (&Subquery{Property: n.Property, Inherits: Readable}).Text() + " to apply its read rule"
	}
	return fault.New(fault.IllegalArgument, "subquery on collection %.100s must have a condition, because a subquery in a rule ignores the rules of that collection; "+
		"write %.200s, or add 'where true' to match all of its entities (%s)", n.Collection, remedy, n.At)
}
