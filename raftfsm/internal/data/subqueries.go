package data

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file resolves and evaluates the subqueries of rules
// (docs/design/access-control.md#subqueries-in-rules).

// These limits bound the work of a change to an inner collection. They are part of the replication
// protocol.
const (
	maxDependents      = 64
	maxInnerProperties = 32       // distinct properties that all dependents require
	maxInnerPathBytes  = 32 << 10 // total length of the paths that all dependents read
)

// importAuthor is the [command.PutSettings.By] of imported settings.
const importAuthor = "import"

// savedRules identifies a collection whose settings the current operation has changed.
type savedRules struct {
	collection  string
	before      entity.RowRules
	imported    bool
	formerModel entity.Model
}

// expandRules converts the paths through references in new settings to unresolved subqueries, so
// that the index plan covers the right properties. [resolveSaved] must follow.
func expandRules(next *entity.Settings) error {
	return eachRule(&next.Rules, func(i int, r *rule.Rule) error {
		if expanded := model.ExpandRule(r, next); expanded != r {
			next.Rules[i].Tree = expanded.Tree()
		}
		return nil
	})
}

// eachRule calls visit for each rule that is set. The rules must have been validated.
func eachRule(rules *entity.RowRules, visit func(which int, r *rule.Rule) error) error {
	for i := range rules {
		if rules[i].Tree == "" {
			continue
		}
		r, err := rule.Decode(rules[i].Tree)
		if err != nil {
			return command.Reject(fault.IllegalArgument, "malformed %s rule", entity.RuleNames[i])
		}
		if err := visit(i, r); err != nil {
			return err
		}
	}
	return nil
}

// resolveSaved resolves the rules of the changed collections, and then those of their dependents.
// It must run after all settings of the operation have been stored.
func resolveSaved(tx *Tx, origin settingsOrigin, list ...savedRules) error {
	done := make(map[string]bool, len(list))
	for _, saved := range list {
		// An import stores its collections in several commands, so an inner collection may follow.
		if err := resolveRules(tx, origin, saved.collection, saved.before, func(*rule.Rule) bool { return saved.imported }); err != nil {
			return err
		}
		done[saved.collection] = true
	}
	var edited []*catalog.Collection // collections that were neither imported nor restored
	for _, saved := range list {
		c, err := tx.Finder.Open(saved.collection, nil)
		if err == nil {
			err = checkTrusted(tx, c, &saved, origin)
		}
		if err != nil {
			return err
		}
		if origin == declared && !saved.imported {
			edited = append(edited, c)
		}
		for _, d := range c.Settings.Dependents {
			if done[d.Collection] {
				continue
			}
			done[d.Collection] = true
			err := resolveAgain(tx, origin, d.Collection)
			if err != nil {
				return err
			}
		}
	}
	for _, c := range edited {
		if err := checkParents(tx, c); err != nil {
			return err
		}
	}
	return nil
}

// resolveAgain resolves the stored rules of a collection. A rule that is resolved must remain
// valid.
func resolveAgain(tx *Tx, origin settingsOrigin, name string) error {
	c, err := tx.Peek(name)
	if err != nil {
		return err
	}
	if !c.Live() {
		return nil
	}
	before := c.Settings.Rules
	if err := resolveRules(tx, origin, name, before, func(r *rule.Rule) bool { return !r.IsResolved() }); err != nil {
		return err
	}
	return resolveChildren(tx, origin, c, &before)
}

// resolveRules resolves the subqueries in a collection's rules, and updates the Dependents of their
// former and current inner collections. An invalid rule rejects the command, unless the command is
// a restore or mayDefer returns true. The rule is then stored unresolved, so its evaluation fails
// until a later change resolves it.
func resolveRules(tx *Tx, origin settingsOrigin, name string, before entity.RowRules, mayDefer func(*rule.Rule) bool) error {
	c, err := tx.Finder.Open(name, nil)
	if err != nil {
		return err
	}
	if !c.Live() {
		return nil
	}
	s := c.Settings
	former := model.RuleUses{}
	current := model.RuleUses{}
	var subqueries [len(s.Rules)][]*rule.Subquery
	if err := eachRule(&before, func(i int, r *rule.Rule) error { former.Add(name, i, r); return nil }); err != nil {
		return err
	}
	err = eachRule(&s.Rules, func(i int, r *rule.Rule) (err error) {
		resolved := r
		if len(r.Subqueries()) > 0 || ql.HasElement(r.Root()) { // The path of "any" must not be a reference.
			if err := tx.Charge(work.Of(len(s.Rules[i].Tree), txn.PriceRuleByte)); err != nil {
				return err
			}
			resolved, err = resolveRule(tx, origin, &s, i, r)
		}
		if err == nil {
			resolved, err = convertRuleTimes(tx, &s, i, resolved)
		}
		if err == nil && origin == declared {
			err = former.CheckStillFollowed(name, resolved)
		}
		if fault.Is(err, fault.IllegalArgument) {
			if len(r.Subqueries()) == 0 || (origin == declared && !mayDefer(r)) {
				return command.Reject(fault.IllegalArgument, "collections.%s: invalid %s rule: %s", name, entity.RuleNames[i], fault.ClientError(err))
			}
			resolved, err = model.DeferRule(r, &s, tx.Finder.RuleSource().Settings)
		}
		if err != nil {
			return err
		}
		if resolved != r {
			s.Rules[i].Tree = resolved.Tree()
		}
		current.Add(name, i, resolved)
		subqueries[i] = resolved.Subqueries()
		return nil
	})
	if err != nil {
		return err
	}
	if s.Rules != c.Settings.Rules {
		c.SetSettings(s, c.Older)
		tx.Notify(c.ID)
	}
	var paths []model.RulePath
	listed := len(current.Required) > 0
	if listed {
		tx.Meter.Add(model.RulePathsCost(&s))
		paths = model.RulePaths(name, &s, nil)
	}
	inner := slices.AppendSeq(slices.Collect(maps.Keys(former.Required)), maps.Keys(current.Required))
	slices.Sort(inner)
	for _, collection := range slices.Compact(inner) {
		required, used := current.Required[collection]
		d := entity.Dependent{Collection: name, Required: required, Paths: model.PathsInto(collection, paths), Listed: listed}
		if err := linkDependent(tx, collection, d, used); err != nil {
			return err
		}
		if len(former.Lookups[collection])+len(current.Lookups[collection]) == 0 {
			continue
		}
		if err := linkLookups(tx, collection, name, current.Lookups[collection]); err != nil {
			return err
		}
	}
	for i, list := range subqueries {
		isNew := s.Rules[i].Text != before[i].Text
		for _, subquery := range list {
			if err := listExempt(tx, subquery, isNew); err != nil {
				return err
			}
		}
	}
	return nil
}

// listExempt starts a reindex of the inner collection if a subquery has a
// [rule.Source.UnlistedKey]. If its rule is new, the subquery fails until that reindex has
// finished.
func listExempt(tx *Tx, subquery *rule.Subquery, isNew bool) error {
	if !tx.Has(protocol.ExemptLists) {
		return nil
	}
	key, err := tx.Finder.RuleSource().UnlistedKey(subquery)
	if err != nil || key == nil {
		return err
	}
	c, err := tx.Finder.Open(subquery.Collection, nil)
	if err != nil {
		return err
	}
	s := c.Settings
	s.Plan.Constraints = slices.Clone(s.Plan.Constraints)
	s.Plan.Constraint(key.Number).ListsExempt = true
	s.Plan.Constraint(key.Number).AwaitsListing = isNew
	if err := tx.Charge(settingsCost(&command.PutSettings{}, &s)); err != nil {
		return err
	}
	return applySettings(tx, c, s, replanTaskID(c))
}

// resolveRule resolves one rule, and validates it against the settings of its inner collections.
func resolveRule(tx *Tx, origin settingsOrigin, outer *entity.Settings, which int, r *rule.Rule) (*rule.Rule, error) {
	settingsOf := tx.Finder.RuleSource().Settings
	resolved, err := model.ResolveStoredRule(tx.Meter, r, outer.Rules[which].Text, outer, settingsOf)
	if err != nil {
		return nil, err
	}
	// Team roles are checked only in new rules, so that removing a role blocks no other change.
	roles := comparedRoles(&outer.Rules)
	if origin == declared && !r.IsResolved() {
		a, err := tx.Finder.AppModel()
		if err != nil {
			return nil, err
		}
		roles = a.Teams.Roles
	}
	return resolved, model.ValidateInner(tx.Meter, which, resolved, settingsOf, roles)
}

// linkDependent stores d in the settings of an inner collection, which it creates if necessary. If
// used is false, it removes d instead.
func linkDependent(tx *Tx, collection string, d entity.Dependent, used bool) error {
	c, err := tx.Finder.Open(collection, nil)
	if err := tx.CheckBudgetAfter(err); err != nil {
		return err
	}
	list := c.Settings.Dependents
	at, listed := slices.BinarySearchFunc(list, d.Collection, func(o entity.Dependent, name string) int { return strings.Compare(o.Collection, name) })
	if !listed && !used {
		return nil
	}
	if listed && used && sameUses(&list[at], &d) {
		return nil
	}
	list = slices.Clone(list)
	if listed {
		list = slices.Delete(list, at, at+1)
	}
	if used {
		list = slices.Insert(list, at, d)
	}
	if len(list) > maxDependents && c.Name == txn.Users {
		return command.Reject(fault.IllegalArgument, "${user.PROPERTY} and subqueries on collection users must be in the rules of at most %d collections", maxDependents)
	}
	if len(list) > maxDependents || len(model.RequiredProperties(nil, list)) > maxInnerProperties {
		return command.Reject(fault.IllegalArgument, "subqueries on collection %s must be in the rules of at most %d collections, and those in read rules must use at most %d of its properties",
			c.Name, maxDependents, maxInnerProperties)
	}
	size := 0
	for i := range list {
		size += list[i].PathsSize()
	}
	if size > maxInnerPathBytes {
		return command.Reject(fault.IllegalArgument, "paths that subqueries in rules read from collection %s must total at most %d bytes", c.Name, maxInnerPathBytes)
	}
	chargeErr := tx.Charge(txn.PriceNewCollection)
	registerErr := c.Register()
	if err := cmp.Or(chargeErr, registerErr); err != nil {
		return err
	}
	s := c.Settings
	s.Dependents = list
	c.SetSettings(s, c.Older)
	required, err := c.ReadRuleProperties()
	if err != nil {
		return err
	}
	if !s.Dropping && write.IsPlanOutdated(c, required) {
		tx.Writer.MarkOutdated(c)
	}
	return nil
}

// sameUses reports whether two dependents use a collection in the same way.
func sameUses(a, b *entity.Dependent) bool {
	return a.Listed == b.Listed && slices.Equal(a.Required, b.Required) && slices.Equal(a.Paths, b.Paths)
}

// linkLookups records the lookups that the rules of a dependent need in an inner collection. It
// adds the missing lookups to the index plan, and removes those that no rule needs.
func linkLookups(tx *Tx, collection, dependent string, needed [][]string) error {
	c, err := tx.Finder.Open(collection, nil)
	if err != nil {
		return err
	}
	if c.Settings.Dropping {
		return nil
	}
	s := c.Settings
	list := slices.Clone(s.Plan.Constraints)
	for _, properties := range needed {
		k := entity.Constraint{Kind: entity.LookupConstraint, Properties: properties}
		if !slices.ContainsFunc(list, func(o entity.Constraint) bool { return k.Same(&o) }) {
			s.Composites++
			k.Number = s.Composites
			list = append(list, k)
		}
	}
	s.Plan.Constraints = nil
	lookups, changed := 0, false
	for _, k := range list {
		if k.Kind == entity.LookupConstraint {
			names := slices.DeleteFunc(slices.Clone(k.NeededBy), func(name string) bool { return name == dependent })
			if slices.ContainsFunc(needed, func(properties []string) bool { return slices.Equal(properties, k.Properties) }) {
				names = sortedSet(append(names, dependent))
			}
			changed = changed || len(names) != len(k.NeededBy)
			if len(names) == 0 {
				continue
			}
			k.NeededBy = names
			lookups++
		}
		s.Plan.Constraints = append(s.Plan.Constraints, k)
	}
	if !changed {
		return nil
	}
	if lookups > entity.MaxLookups {
		return command.Reject(fault.IllegalArgument, "subqueries of rules must need at most %d indexes in collection %s; "+
			"subqueries share an index if they have the same column and compare the same properties with =", entity.MaxLookups, c.Name)
	}
	if err := tx.Charge(settingsCost(&command.PutSettings{}, &s)); err != nil {
		return err
	}
	return applySettings(tx, c, s, replanTaskID(c))
}
