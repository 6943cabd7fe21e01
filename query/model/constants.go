package model

import (
	"slices"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file rejects the comparisons with a constant that the schema rules out, such as
// paid != 'true' for a boolean. The state machine does not use it.

// allowedValues describes the scalars that a schema allows for a top-level property, or for the
// elements of its array.
type allowedValues struct {
	classes []entity.Class  // nil if the schema declares no scalar type
	strings map[string]bool // case-folded members of an enum; nil if there is none
}

var typeClasses = map[string]entity.Class{
	"string":  entity.StringClass,
	"number":  entity.NumberClass,
	"integer": entity.NumberClass,
	"boolean": entity.BoolClass,
}

// keyword returns the value of a subschema's keyword, or nil. Before draft 2019-09, $ref disables
// the keywords beside it, so such a subschema has none.
func keyword(schema []byte, name string) (value []byte) {
	if jsontext.First(schema) != '{' {
		return nil
	}
	for m := range jsontext.Members(schema) {
		if m.IsExactly("$ref") {
			return nil
		}
		if m.IsExactly(name) {
			value = m.Value
		}
	}
	return value
}

// stringsIn returns a JSON string, or the strings in a JSON array.
func stringsIn(value []byte) (list []string) {
	elements := [][]byte{value}
	if jsontext.First(value) == '[' {
		elements = slices.Collect(jsontext.Elements(value))
	}
	for _, element := range elements {
		if jsontext.First(element) == '"' {
			text, _ := jsontext.Member{Value: element}.Text()
			list = append(list, text)
		}
	}
	return list
}

// valuesOf returns the scalars that the subschema of a property allows.
func valuesOf(schema []byte) (values allowedValues) {
	types := stringsIn(keyword(schema, "type"))
	if slices.Equal(types, []string{"array"}) && keyword(schema, "prefixItems") == nil {
		schema = keyword(schema, "items")
		types = stringsIn(keyword(schema, "type"))
	}
	if slices.Contains(types, "array") {
		return values
	}
	for _, name := range types {
		if class := typeClasses[name]; class != 0 {
			values.classes = append(values.classes, class)
		}
	}
	for _, text := range stringsIn(keyword(schema, "enum")) {
		if values.strings == nil {
			values.strings = map[string]bool{}
		}
		values.strings[casefold.String(text)] = true
	}
	return values
}

// addValues sets [pathNode.values] in the children of the root of a schema.
func (n *pathNode) addValues(schema []byte) {
	properties := keyword(schema, "properties")
	if jsontext.First(properties) != '{' {
		return
	}
	for m := range jsontext.Members(properties) {
		child := n.children[m.Folded()]
		if child != nil && !child.isTime { // [timeCheck] covers times.
			child.values = new(valuesOf(m.Value))
		}
	}
}

// constantsOf returns the property and the constants of a test for equality.
func constantsOf(n ql.Node) (property string, constants []entity.Value) {
	switch n := n.(type) {
	case *ql.Compare:
		if n.Op == ql.Equal && !n.IsPattern() {
			return n.Property, []entity.Value{n.Value}
		}
	case *ql.In:
		return n.Property, n.Values
	}
	return "", nil
}

// rejectImpossible returns an IllegalArgument error if a negated test compares a property with a
// constant that the schema rules out, because every entity would pass it. In a rule, it checks all
// tests, because the rule may itself be negated.
func rejectImpossible(place Place, condition ql.Node, s *entity.Settings) error {
	if s.Schema == "" {
		return nil
	}
	var properties []string
	constants := map[string][]entity.Value{}
	ql.MapTests(condition, true, func(n ql.Node, positive bool) ql.Node {
		property, list := constantsOf(n)
		if list != nil && (!positive || place == InRule) {
			properties = append(properties, property)
			constants[property] = append(constants[property], list...)
		}
		return n
	})
	slices.Sort(properties)
	for _, property := range slices.Compact(properties) {
		child := allowedPaths(s.Schema).children[property]
		if child == nil || child.values == nil {
			continue
		}
		if err := child.values.check(property, constants[property]); err != nil {
			return err
		}
	}
	return nil
}

// check checks all constants that a condition compares with a property. One of an allowed type
// suffices, because the SDK sends a date both as a number and as a string.
func (a *allowedValues) check(property string, constants []entity.Value) error {
	hasType := func(v entity.Value) bool { return slices.Contains(a.classes, v.Class) }
	if a.classes != nil && !slices.ContainsFunc(constants, hasType) {
		return errUnevaluable(property, "the collection's schema requires "+classNames[a.classes[0]]+"; compare it with such a value")
	}
	for _, v := range constants {
		isListed := a.strings == nil || a.strings[v.String]
		if v.Class == entity.StringClass && !isListed {
			return errUnevaluable(property, "its enum in the collection's schema lacks "+excerpt(v.String)+"; correct the value, or add it")
		}
	}
	return nil
}
