package model

import (
	"encoding/json"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/storage/work"
)

// maxSchemaPaths limits [Paths.Size] for a schema, because references can multiply its paths.
const maxSchemaPaths = 100_000

// SchemaPaths returns the paths that a JSON Schema names in any of its branches. It follows
// references within the schema. Paths below patternProperties and additionalProperties have no
// fixed name, so they are not declared.
func SchemaPaths(schema string) *Paths {
	w := schemaWalker{paths: new(Paths), resources: map[string]any{}}
	var root any
	if schema == "" || json.Unmarshal([]byte(schema), &root) != nil {
		return w.paths
	}
	w.root = root
	w.index(root)
	// The traversal is breadth-first, so that the limit affects only the deepest paths.
	w.queue = []subschema{{root, root, &w.paths.root}}
	for i := 0; i < len(w.queue) && !w.isFull(); i++ {
		w.visit(w.queue[i])
	}
	if w.isFull() {
		w.paths.Conflicts = append(w.paths.Conflicts, "the schema declares too many properties, counted once per reference")
	}
	w.paths.Cost += work.Of(w.paths.Size, priceStep) + work.Of(len(schema), priceSchemaByte)
	return w.paths
}

type schemaWalker struct {
	paths     *Paths
	root      any
	resources map[string]any // subschemas by "#" and their anchor, or by the last segment of their ID
	queue     []subschema
}

func (w *schemaWalker) isFull() bool { return w.paths.Size > maxSchemaPaths }

// subschema is a schema that applies to the values at one path.
type subschema struct {
	schema any
	base   any // enclosing schema resource, against which a JSON pointer is resolved
	at     *pathNode
}

func sortedKeys(object map[string]any) []string {
	if len(object) == 0 {
		return nil
	}
	return slices.Sorted(maps.Keys(object))
}

func lastSegment(uri string) string { return uri[strings.LastIndexByte(uri, '/')+1:] }

// idOf returns the ID of a subschema, or "" if it has none. Before draft 6, the keyword was "id".
func idOf(object map[string]any) string {
	id, ok := object["$id"].(string)
	if !ok {
		id, _ = object["id"].(string)
	}
	return strings.TrimSuffix(id, "#")
}

// index records the subschemas that have an ID or an anchor.
func (w *schemaWalker) index(value any) {
	w.paths.Cost += priceValue
	list, _ := value.([]any)
	for _, element := range list {
		w.index(element)
	}
	object, _ := value.(map[string]any)
	if id := idOf(object); id != "" {
		w.resources[lastSegment(id)] = value
	}
	for _, keyword := range []string{"$anchor", "$dynamicAnchor"} {
		if anchor, ok := object[keyword].(string); ok {
			w.resources["#"+anchor] = value
		}
	}
	for _, key := range sortedKeys(object) {
		w.index(object[key])
	}
}

// visit declares the properties that a subschema names, and queues its subschemas.
func (w *schemaWalker) visit(s subschema) {
	object, _ := s.schema.(map[string]any)
	if id := idOf(object); id != "" && id[0] != '#' {
		s.base = s.schema
	}
	properties, _ := object["properties"].(map[string]any)
	for _, name := range sortedKeys(properties) {
		w.add(properties[name], s.base, w.paths.addMember(s.at, name, schemaSource))
	}
	w.add(object["required"], s.base, s.at)
	for _, keyword := range []string{"dependentRequired", "dependentSchemas", "dependencies"} {
		dependencies, _ := object[keyword].(map[string]any)
		for _, name := range sortedKeys(dependencies) {
			w.paths.addMember(s.at, name, schemaSource)
			w.add(dependencies[name], s.base, s.at)
		}
	}
	for _, keyword := range []string{
		"allOf", "anyOf", "oneOf", "if", "then", "else", "not", "items", "prefixItems", "additionalItems", "unevaluatedItems", "contains",
	} {
		w.add(object[keyword], s.base, s.at)
	}
	if reference, ok := object["$ref"].(string); ok {
		// Whether an ID starts a resource depends on the draft and on the neighboring keywords.
		target, base := w.resolve(reference, s.base)
		if target == nil {
			target, base = w.resolve(reference, w.root)
		}
		if target == nil && !strings.Contains(reference, "//json-schema.org/") {
			w.paths.conflict("the reference " + excerpt(reference) + " of the schema cannot be followed; use a path such as #/$defs/name")
		}
		w.add(target, base, s.at)
	}
}

// add processes a subschema, a property name, or a list of either.
func (w *schemaWalker) add(value, base any, at *pathNode) {
	list, isList := value.([]any)
	if !isList && value != nil {
		list = []any{value}
	}
	w.paths.Size += len(list)
	for _, element := range list {
		switch element := element.(type) {
		case string:
			w.paths.addMember(at, element, schemaSource)
		case map[string]any:
			w.paths.Size += stepsPerSubschema
			w.queue = append(w.queue, subschema{element, base, at})
		}
	}
}

// resolve returns the target of a reference and the target's resource. The target is nil if it is
// outside the schema.
func (w *schemaWalker) resolve(reference string, base any) (target, resource any) {
	w.paths.Size += stepsPerSubschema + len(reference)/4
	id, fragment, _ := strings.Cut(reference, "#")
	if id != "" {
		base = w.resources[lastSegment(id)]
	}
	pointer, isPointer := strings.CutPrefix(fragment, "/")
	if fragment == "" {
		return base, base
	} else if !isPointer {
		return w.resources["#"+fragment], base
	}
	if unescaped, err := url.PathUnescape(pointer); err == nil {
		pointer = unescaped
	}
	target = base
	for token := range strings.SplitSeq(pointer, "/") {
		list, _ := target.([]any)
		object, _ := target.(map[string]any)
		target = object[strings.ReplaceAll(strings.ReplaceAll(token, "~1", "/"), "~0", "~")]
		if i, err := strconv.Atoi(token); err == nil && i >= 0 && i < len(list) {
			target = list[i]
		}
	}
	return target, base
}
