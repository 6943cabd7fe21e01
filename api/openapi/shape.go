package openapi

import (
	"maps"
	"slices"
)

// These constants limit the size of a [Shape]. An object with more than maxProperties properties is
// probably a map with arbitrary keys, such as UUIDs, so the schema inferred for it does not list
// individual properties.
const (
	maxDepth      = 8
	maxProperties = 200
)

// Shape accumulates the structure of JSON values in order to infer a schema. The zero value is an
// empty shape. A Shape is not safe for concurrent use.
type Shape struct {
	types      map[string]bool
	properties map[string]*Shape
	truncated  bool // whether some properties were omitted because of a limit
	items      *Shape
}

// Add extends the shape to include a value decoded by encoding/json.
//
// The counter *left limits the size of the shape. Add decrements it for each new property or array
// type that it records. If Add finds a new property after the counter has reached zero, the schema
// for the object that contains the property will not list any properties.
func (s *Shape) Add(value any, left *int) { s.add(value, 0, left) }

func (s *Shape) add(value any, depth int, left *int) {
	if s.types == nil {
		s.types = map[string]bool{}
	}
	switch v := value.(type) {
	case nil:
		s.types["null"] = true
	case bool:
		s.types["boolean"] = true
	case string:
		s.types["string"] = true
	case []any:
		s.types["array"] = true
		if s.items == nil {
			s.items = &Shape{}
			*left--
		}
		for _, item := range v {
			if depth < maxDepth {
				s.items.add(item, depth+1, left)
			}
		}
	case map[string]any:
		s.types["object"] = true
		if s.properties == nil {
			s.properties = map[string]*Shape{}
		}
		for _, name := range slices.Sorted(maps.Keys(v)) {
			isFull := *left <= 0 || (len(s.properties) == maxProperties && depth > 0)
			if depth >= maxDepth || (s.properties[name] == nil && isFull) {
				s.truncated = true
				continue
			}
			if s.properties[name] == nil {
				s.properties[name] = &Shape{}
				*left--
			}
			s.properties[name].add(v[name], depth+1, left)
		}
	default:
		s.types["number"] = true
	}
}

// Has reports whether any added value had the named property.
func (s *Shape) Has(name string) bool { return s.properties[name] != nil }

// Schema returns a JSON Schema that matches all values added to the shape.
func (s *Shape) Schema() map[string]any {
	schema := map[string]any{}
	switch types := slices.Sorted(maps.Keys(s.types)); {
	case len(types) == 1:
		schema["type"] = types[0]
	case len(types) > 1:
		schema["type"] = types
	}
	widenNumber(schema, slices.Collect(maps.Keys(s.types)))
	if s.types["array"] {
		schema["items"] = s.items.Schema()
	}
	if len(s.properties) > 0 && !s.truncated {
		properties := map[string]any{}
		for name, p := range s.properties {
			properties[name] = p.Schema()
		}
		schema["properties"] = properties
	} else if s.types["object"] {
		schema["additionalProperties"] = true // Generators would otherwise assume an empty object.
	}
	return schema
}
