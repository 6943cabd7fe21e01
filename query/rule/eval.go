package rule

import (
	"errors"
	"slices"
	"sync"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Version specifies whether a rule is evaluated against the stored version of an entity or the
// version being written.
type Version byte

// These constants are the possible values of [Version]. The version matters only when a rule
// contains "property = ${groups}" and the property is an array. For a stored entity, at least one
// element must be one of the caller's groups. For an entity being written, all elements must be
// among the caller's groups.
const (
	Stored  Version = iota
	Written         // the version that the caller is writing
)

// leaf is a comparison of a property in a rule.
type leaf struct {
	property string
	compare  *ql.Compare // comparison with a constant; nil if the property is compared with a variable
	variable ql.Variable
	roles    []string // team roles that restrict the variable ql.Groups
}

// compile builds a Rule from a syntax tree by collecting its comparisons.
func compile(root ql.Node) *Rule {
	r := &Rule{root: root}
	r.add(root)
	for i := range r.leaves {
		if property := r.leaves[i].property; !isSystemProperty(property) && !slices.Contains(r.paths, property) {
			r.paths = append(r.paths, property)
		}
	}
	return r
}

func (r *Rule) add(n ql.Node) {
	switch n := n.(type) {
	case *ql.Compare:
		r.leaves = append(r.leaves, leaf{property: n.Property, compare: n})
	case *ql.Caller:
		r.leaves = append(r.leaves, leaf{property: n.Property, variable: n.Variable, roles: n.Roles})
		r.groups = r.groups || n.Variable == ql.Groups
	case *ql.Member:
		r.groups = true
	case *ql.Subquery:
		inner := compile(probed(n).Where)
		r.subqueries = append(append(r.subqueries, &Subquery{Subquery: n, Inner: inner}), inner.subqueries...)
		r.groups = r.groups || inner.groups
	}
	for _, part := range operands(n) {
		r.add(part)
	}
}

// Matches reports whether an entity satisfies the rule for the given caller. It evaluates all
// properties, whether or not they are indexed. It fails if the entity is corrupt or a probe fails.
func (r *Rule) Matches(c *Caller, e *entity.Entity, v Version) (bool, error) {
	if v == Written {
		return r.MatchesMetered(nil, c, e, v)
	}
	l := readEvaluations.Get().(*readEvaluation)
	defer readEvaluations.Put(l)
	l.evaluation = evaluation{rule: r, caller: c, id: e.ID, object: e.JSON}
	defer func() { l.evaluation = evaluation{} }() // The pool must not keep the caller alive.
	l.compareSystemValues(e)
	if len(r.paths) > 0 {
		if err := l.flattener.Flatten(e.JSON, r.paths, l); err != nil {
			return false, fault.Wrap(err, fault.Corrupt, "entity %s", e.ID)
		}
	}
	return l.result(r.root)
}

// readEvaluation is a reusable, unmetered evaluation of a stored entity.
type readEvaluation struct {
	evaluation
	flattener index.PathFlattener
}

var readEvaluations = sync.Pool{New: func() any { return new(readEvaluation) }}

// Scalar implements [index.Visitor]. It stops the traversal once all comparisons are satisfied,
// because further values cannot change the result.
func (l *readEvaluation) Scalar(path []byte, v *entity.Value) {
	if l.evaluation.Scalar(path, v); l.matched == 1<<len(l.rule.leaves)-1 {
		l.flattener.Stop()
	}
}

// MatchesMetered is like [Rule.Matches], but charges its work to meter. It returns
// [work.ErrExceeded] if the meter reaches its limit.
func (r *Rule) MatchesMetered(meter *work.Meter, c *Caller, e *entity.Entity, v Version) (bool, error) {
	l, err := r.evaluate(meter, c, e, v)
	if err != nil {
		return false, err
	}
	return l.result(r.root)
}

// These constants are the costs of rule evaluation, in work units. They are part of the replication
// protocol; see package work.
const (
	priceRule       work.Units = 2000 // cost of evaluating the condition tree
	priceComparison work.Units = 25   // cost of testing a value against one comparison
	priceCaller     work.Units = 100  // cost of parsing a value as a UUID
	priceGroup      work.Units = 2    // cost of comparing a UUID with one of the caller's groups
)

// evaluate computes all of the rule's comparisons in a single pass over the entity, because
// entities can be large.
func (r *Rule) evaluate(meter *work.Meter, c *Caller, e *entity.Entity, v Version) (*evaluation, error) {
	l := &evaluation{rule: r, caller: c, meter: meter, id: e.ID, object: e.JSON}
	meter.Add(priceRule)
	l.compareSystemValues(e)
	if len(r.paths) > 0 {
		if err := index.FlattenPaths(e.JSON, r.paths, l, meter); errors.Is(err, work.ErrExceeded) {
			return nil, err
		} else if err != nil {
			return nil, fault.Wrap(err, fault.Corrupt, "entity %s", e.ID)
		}
	}
	if v == Written {
		l.matched &^= l.foreign
	}
	return l, nil
}

// FailedPart returns the text of the first top-level conjunct of the rule that the entity does not
// satisfy, or "" if the entity satisfies the rule. As in [Rule.MatchesMetered], the work is charged
// to meter, which may be nil.
func (r *Rule) FailedPart(meter *work.Meter, c *Caller, e *entity.Entity, v Version) (string, error) {
	l, err := r.evaluate(meter, c, e, v)
	if err != nil {
		return "", err
	}
	list := []ql.Node{r.root}
	if and, ok := r.root.(*ql.And); ok {
		list = and.List
	}
	for _, part := range list {
		if ok, err := l.result(part); err != nil {
			return "", err
		} else if !ok {
			return ql.Format(part), nil
		}
	}
	return "", nil
}

// compareSystemValues evaluates the comparisons of properties outside the entity's JSON.
func (l *evaluation) compareSystemValues(e *entity.Entity) {
	for i := range l.rule.leaves {
		if value, ok := systemValue(e, l.rule.leaves[i].property); ok {
			l.compareValue(i, &value)
		}
	}
}

// systemValue returns the value of a property that is stored outside the entity's JSON. It returns
// false for any other property.
func systemValue(e *entity.Entity, property string) (v entity.Value, ok bool) {
	switch property {
	case "created":
		return entity.Value{Class: entity.NumberClass, Number: entity.Int(e.Created)}, true
	case "modified":
		return entity.Value{Class: entity.NumberClass, Number: entity.Int(e.Modified)}, true
	case "uuid":
		return entity.Value{Class: entity.StringClass, String: e.ID.String()}, true
	}
	return v, false
}

// evaluation holds the state of evaluating a rule against one entity. It implements
// [index.Visitor]. Results are stored in bit sets with one bit per comparison; a rule has at most
// [ql.MaxComparisons] comparisons, so they always fit.
type evaluation struct {
	rule    *Rule
	caller  *Caller
	meter   *work.Meter // may be nil; once its limit is exceeded, the traversal stops at the next value
	matched uint32      // bit set of the comparisons that at least one value satisfies
	// foreign has one bit for each comparison with ${groups}. The bit is set if the property
	// contains a value that is not one of the caller's groups.
	foreign  uint32
	nextLeaf int // index of the next comparison that eval will visit

	id     entity.ID // the entity's UUID
	object []byte    // the entity's properties
	err    error     // first error of a probe
}

// Scalar implements [index.Visitor].
func (l *evaluation) Scalar(path []byte, v *entity.Value) {
	l.meter.Add(work.Of(len(l.rule.leaves), priceComparison+work.Units(len(path)/16)))
	for i := range l.rule.leaves {
		if property := l.rule.leaves[i].property; property == string(path) && !isSystemProperty(property) {
			l.compareValue(i, v)
		}
	}
}

// Point implements [index.Visitor]. It does nothing, because rules cannot compare locations.
func (l *evaluation) Point([]byte, float64, float64) {}

func isSystemProperty(property string) bool {
	return property == "created" || property == "modified" || property == "uuid"
}

// compareValue tests a property value against leaf i and records the result.
func (l *evaluation) compareValue(i int, v *entity.Value) {
	leaf := &l.rule.leaves[i]
	if leaf.compare != nil {
		if leaf.compare.Op.Eval(v, &leaf.compare.Value) {
			l.matched |= 1 << i
		}
		return
	}
	id, ok := entity.ID{}, false
	if v.Class == entity.StringClass {
		l.meter.Add(priceCaller + work.Of(len(l.caller.Groups), priceGroup))
		id, ok = entity.ParseID(v.String)
	}
	switch {
	case leaf.variable == ql.User:
		ok = ok && !l.caller.User.IsZero() && id == l.caller.User
	case !ok || !slices.Contains(l.caller.Groups, id) || !l.caller.hasRole(id, leaf.roles):
		l.foreign |= 1 << i
		ok = false
	}
	if ok {
		l.matched |= 1 << i
	}
}

// result evaluates a subexpression of the rule. It returns false with any error.
func (l *evaluation) result(n ql.Node) (bool, error) {
	ok := l.eval(n, true)
	return ok && l.err == nil, l.err
}

// eval reports whether a subexpression of the rule is true. It must not short-circuit, because it
// finds each comparison's result bit by counting the comparisons in source order. If the result is
// not needed, it skips the probes.
func (l *evaluation) eval(n ql.Node, needed bool) bool {
	switch n := n.(type) {
	case *ql.And:
		all := true
		for _, part := range n.List {
			all = l.eval(part, needed && all) && all
		}
		return all
	case *ql.Or:
		some := false
		for _, part := range n.List {
			some = l.eval(part, needed && !some) || some
		}
		return some
	case *ql.Not:
		return !l.eval(n.Of, needed)
	case *ql.Subquery:
		ok := false
		if needed && l.err == nil {
			ok, l.err = l.test(n)
		}
		return ok
	case *ql.Truth:
		return n.Value
	case *ql.Member:
		return l.caller.isMember(n.Group)
	}
	l.nextLeaf++
	return l.matched>>(l.nextLeaf-1)&1 == 1
}
