package openapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"go/format"
	"go/token"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// collectionType describes the type to generate for a collection in an OpenAPI document.
type collectionType struct {
	collection, name string // collection name, and the name of the generated type
	schema           object
	budget           workBudget // remaining work for generating the type
	named            namedTypes
	properties       object
	required         []string
	components       object            // all schemas of the document, by name
	readOnly         []string          // properties that users cannot write
	targets          map[string]string // collection that each reference refers to
	lists            []string          // references that are lists
	open             bool              // whether the TypeScript type allows undeclared properties
}

// parseCollections extracts the collections from an application's OpenAPI document.
func parseCollections(document []byte) ([]collectionType, error) {
	var doc struct {
		Components struct {
			Schemas object `json:"schemas"`
		} `json:"components"`
	}
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.UseNumber()
	if err := decoder.Decode(&doc); err != nil {
		return nil, fmt.Errorf("parse OpenAPI document: %w", err)
	}
	var all []collectionType
	taken := map[string]bool{"Entity": true, "Collections": true, "Array": true} // names that the generated code uses
	for _, key := range slices.Sorted(maps.Keys(doc.Components.Schemas)) {
		s, _ := doc.Components.Schemas[key].(object)
		collection, _ := s["x-collection"].(string)
		if collection == "" {
			continue
		}
		d := collectionType{collection: collection, name: exportedName(strings.TrimPrefix(key, "type.")), schema: s, components: doc.Components.Schemas}
		for taken[d.name] {
			d.name += "_"
		}
		taken[d.name], all = true, append(all, d)
	}
	return all, nil
}

// maxTypeDepth limits the nesting of a generated type, including references and unions.
const maxTypeDepth = 64

// Budgets for generating types. References are expanded, so a small schema can describe a type of
// exponential size.
const (
	maxTypeWork     = 8 << 20 // work limit for one collection
	maxDocumentWork = 64 << 20
	nodeCost        = 64  // cost of visiting a schema or a property
	wrapperCost     = 320 // cost of allocating a schema that combines others
)

// tooComplex is the comment that replaces the properties of a type that exceeds its budget.
const tooComplex = "// The properties are omitted, because the schemas are too complex.\n"

// generate collects the properties of the type, and calls members to format them. It deducts the
// work from total, and returns false if the type exceeds its budget.
func (d *collectionType) generate(total *workBudget, members func() string) (text string, ok bool) {
	limit := max(0, min(*total, maxTypeWork))
	d.budget = limit
	if parts := listOf(d.schema["allOf"]); len(parts) > 1 {
		d.properties, d.required = d.flatten(parts[1], 0)
	}
	modeled, _ := d.schema["properties"].(object)
	d.addModeled(modeled)
	if d.spendOnMembers(d.properties, d.required) {
		text = members()
	}
	d.properties, d.required = nil, nil
	total.spend(int(limit - max(0, d.budget)))
	return text, !d.budget.exhausted()
}

// visit charges for reading the keywords of a schema, and reports whether the budget covered it.
func (d *collectionType) visit(schema object) bool {
	if d.budget.exhausted() {
		return false
	}
	cost := nodeCost
	for _, key := range []string{"$ref", "type", "required", "enum", "const", "minItems", "allOf", "anyOf", "oneOf", "prefixItems"} {
		cost += shallowSize(schema[key])
	}
	return d.budget.spend(cost)
}

// shallowSize estimates the size of a decoded value, excluding the contents of objects.
func shallowSize(value any) (size int) {
	switch v := value.(type) {
	case string:
		return len(v)
	case json.Number:
		return len(v)
	case []any:
		for _, element := range v {
			size += partCost + shallowSize(element)
		}
	}
	return size
}

// spendOnMembers charges for listing properties and searching for each in required. It reports
// whether the budget covered that work.
func (d *collectionType) spendOnMembers(properties object, required []string) bool {
	cost := len(properties) * len(required) / 4
	for name := range properties {
		cost += nodeCost + len(name)
	}
	return d.budget.spend(cost)
}

// conjuncts returns the schemas that a value must match in addition to the given one.
func (d *collectionType) conjuncts(schema object) []any {
	parts := listOf(schema["allOf"])
	if to, ok := schema["$ref"].(string); ok {
		return append([]any{d.components[strings.TrimPrefix(to, "#/components/schemas/")]}, parts...)
	}
	return parts
}

// flatten returns all properties that an object can have according to a schema and its parts, and
// the names of those that it always has.
func (d *collectionType) flatten(value any, depth int) (properties object, required []string) {
	schema, _ := value.(object)
	properties = (object{})
	if depth > maxTypeDepth || !d.visit(schema) {
		return properties, nil
	}
	merge := func(more object, names []string) {
		if !d.spendOnMembers(more, nil) || !d.budget.spend(partCost*len(names)) {
			return
		}
		for name, property := range more {
			if properties[name] != nil {
				d.budget.spend(wrapperCost)
				property = object{"allOf": []any{properties[name], property}}
			}
			properties[name] = property
		}
		required = append(required, names...)
	}
	own, _ := schema["properties"].(object)
	merge(own, stringList(schema["required"]))
	for _, part := range d.conjuncts(schema) {
		merge(d.flatten(part, depth+1))
	}
	merge(d.flattenUnion(listOf(schema["anyOf"]), depth))
	merge(d.flattenUnion(listOf(schema["oneOf"]), depth))
	return properties, required
}

// flattenUnion is like flatten for a value that matches one of several schemas.
func (d *collectionType) flattenUnion(branches []any, depth int) (properties object, required []string) {
	options := map[string][]any{}
	for i, branch := range branches {
		own, names := d.flatten(branch, depth+1)
		if !d.budget.spend(wrapperCost*len(own) + len(required)*len(names)/4) {
			return nil, nil
		}
		for name, property := range own {
			options[name] = append(options[name], property)
		}
		if i == 0 {
			required = names
		}
		required = slices.DeleteFunc(required, func(name string) bool { return !slices.Contains(names, name) })
	}
	properties = object{}
	for name, list := range options {
		properties[name] = object{"anyOf": list}
	}
	return properties, required
}

func stringList(value any) (list []string) {
	values, _ := value.([]any)
	for _, v := range values {
		if s, ok := v.(string); ok {
			list = append(list, s)
		}
	}
	return list
}

// systemProperties lists the properties that every entity has.
var systemProperties = []string{"uuid", "type", "created", "modified", "metadata"}

// TypeScript generates TypeScript declarations for an application's entity types from its OpenAPI
// document. If only is not empty, it declares the type of that collection and no others.
func TypeScript(document []byte, only string) (string, error) {
	all, err := parseCollections(document)
	if err != nil {
		return "", err
	}
	if only != "" {
		all = slices.DeleteFunc(all, func(d collectionType) bool { return d.collection != only })
		if len(all) == 0 {
			return "", fmt.Errorf("collection %q not found", only)
		}
	}
	return declareTypes(all, false), nil
}

// declareTypes returns the TypeScript declarations of the collections. If exhaustive is true, the
// client's types reject the name of any other collection.
func declareTypes(all []collectionType, exhaustive bool) string {
	var b strings.Builder
	b.WriteString("// Generated by trellis types. Regenerate this file when the collections change.\n// Usage with the client: new App<Collections>(address)\n\n" +
		"export interface Entity {\n  uuid: string;\n  type: string;\n  created: number;\n  modified: number;\n  metadata: { path: string; etag?: string; distance?: number; [name: string]: unknown };\n}\n" +
		"\n/** Maps each collection name to its entity type. */\nexport interface Collections {\n")
	for i := range all {
		fmt.Fprintf(&b, "  %s: %s;\n", member(all[i].collection), all[i].name)
	}
	if exhaustive {
		b.WriteString("  /** Makes the client reject other names, because autoCreateCollections is false. */\n  [exhaustive: symbol]: never;\n")
	}
	b.WriteString("}\n")
	total := workBudget(maxDocumentWork)
	for i := range all {
		d := &all[i]
		members, ok := d.generate(&total, d.interfaceMembers)
		if !ok {
			members = "  " + tooComplex + "  [name: string]: unknown;\n"
		} else if d.open {
			members += "  [name: string]: any;\n"
		}
		fmt.Fprintf(&b, "\nexport interface %s extends Entity {\n%s%s}\n", d.name, members, d.expandType(all))
		b.WriteString(d.declarations())
	}
	return b.String()
}

// interfaceMembers returns the TypeScript members for the properties of the collection.
func (d *collectionType) interfaceMembers() string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(d.properties)) {
		if slices.Contains(systemProperties, name) {
			continue
		}
		modifier := ""
		if slices.Contains(d.readOnly, name) {
			modifier = "readonly "
		}
		fmt.Fprintf(&b, "  %s%s%s: %s;\n", modifier, member(name), optional(d.required, name), d.typeScript(d.properties[name], 0))
	}
	return b.String()
}

var identifier = regexp.MustCompile(`^[A-Za-z_$][A-Za-z0-9_$]*$`)

func member(name string) string {
	if identifier.MatchString(name) {
		return name
	}
	return quoted(name)
}

// quoted returns value encoded as JSON, which is also a valid TypeScript literal.
func quoted(value any) string {
	text, err := json.Marshal(value)
	if err != nil {
		return "unknown"
	}
	return string(text)
}

func optional(required []string, name string) string {
	if slices.Contains(required, name) {
		return ""
	}
	return "?"
}

// typeScript returns the TypeScript type for a JSON Schema, or "unknown" if the schema cannot be
// expressed.
func (d *collectionType) typeScript(value any, depth int) string {
	return strings.Join(d.alternatives(value, depth), " | ")
}

// alternatives returns the members of the union type for a JSON Schema. The result is not empty.
func (d *collectionType) alternatives(value any, depth int) (types []string) {
	defer func() {
		for _, text := range types {
			d.budget.spend(len(text))
		}
	}()
	schema, _ := value.(object)
	if excluded, ok := schema["not"].(object); value == false || (ok && len(excluded) == 0) {
		return []string{"never"}
	}
	if !d.visit(schema) || schema == nil || depth > maxTypeDepth {
		return []string{"unknown"}
	}
	if literals := literalsOf(schema); literals != nil {
		return union(literals)
	}
	var factors [][]string // unions whose intersection is the type
	for i, part := range d.conjuncts(schema) {
		if reference, ok := schema["$ref"].(string); ok && i == 0 {
			factors = append(factors, d.referencedAlternatives(reference, part, depth+1))
		} else {
			factors = append(factors, d.alternatives(part, depth+1))
		}
	}
	for _, keyword := range []string{"anyOf", "oneOf"} {
		var options []string
		for _, branch := range listOf(schema[keyword]) {
			options = append(options, d.alternatives(branch, depth+1)...)
		}
		factors = append(factors, union(options))
	}
	factors = slices.DeleteFunc(factors, func(f []string) bool { return f[0] == "unknown" })
	var own []string
	for _, kind := range kindsOf(schema) {
		own = append(own, d.typeOfKind(schema, kind, depth))
	}
	if len(factors) == 0 || (own != nil && !slices.Equal(own, []string{anyObjectType})) {
		factors = append(factors, union(own))
	}
	factors = slices.CompactFunc(factors, slices.Equal)
	if len(factors) == 1 {
		return factors[0]
	}
	parts := make([]string, len(factors))
	for i, f := range factors {
		parts[i] = strings.Join(f, " | ")
		if len(f) > 1 {
			parts[i] = "(" + parts[i] + ")"
		}
	}
	return []string{strings.Join(parts, " & ")}
}

// union removes the duplicates from a list of types. No types at all means any type.
func union(options []string) []string {
	if len(options) == 0 || slices.Contains(options, "unknown") {
		return []string{"unknown"}
	}
	seen := map[string]bool{}
	return slices.DeleteFunc(options, func(option string) (duplicate bool) {
		duplicate, seen[option] = seen[option], true
		return duplicate
	})
}

// valuesOf returns the only values that a schema allows, or nil if it does not list them.
func valuesOf(schema object) []any {
	if value, ok := schema["const"]; ok {
		return []any{value}
	}
	return listOf(schema["enum"])
}

// literalsOf returns the literal types of the values that a schema lists. Any JSON text is a type.
func literalsOf(schema object) (literals []string) {
	for _, value := range valuesOf(schema) {
		literals = append(literals, quoted(value))
	}
	return literals
}

// anyObjectType does not use Record, because a collection can have that name.
const anyObjectType = "{ [name: string]: unknown }"

func (d *collectionType) typeOfKind(schema object, kind string, depth int) string {
	switch kind {
	case "string", "boolean", "null":
		return kind
	case "number", "integer":
		return "number"
	case "array":
		return d.arrayType(schema, depth)
	}
	properties, _ := schema["properties"].(object)
	if len(properties) == 0 {
		if schema["patternProperties"] != nil {
			return anyObjectType
		}
		return "{ [name: string]: " + d.typeScript(schema["additionalProperties"], depth+1) + " }"
	}
	var members []string
	required := stringList(schema["required"])
	if !d.spendOnMembers(properties, required) {
		return anyObjectType
	}
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		members = append(members, member(name)+optional(required, name)+": "+d.typeScript(properties[name], depth+1))
	}
	return "{ " + strings.Join(members, "; ") + " }"
}

func (d *collectionType) arrayType(schema object, depth int) string {
	rest, prefix := "Array<"+d.typeScript(schema["items"], depth+1)+">", listOf(schema["prefixItems"])
	if len(prefix) == 0 {
		return rest
	}
	bound, _ := schema["minItems"].(json.Number)
	minItems, _ := strconv.Atoi(bound.String()) // A missing bound is 0.
	var elements []string
	for i, item := range prefix {
		element := d.typeScript(item, depth+1)
		if i >= minItems {
			element = "(" + element + ")?"
		}
		elements = append(elements, element)
	}
	if schema["items"] != false && schema["maxItems"] != json.Number(strconv.Itoa(len(prefix))) {
		elements = append(elements, "..."+rest)
	}
	return "[" + strings.Join(elements, ", ") + "]"
}

var allKinds = []string{"null", "boolean", "integer", "number", "string", "array", "object"}

// kindsOf returns the distinct JSON Schema types that a schema declares or implies.
func kindsOf(schema object) []string {
	if kind, ok := schema["type"].(string); ok {
		return []string{kind}
	}
	var kinds []string
	for _, kind := range stringList(schema["type"]) {
		if slices.Contains(allKinds, kind) && !slices.Contains(kinds, kind) {
			kinds = append(kinds, kind)
		}
	}
	if kinds != nil {
		return kinds
	}
	if schema["properties"] != nil {
		return []string{"object"}
	}
	return nil
}

// Go generates a Go source file in package pkg with a struct for each entity type in an
// application's OpenAPI document.
func Go(document []byte, pkg string) (string, error) {
	if !token.IsIdentifier(pkg) {
		return "", fmt.Errorf("invalid Go package name %q", pkg)
	}
	all, err := parseCollections(document)
	if err != nil {
		return "", err
	}
	var b strings.Builder
	fmt.Fprintf(&b, "// Code generated by trellis types. DO NOT EDIT.\n\npackage %s\n\n", pkg)
	b.WriteString("// Entity holds the system properties of an entity.\ntype Entity struct {\n" +
		"UUID string `json:\"uuid,omitempty\"`\nType string `json:\"type,omitempty\"`\nCreated int64 `json:\"created,omitempty\"` // ms since the epoch\nModified int64 `json:\"modified,omitempty\"`\n}\n")
	total := workBudget(maxDocumentWork)
	for i := range all {
		d := &all[i]
		fmt.Fprintf(&b, "\n// %s is an entity of the collection %s.\ntype %s struct {\nEntity\n", d.name, strconv.QuoteToGraphic(d.collection), d.name)
		fields, ok := d.generate(&total, func() string {
			return d.fields(d.properties, d.required, []string{"Entity", "UUID", "Type", "Created", "Modified"}, 0)
		})
		if !ok {
			fields = tooComplex
		}
		b.WriteString(fields + "}\n" + d.declarations())
	}
	text, err := format.Source([]byte(b.String()))
	if err != nil {
		return "", fmt.Errorf("format generated code: %w", err)
	}
	return string(text), nil
}

// fields returns the Go struct fields for a set of properties, avoiding the field names in taken.
func (d *collectionType) fields(properties object, required, taken []string, depth int) string {
	var b strings.Builder
	uses, width := map[string]int{}, 0
	for _, field := range taken {
		uses[field]++
	}
	for _, name := range slices.Sorted(maps.Keys(properties)) {
		if d.budget.exhausted() {
			return ""
		}
		if depth == 0 && slices.Contains(systemProperties, name) {
			continue
		}
		if !isTagName(name) {
			fmt.Fprintf(&b, "// The property %+q has no field, because its name is not valid in a struct tag.\n", name)
			continue
		}
		base := exportedName(name)
		field := base + strings.Repeat("_", uses[base])
		uses[base]++
		width = max(width, len(field))
		tag, fieldType := name, d.goType(properties[name], depth+1)
		if !slices.Contains(required, name) {
			tag += ",omitempty"
			isScalar := fieldType == "string" || fieldType == "bool" || fieldType == "float64" || fieldType == "int64"
			if isScalar || strings.HasPrefix(fieldType, "struct") {
				fieldType = "*" + fieldType // Use a pointer to distinguish a missing value from the zero value.
			}
		}
		fmt.Fprintf(&b, "%s %s `json:%s`\n", field, fieldType, strconv.Quote(tag))
	}
	d.budget.spend(b.Len() + width*len(properties)) // The formatter pads each field name to the longest.
	return b.String()
}

// isTagName reports whether encoding/json accepts name in a struct tag.
func isTagName(name string) bool {
	return name != "" && name != "-" && !strings.ContainsFunc(name, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("!#$%&()*+-./:;<=>?@[]^_{|}~ ", r)
	})
}

// simplify follows references and nullable unions to the schema that determines a Go type.
func (d *collectionType) simplify(value any, depth int) object {
	schema, _ := value.(object)
	if !d.visit(schema) {
		return nil
	}
	if kindsOf(schema) != nil || depth > maxTypeDepth {
		return schema
	}
	for _, kind := range []string{"string", "boolean", "integer", "number"} {
		if values := valuesOf(schema); len(values) > 0 && !slices.ContainsFunc(values, func(v any) bool { return !hasKind(v, []string{kind, "null"}) }) {
			return object{"type": kind}
		}
	}
	for _, part := range d.conjuncts(schema) {
		if simple := d.simplify(part, depth+1); kindsOf(simple) != nil {
			d.budget.spend(wrapperCost)
			wrapper := object{"type": simple["type"], "items": simple["items"], "prefixItems": simple["prefixItems"], "allOf": []any{schema}, "properties": object{}}
			if len(d.conjuncts(schema)) == 1 {
				wrapper[originKeyword] = cmp.Or(schema["$ref"], simple[originKeyword])
			}
			return wrapper
		}
	}
	var options []object
	for _, branch := range slices.Concat(listOf(schema["anyOf"]), listOf(schema["oneOf"])) {
		if option := d.simplify(branch, depth+1); option["type"] != "null" {
			options = append(options, option)
		}
	}
	if len(options) == 1 {
		return options[0]
	}
	return nil
}

// goLiteralType returns an unnamed Go type for a result of [collectionType.simplify].
func (d *collectionType) goLiteralType(schema object, depth int) string {
	kinds := slices.DeleteFunc(kindsOf(schema), func(kind string) bool { return kind == "null" })
	if len(kinds) != 1 || depth > maxTypeDepth {
		return "any"
	}
	switch kinds[0] {
	case "string":
		return "string"
	case "boolean":
		return "bool"
	case "integer":
		return "int64"
	case "number":
		return "float64"
	case "array":
		if schema["prefixItems"] != nil {
			return "[]any"
		}
		return "[]" + d.goType(schema["items"], depth+1)
	}
	properties, required := d.flatten(schema, depth)
	if len(properties) == 0 || !d.spendOnMembers(properties, required) {
		return "map[string]any"
	}
	return "struct {\n" + d.fields(properties, required, nil, depth) + "}"
}

// exportedName converts an arbitrary string to an exported identifier for a type or field.
func exportedName(text string) string {
	var b strings.Builder
	upper := true
	for _, r := range text {
		if r > unicode.MaxASCII || (!unicode.IsLetter(r) && !unicode.IsDigit(r)) {
			upper = true
			continue
		}
		if b.Len() == 0 && unicode.IsDigit(r) {
			b.WriteByte('X')
		}
		if upper {
			r = unicode.ToUpper(r)
		}
		b.WriteRune(r)
		upper = false
	}
	if b.Len() == 0 {
		return "X"
	}
	return b.String()
}

// addModeled adds the properties that the settings name or the schema merely requires. A property
// that the server assigns becomes optional, because the types also describe request bodies.
func (d *collectionType) addModeled(properties object) {
	d.targets = map[string]string{}
	if d.properties == nil {
		d.properties = object{}
	}
	assigned := map[string]bool{}
	for name, value := range properties {
		schema, _ := value.(object)
		if parts := d.conjuncts(schema); len(parts) == 1 && strings.Contains(name, "%") {
			schema, _ = parts[0].(object)
		}
		assigned[name] = schema["default"] != nil || schema["readOnly"] == true
		if declared, _ := d.properties[name].(object); len(declared) == 0 {
			d.properties[name] = schema
		}
		if target, ok := schema["x-target"].(string); ok {
			d.targets[name] = target
			if schema["type"] == "array" {
				d.lists = append(d.lists, name)
			}
		}
		if schema["readOnly"] == true {
			d.readOnly = append(d.readOnly, name)
		}
	}
	for _, name := range d.required {
		if d.properties[name] == nil {
			d.properties[name] = object{}
		}
	}
	d.required = slices.DeleteFunc(d.required, func(name string) bool { return assigned[name] })
}

// expandType returns the TypeScript member that types the expanded references of a collection, or
// "" if it has none.
func (d *collectionType) expandType(all []collectionType) string {
	var members []string
	for _, name := range slices.Sorted(maps.Keys(d.targets)) {
		if i := slices.IndexFunc(all, func(o collectionType) bool { return o.collection == d.targets[name] }); i >= 0 {
			target := all[i].name
			if slices.Contains(d.lists, name) {
				target += "[]"
			}
			members = append(members, fmt.Sprintf("%s?: %s | null", member(name), target))
		}
	}
	if members == nil {
		return ""
	}
	return "  readonly metadata: Entity['metadata'] & { expand: { " + strings.Join(members, "; ") + " } };\n"
}
