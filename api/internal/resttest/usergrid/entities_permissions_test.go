package usergrid_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// restrictedApp is an application whose users have no permissions, except that ana has the role
// "tested".
type restrictedApp struct {
	*testing.T
	guest, admin, ana, bo *rest
	anaID, boID           string
}

func newRestrictedApp(t *testing.T) *restrictedApp {
	s := &restrictedApp{T: t}
	s.guest, s.admin = newDefaultApp(t)
	s.anaID = apitest.UUIDOf(t, s.admin.OK("POST", "/users", `{"username":"ana","email":"ana@example.test","password":"sunny-day-1"}`))
	s.boID = apitest.UUIDOf(t, s.admin.OK("POST", "/users", `{"username":"bo","email":"bo@example.test","password":"sunny-day-1"}`))
	s.admin.OK("DELETE", "/roles/default", "")
	s.admin.OK("POST", "/users/ana/roles", `{"name":"tested"}`)
	s.ana = s.guest.as(s.guest.Login("/acme/shop", "ana", "sunny-day-1"))
	s.bo = s.guest.as(s.guest.Login("/acme/shop", "bo", "sunny-day-1"))
	return s
}

// grant replaces the permissions of the role "tested".
func (s *restrictedApp) grant(permissions ...string) {
	s.Helper()
	for _, held := range s.admin.OK("GET", "/roles/tested/permissions", "").Fields["data"].([]any) {
		s.admin.OK("DELETE", "/roles/tested/permissions?permission="+url.QueryEscape(fmt.Sprint(held)), "")
	}
	for _, permission := range permissions {
		s.admin.OK("POST", "/roles/tested/permissions", `{"permission":"`+permission+`"}`)
	}
}

// may sends each request, such as "GET /users", as the user ana, and fails the test if any of them
// is rejected as unauthorized.
func (s *restrictedApp) may(requests ...string)    { s.Helper(); s.checkAccess(true, requests) }
func (s *restrictedApp) mayNot(requests ...string) { s.Helper(); s.checkAccess(false, requests) }

func (s *restrictedApp) checkAccess(want bool, requests []string) {
	s.Helper()
	for _, request := range requests {
		method, path, _ := strings.Cut(request, " ")
		body := ""
		if method == "POST" || method == "PUT" {
			body = `{"x":1}`
		}
		a := s.ana.Request(method, path, body)
		if rejected := a.Status == 401 && a.Code() == "unauthorized"; rejected == want {
			s.Errorf("%s: %d %.200s, want allowed %v", request, a.Status, a.Body, want)
		}
	}
}

// TestPermissionPatternsOverREST grants each pattern to a user, and then requests one path that
// matches the pattern and one path that does not.
func TestPermissionPatternsOverREST(t *testing.T) {
	s := newRestrictedApp(t)
	u := s.anaID
	for _, c := range []struct{ pattern, yes, no string }{
		{"/users", "GET /users,GET /USERS/,GET /user,GET /users?ql=username='bo'", "GET /users/lee,GET /users/bo,DELETE /users/bo"},
		{"/users/*", "GET /users/lee,GET /users,POST /users", "GET /users/bo/likes,GET /userset,PUT /users?ql=,DELETE /users?ql=,PUT /users/all"},
		{"get,post:/users/**", "GET /users,GET /users/bo,GET /users/bo/likes/books", "GET /usersx,PUT /users/bo"},
		{"/*", "GET /books,GET /", "GET /books/dune,PUT /?a=b"},
		{"get:/**", "GET /,GET /a/b/c,GET /users/bo/roles", "POST /a"},
		{"get:**/likes", "GET /likes,GET /users/likes,GET /users/bo/likes", "GET /likes/x"},
		{"/books/*/review/*", "GET /books/1/review/9,GET /books/1/review,POST /books/1/review/9", "GET /books/1,GET /books/1/review/9/x"},
		{"/users/${user}/**", "GET /users/ana/feed,GET /users/" + u + "/feed,GET /users/me/feed,GET /users/ana@example.test/feed,GET /user/ANA/likes", "GET /users/bo,GET /users/bo/feed,GET /users/" + s.boID + ",GET /users"},
		{"/users/me/**", "GET /users/ana/feed,GET /users/" + u + "/feed,GET /users/me/feed,PUT /users/me", "GET /users/bo/feed,PUT /users/bo"},
		{"post:/users/*/following/users/${user}", "POST /users/bo/following/users/ana,POST /users/bo/following/users/me,POST /users/bo/following/user/" + u, "POST /users/bo/following/users/bo,GET /users/bo/following/users/ana"},
		{"/b?oks/*er", "GET /books/beer,GET /baoks/er", "GET /bks/beer,GET /books/beers"},
		{"get:/item/hammer", "GET /items/hammer,GET /ITEM/Hammer", "GET /items/hammers"},
		{"books", "GET /books,POST /books", "GET /films"},
	} {
		s.grant(c.pattern)
		s.may(strings.Split(c.yes, ",")...)
		s.mayNot(strings.Split(c.no, ",")...)
	}
}

// TestPermissionsCoverAllEntityNames verifies that a permission applies to an entity under each of
// its names, at any position in a path.
func TestPermissionsCoverAllEntityNames(t *testing.T) {
	s := newRestrictedApp(t)
	group := apitest.UUIDOf(t, s.admin.OK("POST", "/groups", `{"path":"staff/x"}`))
	role := apitest.UUIDOf(t, s.admin.OK("POST", "/roles", `{"name":"Reviewer"}`))
	item := apitest.UUIDOf(t, s.admin.OK("POST", "/items", `{"name":"desk"}`))
	s.admin.OK("POST", "/groups/staff/x/users/bo", "")
	s.admin.OK("POST", "/users/bo/likes/items/desk", "")
	s.admin.OK("POST", "/items", `{"name":"other"}`)
	bos := []string{"bo", "BO", "bo@example.test", s.boID}
	groups := []string{"staff/x", "STAFF/X", group}
	for _, g := range groups {
		for _, b := range bos {
			s.grant("get,post,delete:/groups/"+g+"/users/"+b, "post:/users/"+b+"/groups/"+g)
			for _, g := range groups {
				for _, b := range bos[:1+len(bos)/2] {
					s.may("GET /groups/"+g+"/users/"+b, "POST /group/"+g+"/user/"+b)
				}
			}
			s.mayNot("GET /groups/"+group+"/users/ana", "GET /groups/"+group+"/users", "GET /groups/none/users/bo", "PUT /groups/"+group+"/users/bo", "GET /users/bo/groups/"+group)
		}
	}
	s.grant("get:/users/bo/likes/items/desk")
	s.may("GET /users/"+s.boID+"/likes/items/"+item, "GET /user/bo@example.test/likes/item/DESK", "GET /users/bo/likes/item/desk")
	s.mayNot("GET /users/bo/likes/items/other", "GET /users/bo/likes/"+item+"/likes", "GET /users/bo/likes")
	s.grant("get:/users/bo/likes/" + item + "/connecting/likes")
	s.may("GET /users/"+s.boID+"/likes/"+item+"/connecting/likes", "GET /users/bo/likes/"+item+"/connecting/likes")
	s.grant("get,post:/roles/" + role + "/permissions")
	s.may("GET /roles/reviewer/permissions", "GET /role/REVIEWER/permissions", "POST /roles/"+role+"/permissions")
	s.mayNot("GET /roles/tested/permissions", "DELETE /roles/reviewer/permissions?permission=x")
	s.grant("post:/users/me/devices", "get:/roles/reviewer/users")
	s.may("POST /users/ana/devices", "POST /users/"+s.anaID+"/device", "POST /users/me/devices", "GET /roles/users/reviewer")
	s.mayNot("POST /users/bo/devices", "GET /roles/users/tested")
	s.grant("post:/users/bo/deactivate")
	s.may("POST /users/" + s.boID + "/deactivate")
	s.mayNot("POST /users/ana/deactivate")
}

// TestUserCannotTakeAnotherUsersName verifies that a user cannot set any unique property to a value
// that identifies another user.
func TestUserCannotTakeAnotherUsersName(t *testing.T) {
	s := newRestrictedApp(t)
	s.grant("get,put:/users/${user}", "get:/users/me/**", "get:/notes/${user}")
	s.may("GET /users/ana", "GET /users/me", "GET /users/ana@example.test")
	for _, body := range []string{`{"username":"bo@example.test"}`, `{"username":"Bo"}`, `{"email":"bo@example.test"}`} {
		s.ana.Fails("PUT", "/users/me", body, 400, "duplicate_unique_property_exists")
	}
	// A user's request would be rejected because "BO" is not a valid email address. Send it as the
	// administrator, so that it reaches the uniqueness check.
	s.admin.Fails("PUT", "/users/ana", `{"email":"BO"}`, 400, "duplicate_unique_property_exists")
	s.guest.Fails("POST", "/users", `{"username":"bo@example.test","password":"sunny-day-1"}`, 400, "duplicate_unique_property_exists")
	s.mayNot("GET /users/bo", "PUT /users/bo@example.test", "GET /users/bo@example.test/roles", "GET /notes/bo")
	s.ana.OK("PUT", "/users/me", `{"username":"ana@example.test"}`)
	s.may("GET /users/ana@example.test", "GET /users/ana@example.test?force=name", "GET /users/"+s.anaID, "GET /notes/"+s.anaID)
	// In a permission, ${user} matches the user's email address only in paths under /users.
	// Elsewhere it does not, because the address may previously have belonged to someone else.
	s.mayNot("GET /notes/ana@example.test")
}

// TestUsersCannotEscalatePrivileges tries each known way for users to gain permissions that they do
// not hold.
func TestUsersCannotEscalatePrivileges(t *testing.T) {
	s := newRestrictedApp(t)
	s.admin.OK("POST", "/groups", `{"path":"bosses"}`)
	s.admin.OK("POST", "/roles/admin/permissions", `{"permission":"get,put,post,delete:/**"}`)
	s.admin.OK("POST", "/groups/bosses/roles/admin", "")
	escalations := []string{
		"POST /users/me/roles/admin", "POST /users/ana/roles/admin", "POST /user/ana/role/admin", "POST /roles/admin/users/me", "POST /roles/admin/users/ana", "PUT /users/me/rolenames",
		"POST /users/me/rolenames", "POST /roles/admin/users", "POST /users/me/groups/bosses", "POST /groups/bosses/users/me", "PUT /groups/bosses/users/ana", "PUT /users/me/groups/bosses",
		"POST /roles/tested/permissions", "PUT /roles/tested/permissions", "POST /users/me/permissions", "PUT /users/ana/permissions", "POST /groups/bosses/permissions", "POST /roles/guest/permissions",
		"PUT /roles/tested", "DELETE /roles/admin", "POST /resetroles", "GET /users/ana/credentials", "PUT /users/ana/credentials",
	}
	s.grant()
	s.mayNot(escalations...)
	// Grant seemingly harmless permissions: liking, following, reading everything and updating
	// one's own user.
	s.grant("get:/**", "put:/users/me", "post,put,delete:/users/me/likes/**", "post:/users/*/following/users/${user}", "post:/users/me/devices/**")
	s.mayNot(escalations[:len(escalations)-3]...)
	s.ana.OK("POST", "/users/me/likes/users/me", "")
	s.ana.OK("POST", "/users/me/likes/roles/tested", "")
	s.ana.OK("POST", "/users/me/likes/groups/bosses", "")
	s.mayNot(
		"POST /users/me/likes/users/me/roles/admin", "POST /users/me/likes/users/ana/permissions", "PUT /users/me/likes/users/ana/rolenames", "POST /users/me/likes/"+s.anaID+"/roles/admin",
		"POST /users/me/likes/roles/tested/permissions", "POST /users/me/likes/roles/tested/users/bo", "POST /users/me/likes/groups/bosses/users/me", "DELETE /users/me/likes/groups/bosses/roles/admin",
		"POST /users/me/likes/groups/bosses/users", "DELETE /users/me/likes/groups/bosses/users?ql=", "PUT /users/me/likes/groups/bosses/users?ql=",
		"PUT /users/me/likes/roles/admin", "PUT /users/me/likes/users/bo", "PUT /users/me/likes/"+s.boID, "PUT /users/me/likes/groups?ql=",
	)
	s.may("GET /users/me/likes/users/ana/permissions", "GET /users/me/likes/groups/bosses/roles", "GET /users/me/likes/roles/tested/users")
	if a := s.ana.OK("PUT", "/users/me/likes/users/me", `{"city":"Lugo"}`); a.Entity()["city"] != "Lugo" {
		t.Errorf("%s", a.Body)
	}
	// A request body cannot change a user's permissions or account status.
	s.ana.OK("PUT", "/users/me", `{"activated":false,"confirmed":true,"disabled":true,"deactivated":1,"uuid":"x","roles":["admin"],"rolenames":{"admin":{}},"permissions":["/**"],"metadata":{"sets":{}},"oldpassword":"evil-evil-1","newpassword":"evil-evil-2"}`)
	if a := s.admin.OK("GET", "/users/ana", ""); a.Entity()["activated"] != true || a.Entity()["disabled"] != nil || a.Entity()["confirmed"] != nil || a.Entity()["deactivated"] != nil || strings.Contains(a.Body, "evil") {
		t.Errorf("%s", a.Body)
	}
	s.mayNot(escalations[:len(escalations)-3]...)
	s.guest.Login("/acme/shop", "ana", "sunny-day-1")
	// Even with permission for every path under /users/${user}, users cannot change their own
	// permissions. They can leave a group, because doing so grants no new access.
	s.grant("get,put,post,delete:/users/${user}/**")
	s.mayNot(escalations[:len(escalations)-3]...)
	s.mayNot("POST /users/me/group/bosses", "PUT /users/me/role/admin", "POST /users/"+s.anaID+"/Roles/admin", "PUT /users/ana@example.test/permissions")
	s.may("GET /users/me/roles", "POST /users/me/devices", "DELETE /users/me/groups/bosses", "DELETE /users/me/permissions?permission=x")
	// The user bo is reported as not found, because ana may not read that user.
	s.ana.Fails("POST", "/users/me/likes/users/bo", "", 404, "service_resource_not_found")
	// Even with permission to assign roles and groups, callers can grant only the permissions that
	// they hold themselves.
	s.grant("post:/users/me/roles/*", "post:/users/${user}/groups/*", "post:/users/*/permissions", "get:/items")
	s.mayNot("POST /users/me/roles/admin", "POST /users/me/groups/bosses")
	s.grant("post:/users/me/**", "post:/users/*/roles/*", "post:/users/*/groups/*", "post:/users/*/permissions", "post:/roles/*/users/*", "post:/groups/**", "post:/users", "get:/items")
	s.mayNot("POST /users/me/roles/admin", "POST /roles/admin/users/me", "POST /users/me/groups/bosses", "POST /groups/bosses/users/me")
	s.ana.Fails("POST", "/groups/bosses/users", `{"username":"cy"}`, 401, "unauthorized")
	s.ana.Fails("POST", "/users/me/permissions", `{"permission":["get:/items","get:/**"]}`, 401, "unauthorized")
	s.ana.OK("POST", "/users/bo/permissions", `{"permission":"get:/items"}`)
	s.admin.OK("POST", "/roles", `{"name":"reader"}`)
	s.admin.OK("POST", "/roles/reader/permissions", `{"permission":"get:/items"}`)
	s.ana.OK("POST", "/users/bo/roles/reader", "")
	s.admin.OK("POST", "/groups", `{"path":"readers"}`)
	s.admin.OK("POST", "/groups/readers/roles/reader", "")
	s.ana.OK("POST", "/groups/readers/users/bo", "")
	s.admin.OK("POST", "/roles/reader/permissions", `{"permission":"put:/items/*"}`)
	s.mayNot("POST /groups/readers/users/me", "POST /users/me/roles/reader")
	// Removing another user from a group requires permission for both /users/{user}/groups/{group}
	// and /groups/{group}/users/{user}.
	s.grant("delete:/users/*/groups/**")
	s.mayNot("DELETE /users/bo/groups/readers")
	s.grant("delete:/users/*/groups/**", "delete:/groups/readers/users/*")
	s.may("DELETE /users/bo/groups/readers")
}

// TestPermissionWritesDoNotRevealPermissions verifies that a caller who may change but not read
// permissions does not see them in the response.
func TestPermissionWritesDoNotRevealPermissions(t *testing.T) {
	s := newRestrictedApp(t)
	s.admin.OK("POST", "/users/bo/permissions", `{"permission":["get:/secret","get:/items"]}`)
	s.grant("post,delete:/users/*/permissions", "get:/items", "get:/films")
	for _, c := range []struct{ method, path, body, want string }{
		{"POST", "/users/bo/permissions", `{"permission":"get:/film"}`, `["get:/film"]`},
		{"DELETE", "/users/bo/permissions?permission=get:/item", "", `[]`},
	} {
		if got := dataOf(s.ana.OK(c.method, c.path, c.body)); got != c.want {
			t.Errorf("%s %s: %s, want %s", c.method, c.path, got, c.want)
		}
	}
	if a := s.ana.Fails("DELETE", "/users/bo/permissions?permission=get:/item", "", 404, "service_resource_not_found"); strings.Contains(a.Body, "secret") {
		t.Errorf("unexpected permissions: %s", a.Body)
	}
	s.admin.OK("POST", "/users/bo/roles/admin", "")
	s.admin.OK("POST", "/roles", `{"name":"clerk"}`)
	s.grant("put,delete:/users/*/rolenames", "put,delete:/users/*/rolenames/*", "post,delete:/users/*/roles/*", "post,delete:/roles/*/users/*")
	if got := dataOf(s.ana.OK("PUT", "/users/bo/rolenames", `{"name":"clerk"}`)); got != `{"clerk":{"name":"clerk"}}` {
		t.Errorf("response to assigning a role = %s, want only that role", got)
	}
	if got := dataOf(s.ana.OK("DELETE", "/users/bo/rolenames/clerk", "")); got != `{}` {
		t.Errorf("response to removing a role = %s, want {}", got)
	}
	s.grant("get,delete:/users/*/permissions")
	if a := s.ana.Fails("DELETE", "/users/bo/permissions?permission=get:/item", "", 404, "service_resource_not_found"); !strings.Contains(a.Body, "secret") {
		t.Errorf("unexpected permissions: %s", a.Body)
	}
}

// TestPermissionChangesApplyImmediately verifies that a change takes effect on the affected user's
// next request.
func TestPermissionChangesApplyImmediately(t *testing.T) {
	s := newRestrictedApp(t)
	s.admin.OK("POST", "/groups", `{"path":"readers"}`)
	s.admin.OK("POST", "/roles", `{"name":"reader"}`)
	for _, c := range []struct{ give, body, take string }{
		{"POST /users/ana/permissions", `{"permission":"get:/items"}`, "DELETE /users/ana/permissions?permission=get:/items"},
		{"POST /roles/tested/permissions", `{"permission":"get:/items"}`, "DELETE /roles/tested/permissions?permission=get:/items"},
	} {
		s.mayNot("GET /items")
		method, path, _ := strings.Cut(c.give, " ")
		s.admin.OK(method, path, c.body)
		s.may("GET /items")
		s.mayNot("POST /items")
		method, path, _ = strings.Cut(c.take, " ")
		s.admin.OK(method, path, "")
	}
	s.admin.OK("POST", "/roles/reader/permissions", `{"permission":"get:/items"}`)
	s.mayNot("GET /items")
	s.admin.OK("POST", "/users/ana/roles/reader", "")
	s.may("GET /items")
	s.admin.OK("DELETE", "/roles/reader/users/ana", "")
	s.mayNot("GET /items")
	s.admin.OK("POST", "/groups/readers/users/ana", "")
	s.mayNot("GET /items")
	s.admin.OK("POST", "/groups/readers/roles/reader", "")
	s.may("GET /items")
	s.admin.OK("DELETE", "/users/ana/groups/readers", "")
	s.mayNot("GET /items")
	s.admin.OK("POST", "/users/ana/groups/readers", "")
	s.admin.OK("DELETE", "/groups/readers/rolenames/reader", "")
	s.mayNot("GET /items")
	s.admin.OK("POST", "/groups/readers/permissions", `{"permission":"get:/items"}`)
	s.may("GET /items")
	s.admin.OK("DELETE", "/groups/readers", "")
	s.mayNot("GET /items")
	s.admin.OK("POST", "/users/ana/roles/reader", "")
	s.may("GET /items")
	s.admin.OK("DELETE", "/roles/reader", "")
	s.mayNot("GET /items")
	s.admin.OK("POST", "/roles", `{"name":"reader"}`) // A new role with the deleted role's name must not restore access.
	s.mayNot("GET /items")
	s.admin.OK("POST", "/roles", `{"name":"default"}`)
	s.admin.OK("POST", "/roles/default/permissions", `{"permission":"get:/items"}`)
	s.may("GET /items")
	if a := s.bo.Request("GET", "/items", ""); a.Status != 200 {
		t.Errorf("request by bo failed: %s", a.Body)
	}
	// Changes also apply immediately to guests.
	s.guest.Fails("GET", "/items", "", 401, "unauthorized")
	s.admin.OK("POST", "/roles/guest/permissions", `{"permission":"get:/items"}`)
	s.guest.OK("GET", "/items", "")
	s.admin.OK("DELETE", "/roles/guest", "")
	if a := s.guest.Fails("POST", "/users", `{"username":"cy"}`, 401, "unauthorized"); a.Fields["error_description"] != "No application guest access authorized: the request has no access token" {
		t.Errorf("unexpected error without a guest role: %s", a.Body)
	}
}

// TestDefaultAndGuestRoles verifies that users without roles have the permissions of the role
// "default", and that guests have the permissions of the role "guest".
func TestDefaultAndGuestRoles(t *testing.T) {
	s := newRestrictedApp(t)
	s.grant()
	s.ana.OK("GET", "/users/me", "")
	s.ana.OK("GET", "/users/"+s.anaID, "")
	s.mayNot("GET /users", "GET /items", "GET /users/bo", "PUT /users/me", "DELETE /users/me", "GET /users/me/roles", "POST /items", "GET /", "GET /rolenames", "GET /hello")
	s.guest.Fails("GET", "/users/me", "", 404, "service_resource_not_found")
	s.grant("get:/items")
	s.may("GET /items")
	app := fmt.Sprint(s.admin.OK("GET", "", "").Fields["application"])
	for path, want := range map[string]int{"/" + app + "/items": 200, "/" + app + "/users": 401, "/orgs/acme/apps/" + app + "/items": 200, "/acme/" + app + "/users": 401} {
		if a, err := s.ana.Do("GET", path, s.ana.Token, ""); err != nil || a.Status != want {
			t.Errorf("%s: %v %d %s", path, err, a.Status, a.Body)
		}
	}
	if a, err := s.ana.Do("PUT", "/acme/shop/users/me/revoketokens", s.ana.Token, ""); err != nil || a.Status != 200 {
		t.Errorf("revoking the caller's own tokens failed: %v %s", err, a.Body)
	}
	s.ana.Fails("GET", "/users/me", "", 401, "auth_invalid")
}

// TestDataVariable verifies that ${data} matches application data collections, but not collections
// that grant permissions or belong to the server.
func TestDataVariable(t *testing.T) {
	s := newRestrictedApp(t)
	s.admin.OK("POST", "/groups", `{"path":"staff"}`)
	s.admin.OK("POST", "/notes", `{"name":"milk"}`)
	s.grant("get,put,post,delete:/${data}/**")
	if got := dataOf(s.admin.OK("GET", "/roles/tested/permissions", "")); got != `["get,put,post,delete:/${data}/**"]` {
		t.Errorf("unexpected permissions: %s", got)
	}
	s.may("GET /notes", "GET /note/milk", "PUT /notes/milk", "POST /never-seen", "DELETE /notes/milk", "GET /notes?ql=x=1", "GET /notes;ql=x=1")
	s.mayNot("GET /", "GET /users", "GET /users/bo", "PUT /user/me", "GET /groups", "GET /group/staff", "GET /roles", "POST /roles", "GET /roles/tested/permissions", "GET /devices", "POST /devices",
		"GET /notifiers", "POST /notifier", "GET /notifications", "GET /receipts", "GET /events", "GET /activities", "GET /assets", "GET /folders", "GET /rolenames", "POST /resetroles",
		"GET /credentials", "GET /export", "GET /hello", "GET /"+s.boID+"/receipts", "GET /users/me/notes", "GET /users/bo/likes/notes/milk")
	// A user who has a permission for /${data}/** can grant other users access to custom
	// collections, but not to built-in collections.
	s.grant("get:/${data}/**", "post:/users/*/permissions")
	s.ana.OK("POST", "/users/bo/permissions", `{"permission":["get:/notes/*","get:/${data}/milk"]}`)
	s.ana.Fails("POST", "/users/bo/permissions", `{"permission":"get:/users/*"}`, 401, "unauthorized")
	s.ana.Fails("POST", "/users/bo/permissions", `{"permission":"get:/**"}`, 401, "unauthorized")
}

// TestMembershipRequiresBothPaths verifies that adding or removing a membership requires permission
// for both of its paths, such as /users/ana/groups/g and /groups/g/users/ana, regardless of the
// path that the request uses.
func TestMembershipRequiresBothPaths(t *testing.T) {
	s := newRestrictedApp(t)
	s.admin.OK("POST", "/groups", `{"path":"chess/club"}`)
	s.admin.OK("POST", "/roles", `{"name":"reader"}`)
	n := 10
	for _, c := range []struct {
		request, body string // {n} is replaced with a different number for each request
		undo          string // request that restores the initial state; empty if no cleanup is needed
		path          string // permission that matches the request's own path
		ends          [2]string
	}{
		{"POST /groups/chess/club/users", `{"username":"new{n}"}`, "", "post:/groups/chess/club/users", [2]string{"post:/users", "post:/users/*/groups/chess/club"}},
		{"POST /roles/reader/users", `{"username":"made{n}"}`, "", "post:/roles/reader/users", [2]string{"post:/users", "post:/users/*/roles/reader"}},
		{"POST /groups/chess/club/users/bo", "", "DELETE /groups/chess/club/users/bo", "post:/groups/chess/club/users/*", [2]string{"get:/x", "post:/users/bo/groups/chess/club"}},
		{"PUT /groups/chess/club/users/bo", "", "DELETE /groups/chess/club/users/bo", "put:/groups/chess/club/users/*,/users/bo", [2]string{"post:/groups/chess/club/users/bo", "post:/users/bo/groups/chess/club"}},
		{"PUT /users/bo/rolenames", `{"name":"reader"}`, "DELETE /users/bo/roles/reader", "put:/users/bo/rolenames", [2]string{"post:/users/bo/roles/reader", "post:/roles/reader/users/bo"}},
		{"DELETE /users/bo/rolenames/reader", "", "POST /users/bo/roles/reader", "delete:/users/bo/rolenames/*", [2]string{"delete:/users/bo/roles/reader", "delete:/roles/reader/users/bo"}},
		{"DELETE /users/bo/groups/chess/club", "", "POST /users/bo/groups/chess/club", "delete:/users/bo/groups/**", [2]string{"get:/x", "delete:/groups/chess/club/users/bo"}},
		{"DELETE /groups/chess/club/users?ql=username='bo'", "", "POST /users/bo/groups/chess/club", "get,delete:/groups/chess/club/users,/groups/chess/club/users/*", [2]string{"get:/x", "delete:/users/*/groups/**"}},
	} {
		checkAccess := func() apitest.Response {
			n++
			number := strings.NewReplacer("{n}", fmt.Sprint(n))
			method, path, _ := strings.Cut(number.Replace(c.request), " ")
			return s.ana.Request(method, path, number.Replace(c.body))
		}
		if c.undo != "" {
			method, path, _ := strings.Cut(c.undo, " ")
			s.admin.Request(method, path, "") // The state may already be restored, so ignore the status.
		}
		for _, held := range [][]string{{c.path}, {c.path, c.ends[0]}, {c.path, c.ends[1]}} {
			if len(held) == 2 && held[1] == c.ends[1] && c.ends[0] == "get:/x" {
				continue
			}
			s.grant(held...)
			if a := checkAccess(); a.Status != 401 || a.Code() != "unauthorized" {
				t.Errorf("%s with %q: %d %s", c.request, held, a.Status, a.Body)
			}
		}
		s.grant(c.path, c.ends[0], c.ends[1])
		if a := checkAccess(); a.Status != 200 {
			t.Errorf("%s with %q and %q: %d %s", c.request, c.path, c.ends, a.Status, a.Body)
		}
	}
	// Users need only the permission for the request path to remove their own memberships.
	s.admin.OK("POST", "/groups/chess/club/users/ana", "")
	s.admin.OK("POST", "/users/ana/roles/reader", "")
	s.grant("delete:/users/${user}/groups/**", "delete:/users/${user}/rolenames/*")
	s.ana.OK("DELETE", "/users/me/groups/chess/club", "")
	s.ana.OK("DELETE", "/users/me/rolenames/reader", "")
}

// TestUsersCannotKeepAPermissionByRespellingTheirName uses U+0130, which names fold to "i" although
// [strings.EqualFold] does not.
func TestUsersCannotKeepAPermissionByRespellingTheirName(t *testing.T) {
	s := newRestrictedApp(t)
	s.admin.OK("PUT", "/users/ana", `{"username":"ivan"}`)
	s.grant("get,put,post,delete:/users/${user}/**", "get:/devices/*")
	for _, name := range []string{"ivan", "%C4%B0van"} {
		s.ana.OK("GET", "/users/"+name, "")
		s.ana.Fails("POST", "/users/"+name+"/permissions", `{"permission":"get:/devices/*"}`, 401, "unauthorized")
	}
}

func TestCountersResolveOnlyReadableGroups(t *testing.T) {
	s := newRestrictedApp(t)
	id := apitest.UUIDOf(t, s.admin.OK("POST", "/groups", `{"path":"bosses"}`))
	for permission, want := range map[string]bool{"get:/items": false, "get:/groups/*": true} {
		s.grant("get:/counters", permission)
		if body := s.ana.OK("GET", "/counters?counter=x::bosses", "").Body; strings.Contains(body, id) != want {
			t.Errorf("with %s: got %s, want the group's UUID: %t", permission, body, want)
		}
	}
}

func TestCountersResolveOnlyReadableUsers(t *testing.T) {
	s := newRestrictedApp(t)
	for permission, want := range map[string]bool{"get:/items": false, "get:/users/*": true} {
		s.grant("get:/counters", permission)
		if body := s.ana.OK("GET", "/counters?counter=x:bo@example.test", "").Body; strings.Contains(body, s.boID) != want {
			t.Errorf("with %s: got %s, want the user's UUID: %t", permission, body, want)
		}
	}
}

func TestUsersCannotRequestRenewableSessions(t *testing.T) {
	s := newRestrictedApp(t)
	r := s.ana.Request("POST", "/token", `{"grant_type":"password","username":"ana","password":"unchecked","renewable":true}`)
	if r.Status != 400 || !strings.Contains(r.Body, "renewable is available only to administrators") {
		t.Errorf("got %d %s, want an error that names the parameter", r.Status, r.Body)
	}
}
