package usergrid_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"github.com/trellisdb/trellis/api/apitest"
)

// command sends a request that performs an action on a user. It checks that the response reports
// the given action and has no "path" or "application" field.
func (r *rest) command(method, path, body, action string) apitest.Response {
	r.Helper()
	a := r.Request(method, path, body)
	if a.Status != 200 || a.Fields["action"] != action || a.Fields["path"] != nil || a.Fields["application"] != nil {
		r.Errorf("%s %s: %d %s, want %s", method, path, a.Status, a.Body, action)
	}
	return a
}

// asSuperuser sends a request as the superuser, using Basic authentication.
func (r *rest) asSuperuser(method, path, body string) apitest.Response {
	r.Helper()
	req, err := http.NewRequest(method, r.URL+r.App+path, strings.NewReader(body))
	if err != nil {
		r.Fatal(err)
	}
	req.SetBasicAuth(apitest.SuperuserName, apitest.SuperuserPassword)
	a, err := r.Send(req)
	if err != nil {
		r.Fatal(err)
	}
	return a
}

func TestDeactivate(t *testing.T) {
	s := newRestrictedApp(t)
	s.grant("post:/users/bo/deactivate", "get:/users/bo", "get:/items")
	s.mayNot("POST /users/ana/deactivate", "POST /users/me/deactivate")
	a := s.ana.command("POST", "/users/BO/deactivate", "", "Deactivate user")
	e := a.Entity()
	if e["username"] != "bo" || e["activated"] != false || apitest.Number(e["deactivated"]) < 1e12 || e["metadata"] == nil {
		t.Errorf("%s", a.Body)
	}
	s.bo.Fails("GET", "/users/me", "", 401, "auth_invalid")
	if a, err := s.bo.Do("POST", "/acme/shop/token", "", `{"grant_type":"password","username":"bo","password":"sunny-day-1"}`); err != nil || a.Code() != "invalid_grant" || a.Fields["error_description"] != "user not activated" {
		t.Errorf("%v %s", err, a.Body)
	}
	s.ana.OK("GET", "/items", "") // Deactivating one user must not revoke another user's token.
	a = s.admin.OK("PUT", "/users/bo", `{"activated":true}`)
	if a.Entity()["deactivated"] != nil {
		t.Errorf("%s", a.Body)
	}
	s.bo.Fails("GET", "/users/me", "", 401, "auth_invalid") // Revoked tokens stay revoked.
	s.guest.Login("/acme/shop", "bo", "sunny-day-1")
	s.admin.Fails("POST", "/users/none/deactivate", "", 404, "service_resource_not_found")
	s.admin.Fails("GET", "/users/bo/deactivate", "", 405, "unsupported_service_operation")
	s.admin.Fails("PUT", "/users/bo/deactivate/x", "{}", 405, "unsupported_service_operation")
	s.guest.Fails("POST", "/users/bo/deactivate", "", 401, "unauthorized")
}

func TestPins(t *testing.T) {
	_, r := newDefaultApp(t)
	sent := func(pin string) {
		t.Helper()
		if got := r.Emails.Take(t, "user-pin", "ana@example.test"); !strings.Contains(got.Text, pin) {
			t.Errorf("sent %s, want %s", got.Text, pin)
		}
	}
	ana := apitest.UUIDOf(t, r.OK("POST", "/users", `{"username":"ana","email":"ana@example.test","pin":1234}`))
	r.OK("POST", "/users", `{"username":"bo"}`)
	r.command("POST", "/users/ana/sendpin", "", "retrieve user pin")
	sent("1234")
	r.command("POST", "/users/ana/setpin", `{"pin":"7777"}`, "set user pin")
	r.command("POST", "/users/"+ana+"/sendpin", "", "retrieve user pin")
	sent("7777")
	r.Fails("GET", "/users/ana/setpin?pin=8888", "", 405, "unsupported_service_operation")
	r.Fails("GET", "/users/ana/sendpin", "", 405, "unsupported_service_operation")
	if status, _, text := r.Exchange("POST", r.App+"/users/ana/setpin", "pin=9999", "Content-Type", "application/x-www-form-urlencoded", "Authorization", "Bearer "+r.Admin); status != 200 || strings.Contains(text, `9999"`) {
		t.Errorf("form-encoded request: %d %s", status, text)
	}
	r.command("POST", "/users/ana/sendpin", "", "retrieve user pin")
	sent("9999")
	r.Fails("PUT", "/users/ana", `{"pin":"0000"}`, 400, "illegal_argument")
	r.command("POST", "/users/ana/sendpin", "", "retrieve user pin")
	sent("9999")
	r.Fails("POST", "/users/bo/sendpin", "", 404, "service_resource_not_found")
	r.Fails("POST", "/users/none/sendpin", "", 404, "service_resource_not_found")
	r.Fails("POST", "/users/ana/setpin", `{}`, 400, "illegal_argument")
	r.Fails("POST", "/users/ana/setpin", `{"pin":"`+strings.Repeat("1", 200)+`"}`, 400, "illegal_argument")
	r.Fails("PUT", "/users/ana/setpin", `{"pin":"1"}`, 405, "unsupported_service_operation")
	if body := r.OK("GET", "/users/ana", "").Body; strings.Contains(body, "pin") {
		t.Errorf("%s", body)
	}
}

// TestRoleCanBeRecreatedWithSourceUUID simulates Usergrid's migration tool. If a role has different
// UUIDs on the source and destination servers, the tool deletes the role on the destination and
// recreates it with the source's UUID.
func TestRoleCanBeRecreatedWithSourceUUID(t *testing.T) {
	r := newSharedRest(t)
	const role = `{"uuid":"0a1b2c32-ad85-11e4-8a6f-0242ac110002","type":"role","name":"default","roleName":"default","title":"Default","created":1423170728138,"modified":1423170728139}`
	path := "/roles/0a1b2c32-ad85-11e4-8a6f-0242ac110002"
	r.Fails("PUT", path, role, 400, "duplicate_unique_property_exists")
	r.OK("DELETE", "/roles/default", "")
	r.Fails("DELETE", "/roles/default", "", 404, "service_resource_not_found")
	r.OK("PUT", path, role)
	r.OK("POST", path+"/permissions", `{"permission":"get:/things/**"}`)
	if e := r.OK("GET", "/roles/default", "").Entity(); apitest.Number(e["created"]) != 1423170728138 || apitest.Number(e["modified"]) != 1423170728139 {
		t.Errorf("the role is %v", e)
	}
}

// TestCredentialsTransfer reads one user's credentials and assigns them to another user.
func TestCredentialsTransfer(t *testing.T) {
	r := newRest(t)
	r.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	r.OK("POST", "/users", `[{"username":"bo"},{"username":"cy"}]`)
	a := r.asSuperuser("GET", "/users/ana/credentials", "")
	c, _ := a.Fields["credentials"].(map[string]any)
	if a.Status != 200 || a.Fields["action"] != "get user credentials" || c["recoverable"] != false || c["encrypted"] != true || c["cipher"] != "bcrypt" || apitest.Number(c["createDate"]) < 1e12 {
		t.Fatalf("%s", a.Body)
	}
	back, err := json.Marshal(map[string]any{"credentials": c})
	if err != nil {
		t.Fatal(err)
	}
	if a := r.asSuperuser("PUT", "/users/bo/credentials", string(back)); a.Status != 200 {
		t.Errorf("%s", a.Body)
	}
	r.Login(r.App, "bo", "sunny-day-1")
	// Usergrid stores password hashes in base64.
	hash, err := bcrypt.GenerateFromPassword([]byte("rainy-day-2"), 4)
	if err != nil {
		t.Fatal(err)
	}
	for _, secret := range []string{base64.RawURLEncoding.EncodeToString(hash), base64.StdEncoding.EncodeToString(hash), strings.Replace(string(hash), "$2a$", "$2y$", 1)} {
		if a := r.asSuperuser("PUT", "/users/bo/credentials", `{"credentials":{"secret":"`+secret+`","cryptoChain":["bcrypt"],"hashType":null}}`); a.Status != 200 {
			t.Errorf("%s", a.Body)
		}
		r.Login(r.App, "bo", "rainy-day-2")
		if a := r.asSuperuser("GET", "/users/bo/credentials", ""); !strings.Contains(a.Body, `"secret":"`+secret+`"`) {
			t.Errorf("%s", a.Body)
		}
	}
	// A password hash in a legacy format such as MD5 is accepted, and is replaced with a bcrypt
	// hash when the user signs in.
	const md5 = "YWYyMDRmZDlmY2MxZDk0MTViNGNlZjJiNzJmYzlkNmI" // hash of the password "pw4lee"
	if a := r.asSuperuser("PUT", "/users/bo/credentials", `{"credentials":{"secret":"`+md5+`","cryptoChain":["md5"]}}`); a.Status != 200 {
		t.Errorf("%s", a.Body)
	}
	if a := r.asSuperuser("GET", "/users/bo/credentials", ""); !strings.Contains(a.Body, `"secret":"`+md5+`","cryptoChain":["md5"]`) {
		t.Errorf("%s", a.Body)
	}
	for range 2 {
		r.Login(r.App, "bo", "pw4lee")
		if a := r.asSuperuser("GET", "/users/bo/credentials", ""); !strings.Contains(a.Body, `"secret":"$2a$`) {
			t.Errorf("%s", a.Body)
		}
	}
	// The server stores a malformed or excessively expensive password hash as sent, but no password
	// matches it.
	for _, secret := range []string{string(hash[:20]), "x", strings.Replace(string(hash), "$04$", "$31$", 1)} {
		if a := r.asSuperuser("PUT", "/users/bo/credentials", `{"credentials":{"secret":"`+secret+`"}}`); a.Status != 200 {
			t.Errorf("%s", a.Body)
		}
		if a, err := r.Do("POST", r.App+"/token", "", `{"grant_type":"password","username":"bo","password":"rainy-day-2"}`); err != nil || a.Code() != "invalid_grant" {
			t.Errorf("%s: %v %s", secret, err, a.Body)
		}
	}
	for _, body := range []string{``, `{}`, `{"credentials":{}}`, `{"credentials":7}`, `{"credentials":{"secret":7}}`, `{"credentials":{"secret":"x","cryptoChain":["rot13"]}}`, `{"credentials":{"secret":"` + strings.Repeat("x", 5000) + `"}}`} {
		if a := r.asSuperuser("PUT", "/users/bo/credentials", body); a.Status != 400 || a.Code() != "illegal_argument" {
			t.Errorf("%.60s: %s", body, a.Body)
		}
	}
	if a := r.asSuperuser("GET", "/users/cy/credentials", ""); a.Status != 200 || a.Fields["credentials"] != nil {
		t.Errorf("without a password: %s", a.Body)
	}
	if a := r.asSuperuser("GET", "/users/none/credentials", ""); a.Status != 404 {
		t.Errorf("%s", a.Body)
	}
	for _, who := range []string{r.Admin, "", r.Login(r.App, "ana", "sunny-day-1")} {
		r.as(who).Fails("GET", "/users/ana/credentials", "", 401, "unauthorized")
		r.as(who).Fails("PUT", "/users/ana/credentials", string(back), 401, "unauthorized")
	}
}

// TestUserSecretsAreNeverReturned checks the responses that contain users for leaked credentials.
func TestUserSecretsAreNeverReturned(t *testing.T) {
	r := newRest(t)
	const secret = "sunny-day-secret"
	body := `{"username":"ana","password":"` + secret + `","pin":"` + secret + `","credentials":{"a":"` + secret + `"},"credentialsHistory":["` + secret + `"],"oldpassword":"` + secret + `","newpassword":"` + secret + `"}`
	show := func(a apitest.Response) {
		t.Helper()
		if strings.Contains(a.Body, secret) || strings.Contains(a.Body, "$2a$") {
			t.Errorf("%s", a.Body)
		}
	}
	show(r.OK("POST", "/users", body))
	r.OK("POST", "/groups", `{"path":"g"}`)
	show(r.OK("POST", "/groups/g/users", strings.Replace(body, `"ana"`, `"bo"`, 1)))
	show(r.OK("PUT", "/users/ana", strings.Replace(body, `"username":"ana",`, "", 1)))
	show(r.OK("PUT", "/groups/g/users/bo", strings.Replace(body, `"username":"ana",`, "", 1)))
	show(r.OK("PUT", "/users/cy", strings.Replace(body, `"username":"ana",`, "", 1)))
	for _, path := range []string{"/users", "/users/ana", "/groups/g/users", "/users/ana/groups", "/users?ql=select *", "/users?ql=select password,pin,credentials", "/users/indexes"} {
		show(r.OK("GET", strings.ReplaceAll(path, " ", "%20"), ""))
	}
	for _, property := range []string{"password", "pin", "credentials.a"} {
		if n := len(r.Query("/users", property+" = '"+secret+"'").Entities()); n != 0 {
			t.Errorf("secret property %s can be queried", property)
		}
	}
	for _, user := range []string{"ana", "bo", "cy"} {
		r.Login(r.App, user, secret)
	}
}

// TestUserLookupByAnyIdentifier verifies that a path can identify a user by UUID, username or email
// address.
func TestUserLookupByAnyIdentifier(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/users", `{"username":"ana","email":"e'mail+1@example.test"}`)
	r.OK("POST", "/users", `{"username":"bo@example.test"}`)
	r.OK("POST", "/users", `{"username":"cy","email":"cy@example.test"}`)
	r.Fails("POST", "/users", `{"username":"eve","email":"BO@example.test"}`, 400, "duplicate_unique_property_exists")
	r.Fails("POST", "/users", `{"username":"CY@example.test"}`, 400, "duplicate_unique_property_exists")
	r.OK("POST", "/users", `{"username":"dee@example.test","email":"other@example.test"}`)
	r.OK("POST", "/users", `{"username":"what a name; isn't it?"}`)
	for path, want := range map[string]string{
		"/users/e%27mail+1@example.test": "ana", "/users/E'MAIL+1@example.test": "ana", "/users/bo@example.test": "bo@example.test", "/users/bo@example.test?force=name": "bo@example.test",
		"/users/cy@example.test?force=email": "cy", "/users/dee@example.test": "dee@example.test", "/users/ana?force=name": "ana", "/users/what%20a%20name;%20isn't%20it%3f": "what a name; isn't it?",
	} {
		if got := fmt.Sprint(r.OK("GET", path, "").Entity()["username"]); got != want {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
	r.Fails("GET", "/users/ana?force=email", "", 404, "service_resource_not_found")
	r.Fails("GET", "/users/bo@example.test?force=email", "", 404, "service_resource_not_found")
	r.Fails("GET", "/users/dee@example.test?force=email", "", 404, "service_resource_not_found")
	r.Fails("POST", "/users", `{"username":"ME"}`, 400, "illegal_argument")
	r.Fails("PUT", "/users/ana", `{"username":"Me"}`, 400, "illegal_argument")
	r.OK("DELETE", "/users/ana", "")
	r.OK("POST", "/users", `{"username":"ana","email":"e'mail+1@example.test"}`)
	if a := r.Query("/users", "username = 'x' or email = 'cy@example.test'"); len(a.Entities()) != 1 {
		t.Errorf("availability: %s", a.Body)
	}
}

// TestFollowerListsSupportQueries verifies that the lists of followers and followed users can be
// queried.
func TestFollowerListsSupportQueries(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/users", `[{"username":"ana","age":1},{"username":"bo","age":2},{"username":"cy","age":3}]`)
	a := r.OK("POST", "/users/ana/following/users/cy", "")
	if a.Entity()["username"] != "cy" || !strings.HasSuffix(fmt.Sprint(a.Fields["path"]), "/following") {
		t.Errorf("%s", a.Body)
	}
	r.OK("POST", "/users/bo/following/users/cy", "")
	r.OK("POST", "/users/ana/following/ana", "") // Users can follow themselves.
	if got := usernames(r.OK("GET", "/users/cy/followers", "")); got != "bo ana" {
		t.Errorf("followers %s", got)
	}
	if got := usernames(r.Query("/users/cy/followers", "age < 2")); got != "ana" {
		t.Errorf("followers filtered by age = %s, want ana", got)
	}
	first := r.OK("GET", "/users/cy/followers?limit=1", "")
	if next := r.OK("GET", "/users/cy/followers?limit=1&cursor="+first.Cursor(), ""); usernames(first) != "bo" || usernames(next) != "ana" {
		t.Errorf("pages: %s %s", usernames(first), usernames(next))
	}
	for _, path := range []string{"/users/ana/connections", "/users/cy/connecting"} {
		if a := r.OK("GET", path, ""); len(a.Entities()) != 0 {
			t.Errorf("%s: %s", path, a.Body)
		}
	}
	if got := usernames(r.OK("GET", "/users/cy/connecting/following", "")); got != "bo ana" {
		t.Errorf("connecting/following: %s", got)
	}
}
