package model

import (
	"slices"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file rejects the subqueries that a user can flood: fill their lookup with so many entities
// that do not match that the probes of other users reach their limit, and deny access. The state
// machine does not use it, so stored rules keep their meaning.

// checkFlooding rejects each subquery of an unresolved rule that a user can flood.
func (c *nestingCheck) checkFlooding(collection string, root ql.Node) {
	r, err := ResolveRule(rule.Compile(root), c.settings(collection), c.lookup)
	if err != nil { // The state machine reports the error.
		return
	}
	for _, sub := range r.Subqueries() {
		if !sub.Lookup || sub.FromParent { // The parent's rule has been checked itself.
			continue
		}
		inner := innerCollection{name: sub.Collection, settings: c.settings(sub.Collection), schemas: c.schemas}
		c.fail(inner.checkFlooding(sub.Subquery))
	}
}

// innerCollection describes what users can store in the collection that a subquery selects from.
type innerCollection struct {
	name     string
	settings *entity.Settings
	schemas  SchemaCache
}

// checkFlooding returns an IllegalArgument error if a user can flood the lookup of a subquery.
func (c *innerCollection) checkFlooding(n *ql.Subquery) error {
	// Without a rule, only permissions protect the collection; see [SubqueryWarnings].
	hasRule := c.settings.Rules[entity.RuleCreate].Tree != ""
	if !hasRule || !c.acceptsAnyValue(n.Column) || c.limitsEachUser(n.Column) {
		return nil
	}
	const effect = "users can hide entities from others by creating more than %d entities of collection %.100s that a subquery must examine"
	isSelective := false
	for _, property := range n.Key {
		if property == n.Column {
			continue
		}
		test := ql.Fixed(n.Where, property)
		if c.acceptsList(test) { // A long list makes an entity a candidate for every value.
			return illegal(effect+`; stamp its property %.100s with ${user}, declare it as a reference or with a "type" other than array, `+
				"or let its create and update rules require updatable(%.100s)", rule.MaxCandidates, c.name, property, n.Column)
		}
		isSelective = isSelective || c.excludesOthers(test)
	}
	isOutsideLookup := func(path string) bool { return !slices.Contains(n.Key, path) }
	if isSelective || !slices.ContainsFunc(ql.AppendProperties(nil, n.Where), isOutsideLookup) {
		return nil
	}
	return illegal(effect+"; use only = in the subquery, or also compare a read-only property with =, "+
		"or give that collection a unique key of %.100s and a property that is stamped with ${user}", rule.MaxCandidates, c.name, n.Column)
}

// isAssigned reports whether users cannot choose the value of a property.
func (c *innerCollection) isAssigned(property string) bool {
	_, isStamped := jsontext.Find([]byte(c.settings.Stamp), property)
	return isStamped || isReadOnly(c.name, &c.settings.Model, property)
}

// acceptsAnyValue reports whether users can store any number of entities in which a property has a
// value that belongs to another user.
func (c *innerCollection) acceptsAnyValue(property string) bool {
	if c.isAssigned(property) || c.settings.Rules[entity.RuleCreate].Tree == rule.Never().Tree {
		return false
	}
	if !c.restricts(entity.RuleCreate, property) {
		return true
	}
	return !casefold.Contains(c.settings.Model.Immutable, property) && !c.restricts(entity.RuleUpdate, property)
}

// restricts reports whether a rule admits only privileged callers, or only those to whom the value
// of a property belongs. A missing rule counts as restrictive, because it causes its own warning.
func (c *innerCollection) restricts(which int, property string) bool {
	r, err := rule.Decode(c.settings.Rules[which].Tree)
	if err != nil { // An empty tree does not decode.
		return true
	}
	return restrictsWriters(ExpandRule(r, c.settings).Root(), property)
}

// restrictsWriters implements [innerCollection.restricts] for a condition.
func restrictsWriters(n ql.Node, property string) bool {
	switch n := n.(type) {
	case *ql.And:
		return slices.ContainsFunc(n.List, func(part ql.Node) bool { return restrictsWriters(part, property) })
	case *ql.Or:
		return !slices.ContainsFunc(n.List, func(part ql.Node) bool { return !restrictsWriters(part, property) })
	case *ql.Truth:
		return !n.Value
	case *ql.Attribute:
		return true
	case *ql.Member:
		id, _ := entity.ParseID(n.Group)
		return id != entity.RegisteredGroup && id != entity.AnonymousGroup
	case *ql.Caller:
		return n.Property == property && (n.Variable == ql.User || n.Variable == ql.Groups)
	case *ql.Subquery:
		if n.Property != property || n.Negated || n.Inherits == ql.Readable {
			return false
		}
		return n.Inherits == ql.Updatable || rule.Compile(n.Where).UsesCaller()
	}
	return false
}

// limitsEachUser reports whether a unique key allows each user only one entity for each value of
// the column.
func (c *innerCollection) limitsEachUser(column string) bool {
	isFree := func(property string) bool {
		property = casefold.String(property)
		return property != column && !c.isAssigned(property)
	}
	return slices.ContainsFunc(c.settings.Model.AllKeys(), func(key []string) bool { return !slices.ContainsFunc(key, isFree) })
}

// acceptsList reports whether users can store a list in the property that a test of a lookup fixes.
// [Paths.CheckUser] rejects the undeclared arrays, except for lists of users.
func (c *innerCollection) acceptsList(test ql.Node) bool {
	property := pathOf(test)
	if c.isAssigned(property) {
		return false
	}
	declared := c.schemas.declared(c.settings.Schema, property)
	if declared.allowsArray || IsList(c.settings, property) {
		return true
	}
	_, isCaller := test.(*ql.Caller)
	isSingle := declared.allowsScalar || TargetOf(c.settings, property) != "" || !c.acceptsAnyValue(property)
	return isCaller && !isSingle
}

// excludesOthers reports whether the entities that one user writes fail a test of a lookup for all
// other users.
func (c *innerCollection) excludesOthers(test ql.Node) bool {
	property := pathOf(test)
	if _, isCaller := test.(*ql.Caller); isCaller {
		return !c.acceptsAnyValue(property)
	}
	if !c.isAssigned(property) {
		return false
	}
	isInitial := func(values string) bool {
		if values == "" {
			return false
		}
		matches, err := rule.Compile(test).Matches(&rule.Caller{}, &entity.Entity{JSON: []byte(values)}, rule.Stored)
		return matches || err != nil
	}
	return !isInitial(c.settings.Stamp) && !isInitial(c.settings.Model.Defaults)
}
