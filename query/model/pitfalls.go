package model

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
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
	only       string            // if not empty, the only inner collection to warn about
	warnings   []string
}

// dependentWarnings returns the warnings of [ruleReview.checkInnerRules] for the stored rules of a
// dependent that concern one inner collection, whose read rule may have changed.
func dependentWarnings(dependent string, s *entity.Settings, inner string, lookup SettingsLookup) (warnings []string) {
	for which, row := range s.Rules {
		r, err := rule.Decode(row.Tree)
		if err != nil { // An empty tree does not decode.
			continue
		}
		review := ruleReview{collection: dependent, which: which, lookup: lookup, only: inner}
		review.checkInnerRules(r.Root(), false)
		warnings = append(warnings, review.warnings...)
	}
	return warnings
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

// checkInnerRules warns about each subquery that seems to rely on the inner collection's read
// rule: one without a condition, and one in a read rule that exposes the children of hidden
// entities. restricted specifies that an enclosing condition already tests the caller.
func (r *ruleReview) checkInnerRules(n ql.Node, restricted bool) {
	switch n := n.(type) {
	case *ql.And:
		for i, part := range n.List {
			others := slices.Delete(slices.Clone(n.List), i, i+1)
			r.checkInnerRules(joinNegatedPath(part, others), restricted || slices.ContainsFunc(others, testsCaller))
		}
	case *ql.Or:
		for _, part := range n.List {
			r.checkInnerRules(part, restricted)
		}
	case *ql.Subquery: // Resolving has moved each negation into its subquery.
		if n.IsInherited() {
			return
		}
		_, isConstant := n.Where.(*ql.Truth)
		if n.Negated && (isConstant || n.Column != "uuid") { // It does not follow a reference.
			return
		}
		// Content is not expected to be as private as the account of its author.
		mayExpose := r.which == entity.RuleRead && !restricted && n.Collection != users
		isReviewed := r.only == "" || r.only == n.Collection
		isSuspect := isConstant || mayExpose
		if isReviewed && isSuspect && r.selectsHidden(n) {
			r.warn("also matches entities of %s that the caller cannot read, because a subquery or path does not apply the read rule of %[1]s; repeat that rule's condition", n.Collection)
		}
		if !n.Negated {
			r.checkInnerRules(n.Where, restricted)
		}
	}
}

// joinNegatedPath returns n, unless n negates a test through a reference. It then adds the other
// operands of a conjunction that follow the same reference, because they restrict the same entity.
func joinNegatedPath(n ql.Node, others []ql.Node) ql.Node {
	path, ok := n.(*ql.Subquery)
	if !ok || !path.Negated || path.Column != "uuid" {
		return n
	}
	all := &ql.And{List: []ql.Node{requiredOfTarget(path)}}
	for _, other := range others {
		s, ok := other.(*ql.Subquery)
		if ok && s.Property == path.Property && s.Column == path.Column {
			all.List = append(all.List, requiredOfTarget(s))
		}
	}
	joined := *path
	joined.Negated = false
	joined.Where = all
	return &joined
}

// requiredOfTarget returns the condition that a subquery requires of the entity that it refers to.
func requiredOfTarget(n *ql.Subquery) ql.Node {
	if n.Negated {
		return &ql.Not{Of: n.Where}
	}
	return n.Where
}

// selectsHidden reports whether a branch of a subquery's condition neither tests the caller nor
// repeats the inner collection's read rule.
func (r *ruleReview) selectsHidden(n *ql.Subquery) bool {
	inner := r.settings(n.Collection)
	read, err := rule.Decode(inner.Rules[entity.RuleRead].Tree)
	if err != nil { // An empty tree does not decode.
		return false
	}
	read, err = ResolveRule(read, inner, r.lookup)
	if err != nil {
		return false
	}
	return !isCovered(requiredOfTarget(n), read.Root())
}

// isCovered reports whether each branch of a condition tests the caller or implies the rule read.
func isCovered(n, read ql.Node) bool {
	if or, ok := n.(*ql.Or); ok {
		return every(or.List, func(part ql.Node) bool { return isCovered(part, read) })
	}
	if testsCaller(n) || implies(n, read) {
		return true
	}
	switch n := n.(type) {
	case *ql.And:
		return slices.ContainsFunc(n.List, func(part ql.Node) bool { return isCovered(part, read) })
	case *ql.Subquery: // Resolving has merged the branches that follow the same reference.
		or, ok := n.Where.(*ql.Or)
		return ok && !n.Negated && every(or.List, func(part ql.Node) bool {
			branch := *n
			branch.Where = part
			return isCovered(&branch, read)
		})
	}
	return false
}

// testsCaller reports whether each branch of a condition requires a particular user, group or
// property of the caller.
func testsCaller(n ql.Node) bool {
	switch n := n.(type) {
	case *ql.And:
		return slices.ContainsFunc(n.List, testsCaller)
	case *ql.Or:
		return len(n.List) > 0 && every(n.List, testsCaller)
	case *ql.Subquery:
		return n.IsInherited() || (!n.Negated && testsCaller(n.Where))
	case *ql.Caller:
		return n.Variable != ql.Now
	case *ql.Member:
		return n.Group != entity.RegisteredGroup.String() && n.Group != entity.AnonymousGroup.String()
	case *ql.Attribute:
		return true
	}
	return false
}

// implies reports whether the structure of two conditions shows that b is true whenever a is.
func implies(a, b ql.Node) bool {
	impliesB := func(part ql.Node) bool { return implies(part, b) }
	followsFromA := func(part ql.Node) bool { return implies(a, part) }
	switch b := b.(type) {
	case *ql.Truth:
		return b.Value
	case *ql.And:
		return every(b.List, followsFromA)
	case *ql.Or:
		if slices.ContainsFunc(b.List, followsFromA) {
			return true
		}
	}
	switch a := a.(type) {
	case *ql.And:
		return slices.ContainsFunc(a.List, impliesB)
	case *ql.Or:
		return every(a.List, impliesB)
	case *ql.Subquery:
		other, ok := b.(*ql.Subquery)
		if ok && !a.Negated && !other.Negated {
			isSameSet := a.Property == other.Property && a.Column == other.Column && a.Collection == other.Collection
			return isSameSet && implies(a.Where, other.Where)
		}
	}
	return ql.Format(a) == ql.Format(b)
}

func every(list []ql.Node, match func(ql.Node) bool) bool {
	return !slices.ContainsFunc(list, func(n ql.Node) bool { return !match(n) })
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
