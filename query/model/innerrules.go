package model

import (
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// ExpandRule converts each path through a reference of the outer collection to an unresolved
// subquery. It returns r itself if there is no such path.
func ExpandRule(r *rule.Rule, outer *entity.Settings) *rule.Rule {
	if !slices.ContainsFunc(r.Properties(), func(path string) bool { return FollowedReference(outer, path) != "" }) {
		return r
	}
	return rule.Compile(expandAll(r.Root(), outer))
}

// indexedSubqueries returns the subqueries of a rule whose inner entities a query finds by index.
func indexedSubqueries(which int, r *rule.Rule) (list []*rule.Subquery) {
	all := r.Subqueries()
	for i := 0; i < len(all) && which == entity.RuleRead; i++ {
		if all[i].Negated {
			i += len(all[i].Inner.Subqueries())
		} else {
			list = append(list, all[i])
		}
	}
	return list
}

// ValidateInner returns an IllegalArgument error if an inner condition of a resolved rule compares
// team roles unsafely. which is the position of the rule.
func ValidateInner(meter *work.Meter, which int, r *rule.Rule, lookup SettingsLookup, teamRoles []string) error {
	for _, s := range r.Subqueries() {
		inner, err := lookup(s.Collection)
		if err != nil {
			return err
		}
		if inner == nil {
			inner = new(entity.DefaultSettings())
		}
		// Each comparison is checked against the fields, and each path against the references.
		meter.Add(work.Of(len(inner.Plan.Fields)+len(inner.Plan.Declared), ql.MaxComparisons*priceMaskName) + NamesCost(&inner.Model))
		if !s.Inner.UsesRoles() {
			continue
		}
		known := teamRoles
		if s.FromParent { // The names were checked when the parent's rule was saved.
			for _, roles := range s.Inner.RoleComparisons() {
				known = slices.Concat(known, roles)
			}
		}
		err = Compile(inner).validateRuleRoles(s.Collection, which, s.Inner, known)
		if err != nil {
			return illegal("subquery on collection %s: %s", s.Collection, fault.ClientError(err))
		}
	}
	return nil
}

// RuleUses describes what the rules of one collection need from inner collections.
type RuleUses struct {
	// Required has the [entity.Dependent.Required] for each inner collection.
	Required map[string][]string
	// Lookups has the properties of each lookup that the rules probe, by inner collection.
	Lookups  map[string][][]string
	followed [][2]string // collection and property of each followed reference
}

// Add records the rule at the given position of the named collection.
func (u *RuleUses) Add(collection string, which int, r *rule.Rule) {
	if u.Required == nil {
		u.Required = map[string][]string{}
		u.Lookups = map[string][][]string{}
	}
	if r.UsesCallerProperties() && u.Required[users] == nil {
		u.Required[users] = nil // The rule depends on the protection of these properties.
	}
	indexed := indexedSubqueries(which, r)
	for _, s := range r.Subqueries() {
		if s.Implied || s.Collection == "" { // The parent of an unresolved rule may be unknown.
			continue
		}
		if s.Lookup {
			u.Lookups[s.Collection] = append(u.Lookups[s.Collection], s.Key)
		}
		required := u.Required[s.Collection]
		if s.Resolved && slices.Contains(indexed, s) {
			required = RequiredProperties(s.Inner, []entity.Dependent{{Required: required}})
		}
		u.Required[s.Collection] = required
	}
	walkCollections(collection, r.Root(), func(collection string, n ql.Node) {
		if s, ok := n.(*ql.Subquery); ok && s.Column == "uuid" {
			u.followed = append(u.followed, [2]string{collection, s.Property})
		}
	})
}

// CheckStillFollowed returns an IllegalArgument error if a new, resolved rule has a path below a
// property that the recorded rules follow. That happens if one change removes a reference and
// repeats the rule, whose path would then read a property that any user can write.
func (u *RuleUses) CheckStillFollowed(collection string, r *rule.Rule) (err error) {
	walkCollections(collection, r.Root(), func(collection string, n ql.Node) {
		if path := pathOf(n); topLevel(path) != path && slices.Contains(u.followed, [2]string{collection, topLevel(path)}) {
			err = illegal("path %.100q needs the reference %.100q of collection %s; change the rule before you remove the reference", path, topLevel(path), collection)
		}
	})
	return err
}

// walkCollections is like [ql.Walk], but enters subqueries and reports each node's collection.
func walkCollections(collection string, root ql.Node, visit func(collection string, n ql.Node)) {
	ql.Walk(root, func(n ql.Node) {
		visit(collection, n)
		if s, ok := n.(*ql.Subquery); ok {
			walkCollections(s.Collection, s.Where, visit)
		}
	})
}

// RequiredProperties returns the sorted properties that a collection must always index, given its
// read rule, which may be nil, and its dependents.
func RequiredProperties(read *rule.Rule, dependents []entity.Dependent) (list []string) {
	if read != nil {
		list = read.Properties()
	}
	for _, d := range dependents {
		list = append(list, d.Required...)
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// SubqueryWarnings returns a warning for each missing create or update rule of a data collection
// that the rules in s read. The rules need not be resolved; invalid rules are skipped.
func SubqueryWarnings(collection string, s *entity.Settings, lookup SettingsLookup) (warnings []string, err error) {
	var names []string
	for _, d := range s.Dependents {
		outer, err := lookup(d.Collection)
		if err != nil {
			return nil, err
		}
		if outer != nil && len(subqueriesOn(&outer.Rules, collection)) > 0 {
			names = append(names, collection)
		}
	}
	for _, row := range s.Rules {
		r, err := rule.Decode(row.Tree)
		if err == nil { // An empty tree does not decode.
			r, err = ResolveRule(r, s, lookup)
		}
		if err != nil {
			continue
		}
		for _, sub := range r.Subqueries() {
			if !sub.FromParent && !sub.Implied { // The parents report their own warnings.
				names = append(names, sub.Collection)
			}
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if name == users || name == groups { // They are protected by property, not by rule.
			continue
		}
		inner, err := lookup(name)
		if err != nil {
			return nil, err
		}
		for _, which := range []int{entity.RuleCreate, entity.RuleUpdate} {
			if inner == nil || inner.Rules[which].Tree == "" {
				warnings = append(warnings, fmt.Sprintf("a rule depends on collection %s, which has no %s rule, so users who may write to it can change their own access", name, entity.RuleNames[which]))
			}
		}
	}
	return warnings, nil
}

// IsWritableInAccount reports whether users can choose a case-folded, top-level property of their
// accounts, given the settings of the users collection.
func IsWritableInAccount(s *entity.Settings, name string) bool { return isWritable(users, s, name) }

// isWritable reports whether a user can choose a case-folded property of an account or a group.
func isWritable(collection string, s *entity.Settings, name string) bool {
	_, isStamped := jsontext.Find([]byte(s.Stamp), name)
	isNumbered := slices.ContainsFunc(s.Model.Sequences, func(q entity.Sequence) bool { return casefold.Equal(q.Property, name) })
	if isStamped || isNumbered || systemClasses[name] != 0 {
		return false
	}
	if collection == users {
		return !slices.Contains(accountStatus, name) && !IsTrusted(&s.Model, name)
	}
	return !isReadOnly(collection, &s.Model, name)
}

// subqueriesOn returns the subqueries of stored rules that select from a collection.
func subqueriesOn(rules *entity.RowRules, collection string) (list []*ql.Subquery) {
	for _, row := range rules {
		r, err := rule.Decode(row.Tree)
		if err != nil { // An empty tree does not decode.
			continue
		}
		for _, s := range r.Subqueries() {
			if s.Collection == collection && !s.Implied {
				list = append(list, s.Subquery)
			}
		}
	}
	return list
}
