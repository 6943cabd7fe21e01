package usergrid_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestGroupPaths(t *testing.T) {
	r := newSharedRest(t)
	a := r.OK("POST", "/groups", `{"path":"/Staff//managers/","title":"Managers","floor":3}`)
	id := apitest.UUIDOf(t, a)
	want := fmt.Sprintf(`"metadata":{"path":"/groups/%[1]s","sets":{"rolenames":"/groups/%[1]s/roles","permissions":"/groups/%[1]s/permissions"},`+
		`"collections":{"activities":"/groups/%[1]s/activities","feed":"/groups/%[1]s/feed","roles":"/groups/%[1]s/roles","users":"/groups/%[1]s/users"}}`, id)
	if e := a.Entity(); e["path"] != "Staff/managers" || e["type"] != "group" || e["title"] != "Managers" || !strings.Contains(a.Unversioned(), want) {
		t.Errorf("%s, want %s", a.Body, want)
	}
	r.OK("POST", "/groups", `{"path":"staff","name":"the staff"}`)
	r.OK("POST", "/groups", `{"path":"été-1.x"}`)
	for path, want := range map[string]string{
		"/groups/staff/managers": "Staff/managers", "/group/STAFF/Managers/": "Staff/managers", "/groups/staff%2Fmanagers": "Staff/managers", "/groups/" + id: "Staff/managers",
		"/groups/staff": "staff", "/groups/the%20staff": "staff", "/groups/%C3%89t%C3%A9-1.X": "été-1.x",
	} {
		if got := apitest.Field(r.OK("GET", path, ""), "path"); got != want {
			t.Errorf("GET %s: %s", path, got)
		}
	}
	if got := apitest.Field(r.Query("/groups", "path = 'staff*' order by path"), "path"); got != "staff Staff/managers" {
		t.Errorf("query: %s", got)
	}
	if got := apitest.Field(r.Query("/groups", "title = 'Managers'"), "path"); got != "Staff/managers" {
		t.Errorf("query: %s", got)
	}
	for _, body := range []string{`{"path":"a b"}`, `{"path":"a_b"}`, `{"path":"a;b"}`, `{"path":"//"}`, `{"path":"a\u0007"}`} {
		r.Fails("POST", "/groups", body, 400, "illegal_argument")
		r.Fails("PUT", "/groups/staff", body, 400, "illegal_argument")
		r.Fails("PUT", "/groups?ql=path='staff'", body, 400, "illegal_argument")
	}
	r.Fails("POST", "/groups", `{"title":"x"}`, 400, "illegal_argument")
	r.Fails("POST", "/groups", ``, 400, "illegal_argument")
	r.Fails("POST", "/groups", `{"path":{"a":1}}`, 400, "property_type_conversion")
	r.Fails("POST", "/groups", `{"path":"STAFF/"}`, 400, "duplicate_unique_property_exists")
	r.Fails("PUT", "/groups/staff", `{"path":"staff/managers"}`, 400, "duplicate_unique_property_exists")
	r.Fails("GET", "/groups/none", "", 404, "entity_not_found")
	r.Fails("GET", "/groups/none/at/all", "", 404, "entity_not_found")
	r.Fails("GET", "/groups/01a216c4-2a70-7ee0-9d03-c34eba4bcaa7", "", 404, "entity_not_found")
	r.Fails("GET", "/groups/none/users", "", 404, "entity_not_found")
	r.Fails("POST", "/groups/none", `{}`, 404, "service_resource_not_found")
	r.Fails("DELETE", "/groups/none", "", 404, "service_resource_not_found")
	r.Fails("GET", "/groups/users", "", 404, "entity_not_found")

	if a := r.OK("PUT", "/groups/staff/managers", `{"path":"/bosses/","title":null,"uuid":"x"}`); a.Entity()["path"] != "bosses" || a.Entity()["title"] != nil || apitest.UUIDOf(t, a) != id {
		t.Errorf("PUT: %s", a.Body)
	}
	if a := r.OK("PUT", "/groups/bosses", `{"path":null}`); a.Entity()["path"] != "bosses" {
		t.Errorf("path removed: %s", a.Body)
	}
	if a := r.OK("PUT", "/groups/new/deep/one", `{"title":"New"}`); a.Entity()["path"] != "new/deep/one" {
		t.Errorf("PUT of an unknown path: %s", a.Body)
	}
	r.Fails("PUT", "/groups/bad_one", `{}`, 400, "illegal_argument")
	r.OK("DELETE", "/groups/new/deep/one", "")
	r.Fails("DELETE", "/groups/new/deep/one", "", 404, "service_resource_not_found")

	// A group whose path contains a reserved word can be addressed only by UUID.
	odd := apitest.UUIDOf(t, r.OK("POST", "/groups", `{"path":"users"}`))
	r.Fails("GET", "/groups/users", "", 404, "entity_not_found")
	r.OK("GET", "/groups/"+odd, "")
	// The path /groups/staff/owns refers to the "owns" connections of the group "staff", unless a
	// group named "staff/owns" exists.
	r.OK("POST", "/items", `{"name":"desk"}`)
	r.OK("POST", "/groups/staff/owns/items/desk", "")
	if got := apitest.Names(r.OK("GET", "/groups/staff/owns", "")); got != "desk" {
		t.Errorf("owns: %s", got)
	}
	r.OK("POST", "/groups", `{"path":"staff/owns"}`)
	if got := apitest.Field(r.OK("GET", "/groups/staff/owns", ""), "path"); got != "staff/owns" {
		t.Errorf("group path = %s, want staff/owns", got)
	}
}

// TestGroupMembers adds and removes members through both the group's path and the user's path, and
// verifies that both refer to the same membership.
func TestGroupMembers(t *testing.T) {
	r := newSharedRest(t)
	g := apitest.UUIDOf(t, r.OK("POST", "/groups", `{"path":"a/b"}`))
	ana := apitest.UUIDOf(t, r.OK("POST", "/users", `{"username":"ana","email":"ana@example.test","age":30}`))
	r.OK("POST", "/users", `{"username":"bo","age":40}`)
	a := r.OK("POST", "/groups/a/b/users/ANA", "")
	path := "/groups/" + g + "/users"
	if a.Fields["path"] != path || a.Entity()["username"] != "ana" || !strings.Contains(a.Unversioned(), `"metadata":{"path":"`+path+`/`+ana+`","sets":{"rolenames":"`+path+`/`+ana+`/roles"`) {
		t.Errorf("join: %s", a.Body)
	}
	if a := r.OK("POST", "/user/bo/group/a/b", "{}"); a.Entity()["path"] != "a/b" {
		t.Errorf("join from the user: %s", a.Body)
	}
	r.OK("POST", path+"/ana@example.test", "") // Adding a user who is already a member must not reorder the member list.
	for _, p := range []string{path, "/groups/a/b/users", "/group/A/B/user", "/groups/a/b/users/all", "/groups;ql=path='a%2Fb'/users", "/groups/all/users"} {
		if got := apitest.Field(r.OK("GET", p, ""), "username"); got != "bo ana" {
			t.Errorf("GET %s: %s", p, got)
		}
	}
	if got := apitest.Field(r.Query(path, "age > 35"), "username"); got != "bo" {
		t.Errorf("query of members: %s", got)
	}
	if a := r.Query(path, "select username order by age"); apitest.Field(a, "username") != "ana bo" || strings.Contains(a.Body, `"age":30`) {
		t.Errorf("projection: %s", a.Body)
	}
	first := r.OK("GET", path+"?limit=1", "")
	if next := r.OK("GET", path+"?limit=1&cursor="+first.Cursor(), ""); apitest.Field(first, "username") != "bo" || apitest.Field(next, "username") != "ana" || next.Cursor() == "" {
		t.Errorf("pages: %s, %s", first.Body, next.Body)
	}
	for _, p := range []string{path + "/ana", path + "/" + ana, "/groups/a/b/users/ana@EXAMPLE.test"} {
		if got := apitest.Field(r.OK("GET", p, ""), "username"); got != "ana" {
			t.Errorf("GET %s: %s", p, got)
		}
	}
	if got := apitest.Field(r.OK("GET", "/users/ana/groups/a/b/users", ""), "username"); got != "bo ana" {
		t.Errorf("members of the user's group = %s, want bo ana", got)
	}
	if got := apitest.Field(r.OK("GET", "/users/ana/groups/"+g, ""), "path"); got != "a/b" {
		t.Errorf("user's group = %s, want a/b", got)
	}
	// Memberships are not listed as connections.
	for _, p := range []string{"/users/ana", "/groups/a/b"} {
		if body := r.OK("GET", p, "").Body; strings.Contains(body, `"connections"`) || strings.Contains(body, `"connecting"`) || strings.Contains(body, `\u0000`) {
			t.Errorf("%s: %s", p, body)
		}
	}
	for _, p := range []string{"/users/ana/connections", "/groups/a/b/connecting", "/users/ana/connecting", "/users/ana/connections/groups"} {
		if a := r.OK("GET", p, ""); len(a.Entities()) != 0 {
			t.Errorf("%s: %s", p, a.Body)
		}
	}
	r.Fails("DELETE", "/users/ana/connections?ql=", "", 405, "unsupported_service_operation")
	r.Fails("GET", "/users/ana/%00groups", "", 400, "illegal_argument")
	if a := r.OK("GET", path+"/indexes", ""); !strings.Contains(fmt.Sprint(a.Fields["data"]), "username") {
		t.Errorf("indexes: %s", a.Body)
	}

	if a := r.OK("DELETE", "/groups/a/b/users/bo", ""); a.Entity()["username"] != "bo" {
		t.Errorf("leave: %s", a.Body)
	}
	for _, request := range []string{"GET " + path + "/bo", "DELETE " + path + "/bo", "DELETE /users/bo/groups/a/b", "GET /users/bo/groups/a/b", "DELETE " + path + "/nobody", "POST " + path + "/nobody", "POST /users/bo/groups/none"} {
		method, p, _ := strings.Cut(request, " ")
		r.Fails(method, p, "", 404, "service_resource_not_found")
	}
	r.Fails("POST", "/groups/none/users/bo", "", 404, "service_resource_not_found")
	r.OK("GET", "/users/bo", "")
	r.Fails("DELETE", path, "", 405, "unsupported_service_operation")
	r.OK("POST", path+"/bo", "")
	if got := apitest.Field(r.OK("DELETE", path+"?ql=username='ana'", ""), "username"); got != "ana" {
		t.Errorf("leave by query: %s", got)
	}
	if got := apitest.Field(r.OK("GET", path, ""), "username"); got != "bo" {
		t.Errorf("members: %s", got)
	}

	// Posting a body to the member list creates a new user, which is validated like any other.
	if a := r.OK("POST", path, `{"username":"cy","password":"sunny-day-1","email":"cy@example.test"}`); a.Entity()["activated"] != true || strings.Contains(a.Body, "sunny") {
		t.Errorf("new member: %s", a.Body)
	}
	r.Login(r.App, "cy", "sunny-day-1")
	r.Fails("POST", path, `{"username":"CY"}`, 400, "duplicate_unique_property_exists")
	r.Fails("POST", path, `{"name":"x"}`, 400, "required_property_not_found")
	r.Fails("POST", path, "", 400, "required_property_not_found")
	r.Fails("POST", path, `[{"username":"dee"}]`, 400, "illegal_argument")
	if a := r.OK("PUT", path+"/cy", `{"city":"Lugo","password":"sunny-day-1"}`); a.Entity()["city"] != "Lugo" {
		t.Errorf("PUT of a member: %s", a.Body)
	}
	if got := apitest.Field(r.OK("PUT", path+"?ql=city='Lugo'", `{"city":"Vigo"}`), "city"); got != "Vigo" {
		t.Errorf("PUT of members: %s", got)
	}
	r.Fails("PUT", path+"?ql=city='Lugo'", `{"city":"Vigo"}`, 404, "service_resource_not_found")
	r.Fails("PUT", path+"?ql=", `{"email":"same@example.test"}`, 400, "illegal_argument")
	if got := apitest.Field(r.OK("GET", path, ""), "username"); got != "cy bo" {
		t.Errorf("members: %s", got)
	}
	// Deleting a group keeps its members, and deleting a user keeps the user's groups.
	r.OK("DELETE", "/users/cy", "")
	if got := apitest.Field(r.OK("GET", path, ""), "username"); got != "bo" {
		t.Errorf("members: %s", got)
	}
	r.OK("DELETE", "/groups/a/b", "")
	r.OK("GET", "/users/bo", "")
	if got := r.OK("GET", "/users/bo/groups", "").Entities(); len(got) != 0 {
		t.Errorf("user's groups after the group was deleted = %v, want none", got)
	}
}

// TestRenamedGroup verifies that a renamed group is no longer found by its old path, and that
// permissions for the old path no longer apply to it.
func TestRenamedGroup(t *testing.T) {
	guest, admin := newDefaultApp(t)
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"get,put:/groups/old/**"}`)
	for i, change := range []string{`{"path":"new"}`, `{"path":"new","name":"old"}`, `{"path":"new","name":"OLD","metadata":{}}`} {
		id := apitest.UUIDOf(t, admin.OK("POST", "/groups", `{"path":"old","name":"old"}`))
		admin.OK("POST", "/groups/old/users", fmt.Sprintf(`{"username":"ana%d"}`, i))
		guest.OK("GET", "/groups/old/users", "")
		if e := admin.OK("PUT", "/groups/old", change).Entity(); e["path"] != "new" || e["name"] != "new" {
			t.Errorf("%s: %v", change, e)
		}
		if a := guest.Request("GET", "/groups/old/users", ""); a.Status == 200 {
			t.Errorf("after %s, the old path resolves to %s", change, a.Body)
		}
		admin.Fails("GET", "/groups/old", "", 404, "entity_not_found")
		if e := admin.OK("GET", "/groups/new", "").Entity(); e["uuid"] != id {
			t.Errorf("after %s, the new path resolves to %v", change, e)
		}
		admin.OK("DELETE", "/groups/"+id, "")
	}
	admin.OK("POST", "/groups", `{"path":"old","name":"The Old"}`)
	if e := admin.OK("PUT", "/groups/old", `{"path":"new"}`).Entity(); e["name"] != "The Old" {
		t.Errorf("changing the path overwrote the group's explicit name: %v", e)
	}
}

// TestDeviceBelongsToOneUser verifies that a device belongs only to the user it was most recently
// connected to.
func TestDeviceBelongsToOneUser(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/users", `[{"username":"ana"},{"username":"bo"}]`)
	mine := apitest.UUIDOf(t, r.OK("POST", "/users/ana/devices", `{"name":"phone"}`))
	theirs := apitest.UUIDOf(t, r.OK("POST", "/users/bo/devices", `{"name":"tablet"}`))
	r.OK("GET", "/users/ana/devices/"+mine, "")
	r.OK("GET", "/users/ana/devices/phone", "")
	r.Fails("GET", "/users/ana/devices/"+theirs, "", 404, "service_resource_not_found")
	r.Fails("GET", "/users/ana/devices/tablet", "", 404, "service_resource_not_found")
	r.Fails("DELETE", "/users/ana/devices/tablet", "", 404, "service_resource_not_found")
	r.OK("GET", "/devices/"+theirs, "")
	if got := apitest.Names(r.OK("GET", "/users/ana/devices", "")); got != "phone" {
		t.Errorf("devices %s", got)
	}
	if got := apitest.Field(r.OK("GET", "/devices/phone/users", ""), "username"); got != "ana" {
		t.Errorf("users of a device: %s", got)
	}
	if a := r.OK("PUT", "/users/ana/devices/watch", `{"badge":2}`); a.Entity()["name"] != "watch" || apitest.Number(a.Entity()["badge"]) != 2 {
		t.Errorf("PUT: %s", a.Body)
	}
	if a := r.OK("PUT", "/users/ana/devices/01a216c4-2a70-7ee0-9d03-c34eba4bcaa7", `{"name":"car"}`); a.Entity()["uuid"] != "01a216c4-2a70-7ee0-9d03-c34eba4bcaa7" {
		t.Errorf("PUT by UUID: %s", a.Body)
	}
	if got := apitest.Names(r.OK("GET", "/users/ana/devices", "")); got != "car watch phone" {
		t.Errorf("devices %s", got)
	}
	r.OK("DELETE", "/users/ana/devices/phone", "")
	r.OK("GET", "/devices/phone", "")
	if got := apitest.Names(r.OK("DELETE", "/users/ana/devices?limit=5", "")); got != "car watch" {
		t.Errorf("unlinked %s", got)
	}
}
