package query

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// A ScopeMatcher determines which of many scopes over one collection contain an entity. It is not
// safe for concurrent use.
//
// A comparison that several scopes share is evaluated only once. Each scope is registered under
// trigger comparisons, at least one of which must be true for the scope to match, and is evaluated
// only if a trigger is true. For example, 10,000 scopes of the form "owner = … and done = false"
// cost about as much as one.
//
// Wildcard patterns are an exception. The time to match a pattern depends on the value, and the
// client chooses the pattern, so a scope's patterns are matched only against entities that its
// viewer may read. For "any", only the comparisons that it implies are shared, and each scope that
// they select then evaluates the objects.
type ScopeMatcher struct {
	matcher   cond.Matcher
	builder   *cond.Builder    // nil after construction
	leaves    map[string]int32 // maps the text of a comparison to its node in the condition tree
	uses      []int64          // number of scopes that use each comparison, indexed by node
	exprs     []scopeExpr      // condition of each scope
	triggered [][]int32        // for each comparison, the scopes to evaluate if it is true; indexed by tree node
	always    []int32          // scopes that have no trigger and must be evaluated for every entity
	found     []int32

	// deferred holds separate matchers for the read rules and query conditions that exprs does not
	// decide, keyed by scope index. A scope's read rule comes first.
	deferred map[int32][]*matcher
}

// scopeExpr is a boolean expression over the shared comparisons.
type scopeExpr struct {
	kind   exprKind
	nodeID int32 // tree node of the comparison, if kind is exprCompare
	equal  bool  // whether the comparison is an equality
	parts  []scopeExpr
}

type exprKind uint8

const (
	exprFalse exprKind = iota
	exprCompare
	exprAnd
	exprOr
	exprNot
)

// NewScopeMatcher returns a matcher for one or more scopes. Both the construction and every call to
// [ScopeMatcher.Match] report their work to meter, which may be nil.
func NewScopeMatcher(scopes []*Scope, meter EvaluationMeter) *ScopeMatcher {
	n := &ScopeMatcher{leaves: map[string]int32{}, exprs: make([]scopeExpr, len(scopes)), deferred: map[int32][]*matcher{}}
	l := &n.matcher
	l.Meter, n.builder = meter, new(cond.Builder)
	for i, s := range scopes {
		n.exprs[i], n.builder.Plan = scopeExpr{kind: exprAnd}, &s.plan
		if s.rule != nil && s.candidates == nil { // Evaluate the read rule first, so that the condition is never evaluated for a hidden entity.
			n.require(i, s, s.rule)
		}
		if s.candidates != nil {
			n.exprs[i] = n.add(s.candidates)
		} else if s.rule != nil && hasPattern(s.condition) {
			n.addDeferred(i, s, s.condition)
		} else if s.condition != nil {
			n.require(i, s, s.condition)
		}
		if s.plan.None && needsIndexes(s.condition) {
			n.exprs[i] = scopeExpr{kind: exprFalse}
		}
	}
	l.Use(n.builder.Build(scopes[0].From.Type))
	n.triggered = make([][]int32, len(n.uses))
	for i := range n.exprs {
		triggerNodes, _, always := n.triggers(&n.exprs[i])
		if always {
			n.always = append(n.always, int32(i))
			continue
		}
		for _, nodeID := range triggerNodes {
			n.triggered[nodeID] = append(n.triggered[nodeID], int32(i))
		}
	}
	n.leaves = nil
	n.uses = nil
	n.builder = nil
	return n
}

// require adds the read rule or the query condition of s to the expression of scope i.
func (n *ScopeMatcher) require(i int, s *Scope, condition ql.Node) {
	n.exprs[i].parts = append(n.exprs[i].parts, n.add(ql.WithoutElements(condition)))
	if ql.HasElement(condition) {
		n.addDeferred(i, s, condition)
	}
}

// addDeferred gives scope i a separate matcher for the read rule or the query condition of s.
func (n *ScopeMatcher) addDeferred(i int, s *Scope, condition ql.Node) {
	n.matcher.Pace(conditionSize(condition) / 4)
	own := new(matcher)
	own.Meter = n.matcher.Meter
	own.init(condition, nil, &s.plan, s.From.Type)
	n.deferred[int32(i)] = append(n.deferred[int32(i)], own)
}

// hasPattern reports whether a condition contains a substring search: either a wildcard pattern or
// text in a script written without spaces. The condition may be nil.
func hasPattern(n ql.Node) bool {
	switch n := n.(type) {
	case *ql.And:
		return slices.ContainsFunc(n.List, hasPattern)
	case *ql.Or:
		return slices.ContainsFunc(n.List, hasPattern)
	case *ql.Not:
		return hasPattern(n.Of)
	case *ql.Element:
		return hasPattern(n.Where)
	case *ql.Compare:
		return n.IsPattern()
	case *ql.Search:
		return true
	case *ql.Contains:
		return ql.HasWildcard(n.Text) || index.HasRuns(n.Text)
	}
	return false
}

// add compiles a condition into a scopeExpr and registers its comparisons. The condition must not
// have "any".
func (n *ScopeMatcher) add(node ql.Node) scopeExpr {
	switch node := node.(type) {
	case *ql.And:
		return scopeExpr{kind: exprAnd, parts: n.addAll(node.List)}
	case *ql.Or:
		return scopeExpr{kind: exprOr, parts: n.addAll(node.List)}
	case *ql.Not:
		return scopeExpr{kind: exprNot, parts: n.addAll([]ql.Node{node.Of})}
	case *ql.Truth:
		if node.Value {
			return scopeExpr{kind: exprAnd}
		}
		return scopeExpr{kind: exprFalse}
	}
	l, text := &n.matcher, ql.Format(node)
	// Pace is called here only to let other queries run, so its result is ignored. If the context
	// is canceled, Match reports the error later.
	l.Pace(keySteps + len(text))
	c, compares := node.(*ql.Compare)
	switch {
	case !needsIndexes(node):
		text += " stored"
	case n.builder.Plan.All: // The plans of the scopes can differ; see [settingsFor].
		text += " all"
	}
	nodeID, known := n.leaves[text]
	if !known {
		nodeID = n.builder.Add(node)
		n.leaves[text], n.uses = nodeID, append(n.uses, 0)
	}
	n.uses[nodeID]++
	return scopeExpr{kind: exprCompare, nodeID: nodeID, equal: compares && c.Op == ql.Equal}
}

func (n *ScopeMatcher) addAll(nodes []ql.Node) []scopeExpr {
	parts := make([]scopeExpr, len(nodes))
	for i, node := range nodes {
		parts[i] = n.add(node)
	}
	return parts
}

// triggers selects the comparisons that trigger the evaluation of t. Whenever t is true, at least
// one of them is also true. The cost result estimates the number of scopes that depend on those
// comparisons. If no such comparisons exist, the last result is true, and t must be evaluated for
// every entity.
func (n *ScopeMatcher) triggers(t *scopeExpr) (triggerNodes []int32, cost int64, always bool) {
	const rangePenalty = 1 << 32 // Prefer equalities as triggers, because ranges match more entities.
	switch t.kind {
	case exprFalse:
		return nil, 0, false
	case exprCompare:
		// Comparisons of the entity type are evaluated in advance, because the result is the same
		// for the whole collection. A comparison that is already true here is therefore true for
		// every entity.
		if n.matcher.IsTrue(t.nodeID) {
			return nil, 0, true
		}
		cost = n.uses[t.nodeID]
		if !t.equal {
			cost += rangePenalty
		}
		return []int32{t.nodeID}, cost, false
	case exprAnd:
		always = true
		for i := range t.parts {
			if g, c, a := n.triggers(&t.parts[i]); !a && (always || c < cost) {
				triggerNodes = g
				cost = c
				always = false
			}
		}
		return triggerNodes, cost, always
	case exprOr:
		for i := range t.parts {
			g, c, a := n.triggers(&t.parts[i])
			if a {
				return nil, 0, true
			}
			triggerNodes = append(triggerNodes, g...)
			cost += c
		}
		return triggerNodes, cost, false
	default:
		return nil, 0, true
	}
}

// Match returns the sorted indexes of the scopes that contain an entity. The result is valid until
// the next call. Match returns an error if the entity is corrupt or if the meter stops the
// evaluation. A scope with subqueries can be a false positive; see [Scope.Confirm].
func (n *ScopeMatcher) Match(e *entity.Entity) ([]int32, error) {
	n.found = n.found[:0]
	if err := n.matcher.Read(e); err != nil {
		return nil, err
	}
	n.evalScopes(n.always)
	for _, nodeID := range n.matcher.Changed() {
		n.evalScopes(n.triggered[nodeID])
	}
	if n.matcher.Err() != nil {
		return nil, n.matcher.Err()
	}
	slices.Sort(n.found)
	n.found = slices.Compact(n.found) // A scope can be triggered by more than one comparison.
	if len(n.deferred) == 0 {
		return n.found, nil
	}
	return n.matchDeferred(e)
}

// matchDeferred evaluates the deferred conditions of the scopes in n.found and removes the scopes
// that do not match.
func (n *ScopeMatcher) matchDeferred(e *entity.Entity) ([]int32, error) {
	kept := n.found[:0]
	for _, i := range n.found {
		matches, err := n.matchAll(n.deferred[i], e)
		if err != nil {
			return nil, err
		}
		if matches {
			kept = append(kept, i)
		}
	}
	return kept, nil
}

// matchAll reports whether an entity satisfies each of the matchers, which it evaluates in order.
func (n *ScopeMatcher) matchAll(list []*matcher, e *entity.Entity) (bool, error) {
	for _, l := range list {
		if !n.matcher.Pace(keySteps) {
			return false, n.matcher.Err()
		}
		l.ContinuePace(&n.matcher)
		matches, err := l.match(e)
		n.matcher.ContinuePace(&l.Matcher)
		if err != nil {
			return false, err
		}
		if !matches {
			return false, nil
		}
	}
	return true, nil
}

func (n *ScopeMatcher) evalScopes(scopes []int32) {
	for _, i := range scopes {
		if !n.matcher.Spend(1) {
			return
		}
		if n.evalExpr(&n.exprs[i]) {
			n.found = append(n.found, i)
		}
	}
}

func (n *ScopeMatcher) evalExpr(t *scopeExpr) bool {
	switch t.kind {
	case exprCompare:
		n.matcher.Spend(1)
		return n.matcher.IsTrue(t.nodeID)
	case exprAnd:
		for i := range t.parts {
			if !n.evalExpr(&t.parts[i]) {
				return false
			}
		}
		return true
	case exprOr:
		for i := range t.parts {
			if n.evalExpr(&t.parts[i]) {
				return true
			}
		}
		return false
	case exprNot:
		return !n.evalExpr(&t.parts[0])
	default:
		return false
	}
}
