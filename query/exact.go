package query

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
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

// settingsFor returns the settings under which a query, which may be nil, is evaluated. It is the
// only place that decides whether the index settings affect a result.
//
// The engine treats a property that the current plan omits as missing, but it loads the entities
// if only an older plan omits it. Unless the query is [ql.Query.IndexedOnly], settingsFor therefore
// describes a collection that lacks one of the query's properties as if it had just been changed
// to index everything. In all other cases it returns its argument.
func settingsFor(q *ql.Query, settings *entity.Settings) *entity.Settings {
	if q == nil || q.IndexedOnly || settings.Plan.All {
		return settings
	}
	if !slices.ContainsFunc(testedProperties(q), func(name string) bool { return !settings.Plan.Covers(name) }) {
		return settings
	}
	widened := *settings
	widened.Older = append(slices.Clip(settings.Older), settings.Plan)
	widened.Plan.All, widened.Plan.None = true, false
	return &widened
}

// checkExact returns an IllegalArgument error if an exact query has a condition or a sort key that
// cannot be evaluated. Such a condition is always false, so its negation would match every entity.
func checkExact(q *ql.Query, settings *entity.Settings, types PropertyTypes) error {
	if !q.Exact {
		return nil
	}
	if err := CheckEvaluable(q, settings, types); err != nil {
		return err
	}
	for _, name := range testedProperties(q) {
		if !settings.Plan.Covers(name) {
			return errUnevaluable(name, "the setting fields excludes it; add strict=true to evaluate it without an index")
		}
	}
	return nil
}

// CheckEvaluable returns an IllegalArgument error if a query uses a path that entities do not
// store, or compares a built-in property or a reference with a value of another type. It does not
// require indexes. The types argument may be nil.
func CheckEvaluable(q *ql.Query, settings *entity.Settings, types PropertyTypes) (err error) {
	classOf := func(property string) entity.Class {
		if model.TargetOf(settings, property) != "" {
			return entity.StringClass
		}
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
