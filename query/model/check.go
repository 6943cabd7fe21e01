package model

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// PropertyTypes describes the built-in properties of a collection.
type PropertyTypes interface {
	// ValueClass returns the class of all values of a property, or 0 if the class is not fixed.
	ValueClass(property string) entity.Class
}

var (
	systemClasses = map[string]entity.Class{"created": entity.NumberClass, "modified": entity.NumberClass, "uuid": entity.StringClass, "type": entity.StringClass}
	classNames    = map[entity.Class]string{entity.NumberClass: "a number", entity.StringClass: "a string", entity.BoolClass: "a boolean"}
)

// Place is a kind of request or setting that has a condition. The parser enforces the limits of
// rules and batch conditions; [Check] enforces all other differences between places.
type Place struct {
	name                         string
	variables, subqueries, joins bool // whether the query may have them
	checksSchema                 bool // whether the query may name only the properties that the schema allows
}

// These are the places that differ in what their conditions may have.
var (
	InQuery     = Place{name: "a query", subqueries: true, joins: true, checksSchema: true}
	InLiveQuery = Place{name: "a live query", subqueries: true, checksSchema: true}
	InRule      = Place{name: "a rule", variables: true, subqueries: true}
	InBatch     = Place{name: `an "if"`, checksSchema: true}
	InWebhook   = Place{name: "a webhook", checksSchema: true}
	// InMixedQuery is a query over connections to several collections. It may name a property that
	// only some of their schemas allow, unless it would match all entities of the others.
	InMixedQuery = Place{name: "a query", subqueries: true, joins: true}
)

// Check returns an IllegalArgument error if a query is invalid in a place. Unless the query has
// Usergrid's leniency, it must not use a path that entities do not store or that the schema
// forbids, or compare a built-in property or a reference with a value of another type. Such a test
// is always false, so its negation would match every entity.
//
// If the place allows subqueries, q must be resolved, and the caller must also check their
// conditions. The types argument may be nil.
func Check(place Place, q *ql.Query, s *entity.Settings, types PropertyTypes) error {
	if !place.subqueries {
		if err := rejectRelations(q.Where, s, place.name); err != nil {
			return err
		}
	}
	if !place.joins {
		if paths := JoinedPaths(q, s); paths != nil {
			return illegal("order and aggregates of %s must not follow the reference in %.100q; use expand, and sort or group in the client", place.name, paths[0])
		}
	}
	if (place == InLiveQuery || place == InWebhook) && slices.ContainsFunc(q.Columns, func(c ql.Column) bool { return c.Label == "uuid" && c.Property != "uuid" }) {
		return illegal("%s identifies its entities by uuid; choose another label", place.name)
	}
	if place == InWebhook && q.HasNear() {
		return illegal("condition of a webhook must not use near, which only sorts results")
	}
	if !q.Exact {
		return q.Misleading
	}
	paths := q.Properties()
	for _, path := range paths {
		switch root, _, nested := strings.Cut(path, "."); {
		case len(path) > index.MaxPath:
			return errUnevaluable(path, "its path is longer than 512 bytes")
		case root == "metadata":
			return errUnevaluable(path, "metadata is not stored")
		case nested && systemClasses[root] != 0:
			return errUnevaluable(path, root+" has no nested properties")
		case q.IndexedOnly && !s.Plan.Covers(path):
			return errUnevaluable(path, "the setting fields excludes it; add strict=true to evaluate it without an index")
		}
	}
	err := q.Misleading
	if err == nil && place.checksSchema {
		err = rejectForbidden(paths, q.Columns, s, types)
	}
	if err == nil && place == InMixedQuery {
		err = rejectForbiddenNegations(q.Where, s, types)
	}
	if err == nil {
		err = rejectImpossible(place, q.Where, s)
	}
	if err == nil && !place.subqueries { // Elsewhere, [ResolveQuery] or [CheckRule] checks the times.
		err = newTimeCheck(q).check(q.Where, s)
	}
	ql.Walk(q.Where, func(n ql.Node) {
		if err == nil {
			err = checkTest(place, n, s, types)
		}
	})
	return err
}

// checkTest checks the operand of one test.
func checkTest(place Place, n ql.Node, s *entity.Settings, types PropertyTypes) error {
	switch n.(type) {
	case *ql.Caller, *ql.Member, *ql.Attribute:
		if !place.variables {
			return illegal("condition of %s must not have variables; send their values instead", place.name)
		}
	}
	property := pathOf(n)
	operand := entity.StringClass
	switch n := n.(type) {
	case *ql.Compare:
		operand = n.Value.Class
		isEmptyString := n.Value == entity.Value{Class: entity.StringClass}
		isLowerBound := n.Op == ql.Greater || n.Op == ql.GreaterEqual
		if place == InRule && isEmptyString && !isLowerBound {
			return errUnevaluable(property, "an empty string is not a value; write 'is null' or 'is not null'")
		}
	case *ql.Caller:
		if n.Variable == ql.UserProperty {
			return nil
		}
		if n.Variable == ql.Now {
			operand = entity.NumberClass
		}
	case *ql.Within:
		property, operand = n.Property, 0 // A location has no value class.
	case *ql.Near:
		if err := checkNear(n, s); err != nil {
			return err
		}
		property = n.Property
	case *ql.Contains:
	default:
		return nil
	}
	class := systemClasses[property]
	if TargetOf(s, property) != "" {
		class = entity.StringClass
	} else if class == 0 && types != nil {
		class = types.ValueClass(property)
	}
	if class != 0 && class != operand {
		return errUnevaluable(property, "it must be compared with "+classNames[class])
	}
	return nil
}

func errUnevaluable(path, reason string) error {
	return fault.New(fault.IllegalArgument, "cannot evaluate property %.100q, because %s", path, reason)
}

// CheckRule applies [Check] to the text of a collection's rule and to its subqueries, and rejects
// misleading uses of nested paths. It returns the errors that it finds, which can include those of
// lookup, and leaves the errors of [ResolveRule] to the state machine. which is the position of the
// rule. lookup must include the collection itself.
func CheckRule(collection string, which int, text string, lookup SettingsLookup, schemas SchemaCache, typesOf func(collection string) PropertyTypes) (errs []error) {
	root, syntax, err := ql.ParseRuleSyntax(text)
	if err != nil {
		return []error{err}
	}
	errs = append(errs, syntax.Misleading)
	var check func(collection string, condition ql.Node, positive bool)
	check = func(collection string, condition ql.Node, positive bool) {
		s, err := lookup(collection)
		if err != nil {
			errs = append(errs, err)
			return
		}
		s = cmp.Or(s, &entity.Settings{})
		condition = ql.MapTests(expandAll(condition, s), positive, func(n ql.Node, positive bool) ql.Node {
			errs = append(errs, checkUnambiguousTest(collection, s, n, positive))
			if sub, ok := n.(*ql.Subquery); ok && !sub.IsInherited() {
				errs = append(errs, checkSameTarget(collection, s, sub, lookup))
				inner, err := lookup(sub.Collection)
				errs = append(errs, err)
				errs = append(errs, checkChosenValues(sub, cmp.Or(inner, &entity.Settings{}))...)
				check(sub.Collection, sub.Where, positive != sub.Negated)
			}
			return n
		})
		errs = append(errs, Check(InRule, &ql.Query{Where: condition, Exact: true}, s, typesOf(collection)))
	}
	check(collection, root, true)
	errs = append(errs, CheckTrusted(rule.Compile(root).CallerProperties(), lookup))
	errs = append(errs, checkNestedPaths(collection, which, root, lookup, schemas)...)
	return slices.DeleteFunc(errs, func(err error) bool { return err == nil })
}

// checkSameTarget returns an IllegalArgument error if a subquery compares the UUIDs of two
// different collections. It would never match, so "not in" would admit every caller.
func checkSameTarget(collection string, s *entity.Settings, n *ql.Subquery, lookup SettingsLookup) error {
	if n.Column == "uuid" { // [ResolveRule] requires a reference to the inner collection.
		return nil
	}
	inner, err := lookup(n.Collection)
	if err != nil {
		return err
	}
	if inner == nil { // [ResolveRule] reports the missing collection.
		return nil
	}
	selected := TargetOf(inner, n.Column)
	compared := TargetOf(s, n.Property)
	if n.Property == "uuid" {
		compared = collection
	}
	if selected == "" || compared == "" || selected == compared {
		return nil
	}
	return illegal("subquery can never match, because %.100s identifies an entity of %.100s, but %.100s of collection %.100s refers to %.100s",
		n.Property, compared, n.Column, n.Collection, selected)
}
