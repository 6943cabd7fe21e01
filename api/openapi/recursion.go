package openapi

import (
	"fmt"
	"strings"
)

// namedTypes holds the recursive types of one collection. Other references are expanded in place.
type namedTypes struct {
	expanding    map[string]bool   // references whose expansion is in progress
	names        map[string]string // type name by reference
	taken        map[string]bool
	declarations []string
}

// expand calls define, which returns the type for the target of a reference, unless that would
// recurse. If the type contains itself, expand declares it by formatting its name and definition,
// and returns the name. Otherwise it returns "".
func (d *collectionType) expand(reference, format string, define func() string) string {
	t := &d.named
	if t.names == nil {
		t.expanding = map[string]bool{}
		t.names = map[string]string{}
		t.taken = map[string]bool{}
	}
	switch {
	case t.names[reference] != "":
	case t.expanding[reference]:
		// The name of a collection's own type has underscores only at its end.
		name := d.name + "_" + exportedName(reference[strings.LastIndexAny(reference, "./")+1:])
		if t.taken[name] {
			name = fmt.Sprintf("%s_%d", name, len(t.names))
		}
		t.names[reference], t.taken[name] = name, true
	default:
		t.expanding[reference] = true
		definition := define()
		delete(t.expanding, reference)
		if t.names[reference] != "" && d.budget.spend(len(definition)) {
			t.declarations = append(t.declarations, fmt.Sprintf(format, t.names[reference], definition))
		}
	}
	return t.names[reference]
}

// declarations returns the declarations of the recursive types, unless the budget was exceeded.
func (d *collectionType) declarations() string {
	if d.budget.exhausted() {
		return ""
	}
	return strings.Join(d.named.declarations, "")
}

// referencedAlternatives is like [collectionType.alternatives] for the target of a reference.
func (d *collectionType) referencedAlternatives(reference string, target any, depth int) (types []string) {
	name := d.expand(reference, "\nexport type %s = %s;\n", func() string {
		types = d.alternatives(target, depth)
		return strings.Join(types, " | ")
	})
	if name != "" {
		return []string{name}
	}
	return types
}

// originKeyword holds the reference from which [collectionType.simplify] derived a schema.
const originKeyword = "$origin"

// goType returns the Go type for a JSON Schema.
func (d *collectionType) goType(value any, depth int) (text string) {
	schema := d.simplify(value, depth)
	reference, _ := schema[originKeyword].(string)
	if reference == "" {
		return d.goLiteralType(schema, depth)
	}
	name := d.expand(reference, "\n// %[1]s is a recursive type.\ntype %[1]s %[2]s\n", func() string {
		text = d.goLiteralType(schema, depth)
		return text
	})
	switch {
	case name == "":
		return text
	case schema["items"] != nil:
		return name
	}
	return "*" + name
}
