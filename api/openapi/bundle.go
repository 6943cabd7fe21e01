package openapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"math"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// Keywords whose values are a subschema, a list of subschemas, or subschemas by name.
var (
	schemaKeywords = []string{"additionalProperties", "unevaluatedProperties", "propertyNames", "items", "additionalItems", "unevaluatedItems", "contains", "not", "if", "then", "else"}
	listKeywords   = []string{"allOf", "anyOf", "oneOf", "prefixItems"}
	mapKeywords    = []string{"properties", "patternProperties", "dependentSchemas"}
)

var (
	// plainKeywords lists the keywords whose values are data rather than subschemas.
	plainKeywords = []string{
		"type", "enum", "const", "required", "dependentRequired", "format", "pattern", "minLength", "maxLength", "minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum",
		"multipleOf", "minItems", "maxItems", "uniqueItems", "minContains", "maxContains", "minProperties", "maxProperties", "contentEncoding", "contentMediaType",
		"title", "description", "default", "examples", "deprecated", "readOnly", "writeOnly",
	}
	// closingKeywords lists the keywords that restrict properties without naming them.
	closingKeywords = []string{"additionalProperties", "unevaluatedProperties", "patternProperties", "propertyNames", "maxProperties"}
	// inPlaceKeywords lists the keywords whose subschemas apply to the same value as their parent.
	inPlaceKeywords = []string{"allOf", "anyOf", "oneOf", "if", "then", "else", "dependentSchemas"}
	// reservedKeywords lists the extensions that only the server may set, because generators trust
	// them.
	reservedKeywords = []string{"x-collection", "x-declared", "x-target"}
	// firstDraft maps a keyword to the draft that introduced it. Earlier drafts ignore the keyword.
	firstDraft = map[string]int{
		"const": 6, "contains": 6, "propertyNames": 6, "examples": 6, "if": 7, "then": 7, "else": 7, "readOnly": 7, "writeOnly": 7, "contentEncoding": 7, "contentMediaType": 7,
		"dependentRequired": 2019, "dependentSchemas": 2019, "unevaluatedItems": 2019, "unevaluatedProperties": 2019, "minContains": 2019, "maxContains": 2019, "prefixItems": 2020,
	}
	drafts = map[string]int{"draft-04": 4, "draft-06": 6, "draft-07": 7, "2019-09": 2019, "2020-12": 2020, "json-schema.org/schema": 2020}
)

// subschema is a part of a declared schema, with the context that is needed to interpret it.
type subschema struct {
	keywords object // nil for a boolean schema
	never    bool   // true for the schema false
	base     *resource
	draft    int
}

// resource is a part of a declared schema that has its own base URL.
type resource struct {
	url     *url.URL
	size    int                  // length of the URL, in bytes
	anchors map[string]subschema // by name; the empty name is the root of the resource
}

// address identifies a subschema that is not a boolean.
func (s subschema) address() uintptr { return reflect.ValueOf(s.keywords).Pointer() }

// declaredDraft returns the draft that $schema names, or the draft of s if it names none.
func (s subschema) declaredDraft() int {
	dialect, _ := s.keywords["$schema"].(string)
	dialect, _, _ = strings.Cut(dialect, "#")
	declared := 0
	for name, draft := range drafts {
		if strings.Contains(dialect, name) {
			declared = max(declared, draft)
		}
	}
	return cmp.Or(declared, s.draft)
}

// onlyRef reports whether s is a reference in a draft that ignores the keywords next to $ref.
func (s subschema) onlyRef() bool { return s.draft < 2019 && s.keywords["$ref"] != nil }

func (s subschema) id() (id string) {
	switch {
	case s.onlyRef():
	case s.draft == 4:
		id, _ = s.keywords["id"].(string)
	default:
		id, _ = s.keywords["$id"].(string)
	}
	return id
}

// bundler converts a declared schema to the subset of JSON Schema 2020-12 that OpenAPI tools agree
// on. These tools resolve references from the root of the document and ignore $id and $anchor, so
// the target of each reference becomes a component.
type bundler struct {
	root      subschema
	resources map[string]*resource // by absolute URL
	prefix    string               // prefix of the component names
	names     nameSet
	targets   map[target]string // component names
	defs      object            // components, by name
	budget    *workBudget

	// Results of resolve and allowsNull, by the address of the subschema.
	resolved map[uintptr]resolution
	nullable map[uintptr]bool
}

// target identifies a converted subschema.
type target struct {
	address uintptr
	entity  bool
}

// resolution holds the results of [bundler.resolve].
type resolution struct {
	to   subschema
	name string
	ok   bool
}

// workBudget is an amount of remaining work. One unit is the work of processing about one byte.
type workBudget int

// spend deducts n units and reports whether the budget covered them.
func (b *workBudget) spend(n int) bool {
	*b -= workBudget(n)
	return !b.exhausted()
}

func (b *workBudget) exhausted() bool { return *b < 0 }

// partCost is the cost of a part of a schema, such as a keyword, in addition to its bytes.
const partCost = 16

// bundle returns the converted form of a declared schema and the components that it refers to.
// Their names start with prefix, and are added to names. It returns nil if it exhausts the budget.
func bundle(text []byte, prefix string, names nameSet, work *workBudget) (schema, defs object) {
	b := &bundler{
		resources: map[string]*resource{}, prefix: prefix, names: names, targets: map[target]string{}, defs: object{}, budget: work,
		resolved: map[uintptr]resolution{}, nullable: map[uintptr]bool{},
	}
	value := decodeValue(text)
	b.root = subschema{base: b.resourceAt(&url.URL{Scheme: "https", Host: "schema.invalid", Path: "/"}), draft: 2020}
	b.root.keywords, _ = value.(object)
	b.root.draft = b.root.declaredDraft()
	b.root = b.child(b.root, value)
	b.index(b.root)
	schema = b.convert(b.root, true)
	if work.exhausted() {
		return nil, nil
	}
	for _, name := range slices.Sorted(maps.Keys(b.defs)) {
		extractPercentProperties(b.defs[name], prefix, names, b.defs)
	}
	extractPercentProperties(schema, prefix, names, b.defs)
	return schema, b.defs
}

// child returns the subschema for a value that is nested in s.
func (b *bundler) child(s subschema, value any) subschema {
	s.keywords, _ = value.(object)
	s.never = value == false
	cost := 1
	for _, key := range []string{"$schema", "$id", "id"} {
		text, _ := s.keywords[key].(string)
		cost += len(text)
	}
	if !b.budget.spend(cost) {
		return s
	}
	// Like the validator, ignore $schema unless the subschema has an ID in the draft that it names.
	declared := s
	declared.draft = s.declaredDraft()
	if id, _, _ := strings.Cut(declared.id(), "#"); id != "" {
		s = declared
	}
	id, _, _ := strings.Cut(s.id(), "#")
	s.base = cmp.Or(b.join(s.base, id), s.base)
	return s
}

// join returns the resource at an address, which can be relative to base. It returns nil if the
// address is invalid or the budget is exhausted.
func (b *bundler) join(base *resource, address string) *resource {
	if address == "" {
		return base
	}
	// Each ".." segment can copy the whole path.
	if !b.budget.spend((base.size + len(address)) * (1 + strings.Count(address, "..")/16)) {
		return nil
	}
	u, err := url.Parse(address)
	switch {
	case err != nil:
		return nil
	case !u.IsAbs() && base.url.Opaque != "":
		return base // The validator resolves a relative address against a URN to the URN itself.
	}
	return b.resourceAt(base.url.ResolveReference(u))
}

// resourceAt returns the resource for an absolute URL, and creates it on first use.
func (b *bundler) resourceAt(u *url.URL) *resource {
	text := u.String()
	if b.resources[text] == nil {
		b.resources[text] = &resource{url: u, size: len(text), anchors: map[string]subschema{}}
	}
	return b.resources[text]
}

// decodeValue decodes stored JSON without rounding its numbers. It returns nil for invalid JSON.
func decodeValue(text []byte) (value any) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if decoder.Decode(&value) != nil {
		return nil
	}
	return value
}

// index records the IDs and anchors of s and its descendants.
func (b *bundler) index(s subschema) {
	if s.keywords == nil {
		return
	}
	_, legacyAnchor, _ := strings.Cut(s.id(), "#")
	for _, anchor := range []any{"", legacyAnchor, s.keywords["$anchor"], s.keywords["$dynamicAnchor"]} {
		if name, ok := anchor.(string); ok && s.base.anchors[name].base == nil {
			s.base.anchors[name] = s
		}
	}
	for _, key := range slices.Sorted(maps.Keys(s.keywords)) {
		children, isList := s.keywords[key].([]any)
		switch {
		case slices.Contains(mapKeywords, key), key == "$defs", key == "definitions", key == "dependencies":
			named, _ := s.keywords[key].(object)
			children = nil
			for _, name := range slices.Sorted(maps.Keys(named)) {
				children = append(children, named[name])
			}
		case !slices.Contains(schemaKeywords, key) && !slices.Contains(listKeywords, key):
			continue
		case !isList:
			children = []any{s.keywords[key]}
		}
		for _, child := range children {
			b.index(b.child(s, child))
		}
	}
}

var pointerEscapes = strings.NewReplacer("~1", "/", "~0", "~")

// resolve returns the target of the reference in s and a name for it. It returns false if s has no
// reference to a location in the same schema.
func (b *bundler) resolve(s subschema) (to subschema, name string, ok bool) {
	text, ok := s.keywords["$ref"].(string)
	if !ok {
		return to, "", false
	}
	r, known := b.resolved[s.address()]
	if !known {
		r.to, r.name, r.ok = b.locate(s.base, text)
		b.resolved[s.address()] = r
	}
	return r.to, r.name, r.ok
}

// locate is like [bundler.resolve] for the text of a reference, but does not cache its results.
func (b *bundler) locate(base *resource, text string) (to subschema, name string, ok bool) {
	address, fragment, _ := strings.Cut(text, "#")
	fragment, err := url.PathUnescape(fragment)
	base = b.join(base, address)
	if base == nil || err != nil {
		return to, "", false
	}
	if _, known := base.anchors[""]; !known {
		if base.url.Host == "json-schema.org" {
			return to, "", false
		}
		base = b.root.base // The validator resolves an unknown relative address to the schema itself.
	}
	if !strings.HasPrefix(fragment, "/") {
		to, ok = base.anchors[fragment]
		return to, cmp.Or(fragment, address[strings.LastIndexAny(address, "/:")+1:]), ok
	}
	to = base.anchors[""]
	var value any = to.keywords
	for token := range strings.SplitSeq(fragment[1:], "/") {
		name = pointerEscapes.Replace(token)
		list, _ := value.([]any)
		members, _ := value.(object)
		if i, err := strconv.Atoi(name); err == nil && i >= 0 && i < len(list) {
			value = list[i]
		} else if value, ok = members[name]; !ok {
			return to, "", false
		}
		to = b.child(to, value)
	}
	return to, name, true
}

// reference returns a schema that refers to the converted form of s, and converts s on first use.
func (b *bundler) reference(s subschema, name string, entity bool) object {
	if s.keywords == nil {
		return b.convert(s, entity)
	}
	key := target{s.address(), entity}
	if b.targets[key] == "" {
		b.targets[key] = b.names.add(b.prefix + componentName(cmp.Or(name, "schema")))
		b.defs[b.targets[key]] = b.convert(s, entity)
	}
	return ref("schemas", b.targets[key])
}

// convert returns the converted form of s. The entity argument is true if s applies to a whole
// entity, which has system properties that the server excludes from validation.
func (b *bundler) convert(s subschema, entity bool) object {
	out, cost := object{}, partCost
	for key := range s.keywords {
		cost += partCost + len(key)
	}
	if !b.budget.spend(cost) {
		return out
	}
	if s.never {
		out["not"] = object{}
	}
	keywords := upgradeKeywords(s)
	for _, key := range slices.Sorted(maps.Keys(keywords)) {
		isOmitted := slices.Contains(reservedKeywords, key) || (entity && slices.Contains(closingKeywords, key))
		if b.budget.exhausted() || isOmitted {
			continue
		}
		if value, ok := b.convertKeyword(s, key, keywords[key], entity); ok {
			out[key] = value
		}
	}
	if entity {
		b.relaxEntity(s, out)
	}
	if to, name, ok := b.resolve(s); ok {
		reference := b.reference(to, name, entity)
		// Most tools ignore the constraints next to a reference.
		if hasAny(out, schemaKeywords, listKeywords, mapKeywords, []string{"required", "enum", "const"}) {
			parts, _ := out["allOf"].([]any)
			out["allOf"] = append(parts, reference)
		} else {
			maps.Copy(out, reference)
			return out
		}
	}
	removeRedundant(out)
	makeExplicit(out)
	return out
}

func (b *bundler) convertKeyword(s subschema, key string, value any, entity bool) (converted any, ok bool) {
	convert := func(child any) any {
		return b.convert(b.child(s, child), entity && slices.Contains(inPlaceKeywords, key))
	}
	switch {
	case value == false && slices.Contains([]string{"additionalProperties", "unevaluatedProperties", "items", "unevaluatedItems"}, key):
		return false, true
	case slices.Contains(schemaKeywords, key):
		return convert(value), true
	case slices.Contains(listKeywords, key):
		list, _ := value.([]any)
		all := make([]any, len(list))
		for i := range list {
			all[i] = convert(list[i])
		}
		return all, len(all) > 0
	case slices.Contains(mapKeywords, key):
		named, _ := value.(object)
		all := object{}
		for _, name := range slices.Sorted(maps.Keys(named)) {
			if !entity || key != "properties" || !slices.Contains(systemProperties, name) {
				b.spendOn(name)
				all[name] = convert(named[name])
			}
		}
		return all, len(all) > 0
	case strings.HasPrefix(key, "x-"):
		b.spendOn(key)
	case !slices.Contains(plainKeywords, key):
		return nil, false
	}
	return value, b.spendOn(value) && isInert(value)
}

// spendOn charges for copying a value to the document, and reports whether the budget covered it.
// A value is copied once for each reference target that contains it.
func (b *bundler) spendOn(value any) bool {
	text := encode(value)
	return b.budget.spend(len(text) + partsCost(text) + partCost*bytes.Count(text, []byte("[")))
}

// upgradeKeywords returns the keywords of s that its draft defines, as draft 2020-12 spells them.
func upgradeKeywords(s subschema) object {
	k := maps.Clone(s.keywords)
	maps.DeleteFunc(k, func(key string, _ any) bool {
		return firstDraft[key] > s.draft || (s.onlyRef() && key != "description" && key != "title")
	})
	if tuple, ok := k["items"].([]any); ok {
		k["prefixItems"], k["items"] = tuple, cmp.Or(k["additionalItems"], any(true))
	}
	delete(k, "additionalItems")
	for flag, bound := range map[string]string{"exclusiveMinimum": "minimum", "exclusiveMaximum": "maximum"} {
		if exclusive, ok := k[flag].(bool); ok {
			delete(k, flag)
			if exclusive && k[bound] != nil {
				k[flag] = k[bound]
				delete(k, bound)
			}
		}
	}
	if dependencies, ok := k["dependencies"].(object); ok && !hasAny(k, []string{"dependentRequired", "dependentSchemas"}) {
		required, schemas := object{}, object{}
		for name, dependency := range dependencies {
			if _, isList := dependency.([]any); isList {
				required[name], k["dependentRequired"] = dependency, required
			} else {
				schemas[name], k["dependentSchemas"] = dependency, schemas
			}
		}
	}
	return k
}

// isInert reports whether a data value is free of members that tools interpret wherever they
// appear in a document.
func isInert(value any) bool {
	switch v := value.(type) {
	case []any:
		return !slices.ContainsFunc(v, func(element any) bool { return !isInert(element) })
	case object:
		return !hasAny(v, []string{"$ref", "$id", "$anchor", "discriminator"}) && isInert(slices.Collect(maps.Values(v)))
	}
	return true
}

// relaxEntity adapts out, the converted form of s, to stored entities. Nullable properties become
// optional, because the server removes a top-level property whose value is null.
func (b *bundler) relaxEntity(s subschema, out object) {
	// Without the closing keywords, an entity can match several branches.
	if branches, ok := out["oneOf"]; ok {
		delete(out, "oneOf")
		if out["anyOf"] == nil {
			out["anyOf"] = branches
		} else {
			out["allOf"] = append(listOf(out["allOf"]), object{"anyOf": branches})
		}
	}
	properties, _ := s.keywords["properties"].(object)
	var required []any
	for _, name := range stringList(out["required"]) {
		if !b.allowsNull(b.child(s, properties[name])) {
			required = append(required, name)
		}
	}
	delete(out, "required")
	if required != nil {
		out["required"] = required
	}
}

// allowsNull reports whether s explicitly allows null.
func (b *bundler) allowsNull(s subschema) (allowed bool) {
	allowed, known := b.nullable[s.address()]
	if known || s.keywords == nil || !b.budget.spend(partCost) {
		return allowed
	}
	b.nullable[s.address()] = false // This entry ends a cycle of references.
	defer func() { b.nullable[s.address()] = allowed }()
	if values, ok := s.keywords["enum"].([]any); ok {
		return slices.Contains(values, nil)
	}
	if s.keywords["type"] != nil {
		return slices.Contains(kindsOf(s.keywords), "null")
	}
	if to, _, ok := b.resolve(s); ok && b.allowsNull(to) {
		return true
	}
	return slices.ContainsFunc(slices.Concat(listOf(s.keywords["anyOf"]), listOf(s.keywords["oneOf"])), func(branch any) bool { return b.allowsNull(b.child(s, branch)) })
}

// makeExplicit spells out what JSON Schema implies but tools do not assume: an object without
// properties is not empty, an array has items, and a required property exists.
func makeExplicit(schema object) {
	kinds := kindsOf(schema)
	widenNumber(schema, kinds)
	if !hasAny(schema, closingKeywords, []string{"allOf"}) {
		properties, _ := schema["properties"].(object)
		for _, name := range stringList(schema["required"]) {
			if properties == nil {
				properties = object{}
				schema["properties"] = properties
			}
			if properties[name] == nil {
				properties[name] = object{}
			}
		}
	}
	if slices.Contains(kinds, "object") && !hasAny(schema, []string{"properties", "additionalProperties", "unevaluatedProperties", "patternProperties", "allOf", "anyOf", "oneOf"}) {
		schema["additionalProperties"] = true
	}
	if slices.Contains(kinds, "array") && !hasAny(schema, []string{"items", "unevaluatedItems"}) {
		schema["items"] = object{}
	}
	// openapi-typescript treats the keywords next to anyOf as another alternative.
	if branches, ok := schema["anyOf"]; ok && hasAny(schema, []string{"properties", "allOf", "oneOf"}) {
		schema["allOf"] = append(listOf(schema["allOf"]), object{"anyOf": branches})
		delete(schema, "anyOf")
	}
}

// removeRedundant removes the parts of a schema that its type or its listed values make
// irrelevant, because linters reject them and generators misread them.
func removeRedundant(schema object) {
	kinds := kindsOf(schema)
	typed := schema["type"] != nil
	listed := hasAny(schema, []string{"enum", "const"})
	maps.DeleteFunc(schema, func(key string, _ any) bool {
		forObjects := key == "required" || slices.Contains(mapKeywords, key) || slices.Contains(closingKeywords, key)
		forArrays := key == "items" || key == "prefixItems" || key == "unevaluatedItems"
		return (forObjects && (listed || (typed && !slices.Contains(kinds, "object")))) || (forArrays && (listed || (typed && !slices.Contains(kinds, "array"))))
	})
	if !listed {
		return
	}
	values := slices.DeleteFunc(slices.Clone(valuesOf(schema)), func(v any) bool { return typed && !hasKind(v, kinds) })
	delete(schema, "enum")
	switch {
	case len(values) == 0:
		delete(schema, "const")
		schema["not"] = object{}
	case !hasAny(schema, []string{"const"}):
		schema["enum"] = values
	}
	if slices.Contains(kinds, "object") || slices.Contains(kinds, "array") {
		delete(schema, "type")
	}
}

// hasKind reports whether a decoded value has one of the given JSON Schema types.
func hasKind(value any, kinds []string) bool {
	kind := "null"
	switch v := value.(type) {
	case bool:
		kind = "boolean"
	case string:
		kind = "string"
	case []any:
		kind = "array"
	case object:
		kind = "object"
	case json.Number:
		if f, err := v.Float64(); err == nil && f == math.Trunc(f) && slices.Contains(kinds, "integer") {
			return true
		}
		kind = "number"
	}
	return slices.Contains(kinds, kind)
}

// hasAny reports whether an object has a member whose name is in one of the lists.
func hasAny(o object, lists ...[]string) bool {
	for _, list := range lists {
		if slices.ContainsFunc(list, func(name string) bool { _, ok := o[name]; return ok }) {
			return true
		}
	}
	return false
}

func listOf(value any) []any {
	list, _ := value.([]any)
	return list
}
