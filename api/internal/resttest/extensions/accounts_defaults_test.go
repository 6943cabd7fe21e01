package extensions_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const (
	shortPassword = "7-chars"
	policyError   = "400 error_password_policy_violation"
	notAllowed    = "403 forbidden_service_operation"
)

// restrictShop changes the access mode of acme/shop to "owner".
func restrictShop(w *apitest.World) {
	w.T.Helper()
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/access", Token: w.Acme.Owner, Body: apitest.Object{"access": "owner"}})
}

func shopCall(method, path, token string, body any) apitest.Call {
	return apitest.Call{Method: method, Path: resttest.ShopPath + path, Token: token, Body: body}
}

// signUpInShop creates a user whose address is the name followed by @example.org.
func signUpInShop(w *apitest.World, token, name string) (uuid string) {
	w.T.Helper()
	user := apitest.Object{"username": name, "email": name + "@example.org", "password": apitest.Password}
	return w.OK(shopCall("POST", "/users", token, user)).Str("entities", 0, "uuid")
}

func TestOwnerApplicationRequiresLongPasswords(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	admin := w.Acme.Owner
	restrictShop(w)
	resttest.SetSignIn(w, apitest.Object{"anonymous": true})
	anonymous := w.OK(shopCall("POST", "/token", "", `{"grant_type":"anonymous"}`)).Str("access_token")
	link := reset(w, resttest.ShopUsers, "lee", resttest.ResetEmail, "lee@example.org")
	user := apitest.Object{"username": "ana", "email": "ana@example.org", "password": shortPassword}
	for _, c := range []apitest.Call{
		shopCall("POST", "/users", "", user),
		shopCall("POST", "/users", admin, user),
		shopCall("PUT", "/users/ana", admin, user),
		shopCall("POST", "/roles/admin/users", admin, user),
		shopCall("PUT", "/users/me/password", w.Acme.User, apitest.Object{"oldpassword": "pw4lee", "newpassword": shortPassword}),
		shopCall("PUT", "/users/lee/password", admin, apitest.Object{"newpassword": shortPassword}),
		shopCall("POST", "/users/me/_upgrade", anonymous, user),
		followLink(link, apitest.Object{"password1": shortPassword, "password2": shortPassword}),
		followLink(link, apitest.Object{"stranger": true, "newpassword": shortPassword}),
	} {
		if a := w.Rejected(policyError, c); !strings.Contains(a.Text, "at least 8 characters") {
			t.Errorf("%s %s: got %s, want the minimum length", c.Method, c.Path, a.Text)
		}
	}
	w.UserToken("acme/shop", "lee", "pw4lee")
	w.OK(shopCall("POST", "/users", "", `{"username":"ana","password":"8--chars"}`))
	w.OK(apitest.Call{Method: "POST", Path: "/other/shop/users", Body: user})
}

func TestOwnerApplicationMustEnablePins(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	admin := w.Acme.Owner
	w.OK(shopCall("POST", "/users/lee/setpin", admin, `{"pin":"1234"}`))
	restrictShop(w)
	calls := []apitest.Call{
		shopCall("POST", "/users", "", `{"username":"ana","pin":"5678"}`),
		shopCall("PUT", "/users/bo", admin, `{"username":"bo","pin":"5678"}`),
		shopCall("POST", "/users/me/setpin", w.Acme.User, `{"pin":"5678","password":"pw4lee"}`),
		shopCall("POST", "/users/lee/setpin", admin, `{"pin":"5678"}`),
	}
	for _, c := range calls {
		w.Rejected(notAllowed, c)
	}
	w.OK(signInPin("lee", "1234"))
	resttest.SetSignIn(w, apitest.Object{"pins": true})
	for _, c := range calls {
		w.OK(c)
	}
	w.OK(signInPin("ana", "5678"))
}

func TestOperatorDecidesOnPasswordsAndPins(t *testing.T) {
	t.Parallel()
	parsed, err := server.ParseSettings(map[string]any{"password-min-length": "4", "pin-sign-in": "true"})
	if err != nil {
		t.Fatal(err)
	}
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) {
		c.Accounts.ExplicitMinLength = parsed.Accounts.ExplicitMinLength
		c.Accounts.ExplicitPinSignIn = parsed.Accounts.ExplicitPinSignIn
	}})
	restrictShop(w)
	w.OK(shopCall("POST", "/users", "", `{"username":"ana","password":"1234","pin":"1"}`))
}

func TestSuspensionRevokesTokens(t *testing.T) {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorld(t))
	for name, update := range map[string]func(patch apitest.Object){
		"put": func(patch apitest.Object) { s.AsAdmin("PUT", "/users/put", patch) },
		"query": func(patch apitest.Object) {
			s.AsAdmin("PUT", "/users?ql="+url.QueryEscape("username = 'query'"), patch)
		},
		"batch": func(patch apitest.Object) {
			s.AsAdmin("POST", "/_batch", apitest.Object{"operations": []apitest.Object{{"method": "PUT", "path": "/users/batch", "body": patch}}})
		},
	} {
		signUpInShop(s.World, "", name)
		for property, suspended := range map[string]bool{"disabled": true, "activated": false} {
			me := shopCall("GET", "/users/me", s.UserToken("acme/shop", name, apitest.Password), nil)
			update(apitest.Object{property: !suspended, "city": "Oslo"})
			s.OK(me)
			update(apitest.Object{property: suspended})
			update(apitest.Object{property: !suspended})
			s.Rejected(resttest.AuthInvalid, me)
		}
	}
	s.OK(shopCall("GET", "/users/me", s.LeeToken, nil))
}

func TestRestoreDoesNotReviveTokens(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /users {"username":"ana","password":"s3same-pw"}`)
	enabled := w.snapshot("shop")
	w.run("shop", `PUT /users/ana {"disabled":true}`)
	disabled := w.snapshot("shop")
	w.restore("shop", enabled, "&replace=true")
	token, _ := w.Must("POST", "/acme/shop/token", "", `{"grant_type":"password","username":"ana","password":"s3same-pw"}`).Fields["access_token"].(string)
	w.restore("shop", disabled, "&replace=true")
	w.restore("shop", enabled, "&replace=true")
	a, err := w.Do("GET", "/acme/shop/users/me", token, "")
	if err != nil || a.Fields["error"] != "auth_invalid" {
		t.Errorf("got %s, %v; want a revoked token", a.Body, err)
	}
}

func isProven(w *apitest.World, name string) bool {
	w.T.Helper()
	return w.OK(shopCall("GET", "/users/"+name+"/_email", w.Acme.Owner, nil)).Get("data", "proven") == true
}

func TestEmailCodeKeepsAssignedPassword(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.SetSignIn(w, apitest.Object{"emailCode": true})
	signUpInShop(w, w.Acme.Owner, "ana")
	session := w.UserToken("acme/shop", "ana", apitest.Password)
	w.OK(shopCall("PUT", "/users/me", session, `{"name":"Ana"}`))
	w.OK(emailCodeGrant(w, "ana@example.org"))
	w.OK(resttest.SignInUser("ana"))
	w.OK(shopCall("GET", "/users/me", session, nil))
	if !isProven(w, "ana") {
		t.Error("the code has not proven the address")
	}

	migrated := apitest.Object{"username": "bo", "email": "bo@example.org", "password": apitest.Password, "created": 1_500_000_000_000}
	w.OK(shopCall("POST", "/users", w.Acme.Owner, migrated))
	w.OK(emailCodeGrant(w, "bo@example.org"))
	w.OK(resttest.SignInUser("bo"))

	// The password was not meant for the owner of a later address.
	signUpInShop(w, w.Acme.Owner, "di")
	created := time.Now().UnixMilli()
	waittest.Until(t, "a later millisecond", func() bool { return time.Now().UnixMilli() > created })
	w.OK(shopCall("PUT", "/users/di", w.Acme.Owner, `{"email":"cy@example.org"}`))
	w.OK(emailCodeGrant(w, "cy@example.org"))
	w.Rejected(resttest.InvalidGrant, resttest.SignInUser("di"))
}

func TestOwnerIsToldOfRemovedPassword(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.SetSignIn(w, apitest.Object{"emailCode": true})
	const address = "ana@example.org"
	signUpInShop(w, "", "ana")
	w.OK(emailCodeGrant(w, address))
	w.Rejected(resttest.InvalidGrant, resttest.SignInUser("ana"))
	if notice := w.Emails.Take(t, "user-sign-in-changed", address); !strings.Contains(notice.Text, "were removed") {
		t.Errorf("got the notice %q, want one about the removed password", notice.Text)
	}
	link := resttest.PathOf(w, w.Emails.Take(t, resttest.ResetEmail, address).Link)
	w.OK(followLink(link, apitest.Object{"password1": "a-new-password", "password2": "a-new-password"}))
	w.UserToken("acme/shop", "ana", "a-new-password")
}

func TestOnlyProofVerifiesAddress(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.OK(shopCall("PUT", "/users/lee", w.Acme.Owner, `{"confirmed":true}`))
	if isProven(w, "lee") {
		t.Error("a confirmed address counts as proven")
	}
	w.OK(shopCall("GET", "/users/lee/reactivate", "", nil))
	link := resttest.PathOf(w, w.Emails.Take(t, "user-address", "lee@example.org").Link)
	w.OK(followLink(link, apitest.Object{"password": "pw4lee"}))
	if !isProven(w, "lee") {
		t.Error("the link and the password have not proven the address")
	}
	w.OK(shopCall("PUT", "/users/me", w.Acme.User, `{"email":"new@example.org"}`))
	if isProven(w, "lee") {
		t.Error("a requested address counts as proven")
	}
}

func TestUnprovenAddressReceivesNoGrant(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	admin := w.Acme.Owner
	restrictShop(w)
	w.OK(shopCall("POST", "/groups", admin, `{"path":"staff"}`))
	grants := func(user string) []apitest.Call {
		return []apitest.Call{
			shopCall("POST", "/roles/admin/users/"+user, admin, nil),
			shopCall("PUT", "/groups/staff/users/"+user, admin, nil),
			shopCall("POST", "/users/"+user+"/roles/admin", admin, nil),
			shopCall("POST", "/users/"+user+"/groups/staff", admin, nil),
			shopCall("POST", "/users/"+user+"/rolenames", admin, `{"name":"admin"}`),
			shopCall("POST", "/users/"+user+"/permissions", admin, `{"permission":"get:/orders"}`),
		}
	}
	id := signUpInShop(w, "", "ana")
	w.OK(shopCall("POST", "/users", "", apitest.Object{"username": "boss@example.org", "password": apitest.Password}))
	for _, user := range []string{"ana@example.org", "BOSS@example.org"} {
		for _, c := range grants(user) {
			w.Rejected(resttest.IllegalArgument, c)
		}
	}
	w.OK(shopCall("PUT", "/users/_settings?allowDestructive=true", admin, `{"readOnly":["plan"]}`))
	const plan = `{"plan":"pro"}`
	for _, c := range []apitest.Call{
		shopCall("POST", "/users;ql=email='ana@example.org'/roles/admin", admin, nil),
		shopCall("POST", "/users/all;ql=EMAIL='a*'/groups/staff", admin, nil),
		shopCall("POST", "/users;ql=username='boss@example.org'/roles/admin", admin, nil),
		shopCall("PUT", "/users/ana@example.org", admin, plan),
		shopCall("PUT", "/users?ql=email='a*'", admin, plan),
		shopCall("PUT", "/users?ql=username='boss@example.org'", admin, plan),
		shopCall("POST", "/_batch", admin, `{"operations":[{"method":"PUT","path":"/users/ana@example.org","add":{"plan":1}}]}`),
	} {
		if got := w.Rejected(resttest.IllegalArgument, c); !strings.Contains(got.Text, "by its UUID") {
			t.Errorf("%s: got %s, want the remedy", c.Path, got.Text)
		}
	}
	w.OK(shopCall("PUT", "/users/ana@example.org", admin, `{"city":"Oslo","disabled":false}`))
	w.OK(shopCall("PUT", "/users?ql=username='ana'", admin, plan))
	w.OK(shopCall("POST", "/users;ql=username='ana'/roles/admin", admin, nil))
	signUpInShop(w, admin, "assigned")
	w.OK(shopCall("PUT", "/users/assigned@example.org", admin, plan))
	w.OK(shopCall("POST", "/users;ql=email='assigned@example.org'/groups/staff", admin, nil))
	w.OK(shopCall("PUT", "/users/lee", admin, `{"proven":true}`))
	for _, user := range []string{id, "assigned@example.org", "lee@example.org"} {
		for _, c := range grants(user) {
			w.OK(c)
		}
	}
	w.OK(shopCall("DELETE", "/roles/admin/users/ana@example.org", admin, nil))
}

func TestUserCannotPublishAsAnother(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	as := func(user string) string { return `{"verb":"post","actor":{"uuid":"` + user + `"}}` }
	forged := as(signUpInShop(w, "", "ana"))
	w.OK(shopCall("POST", "/users/me/activities", w.Acme.User, forged))
	restrictShop(w)
	for _, path := range []string{"/users/me/activities", "/users/me/feed"} {
		w.Rejected(notAllowed, shopCall("POST", path, w.Acme.User, forged))
		w.OK(shopCall("POST", path, w.Acme.User, as(w.Acme.UserID)))
	}
	w.OK(shopCall("POST", "/users/me/activities", w.Acme.User, `{"verb":"post"}`))
	w.OK(shopCall("POST", "/users/me/feed", w.Acme.User, `{"verb":"post","actor":{"displayName":"Lee"}}`))
	w.OK(shopCall("POST", "/users/lee/activities", w.Acme.Owner, forged))
}

func TestEmailedLinkIgnoresHostHeader(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true})
	req, err := http.NewRequest("POST", w.URL+resttest.ShopUsers+"/resetpw", strings.NewReader(`{"email":"lee"}`))
	if err != nil {
		t.Fatal(err)
	}
	req.Host = "evil.example" // The connection still goes to the test server.
	req.Header.Set("Content-Type", "application/json")
	if _, err := w.Send(req); err != nil {
		t.Fatal(err)
	}
	if link := w.Emails.Take(t, resttest.ResetEmail, "lee@example.org").Link; !strings.HasPrefix(link, resttest.ShopUsers) {
		t.Errorf("got the link %s, want only a path", link)
	}
}

func TestPasswordIsNeverAnOrdinaryProperty(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	restrictShop(w)
	for _, name := range []string{"pasword", "passwordConfirm", "confirm_password", "password2", "passwd", "new_password"} {
		w.Rejected(resttest.IllegalArgument, shopCall("POST", "/users", "", apitest.Object{"username": "ana", name: apitest.Password}))
		w.Rejected(resttest.IllegalArgument, shopCall("PUT", "/users/me", w.Acme.User, apitest.Object{name: apitest.Password}))
	}
	w.OK(shopCall("POST", "/users", "", apitest.Object{"username": "ana", "password": apitest.Password, "passwordHint": "pet", "passport": "x"}))
	w.OK(shopCall("PUT", "/users/me", w.Acme.User, `{"passwordConfirm":null,"password2":""}`))
}

func TestAdministratorsActorIsNotASquatter(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	signUpInShop(w, "", "ana")
	for _, actor := range []string{`{"email":"ana@example.org"}`, `{"username":"bot","email":"lee@example.org"}`} {
		posted := w.OK(shopCall("POST", "/activities", w.Acme.Owner, `{"verb":"post","actor":`+actor+`}`))
		if id := posted.Get("entities", 0, "actor", "uuid"); id != nil {
			t.Errorf("%s got the UUID %v", actor, id)
		}
	}
}
