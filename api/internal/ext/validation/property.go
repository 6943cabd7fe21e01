package validation

import (
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// Types is a set of JSON types.
type Types uint8

// JSON types other than null.
const (
	Strings Types = 1 << iota // strings without one of the following two formats
	Dates                     // strings with the format date
	Times                     // strings with the format date-time
	Numbers
	Booleans
	Containers // arrays and objects

	anyString = Strings | Dates | Times
	anyType   = anyString | Numbers | Booleans | Containers
)

var typesByName = map[string]Types{"string": anyString, "number": Numbers, "integer": Numbers, "boolean": Booleans, "array": Containers, "object": Containers}

// Property describes a property of a schema.
type Property struct {
	Name   string // name or path as the schema spells it
	IsPath bool
	Types  Types // superset of the types that a valid value can have
}

// Property describes the property with the given case-insensitive name, which is a path if isPath
// is true and the schema has no top-level property with that name. If the schema does not declare
// the property, the name is returned unchanged. Property returns an Overloaded error if the context
// is canceled.
func (s *Session) Property(schema, name string, isPath bool) (Property, error) {
	p := Property{name, isPath, anyType}
	c, err := s.load(schema)
	if err != nil {
		return p, err
	}
	if c.problem != "" {
		return p, nil
	}
	segments := []string{name}
	if isPath && c.root.Properties[name] == nil {
		segments = strings.Split(name, ".")
	}
	segments = c.paths.Respell(segments)
	return Property{strings.Join(segments, "."), len(segments) > 1, finderAt(segments).find(c.root)}, nil
}

// finderAt returns a finder for the types of the value at a path.
func finderAt(segments []string) *typeFinder {
	f := &typeFinder{own: ownTypes, known: map[*jsonschema.Schema]Types{}}
	if len(segments) == 0 {
		return f
	}
	values := finderAt(segments[1:])
	f.own = func(object *jsonschema.Schema) Types {
		if declared := object.Properties[segments[0]]; declared != nil {
			return values.find(declared)
		}
		if additional, ok := object.AdditionalProperties.(*jsonschema.Schema); ok && len(object.PatternProperties) == 0 {
			return values.find(additional)
		}
		return anyType
	}
	return f
}

// typeFinder combines the types that a schema and its subschemas allow for the same value. It
// visits each subschema once.
type typeFinder struct {
	own   func(*jsonschema.Schema) Types // returns the types that one schema allows, ignoring its subschemas
	known map[*jsonschema.Schema]Types
}

func (f *typeFinder) find(s *jsonschema.Schema) Types {
	if s == nil {
		return anyType
	}
	if t, ok := f.known[s]; ok {
		return t
	}
	f.known[s] = anyType
	t := f.own(s) & f.find(s.Ref)
	for _, part := range s.AllOf {
		t &= f.find(part)
	}
	for _, branches := range [][]*jsonschema.Schema{s.AnyOf, s.OneOf} {
		var union Types
		for _, branch := range branches {
			union |= f.find(branch)
		}
		if len(branches) > 0 {
			t &= union
		}
	}
	f.known[s] = t
	return t
}

// ownTypes returns the types that the keywords type, enum and const of a schema allow.
func ownTypes(s *jsonschema.Schema) Types {
	t := anyType
	if s.Types != nil {
		t = 0
		for _, name := range s.Types.ToStrings() {
			t |= typesByName[name]
		}
	}
	if s.Format != nil && (s.Format.Name == "date" || s.Format.Name == "date-time") {
		t &= ^anyString | map[string]Types{"date": Dates, "date-time": Times}[s.Format.Name]
	}
	if s.Enum != nil {
		t &= typesOf(s.Enum.Values...)
	}
	if s.Const != nil {
		t &= typesOf(*s.Const)
	}
	return t
}

func typesOf(values ...any) (t Types) {
	for _, v := range values {
		switch v.(type) {
		case nil:
		case string:
			t |= anyString
		case bool:
			t |= Booleans
		case []any, map[string]any:
			t |= Containers
		default:
			t |= Numbers
		}
	}
	return t
}
