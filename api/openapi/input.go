package openapi

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// maxInputBytes limits the total size of the declared schemas from which a document derives request
// types. Each of those schemas appears up to three more times in the document.
const maxInputBytes = 512 << 10

// topLevel returns copies of the unconditional top-level properties in the results of [bundle], and
// the names of the required properties.
func topLevel(root, defs object) (all object, required map[string]bool) {
	all, required = object{}, map[string]bool{}
	visited := map[string]bool{}
	for queue := []any{root}; len(queue) > 0; queue = queue[1:] {
		part, _ := queue[0].(object)
		queue = append(queue, listOf(part["allOf"])...)
		if to, ok := part["$ref"].(string); ok && !visited[to] {
			visited[to], queue = true, append(queue, defs[strings.TrimPrefix(to, "#/components/schemas/")])
		}
		for _, name := range stringList(part["required"]) {
			required[name] = true
		}
		properties, _ := part["properties"].(object)
		for name, property := range properties {
			if known, _ := all[name].(object); len(known) == 0 || (!isTyped(known) && isTyped(property.(object))) {
				all[name] = maps.Clone(property.(object))
				removeIgnoredKeywords(all[name])
			}
		}
	}
	return all, required
}

// isTyped reports whether a generator can derive a type from schema.
func isTyped(schema object) bool {
	return hasAny(schema, listKeywords, []string{"type", "enum", "const", "$ref"})
}

// removeIgnoredKeywords removes "default" and "readOnly" from a declared schema and its
// unconditional parts. The server ignores both, but a generated client could send the default, and
// so overwrite the stored value, or omit a required property.
func removeIgnoredKeywords(value any) {
	schema, _ := value.(object)
	delete(schema, "default")
	delete(schema, "readOnly")
	for _, part := range listOf(schema["allOf"]) {
		removeIgnoredKeywords(part)
	}
}

// repeatTypes adds the schema of each modeled property to its annotations, because oapi-codegen
// uses only the last definition of a property.
func repeatTypes(modeled, root, defs object) {
	properties, _ := topLevel(root, defs)
	for name, annotations := range modeled {
		if schema, ok := properties[name].(object); ok {
			maps.Copy(schema, annotations.(object))
			modeled[name] = schema
		}
	}
}

// inputSchemas returns the schemas of the bodies that create and update an entity. Both are flat
// and open, because generators handle such objects best.
func inputSchemas(root, defs object, modeled map[string]Property) (create, update json.RawMessage) {
	created, required := topLevel(root, defs)
	updated, mandatory := object{}, []string{}
	for _, name := range slices.Sorted(maps.Keys(created)) {
		property := created[name].(object)
		// Null removes a property. For percent signs, see [extractPercentProperties].
		updated[name] = property
		if !required[name] && !strings.Contains(name, "%") {
			updated[name] = orNull(property)
		}
		if m := modeled[name]; required[name] && m.Default == nil && !m.ReadOnly {
			mandatory = append(mandatory, name)
		}
	}
	return encode(object{"type": "object", "additionalProperties": true, "properties": created, "required": mandatory}),
		encode(object{"type": "object", "additionalProperties": true, "properties": updated})
}

// orNull returns a schema that also allows null.
func orNull(schema object) object {
	kind, ok := schema["type"].(string)
	if !ok || kind == "null" || hasAny(schema, listKeywords, []string{"enum", "const", "$ref"}) {
		return object{"anyOf": []any{schema, object{"type": "null"}}}
	}
	schema = maps.Clone(schema)
	schema["type"] = []string{kind, "null"}
	return schema
}

// widenNumber gives a numeric schema a 64-bit format unless it has a format. Generators otherwise
// choose types such as float32, which round the stored values.
func widenNumber(schema object, kinds []string) {
	switch {
	case slices.ContainsFunc(kinds, func(k string) bool { return k != "number" && k != "integer" && k != "null" }):
	case slices.Contains(kinds, "number"):
		schema["format"] = cmp.Or(schema["format"], any("double"))
	case slices.Contains(kinds, "integer"):
		schema["format"] = cmp.Or(schema["format"], any("int64"))
	}
}
