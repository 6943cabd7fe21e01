package model

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
)

// maxSchemaPaths limits [Paths.Size] for a schema, because references can multiply its paths.
const maxSchemaPaths = 100_000

// SchemaPaths returns the paths that a JSON Schema names in any of its branches. It follows
// references within the schema. Paths below patternProperties and additionalProperties have no
// fixed name, so they are not declared. Paths to which the same subschemas apply share their
// descendants, so a recursive schema yields a finite graph.
func SchemaPaths(schema string) *Paths {
	w := schemaWalker{paths: new(Paths), resources: map[string]any{}, pending: map[*pathNode][]subschema{}, expanded: map[string]*pathNode{}}
	var root any
	if schema == "" || json.Unmarshal([]byte(schema), &root) != nil {
		return w.paths
	}
	w.root = root
	w.index(root)
	// The traversal is breadth-first, so that the limit affects only the deepest paths.
	queue := []*pathNode{&w.paths.root}
	w.pending[queue[0]] = []subschema{{schema: root, base: root, at: queue[0]}}
	for i := 0; i < len(queue); i++ {
		n := queue[i]
		w.expand(n)
		for _, segment := range sortedKeys(n.children) {
			queue = append(queue, n.children[segment])
		}
		if i > 0 && n.children != nil {
			n.shared, n.children = n.children, nil
		}
	}
	if w.isFull() {
		w.paths.Conflicts = append(w.paths.Conflicts, "the schema declares too many properties, counted once per reference")
	}
	w.paths.Cost += work.Of(w.paths.Size, priceStep) + work.Of(len(schema), priceSchemaByte)
	return w.paths
}

// SchemaCache holds recent results of [SchemaPaths], by schema. It is not safe for concurrent use.
type SchemaCache map[string]*Paths

// maxCachedSchemas bounds the memory of a [SchemaCache].
const maxCachedSchemas = 16

// root returns a schema's node for the entity itself.
func (c SchemaCache) root(schema string) *pathNode {
	if c[schema] == nil {
		if len(c) == maxCachedSchemas {
			clear(c)
		}
		c[schema] = SchemaPaths(schema)
	}
	return &c[schema].root
}

// declared returns a schema's node for a path. The node is empty if the schema lacks the path.
func (c SchemaCache) declared(schema, path string) *pathNode {
	n, _ := c.root(schema).find(path)
	return cmp.Or(n, &pathNode{})
}

type schemaWalker struct {
	paths     *Paths
	root      any
	resources map[string]any            // subschemas by "#" and their anchor, or by the last segment of their ID
	pending   map[*pathNode][]subschema // subschemas of the nodes that have not been expanded
	expanded  map[string]*pathNode      // by the addresses of the subschemas that named the node's children
}

func (w *schemaWalker) isFull() bool { return w.paths.Size > maxSchemaPaths }

// subschema is a schema that applies to the values at one path.
type subschema struct {
	schema any
	base   any // enclosing schema resource, against which a JSON pointer is resolved
	at     *pathNode
	// sealed is true if an enclosing schema for the same object forbids unevaluated properties.
	sealed bool
}

func sortedKeys[V any](object map[string]V) []string {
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

var (
	dependencyKeywords = []string{"dependentRequired", "dependentSchemas", "dependencies"}
	namingKeywords     = append([]string{"properties", "required"}, dependencyKeywords...)
)

// expand creates the children of n, or shares those of an equivalent node. The ancestors of n must
// have been expanded.
func (w *schemaWalker) expand(n *pathNode) {
	naming, key := w.collect(n)
	// A node that already has children is part of a name with dots, which key does not describe.
	if len(naming) > 0 && n.parent != nil && n.children == nil {
		if twin := w.expanded[key]; twin != nil {
			n.shared = twin.shared
			w.paths.Depth = max(w.paths.Depth, jsontext.MaxDepth)
			return
		}
		w.expanded[key] = n
	}
	for i := 0; i < len(naming) && !w.isFull(); i++ {
		w.declare(naming[i])
	}
}

// collect returns the subschemas that name properties of the object at n, and a key for that set.
// Keys differ between replicas, so they may only be compared for equality.
func (w *schemaWalker) collect(n *pathNode) (naming []subschema, key string) {
	var addresses []uintptr
	visited := map[uintptr]bool{} // by address; the value is [subschema.sealed]
	for i := 0; i < len(w.pending[n]) && !w.isFull(); i++ {
		s := w.pending[n][i]
		object, _ := s.schema.(map[string]any)
		address := reflect.ValueOf(object).Pointer()
		wasSealed, isVisited := visited[address]
		if wasSealed && !s.sealed { // Another branch reaches the subschema without the seal.
			n.hasOpen = true
		}
		if len(object) == 0 || isVisited {
			continue
		}
		visited[address] = s.sealed
		if id := idOf(object); id != "" && id[0] != '#' {
			s.base = s.schema
		}
		s.sealed = s.sealed || w.seals(object)
		followed := len(w.pending[n])
		w.follow(s)
		describesElements := object["items"] != nil || object["prefixItems"] != nil || object["contains"] != nil
		for j := followed; j < len(w.pending[n]); j++ {
			w.pending[n][j].sealed = s.sealed && !describesElements
		}
		n.addShape(object, s.sealed)
		if object["format"] == "date-time" {
			n.isTime = true
			w.paths.hasTimes = true
		}
		if slices.ContainsFunc(namingKeywords, func(keyword string) bool { return object[keyword] != nil }) {
			naming, addresses = append(naming, s), append(addresses, address)
		}
	}
	delete(w.pending, n)
	slices.Sort(addresses)
	var encoded []byte
	for _, address := range addresses {
		encoded = binary.BigEndian.AppendUint64(encoded, uint64(address))
	}
	return naming, string(encoded)
}

// seals reports whether a subschema forbids unevaluated properties, which needs draft 2019-09.
func (w *schemaWalker) seals(object map[string]any) bool {
	root, _ := w.root.(map[string]any)
	draft, _ := root["$schema"].(string)
	return object["unevaluatedProperties"] == false && !strings.Contains(draft, "/draft-0")
}

// addShape records the kinds of values that a subschema allows at n. See [subschema.sealed].
func (n *pathNode) addShape(object map[string]any, sealed bool) {
	types, _ := object["type"].([]any)
	hasType := func(name any) bool { return object["type"] == name || slices.Contains(types, name) }
	n.allowsArray = n.allowsArray || hasType("array")
	n.allowsObject = n.allowsObject || hasType("object")
	allowsAll := len(object) == 0
	isNumber := hasType("number") || hasType("integer")
	isText := hasType("string") || object["const"] != nil || object["enum"] != nil
	isOtherText := isText && object["format"] != "date-time"
	n.allowsScalar = n.allowsScalar || isNumber || hasType("string") || hasType("boolean")
	n.allowsText = n.allowsText || (isOtherText && object["format"] != "date")
	n.allowsOther = n.allowsOther || allowsAll || isNumber || isOtherText
	n.hasItems = n.hasItems || object["items"] != nil
	allows := func(keyword string) bool { return object[keyword] != nil && object[keyword] != false }
	evaluatesOthers := allows("additionalProperties") || allows("unevaluatedProperties")
	n.allowsAny = n.allowsAny || evaluatesOthers || object["patternProperties"] != nil
	forbidsOthers := object["additionalProperties"] == false || (sealed && !evaluatesOthers)
	describesObject := hasType("object") || object["properties"] != nil
	if forbidsOthers && object["patternProperties"] == nil {
		n.hasClosed = true
	} else if sealed || allowsAll || describesObject {
		n.hasOpen = true
	}
}

// declare declares the properties that a subschema names, and queues their subschemas.
func (w *schemaWalker) declare(s subschema) {
	object, _ := s.schema.(map[string]any)
	properties, _ := object["properties"].(map[string]any)
	for _, name := range sortedKeys(properties) {
		w.add(properties[name], s.base, w.paths.addMember(s.at, name, schemaSource))
	}
	w.add(object["required"], s.base, s.at)
	for _, keyword := range dependencyKeywords {
		dependencies, _ := object[keyword].(map[string]any)
		for _, name := range sortedKeys(dependencies) {
			w.paths.addMember(s.at, name, schemaSource)
			required, _ := dependencies[name].([]any)
			w.add(required, s.base, s.at)
		}
	}
}

// follow queues the subschemas that apply to the same path as s.
func (w *schemaWalker) follow(s subschema) {
	object, _ := s.schema.(map[string]any)
	for _, keyword := range dependencyKeywords {
		dependencies, _ := object[keyword].(map[string]any)
		for _, name := range sortedKeys(dependencies) {
			w.paths.Size += 1 + len(name)/8
			if dependent, ok := dependencies[name].(map[string]any); ok {
				w.add(dependent, s.base, s.at)
			}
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
			w.pending[at] = append(w.pending[at], subschema{schema: element, base: base, at: at})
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
