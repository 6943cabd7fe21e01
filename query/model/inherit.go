package model

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file expands "readable" and "updatable" (docs/design/access-control.md#inherited-access).
// The target of their reference is called the parent.

// priceInheritedByte is the cost per byte of decoding, resolving and compiling a parent's rule. It
// is part of the replication protocol.
const priceInheritedByte = 4 * priceRuleByte

// inheritedRules lists the positions of the parent's rules that each test applies.
var inheritedRules = map[ql.Inheritance][]int{
	ql.Readable:  {entity.RuleRead},
	ql.Updatable: {entity.RuleRead, entity.RuleUpdate},
}

// parentRule identifies one rule of a parent.
type parentRule struct {
	collection string
	which      int
}

func (p parentRule) String() string { return p.collection + "." + entity.RuleNames[p.which] }

// bindParent sets the collection of an inherited subquery, and removes its former expansion.
func bindParent(n *ql.Subquery, outer *entity.Settings) error {
	n.Collection = TargetOf(outer, n.Property)
	n.Where = &ql.Truth{Value: true}
	n.DeniesOrphans = false
	if n.Collection == "" {
		return illegal("argument of %.100s must be declared in references, or stamped with ${user}", n.Text())
	}
	return nil
}

// expander gives the inherited subqueries of one rule their conditions. It never uses the expansion
// that a parent has stored, so the result does not depend on whether the parent is resolved first.
type expander struct {
	meter       *work.Meter // may be nil
	lookup      SettingsLookup
	subqueries  int          // number of subqueries so far
	comparisons int          // number of comparisons so far
	enclosing   []parentRule // rules that are being expanded, outermost first
	parents     []string     // collections whose rules have been expanded
}

// expand returns a result of [resolveOwn] with the conditions that it inherits. level is the number
// of subqueries that enclose the condition.
func (x *expander) expand(condition ql.Node, level int) (ql.Node, error) {
	var err error
	expanded := ql.MapTests(condition, true, func(n ql.Node, _ bool) ql.Node {
		if _, isElement := n.(*ql.Element); isElement { // Its tests have already been counted.
			return n
		}
		s, isSubquery := n.(*ql.Subquery)
		if !isSubquery {
			x.comparisons += ql.Comparisons(n)
			return n
		}
		copied := *s
		if err == nil {
			err = x.expandSubquery(&copied, level+1)
		}
		return &copied
	})
	if err != nil {
		return nil, err
	}
	if x.comparisons > ql.MaxExpandedComparisons {
		return nil, x.errTooLarge("comparisons")
	}
	return expanded, nil
}

// expandSubquery replaces the condition of a subquery at the given level with its expansion.
func (x *expander) expandSubquery(n *ql.Subquery, level int) (err error) {
	x.subqueries++
	if x.subqueries > ql.MaxExpandedSubqueries {
		return x.errTooLarge("subqueries")
	}
	if level > ql.MaxExpandedLevels {
		return x.errTooLarge("levels")
	}
	if !n.IsInherited() {
		n.Where, err = x.expand(n.Where, level)
		return err
	}
	parent, err := x.lookup(n.Collection)
	if err != nil {
		return err
	}
	conditions, err := x.resolveParent(n, parent)
	if err != nil {
		return err
	}
	if !slices.Contains(x.parents, n.Collection) {
		x.parents = append(x.parents, n.Collection)
	}
	for _, which := range inheritedRules[n.Inherits] {
		if which == entity.RuleRead && impliesRead(conditions[entity.RuleUpdate], conditions[which]) {
			continue
		}
		expanded, err := x.expandRule(parentRule{n.Collection, which}, conditions[which], level)
		if err != nil {
			return err
		}
		n.Where = ql.All(n.Where, expanded)
	}
	n.DeniesOrphans = rule.Compile(n.Where).DeniesOrphans(parent)
	return nil
}

// resolveParent applies [resolveOwn] to the rules that a subquery inherits, and returns their
// conditions by position. parent is nil if the collection does not exist.
func (x *expander) resolveParent(n *ql.Subquery, parent *entity.Settings) (map[int]ql.Node, error) {
	conditions := map[int]ql.Node{}
	for _, which := range inheritedRules[n.Inherits] {
		name := entity.RuleNames[which]
		if parent == nil || parent.Rules[which].Tree == "" {
			return nil, illegal("%.100s needs the %s rule of collection %s, which is missing; set that rule, to true if it should admit every caller",
				n.Text(), name, n.Collection)
		}
		row := parent.Rules[which]
		x.meter.Add(work.Of(len(row.Text)+len(row.Tree), priceInheritedByte) + NamesCost(&parent.Model))
		r, err := rule.Decode(row.Tree)
		if err != nil {
			return nil, err
		}
		r, err = resolveOwn(r, row.Text, parent, x.lookup)
		if fault.Is(err, fault.IllegalArgument) {
			return nil, illegal("%.100s needs the %s rule of collection %s, which is invalid: %s", n.Text(), name, n.Collection, fault.ClientError(err))
		}
		if err != nil {
			return nil, err
		}
		conditions[which] = r.Root()
	}
	return conditions, nil
}

// impliesRead reports whether a parent's rules are updatable(X) and readable(X). Expanding both
// would repeat the read rule of the first ancestor once per generation. update may be nil.
func impliesRead(update, read ql.Node) bool {
	u, ok := update.(*ql.Subquery)
	if !ok || u.Inherits != ql.Updatable {
		return false
	}
	r, ok := read.(*ql.Subquery)
	return ok && r.IsInherited() && r.Property == u.Property
}

// expandRule is like [expander.expand] for the condition of a parent's rule, but detects cycles.
func (x *expander) expandRule(id parentRule, condition ql.Node, level int) (ql.Node, error) {
	if at := slices.Index(x.enclosing, id); at >= 0 {
		var cycle strings.Builder
		for _, step := range x.enclosing[at:] {
			cycle.WriteString(step.String() + " -> ")
		}
		return nil, illegal("rules must not inherit from each other in a cycle (%s%s); in a tree, give each entity a reference to its root in another collection", &cycle, id)
	}
	x.enclosing = append(x.enclosing, id)
	expanded, err := x.expand(condition, level)
	x.enclosing = x.enclosing[:len(x.enclosing)-1]
	return expanded, err
}

func (x *expander) errTooLarge(exceeded string) error {
	return illegal("rule must have at most %d subqueries in %d levels and %d comparisons, including those that it inherits from %s, "+
		"but has too many %s; simplify these rules, or refer to a more distant ancestor directly",
		ql.MaxExpandedSubqueries, ql.MaxExpandedLevels, ql.MaxExpandedComparisons, strings.Join(x.parents, ", "), exceeded)
}

// DeferRule returns the form in which a rule that cannot be resolved yet is stored. Its inherited
// subqueries name their parents if possible, so that saving a parent resolves the rule again.
func DeferRule(r *rule.Rule, outer *entity.Settings, lookup SettingsLookup) (*rule.Rule, error) {
	r = r.Unresolved()
	if !r.Inherits() {
		return r, nil
	}
	root, err := nameParents(r.Root(), outer, lookup)
	if err != nil {
		return nil, err
	}
	return rule.Compile(root), nil
}

// nameParents returns a copy of a condition in which the collection of each inherited subquery is
// the target of its reference, or empty. outer is nil if the collection does not exist.
func nameParents(condition ql.Node, outer *entity.Settings, lookup SettingsLookup) (ql.Node, error) {
	var err error
	named := ql.MapTests(condition, true, func(n ql.Node, _ bool) ql.Node {
		s, ok := n.(*ql.Subquery)
		if !ok || err != nil {
			return n
		}
		copied := *s
		err = nameParent(&copied, outer, lookup)
		return &copied
	})
	return named, err
}

func nameParent(n *ql.Subquery, outer *entity.Settings, lookup SettingsLookup) error {
	if n.IsInherited() {
		n.Collection = ""
		if outer != nil {
			n.Collection = TargetOf(outer, n.Property)
		}
		return nil
	}
	inner, err := lookup(n.Collection)
	if err != nil {
		return err
	}
	n.Where, err = nameParents(n.Where, inner, lookup)
	return err
}

// CheckParents returns an IllegalArgument error if a resolved rule inherits a stored rule that does
// not work as written, because it is unresolved or has a path that does not follow its reference.
func CheckParents(meter *work.Meter, r *rule.Rule, lookup SettingsLookup) error {
	for _, s := range r.Subqueries() {
		for _, which := range inheritedRules[s.Inherits] {
			parent, err := lookup(s.Collection)
			if err != nil {
				return err
			}
			meter.Add(work.Of(len(parent.Rules[which].Tree), priceRuleByte))
			stored, err := rule.Decode(parent.Rules[which].Tree)
			if err != nil {
				return err
			}
			if !stored.IsResolved() || ExpandRule(stored, parent) != stored {
				return illegal("%.100s needs the %s rule of collection %s, which does not work as written; save that collection's settings again",
					s.Text(), entity.RuleNames[which], s.Collection)
			}
		}
	}
	return nil
}
