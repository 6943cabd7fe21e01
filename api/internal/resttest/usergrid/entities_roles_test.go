package usergrid_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// dataOf returns the "data" field of a response as JSON.
func dataOf(a apitest.Response) string {
	text, err := json.Marshal(a.Fields["data"])
	if err != nil {
		return err.Error()
	}
	return string(text)
}

func (r *rest) wantData(method, path, body, want string) apitest.Response {
	r.Helper()
	a := r.OK(method, path, body)
	if got := dataOf(a); got != want {
		r.Errorf("%s %s %s: %s, want %s", method, path, body, got, want)
	}
	if _, ok := a.Fields["path"]; ok || a.Fields["uri"] != r.URL+r.App || fmt.Sprint(a.Fields["entities"]) != "[]" {
		r.Errorf("%s %s: %s", method, path, a.Body)
	}
	return a
}

func TestRoles(t *testing.T) {
	r := newSharedRest(t)
	a := r.OK("POST", "/roles", `{"name":"Reviewer","title":"Reviewer of books","inactivity":0,"group":"x","color":"red"}`)
	id := apitest.UUIDOf(t, a)
	want := fmt.Sprintf(`"metadata":{"path":"/roles/%[1]s","sets":{"permissions":"/roles/%[1]s/permissions"},"collections":{"groups":"/roles/%[1]s/groups","users":"/roles/%[1]s/users"}}`, id)
	if !strings.Contains(a.Unversioned(), want) {
		t.Errorf("%s, want %s", a.Body, want)
	}
	r.WantProps(a.Entity(), `{"color":"red","inactivity":0,"name":"Reviewer","roleName":"reviewer","title":"Reviewer of books"}`)
	for i, spelling := range []string{"roleName", "rolename", "role name", "ROLENAME"} {
		a := r.OK("POST", "/role", fmt.Sprintf(`{"%s":" R%d "}`, spelling, i))
		r.WantProps(a.Entity(), fmt.Sprintf(`{"inactivity":0,"name":"R%d","roleName":"r%d","title":"R%d"}`, i, i, i))
	}
	r.Fails("POST", "/roles", `{"title":"x"}`, 400, "required_property_not_found")
	r.Fails("POST", "/roles", ``, 400, "required_property_not_found")
	r.Fails("POST", "/roles", `{"name":"REVIEWER"}`, 400, "duplicate_unique_property_exists")
	r.Fails("POST", "/roles", `{"name":"x","inactivity":-1}`, 400, "illegal_argument")
	r.Fails("POST", "/roles", `{"name":"x","inactivity":"soon"}`, 400, "property_type_conversion")
	r.Fails("PUT", "/roles/reviewer", `{"inactivity":-1}`, 400, "illegal_argument")
	if got := apitest.Names(r.OK("GET", "/roles?limit=20", "")); got != "R3 R2 R1 R0 Reviewer admin default guest" {
		t.Errorf("roles: %s", got)
	}
	if got := apitest.Names(r.Query("/roles", "order by name")); !strings.HasPrefix(got, "admin default guest R0") {
		t.Errorf("roles by name: %s", got)
	}
	r.WantProps(r.OK("GET", "/roles/Default", "").Entity(), `{"inactivity":0,"name":"default","roleName":"default","title":"Default"}`)
	r.OK("GET", "/roles/"+id, "")
	r.Fails("GET", "/roles/none", "", 404, "service_resource_not_found")
	r.Fails("GET", "/roles/01a216c4-2a70-7ee0-9d03-c34eba4bcaa7", "", 404, "entity_not_found")
	r.Fails("DELETE", "/roles/none", "", 404, "service_resource_not_found")
	// A role's name and owning group cannot be changed.
	a = r.OK("PUT", "/roles/reviewer", `{"name":"other","roleName":"x","role name":"y","group":"z","title":"T","inactivity":5000}`)
	r.WantProps(a.Entity(), `{"color":"red","inactivity":5000,"name":"Reviewer","roleName":"reviewer","title":"T"}`)
	a = r.OK("PUT", "/roles/reviewer", `{"title":null,"inactivity":""}`)
	r.WantProps(a.Entity(), `{"color":"red","inactivity":5000,"name":"Reviewer","roleName":"reviewer","title":"T"}`)
	if got := apitest.Field(r.OK("PUT", "/roles?ql=name='R*'", `{"name":"same","title":"Many"}`), "name"); got != "R3 R2 R1 R0 Reviewer" {
		t.Errorf("PUT by query: %s", got)
	}
	r.WantProps(r.OK("PUT", "/roles/newone", `{"name":"other"}`).Entity(), `{"inactivity":0,"name":"newone","roleName":"newone","title":"newone"}`)
	r.wantData("GET", "/rolenames", "", `{"R0":{"inactivity":0,"name":"R0","title":"Many"},"R1":{"inactivity":0,"name":"R1","title":"Many"},"R2":{"inactivity":0,"name":"R2","title":"Many"},`+
		`"R3":{"inactivity":0,"name":"R3","title":"Many"},"Reviewer":{"inactivity":5000,"name":"Reviewer","title":"Many"},"admin":{"inactivity":0,"name":"admin","title":"Administrator"},`+
		`"default":{"inactivity":0,"name":"default","title":"Default"},"guest":{"inactivity":0,"name":"guest","title":"Guest"},"newone":{"inactivity":0,"name":"newone","title":"newone"}}`)
	r.Fails("POST", "/rolenames", `{"name":"x"}`, 405, "unsupported_service_operation")
}

// TestPermissionSets tests the permission sets of users, groups and roles through every form of
// their paths.
func TestPermissionSets(t *testing.T) {
	r := newRest(t)
	r.OK("POST", "/users", `{"username":"ana"}`)
	r.OK("POST", "/groups", `{"path":"a/b"}`)
	r.OK("POST", "/roles", `{"name":"reviewer"}`)
	for _, owner := range []string{"/users/ana", "/groups/a/b", "/roles/reviewer", "/role/REVIEWER"} {
		path := owner + "/permissions"
		r.wantData("GET", path, "", `[]`)
		r.wantData("POST", path, `{"permission":"GET,Put:/Reviews/**"}`, `["get,put:/reviews/**"]`)
		r.wantData("PUT", path, `{"permission":["get:/a","get:/a"]}`, `["get,put:/reviews/**","get:/a"]`)
		r.wantData("POST", path, `{"permissions":["get:/b"]}`, `["get,put:/reviews/**","get:/a","get:/b"]`)
		r.wantData("POST", path, `{"data":["get:/c"]}`, `["get,put:/reviews/**","get:/a","get:/b","get:/c"]`)
		r.wantData("POST", path+"?permission=get:/d&permission=get:/e", "", `["get,put:/reviews/**","get:/a","get:/b","get:/c","get:/d","get:/e"]`)
		deleted := r.wantData("DELETE", path+"?permission="+url.QueryEscape("get,put:/reviews/**")+"&permission=get:/a", "", `["get:/b","get:/c","get:/d","get:/e"]`)
		if got := fmt.Sprint(deleted.Fields["params"]); got != "map[permission:[get,put:/reviews/** get:/a]]" {
			t.Errorf("params %s", got)
		}
		deleted = r.wantData("DELETE", path+"?a=1", `{"data":["GET:/b","get:/c"]}`, `["get:/d","get:/e"]`)
		if got := fmt.Sprint(deleted.Fields["params"]); got != "map[a:[1] permission:[GET:/b get:/c]]" {
			t.Errorf("params of a body: %s", got)
		}
		r.wantData("DELETE", path, `{"permission":"get:/d"}`, `["get:/e"]`)
		r.wantData("DELETE", path+"?permission=get:/e", "", `[]`)
		for _, body := range []string{"", "{}", `{"permission":""}`, `{"permission":"fly:/x"}`, `{"permission":7}`, `{"permission":["get:/x",7]}`, `{"permission":["` + strings.Repeat("x", 1025) + `"]}`} {
			r.Fails("POST", path, body, 400, "illegal_argument")
		}
		r.Fails("DELETE", path, "", 400, "illegal_argument")
		r.Fails("POST", path, `["get:/x"]`, 400, "json_mapping")
		r.Fails("POST", path, `{"permission"`, 400, "json_parse")
		r.Fails("GET", path+"/x", "", 404, "service_resource_not_found")
		many := strings.Repeat(`"get:/x",`, 1000)
		r.Fails("POST", path, `{"permission":[`+many+`"get:/y"]}`, 400, "illegal_argument")
	}
	r.Fails("GET", "/roles/none/permissions", "", 404, "service_resource_not_found")
	r.Fails("POST", "/roles/none/permissions", `{"permission":"get:/x"}`, 404, "service_resource_not_found")
	r.Fails("GET", "/users/none/permissions", "", 404, "service_resource_not_found")
	r.Fails("GET", "/groups/none/permissions", "", 404, "entity_not_found")
	// Remove and restore the sandbox's default permission, as the Usergrid portal does.
	open := url.QueryEscape("get,post,put,delete:/**")
	admin := r.as(r.Admin)
	admin.wantData("GET", "/roles/guest/permissions", "", `["get,post,put,delete:/**","post:/devices","post:/users","put:/devices/*"]`)
	admin.wantData("DELETE", "/roles/guest/permissions?permission="+open, "", `["post:/devices","post:/users","put:/devices/*"]`)
	r.Fails("GET", "/items", "", 401, "unauthorized")
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"get,post,put,delete:/**"}`)
	r.OK("GET", "/items", "")
	form := strings.NewReader("permission=get:/form")
	if status, _, text := r.Exchange("POST", r.App+"/roles/reviewer/permissions", "permission=get:/form", "Content-Type", "application/x-www-form-urlencoded"); status != 200 || !strings.Contains(text, `"data":["get:/form"]`) {
		t.Errorf("form-encoded request: %d %s, form length %d", status, text, form.Len())
	}
}

// TestEquivalentPermissionsAreEqual verifies that permissions that differ only in order, case or
// formatting are treated as the same permission.
func TestEquivalentPermissionsAreEqual(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/roles", `{"name":"reviewer"}`)
	const path = "/roles/reviewer/permissions"
	r.wantData("POST", path, `{"permission":["get,post,put,delete:/**","post,get:/Cat/*,/dogs"]}`, `["get,post,put,delete:/**","post,get:/cat/*,/dogs"]`)
	r.wantData("POST", path, `{"permission":["get,put,post,delete:/**","*:/**","get,post:/dogs,/cats/*"]}`, `["get,post,put,delete:/**","post,get:/cat/*,/dogs"]`)
	a := r.Fails("DELETE", path+"?permission=*:/**&permission=get:/none", "", 404, "service_resource_not_found")
	if text := fmt.Sprint(a.Fields["error_description"]); !strings.Contains(text, "get:/none") || !strings.Contains(text, "post,get:/cat/*,/dogs") {
		t.Errorf("error does not list the missing and the granted permissions: %s", text)
	}
	r.wantData("GET", path, "", `["get,post,put,delete:/**","post,get:/cat/*,/dogs"]`)
	r.wantData("DELETE", path+"?permission="+url.QueryEscape("get,put,post,delete:/**"), "", `["post,get:/cat/*,/dogs"]`)
	r.Fails("DELETE", path+"?permission="+url.QueryEscape("get,put,post,delete:/**"), "", 404, "service_resource_not_found")
	remove := path + "?permission=" + url.QueryEscape("get,post:dog,/cats/*/")
	for i := range 2 { // The second iteration is a retry and must receive the same response.
		if status, _, text := r.Exchange("DELETE", r.App+remove, "", "Idempotency-Key", "take-away"); status != 200 || !strings.Contains(text, `"data":[]`) {
			t.Errorf("attempt %d: %d %s", i+1, status, text)
		}
	}
	r.Fails("DELETE", remove, "", 404, "service_resource_not_found")
}

// TestRoleAssignment assigns roles to users and groups in every supported way.
func TestRoleAssignment(t *testing.T) {
	r := newRest(t)
	ana := apitest.UUIDOf(t, r.OK("POST", "/users", `{"username":"ana"}`))
	group := apitest.UUIDOf(t, r.OK("POST", "/groups", `{"path":"staff/x"}`))
	role := apitest.UUIDOf(t, r.OK("POST", "/roles", `{"name":"Reviewer","title":"R"}`))
	for _, way := range []struct{ add, body, gets, remove string }{
		{"POST /users/ana/roles/reviewer", "", "roleName", "DELETE /roles/reviewer/users/ana"},
		{"POST /roles/reviewer/users/ana", "", "username", "DELETE /users/ana/roles/" + role},
		{"POST /role/" + role + "/user/" + ana, "", "username", "DELETE /user/ana/role/Reviewer"},
		{"POST /groups/staff/x/roles/reviewer", "", "roleName", "DELETE /roles/reviewer/groups/staff/x"},
		{"POST /roles/reviewer/groups/staff/x", "", "path", "DELETE /groups/" + group + "/roles/reviewer"},
	} {
		owner, other := "/users/ana", "/roles/reviewer/users"
		if strings.Contains(way.add, "group") {
			owner, other = "/groups/staff/x", "/roles/reviewer/groups"
		}
		for range 2 { // Send the request twice to check that it is idempotent.
			method, path, _ := strings.Cut(way.add, " ")
			if a := r.OK(method, path, way.body); len(a.Entities()) != 1 || a.Entity()[way.gets] == nil {
				t.Errorf("%s: %s", way.add, a.Body)
			}
		}
		if got := apitest.Field(r.OK("GET", owner+"/roles", ""), "roleName"); got != "reviewer" {
			t.Errorf("after %s: %s", way.add, got)
		}
		r.OK("GET", owner+"/roles/reviewer", "")
		if n := len(r.OK("GET", other, "").Entities()); n != 1 {
			t.Errorf("after %s: %d at %s", way.add, n, other)
		}
		r.wantData("GET", owner+"/rolenames", "", `{"Reviewer":{"inactivity":0,"name":"Reviewer","title":"R"}}`)
		method, path, _ := strings.Cut(way.remove, " ")
		r.OK(method, path, "")
		r.Fails(method, path, "", 404, "service_resource_not_found")
		r.Fails("GET", owner+"/roles/reviewer", "", 404, "service_resource_not_found")
	}
	for _, owner := range []string{"/users/ana", "/groups/staff/x"} {
		for _, method := range []string{"PUT", "POST"} {
			r.wantData(method, owner+"/rolenames", `{"name":"REVIEWER"}`, `{"Reviewer":{"inactivity":0,"name":"Reviewer","title":"R"}}`)
			r.wantData("DELETE", owner+"/rolenames/reviewer", "", `{}`)
		}
		r.wantData("PUT", owner+"/rolenames", `{"name":"`+role+`"}`, `{"Reviewer":{"inactivity":0,"name":"Reviewer","title":"R"}}`)
		r.wantData("DELETE", owner+"/rolenames/"+role, "", `{}`)
		r.Fails("DELETE", owner+"/rolenames/reviewer", "", 404, "service_resource_not_found")
		r.Fails("PUT", owner+"/rolenames", `{"name":"none"}`, 404, "service_resource_not_found")
		r.Fails("PUT", owner+"/rolenames", `{}`, 400, "illegal_argument")
		r.Fails("DELETE", owner+"/rolenames", "", 405, "unsupported_service_operation")
		r.Fails("GET", owner+"/rolenames/reviewer", "", 405, "unsupported_service_operation")
	}
	// The Usergrid portal requests /roles/users/{role} instead of /roles/{role}/users.
	r.OK("POST", "/users/ana/roles/reviewer", "")
	if a := r.OK("GET", "/roles/users/reviewer", ""); apitest.Field(a, "username") != "ana" || a.Fields["path"] != "/roles/"+role+"/users" {
		t.Errorf("/roles/users/reviewer: %s", a.Body)
	}
	r.OK("POST", "/roles", `{"name":"users"}`)
	// Once a role named "users" exists, /roles/users/reviewer refers to that role's "reviewer"
	// connections.
	if a := r.OK("GET", "/roles/users/reviewer", ""); len(a.Entities()) != 0 {
		t.Errorf("/roles/users/reviewer when a role is named users: got %s, want no entities", a.Body)
	}
	if got := apitest.Field(r.OK("POST", "/users/ana/roles", `{"name":"fresh"}`), "name"); got != "fresh" {
		t.Errorf("a new role of a user: %s", got)
	}
	if got := apitest.Names(r.OK("GET", "/users/ana/roles", "")); got != "fresh Reviewer" {
		t.Errorf("roles of ana: %s", got)
	}
	// A deleted role is removed from its users.
	r.OK("DELETE", "/roles/reviewer", "")
	if got := apitest.Names(r.OK("GET", "/users/ana/roles", "")); got != "fresh" {
		t.Errorf("roles of ana: %s", got)
	}
}

// TestGroupScopedRoles tests roles that belong to a single group.
func TestGroupScopedRoles(t *testing.T) {
	r := newSharedRest(t)
	g := apitest.UUIDOf(t, r.OK("POST", "/groups", `{"path":"staff"}`))
	r.OK("POST", "/groups", `{"path":"others"}`)
	a := r.OK("POST", "/groups/staff/roles", `{"name":"Lead","group":"`+"01a216c4-2a70-7ee0-9d03-c34eba4bcaa7"+`"}`)
	r.WantProps(a.Entity(), `{"group":"`+g+`","inactivity":0,"name":"`+g+`:Lead","roleName":"lead","title":"Lead"}`)
	id := apitest.UUIDOf(t, a)
	r.Fails("POST", "/groups/staff/roles", `{"name":"lead"}`, 400, "duplicate_unique_property_exists")
	r.OK("POST", "/groups/others/roles", `{"name":"Lead","title":"L","inactivity":7}`)
	r.OK("POST", "/roles", `{"name":"lead"}`)
	if got := apitest.Names(r.OK("GET", "/roles", "")); got != "lead admin default guest" {
		t.Errorf("roles: %s", got)
	}
	if got := apitest.Names(r.Query("/roles", "roleName = 'lead'")); got != "lead" {
		t.Errorf("query of roles: %s", got)
	}
	if body := r.OK("GET", "/rolenames", "").Body; strings.Contains(body, g) {
		t.Errorf("rolenames: %s", body)
	}
	for _, path := range []string{"/roles/" + id, "/roles/" + g + ":lead", "/groups/staff/roles/lead", "/groups/staff/roles/" + id, "/groups/staff/roles/" + g + ":LEAD"} {
		if got := apitest.UUIDOf(t, r.OK("GET", path, "")); got != id {
			t.Errorf("%s: %s", path, got)
		}
	}
	r.wantData("GET", "/groups/staff/rolenames", "", `{"`+g+`:Lead":{"inactivity":0,"name":"`+g+`:Lead","title":"Lead"}}`)
	r.OK("DELETE", "/groups/staff/roles/lead", "")
	r.OK("GET", "/roles/"+id, "")
	r.OK("POST", "/groups/staff/roles/lead", "")
	if got := apitest.Names(r.OK("GET", "/groups/staff/roles", "")); got != "lead" {
		t.Errorf("attached %s", got)
	}
	r.OK("POST", "/groups/staff/roles/"+id, "")
	r.OK("DELETE", "/groups/staff/roles/"+id, "")
	// Deleting a group deletes the roles that belong to it, even those that are not currently
	// assigned to it.
	for i := range 5 {
		r.OK("POST", "/groups/staff/roles", fmt.Sprintf(`{"name":"r%d"}`, i))
	}
	r.OK("DELETE", "/groups/staff", "")
	r.Fails("GET", "/roles/"+id, "", 404, "entity_not_found")
	r.Fails("GET", "/roles/"+g+":r3", "", 404, "service_resource_not_found")
	if got := apitest.Field(r.Query("/roles", "direct lead"), "name"); got != "lead" {
		t.Errorf("application role after the group was deleted = %s, want lead", got)
	}
	if got := apitest.Field(r.OK("GET", "/groups/others/roles", ""), "roleName"); got != "lead" {
		t.Errorf("roles of another group = %s, want lead", got)
	}
	if got := apitest.Field(r.OK("DELETE", "/groups?ql=", ""), "path"); got != "others" {
		t.Errorf("deleted %s", got)
	}
	if n := len(r.Query("/roles", "direct "+g+":r0").Entities()); n != 0 {
		t.Errorf("%d roles left", n)
	}
}

func TestResetRoles(t *testing.T) {
	guest, admin := newDefaultApp(t)
	admin.OK("DELETE", "/roles/guest", "")
	admin.OK("POST", "/roles/default/permissions", `{"permission":"get:/extra"}`)
	admin.OK("DELETE", "/roles/default/permissions?permission="+url.QueryEscape("get,put,post,delete:/**"), "")
	guest.Fails("POST", "/users", `{"username":"ana"}`, 401, "unauthorized")
	guest.Fails("POST", "/resetroles", "", 401, "unauthorized")
	admin.Fails("GET", "/resetroles", "", 405, "unsupported_service_operation")
	admin.wantData("POST", "/resetroles", "", `{"admin":"Administrator","default":"Default","guest":"Guest"}`)
	guest.OK("POST", "/users", `{"username":"ana"}`)
	admin.wantData("GET", "/roles/default/permissions", "", `["get,put,post,delete:/**","get:/extra"]`)
	admin.wantData("GET", "/roles/guest/permissions", "", `["post:/devices","post:/users","put:/devices/*"]`)
}
