// Package cond evaluates conditions of the query language. It is the only evaluator: queries, live
// queries, rules and the conditions of commands all use it.
//
// A comparison is true if any value at its path satisfies it. A test of a variable that has no
// value is unknown, and so is its negation. An entity matches only if the condition is true.
//
// A [Condition] is immutable, and a [Matcher] evaluates it for one entity at a time, in a single
// pass over the JSON, and one more for each "any". The package performs no I/O. The state machine
// uses it, so the results and the prices of the conditions that rules can have are part of the
// replication protocol.
package cond

import (
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Condition is a compiled condition. It is safe for concurrent use.
type Condition struct {
	nodes       []treeNode                // in preorder
	paths       map[string]*propertyTests // tests for the JSON properties, by path
	system      [systemProperties]*propertyTests
	last        *propertyTests // tests for the property that was added last
	selection   index.Selection
	comparisons int // number of tests that read the entity, without subqueries
	searches    []*searchTest
	searched    int // total number of properties in searches
	vectors     []vectorLeaf
	skipped     []skippedLeaf
	isRule      bool // whether the entity is read only as far as the comparisons need it
}

// systemProperty identifies a property that is stored outside an entity's JSON.
type systemProperty int

const (
	propCreated systemProperty = iota
	propModified
	propUUID
	propType
	systemProperties
)

var systemNames = map[string]systemProperty{"created": propCreated, "modified": propModified, "uuid": propUUID, "type": propType}

// IsSystem reports whether a property is stored outside an entity's JSON.
func IsSystem(property string) bool {
	_, ok := systemNames[property]
	return ok
}

// CompileRule compiles a condition that is within the limits of a rule and does not test the type.
func CompileRule(n ql.Node) *Condition {
	b := Builder{condition: Condition{isRule: true}}
	b.Add(n)
	return b.Build("")
}

// Builder compiles conditions. The zero value is ready to use.
type Builder struct {
	// Plan, if it is not nil, makes the properties that it does not index count as missing, except in
	// the comparisons of rules. It may change between calls.
	Plan *entity.IndexPlan

	condition Condition
	inElement bool // whether the condition applies to a nested object, which has no system properties
}

// Add adds a condition, and returns its number for [Matcher.IsTrue]. [Matcher.Result] evaluates the
// first condition.
func (b *Builder) Add(n ql.Node) int32 { return b.addNode(n, -1) }

// Observe makes a matcher pass the values at a path of the JSON to its [Observer], with the tag.
func (b *Builder) Observe(path string, tag int) {
	if w := b.testsFor(path, false); w != nil && !IsSystem(path) {
		w.observed = append(w.observed, tag)
	}
}

// Build returns the compiled condition for entities of a type. The builder must not be used again.
func (b *Builder) Build(typ string) *Condition {
	if w := b.condition.system[propType]; w != nil { // The result is the same for every entity.
		var m Matcher
		m.Use(&b.condition)
		m.testSystem(w, entity.Value{Class: entity.StringClass, String: casefold.String(typ)})
		for i, count := range m.counts {
			b.condition.nodes[i].base += count
		}
	}
	return &b.condition
}

// testsFor returns the tests for a property, or nil if the property counts as missing.
func (b *Builder) testsFor(property string, ignorePlan bool) *propertyTests {
	c := &b.condition
	if !ignorePlan && b.Plan != nil && !b.Plan.Covers(property) {
		return nil
	}
	if p, ok := systemNames[property]; ok && !b.inElement {
		if c.system[p] == nil {
			c.system[p] = new(propertyTests)
			c.last = c.system[p]
		}
		return c.system[p]
	}
	if c.paths == nil {
		c.paths = map[string]*propertyTests{}
	}
	if c.paths[property] == nil {
		c.paths[property] = new(propertyTests)
		c.last = c.paths[property]
		if c.isRule {
			c.selection.Paths = append(c.selection.Paths, property)
		}
	}
	return c.paths[property]
}

// addComparison adds a comparison to the tests for the property that it refers to.
func (b *Builder) addComparison(n ql.Node, leaf int32) {
	b.condition.comparisons++
	switch n := n.(type) {
	case *ql.Compare:
		if w := b.testsFor(n.Property, n.Stored); w != nil {
			w.compare(n, leaf, b.condition.isRule)
		}
	case *ql.Caller:
		w := b.testsFor(n.Property, true)
		w.variables = append(w.variables, leaf)
	case *ql.Contains:
		if w := b.testsFor(n.Property, false); w != nil {
			w.contains(n, leaf)
		}
	case *ql.Within:
		if w := b.testsFor(n.Property, false); w != nil {
			w.within(n, leaf)
		}
	case *ql.Exists:
		if n.Skipped != 0 {
			b.condition.skipped = append(b.condition.skipped, skippedLeaf{n, leaf})
		} else if IsSystem(n.Property) && !b.inElement {
			b.condition.nodes[leaf].base = 1
		} else if w := b.testsFor(n.Property, n.Stored); w != nil {
			w.present = append(w.present, leaf)
			b.condition.selection.Below = true
		}
	case *ql.Search:
		b.addSearch(n, leaf)
	case *ql.Near:
		b.condition.vectors = append(b.condition.vectors, vectorLeaf{n, leaf})
	}
}
