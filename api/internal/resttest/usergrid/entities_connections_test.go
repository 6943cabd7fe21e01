package usergrid_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// createNamed creates an entity with the given name and returns its UUID.
func (r *rest) createNamed(collection, name string) string {
	r.Helper()
	key := "name"
	if collection == "users" {
		key = "username"
	}
	return apitest.UUIDOf(r.T, r.OK("POST", "/"+collection, fmt.Sprintf(`{"%s":"%s"}`, key, name)))
}

// TestConnectionIsVisibleFromBothEnds verifies that the target of a connection lists the source
// under "connecting".
func TestConnectionIsVisibleFromBothEnds(t *testing.T) {
	r := newSharedRest(t)
	one, two := r.createNamed("things", "one"), r.createNamed("things", "two")
	a := r.OK("POST", "/things/one/LIKES/things/two", "")
	path := "/things/" + one + "/likes"
	if a.Fields["path"] != path || apitest.Names(a) != "two" {
		t.Errorf("path %v of %s", a.Fields["path"], apitest.Names(a))
	}
	if want := `"metadata":{"path":"` + path + `/` + two + `","connecting":{"likes":"` + path + `/` + two + `/connecting/likes"}}`; !strings.Contains(a.Unversioned(), want) {
		t.Errorf("%s, want %s", a.Body, want)
	}
	if got := apitest.Names(r.OK("GET", path+"/"+two+"/connecting/likes", "")); got != "one" {
		t.Errorf("inbound connections = %s, want one", got)
	}
	returned := r.OK("GET", "/things/one", "")
	if want := `"connections":{"likes":"` + path + `"}`; !strings.Contains(returned.Body, want) || strings.Contains(returned.Body, "connecting") {
		t.Errorf("%s, want %s", returned.Body, want)
	}
	returned = r.OK("GET", "/things/two", "")
	back := "/things/" + two + "/connecting/likes"
	if want := `"connecting":{"likes":"` + back + `"}`; !strings.Contains(returned.Body, want) {
		t.Errorf("%s, want %s", returned.Body, want)
	}
	a = r.OK("GET", back, "")
	if apitest.Names(a) != "one" || a.Fields["path"] != back || !strings.Contains(a.Body, `"path":"/things/`+two+`/connecting/`+one+`"`) {
		t.Errorf("connecting: %s", a.Body)
	}
	if got := apitest.Names(r.OK("GET", "/things/"+two+"/connecting/"+one, "")); got != "one" {
		t.Errorf("an inbound entity by its UUID: %s", got)
	}
	if body := r.OK("GET", "/things?connections=none", "").Body; strings.Contains(body, `"connections":{"l`) || strings.Contains(body, `"connecting":{`) {
		t.Errorf("connections=none: %s", body)
	}
	if body := r.OK("GET", "/things?connections=in", "").Body; strings.Contains(body, `"connections":{`) || !strings.Contains(body, `"connecting":{`) {
		t.Errorf("connections=in: %s", body)
	}
	if body := r.OK("PUT", "/things/one", `{"a":1}`).Body; !strings.Contains(body, `"connections":{"likes"`) {
		t.Errorf("update response lacks the connections: %s", body)
	}
}

func TestReconnectMovesConnectionToFront(t *testing.T) {
	r := newSharedRest(t)
	for _, name := range []string{"t1", "t2", "t3"} {
		r.createNamed("things", name)
	}
	r.OK("PUT", "/things/t3", `{"a":1}`)
	r.OK("POST", "/things/t1/likes/things/t2", "")
	before := r.OK("POST", "/things/t1/likes/things/t3", "{}").Body
	if got := apitest.Names(r.OK("GET", "/things/t1/likes", "")); got != "t3 t2" {
		t.Errorf("%s", got)
	}
	r.OK("POST", "/things/t1/likes/things/t2", `{"ignored":1}`)
	if got := apitest.Names(r.OK("GET", "/things/t1/likes", "")); got != "t2 t3" {
		t.Errorf("after another POST %s", got)
	}
	if got := apitest.Names(r.Query("/things/t1/likes", "select * order by modified desc")); got != "t3 t2" {
		t.Errorf("order by modified = %s, want t3 t2", got)
	}
	after := r.OK("POST", "/things/t1/likes/things/t3", "").Body
	if modified := func(body string) string { _, rest, _ := strings.Cut(body, `"modified":`); return rest[:13] }; modified(before) != modified(after) {
		t.Errorf("connecting changed the modified time: before %s, after %s", before, after)
	}
}

func TestEquivalentPathsCreateOneConnection(t *testing.T) {
	r := newSharedRest(t)
	one, two := r.createNamed("things", "one"), r.createNamed("things", "two")
	for _, path := range []string{
		"/things/one/likes/things/two", "/thing/one/likes/thing/TWO", "/things/" + one + "/likes/" + two, "/things/one/connections/likes/" + two,
		"/things/one/connected/Likes/things/" + two, "/things/one/likes/any/" + two,
	} {
		if got := apitest.Names(r.OK("POST", path, "")); got != "two" {
			t.Errorf("POST %s: %s", path, got)
		}
		if got := apitest.Names(r.OK("GET", path, "")); got != "two" {
			t.Errorf("GET %s: %s", path, got)
		}
		if got := apitest.Names(r.OK("GET", "/things/one/likes", "")); got != "two" {
			t.Errorf("after POST %s: %s", path, got)
		}
	}
	for _, path := range []string{
		"/things/one/connections", "/things/one/likes/things", "/things/one/likes/thing", "/things/one/likes/any", "/things/one/connections/likes", "/things/one/likes/all",
		"/things/one/likes;limit=3", "/things/one/likes/things;ql=name='two'", "/things/all/likes", "/things;ql=name='one'/likes", "/things/%7B%22ql%22:%22name='one'%22%7D/likes",
	} {
		if got := apitest.Names(r.OK("GET", path, "")); got != "two" {
			t.Errorf("GET %s: %s", path, got)
		}
	}
	for _, path := range []string{"/things/one/likes/others", "/things/one/hates", "/things/two/likes", "/things/one/connecting", "/things/one/likes/things;ql=name='x'"} {
		if a := r.OK("GET", path, ""); len(a.Entities()) != 0 || a.Fields["count"] != nil {
			t.Errorf("GET %s: %s", path, a.Body)
		}
	}
}

// TestConnectionErrors covers invalid connection requests, and a few requests that appear invalid
// but are accepted.
func TestConnectionErrors(t *testing.T) {
	r := newRest(t)
	one, two := r.createNamed("things", "one"), r.createNamed("things", "two")
	other := r.createNamed("others", "other")
	const deleted = "01a216c4-2a70-7ee0-9d03-c34eba4bcaa7"
	for _, c := range []struct {
		request, body string
		status        int
		code          string
	}{
		{"GET /things/nobody/likes", "", 404, "entity_not_found"},
		{"GET /users/nobody/likes", "", 404, "service_resource_not_found"},
		{"POST /things/nobody/likes/" + two, "", 404, "service_resource_not_found"},
		{"POST /things/one/likes/" + deleted, "", 404, "service_resource_not_found"},
		{"POST /things/one/likes/things/nobody", "", 404, "service_resource_not_found"},
		{"POST /things/one/likes/things", "", 404, "service_resource_not_found"},
		{"POST /things/one/likes/things", "{}", 404, "service_resource_not_found"},
		{"POST /things/one/likes/things", "[{}]", 400, "illegal_argument"},
		{"POST /things/one/likes/things", "7", 400, "json_mapping"},
		{"POST /things/one/likes/things", `{"name":"two"}`, 400, "duplicate_unique_property_exists"},
		{"POST /things/one/likes/others/" + two, "", 404, "service_resource_not_found"},
		{"POST /things/one/likes", `{"a":1}`, 404, "service_resource_not_found"},
		{"POST /things/one/connections", "", 405, "unsupported_service_operation"},
		{"POST /things/one/connecting/likes/" + two, "", 405, "unsupported_service_operation"},
		{"POST /things/all/likes/" + two, "", 400, "illegal_argument"},
		{"GET /things/one/likes/" + two, "", 404, "service_resource_not_found"},
		{"GET /things/one/likes/things/two", "", 404, "service_resource_not_found"},
		{"GET /things/one/likes/things/two/madeby", "", 404, "service_resource_not_found"},
		{"PUT /things/one/likes/" + deleted, `{"a":1}`, 404, "service_resource_not_found"},
		{"PUT /things/one/likes/things/nobody", `{"a":1}`, 404, "service_resource_not_found"},
		{"PUT /things/one/likes/things?ql=", `{"a":1}`, 404, "service_resource_not_found"},
		{"DELETE /things/one/likes", "", 405, "unsupported_service_operation"},
		{"DELETE /things/one/likes/things", "", 405, "unsupported_service_operation"},
		{"DELETE /things/one/likes/" + deleted, "", 404, "service_resource_not_found"},
		{"GET /things/one/likes?ql=" + "x%3D", "", 400, "query_parse"},
		{"POST /things/one/" + strings.Repeat("v", 300) + "/" + two, "", 400, "illegal_argument"},
		{"GET /things/one" + strings.Repeat("/likes/any", 20), "", 400, "illegal_argument"},
	} {
		method, path, _ := strings.Cut(c.request, " ")
		r.Fails(method, path, c.body, c.status, c.code)
	}
	if got := apitest.Names(r.OK("GET", "/things/one/connections", "")); got != "" {
		t.Errorf("rejected requests created connections to %s", got)
	}
	if got := apitest.Names(r.OK("DELETE", "/things/one/likes/"+two, "")); got != "two" {
		t.Errorf("deleting a nonexistent connection returned %s, want two", got)
	}
	r.OK("POST", "/things/one/likes/"+other, "")
	r.OK("POST", "/things/one/likes/"+two, "")
	a := r.OK("DELETE", "/things/one/likes/things/two", "")
	if apitest.Names(a) != "two" || a.Fields["path"] != "/things/"+one+"/likes" {
		t.Errorf("disconnected: %s", a.Body)
	}
	if got := apitest.Names(r.OK("GET", "/things/one/likes", "")); got != "other" {
		t.Errorf("left: %s", got)
	}
	r.OK("DELETE", "/others/other", "")
	if body := r.OK("GET", "/things/one", "").Body; strings.Contains(body, "connections") {
		t.Errorf("connections of %s", body)
	}
	if got := apitest.Names(r.OK("GET", "/things/two", "")); got != "two" {
		t.Errorf("the target of a removed connection: %s", got)
	}
}

func TestConnectionPagination(t *testing.T) {
	r := newRest(t)
	r.createNamed("things", "hub")
	var list []string
	for i := range 100 {
		list = append(list, fmt.Sprintf(`{"name":"n%03d","n":%d}`, i, i))
	}
	r.OK("POST", "/nodes", "["+strings.Join(list, ",")+"]")
	for i := range 100 {
		r.OK("POST", fmt.Sprintf("/things/hub/has/nodes/n%03d", i), "")
	}
	var got []string
	pages := 0
	for cursor := ""; ; pages++ {
		a := r.OK("GET", "/things/hub/has?limit=10&cursor="+cursor, "")
		if cursor = a.Cursor(); cursor == "" {
			if len(a.Entities()) != 0 {
				t.Errorf("after the last page: %s", a.Body)
			}
			break
		}
		got = append(got, apitest.Names(a))
		r.OK("POST", "/things/hub/has/nodes", fmt.Sprintf(`{"name":"late%d"}`, pages))
	}
	if pages != 10 || !strings.HasPrefix(strings.Join(got, " "), "n099 n098") || !strings.HasSuffix(got[9], "n001 n000") || len(strings.Fields(strings.Join(got, " "))) != 100 {
		t.Errorf("%d pages: %v", pages, got)
	}
	if all := r.OK("GET", "/things/hub/has", ""); len(all.Entities()) != 110 || all.Cursor() != "" {
		t.Errorf("%d without a limit", len(all.Entities()))
	}
	if found := apitest.Names(r.OK("GET", "/things/hub/has/nodes?limit=3&ql=n>=50+order+by+n", "")); found != "n050 n051 n052" {
		t.Errorf("a query: %s", found)
	}
	if found := apitest.Names(r.OK("GET", "/things/hub/has?limit=3&reversed=false", "")); found != "n000 n001 n002" {
		t.Errorf("oldest first: %s", found)
	}
	if found := apitest.Names(r.OK("GET", "/nodes/n007/connecting/has?ql=name='hub'", "")); found != "hub" {
		t.Errorf("an inbound query: %s", found)
	}
	if deleted := apitest.Names(r.OK("DELETE", "/things/hub/has?limit=2&ql=n<10+order+by+n", "")); deleted != "n000 n001" {
		t.Errorf("disconnected %s", deleted)
	}
	if changed := apitest.Names(r.OK("PUT", "/things/hub/has/nodes?limit=2&ql=n<10+order+by+n", `{"seen":true}`)); changed != "n002 n003" {
		t.Errorf("changed %s", changed)
	}
	if found := apitest.Names(r.OK("GET", "/things/hub/has?limit=3", "")); found != "n002 n003 late9" {
		t.Errorf("after a change by query: %s", found)
	}
}

func TestConnectCreatesTarget(t *testing.T) {
	r := newSharedRest(t)
	r.createNamed("things", "one")
	if got := apitest.Names(r.OK("POST", "/things/one/likes/items", `{"name":"x"}`)); got != "x" {
		t.Errorf("created %s", got)
	}
	r.Fails("POST", "/things/one/likes/items", `{"name":"x"}`, 400, "duplicate_unique_property_exists")
	if got := apitest.Names(r.OK("GET", "/items/x", "")); got != "x" {
		t.Errorf("%s", got)
	}
	const id = "01a216c4-2a70-7ee0-9d03-c34eba4bcaa7"
	a := r.OK("PUT", "/things/one/likes/items/"+id, `{"name":"y","n":1}`)
	if apitest.UUIDOf(t, a) != id || apitest.Names(r.OK("GET", "/things/one/likes", "")) != "y x" {
		t.Errorf("created by PUT: %s", a.Body)
	}
	if a = r.OK("PUT", "/things/one/hates/"+id, `{"n":2}`); !strings.Contains(a.Body, `"n":2`) {
		t.Errorf("updated by PUT: %s", a.Body)
	}
	if a = r.OK("PUT", "/things/one/hates/items/x", `{"n":3}`); !strings.Contains(a.Body, `"n":3`) {
		t.Errorf("updated by name: %s", a.Body)
	}
	if got := apitest.Names(r.OK("GET", "/things/one/hates", "")); got != "x y" {
		t.Errorf("connected entities = %s, want x y", got)
	}
	if got := apitest.Names(r.OK("GET", "/things/one/connections", "")); got != "x y" {
		t.Errorf("all connections: %s", got)
	}
	if got := apitest.Names(r.OK("GET", "/items/y/connecting", "")); got != "one" {
		t.Errorf("all inbound: %s", got)
	}
}

// TestFollowing verifies that the source of a "following" connection is listed among the target's
// followers.
func TestFollowing(t *testing.T) {
	r := newSharedRest(t)
	for _, name := range []string{"ann", "bob", "cid"} {
		r.createNamed("users", name)
	}
	r.OK("POST", "/users/ann/following/users/bob", "")
	r.OK("POST", "/users/ann/following/cid", "")
	if got := usernames(r.OK("GET", "/users/ann/following", "")); got != "cid bob" {
		t.Errorf("ann follows %s", got)
	}
	if got := usernames(r.OK("GET", "/users/bob/followers", "")); got != "ann" {
		t.Errorf("bob is followed by %s", got)
	}
	body := r.OK("GET", "/users/ann", "").Body
	if strings.Contains(body, `"connections"`) || !strings.Contains(body, `"following":"/users/`) {
		t.Errorf("metadata: %s", body)
	}
	r.Fails("POST", "/users/bob/followers/users/cid", "", 405, "unsupported_service_operation")
	r.OK("DELETE", "/users/ann/following/bob", "")
	if got := usernames(r.OK("GET", "/users/ann/following", "")); got != "cid" {
		t.Errorf("ann still follows %s", got)
	}
	if got := usernames(r.OK("GET", "/users/bob/followers", "")); got != "" {
		t.Errorf("bob is still followed by %s", got)
	}
}

// usernames returns the usernames in a response.
func usernames(a apitest.Response) string {
	var list []string
	for _, e := range a.Entities() {
		list = append(list, fmt.Sprint(e["username"]))
	}
	return strings.Join(list, " ")
}

// TestMultiHop follows several connections in one path.
func TestMultiHop(t *testing.T) {
	r := newSharedRest(t)
	r.createNamed("users", "fred")
	for _, location := range []string{"thai", "greek"} {
		r.createNamed("restaurants", location)
		r.OK("POST", "/users/fred/likes/restaurants/"+location, "")
	}
	for location, dishes := range map[string][]string{"thai": {"curry", "rice"}, "greek": {"gyros", "salad"}} {
		for _, dish := range dishes {
			r.OK("POST", "/restaurants/"+location+"/serves/dishes", fmt.Sprintf(`{"name":"%s","price":%d}`, dish, len(dish)))
		}
	}
	r.OK("POST", "/restaurants/thai/serves/dishes/salad", "")
	for path, want := range map[string]string{
		"/users/fred/likes/restaurants/serves/dishes":                          "salad gyros rice curry",
		"/users/fred/likes/restaurants/thai/serves":                            "salad rice curry",
		"/users/fred/likes/restaurants/serves/dishes?ql=price>4+order+by+name": "gyros salad curry",
		"/users/fred/likes/restaurants/serves/dishes?limit=3":                  "salad gyros rice",
		"/users/fred/likes/restaurants;limit=1/serves/dishes":                  "salad gyros",
		"/users;ql=username='fred'/likes":                                      "greek thai",
		"/users/fred/likes;ql=name='thai'/serves":                              "salad rice curry",
		"/users/fred/likes;limit=5/serves":                                     "salad gyros rice curry",
		"/users/fred/likes/restaurants;ql=name='thai'/serves/dishes;limit=1":   "salad",
		"/users/fred/likes/restaurants/serves/dishes/salad/connecting/serves":  "thai greek",
	} {
		if got := apitest.Names(r.OK("GET", path, "")); got != want {
			t.Errorf("GET %s: %s, want %s", path, got, want)
		}
	}
	r.Fails("GET", "/users/fred/likes/restaurants/thai/hates/dishes/curry", "", 404, "service_resource_not_found")
	r.Fails("GET", "/users/fred/likes/dishes/curry/madeby", "", 404, "service_resource_not_found")
}
