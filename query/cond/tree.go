package cond

import (
	"slices"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// A matcher stores the truth value of every subexpression, and updates those values as comparisons
// become true. It visits only the ancestors that a comparison affects, so the cost depends on the
// number of true comparisons and not on the size of the condition. The subexpressions that have
// variables, subqueries or "any" are evaluated afterward, from left to right and only as far as
// needed.

// treeNode is a subexpression of a condition. It is true if at least need of its children are
// true. If negate is set, the result is inverted.
type treeNode struct {
	parent int32 // index of the parent node; -1 for a root
	end    int32 // index that follows the last descendant
	need   int32
	base   int32 // number of true children before any comparison has been marked as true
	negate bool
	// deferred is the subexpression itself if it has variables, subqueries or "any", and otherwise
	// nil.
	deferred ql.Node
	element  *Condition // condition for one object, if the subexpression is an "any"
}

func (n *treeNode) isTrue(count int32) bool { return (n.base+count >= n.need) != n.negate }

// addNode appends the tree nodes for n and its descendants, and returns the index of the first.
func (b *Builder) addNode(n ql.Node, parent int32) int32 {
	c := &b.condition
	self := int32(len(c.nodes))
	c.nodes = append(c.nodes, treeNode{parent: parent, need: 1})
	var operands []ql.Node
	switch n := n.(type) {
	case *ql.And:
		operands, c.nodes[self].need = n.List, int32(len(n.List))
	case *ql.Or:
		operands = n.List
	case *ql.Not:
		operands, c.nodes[self].negate = []ql.Node{n.Of}, true
	case *ql.Truth:
		c.nodes[self].negate = n.Value
	case *ql.Member, *ql.Attribute, *ql.Subquery:
		c.nodes[self].deferred = n
	case *ql.Element:
		c.nodes[self].deferred = n
		c.nodes[self].element = b.compileElement(n)
	case *ql.Caller:
		c.nodes[self].deferred = n
		b.addComparison(n, self)
	default:
		b.addComparison(n, self)
	}
	for _, operand := range operands {
		child := b.addNode(operand, self)
		if c.nodes[child].isTrue(0) {
			c.nodes[self].base++
		}
		if c.nodes[child].deferred != nil {
			c.nodes[self].deferred = n
		}
	}
	c.nodes[self].end = int32(len(c.nodes))
	return self
}

// set marks a comparison as true and propagates the change toward the root.
func (m *Matcher) set(leaf int32) {
	if m.counts[leaf] != 0 {
		return
	}
	m.satisfied++
	for at, step := leaf, int32(1); at >= 0; at = m.condition.nodes[at].parent {
		before := m.IsTrue(at)
		m.counts[at] += step
		m.changed = append(m.changed, at)
		if m.IsTrue(at) == before {
			return
		}
		step = 1
		if before {
			step = -1
		}
	}
}

func (m *Matcher) setLeaves(leaves []int32) {
	m.steps += len(leaves)
	for _, leaf := range leaves {
		m.set(leaf)
	}
}

// IsTrue reports whether a condition without variables, subqueries and "any" is true for the entity
// that was read last.
func (m *Matcher) IsTrue(number int32) bool {
	return m.condition.nodes[number].isTrue(m.counts[number])
}

// Changed returns the numbers of the subexpressions that the last entity has affected. The result
// is valid until the next call of [Matcher.Read].
func (m *Matcher) Changed() []int32 { return m.changed }

// Result reports whether the entity that was read last satisfies the condition. Without a
// condition, every entity does. Result returns false with the error of a subquery.
func (m *Matcher) Result(e *entity.Entity) (bool, error) {
	ok := len(m.condition.nodes) == 0 || m.decide(e, 0, true)
	return ok && m.err == nil, m.err
}

// FirstFailed is like [Matcher.Result] for a conjunction, but returns the position of its first
// operand that is not true, or -1.
func (m *Matcher) FirstFailed(e *entity.Entity) (int, error) {
	for i, at := 0, int32(1); at < m.condition.nodes[0].end; i, at = i+1, m.condition.nodes[at].end {
		if !m.decide(e, at, true) || m.err != nil {
			return i, m.err
		}
	}
	return -1, nil
}

// decide evaluates a subexpression. positive is false below an odd number of negations. An unknown
// test takes the value that cannot make the whole condition true.
func (m *Matcher) decide(e *entity.Entity, at int32, positive bool) bool {
	switch n := m.condition.nodes[at].deferred.(type) {
	case nil:
		return m.IsTrue(at)
	case *ql.Not:
		return !m.decide(e, at+1, !positive)
	case *ql.And:
		return !m.hasOperand(e, at, positive, false)
	case *ql.Or:
		return m.hasOperand(e, at, positive, true)
	case *ql.Element:
		return m.hasElement(e, n.Property, m.condition.nodes[at].element, positive)
	case *ql.Subquery:
		ok := false
		if m.err == nil {
			ok, m.err = m.Subqueries.Test(n, *e)
		}
		return ok
	default:
		if !m.Variables.IsKnown(n) {
			return !positive
		}
		if _, compares := n.(*ql.Caller); compares {
			return m.IsTrue(at) && !(positive && slices.Contains(m.foreign, at))
		}
		return m.Variables.Holds(n, nil)
	}
}

// hasOperand reports whether an operand of a subexpression has the given value.
func (m *Matcher) hasOperand(e *entity.Entity, parent int32, positive, value bool) bool {
	for at := parent + 1; at < m.condition.nodes[parent].end; at = m.condition.nodes[at].end {
		if m.decide(e, at, positive) == value {
			return true
		}
	}
	return false
}
