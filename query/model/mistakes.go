package model

import (
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file finds the settings that appear to protect data, but have no effect. The state machine
// does not use it.

var (
	// enforcedKeywords are the common keywords that restrict a value.
	enforcedKeywords = []string{
		"type", "enum", "const", "format", "pattern", "required", "properties", "items",
		"additionalProperties", "unevaluatedProperties", "uniqueItems", "multipleOf",
		"minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum",
		"minLength", "maxLength", "minItems", "maxItems",
	}
	// namedSchemaKeywords hold an object whose members are subschemas.
	namedSchemaKeywords = []string{"properties", "patternProperties", "$defs", "definitions"}
	// subschemaKeywords hold a subschema, or an array of them.
	subschemaKeywords = []string{
		"allOf", "anyOf", "oneOf", "not", "if", "then", "else",
		"items", "prefixItems", "contains", "additionalProperties",
	}
)

// Mistakes describes each misspelled keyword of a collection's schema, and each protection that
// cannot apply. The settings need not be stored yet.
func Mistakes(collection string, s *entity.Settings) []string {
	if s.Schema == "" {
		return nil
	}
	list := appendMisspelled(nil, []byte(s.Schema))
	s = WithUnvalidated(collection, s)
	return slices.Concat(list, unenforcedAnnotations(s), forbiddenProtections(s))
}

// appendMisspelled appends a description of each keyword of a subschema that JSON Schema would
// ignore, although it resembles one that restricts values.
func appendMisspelled(list []string, schema []byte) []string {
	if jsontext.First(schema) == '[' {
		for element := range jsontext.Elements(schema) {
			list = appendMisspelled(list, element)
		}
	}
	if jsontext.First(schema) != '{' {
		return list
	}
	for m := range jsontext.Members(schema) {
		name := m.Name()
		err := fault.CheckSpelling("keyword of the schema", name, enforcedKeywords...)
		if format, isText := m.Text(); isText && name == "format" {
			err = fault.CheckSpelling("format of the schema", format, "date-time", "email")
		}
		if err != nil {
			list = append(list, fault.ClientError(err).Message)
		}
		if slices.Contains(subschemaKeywords, name) {
			list = appendMisspelled(list, m.Value)
		}
		if slices.Contains(namedSchemaKeywords, name) && jsontext.First(m.Value) == '{' {
			for named := range jsontext.Members(m.Value) {
				list = appendMisspelled(list, named.Value)
			}
		}
	}
	return list
}

// unenforcedAnnotations describes the top-level properties that the schema marks as read-only,
// although users can write them.
func unenforcedAnnotations(s *entity.Settings) (list []string) {
	properties := keyword([]byte(s.Schema), "properties")
	if jsontext.First(properties) != '{' {
		return nil
	}
	for m := range jsontext.Members(properties) {
		isMarked := string(keyword(m.Value, "readOnly")) == "true"
		if isMarked && isWritable("", s, m.Folded()) {
			list = append(list, fmt.Sprintf("the schema's keyword readOnly does not protect %s; "+
				"add the property to the setting readOnly, or remove the keyword", excerpt(m.Name())))
		}
	}
	return list
}

// forbiddenProtections describes the names in the model that no entity can have under the schema.
func forbiddenProtections(s *entity.Settings) (list []string) {
	if s.Schema == "" {
		return nil
	}
	root := allowedPaths(s.Schema)
	check := func(setting string, names ...string) {
		for _, name := range names {
			path := casefold.String(name)
			if root.forbids(path) && !escapesSchema(topLevel(path), s, nil) {
				list = append(list, fmt.Sprintf("the setting %s names %s, which the schema does not allow; "+
					"correct the name, or add it to the schema", setting, excerpt(name)))
			}
		}
	}
	check("readOnly", s.Model.ReadOnly...)
	check("immutable", s.Model.Immutable...)
	if s.Model.LimitsWrites() {
		check("writable", s.Model.Writable...)
	}
	check("choices", s.Model.Choices...)
	for _, key := range s.Model.AllKeys() {
		// An owner application gives each new collection this key, whatever its schema.
		if !slices.Equal(key, []string{"owner", "name"}) {
			check("unique", key...)
		}
	}
	for _, r := range s.Model.References {
		check("references", r.Property)
	}
	return list
}
