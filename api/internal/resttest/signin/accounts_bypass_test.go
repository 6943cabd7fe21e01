package resttest_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/accounts"
	"github.com/trellisdb/trellis/api/server"
)

const limited = "429 too_many_requests"

func TestProviderSignInFollowsRegistrationSettings(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) {
		c.Services = []accounts.Service{{Name: "facebook", Parameter: "fb_access_token", Prefix: "fb_", Check: facebook}}
	}})
	signIn := func(app, token string) call { return call{Path: app + "/auth/facebook?fb_access_token=" + token} }

	w.OK(call{Method: "PUT", Path: "/acme/sandbox", Token: w.Acme.Owner, Body: object{"registration_requires_admin_approval": true}})
	for range 2 {
		w.Rejected(grant, signIn("/acme/sandbox", "of-ann"))
	}
	w.OK(call{Path: pathOf(w, w.Emails.Take(t, "admin-user-activation", "acme@example.org").Link)})
	w.OK(signIn("/acme/sandbox", "of-ann"))

	// A user who signs in through an identity provider can skip email confirmation only if the
	// provider has verified the address.
	w.OK(call{Method: "PUT", Path: "/other/sandbox", Token: w.Other.Owner, Body: object{"registration_requires_email_confirmation": true}})
	if a := w.OK(signIn("/other/sandbox", "of-ann")); a.Get("user", "confirmed") != true {
		t.Error(a.Text)
	}
	w.Rejected(grant, signIn("/other/sandbox", "of-mallory"))
}

func TestEmailChangeClearsConfirmed(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const app, lee = "/acme/shop", "/acme/shop/users/lee"
	w.OK(call{Method: "POST", Path: app + "/groups", Token: w.Acme.Owner, Body: object{"path": "team"}})
	w.OK(call{Method: "POST", Path: app + "/groups/team/users/lee", Token: w.Acme.Owner})
	w.OK(call{Method: "POST", Path: app + "/items", Token: w.Acme.Owner, Body: object{"name": "saw"}})
	w.OK(call{Method: "POST", Path: app + "/items/saw/owners/users/lee", Token: w.Acme.Owner})
	confirmed := func() any { return w.OK(call{Path: lee, Token: w.Acme.Owner}).Get("entities", 0, "confirmed") }
	n := 0
	for _, token := range []string{w.Acme.User, w.Acme.Owner} {
		for _, path := range []string{
			"/users/lee", "/users?ql=username='lee'", "/_batch", "/groups/team/users/lee", "/groups/team/users?ql=username='lee'",
			"/items/saw/owners/users/lee", "/items/saw/owners/users?ql=username='lee'",
		} {
			change := func(body object) {
				if path == "/_batch" {
					w.OK(call{Method: "POST", Path: app + path, Token: token, Body: object{"operations": []object{{"method": "PUT", "path": "/users/lee", "body": body}}}})
				} else {
					w.OK(call{Method: "PUT", Path: app + path, Token: token, Body: body})
				}
			}
			n++
			email := fmt.Sprintf("lee%d@example.org", n)
			// An administrator cannot replace a proven address by query.
			proven := token != w.Acme.Owner || !strings.Contains(path, "?ql=")
			w.OK(call{Method: "PUT", Path: lee, Token: w.Acme.Owner, Body: object{"email": email, "proven": proven, "confirmed": true}})
			if change(object{"email": strings.ToUpper(email)}); confirmed() != true {
				t.Errorf("%s: the same address is no longer confirmed", path)
			}
			if change(object{"EMAIL": "new-" + email, "proven": false}); confirmed() != false {
				t.Errorf("%s: a new address is confirmed", path)
			}
		}
	}
	for _, body := range []object{{"email": nil, "proven": false}, {"email": "echo@example.org", "confirmed": true, "proven": false}} {
		w.OK(call{Method: "PUT", Path: lee, Token: w.Acme.Owner, Body: object{"email": "lee@example.org", "proven": true}})
		if w.OK(call{Method: "PUT", Path: lee, Token: w.Acme.Owner, Body: body}); confirmed() != false {
			t.Errorf("still confirmed after %v", body)
		}
	}
	w.OK(call{Path: lee + "/reactivate"})
	w.OK(followLink(pathOf(w, w.Emails.Take(t, "user-address", "echo@example.org").Link), object{"password": "pw4lee"}))
	if confirmed() != true {
		t.Error("verified address is not marked as confirmed")
	}
}

func TestConfirmationLinkIsForOneAddress(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	setShopProperties(w, object{"registration_requires_email_confirmation": true})
	registerUser(w, "kim")
	link := call{Path: pathOf(w, w.Emails.Take(t, "user-confirmation", "kim@example.org").Link)}
	w.OK(link)
	token := w.OK(signInUser("kim")).Str("access_token")
	w.OK(call{Method: "PUT", Path: "/acme/shop/users/me", Token: token, Body: object{"email": "victim@example.org"}})
	w.Rejected(arg, link)
	if a := w.OK(signInUser("kim")); a.Get("user", "confirmed") != false {
		t.Error(a.Text)
	}
}

func TestEmailChangeOfAdminClearsConfirmed(t *testing.T) {
	t.Parallel()
	w := newRegistrationWorld(t, func(r *accounts.Registration) { r.ConfirmAdmins = true })
	register(w, "acme")
	link := call{Path: pathOf(w, w.Emails.Take(t, "admin-confirmation", "acme@example.org").Link)}
	w.OK(link)
	w.OK(call{Method: "PUT", Path: "/management/orgs/acme/users/me", Token: w.Login("acmeowner", password), Body: object{"email": "new@example.org"}})
	w.Rejected(arg, link)
	if a := w.OK(signIn("acmeowner")); a.Get("user", "confirmed") != false {
		t.Error(a.Text)
	}
	w.OK(followLink(pathOf(w, w.Emails.Take(t, "admin-address", "new@example.org").Link), object{"password": password}))
	if a := w.OK(signIn("acmeowner")); a.Get("user", "confirmed") != true {
		t.Error(a.Text)
	}
}

func TestEmailChangeSendsItsLinkOrFails(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Accounts.MailLimits.PerApplication = 5 }})
	change := func(n int) call {
		return call{Method: "PUT", Path: "/acme/shop/users/me", Token: w.Acme.User, Body: object{"email": fmt.Sprintf("lee%d@example.org", n)}}
	}
	for n := range 5 {
		w.OK(change(n))
		w.Emails.Take(t, "user-address", fmt.Sprintf("lee%d@example.org", n))
	}
	w.Rejected(limited, change(5))
	if a := w.OK(call{Path: "/acme/shop/users/me", Token: w.Acme.User}); a.Str("entities", 0, "email") != "lee4@example.org" {
		t.Error(a.Text)
	}
}

// TestBatchOfManyEmailChanges is a regression test. A batch request with too many email address
// changes used to produce a log entry that no replica could decode.
func TestBatchOfManyEmailChanges(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	var operations []object
	for n := range 65 {
		operations = append(operations, object{"method": "PUT", "path": "/users/lee", "body": object{"email": fmt.Sprintf("lee%d@example.org", n)}})
	}
	w.Rejected(arg, call{Method: "POST", Path: "/acme/shop/_batch", Token: w.Acme.Owner, Body: object{"operations": operations}})
	w.OK(call{Method: "POST", Path: "/acme/shop/_batch", Token: w.Acme.Owner, Body: object{"operations": operations[1:]}})
}

func TestNameProbingIsLimitedOnEveryRoute(t *testing.T) {
	t.Parallel()
	// Use a single node, because each node enforces the rate limit separately.
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true})
	w.OK(call{Method: "POST", Path: "/acme/shop/users", Token: w.Acme.Owner, Body: object{"username": "ana"}})
	probes := func(user, admin string) []call {
		rename := object{"username": user}
		return []call{
			{Method: "PUT", Path: "/acme/shop/users/me", Token: w.Acme.User, Body: rename},
			{Method: "PUT", Path: "/acme/shop/users?ql=username='lee'", Token: w.Acme.User, Body: rename},
			{Method: "POST", Path: "/acme/shop/_batch", Token: w.Acme.User, Body: object{"operations": []object{{"method": "PUT", "path": "/users/me", "body": rename}}}},
			{Method: "PUT", Path: "/management/users/me", Token: w.Acme.Owner, Body: object{"username": admin}},
			{Path: "/management/orgs/acme/users/" + admin, Token: w.Acme.Owner},
			{Method: "PUT", Path: "/management/orgs/acme/users/" + admin, Token: w.Acme.Owner},
			{Method: "DELETE", Path: "/management/orgs/acme/users/" + admin, Token: w.Acme.Owner},
			{Method: "POST", Path: "/management/orgs/acme/users", Token: w.Acme.Owner, Body: object{"email": admin}},
		}
	}
	// Each minute, a client may try at most 60 names that are already in use. Send requests until
	// the server enforces this limit, so that the test does not depend on timing.
	taken := probes("ana", "other@example.org")
	for n := 0; w.Request(call{Path: "/management/orgs/acme/users/nobody", Token: w.Acme.Owner}).Error() != limited; n++ {
		if n == 1000 {
			t.Fatal("probing is not limited")
		}
		if a := w.Request(taken[n%len(taken)]); strings.Contains(a.Text, "otherowner") {
			t.Errorf("an address revealed a username: %s", a.Text)
		}
	}
	for _, probe := range append(taken, probes("free", "free@example.org")...) {
		w.Rejected(limited, probe)
	}
	w.OK(call{Method: "PUT", Path: "/acme/shop/users/me", Token: w.Acme.User, Body: object{"username": "lee", "email": "lee@example.org", "city": "Oslo"}})
	w.OK(call{Path: "/management/orgs/acme/users/acmeowner", Token: w.Acme.Owner})
}

func TestActiveAdminCannotSkipApprovalOfOrganization(t *testing.T) {
	t.Parallel()
	w := newRegistrationWorld(t, func(r *accounts.Registration) { r.ApproveOrganizations = true })
	w.OK(call{Method: "POST", Path: "/management/users", Body: object{"username": "kim", "email": "kim@example.org", "password": password}})
	kim := w.Login("kim", password)
	w.OK(call{Method: "POST", Path: "/management/users/me/orgs", Token: kim, Body: object{"organization": "kims"}})
	uses := []call{
		{Method: "POST", Path: "/management/orgs/kims/apps", Token: kim, Body: object{"name": "shop"}},
		{Path: "/management/orgs/kims/credentials", Token: kim},
		{Method: "POST", Path: "/kims/sandbox/items", Body: object{"n": 1}},
	}
	for _, use := range uses {
		w.Rejected("403 forbidden_service_operation", use)
	}
	w.OK(call{Path: "/management/orgs/kims", Token: kim})
	w.OK(call{Path: pathOf(w, w.Emails.Take(t, "sysadmin-organization-activation", operator).Link)})
	for _, use := range uses {
		w.OK(use)
	}
}

func TestConfirmingOrganizationDoesNotApproveItsOwner(t *testing.T) {
	t.Parallel()
	w := newRegistrationWorld(t, func(r *accounts.Registration) { r.ConfirmOrganizations, r.ApproveAdmins = true, true })
	register(w, "acme")
	w.OK(call{Path: pathOf(w, w.Emails.Take(t, "organization-confirmation", "acme@example.org").Link)})
	w.Rejected(grant, signIn("acmeowner"))
	w.OK(call{Path: pathOf(w, w.Emails.Take(t, "sysadmin-admin-activation", operator).Link)})
	w.OK(signIn("acmeowner"))
}

func TestSignUpAndTokenSettingsRequireFullAccess(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	// Both the guests of a sandbox and the users of an open application have the permission /**.
	for path, token := range map[string]string{"/acme/sandbox": "", "/acme/shop": w.Acme.User} {
		w.OK(call{Method: "PUT", Path: path, Token: token, Body: object{"color": "red"}})
		for name, value := range (object{
			"accesstokenttl": 0, "AccessTokenTTL": nil, "redirect_uris": nil, "sign_in_settings": object{"anonymous": true},
			"registration_requires_email_confirmation": false, "registration_requires_admin_approval": nil, "notify_admin_of_new_users": false,
		}) {
			w.Rejected("401 unauthorized", call{Method: "PUT", Path: path, Token: token, Body: object{name: value}})
			w.OK(call{Method: "PUT", Path: path, Token: w.Acme.Owner, Body: object{name: value}})
		}
	}
}
