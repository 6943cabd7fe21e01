package model

import (
	"slices"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file implements the allow list of users and groups; see [entity.Model.Writable]. Rules may
// trust every property that users cannot write.

// profiles lists the case-folded properties that need no entry in the allow list. The lists affect
// the outcome of commands, so changing one requires a new protocol version.
var profiles = map[string][]string{
	users:  {"username", "email", "name", "picture"},
	groups: {"path", "title", "name"},
}

// isBuiltInWritable reports whether a case-folded property is part of the built-in profile, or has
// its own checks.
func isBuiltInWritable(collection, name string) bool {
	return slices.Contains(profiles[collection], name) || isReserved(collection, "readOnly", name, &entity.Model{})
}

// isReadOnly reports whether a model prevents users from writing a case-folded, top-level property.
func isReadOnly(collection string, m *entity.Model, name string) bool {
	if casefold.Contains(m.ReadOnly, name) || casefold.Contains(m.Hidden, name) {
		return true
	}
	isListed := casefold.Contains(m.Writable, name) || casefold.Contains(m.Choices, name) || casefold.Contains(m.Immutable, name)
	return m.LimitsWrites() && !isListed && !isBuiltInWritable(collection, name)
}

// NewlyProtected returns the properties of users or groups that users can write under the model
// former, but not under next. [entity.AllProperties] represents those that neither model names.
func NewlyProtected(collection string, former, next *entity.Model) (names []string) {
	if next.LimitsWrites() && !former.LimitsWrites() {
		names = append(names, entity.AllProperties)
	}
	for _, name := range slices.Concat(former.Writable, former.Choices, former.Immutable, next.ReadOnly, next.Hidden) {
		folded := casefold.String(name)
		isProtected := isReadOnly(collection, next, folded) && !isReadOnly(collection, former, folded)
		isTrusted := collection != users || !isBuiltInProperty(folded)
		if isProtected && isTrusted && !casefold.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// IsTrustedIn reports whether a case-folded, top-level property of users or groups is one whose
// value users cannot choose, apart from those that the server sets.
func IsTrustedIn(collection string, m *entity.Model, name string) bool {
	if collection == users {
		return IsTrusted(m, name)
	}
	return isReadOnly(collection, m, name)
}

// validateAllowList checks the settings writable and choices, apart from their names.
func validateAllowList(collection string, m *entity.Model) error {
	switch {
	case !m.HasWritable && len(m.Choices) == 0:
		return nil
	case !entity.HasAllowList(collection):
		return invalid("settings writable and choices are allowed only for collections users and groups; use readOnly or a schema instead")
	case max(len(m.Writable), len(m.Choices)) > entity.MaxProtected:
		return invalid("writable and choices must each list at most %d properties", entity.MaxProtected)
	case slices.Contains(m.Choices, entity.AllProperties), slices.Contains(m.Writable, entity.AllProperties) && len(m.Writable) > 1:
		return invalid(`"*" must be the only element of writable, and must not be in choices`)
	}
	for _, name := range slices.Concat(m.Writable, m.Choices) {
		if casefold.Contains(m.ReadOnly, name) || casefold.Contains(m.Hidden, name) {
			return invalid("property %.100q must not be in writable or choices, because it is readOnly or hidden", name)
		}
	}
	return nil
}

// checkChosenValues returns an IllegalArgument error for each property of users or groups that a
// subquery reads and that users can write, unless it is one of the choices. It skips the comparison
// of an account with ${user}, by which the account's holder admits or blocks other users.
func checkChosenValues(n *ql.Subquery, inner *entity.Settings) (errs []error) {
	if !entity.HasAllowList(n.Collection) {
		return nil
	}
	paths := []string{n.Column}
	ql.Walk(n.Where, func(test ql.Node) {
		_, isElement := test.(*ql.Element) // Its tests are visited next.
		variable, isVariable := test.(*ql.Caller)
		namesCaller := isVariable && variable.Variable == ql.User && n.Collection == users
		if !isElement && !namesCaller {
			paths = append(paths, pathOf(test))
		}
	})
	for _, path := range paths {
		name := topLevel(path)
		if name != "" && isWritable(n.Collection, inner, name) && !casefold.Contains(inner.Model.Choices, name) {
			errs = append(errs, illegal("users can write the property %.100s of collection %s, and so change the rule's result; use a custom property "+
				"that the setting writable omits or that is readOnly, or list it in the setting choices if it is meant to be their choice", name, n.Collection))
		}
	}
	return errs
}

// allowListCost returns the cost of searching the allow list for one name.
func allowListCost(m *entity.Model) work.Units {
	if !m.HasWritable {
		return FoldCost(m.Choices)
	}
	return FoldCost(m.Writable, m.Choices, m.Choices, m.Immutable)
}
