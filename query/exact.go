package query

import (
	"strings"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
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

// isExact reports whether q, which may be nil, must not treat an inaccessible property as missing.
func isExact(q *ql.Query) bool { return q != nil && (q.Exact || q.Aggregate != nil) }

// checkExact returns an IllegalArgument error if an exact query has a condition or a sort key that
// cannot be evaluated. Such a condition is always false, so its negation would match every entity.
func checkExact(q *ql.Query, settings *entity.Settings, types PropertyTypes) error {
	if !isExact(q) {
		return nil
	}
	if err := CheckEvaluable(q, settings, types); err != nil {
		return err
	}
	// The outputs of an aggregate do not need an index.
	for _, name := range testedProperties(&ql.Query{Where: q.Where, Order: q.Order}) {
		if !settings.Plan.Covers(name) {
			return errUnevaluable(name, "the setting fields excludes it")
		}
	}
	return nil
}

// CheckEvaluable returns an IllegalArgument error if a query uses a path that entities do not
// store, or compares a built-in property with a value of another type. It does not require indexes.
// The types argument may be nil.
func CheckEvaluable(q *ql.Query, settings *entity.Settings, types PropertyTypes) (err error) {
	classOf := func(property string) entity.Class {
		if class := systemClasses[property]; class != 0 || types == nil {
			return class
		}
		return types.ValueClass(property)
	}
	for _, path := range testedProperties(q) {
		switch root, _, nested := strings.Cut(path, "."); {
		case root == "metadata":
			return errUnevaluable(path, "metadata is not stored")
		case nested && systemClasses[root] != 0:
			return errUnevaluable(path, root+" has no nested properties")
		case model.FollowedReference(settings, path) != "":
			return errUnevaluable(path, "only expand can follow the reference "+root)
		}
	}
	require := func(property string, operand entity.Class) {
		if class := classOf(property); err == nil && class != 0 && class != operand {
			err = errUnevaluable(property, "it must be compared with "+classNames[class])
		}
	}
	ql.Walk(q.Where, func(n ql.Node) {
		switch n := n.(type) {
		case *ql.Compare:
			require(n.Property, n.Value.Class)
		case *ql.Contains:
			require(n.Property, entity.StringClass)
		case *ql.Within:
			require(n.Property, 0) // A location has no value class.
		}
	})
	return err
}

func errUnevaluable(path, reason string) error {
	return fault.New(fault.IllegalArgument, "cannot evaluate property %.100q, because %s", path, reason)
}
