package usergrid_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestConfirmationOfUsers verifies that users must confirm their email address before signing in if
// the application requires it.
func TestConfirmationOfUsers(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.SetShopProperties(w, apitest.Object{"registration_requires_email_confirmation": true})
	made := resttest.RegisterUser(w, "kim")
	id := made.Str("entities", 0, "uuid")
	m := w.Emails.Take(t, "user-confirmation", "kim@example.org")
	if !strings.HasPrefix(m.Link, w.URL+"/acme/shop/users/"+id+"/_confirm?token=ZW0t") {
		t.Errorf("%+v", m)
	}
	script := apitest.Call{Path: strings.TrimPrefix(m.Link, w.URL), Header: map[string]string{"Accept": "application/json"}}
	if got := w.Rejected(resttest.IllegalArgument, script); !strings.Contains(got.Text, "send POST") {
		t.Errorf("error has no remedy: %s", got.Text)
	}
	w.Rejected(resttest.InvalidGrant, resttest.SignInUser("kim"))
	token := resttest.TokenIn(m)
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/shop/users/me", Token: token})
	for _, path := range []string{
		"/acme/shop/users/lee/confirm?token=" + token, "/acme/shop/users/kim/activate?token=" + token, "/other/shop/users/lee/confirm?token=" + token,
		"/acme/shop/users/kim/confirm?token=" + token[:50] + "xx",
	} {
		w.Rejected(resttest.IllegalArgument, apitest.Call{Path: path})
	}
	w.Rejected(resttest.IllegalArgument, apitest.Call{Path: "/acme/shop/users/nobody/confirm?token=" + token})
	w.Rejected(resttest.ResourceNotFound, apitest.Call{Path: "/acme/shop/users/nobody/confirm?token=" + token, Token: w.Acme.Owner})
	for range 2 {
		if a := w.OK(apitest.Call{Path: resttest.PathOf(w, m.Link)}); a.Str("action") != "confirm user" {
			t.Error(a.Text)
		}
	}
	if m := w.Emails.Take(t, "user-activated", "kim@example.org"); m.Link != "" {
		t.Errorf("%+v", m)
	}
	kim := w.OK(resttest.SignInUser("kim")).Str("access_token")
	if a := w.OK(apitest.Call{Path: "/acme/shop/users/me", Token: kim}); a.Get("entities", 0, "confirmed") != true || a.Get("entities", 0, "activated") != true {
		t.Error(a.Text)
	}
	// A confirmation link does not reactivate a deactivated user.
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/kim/deactivate", Token: w.Acme.Owner})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Path: resttest.PathOf(w, m.Link)})
	w.OK(apitest.Call{Path: "/acme/shop/users/kim/reactivate"})
	w.Rejected(resttest.InvalidGrant, resttest.SignInUser("kim"))
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/kim", Token: w.Acme.Owner, Body: apitest.Object{"activated": true}})
	w.OK(resttest.SignInUser("kim"))

	// The confirmation email is sent regardless of how the user is created, and can be requested
	// again.
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Token: w.Acme.Owner, Body: []apitest.Object{
		{"username": "a", "email": "a@example.org", "password": apitest.Password}, {"username": "a", "email": "twice@example.org"}, {"username": "b", "email": "b@example.org"}}})
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/c", Token: w.Acme.Owner, Body: apitest.Object{"email": "c@example.org"}})
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/c", Token: w.Acme.Owner, Body: apitest.Object{"city": "Oslo"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/groups", Token: w.Acme.Owner, Body: apitest.Object{"path": "g"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/groups/g/users", Token: w.Acme.Owner, Body: apitest.Object{"username": "d", "email": "d@example.org"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Token: w.Acme.Owner, Body: apitest.Object{"username": "nomail"}})
	for _, name := range []string{"a", "b", "c", "d"} {
		w.Emails.Take(t, "user-confirmation", name+"@example.org")
	}
	w.OK(apitest.Call{Path: "/acme/shop/users/a/reactivate"})
	again := w.Emails.Take(t, "user-confirmation", "a@example.org")
	w.OK(apitest.Call{Path: resttest.PathOf(w, again.Link), Header: map[string]string{"Accept": "text/html"}})
	w.Emails.Take(t, "user-activated", "a@example.org")
	w.OK(resttest.SignInUser("a"))
	w.Rejected("400 duplicate_unique_property_exists", apitest.Call{Method: "POST", Path: "/acme/shop/users", Body: apitest.Object{"username": "a", "email": "more@example.org"}})
	for _, m := range w.Emails.All() {
		t.Errorf("unexpected email: %+v", m)
	}
}

func TestApprovalOfUsers(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/users/otherowner", Token: w.Super})
	resttest.SetShopProperties(w, apitest.Object{"registration_requires_admin_approval": true, "registration_requires_email_confirmation": true, "notify_admin_of_new_users": true})
	resttest.RegisterUser(w, "kim")
	confirm := w.Emails.Take(t, "user-confirmation", "kim@example.org")
	a := w.OK(apitest.Call{Path: resttest.PathOf(w, confirm.Link)})
	if a.Str("status") != "confirmed_awaiting_activation" {
		t.Error(a.Text)
	}
	w.Emails.Take(t, "user-confirmed", "kim@example.org")
	w.Rejected(resttest.InvalidGrant, resttest.SignInUser("kim"))
	activate := w.Emails.Take(t, "admin-user-activation", "acme@example.org")
	w.Emails.Take(t, "admin-user-activation", "other@example.org")
	if !strings.Contains(activate.Subject, "kim@example.org") {
		t.Errorf("%+v", activate)
	}
	if a := w.OK(apitest.Call{Path: resttest.PathOf(w, activate.Link)}); a.Str("action") != "activate user" {
		t.Error(a.Text)
	}
	w.Emails.Take(t, "user-activated", "kim@example.org")
	w.Emails.Take(t, "admin-user-activated", "acme@example.org")
	w.OK(resttest.SignInUser("kim"))
	resttest.SetShopProperties(w, apitest.Object{"registration_requires_email_confirmation": false})
	resttest.RegisterUser(w, "pat")
	w.OK(apitest.Call{Path: resttest.PathOf(w, w.Emails.Take(t, "admin-user-activation", "acme@example.org").Link)})
	w.OK(resttest.SignInUser("pat"))
}

// TestForgottenPasswordOfUser verifies the password reset flow for application users.
func TestForgottenPasswordOfUser(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	html := map[string]string{"Accept": "text/html"}
	form := w.OK(apitest.Call{Path: "/acme/shop/users/resetpw"})
	if !strings.Contains(form.Text, `name="email"`) {
		t.Error(form.Text)
	}
	for _, who := range []string{"lee@example.org", "nobody"} {
		if a := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/resetpw", Type: resttest.FormType, Body: apitest.Form("email", who), Header: html}); !strings.Contains(a.Text, "instructions") {
			t.Error(a.Text)
		}
	}
	m := w.Emails.Take(t, "user-password-reset", "lee@example.org")
	path, _, _ := strings.Cut(resttest.PathOf(w, m.Link), "?")
	if path != "/acme/shop/users/"+w.Acme.UserID+"/resetpw" {
		t.Errorf("%+v", m)
	}
	if a := w.OK(apitest.Call{Path: resttest.PathOf(w, m.Link)}); !strings.Contains(a.Text, `name="password1"`) {
		t.Error(a.Text)
	}
	// The password reset token is not valid for a user with the same name in another organization.
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/other/shop/users/lee/resetpw", Body: apitest.Object{"token": resttest.TokenIn(m), "password1": "next-one", "password2": "next-one"}})
	set := apitest.Call{Method: "POST", Path: path, Type: resttest.FormType, Body: apitest.Form("token", resttest.TokenIn(m), "password1", "next-one", "password2", "next-one"), Header: html}
	if a := w.OK(set); !strings.Contains(a.Text, "password set") {
		t.Error(a.Text)
	}
	if a := w.OK(set); !strings.Contains(a.Text, "invalid token") {
		t.Error(a.Text)
	}
	w.UserToken("acme/shop", "lee", "next-one")
	w.UserToken("other/shop", "lee", "pw4lee")
	w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/acme/shop/users/me", Token: w.Acme.User})
}

// TestSignInWithPin verifies the pin grant.
func TestSignInWithPin(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	sign := func(who, pin string) apitest.Call {
		return apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: apitest.Object{"grant_type": "pin", "username": who, "pin": pin}}
	}
	w.Rejected(resttest.InvalidGrant, sign("lee", ""))
	w.Rejected(resttest.InvalidGrant, sign("lee", "1234"))
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/lee/setpin", Token: w.Acme.Owner, Body: apitest.Object{"pin": "1234"}})
	a := w.OK(sign("LEE@example.org", "1234"))
	w.Usable(a.Str("access_token"), "/acme/shop/users/me")
	for i := range 60 {
		if a := w.Request(sign("lee", fmt.Sprint(i))); a.Status == 429 {
			return
		} else if a.Error() != resttest.InvalidGrant {
			t.Fatal(a.Text)
		}
	}
	t.Error("PIN guesses are not throttled")
}

// TestAudit verifies that each account operation is logged once and without secrets.
func TestAudit(t *testing.T) {
	apitest.RequireExtension(t, "audit")
	t.Parallel()
	w := apitest.NewWorld(t)
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Token: w.Acme.Owner, Body: apitest.Object{"name": "noted"}, Header: map[string]string{"X-Request-Id": "req-1"}})
	w.Rejected("409 application_already_exists", apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Token: w.Acme.Owner, Body: apitest.Object{"name": "noted"}, Header: map[string]string{"X-Request-Id": "req-2"}})
	w.OK(apitest.Call{Path: "/management/orgs/acme/apps", Token: w.Acme.Owner, Header: map[string]string{"X-Request-Id": "req-3"}})
	var lines []string
	for line := range strings.Lines(w.Log.String()) {
		if strings.Contains(line, "audit event") && strings.Contains(line, "request=req-") && strings.Contains(line, "result=success") {
			lines = append(lines, line)
		}
	}
	if len(lines) != 1 {
		t.Fatalf("%q", lines)
	}
	for _, fact := range []string{
		"request=req-1", `route="POST /management/orgs/{org}/apps"`, "action=application.create", "by=admin", "caller=" + w.Acme.OwnerID, "username=acmeowner",
		"organization=acme", "application=acme/noted", "address=127.0.0.1", "level=INFO",
	} {
		if !strings.Contains(lines[0], fact) {
			t.Errorf("%s is not in %s", fact, lines[0])
		}
	}
}
