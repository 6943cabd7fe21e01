package validation

import (
	"github.com/santhosh-tekuri/jsonschema/v6"
)

// Types is a set of JSON types.
type Types uint8

// JSON types other than null.
const (
	Strings Types = 1 << iota
	Numbers
	Booleans
	Containers // arrays and objects

	anyType = Strings | Numbers | Booleans | Containers
)

var typesByName = map[string]Types{"string": Strings, "number": Numbers, "integer": Numbers, "boolean": Booleans, "array": Containers, "object": Containers}

// Property describes a top-level property of a schema.
type Property struct {
	Name  string // name as the schema spells it
	Types Types  // superset of the types that a valid value can have
}

// Property describes the top-level property with the given case-insensitive name. If the schema
// does not declare the property, the name is returned unchanged. Property returns an Overloaded
// error if the context is canceled.
func (s *Session) Property(schema, name string) (Property, error) {
	c, err := s.load(schema)
	if err != nil {
		return Property{name, anyType}, err
	}
	if c.problem != "" {
		return Property{name, anyType}, nil
	}
	if declared, ok := c.paths.Spelling(name); ok {
		name = declared
	}
	values := typeFinder{own: ownTypes, known: map[*jsonschema.Schema]Types{}}
	objects := typeFinder{known: map[*jsonschema.Schema]Types{}, own: func(object *jsonschema.Schema) Types {
		if declared := object.Properties[name]; declared != nil {
			return values.find(declared)
		}
		if additional, ok := object.AdditionalProperties.(*jsonschema.Schema); ok && len(object.PatternProperties) == 0 {
			return values.find(additional)
		}
		return anyType
	}}
	return Property{name, objects.find(c.root)}, nil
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
			t |= Strings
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
