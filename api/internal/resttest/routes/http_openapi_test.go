package routes_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/trellisdb/trellis/api/apitest"
	names "github.com/trellisdb/trellis/api/internal/base/wire" // wire is a variable of these tests
)

// TestOpenAPIMatchesServer checks the OpenAPI description against the server's routes and the
// request bodies that the server accepts. It does not check responses, because Server.Send does
// that in every test.
func TestOpenAPIMatchesServer(t *testing.T) {
	r := apitest.NewRest(t)
	r.Token = r.Admin
	document, _ := loadDescription(t, r, "/openapi.json")
	metrics, err := r.Metrics()
	if err != nil {
		t.Fatal(err)
	}
	served := 0
	for route := range apitest.Routes(metrics) {
		if strings.Contains(route.Pattern, ":*") {
			continue // Skip application data routes.
		}
		served++
		if first := strings.Split(route.Pattern, "/")[1]; first != "" && first[0] != '{' && !names.Reserved(first) {
			t.Errorf("an organization can be called %s, and %s hides it: see api/internal/base/wire/reserved.go", first, route.Pattern)
		}
		item, _ := document.Doc["paths"].(map[string]any)[document.Pattern(route.Method, route.Pattern)].(map[string]any)
		if item[strings.ToLower(route.Method)] == nil {
			t.Errorf("%s %s has no description", route.Method, route.Pattern)
		}
	}
	if served < 150 {
		t.Errorf("the server has %d routes", served)
	}

	id := apitest.UUIDOf(t, r.OK("POST", "/items", `{"name":"milk","price":2.5,"tags":["cold"]}`))
	for _, request := range []struct{ method, path, body string }{
		{"GET", "/status", ""},
		{"POST", "/management/token", `{"grant_type":"password","username":"dana","password":"wrong"}`},
		{"GET", "/management/me", ""},
		{"GET", "/management/orgs/acme", ""},
		{"GET", "/management/orgs/acme/apps", ""},
		{"POST", "/management/orgs/acme/apps", `{"name":"shop","access":"owner"}`},
		{"GET", "/management/orgs/acme/apps/shop/access", ""},
		{"GET", "/management/orgs/acme/apps/shop/status", ""},
		{"PUT", "/management/orgs/acme/apps/shop/ratelimits", `{"all":1000}`},
		{"GET", "/management/orgs/acme/apps/shop/credentials", ""},
		{"GET", "/management/orgs/acme/apps/shop/tasks", ""},
		{"POST", "/management/orgs/acme/apps/shop/webhooks", `{"url":"https://192.0.32.8/hook","collection":"items","paused":true}`},
		{"GET", "/management/orgs/acme/apps/shop/webhooks", ""},
		{"GET", "/management/orgs/acme/users", ""},
		{"GET", "/management/users/dana", ""},
		{"GET", "/management/users/dana/orgs", ""},
		{"GET", "/management/orgs/nope", ""},
		{"GET", "/system/cluster", ""},
		{"GET", "/acme/sandbox", ""},
		{"GET", "/acme/sandbox/items?ql=select%20*&limit=5", ""},
		{"POST", "/acme/sandbox/items", `[{"name":"tea"},{"name":"tea"}]`},
		{"GET", "/acme/sandbox/items/" + id, ""},
		{"PUT", "/acme/sandbox/items/milk", `{"price":3}`},
		{"PUT", "/acme/sandbox/items/milk", `{"price":`},
		{"GET", "/acme/sandbox/items/nope", ""},
		{"POST", "/acme/sandbox/_batch", `{"operations":[{"method":"PUT","path":"/items/milk","add":{"stock":1}}]}`},
		{"PUT", "/acme/sandbox/items/_settings", `{"fields":"all"}`},
		{"GET", "/acme/sandbox/items/indexes", ""},
		{"POST", "/acme/sandbox/users", `{"username":"ann","password":"secret"}`},
		{"POST", "/acme/sandbox/token", `{"grant_type":"password","username":"ann","password":"secret"}`},
		{"POST", "/acme/sandbox/users/ann/likes/items/milk", ""},
		{"GET", "/acme/sandbox/users/ann/likes", ""},
		{"GET", "/acme/sandbox/users/ann/feed", ""},
		{"GET", "/acme/sandbox/roles/default/permissions", ""},
		{"DELETE", "/acme/sandbox/items/tea", ""},
	} {
		accepts(t, document, r, request.method, request.path, request.body)
	}

	app, text := loadDescription(t, r, "/acme/sandbox/openapi.json")
	// Only the collection's own part of a response may declare the type of the entities.
	parts := lookUp(app.Doc, "components", "schemas", "type.item.page", "allOf").([]any)
	envelope := lookUp(app.Doc, strings.Split(lookUp(parts[0], "$ref").(string)+"/properties", "/")[1:]...)
	if lookUp(envelope, "entities") != nil || lookUp(envelope, "cursor") == nil {
		t.Errorf("the envelope of a list of items has the properties %v, want cursor but not entities", envelope)
	}
	if !strings.Contains(text, `"/items/{entity}"`) || !strings.Contains(text, `"price":{"format":"double","type":"number"}`) || !strings.Contains(text, `"tags":{"items":{"type":"string"},"type":"array"}`) {
		t.Errorf("the application's description has no items with price and tags: %.3000s", text)
	}
}

// loadDescription fetches a description and validates it against the OpenAPI schema. It also
// validates each example against the type of its request.
func loadDescription(t *testing.T, r *apitest.Rest, path string) (d *apitest.Description, text string) {
	t.Helper()
	a, err := r.Do("GET", path, r.Token, "")
	if err != nil || a.Status != 200 {
		t.Fatalf("GET %s: %v, %d %s", path, err, a.Status, a.Body)
	}
	d, err = apitest.NewDescription([]byte(a.Body))
	if err != nil {
		t.Fatal(err)
	}
	openAPI, err := jsonschema.NewCompiler().Compile("testdata/openapi-3.1-schema.json")
	if err == nil {
		err = openAPI.Validate(d.Doc)
	}
	if err != nil {
		t.Fatalf("%s is not a valid OpenAPI description: %.3000s", path, err)
	}
	for path, item := range d.Doc["paths"].(map[string]any) {
		for method, op := range item.(map[string]any) {
			media := lookUp(op, "requestBody", "content", "application/json")
			if media == nil {
				continue
			}
			schema, err := d.Schema("paths", path, method, "requestBody", "content", "application/json", "schema")
			if example := lookUp(media, "example"); err == nil && example != nil {
				err = schema.Validate(example)
			}
			if err != nil {
				t.Errorf("request body of %s %s: %v", method, path, err)
			}
		}
	}
	return d, a.Body
}

// accepts sends a request. If the request succeeds, accepts checks that its body is valid according
// to the OpenAPI description.
func accepts(t *testing.T, d *apitest.Description, r *apitest.Rest, method, path, body string) {
	t.Helper()
	a, err := r.Do(method, path, r.Token, body)
	if err != nil {
		t.Fatal(err)
	}
	if body == "" || a.Status >= 300 {
		return
	}
	path, _, _ = strings.Cut(path, "?")
	schema, err := d.Schema("paths", d.Pattern(method, path), strings.ToLower(method), "requestBody", "content", "application/json", "schema")
	if err != nil {
		t.Fatal(err)
	}
	sent, err := jsonschema.UnmarshalJSON(strings.NewReader(body))
	if err == nil {
		err = schema.Validate(sent)
	}
	if err != nil {
		t.Errorf("%s %s %s does not match the OpenAPI description: %v", method, path, body, err)
	}
}

// lookUp returns the value at a path in decoded JSON, or nil. In an array, a key selects the
// element with that name.
func lookUp(value any, path ...string) any {
	for _, key := range path {
		list, _ := value.([]any)
		members, _ := value.(map[string]any)
		value = members[key]
		for _, element := range list {
			if lookUp(element, "name") == key {
				value = element
			}
		}
	}
	return value
}

func TestOpenAPIDeclaresTypes(t *testing.T) {
	r := apitest.NewSharedRest(t)
	resp, err := r.Do("GET", "/openapi.json", "", "")
	if err != nil {
		t.Fatal(err)
	}
	const collection, item = "paths /{org}/{app}/{collection} ", "paths /{org}/{app}/{collection}/{entity} "
	for path, want := range map[string]any{
		"paths /{org}/{app}/token post parameters password in":                        nil,
		"paths /{org}/{app}/token get parameters password in":                         "query",
		item + "put operationId":                                                      "putEntity",
		item + "put requestBody content application/json schema additionalProperties": true,
		item + "put requestBody content application/octet-stream schema format":       "binary",
		item + "put parameters If-Match in":                                           "header",
		item + "put responses default $ref":                                           "#/components/responses/Failure",
		item + "get responses 206 headers Content-Range schema type":                  "string",
		collection + "get parameters limit schema type":                               "integer",
		collection + "get parameters total schema type":                               "boolean",
		"components schemas Entity properties created format":                         "int64",
		"components schemas EntitiesFileForm properties file format":                  "binary",
		"components schemas WebhookList properties data items $ref":                   "#/components/schemas/Webhook",
		"components schemas Webhook additionalProperties":                             nil,
	} {
		if got := lookUp(resp.Fields, strings.Fields(path)...); got != want {
			t.Errorf("%s is %v, want %v", path, got, want)
		}
	}

	d, err := apitest.NewDescription([]byte(resp.Body))
	if err != nil {
		t.Fatal(err)
	}
	for data, valid := range map[string]bool{`{"used":1}`: true, `{"used":1,"free":1}`: false, `{"used":"1"}`: false, `{}`: false} {
		a := apitest.NewResponse(200, resp.Header, []byte(`{"timestamp":1,"duration":1,"data":`+data+`}`))
		if err := d.Check("GET", "/management/orgs/acme/apps/shop/quota/users/ann", a); (err == nil) != valid {
			t.Errorf("data %s: got error %v, want valid = %t", data, err, valid)
		}
	}
}

// TestHandlersReadDeclaredParameters checks that every parameter that a feature reads by a literal
// name has a field in that feature's package or in the shared types.
func TestHandlersReadDeclaredParameters(t *testing.T) {
	undeclared := []string{
		"access_token", "client_id", "client_secret", // credentials, which every route accepts
		"add_passkey",            // field of the hosted sign-in page
		"confirm_application_id", // Usergrid's other spelling
	}
	read := regexp.MustCompile(`(?:[rR]eq\.(?:Query|QueryAll|BoolQuery|Param|LookupParam|Millis)|\b(?:a|args)\.(?:Get|Exact))\("(\w+)"\)`)
	files, err := filepath.Glob("../../*/*/*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("found %d source files: %v", len(files), err)
	}
	nested, err := filepath.Glob("../../*/*/*/*.go")
	if err != nil {
		t.Fatal(err)
	}
	sources := map[string]string{}
	for _, file := range slices.Concat(files, nested) {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		// The sign-in methods share the token endpoints of accounts, so they count as one feature.
		feature := strings.Replace(strings.Split(filepath.ToSlash(file), "/")[3], "signin", "accounts", 1)
		sources[feature] += string(text)
	}
	// These packages embed or serve the types of another package.
	related := map[string]string{"accounts": "entities", "management": "accounts", "notifications": "entities", "route": "management"}
	for pkg, source := range sources {
		types := source + sources["route"] + sources[related[pkg]]
		for _, m := range read.FindAllStringSubmatch(source, -1) {
			tag := `json:"` + m[1]
			if !strings.Contains(types, tag+`"`) && !strings.Contains(types, tag+",") && !slices.Contains(undeclared, m[1]) {
				t.Errorf("package %s reads the parameter %q; declare it in the route's Params or Request", pkg, m[1])
			}
		}
	}
}
