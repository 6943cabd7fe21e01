package model

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file finds valid rules that grant more than their authors are likely to expect. The state
// machine does not use it.

// ruleReview collects the warnings for one resolved rule.
type ruleReview struct {
	collection string
	which      int // position of the rule
	lookup     SettingsLookup
	schemas    map[string]*Paths // cache of [SchemaPaths], by collection
	warnings   []string
}

func (r *ruleReview) warn(format string, args ...any) {
	source := "the " + entity.RuleNames[r.which] + " rule of " + r.collection + " "
	r.warnings = append(r.warnings, source+fmt.Sprintf(format, args...))
}

// settings returns the settings of a collection. Resolving the rule has already read them.
func (r *ruleReview) settings(collection string) *entity.Settings {
	s, _ := r.lookup(collection)
	if s == nil {
		return new(entity.DefaultSettings())
	}
	return s
}

// testedPath is the path of a test, relative to the entity of an enclosing condition.
type testedPath struct {
	path    string
	negated bool // whether the test is negated within that condition
	// collection has the part of path that follows the last reference, which starts at offset.
	collection string
	offset     int
	lists      []string // prefixes of path that are lists of references
}

// checkArrays warns about the tests in a condition on a collection that are meant for one element
// of an array, but can match different elements. It returns the paths of all tests.
func (r *ruleReview) checkArrays(collection string, n ql.Node) (paths []testedPath) {
	switch n := n.(type) {
	case *ql.And:
		return r.checkOperands(collection, n.List, func(a, b *testedPath) bool { return !a.negated || !b.negated })
	case *ql.Or: // Two negated operands are a negated conjunction.
		return r.checkOperands(collection, n.List, func(a, b *testedPath) bool { return a.negated && b.negated })
	case *ql.Not:
		paths = r.checkArrays(collection, n.Of)
		for i := range paths {
			paths[i].negated = !paths[i].negated
		}
		return paths
	case *ql.Subquery:
		return r.checkSubqueryArrays(collection, n)
	}
	if path := pathOf(n); path != "" {
		return []testedPath{{path: path, collection: collection}}
	}
	return nil
}

func (r *ruleReview) checkSubqueryArrays(collection string, n *ql.Subquery) []testedPath {
	paths := r.checkArrays(n.Collection, n.Where)
	if n.Column != "uuid" { // Two such subqueries are not expected to select the same entity.
		return []testedPath{{path: n.Property, negated: n.Negated, collection: collection}}
	}
	prefix := n.Property + "."
	for i := range paths {
		p := &paths[i]
		p.path = prefix + p.path
		p.offset += len(prefix)
		p.negated = p.negated != n.Negated
		for j := range p.lists {
			p.lists[j] = prefix + p.lists[j]
		}
		if IsList(r.settings(collection), n.Property) {
			p.lists = append(p.lists, n.Property)
		}
	}
	return paths
}

// checkOperands implements [ruleReview.checkArrays] for "and" and "or". areJoined reports whether
// the operator requires both tests.
func (r *ruleReview) checkOperands(collection string, operands []ql.Node, areJoined func(a, b *testedPath) bool) (paths []testedPath) {
	for _, operand := range operands {
		next := r.checkArrays(collection, operand)
		for _, a := range paths {
			for _, b := range next {
				if a.path != b.path && areJoined(&a, &b) {
					r.checkPair(&a, &b)
				}
			}
		}
		paths = append(paths, next...)
	}
	return paths
}

// checkPair warns if a common prefix of two paths can be an array.
func (r *ruleReview) checkPair(a, b *testedPath) {
	for end := len(a.path) - 1; end > 0; end-- {
		if a.path[end] != '.' || !strings.HasPrefix(b.path, a.path[:end+1]) {
			continue
		}
		prefix := a.path[:end]
		if slices.Contains(a.lists, prefix) {
			r.warn("tests several paths through the list %s, and each test can match a different entity; put them in one subquery", prefix)
			return
		}
		if end > a.offset && end > b.offset && r.mayBeArray(a.collection, prefix[a.offset:]) {
			r.warn(`tests several paths below %s, and in an array each test can match a different element; `+
				`store the elements in their own collection, or declare "type": "object" in the schema if it is never an array`, prefix)
			return
		}
	}
}

// mayBeArray reports whether the schema of a collection fails to declare a path as a single object.
func (r *ruleReview) mayBeArray(collection, path string) bool {
	if topLevel(path) == fileMetadata {
		return false
	}
	if r.schemas[collection] == nil {
		r.schemas[collection] = SchemaPaths(r.settings(collection).Schema)
	}
	n, _ := r.schemas[collection].root.find(path)
	return n == nil || !n.allowsObject || n.allowsArray || n.hasItems
}
