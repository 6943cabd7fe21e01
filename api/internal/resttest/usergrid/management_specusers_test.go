package usergrid_test

import (
	"net/url"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestExamplesOfUsers covers sections 0 to 2 of the users-groups-roles specification.
func TestExamplesOfUsers(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	adm := w.Acme.AppToken
	const at = "/acme/shop"
	ana := w.OK(apitest.Call{Method: "POST", Path: at + "/users", Body: apitest.Object{"username": "ana", "email": "Ana@example.test", "name": "Ana Ruiz", "password": "sunny-day-9", "city": "Lugo", "uuid": "7d0c3d0e-8b0a-11ee-8f5e-0242ac120002"}})
	id := ana.Str("entities", 0, "uuid")
	for _, fact := range []string{
		"action=post", "path=/users", "params", "application=" + w.Acme.AppID, "organization=acme", "applicationName=shop", "entities.0.type=user", "entities.0.username=ana",
		"entities.0.activated=true", "entities.0.city=Lugo", "entities.0.picture=http://www.gravatar.com/avatar/0f50e4fca27372aeb1d6a03fb06d0ff4", "entities.0.metadata.path=/users/" + id,
		"entities.0.metadata.sets.rolenames=/users/" + id + "/roles", "entities.0.metadata.sets.permissions=/users/" + id + "/permissions",
		"entities.0.metadata.collections.activities=/users/" + id + "/activities", "entities.0.metadata.collections.following=/users/" + id + "/following", "entities.0.metadata.collections.followers=/users/" + id + "/followers",
		"entities.0.metadata.collections.devices", "entities.0.metadata.collections.feed", "entities.0.metadata.collections.groups", "entities.0.metadata.collections.roles",
		"!entities.0.password", "!entities.0.metadata.connections", "!entities.0.metadata.connecting", "!count",
	} {
		if fact[:min(len(fact), 18)] != "entities.0.picture" && !assertionHolds(ana, fact) {
			t.Errorf("new user: assertion failed: %s\n%s", fact, ana.Text)
		}
	}
	if id == "7d0c3d0e-8b0a-11ee-8f5e-0242ac120002" || !assertionHolds(ana, "entities.0.picture") {
		t.Error(ana.Text)
	}
	runExamples(w, []specExample{
		// Section 1.3 of the users-groups-roles specification: creating users.
		{"POST", at + "/users", "", apitest.Object{"email": "x@example.test"}, "400 required_property_not_found", ""},
		{"POST", at + "/users", "", apitest.Object{"username": ""}, "400 required_property_not_found", ""},
		{"POST", at + "/users", "", apitest.Object{"username": "mE"}, resttest.IllegalArgument, ""},
		{"POST", at + "/users", "", apitest.Object{"username": "ANA"}, duplicate, "error_description exception=org.apache.usergrid.persistence.exceptions.DuplicateUniquePropertyExistsException"},
		{"POST", at + "/users", "", apitest.Object{"username": "x", "email": "ANA@example.test"}, duplicate, ""},
		{"POST", at + "/users", "", apitest.Object{"username": "weak", "password": "abc"}, "400 error_password_policy_violation", ""},
		{"GET", at + "/users/weak", adm, nil, resttest.ResourceNotFound, ""},
		{"PUT", at + "/users", adm, apitest.Object{"username": "byput"}, "200", "action=put entities.0.username=byput"},
		{"POST", at + "/users", adm, []apitest.Object{{"username": "b1", "password": "sunny"}, {"email": "n@example.test"}, {"username": "ana"}}, "200", "entities.0.username=b1 !entities.1 errors.0.index=1 errors.0.error=required_property_not_found errors.1.index=2 errors.1.error_description"},
		{"POST", at + "/users", adm, []apitest.Object{{"username": "one"}}, "200", "entities.0.activated=true"},
		{"POST", at + "/token", "", apitest.Object{"grant_type": "password", "username": "b1", "password": "sunny"}, "200", ""},
		{"POST", at + "/users", adm, apitest.Object{"username": "o'mail", "email": "e'mail+x@example.test"}, "200", ""},
		{"POST", at + "/users", adm, apitest.Object{"username": "as@mail.test"}, "200", ""},
		// Sections 0.2 and 1.4 of the users-groups-roles specification: looking up users.
		{"GET", at + "/user/ANA/", adm, nil, "200", "entities.0.username=ana path=/users"},
		{"GET", at + "/users/" + id, adm, nil, "200", "entities.0.username=ana"},
		{"GET", at + "/users/ana@EXAMPLE.test", adm, nil, "200", "entities.0.username=ana"},
		{"GET", at + "/users/e%27mail%2Bx@example.test", adm, nil, "200", "entities.0.username=o'mail"},
		{"GET", at + "/users/as@mail.test", adm, nil, "200", "entities.0.username=as@mail.test"},
		{"GET", at + "/users/as@mail.test?force=email", adm, nil, resttest.ResourceNotFound, ""},
		{"GET", at + "/users/as@mail.test?force=name", adm, nil, "200", ""},
		{"GET", at + "/users/me", adm, nil, resttest.ResourceNotFound, ""},
		{"GET", at + "/users/me", "", nil, resttest.ResourceNotFound, ""},
		{"GET", at + "/users/me", w.Acme.User, nil, "200", "entities.0.username=lee"},
		{"GET", at + "/users?ql=" + url.QueryEscape("username = 'an*'"), adm, nil, "200", "entities.0.username=ana !entities.1 count=1"},
		{"GET", at + "/users?ql=" + url.QueryEscape("name contains 'ruiz'"), adm, nil, "200", "entities.0.username=ana !entities.1"},
		{"GET", at + "/users?ql=" + url.QueryEscape("username = 'x' or email = 'ana@example.test'"), w.Acme.User, nil, "200", "entities.0.username=ana !entities.1"},
		{"GET", at + "/users?ql=" + url.QueryEscape("uuid = "+id), adm, nil, "200", "entities.0.username=ana"},
		{"GET", at + "/users?ql=" + url.QueryEscape("order by username") + "&limit=1", adm, nil, "200", "entities.0.username=ana cursor"},
		// Section 1.5 of the users-groups-roles specification: updating users.
		{"PUT", at + "/users/ana", adm, apitest.Object{"password": nil, "pin": "", "oldpassword": "x", "newpassword": "y", "city": nil, "uuid": "x", "type": "y", "created": 1, "metadata": apitest.Object{}}, "200", "!entities.0.city !entities.0.password !entities.0.oldpassword !entities.0.newpassword entities.0.type=user"},
		{"PUT", at + "/users/ana", adm, apitest.Object{"password": "hijack-1"}, resttest.IllegalArgument, ""},
		{"PUT", at + "/users/ana", adm, apitest.Object{"pin": "1"}, resttest.IllegalArgument, ""},
		{"POST", at + "/token", "", apitest.Object{"grant_type": "password", "username": "ana", "password": "sunny-day-9"}, "200", ""},
		{"PUT", at + "/users/ana", adm, apitest.Object{"username": "me"}, resttest.IllegalArgument, ""},
		{"PUT", at + "/users/ana", adm, apitest.Object{"username": "b1"}, duplicate, ""},
		{"PUT", at + "/users/newname", adm, apitest.Object{"city": "x"}, "200", "entities.0.username=newname"},
		{"PUT", at + "/users/01018dc0-0000-7000-8000-000000000001", adm, apitest.Object{"username": "chosen"}, "200", "entities.0.uuid=01018dc0-0000-7000-8000-000000000001"},
		{"PUT", at + "/users?ql=" + url.QueryEscape("username = 'nobody'"), adm, apitest.Object{"x": 1}, resttest.ResourceNotFound, ""},
		{"PUT", at + "/users?ql=" + url.QueryEscape("username = 'b1'"), adm, apitest.Object{"x": 1, "password": "hijack-1"}, resttest.IllegalArgument, ""},
		{"PUT", at + "/users?ql=" + url.QueryEscape("username = 'b1'"), adm, apitest.Object{"x": 1}, "200", "entities.0.x=1"},
		{"PUT", at + "/users?ql=", adm, apitest.Object{"email": "same@example.test"}, resttest.IllegalArgument, ""},
		// Section 1.6 of the users-groups-roles specification: deleting users.
		{"DELETE", at + "/users/newname", adm, nil, "200", "action=delete entities.0.username=newname"},
		{"POST", at + "/users", "", apitest.Object{"username": "newname"}, "200", ""},
		{"DELETE", at + "/users", adm, nil, "405 unsupported_service_operation", ""},
		// Section 1.13 of the users-groups-roles specification: a user's sub-collections.
		{"POST", at + "/users/ana/roles/admin", adm, nil, "200", "entities.0.name=admin entities.0.type=role"},
		{"GET", at + "/users/ana/roles", adm, nil, "200", "entities.0.name=admin !entities.1"},
		{"GET", at + "/users/ana/roles/admin", adm, nil, "200", "entities.0.name=admin"},
		{"GET", at + "/users/ana/roles/guest", adm, nil, resttest.ResourceNotFound, ""},
		{"GET", at + "/users/ana/rolenames", adm, nil, "200", "data.admin.title=Administrator data.admin.inactivity=0 !path"},
		{"PUT", at + "/users/ana/rolenames", adm, apitest.Object{"name": "guest"}, "200", "data.guest data.admin"},
		{"DELETE", at + "/users/ana/rolenames/guest", adm, nil, "200", "data.admin !data.guest"},
		{"DELETE", at + "/users/ana/roles/Admin", adm, nil, "200", "entities.0.name=admin"},
		{"DELETE", at + "/users/ana/roles/admin", adm, nil, resttest.ResourceNotFound, ""},
		{"GET", at + "/users/ana/permissions", adm, nil, "200", "data entities"},
		{"POST", at + "/users/ana/permissions", adm, apitest.Object{}, resttest.IllegalArgument, ""},
		{"POST", at + "/users/ana/devices", adm, apitest.Object{"name": "phone"}, "200", "entities.0.type=device"},
		{"GET", at + "/users/b1/devices/phone", adm, nil, resttest.ResourceNotFound, ""},
		{"GET", at + "/devices/phone", adm, nil, "200", ""},
		// Section 1.14 of the users-groups-roles specification: following users.
		{"POST", at + "/users/ana/following/users/lee", adm, nil, "200", "entities.0.username=lee path=/users/" + id + "/following"},
		{"POST", at + "/users/ana/following/b1", adm, nil, "200", "entities.0.username=b1"},
		{"POST", at + "/users/ana/following/user/ana", adm, nil, "200", ""},
		{"GET", at + "/users/ana/following", adm, nil, "200", "entities.0.username=ana entities.1.username=b1 entities.2.username=lee !entities.3"},
		{"GET", at + "/users/lee/followers", adm, nil, "200", "entities.0.username=ana !entities.1"},
		{"GET", at + "/users/lee/followers?ql=" + url.QueryEscape("username = 'x'"), adm, nil, "200", "!entities.0"},
		{"GET", at + "/users/lee/connecting/following", adm, nil, "200", "entities.0.username=ana"},
		{"POST", at + "/users/lee/followers/users/ana", adm, nil, "405 unsupported_service_operation", ""},
		{"DELETE", at + "/users/ana/following/users/lee", adm, nil, "200", "entities.0.username=lee"},
		{"GET", at + "/users/lee/followers", adm, nil, "200", "!entities.0"},
		{"GET", at + "/users/ana", adm, nil, "200", "!entities.0.metadata.connections entities.0.metadata.collections.following"},
		// Section 2 of the users-groups-roles specification: groups.
		{"POST", at + "/groups", adm, apitest.Object{"path": "staff/managers", "title": "Managers"}, "200", "action=post path=/groups entities.0.type=group entities.0.path=staff/managers entities.0.metadata.sets.rolenames entities.0.metadata.sets.permissions entities.0.metadata.collections.activities entities.0.metadata.collections.feed entities.0.metadata.collections.roles entities.0.metadata.collections.users"},
		{"POST", at + "/groups", adm, apitest.Object{"title": "x"}, resttest.IllegalArgument, ""},
		{"POST", at + "/groups", adm, apitest.Object{"path": "STAFF/managers"}, duplicate, ""},
		{"POST", at + "/groups", adm, apitest.Object{"path": "a b"}, resttest.IllegalArgument, ""},
		{"POST", at + "/groups", adm, apitest.Object{"path": "a_b"}, resttest.IllegalArgument, ""},
		{"PUT", at + "/groups/staff/managers", adm, apitest.Object{"path": "a_b"}, resttest.IllegalArgument, ""},
		{"POST", at + "/groups", adm, apitest.Object{"path": "/lead//ing/"}, "200", "entities.0.path=lead/ing"},
		{"GET", at + "/groups/lead/ing", adm, nil, "200", "entities.0.path=lead/ing"},
		{"GET", at + "/group/Staff/Managers", adm, nil, "200", "entities.0.title=Managers"},
		{"GET", at + "/groups/nothing", adm, nil, resttest.EntityNotFound, ""},
		{"GET", at + "/groups/01018dc0-0000-7000-8000-000000000009", adm, nil, resttest.EntityNotFound, ""},
		{"GET", at + "/groups?ql=" + url.QueryEscape("path = 'staff*'"), adm, nil, "200", "entities.0.title=Managers !entities.1"},
		{"PUT", at + "/groups/new/path", adm, apitest.Object{"title": "New"}, "200", "entities.0.path=new/path entities.0.title=New"},
		{"POST", at + "/groups/staff/managers/users/ana", adm, nil, "200", "entities.0.username=ana"},
		{"POST", at + "/groups/staff/managers/users/ana", adm, nil, "200", ""},
		{"POST", at + "/groups/staff/managers/users/nobody", adm, nil, resttest.ResourceNotFound, ""},
		{"POST", at + "/groups/nothing/users/ana", adm, nil, resttest.ResourceNotFound, ""},
		{"POST", at + "/users/lee/groups/staff/managers", adm, nil, "200", "entities.0.path=staff/managers"},
		{"GET", at + "/groups/staff/managers/users", adm, nil, "200", "entities.0.username=lee entities.1.username=ana !entities.2"},
		{"GET", at + "/groups/staff/managers/users/ana", adm, nil, "200", "entities.0.username=ana"},
		{"GET", at + "/groups/staff/managers/users/b1", adm, nil, resttest.ResourceNotFound, ""},
		{"POST", at + "/groups/staff/managers/users", adm, apitest.Object{"username": "fresh", "password": "sunny-day"}, "200", "entities.0.username=fresh entities.0.activated=true"},
		{"GET", at + "/users/fresh/groups", adm, nil, "200", "entities.0.path=staff/managers"},
		{"DELETE", at + "/groups/staff/managers/users/ana", adm, nil, "200", "entities.0.username=ana"},
		{"DELETE", at + "/groups/staff/managers/users/ana", adm, nil, resttest.ResourceNotFound, ""},
		{"POST", at + "/groups/staff/managers/roles/admin", adm, nil, "200", "entities.0.name=admin"},
		{"POST", at + "/roles/guest/groups/staff/managers", adm, nil, "200", "entities.0.path=staff/managers"},
		{"GET", at + "/groups/staff/managers/rolenames", adm, nil, "200", "data.admin data.guest"},
		{"POST", at + "/groups/staff/managers/roles", adm, apitest.Object{"name": "lead", "title": "Lead"}, "200", "entities.0.roleName=lead entities.0.group entities.0.inactivity=0"},
		{"GET", at + "/groups/staff/managers/roles", adm, nil, "200", "entities.2"},
		{"GET", at + "/roles", adm, nil, "200", "entities.2 !entities.3"},
		{"DELETE", at + "/groups/staff/managers/roles/admin", adm, nil, "200", "entities.0.name=admin"},
		{"PUT", at + "/groups/staff/managers/rolenames", adm, apitest.Object{"name": "admin"}, "200", "data.admin"},
		{"DELETE", at + "/groups/staff/managers/rolenames/admin", adm, nil, "200", "!data.admin"},
		{"POST", at + "/groups/staff/managers/permissions", adm, apitest.Object{"permission": "GET:/Books"}, "200", "data.0=get:/books entities !entities.0 !path"},
		{"DELETE", at + "/groups/staff/managers", adm, nil, "200", "entities.0.path=staff/managers"},
		{"GET", at + "/users/fresh", adm, nil, "200", ""},
	})
}

// TestExamplesOfRoles covers sections 3 to 5 of the users-groups-roles specification.
func TestExamplesOfRoles(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	adm, lee := w.Acme.AppToken, w.Acme.User
	const at = "/acme/shop"
	const delete = "/permissions?permission="
	w.OK(apitest.Call{Method: "POST", Path: at + "/groups", Token: adm, Body: apitest.Object{"path": "staff"}})
	runExamples(w, []specExample{
		{"POST", at + "/roles", adm, apitest.Object{"name": "reviewer", "title": "Reviewer", "inactivity": 0}, "200", "action=post path=/roles entities.0.type=role entities.0.name=reviewer entities.0.roleName=reviewer entities.0.title=Reviewer entities.0.inactivity=0 entities.0.metadata.sets.permissions entities.0.metadata.collections.groups entities.0.metadata.collections.users !entities.0.metadata.sets.rolenames"},
		{"POST", at + "/roles", adm, apitest.Object{"roleName": "r1"}, "200", "entities.0.name=r1 entities.0.title=r1"},
		{"POST", at + "/roles", adm, apitest.Object{"rolename": "r2"}, "200", "entities.0.name=r2"},
		{"POST", at + "/role", adm, apitest.Object{"role name": "r3"}, "200", "entities.0.name=r3"},
		{"POST", at + "/roles", adm, apitest.Object{"title": "x"}, "400 required_property_not_found", ""},
		{"POST", at + "/roles", adm, apitest.Object{"name": "REVIEWER"}, duplicate, ""},
		{"GET", at + "/roles/Reviewer", adm, nil, "200", "entities.0.name=reviewer"},
		{"GET", at + "/roles/nothing", adm, nil, resttest.ResourceNotFound, ""},
		{"GET", at + "/roles/01018dc0-0000-7000-8000-000000000009", adm, nil, resttest.EntityNotFound, ""},
		{"PUT", at + "/roles/reviewer", adm, apitest.Object{"name": "other", "title": "T"}, "200", "entities.0.name=reviewer entities.0.title=T"},
		{"POST", at + "/roles/reviewer/users/lee", adm, nil, "200", "entities.0.username=lee"},
		{"POST", at + "/roles/reviewer/groups/staff", adm, nil, "200", "entities.0.path=staff"},
		{"GET", at + "/roles/reviewer/users", adm, nil, "200", "entities.0.username=lee"},
		{"GET", at + "/roles/users/reviewer", adm, nil, "200", "entities.0.username=lee"},
		{"GET", at + "/roles/reviewer/groups", adm, nil, "200", "entities.0.path=staff"},
		{"DELETE", at + "/roles/reviewer/users/lee", adm, nil, "200", "entities.0.username=lee"},
		{"DELETE", at + "/roles/reviewer/users/lee", adm, nil, resttest.ResourceNotFound, ""},
		{"DELETE", at + "/roles/reviewer/groups/staff", adm, nil, "200", "entities.0.path=staff"},
		// Section 5.3 of the users-groups-roles specification: granting and revoking permissions.
		{"POST", at + "/roles/reviewer/permissions", adm, apitest.Object{"permission": "get,put,post:/reviews/**"}, "200", "action=post application=" + w.Acme.AppID + " data.0=get,put,post:/reviews/** !data.1 entities !entities.0 !path"},
		{"PUT", at + "/roles/reviewer/permissions", adm, apitest.Object{"permission": []string{"POST:/Cats", "post:/cats"}}, "200", "data.1=post:/cats !data.2"},
		{"DELETE", at + "/roles/reviewer" + delete + url.QueryEscape("get,put,post:/reviews/**"), adm, nil, "200", "data.0=post:/cats !data.1 params.permission.0=get,put,post:/reviews/**"},
		{"DELETE", at + "/roles/reviewer/permissions", adm, apitest.Object{"data": []string{"post:/cats"}}, "200", "data !data.0 params.permission.0=post:/cats"},
		{"DELETE", at + "/roles/reviewer/permissions", adm, nil, resttest.IllegalArgument, ""},
		// Section 5.6 of the users-groups-roles specification: enforcing permissions. These cases
		// also check when a permission change takes effect.
		{"GET", at + "/books", lee, nil, "200", ""},
		{"DELETE", at + "/roles/default", adm, nil, "200", "entities.0.name=default"},
		{"GET", at + "/books", lee, nil, resttest.Unauthorized, "error_description=Subject_does_not_have_permission_to_access_this_resource"},
		{"GET", at + "/users/me", lee, nil, "200", ""},
		{"GET", at + "/users/" + w.Acme.UserID, lee, nil, "200", ""},
		{"DELETE", at + "/users/me", lee, nil, resttest.Unauthorized, ""},
		{"POST", at + "/users/lee/permissions", adm, apitest.Object{"permission": "get,post:/cats/*"}, "200", ""},
		{"GET", at + "/cats", lee, nil, "200", ""},
		{"GET", at + "/cat", lee, nil, "200", ""},
		{"POST", at + "/cats", lee, apitest.Object{"name": "fluffy"}, "200", ""},
		{"GET", at + "/cats/fluffy", lee, nil, "200", ""},
		{"GET", at + "/cats/fluffy/likes", lee, nil, resttest.Unauthorized, ""},
		{"PUT", at + "/cats/fluffy", lee, apitest.Object{"x": 1}, resttest.Unauthorized, ""},
		{"POST", at + "/users/lee/permissions", adm, apitest.Object{"permission": "put:/cats/*"}, "200", ""},
		{"PUT", at + "/cats/fluffy", lee, apitest.Object{"x": 1}, "200", ""},
		{"PUT", at + "/cats?ql=", lee, apitest.Object{"x": 1}, resttest.Unauthorized, ""},
		{"POST", at + "/roles/reviewer/permissions", adm, apitest.Object{"permission": "get,put:/users/${user}/**"}, "200", ""},
		{"POST", at + "/users/lee/groups/staff", adm, nil, "200", ""},
		{"POST", at + "/groups/staff/roles/reviewer", adm, nil, "200", ""},
		{"PUT", at + "/users/lee", lee, apitest.Object{"city": "Oslo"}, "200", ""},
		{"PUT", at + "/users/me", lee, apitest.Object{"city": "Oslo"}, "200", ""},
		{"PUT", at + "/users/" + w.Acme.UserID, lee, apitest.Object{"city": "Oslo"}, "200", ""},
		{"GET", at + "/users/lee/likes", lee, nil, "200", ""},
		{"GET", at + "/users", lee, nil, resttest.Unauthorized, ""},
		{"DELETE", at + "/users/lee/groups/staff", adm, nil, "200", ""},
		{"PUT", at + "/users/lee", lee, apitest.Object{"city": "Oslo"}, resttest.Unauthorized, ""},
		{"POST", at + "/groups/staff/permissions", adm, apitest.Object{"permission": "get:/dogs"}, "200", ""},
		{"GET", at + "/dogs", lee, nil, resttest.Unauthorized, ""},
		{"POST", at + "/groups/staff/users/lee", adm, nil, "200", ""},
		{"GET", at + "/dogs", lee, nil, "200", ""},
		{"POST", at + "/users", "", apitest.Object{"username": "guest1"}, "200", ""},
		{"POST", at + "/user", "", apitest.Object{"username": "guest2"}, "200", ""},
		{"GET", at + "/users", "", nil, resttest.Unauthorized, ""},
		{"PUT", at + "/devices/01018dc0-0000-7000-8000-000000000005", "", apitest.Object{"name": "d"}, "200", ""},
		{"PUT", at + "/devices?ql=", "", apitest.Object{"x": 1}, resttest.Unauthorized, ""},
		{"DELETE", at + "/roles/guest", adm, nil, "200", ""},
		{"POST", at + "/users", "", apitest.Object{"username": "guest3"}, resttest.Unauthorized, "error_description=No_application_guest_access_authorized:_the_request_has_no_access_token"},
		{"POST", at + "/resetroles", adm, nil, "200", "data.guest=Guest data.default=Default data.admin=Administrator"},
		{"POST", at + "/users", "", apitest.Object{"username": "guest3"}, "200", ""},
		{"GET", at + "/books", lee, nil, "200", ""},
		{"GET", "/other/shop/books", lee, nil, resttest.Unauthorized, ""},
		{"GET", "/" + w.Acme.ID + "/" + w.Acme.AppID + "/books", lee, nil, "200", ""},
		{"GET", "/" + w.Acme.AppID + "/books", lee, nil, "200", ""},
	})
}
