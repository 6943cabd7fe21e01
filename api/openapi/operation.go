package openapi

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// operation returns the OpenAPI operation of a route, without its ID.
func (r *reflector) operation(e *route.Entry) object {
	summary, rest, more := strings.Cut(e.Doc, ". ")
	op := object{"summary": strings.TrimSuffix(summary, "."), "tags": []string{tagOf(e.Path)}, "responses": r.responses(e)}
	if more {
		op["description"] = rest
	}
	if parameters := r.parameters(e); parameters != nil {
		op["parameters"] = parameters
	}
	if e.Request != nil && e.Method != http.MethodGet {
		op["requestBody"] = r.requestBody(e)
	}
	return op
}

// commonHeaders describes the headers that the server handles for all routes.
var commonHeaders = object{
	"IdempotencyKey": object{
		"name": "Idempotency-Key", "in": "header", "schema": object{"type": "string"},
		"description": "unique value that makes it safe to retry the request; the response to a retry may have only the envelope",
	},
	"Consistency": object{
		"name": wire.ConsistencyHeader, "in": "header", "schema": object{"type": "string", "enum": []string{"linearizable", "stale"}},
		"description": "stale allows a response from a replica that may be out of date",
	},
}

func (r *reflector) parameters(e *route.Entry) (all []object) {
	if e.Params != nil {
		fields := r.structSchema(reflect.TypeOf(e.Params)).Properties
		for _, p := range e.Parameters() {
			if p.In == "query" && !p.Required && hasBodyField(e, p.Name) {
				continue // Offer each input once, and keep passwords out of URLs.
			}
			s := fields[p.Name]
			parameter := object{"name": p.Name, "in": p.In, "required": p.Required, "description": s.Description, "schema": s}
			s.Description = ""
			if p.Example != "" && s.Type == "string" {
				parameter["example"] = p.Example
			}
			all = append(all, parameter)
		}
	}
	switch {
	case e.Method != http.MethodGet:
		all = append(all, ref("parameters", "IdempotencyKey"))
	case e.IsDataOperation() || e.Flags.Has(route.AllowStale):
		all = append(all, ref("parameters", "Consistency"))
	}
	return all
}

// hasBodyField reports whether the JSON body of a route has the named field.
func hasBodyField(e *route.Entry, name string) bool {
	t := reflect.TypeOf(route.ContentOf(e.Request)[route.JSON])
	hasBody := e.Method == http.MethodPost || e.Method == http.MethodPut || e.Method == http.MethodPatch
	if !hasBody || t == nil || t.Kind() != reflect.Struct {
		return false
	}
	return slices.ContainsFunc(reflect.VisibleFields(t), func(f reflect.StructField) bool { return jsonName(f) == name })
}

func (r *reflector) content(body any) object {
	content, types := object{}, route.ContentOf(body)
	for _, media := range slices.Sorted(maps.Keys(types)) {
		content[media] = object{"schema": r.schemaOf(types[media])}
	}
	return content
}

// requestBody describes the body of a request. A body is required if it cannot be JSON or has a
// required field.
func (r *reflector) requestBody(e *route.Entry) object {
	content := r.content(e.Request)
	required := true
	if media, ok := content[route.JSON].(object); ok {
		s := media["schema"].(*jsonschema.Schema)
		if name, ok := strings.CutPrefix(s.Ref, "#/components/schemas/"); ok {
			s = r.components[name].(*jsonschema.Schema)
		}
		required = len(s.Required) > 0
		if e.Example != "" {
			media["example"] = json.RawMessage(e.Example)
		}
	}
	return object{"required": required, "content": content}
}

// responses describes the responses of a route, including those that its request headers imply.
// Errors share the default response, so that a generated client has one field for them.
func (r *reflector) responses(e *route.Entry) object {
	all := object{"default": ref("responses", "Failure")}
	add := func(status int, body any, headers ...string) {
		described := object{}
		for _, name := range headers {
			described[name] = object{"schema": object{"type": "string"}}
		}
		all[strconv.Itoa(status)] = object{"description": http.StatusText(status), "content": r.content(body), "headers": described}
	}
	accepts := func(header string) bool {
		return slices.ContainsFunc(e.Parameters(), func(p route.Parameter) bool { return p.Name == header })
	}
	var headers []string
	switch {
	case accepts("If-Match"):
		headers = []string{"ETag"}
	case accepts("Range"):
		headers = []string{"ETag", "Last-Modified", "Content-Disposition"}
		add(http.StatusPartialContent, route.Media("*/*"), "ETag", "Content-Range")
		add(http.StatusNotModified, nil, "ETag")
		add(http.StatusRequestedRangeNotSatisfiable, route.Error{}, "Content-Range")
	case route.ContentOf(e.Response)["text/html"] != nil:
		add(http.StatusFound, nil, "Location")
		add(http.StatusTemporaryRedirect, nil, "Location")
	}
	if e.Unavailable != nil {
		add(http.StatusServiceUnavailable, e.Unavailable)
	}
	add(max(e.Status, http.StatusOK), e.Response, headers...)
	return all
}

// shareParameters moves the parameters of an operation to components, so that the copies of the
// operation for each collection are small. Equal parameters share a component, whose name is stored
// in shared under their encoding.
func (r *reflector) shareParameters(op, components object, shared map[string]string) {
	parameters, _ := op["parameters"].([]object)
	for i, p := range parameters {
		if name, ok := p["name"].(string); ok {
			key := string(encode(p))
			if shared[key] == "" {
				shared[key] = r.names.add("param." + name)
			}
			components[shared[key]], parameters[i] = p, ref("parameters", shared[key])
		}
	}
}

// omitEntities makes an operation refer to a copy of its response schema without the property
// "entities", which forCollection adds. If both parts had that property, TypeScript would use the
// generic element type in methods such as map. The copies argument maps each original component to
// the name of its copy.
func (r *reflector) omitEntities(op object, copies map[string]string) {
	media := clonePath(op, "responses", "200", "content", route.JSON)
	name := strings.TrimPrefix(media["schema"].(object)["$ref"].(string), "#/components/schemas/")
	if copies[name] == "" {
		s := decodeValue(encode(r.components[name])).(object)
		delete(s["properties"].(object), "entities")
		s["required"] = slices.DeleteFunc(listOf(s["required"]), func(p any) bool { return p == "entities" })
		copies[name] = r.names.add(name + "Envelope")
		r.components[copies[name]] = s
	}
	media["schema"] = ref("schemas", copies[name])
}

// forCollection returns a copy of an operation on any collection, with the types of one collection.
// The copy has no example, because the collection's schema may reject it.
func (r *reflector) forCollection(e *route.Entry, generic object, types *collectionTypes) object {
	op := maps.Clone(generic)
	media := clonePath(op, "responses", "200", "content", route.JSON)
	envelope := strings.TrimPrefix(media["schema"].(object)["$ref"].(string), "#/components/schemas/")
	if types.responses[envelope] == "" {
		role := strings.TrimSuffix(strings.TrimPrefix(envelope, "Entities"), "Envelope")
		name := r.names.add(types.entity + "." + cmp.Or(strings.ToLower(role), "result"))
		list := object{"type": "array", "items": ref("schemas", types.entity)}
		entities := object{"properties": object{"entities": list}, "required": []string{"entities"}}
		types.responses[envelope], r.components[name] = name, object{"allOf": []any{media["schema"], entities}}
	}
	media["schema"] = ref("schemas", types.responses[envelope])
	if body := clonePath(op, "requestBody", "content", route.JSON); body != nil {
		delete(body, "example")
		switch {
		case types.create == "":
		case e.Method == http.MethodPut:
			body["schema"] = ref("schemas", types.update)
		case !strings.HasSuffix(e.Path, "/{entity}"):
			body["schema"] = ref("schemas", types.create)
		}
	}
	return op
}

// clonePath replaces each object on a path below parent by a copy, and returns the last copy. It
// returns nil if the path does not exist.
func clonePath(parent object, path ...string) object {
	for _, key := range path {
		child, ok := parent[key].(object)
		if !ok {
			return nil
		}
		child = maps.Clone(child)
		parent[key], parent = child, child
	}
	return parent
}

// idWords shortens the common parts of paths in operation IDs. Earlier pairs take precedence.
var idWords = strings.NewReplacer(
	route.App, "/app", route.Member, "/member", route.Org, "/org", route.Admin, "/admin", route.InApp+"/", "/",
	route.InApp, "/application", "users/{who}", "user", "{collection}/{entity}", "entity", "{collection}", "collection",
	"{verb}/{other}/{target}", "connection", "{verb}", "connections", "{entity}/", "",
)

// addOperationIDs gives each operation a unique ID that is derived from its method and path, such
// as putEntity or getAppWebhooksByWebhook.
func addOperationIDs(paths object) {
	ids := nameSet{}
	for _, path := range slices.Sorted(maps.Keys(paths)) {
		short := strings.ReplaceAll(idWords.Replace(path), "{", "by/")
		words := strings.FieldsFunc(short, func(r rune) bool { return !isAlphanumeric(r) })
		for i := range words {
			words[i] = capitalize(words[i])
		}
		for method, op := range paths[path].(object) {
			if op, ok := op.(object); ok {
				op["operationId"] = ids.add(method + cmp.Or(strings.Join(words, ""), "Root"))
			}
		}
	}
}
