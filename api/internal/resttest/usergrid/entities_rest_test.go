package usergrid_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestCreateOne(t *testing.T) {
	r := newRest(t)
	a := r.OK("POST", "/item", `{"name":"milk","price":"3.25","uuid":"x","type":"y","created":1,"modified":2,"metadata":{"a":1},"gone":null,"blank":""}`)
	e := a.Entity()
	r.WantProps(e, `{"name":"milk","price":"3.25"}`)
	id := fmt.Sprint(e["uuid"])
	if len(id) != 36 || id[14] != '7' || e["type"] != "item" || apitest.Number(e["created"]) < 1e12 || e["created"] != e["modified"] {
		t.Errorf("system properties of %v", e)
	}
	if apitest.Metadata(e) != "map[path:/items/"+id+"]" {
		t.Errorf("metadata %v", e["metadata"])
	}
	if a.Fields["path"] != "/items" || a.Fields["uri"] != r.URL+"/acme/sandbox/items" || a.Fields["organization"] != "acme" || a.Fields["applicationName"] != "sandbox" {
		t.Errorf("envelope %s", a.Body)
	}
	for _, absent := range []string{"count", "cursor", "data", "list", "errors"} {
		if _, ok := a.Fields[absent]; ok {
			t.Errorf("%s in %s", absent, a.Body)
		}
	}
	r.Fails("POST", "/items", `{"name":"MILK"}`, 400, "duplicate_unique_property_exists")
	d := r.Fails("POST", "/items", `{"name":" milk "}`, 400, "duplicate_unique_property_exists")
	for _, part := range []string{"item", "name", "milk"} {
		if !strings.Contains(fmt.Sprint(d.Fields["error_description"]), part) {
			t.Errorf("%q does not contain %s", d.Fields["error_description"], part)
		}
	}
	if !strings.Contains(fmt.Sprint(d.Fields["exception"]), "DuplicateUniquePropertyExistsException") {
		t.Errorf("exception %v", d.Fields["exception"])
	}
	r.OK("POST", "/others", `{"name":"milk"}`) // The same name is allowed in another collection.
	if got := r.OK("GET", "/items", ""); apitest.Number(got.Fields["count"]) != 1 {
		t.Errorf("after the rejected requests: %s", got.Body)
	}
	r.Fails("POST", "/items", `{"name":`, 400, "json_parse")
	r.Fails("POST", "/items", `"milk"`, 400, "json_mapping")
	r.Fails("POST", "/items", `7`, 400, "json_mapping")
	r.Fails("POST", "/items", `null`, 400, "json_mapping")
	r.Fails("POST", "/entities", `{"a":1}`, 400, "illegal_argument")
	r.Fails("POST", "/Entity", `{"a":1}`, 400, "illegal_argument")
	r.Fails("POST", "/devices", `{"name":{}}`, 400, "property_type_conversion")
	r.Fails("POST", "/items", `{"a":"`+strings.Repeat("x", 5_000_000)+`"}`, 413, "entity_too_large")
	if got := r.OK("POST", "/items?ql=name='milk'", `{"name":"from a query string"}`); apitest.Names(got) != "from a query string" {
		t.Errorf("query string on POST: %s", got.Body)
	}
	if got := r.OK("POST", "/items", `{"a":null}`); len(got.Entities()) != 1 || apitest.Props(got.Entity()) != "{}" {
		t.Errorf("empty values only: %s", got.Body)
	}
	if got := r.OK("PUT", "/items", `{"name":"by put"}`); apitest.Names(got) != "by put" {
		t.Errorf("PUT without id: %s", got.Body)
	}
	r.Fails("PUT", "/items", `[{"a":1}]`, 400, "json_mapping")
}

// TestTimestamp verifies that a non-positive timestamp is replaced with the creation time.
func TestTimestamp(t *testing.T) {
	r := newSharedRest(t)
	for _, sent := range []string{"0", "-1", "-0.5"} {
		for _, e := range []map[string]any{
			r.OK("POST", "/items", `{"timestamp":`+sent+`}`).Entity(),
			r.OK("POST", "/items", `[{"timestamp":`+sent+`}]`).Entity(),
			r.OK("PUT", "/items/at"+sent, `{"timestamp":`+sent+`}`).Entity(),
		} {
			if e["timestamp"] != e["created"] {
				t.Errorf("%s: %v", sent, e)
			}
		}
	}
	r.WantProps(r.OK("POST", "/items", `{"timestamp":5}`).Entity(), `{"timestamp":5}`)
}

func TestCreateWithEmptyBody(t *testing.T) {
	r := newSharedRest(t)
	for i, body := range []string{"", "{}", " { } "} {
		path := fmt.Sprintf("/empty%d", i)
		if a := r.OK("POST", path, body); len(a.Entities()) != 0 || !strings.Contains(a.Body, `"entities":[]`) {
			t.Errorf("body %q: %s", body, a.Body)
		}
	}
	r.OK("POST", "/nothings", "[]")
	collections := rootCollections(r)
	for _, name := range []string{"empty0s", "empty1s", "empty2s", "nothings"} {
		if collections[name] == nil {
			t.Errorf("%s is not listed in %v", name, collections)
		}
	}
	r.Fails("POST", "/users", "{}", 400, "required_property_not_found")
	r.Fails("POST", "/users", "", 400, "required_property_not_found")
}

// TestNameAndLocationRoundTrip verifies that an entity is returned as it was sent regardless of the
// format of its name and location, and that location queries find it.
func TestNameAndLocationRoundTrip(t *testing.T) {
	r := newSharedRest(t)
	for _, body := range []string{
		`{"name":{"first":"Ana"}}`, `{"name":["a","b"]}`, `{"location":{"latitude":1}}`, `{"location":{"latitude":[],"longitude":{}}}`,
		`{"location":{"address":"4 Some St","lat":40.721294,"lng":-73.983994,"postalCode":"10002"}}`,
		`{"geometry":{"location":{"lat":40.7212,"lng":-73.984}}}`, `{"location":{"accuracy":12,"latitude":40.7213,"longitude":-73.983}}`,
	} {
		made := r.OK("POST", "/venues", body).Entity()
		if got := apitest.Props(r.OK("GET", fmt.Sprint("/venues/", made["uuid"]), "").Entity()); got != body {
			t.Errorf("%s came back as %s", body, got)
		}
	}
	for query, want := range map[string]int{
		"location within 1000 of 40.72,-73.98": 2, "geometry.location within 1000 of 40.72,-73.98": 1, "location.postalCode = '10002'": 1,
		"location.accuracy > 10": 1, "name.first = 'ana'": 1,
	} {
		if got := len(r.OK("GET", "/venues?ql="+url.QueryEscape(query), "").Entities()); got != want {
			t.Errorf("%s finds %d, want %d", query, got, want)
		}
	}
}

func TestBatch(t *testing.T) {
	r := newSharedRest(t)
	a := r.OK("POST", "/items", `[{"name":"a"},{"name":"b"},{"name":"A"},{"name":" b "},{},{"name":"c"}]`)
	if got := apitest.Names(a); got != "a b <nil> c" {
		t.Errorf("created %q", got)
	}
	list, _ := a.Fields["errors"].([]any)
	var got []string
	for _, e := range list {
		m := e.(map[string]any)
		got = append(got, fmt.Sprint(m["index"], " ", m["error"]))
		if m["error_description"] == "" {
			t.Errorf("no description in %v", m)
		}
	}
	if strings.Join(got, ", ") != "2 duplicate_unique_property_exists, 3 duplicate_unique_property_exists" {
		t.Errorf("errors %v", got)
	}
	if a := r.OK("POST", "/items", `[]`); len(a.Entities()) != 0 {
		t.Errorf("empty batch: %s", a.Body)
	}
	r.Fails("POST", "/items", `["a"]`, 400, "illegal_argument")
	r.Fails("POST", "/items", `[{"name":"x"},7]`, 400, "illegal_argument")
	many := "[" + strings.Repeat(`{"a":1},`, 1000)
	r.Fails("POST", "/items", many+`{"a":1}]`, 400, "illegal_argument")
	if a := r.OK("POST", "/many", many[:len(many)-1]+"]"); len(a.Entities()) != 1000 {
		t.Errorf("created %d entities, want 1000", len(a.Entities()))
	}
	if a := r.OK("GET", "/items?limit=1000", ""); apitest.Number(a.Fields["count"]) != 4 {
		t.Errorf("count %v, want 4", a.Fields["count"])
	}
}

func TestReadOne(t *testing.T) {
	r := newRest(t)
	e := r.OK("POST", "/items", `{"name":"Fresh Milk","n":9223372036854775807,"f":0.10}`).Entity()
	id := fmt.Sprint(e["uuid"])
	for _, path := range []string{
		"/items/" + id, "/item/" + strings.ToUpper(id), "/ITEMS/fresh%20milk", "/items/FRESH%20MILK/", "/items//fresh%20milk",
		"/items/fresh%20milk?limit=0&cursor=&connections=none&unknown=1",
	} {
		a := r.OK("GET", path, "")
		if len(a.Entities()) != 1 || a.Entity()["uuid"] != id || a.Fields["path"] != "/items" || a.Fields["count"] != nil || a.Fields["cursor"] != nil {
			t.Errorf("%s: %s", path, a.Body)
		}
		if !strings.Contains(a.Body, `"n":9223372036854775807,"f":0.10`) {
			t.Errorf("%s: numbers changed: %s", path, a.Body)
		}
	}
	head, err := http.NewRequest("HEAD", r.URL+r.App+"/items/"+id, nil)
	if err != nil {
		t.Fatal(err)
	}
	if a, err := r.Send(head); err != nil || a.Status != 200 || a.Body != "" {
		t.Errorf("HEAD: %v %d %q", err, a.Status, a.Body)
	}
	r.OK("POST", "/others", `{"name":"other"}`)
	r.Fails("GET", "/items/nothing", "", 404, "entity_not_found")
	r.Fails("GET", "/items/00000000-0000-0000-0000-000000000001", "", 404, "entity_not_found")
	r.Fails("GET", "/others/"+id, "", 404, "entity_not_found")
	r.Fails("POST", "/others/"+id, `{}`, 400, "unexpected_entity_type")
	r.Fails("POST", "/never/"+id, `{}`, 400, "unexpected_entity_type")
	r.Fails("POST", "/others/00000000-0000-0000-0000-000000000001", `{}`, 404, "service_resource_not_found")
	if a := r.OK("GET", "/items/all", ""); len(a.Entities()) != 1 || a.Fields["count"] != nil {
		t.Errorf("count should be present only in a collection response: %s", a.Body)
	}
	r.Fails("GET", "/never/"+id, "", 404, "entity_not_found")
	r.Fails("GET", "/never/x", "", 404, "entity_not_found")
	r.Fails("GET", "/users/x", "", 404, "service_resource_not_found")
	if a := r.OK("GET", "/never", ""); len(a.Entities()) != 0 || apitest.Number(a.Fields["count"]) != 0 || a.Fields["path"] != "/nevers" {
		t.Errorf("collection never used: %s", a.Body)
	}
	if rootCollections(r)["nevers"] != nil {
		t.Error("reading created a collection")
	}
	// Test names that need escaping in a path.
	for _, name := range []string{"a/b", "it's", "50%", "a+b", "ü", "x;y", "a.json", "...", "日本"} {
		text, err := json.Marshal(map[string]string{"name": name})
		if err != nil {
			t.Fatal(err)
		}
		r.OK("POST", "/names", string(text))
		if a := r.Request("GET", "/names/"+escaped(name), ""); a.Entity()["name"] != name {
			t.Errorf("%q: %d %s", name, a.Status, a.Body)
		}
	}
}

// escaped percent-encodes every byte.
func escaped(s string) string {
	var b strings.Builder
	for i := 0; i < len(s); i++ {
		fmt.Fprintf(&b, "%%%02X", s[i])
	}
	return b.String()
}

func TestUpdate(t *testing.T) {
	r := newSharedRest(t)
	e := r.OK("POST", "/items", `{"name":"milk","price":1,"Tag":{"a":1,"b":2},"keep":true}`).Entity()
	id := fmt.Sprint(e["uuid"])
	a := r.OK("PUT", "/items/milk", `{"PRICE":2,"tag":{"c":3},"uuid":"x","type":"y","created":5,"modified":5,"metadata":{},"membership":1,"connection":2,"new":"n"}`)
	r.WantProps(a.Entity(), `{"Tag":{"c":3},"keep":true,"name":"milk","new":"n","price":2}`)
	if a.Entity()["uuid"] != id || a.Entity()["created"] != e["created"] || apitest.Number(a.Entity()["modified"]) <= apitest.Number(e["modified"]) {
		t.Errorf("system properties: %v, before %v", a.Entity(), e)
	}
	last := a.Entity()
	a = r.OK("PUT", "/items/"+id, `{"keep":null,"new":"","absent":null}`)
	r.WantProps(a.Entity(), `{"Tag":{"c":3},"name":"milk","price":2}`)
	a = r.OK("PUT", "/items/"+id, `{}`)
	r.WantProps(a.Entity(), `{"Tag":{"c":3},"name":"milk","price":2}`)
	if apitest.Number(a.Entity()["modified"]) <= apitest.Number(last["modified"]) {
		t.Error("empty PUT did not advance the modified time")
	}
	r.Fails("PUT", "/items/"+id, "", 400, "json_parse")
	r.Fails("PUT", "/items/"+id, "[]", 400, "json_mapping")
	r.Fails("PUT", "/items/"+id, "7", 400, "json_mapping")
	r.OK("POST", "/items", `{"name":"bread"}`)
	r.Fails("PUT", "/items/milk", `{"name":"Bread"}`, 400, "duplicate_unique_property_exists")
	r.OK("PUT", "/items/milk", `{"name":"MILK"}`) // Changing only the case of an entity's name does not violate uniqueness.
	r.OK("PUT", "/items/milk", `{"name":"cream"}`)
	r.Fails("GET", "/items/milk", "", 404, "entity_not_found")
	r.OK("POST", "/items", `{"name":"milk"}`) // The old name is released immediately.
	r.Fails("PUT", "/others/"+id, `{"a":1}`, 400, "unexpected_entity_type")
	if a := r.OK("POST", "/items/"+id, `{"price":99}`); a.Entity()["uuid"] != id || apitest.Number(a.Entity()["price"]) != 2 {
		t.Errorf("POST on an entity: %s", a.Body)
	}
	r.Fails("POST", "/items/nothing", `{}`, 404, "service_resource_not_found")
	r.Fails("PUT", "/items/"+id, `{"a":"`+strings.Repeat("x", 5_000_000)+`"}`, 413, "entity_too_large")
	half := `{"%s":"` + strings.Repeat("x", 3_000_000) + `"}`
	r.OK("PUT", "/items/"+id, fmt.Sprintf(half, "a"))
	// Each property fits on its own, but together they exceed the entity size limit.
	r.Fails("PUT", "/items/"+id, fmt.Sprintf(half, "b"), 413, "entity_too_large")
}

func TestUpsert(t *testing.T) {
	r := newSharedRest(t)
	r.WantProps(r.OK("PUT", "/items/milk", `{"price":1}`).Entity(), `{"name":"milk","price":1}`)
	r.WantProps(r.OK("PUT", "/items/Tea", `{"name":" tea ","price":1}`).Entity(), `{"name":"tea","price":1}`)
	r.WantProps(r.OK("PUT", "/items/salt", `{"name":"pepper"}`).Entity(), `{"name":"salt"}`)
	const v1, v4 = "83e9b7ea-e8f5-11e2-84df-e94123890c7a", "9b2f9a53-5f4e-4f0e-9d6e-2f1f5e1c8f10"
	e := r.OK("PUT", "/items/"+strings.ToUpper(v1), `{"a":1}`).Entity()
	if created := apitest.Number(e["created"]); e["uuid"] != v1 || created < 1373000000000 || created > 1374000000000 || e["modified"] != e["created"] {
		t.Errorf("version 1: %v", e)
	}
	e = r.OK("PUT", "/items/"+v4, `{"created":1000,"modified":2000}`).Entity()
	if e["uuid"] != v4 || apitest.Number(e["created"]) != 1000 || apitest.Number(e["modified"]) != 2000 {
		t.Errorf("UUID or timestamps from the request were not stored: %v", e)
	}
	e = r.OK("PUT", "/items/9b2f9a53-5f4e-4f0e-9d6e-2f1f5e1c8f11", `{}`).Entity()
	if apitest.Props(e) != "{}" || apitest.Number(e["created"]) < 1e12 {
		t.Errorf("empty body: %v", e)
	}
	e = r.OK("PUT", "/items/9b2f9a53-5f4e-4f0e-9d6e-2f1f5e1c8f12", `{"created":"no","modified":-5}`).Entity()
	if apitest.Number(e["created"]) < 1e12 || e["created"] != e["modified"] {
		t.Errorf("invalid timestamps were not ignored: %v", e)
	}
	if got := apitest.Number(r.OK("GET", "/items?limit=100", "").Fields["count"]); got != 7 {
		t.Errorf("%d entities, want 7", got)
	}
}

func TestDelete(t *testing.T) {
	r := newSharedRest(t)
	e := r.OK("POST", "/items", `{"name":"milk","price":1}`).Entity()
	other := r.OK("POST", "/others", `{"name":"milk"}`).Entity()
	r.Fails("DELETE", fmt.Sprint("/items/", other["uuid"]), "", 404, "service_resource_not_found")
	a := r.OK("DELETE", "/items/Milk", "")
	if a.Entity()["uuid"] != e["uuid"] || apitest.Props(a.Entity()) != `{"name":"milk","price":1}` || a.Fields["path"] != "/items" {
		t.Errorf("deleted: %s", a.Body)
	}
	r.Fails("DELETE", "/items/milk", "", 404, "service_resource_not_found")
	r.Fails("GET", "/items/milk", "", 404, "entity_not_found")
	r.Fails("GET", fmt.Sprint("/items/", e["uuid"]), "", 404, "entity_not_found")
	r.OK("POST", "/items", `{"name":"milk"}`)
	r.Fails("DELETE", "/items", "", 405, "unsupported_service_operation")
	r.Fails("DELETE", "/never", "", 405, "unsupported_service_operation")
	r.Fails("DELETE", "", "", 405, "unsupported_rest_operation")
	a = r.OK("DELETE", "/items/milk", "{}") // The request body is ignored.
	if c := rootCollections(r)["items"]; c == nil || apitest.Number(c["count"]) != 0 || len(a.Entities()) != 1 {
		t.Errorf("emptied collection: %v", c)
	}
}

// rootCollections returns the application's metadata.collections object.
func rootCollections(r *rest) map[string]map[string]any {
	r.Helper()
	metadata, _ := r.OK("GET", "", "").Entity()["metadata"].(map[string]any)
	collections, _ := metadata["collections"].(map[string]any)
	m := map[string]map[string]any{}
	for name, c := range collections {
		m[name], _ = c.(map[string]any)
	}
	return m
}

func TestRoot(t *testing.T) {
	r := newRest(t)
	r.OK("POST", "/boxes", `{"name":"a"}`)
	r.OK("POST", "/box", `{"name":"b"}`)
	a := r.OK("GET", "/", "")
	e := a.Entity()
	if a.Fields["path"] != "/applications" || a.Fields["uri"] != r.URL+"/acme/sandbox" || len(a.Entities()) != 1 ||
		e["type"] != "application" || e["name"] != "acme/sandbox" || e["organizationName"] != "acme" || e["applicationName"] != "sandbox" ||
		e["uuid"] != a.Fields["application"] || apitest.Number(e["created"]) < 1e12 {
		t.Errorf("root: %s", a.Body)
	}
	for _, ours := range []string{"number", "partition", "open", "owned", "organization"} {
		if _, ok := e[ours]; ok {
			t.Errorf("root shows %s", ours)
		}
	}
	collections := rootCollections(r)
	if fmt.Sprint(collections["boxes"]) != "map[count:2 name:boxes title:Boxes type:box]" {
		t.Errorf("boxes: %v", collections["boxes"])
	}
	for _, name := range strings.Fields("activities assets devices events folders groups notifications roles users") {
		count := int64(0)
		if name == "roles" {
			count = 3 // Every application starts with three default roles.
		}
		if c := collections[name]; c == nil || c["name"] != name || apitest.Number(c["count"]) != count {
			t.Errorf("%s: %v", name, c)
		}
	}
	a = r.as(r.Admin).OK("PUT", "", `{"accesstokenttl":3600000,"name":"x","number":1,"partition":9,"open":false,"uuid":"x","metadata":{"collections":{"Widget":{},"application":{}}},"color":"red"}`)
	e = a.Entity()
	if apitest.Number(e["accesstokenttl"]) != 3600000 || e["color"] != "red" || e["name"] != "acme/sandbox" {
		t.Errorf("after PUT: %s", a.Body)
	}
	if c := rootCollections(r); fmt.Sprint(c["widgets"]) != "map[count:0 name:widgets title:Widgets type:widget]" || c["applications"] != nil {
		t.Errorf("collections after PUT: %v", c)
	}
	const odd = `"\" \u0001 \udb40\udc67"`
	if e := r.OK("PUT", "", `{"odd":[`+odd+`]}`).Entity(); fmt.Sprint(e["odd"]) != "[\" \x01 \U000e0067]" {
		t.Errorf("%q", e["odd"])
	}
	r.OK("PUT", "", `{"odd":null}`)
	r.as(r.Admin).Fails("PUT", "", `{"accesstokenttl":"soon"}`, 400, "illegal_argument")
	r.Fails("PUT", "", `[]`, 400, "json_mapping")
	r.Fails("PUT", "", `{"a":"`+strings.Repeat("x", 70_000)+`"}`, 413, "entity_too_large")
	r.OK("GET", "?ql=nonsense", "")
	r.OK("POST", "", `{"ignored":1}`)
	if e := r.OK("PUT", "", `{"color":""}`).Entity(); e["color"] != nil || apitest.Number(e["accesstokenttl"]) != 3600000 {
		t.Errorf("color not removed: %v", e)
	}
	if a := r.OK("GET", "/hello", ""); fmt.Sprint(a.Fields["data"]) != "map[say:Hello!]" {
		t.Errorf("hello: %s", a.Body)
	}
}

// TestApplicationPathPrefixes requests the same application through every supported path prefix.
func TestApplicationPathPrefixes(t *testing.T) {
	r := newRest(t)
	r.OK("POST", "/items", `{"name":"milk"}`)
	id := fmt.Sprint(r.OK("GET", "", "").Fields["application"])
	for _, prefix := range []string{
		"/ACME/Sandbox", "/orgs/acme/sandbox", "/organizations/acme/apps/sandbox", "/o/acme/a/sandbox", "/acme/applications/" + id,
		"/acme/" + id, "/" + id, "/apps/" + id, "/applications/" + strings.ToUpper(id), "//acme//sandbox",
	} {
		a, err := r.Do("GET", prefix+"/items/milk", "", "")
		if err != nil || a.Status != 200 || a.Fields["application"] != id || a.Fields["uri"] != r.URL+"/acme/sandbox/items" {
			t.Errorf("%s: %v %d %s", prefix, err, a.Status, a.Body)
		}
	}
	for _, prefix := range []string{"/acme/nope", "/nope/sandbox", "/apps/sandbox"} {
		for _, token := range []string{"", r.Admin} {
			a, err := r.Do("GET", prefix+"/items", token, "")
			if err != nil || a.Status != 404 || a.Code() != "organization_application_not_found" {
				t.Errorf("%s: %v %d %s", prefix, err, a.Status, a.Body)
			}
		}
	}
}
