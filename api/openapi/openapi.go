package openapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

type object = map[string]any

// API holds the input from which OpenAPI documents are generated. It is safe for concurrent use,
// and must not be modified after its first use.
type API struct {
	Version string // server version
	Routes  []*route.Entry

	once     sync.Once
	template template
}

// Document returns the OpenAPI document for all routes, encoded as JSON.
func (a *API) Document() []byte {
	r := newReflector()
	doc := a.document(r, "Trellis", "A distributed application backend that implements the Apache Usergrid API.", "/")
	paths := doc["paths"].(object)
	for _, e := range a.Routes {
		addOperation(paths, e, e.Path, r.operation(e))
	}
	addOperationIDs(paths)
	return encode(doc)
}

// Collection describes one collection of an application.
type Collection struct {
	Name, Type string
	Rename     entity.Renames // the rename that affects the collection, or 0
	// Properties is the JSON Schema of the collection's entities, excluding system properties. It
	// is nil if the schema is unknown. The Declared field is true if the server enforces this
	// schema.
	Properties any
	Declared   bool
	// Modeled describes the properties that the collection's settings other than the schema name.
	Modeled map[string]Property
}

// Property is the JSON Schema of a property, as far as the settings of its collection imply it.
type Property struct {
	Type     string          `json:"type,omitempty"`
	Items    *Property       `json:"items,omitempty"` // set only for a list of references
	Default  json.RawMessage `json:"default,omitempty"`
	Target   string          `json:"x-target,omitempty"` // collection that the property refers to
	ReadOnly bool            `json:"readOnly,omitempty"` // whether users cannot write the property
}

// template holds the parts that the documents of all applications share. Most are stored as JSON,
// because converting and encoding the types for every request would be expensive.
type template struct {
	types      *reflector
	operations map[*route.Entry]object
	generic    map[*route.Entry]object // operations that are repeated for each collection
	order      []*route.Entry          // keys of generic, in a fixed order
	parameters object                  // parameters of the generic operations
}

func newTemplate(routes []*route.Entry) template {
	t := template{types: newReflector(), operations: map[*route.Entry]object{}, generic: map[*route.Entry]object{}, parameters: object{}}
	envelopes := map[string]string{}
	shared := map[string]string{}
	for _, e := range routes {
		if !e.InApp {
			continue
		}
		op := t.types.operation(e)
		if strings.TrimSuffix(e.Path, "/{entity}") == route.InApp+"/{collection}" {
			t.types.shareParameters(op, t.parameters, shared)
			t.generic[e] = decodeValue(encode(op)).(object)
			t.order = append(t.order, e)
			t.types.omitEntities(t.generic[e], envelopes)
		}
		encodeMembers(op)
		t.operations[e] = op
	}
	encodeMembers(t.parameters)
	encodeMembers(t.types.components)
	return t
}

// encodeMembers replaces each member of o by its encoding.
func encodeMembers(o object) {
	for name, value := range o {
		o[name] = json.RawMessage(encode(value))
	}
}

// Application returns the OpenAPI document for one application, encoded as JSON. The base argument
// is the application's URL. The document describes the given collections, which should be those
// that the caller may see.
func (a *API) Application(name, base string, collections []Collection) []byte {
	a.once.Do(func() { a.template = newTemplate(a.Routes) })
	r := a.template.types.clone()
	doc := a.document(r, name, "The API of application "+name+", including its collections.", base)
	maps.Copy(doc["components"].(object)["parameters"].(object), a.template.parameters)
	paths := doc["paths"].(object)
	var renames entity.Renames
	for i := range collections {
		renames |= collections[i].Rename
	}
	for _, e := range a.Routes {
		if op, ok := a.template.operations[e]; ok {
			path := strings.Join(e.Segments, "/")
			first, _, _ := strings.Cut(path, "/")
			addOperation(paths, e, "/"+renames.NameOf(first)+path[len(first):], maps.Clone(op))
		}
	}
	// Name the entities first, so that a derived name never takes the name of an entity.
	entities := make([]string, len(collections))
	for i, c := range collections {
		if renames.Affects(c.Name) && renames.IsBuiltIn(c.Name) {
			c.Type = "builtIn" + c.Type // Generators drop the underscore of "_event".
		}
		entities[i] = r.names.add("type." + componentName(c.Type))
	}
	remaining := limits{schemas: maxBundledBytes, inputs: maxInputBytes}
	for i := range collections {
		c := &collections[i]
		types := collectionTypes{entity: entities[i], responses: map[string]string{}}
		size := types.add(r.components, r.names, c, &remaining)
		remaining.schemas -= size
		if strings.Contains(c.Name, "%") {
			continue // openapi-typescript fails on such a path. The routes under /{collection} apply.
		}
		for _, e := range a.template.order {
			path := "/" + url.PathEscape(c.Name) + strings.TrimPrefix(e.Path, route.InApp+"/{collection}")
			addOperation(paths, e, path, r.forCollection(e, a.template.generic[e], &types))
		}
	}
	addOperationIDs(paths)
	return encode(doc)
}

// maxBundledBytes limits the total size of the declared schemas in a document, which can exceed
// their stored size because references become longer. It is also the budget for converting them.
const maxBundledBytes = 6 << 20

// partsCost returns the size that is charged for the parts of a schema. It bounds the CPU
// time for schemas that consist of many small parts.
func partsCost(text []byte) int {
	return partCost * (bytes.Count(text, []byte("{")) + bytes.Count(text, []byte(",")))
}

// limits holds the remaining parts of [maxBundledBytes] and [maxInputBytes].
type limits struct{ schemas, inputs int }

// collectionTypes holds the names of the components that describe a collection.
type collectionTypes struct {
	entity         string
	create, update string            // empty if the request bodies are arbitrary objects
	responses      map[string]string // by the name of the envelope
}

// add adds the component for the entities of a collection, and the components that
// it refers to. It returns the size of the declared schema or the work of converting it, whichever
// is greater. It omits the schema if that size exceeds the remaining limit.
func (t *collectionTypes) add(schemas object, names nameSet, c *Collection, remaining *limits) (size int) {
	name, limit := t.entity, remaining.schemas
	prefix := "def" + strings.TrimPrefix(name, "type") + "."
	own := object{"allOf": []any{ref("schemas", "Entity")}, "x-collection": c.Name, "x-declared": c.Declared}
	schemas[name] = own
	if len(c.Modeled) > 0 {
		own["properties"] = decodeValue(encode(c.Modeled))
		for _, property := range own["properties"].(object) {
			maps.DeleteFunc(property.(object), func(_ string, value any) bool { return !isInert(value) })
			widenNumber(property.(object), kindsOf(property.(object)))
		}
		extractPercentProperties(own, prefix, names, schemas)
		defer func() { own["properties"] = json.RawMessage(encode(own["properties"])) }()
	}
	modeled, _ := own["properties"].(object)
	switch properties := c.Properties.(type) {
	case object:
		extractPercentProperties(properties, prefix, names, schemas)
		repeatTypes(modeled, properties, nil)
		own["allOf"] = []any{ref("schemas", "Entity"), properties}
	case json.RawMessage:
		own["x-declared"] = false
		if limit <= 0 {
			return 0
		}
		work := workBudget(limit)
		root, defs := bundle(properties, prefix, names, &work)
		if work.exhausted() {
			return limit
		}
		// Encode each schema now, because the decoded schemas use many times more memory.
		encoded := json.RawMessage(encode(root))
		size = len(encoded) + partsCost(properties) + partsCost(encoded)
		decoded := maps.Clone(defs)
		for def, schema := range defs {
			removeIgnoredKeywords(schema) // Request types refer to the same components.
			text := json.RawMessage(encode(schema))
			defs[def], size = text, size+len(def)+len(text)+partsCost(text)
		}
		size = max(size, limit-int(work))
		if size <= limit {
			own["allOf"], own["x-declared"] = []any{ref("schemas", "Entity"), encoded}, c.Declared
			maps.Copy(schemas, defs)
			if size <= remaining.inputs {
				remaining.inputs -= size
				repeatTypes(modeled, root, decoded)
				t.create, t.update = names.add(name+".create"), names.add(name+".update")
				schemas[t.create], schemas[t.update] = inputSchemas(root, decoded, c.Modeled)
			}
		}
	}
	return size
}

// extractPercentProperties moves the schema of each property whose name contains a percent sign to
// a component in defs. Otherwise openapi-typescript fails, because it decodes the name as a URI.
func extractPercentProperties(value any, prefix string, names nameSet, defs object) {
	schema, _ := value.(object)
	for _, key := range slices.Sorted(maps.Keys(schema)) {
		named, _ := schema[key].(object)
		switch {
		case slices.Contains(schemaKeywords, key):
			extractPercentProperties(named, prefix, names, defs)
		case slices.Contains(listKeywords, key):
			for _, part := range listOf(schema[key]) {
				extractPercentProperties(part, prefix, names, defs)
			}
		case slices.Contains(mapKeywords, key):
			for _, name := range slices.Sorted(maps.Keys(named)) {
				extractPercentProperties(named[name], prefix, names, defs)
				if key == "properties" && strings.Contains(name, "%") {
					def := names.add(prefix + componentName(name))
					defs[def], named[name] = named[name], ref("schemas", def)
				}
			}
		}
	}
}

var placeholder = regexp.MustCompile(`\{(\w+)\}`)

// addOperation adds the operation of a route to an OpenAPI "paths" object, unless the path already
// has an operation for that method.
func addOperation(paths object, e *route.Entry, path string, op object) {
	if e.Path == route.Data {
		return // Its operations are documented individually.
	}
	path = unifyPlaceholders(paths, path)
	item, _ := paths[path].(object)
	if item == nil {
		item = object{}
		if names := placeholder.FindAllStringSubmatch(path, -1); names != nil {
			var parameters []any
			for _, name := range names {
				parameters = append(parameters, object{"name": name[1], "in": "path", "required": true, "description": e.Placeholder(name[1]), "schema": object{"type": "string"}})
			}
			item["parameters"] = parameters
		}
		paths[path] = item
	}
	if method := strings.ToLower(e.Method); item[method] == nil {
		item[method] = op
	}
}

// unifyPlaceholders returns an existing path that differs from path only in its placeholder names,
// or path itself if there is none. OpenAPI treats such paths as identical.
func unifyPlaceholders(paths object, path string) string {
	if paths[path] != nil || !strings.Contains(path, "{") {
		return path
	}
	form := placeholder.ReplaceAllString(path, "{}")
	prefix, slashes := path[:strings.Index(path, "{")+1], strings.Count(path, "/")
	for known := range paths {
		if strings.HasPrefix(known, prefix) && strings.Count(known, "/") == slashes && placeholder.ReplaceAllString(known, "{}") == form {
			return known
		}
	}
	return path
}

func isAlphanumeric(r rune) bool {
	return (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') || (r >= '0' && r <= '9')
}

// nameSet assigns names that remain distinct after a generator has removed their punctuation and
// changed their case. It maps each name in that form to the last suffix that was appended to it.
type nameSet map[string]int

// add returns name, with a numeric suffix if it is taken.
func (s nameSet) add(name string) string {
	key := strings.ToLower(strings.Join(strings.FieldsFunc(name, func(r rune) bool { return !isAlphanumeric(r) }), ""))
	if s[key] == 0 {
		s[key] = 1
		return name
	}
	for {
		s[key]++
		if suffix := strconv.Itoa(s[key]); s[key+suffix] == 0 {
			s[key+suffix] = 1
			return name + "_" + suffix
		}
	}
}

// tagOf returns the OpenAPI tag under which a path is grouped.
func tagOf(path string) string {
	first, rest, _ := strings.Cut(path[1:], "/")
	second, _, _ := strings.Cut(rest, "/")
	switch {
	case strings.HasPrefix(path, "/management/orgs"), strings.HasPrefix(path, "/management/users"):
		return second
	case first == "management":
		return "sign-in"
	case first == "system", first == "apps":
		return "system"
	case wire.Reserved(first), path == "/":
		return "node"
	}
	return "data"
}

// codes lists the error codes that clients commonly encounter and need to distinguish.
var codes = []fault.Code{
	fault.IllegalArgument, fault.JSONParse, fault.JSONMapping, fault.QueryParse, fault.QueryTooCostly, fault.Duplicate, fault.RequiredProperty, fault.PropertyTypeConversion,
	fault.InvalidGrant, fault.Unauthorized, fault.ExpiredToken, fault.BadAccessToken, fault.InvalidCredentials, fault.ServiceResourceNotFound, fault.EntityNotFound,
	fault.OrganizationApplicationNotFound, fault.NotFound, fault.TooManyRequests, fault.NoQuorum, fault.Overloaded, fault.DiskFull, fault.Timeout, fault.Stopping,
	fault.PreconditionFailed,
}

func (a *API) document(r *reflector, title, summary, base string) object {
	byStatus := map[int][]string{}
	for _, code := range codes {
		byStatus[wire.Status(code)] = append(byStatus[wire.Status(code)], "`"+string(code)+"`")
	}
	failures := []string{"Any other status indicates an error. Common codes are:"}
	for _, status := range slices.Sorted(maps.Keys(byStatus)) {
		failures = append(failures, fmt.Sprintf("- %d %s: %s", status, http.StatusText(status), strings.Join(byStatus[status], ", ")))
	}
	failure := object{"description": strings.Join(failures, "\n"), "content": r.content(route.Error{})}
	r.schemaOf(route.Entity{}) // The schemas of collections refer to this component.
	return object{
		"openapi": "3.1.0",
		"info":    object{"title": title, "description": summary, "version": a.Version},
		"servers": []any{object{"url": base}},
		// Declare authentication as optional for the document as a whole, because each route has
		// its own access rules and many allow guests.
		"security": []any{object{}, object{"token": []string{}}, object{"password": []string{}}},
		"paths":    object{},
		"components": object{
			"responses": object{"Failure": failure},
			"securitySchemes": object{
				"token":    object{"type": "http", "scheme": "bearer", "description": "An `access_token` issued by one of the /token endpoints"},
				"password": object{"type": "http", "scheme": "basic", "description": "A client ID and secret, or the superuser's credentials"},
			},
			"parameters": maps.Clone(commonHeaders),
			"schemas":    r.components,
		},
	}
}

func ref(kind, name string) object { return object{"$ref": "#/components/" + kind + "/" + name} }

// maxNameBytes limits each part of a component name, because generators derive file names from it.
const maxNameBytes = 64

var invalidInName = regexp.MustCompile(`[^a-zA-Z0-9._-]`)

// componentName escapes the characters that are not allowed in an OpenAPI component name, and
// truncates a long name.
func componentName(name string) string {
	name = invalidInName.ReplaceAllStringFunc(name[:min(len(name), maxNameBytes)], func(s string) string { return fmt.Sprintf("_%x", s) })
	return name[:min(len(name), maxNameBytes)]
}

func encode(doc any) []byte {
	text, err := json.Marshal(doc)
	if err != nil {
		panic(err) // The document contains only strings, numbers and valid JSON, so encoding cannot fail.
	}
	return text
}
