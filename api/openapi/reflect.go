package openapi

import (
	"encoding"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/trellisdb/trellis/api/internal/base/route"
)

// reflector converts Go types to JSON Schemas. Each named struct becomes a component.
type reflector struct {
	components object
	names      nameSet
	// known holds the schemas that replace the library's defaults, including the references to
	// components.
	known map[reflect.Type]*jsonschema.Schema
}

func newReflector() *reflector {
	return &reflector{components: object{}, names: nameSet{}, known: map[reflect.Type]*jsonschema.Schema{
		reflect.TypeFor[route.Any]():  {Description: "any JSON value"},
		reflect.TypeFor[route.File](): {Type: "string", Format: "binary"},
		reflect.TypeFor[[]byte]():     {Type: "string", ContentEncoding: "base64"},
		reflect.TypeFor[float64]():    {Type: "number", Format: "double"},
		reflect.TypeFor[int64]():      {Type: "integer", Format: "int64"},
		reflect.TypeFor[uint64]():     {Type: "integer", Format: "int64"},
	}}
}

// clone returns a reflector to which components can be added without affecting r.
func (r *reflector) clone() *reflector {
	return &reflector{components: maps.Clone(r.components), names: maps.Clone(r.names), known: maps.Clone(r.known)}
}

// schemaOf returns the schema of the value's type.
func (r *reflector) schemaOf(value any) *jsonschema.Schema {
	t := reflect.TypeOf(value)
	r.register(t)
	return r.convert(t)
}

// convert returns the schema of a type whose parts have been registered.
func (r *reflector) convert(t reflect.Type) *jsonschema.Schema {
	s, err := jsonschema.ForType(t, &jsonschema.ForOptions{TypeSchemas: r.known})
	if err != nil {
		panic(fmt.Errorf("route declares a type that is not JSON: %w", err))
	}
	removeNull(s)
	return s
}

// removeNull removes the type null, which the library allows for every slice and pointer.
func removeNull(s *jsonschema.Schema) {
	if s == nil {
		return
	}
	for _, name := range s.Types {
		if name != "null" {
			s.Type = name
		}
	}
	s.Types = nil
	removeNull(s.Items)
	removeNull(s.AdditionalProperties)
}

// register records the schemas of the structs that t is or contains.
func (r *reflector) register(t reflect.Type) {
	if r.known[t] != nil {
		return
	}
	switch kind := t.Kind(); {
	case kind != reflect.Pointer && t.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		r.known[t] = &jsonschema.Schema{Type: "string"}
	case kind == reflect.Pointer, kind == reflect.Slice, kind == reflect.Array, kind == reflect.Map:
		r.register(t.Elem())
	case kind == reflect.Struct && t.Name() == "":
		r.known[t] = r.structSchema(t)
	case kind == reflect.Struct:
		name := r.names.add(typeName(t))
		r.known[t] = &jsonschema.Schema{Ref: "#/components/schemas/" + name} // The type may be recursive.
		r.components[name] = r.structSchema(t)
	}
}

// structSchema returns the definition of a struct. It does not forbid additional properties,
// because clients must tolerate the fields that later versions add.
func (r *reflector) structSchema(t reflect.Type) *jsonschema.Schema {
	if union, ok := reflect.Zero(t).Interface().(route.Union); ok {
		s := &jsonschema.Schema{}
		for _, alternative := range union.Alternatives() {
			s.AnyOf = append(s.AnyOf, r.schemaOf(alternative))
		}
		return s
	}
	// Convert a copy without a name or embedded structs, because those may map to references.
	var flat flatStruct
	flat.add(t, false)
	for _, f := range flat.fields {
		r.register(f.Type)
	}
	s := r.convert(reflect.StructOf(flat.fields))
	if flat.open {
		s.AdditionalProperties = &jsonschema.Schema{}
	} else {
		s.AdditionalProperties = nil
	}
	s.Required = slices.DeleteFunc(s.Required, func(name string) bool { return slices.Contains(flat.optional, name) })
	for _, f := range flat.fields {
		applyTags(s.Properties[jsonName(f)], f.Tag)
	}
	return s
}

// flatStruct collects the JSON fields of a struct and of the structs that it embeds.
type flatStruct struct {
	fields   []reflect.StructField
	optional []string // names of the fields of embedded pointers
	open     bool     // whether [route.Open] is embedded
}

// add adds the fields of t. As in encoding/json, an outer field hides an embedded field with the
// same JSON name, regardless of their Go names.
func (s *flatStruct) add(t reflect.Type, optional bool) {
	if t.Kind() == reflect.Pointer {
		t, optional = t.Elem(), true
	}
	s.open = s.open || t == reflect.TypeFor[route.Open]()
	var embedded []reflect.Type
	for f := range t.Fields() {
		name := jsonName(f)
		hidden := slices.ContainsFunc(s.fields, func(outer reflect.StructField) bool { return jsonName(outer) == name })
		switch {
		case f.Anonymous:
			embedded = append(embedded, f.Type)
		case f.IsExported() && name != "-" && !hidden:
			s.fields = append(s.fields, f)
			if optional {
				s.optional = append(s.optional, name)
			}
		}
	}
	for _, inner := range embedded {
		s.add(inner, optional)
	}
}

func jsonName(f reflect.StructField) string {
	if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
		return name
	}
	return f.Name
}

// applyTags adds the information in a field's tags to its schema.
func applyTags(s *jsonschema.Schema, tag reflect.StructTag) {
	removeNull(s)
	if doc, ok := tag.Lookup("doc"); ok {
		s.Description = doc
	}
	if values, ok := tag.Lookup("enum"); ok {
		for value := range strings.SplitSeq(values, ",") {
			s.Enum = append(s.Enum, value)
		}
	}
	if tag.Get("nullable") == "true" && s.Type != "" {
		s.Types = []string{s.Type, "null"}
		s.Type = ""
	}
}

var (
	typeWord   = regexp.MustCompile(`(?:[\w.-]+/)*(?:(\w+)\.)?(\w+)`) // type name with an optional package
	roleSuffix = regexp.MustCompile(`(Object|View|Response)$`)
)

// typeName returns the name of a type's component. For example, sites.Release becomes SitesRelease,
// and route.List[webhooks.Webhook] becomes WebhookList.
func typeName(t reflect.Type) string {
	var prefix, name string
	for _, m := range typeWord.FindAllStringSubmatch(strings.ReplaceAll(t.String(), "encoding/json.RawMessage", "Any"), -1) {
		pkg, word := m[1], capitalize(roleSuffix.ReplaceAllString(m[2], ""))
		// The subpackages of accounts and the sign-in methods share one prefix. Only type arguments
		// have a path in m.
		if path := t.PkgPath() + m[0]; strings.Contains(path, "/usergrid/accounts/") || strings.Contains(path, "/ext/signin/") {
			pkg = "accounts"
		}
		// Package node exports the types of these packages as aliases.
		if pkg == "verifier" || pkg == "repairer" {
			pkg = "node"
		}
		name = word + name
		if pkg != "" && pkg != "route" {
			prefix = pkg
		}
	}
	if singular := strings.TrimRight(prefix, "es"); strings.HasPrefix(strings.ToLower(name), singular) {
		return name
	}
	return capitalize(prefix) + name
}

func capitalize(word string) string {
	first := min(1, len(word))
	return strings.ToUpper(word[:first]) + word[first:]
}
