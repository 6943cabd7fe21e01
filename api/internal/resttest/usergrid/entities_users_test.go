package usergrid_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

func TestGravatar(t *testing.T) {
	r := newSharedRest(t)
	// This example is from the Gravatar documentation.
	const want = "http://www.gravatar.com/avatar/0bc83cb571cd1c50ba6f3e8a78ef1346"
	user := r.OK("POST", "/users", `{"username":"ana","email":" MyEmailAddress@example.com "}`).Entity()
	if got := user["picture"]; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestUserCreate(t *testing.T) {
	r := newSharedRest(t)
	a := r.OK("POST", "/user", `{"username":"Ana","email":"MyEmailAddress@example.com","name":"Ana Ruiz","password":"sunny-day-9","pin":"1234","city":"Lugo","activated":false,"confirmed":true,"disabled":true,"uuid":"x"}`)
	e := a.Entity()
	id := fmt.Sprint(e["uuid"])
	r.WantProps(e, `{"activated":true,"city":"Lugo","email":"MyEmailAddress@example.com","name":"Ana Ruiz","picture":"http://www.gravatar.com/avatar/0bc83cb571cd1c50ba6f3e8a78ef1346","username":"Ana"}`)
	if a.Fields["path"] != "/users" || e["type"] != "user" || strings.Contains(a.Body, "sunny") || e["pin"] != nil {
		t.Errorf("%s", a.Body)
	}
	metadata := fmt.Sprint(e["metadata"])
	for _, part := range []string{"path:/users/" + id, "rolenames:/users/" + id + "/roles", "permissions:/users/" + id + "/permissions", "following:/users/" + id + "/following",
		"devices:/users/" + id + "/devices", "activities:", "feed:", "groups:", "followers:", "roles:"} {
		if !strings.Contains(metadata, part) {
			t.Errorf("no %s in %s", part, metadata)
		}
	}
	if r.Login(r.App, "ana", "sunny-day-9") == "" || r.Login(r.App, "ana", "wrong") != "" {
		t.Error("stored password does not match the request body")
	}
	for _, path := range []string{"/users/ana", "/user/ANA", "/users/" + id, "/users/myemailaddress@example.COM", "/users/ana?force=name", "/users/myemailaddress@example.com?force=email"} {
		if got := r.OK("GET", path, "").Entity()["uuid"]; got != id {
			t.Errorf("%s: %v", path, got)
		}
	}
	r.OK("POST", "/users", `{"username":"digits","password":90210}`)
	if r.Login(r.App, "digits", "90210") == "" {
		t.Error("cannot sign in with a password that was sent as a JSON number")
	}
	r.OK("DELETE", "/users/digits", "")
	r.WantProps(r.OK("POST", "/users", `{"username":"upper","ACTIVATED":false}`).Entity(), `{"activated":true,"username":"upper"}`)
	r.OK("DELETE", "/users/upper", "")
	r.Fails("GET", "/users/ana?force=email", "", 404, "service_resource_not_found")
	r.Fails("POST", "/users", `{"email":"x@example.test"}`, 400, "required_property_not_found")
	r.Fails("POST", "/users", `{"username":"  "}`, 400, "required_property_not_found")
	r.Fails("POST", "/users", `{"username":"ME"}`, 400, "illegal_argument")
	r.Fails("POST", "/users", `{"username":"ANA"}`, 400, "duplicate_unique_property_exists")
	r.Fails("POST", "/users", `{"username":"other","email":"myemailaddress@EXAMPLE.com"}`, 400, "duplicate_unique_property_exists")
	if a := r.Request("POST", "/users", `{"username":"short","password":"abc"}`); a.Status != 400 || a.Code() != "error_password_policy_violation" || !strings.Contains(a.Body, "The password must have at least 4 characters.") {
		t.Errorf("short password: %d %s", a.Status, a.Body)
	}
	r.Fails("GET", "/users/short", "", 404, "service_resource_not_found") // The rejected user was not stored.
	// A lookup by email address falls back to the username, so it finds a user whose username looks
	// like an email address.
	r.OK("POST", "/users", `{"username":"bo@example.test"}`)
	if got := r.OK("GET", "/users/bo@example.test", "").Entity()["username"]; got != "bo@example.test" {
		t.Errorf("%v", got)
	}
	if a := r.OK("POST", "/users", `{"username":"pic","email":"p@example.test","picture":"http://x/y"}`); a.Entity()["picture"] != "http://x/y" {
		t.Errorf("picture: %s", a.Body)
	}
	if a := r.OK("POST", "/users", `[{"username":"b1","password":"sunny"},{"email":"x@example.test"},{"username":"ana"},{"username":"b2"}]`); len(a.Entities()) != 2 || a.Entity()["activated"] != true {
		t.Errorf("batch: %s", a.Body)
	}
	if r.Login(r.App, "b1", "sunny") == "" {
		t.Error("a password of a batch is not stored")
	}
	if a := r.OK("GET", "/users?limit=100", ""); apitest.Number(a.Fields["count"]) != 5 || a.Fields["path"] != "/users" {
		t.Errorf("list: %s", a.Body)
	}
}

// TestRegistration verifies that when an application requires approval, new users stay inactive
// until an administrator activates them, regardless of the properties that they send.
func TestRegistration(t *testing.T) {
	r := newRest(t)
	admin := r.as(r.Admin)
	for i, condition := range []string{"registration_requires_email_confirmation", "registration_requires_admin_approval"} {
		user := fmt.Sprint("ana", i)
		r.as(r.Admin).OK("PUT", "", `{"`+condition+`":true}`)
		for _, e := range []map[string]any{
			r.OK("POST", "/users", `{"username":"`+user+`","password":"sunny-day","activated":true}`).Entity(),
			r.OK("PUT", "/users/put-"+user, `{"password":"sunny-day"}`).Entity(),
			r.OK("POST", "/users", `[{"username":"batch-`+user+`"}]`).Entity(),
		} {
			if e["activated"] != false {
				t.Errorf("%s: %v", condition, e)
			}
		}
		if r.Login(r.App, user, "sunny-day") != "" {
			t.Errorf("%s: signed in before activation", condition)
		}
		admin.OK("PUT", "/users/"+user, `{"deactivated":1700000000000}`)
		if e := admin.OK("PUT", "/users/"+user, `{"activated":true}`).Entity(); e["activated"] != true || e["deactivated"] != nil {
			t.Errorf("%s: after activation: %v", condition, e)
		}
		if r.Login(r.App, user, "sunny-day") == "" {
			t.Errorf("%s: cannot sign in after activation", condition)
		}
		r.as(r.Admin).OK("PUT", "", `{"`+condition+`":null}`)
	}
	if e := r.OK("POST", "/users", `{"username":"bo"}`).Entity(); e["activated"] != true {
		t.Errorf("without conditions: %v", e)
	}
}

// TestLegacyApproval verifies that with the LegacyApproval option, users can sign in before an
// administrator approves them, as in Usergrid, but not before they verify their email address.
func TestLegacyApproval(t *testing.T) {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.Accounts.LegacyApproval = true }})
	r := restFor(t, s, "")
	r.as(r.Admin).OK("PUT", "", `{"registration_requires_admin_approval":true}`)
	if e := r.OK("POST", "/users", `{"username":"ana","password":"sunny-day"}`).Entity(); e["activated"] != true || r.Login(r.App, "ana", "sunny-day") == "" {
		t.Errorf("%v", e)
	}
	r.as(r.Admin).OK("PUT", "", `{"registration_requires_email_confirmation":true}`)
	if e := r.OK("POST", "/users", `{"username":"bo"}`).Entity(); e["activated"] != false {
		t.Errorf("%v", e)
	}
	// If the application requires email confirmation, even an administrator cannot create a user
	// with an invalid address.
	admin := r.as(r.Admin)
	admin.Fails("POST", "/users", `{"username":"cy","email":"cy at home"}`, 400, "illegal_argument")
	r.as(r.Admin).OK("PUT", "", `{"registration_requires_email_confirmation":false}`)
	admin.OK("POST", "/users", `{"username":"cy","email":"cy at home"}`)
}

// TestUserEmailValidation verifies that users cannot sign up with or change to an invalid email
// address. A user whom an administrator created with an invalid address can still be updated.
func TestUserEmailValidation(t *testing.T) {
	r := newSharedRest(t)
	a := r.Fails("POST", "/users", `{"username":"ana","email":"notmail","password":"sunny-day"}`, 400, "illegal_argument")
	if a.Fields["error_description"] != `invalid email address "notmail"` {
		t.Errorf("%s", a.Body)
	}
	r.Fails("PUT", "/users/ana", `{"email":"notmail","password":"sunny-day"}`, 400, "illegal_argument")
	for i, email := range []string{"", "ana@localhost", "o'hara+x@example.test", "zoë@exämple.org"} {
		r.OK("POST", "/users", fmt.Sprintf(`{"username":"u%d","email":%q}`, i, email))
	}
	r.as(r.Admin).OK("POST", "/users", `{"username":"old","email":"old mail","password":"sunny-day"}`)
	old := r.as(r.Login(r.App, "old", "sunny-day"))
	old.OK("PUT", "/users/old", `{"email":"old mail","city":"Oslo"}`)
	old.Fails("PUT", "/users/old", `{"email":"other mail"}`, 400, "illegal_argument")
	old.OK("PUT", "/users/old", `{"email":"old@example.test"}`)
}

// TestPasswordsInUpdates verifies that updating a user with PUT never changes the password or PIN.
// A body with a different password is rejected rather than silently ignored. A body with the
// current password is accepted, because some clients resend the body that created the user.
func TestPasswordsInUpdates(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/users", `{"username":"ana","password":"sunny-day","pin":"1234"}`)
	r.OK("POST", "/groups", `{"path":"g"}`)
	r.OK("POST", "/groups/g/users/ana", "")
	r.OK("POST", "/things", `{"name":"x"}`)
	r.OK("POST", "/things/x/likes/users/ana", "")
	token := r.Login(r.App, "ana", "sunny-day")
	for _, path := range []string{"/users/ana", "/users/me", "/user/ANA", "/groups/g/users/ana", "/things/x/likes/users/ana"} {
		for _, member := range []string{`"password":"rainy-day"`, `"Password":7`, `"pin":"9"`, `"pin":9`} {
			a := r.as(token).Request("PUT", path, `{"city":"Oslo",`+member+`}`)
			name := strings.ToLower(strings.Split(member, `"`)[1])
			route := map[string]string{"password": "/users/{user}/password", "pin": "/users/{user}/setpin"}[name]
			if sent := fmt.Sprint(a.Fields["error_description"]); a.Status != 400 || a.Code() != "illegal_argument" || !strings.Contains(sent, route) {
				t.Errorf("PUT %s with %s: %d %s", path, member, a.Status, a.Body)
			}
		}
		if city := r.OK("GET", "/users/ana", "").Entity()["city"]; city != nil {
			t.Errorf("PUT %s was rejected, but the city is now %v", path, city)
		}
		for _, member := range []string{`"password":null`, `"password":""`, `"password":"sunny-day"`, `"pin":"1234"`, `"pin":null`, `"oldpassword":"sunny-day","newpassword":"rainy-day"`} {
			if a := r.as(token).OK("PUT", path, `{"city":"Lugo",`+member+`}`); a.Entity()["city"] != "Lugo" {
				t.Errorf("PUT %s with %s: %s", path, member, a.Body)
			}
		}
		r.OK("PUT", "/users/ana", `{"city":null}`)
	}
	for _, path := range []string{"/users?ql=username='ana'", "/groups/g/users?ql=username='ana'", "/things/x/likes/users?ql=username='ana'"} {
		r.Fails("PUT", path, `{"city":"Oslo","password":"rainy-day"}`, 400, "illegal_argument")
		r.OK("PUT", path, `{"city":"Lugo","password":null}`)
	}
	if r.Login(r.App, "ana", "sunny-day") == "" || r.Login(r.App, "ana", "rainy-day") != "" {
		t.Error("a PUT of the user changed the password")
	}
	// Unlike an update, a PUT that creates a user does set the password.
	r.OK("PUT", "/users/bo", `{"password":"windy-day"}`)
	if r.Login(r.App, "bo", "windy-day") == "" {
		t.Error("user created by PUT cannot sign in with the password")
	}
}

func TestUserUpdateAndDelete(t *testing.T) {
	r := newSharedRest(t)
	e := r.OK("POST", "/users", `{"username":"ana","email":"a@example.test","password":"sunny-day"}`).Entity()
	id := fmt.Sprint(e["uuid"])
	a := r.OK("PUT", "/users/ana", `{"city":"Lugo","password":null,"pin":"","oldpassword":"x","newpassword":"y","metadata":{},"activated":false,"disabled":true,"username":null}`)
	r.WantProps(a.Entity(), fmt.Sprintf(`{"activated":true,"city":"Lugo","email":"a@example.test","picture":"%s","username":"ana"}`, e["picture"]))
	if r.Login(r.App, "ana", "sunny-day") == "" {
		t.Error("PUT changed the password or the account status")
	}
	if a := r.as(r.Admin).OK("PUT", "/users/ana", `{"disabled":true}`); a.Entity()["disabled"] != true {
		t.Errorf("disabled by an administrator: %s", a.Body)
	}
	if r.Login(r.App, "ana", "sunny-day") != "" {
		t.Error("disabled user was able to sign in")
	}
	r.as(r.Admin).OK("PUT", "/users/ana", `{"disabled":false}`)
	r.Fails("PUT", "/users/ana", `{"username":"Me"}`, 400, "illegal_argument")
	r.OK("POST", "/users", `{"username":"bo","email":"b@example.test"}`)
	r.Fails("PUT", "/users/ana", `{"username":"BO"}`, 400, "duplicate_unique_property_exists")
	r.Fails("PUT", "/users/ana", `{"email":"B@example.test"}`, 400, "duplicate_unique_property_exists")
	r.OK("PUT", "/users/a@example.test", `{"username":"anna"}`)
	r.Fails("GET", "/users/ana", "", 404, "service_resource_not_found")
	// A PUT to a nonexistent user creates the user, with the same rules as for registration.
	if a := r.OK("PUT", "/users/cy", `{"email":"c@example.test","password":"sunny-cy"}`); a.Entity()["username"] != "cy" || a.Entity()["activated"] != true || a.Entity()["picture"] == nil {
		t.Errorf("created by PUT: %s", a.Body)
	}
	if r.Login(r.App, "cy", "sunny-cy") == "" {
		t.Error("user created by PUT cannot sign in")
	}
	const other = "9b2f9a53-5f4e-4f0e-9d6e-2f1f5e1c8f10"
	r.Fails("PUT", "/users/"+other, `{"username":"dee"}`, 404, "service_resource_not_found")
	r.as(r.Admin).Fails("PUT", "/users/"+other, `{"city":"x"}`, 400, "required_property_not_found")
	if a := r.as(r.Admin).OK("PUT", "/users/"+other, `{"username":"dee"}`); a.Entity()["uuid"] != other {
		t.Errorf("created by UUID: %s", a.Body)
	}
	token := r.Login(r.App, "anna", "sunny-day")
	if a := r.as(token).OK("GET", "/users/me", ""); a.Entity()["uuid"] != id {
		t.Errorf("unexpected result for /users/me: %s", a.Body)
	}
	if a := r.OK("DELETE", "/users/anna", ""); a.Entity()["uuid"] != id {
		t.Errorf("deleted: %s", a.Body)
	}
	r.as(token).Fails("GET", "/users/me", "", 401, "auth_bad_access_token")
	if r.Login(r.App, "anna", "sunny-day") != "" {
		t.Error("deleted user was able to sign in")
	}
	r.OK("POST", "/users", `{"username":"anna","email":"a@example.test"}`)
	if r.Login(r.App, "anna", "sunny-day") != "" {
		t.Error("new user inherited the deleted user's password")
	}
}

func TestUsersMe(t *testing.T) {
	r := newSharedRest(t)
	for _, token := range []string{"", r.Admin} {
		r.as(token).Fails("GET", "/users/me", "", 404, "service_resource_not_found")
	}
	r.Fails("PUT", "/users/me", `{"a":1}`, 404, "service_resource_not_found")
	r.Fails("DELETE", "/users/me", "", 404, "service_resource_not_found")
	r.OK("POST", "/users", `{"username":"ana","password":"sunny-day"}`)
	me := r.as(r.Login(r.App, "ana", "sunny-day"))
	if a := me.OK("PUT", "/users/me", `{"city":"Lugo"}`); a.Entity()["city"] != "Lugo" || a.Entity()["username"] != "ana" {
		t.Errorf("PUT me: %s", a.Body)
	}
	if a := me.OK("GET", "/user/ME", ""); a.Entity()["city"] != "Lugo" {
		t.Errorf("GET me: %s", a.Body)
	}
	me.OK("DELETE", "/users/me", "")
}

func TestPassword(t *testing.T) {
	r := newRest(t)
	r.OK("POST", "/users", `{"username":"ana","email":"a@example.test","password":"sunny-day-1"}`)
	set := func(token, method, user, body string, status int, code string) {
		t.Helper()
		a, err := r.Do(method, r.App+"/users/"+user+"/password", token, body)
		if err != nil || a.Status != status || a.Code() != code {
			t.Errorf("%s %s %s: %v %d %s, want %d %s", method, user, body, err, a.Status, a.Body, status, code)
		}
		if status == 200 && (a.Fields["action"] != "set user password" || len(a.Fields) != 3) {
			t.Errorf("%s", a.Body)
		}
	}
	set("", "PUT", "ana", `{"oldpassword":"sunny-day-1","newpassword":"rainy-day-2"}`, 200, "")
	set("", "POST", "a@example.test", `{"password":"rainy-day-2","newpassword":"windy-day-3"}`, 200, "")
	set("", "PUT", "ana", `{"password":"windy-day-3","oldpassword":"wrong","newpassword":"windy-day-4"}`, 400, "auth_invalid_username_or_password")
	set("", "PUT", "ana", `{"oldpassword":"windy-day-3"}`, 400, "illegal_argument")
	set("", "PUT", "ana", `{"newpassword":"windy-day-4"}`, 400, "illegal_argument")
	set("", "PUT", "ana", `{"oldpassword":"windy-day-3","newpassword":"abc"}`, 400, "error_password_policy_violation")
	set("", "PUT", "nobody", `{"oldpassword":"x-x-x-x","newpassword":"windy-day-4"}`, 400, "auth_invalid_username_or_password")
	if r.Login(r.App, "ana", "windy-day-3") == "" {
		t.Error("cannot sign in with the most recently set password")
	}
	set(r.Admin, "PUT", "ana", `{"newpassword":"admin-made-5"}`, 200, "")
	set(r.Admin, "PUT", "nobody", `{"newpassword":"admin-made-5"}`, 404, "service_resource_not_found")
	set("", "PUT", "me", `{"oldpassword":"x","newpassword":"windy-day-4"}`, 404, "service_resource_not_found")
	token := r.Login(r.App, "ana", "admin-made-5")
	set(token, "PUT", "me", `{"newpassword":"mine-now-6"}`, 400, "illegal_argument")
	set(token, "PUT", "me", `{"oldpassword":"admin-made-5","newpassword":"mine-now-6"}`, 200, "")
	if r.Login(r.App, "ana", "mine-now-6") == "" {
		t.Error("password change through /users/me had no effect")
	}
}

// TestUsersCannotSetAccountStatus verifies that users cannot set account status properties such as
// "disabled", however the property name is spelled.
func TestUsersCannotSetAccountStatus(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	r.OK("POST", "/users", `{"username":"ben","password":"sunny-day-1"}`)
	if a, err := r.Do("PUT", r.App+"/users/ben", r.Admin, `{"disabled":true}`); err != nil || a.Entity()["disabled"] != true {
		t.Fatalf("%v %s", err, a.Body)
	}
	token := r.Login(r.App, "ana", "sunny-day-1")
	many := `"x":1`
	for i := range 20 {
		many += fmt.Sprintf(`,"x%d":1`, i)
	}
	for _, spelling := range []string{"disabled", "Disabled", "d\u0130sabled", "di\u017fabled", "dİſabled"} {
		for _, rest := range []string{`"x":1`, many} {
			a, err := r.Do("PUT", r.App+"/users/ben", token, `{`+rest+`,"`+spelling+`":false}`)
			if err != nil || a.Status != 200 || a.Entity()["disabled"] != true {
				t.Errorf("%s: %v %d %s", spelling, err, a.Status, a.Body)
			}
		}
	}
	if a, err := r.Do("POST", r.App+"/token", "", `{"grant_type":"password","username":"ben","password":"sunny-day-1"}`); err != nil || a.Code() != "invalid_grant" {
		t.Errorf("a disabled user: %v %s", err, a.Body)
	}
}

// TestDefaultAccessToUsers checks the access of each kind of caller to an application with
// restricted permissions.
func TestDefaultAccessToUsers(t *testing.T) {
	r := newRest(t)
	if a, err := r.Do("POST", "/management/orgs/acme/apps", r.Admin, `{"name":"shop"}`); err != nil || a.Status != 200 {
		t.Fatalf("%v %s", err, a.Body)
	}
	r.App = "/acme/shop"
	admin, guest := r.as(r.Admin), r
	admin.OK("POST", "/items", `{"name":"milk"}`)
	guest.OK("POST", "/users", `{"username":"ana","password":"sunny-day"}`)
	guest.OK("POST", "/user", `{"username":"bo","password":"sunny-bo"}`)
	phone := apitest.UUIDOf(t, guest.OK("POST", "/devices", `{"name":"phone"}`))
	guest.OK("PUT", "/device/"+phone, `{"badge":1}`)
	for _, request := range []string{
		"GET ", "PUT ", "GET /items", "GET /items/milk", "GET /items/none", "POST /items", "PUT /items/milk", "DELETE /items/milk", "DELETE /items", "GET /users", "GET /users/ana",
		"PUT /users/ana", "DELETE /users/ana", "POST /users/ana", "GET /devices", "PUT /devices", "PUT /devices?ql=", "DELETE /devices/phone", "GET /groups", "GET /items?ql=a", "PUT /users/me",
		"GET /items/milk/likes", "GET /hello", "GET /entities", "GET /rolenames", "GET /users/ana/feed", "DELETE /users/ana/activate",
	} {
		method, path, _ := strings.Cut(request, " ")
		guest.Fails(method, path, "", 401, "unauthorized")
	}
	// Endpoints that are linked from emails do not require authentication.
	for request, want := range map[string]string{
		"GET /users/resetpw": "200 ", "POST /users/resetpw": "400 illegal_argument", "GET /users/ana/resetpw?token=t": "200 ", "POST /user/ana/resetpw": "200 ",
		"GET /users/ana/activate?token=t": "400 illegal_argument", "GET /users/ana/confirm": "400 illegal_argument", "GET /users/none/reactivate": "200 ",
	} {
		method, path, _ := strings.Cut(request, " ")
		if a := guest.Request(method, path, ""); fmt.Sprint(a.Status, " ", a.Code()) != want {
			t.Errorf("%s: %d %s, want %s", request, a.Status, a.Body, want)
		}
	}
	guest.Fails("DELETE", "", "", 405, "unsupported_rest_operation")
	guest.Fails("GET", "/users/me", "", 404, "service_resource_not_found")
	ana := r.as(r.Login("/acme/shop", "ana", "sunny-day"))
	ana.OK("GET", "/items/milk", "")
	ana.OK("PUT", "/users/me", `{"city":"Lugo"}`)
	ana.OK("GET", "/users/bo", "")
	// A user's token is rejected by another application, even if that application allows guests.
	r.App = "/acme/sandbox"
	ana.Fails("GET", "/items", "", 401, "unauthorized")
	ana.Fails("GET", "/users/me", "", 401, "unauthorized")
	// An administrator of another organization has no access.
	if a, err := r.Do("POST", "/management/orgs", "", `{"organization":"evil","username":"eve","name":"Eve","email":"eve@example.test","password":"eve-secret"}`); err != nil || a.Status != 200 {
		t.Fatalf("%v %s", err, a.Body)
	}
	a, err := r.Do("POST", "/management/token", "", `{"grant_type":"password","username":"eve","password":"eve-secret"}`)
	if err != nil {
		t.Fatal(err)
	}
	eve := r.as(fmt.Sprint(a.Fields["access_token"]))
	for _, app := range []string{"/acme/shop", "/acme/sandbox"} {
		r.App = app
		eve.Fails("GET", "/items", "", 401, "unauthorized")
		eve.Fails("PUT", "/users/ana/password", `{"newpassword":"evil-evil"}`, 401, "unauthorized")
		eve.Fails("DELETE", "/users/ana", "", 401, "unauthorized")
	}
}
