package cond

import (
	"maps"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// These constants are the prices of "any" in a command, in addition to those of reading the JSON
// and comparing its values. They are part of the replication protocol; see package work.
const (
	priceObject     work.Units = 200 // cost of starting a search for objects, or testing one of them
	priceObjectNode work.Units = 20  // cost of one subexpression for one object
)

// unitsPerStep converts the price of "any" to the steps of a query. A query pays for each traversal
// as a command does, because every "any" reads the entity again.
const unitsPerStep work.Units = 32

// maxSelectedPaths is the number of paths up to which a query's "any" skips the other members of an
// object. Skipping compares each member with every path.
const maxSelectedPaths = 16

// compileElement compiles the condition of "any" for one object. It ignores b.Plan, because a
// query with "any" does not depend on the index settings.
func (b *Builder) compileElement(n *ql.Element) *Condition {
	inner := Builder{condition: Condition{isRule: b.condition.isRule}, inElement: true}
	inner.Add(n.Relative())
	c := inner.Build("")
	if !c.isRule && len(c.paths) <= maxSelectedPaths {
		c.selection.Paths = slices.Collect(maps.Keys(c.paths))
	}
	return c
}

// hasElement reports whether an object at a path of e satisfies a condition. It passes positive to
// [Matcher.decide], so the result is unknown if no object is true and one is unknown.
func (m *Matcher) hasElement(e *entity.Entity, path string, c *Condition, positive bool) (found bool) {
	if !m.Spend(int(priceObject / unitsPerStep)) {
		return false
	}
	m.Price.Add(priceObject)
	inner := m.lendInner(c)
	meters := index.Selection{Meter: m.Price, Tally: inner.tally}
	err := m.flat.Objects(e.JSON, path, meters, func(object []byte) bool {
		element := entity.Entity{ID: e.ID, JSON: object}
		found = inner.matchesObject(&element, positive)
		return !found && inner.err == nil
	})
	inner.spendTally()
	m.reclaimInner()
	m.failFlatten(e, err)
	return found && m.err == nil
}

// matchesObject evaluates the condition of "any" for the object in element.JSON.
func (m *Matcher) matchesObject(element *entity.Entity, positive bool) bool {
	c := m.condition
	m.reset()
	price := priceObject + work.Of(len(c.nodes), priceObjectNode)
	m.Price.Add(price)
	m.tally.Add(price)
	if m.spendTally() && len(c.paths) > 0 {
		m.flatten(element, c.selection, m)
	}
	m.testSkipped(element)
	return m.err == nil && m.decide(element, 0, positive)
}

// spendTally calls [Matcher.Spend] for the work in m.tally, and resets it.
func (m *Matcher) spendTally() bool {
	steps := int(m.tally.Used() / unitsPerStep)
	*m.tally = work.Meter{}
	return m.Spend(steps)
}

// lendInner returns m.inner, prepared to evaluate a condition with the variables and the meters of
// m. The caller must call [Matcher.reclaimInner] afterward.
func (m *Matcher) lendInner(c *Condition) *Matcher {
	if m.inner == nil {
		m.inner = &Matcher{tally: new(work.Meter)}
	}
	inner := m.inner
	inner.Use(c)
	inner.Variables = m.Variables
	inner.Written = m.Written
	inner.Meter, inner.Price = m.Meter, m.Price
	inner.work, inner.steps = m.work, m.steps
	return inner
}

// reclaimInner takes over the work and the error of m.inner, which must not keep a request alive.
func (m *Matcher) reclaimInner() {
	inner := m.inner
	m.work, m.steps = inner.work, inner.steps
	m.err = inner.err
	inner.Variables = nil
	inner.Meter, inner.Price = nil, nil
}
