package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/server"
)

const limited = "429 too_many_requests"

func TestProviderSignInFollowsRegistrationSettings(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) {
		c.Identity.Services = []providers.Service{{Name: "facebook", Parameter: "fb_access_token", Prefix: "fb_", Check: facebook}}
	}})
	signIn := func(app, token string) apitest.Call {
		return apitest.Call{Path: app + "/auth/facebook?fb_access_token=" + token}
	}

	w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox", Token: w.Acme.Owner, Body: apitest.Object{"registration_requires_admin_approval": true}})
	for range 2 {
		w.Rejected(resttest.InvalidGrant, signIn("/acme/sandbox", "of-ann"))
	}
	w.OK(apitest.Call{Path: resttest.PathOf(w, w.Emails.Take(t, "admin-user-activation", "acme@example.org").Link)})
	w.OK(signIn("/acme/sandbox", "of-ann"))

	// A user who signs in through an identity provider can skip email confirmation only if the
	// provider has verified the address.
	w.OK(apitest.Call{Method: "PUT", Path: "/other/sandbox", Token: w.Other.Owner, Body: apitest.Object{"registration_requires_email_confirmation": true}})
	if a := w.OK(signIn("/other/sandbox", "of-ann")); a.Get("user", "confirmed") != true {
		t.Error(a.Text)
	}
	w.Rejected(resttest.InvalidGrant, signIn("/other/sandbox", "of-mallory"))
}

func TestEmailChangeClearsConfirmed(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const app, lee = "/acme/shop", "/acme/shop/users/lee"
	w.OK(apitest.Call{Method: "POST", Path: app + "/groups", Token: w.Acme.Owner, Body: apitest.Object{"path": "team"}})
	w.OK(apitest.Call{Method: "POST", Path: app + "/groups/team/users/lee", Token: w.Acme.Owner})
	w.OK(apitest.Call{Method: "POST", Path: app + "/items", Token: w.Acme.Owner, Body: apitest.Object{"name": "saw"}})
	w.OK(apitest.Call{Method: "POST", Path: app + "/items/saw/owners/users/lee", Token: w.Acme.Owner})
	confirmed := func() any { return w.OK(apitest.Call{Path: lee, Token: w.Acme.Owner}).Get("entities", 0, "confirmed") }
	n := 0
	for _, token := range []string{w.Acme.User, w.Acme.Owner} {
		for _, path := range []string{
			"/users/lee", "/users?ql=username='lee'", "/_batch", "/groups/team/users/lee", "/groups/team/users?ql=username='lee'",
			"/items/saw/owners/users/lee", "/items/saw/owners/users?ql=username='lee'",
		} {
			change := func(body apitest.Object) {
				if path == "/_batch" {
					w.OK(apitest.Call{Method: "POST", Path: app + path, Token: token, Body: apitest.Object{"operations": []apitest.Object{{"method": "PUT", "path": "/users/lee", "body": body}}}})
				} else {
					w.OK(apitest.Call{Method: "PUT", Path: app + path, Token: token, Body: body})
				}
			}
			n++
			email := fmt.Sprintf("lee%d@example.org", n)
			// An administrator cannot replace a proven address by query.
			proven := token != w.Acme.Owner || !strings.Contains(path, "?ql=")
			w.OK(apitest.Call{Method: "PUT", Path: lee, Token: w.Acme.Owner, Body: apitest.Object{"email": email, "proven": proven, "confirmed": true}})
			if change(apitest.Object{"email": strings.ToUpper(email)}); confirmed() != true {
				t.Errorf("%s: the same address is no longer confirmed", path)
			}
			if change(apitest.Object{"EMAIL": "new-" + email, "proven": false}); confirmed() != false {
				t.Errorf("%s: a new address is confirmed", path)
			}
		}
	}
	for _, body := range []apitest.Object{{"email": nil, "proven": false}, {"email": "echo@example.org", "confirmed": true, "proven": false}} {
		w.OK(apitest.Call{Method: "PUT", Path: lee, Token: w.Acme.Owner, Body: apitest.Object{"email": "lee@example.org", "proven": true}})
		if w.OK(apitest.Call{Method: "PUT", Path: lee, Token: w.Acme.Owner, Body: body}); confirmed() != false {
			t.Errorf("still confirmed after %v", body)
		}
	}
	w.OK(apitest.Call{Path: lee + "/reactivate"})
	w.OK(followLink(resttest.PathOf(w, w.Emails.Take(t, "user-address", "echo@example.org").Link), apitest.Object{"password": "pw4lee"}))
	if confirmed() != true {
		t.Error("verified address is not marked as confirmed")
	}
}

func TestConfirmationLinkIsForOneAddress(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.SetShopProperties(w, apitest.Object{"registration_requires_email_confirmation": true})
	resttest.RegisterUser(w, "kim")
	link := apitest.Call{Path: resttest.PathOf(w, w.Emails.Take(t, "user-confirmation", "kim@example.org").Link)}
	w.OK(link)
	token := w.OK(resttest.SignInUser("kim")).Str("access_token")
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/me", Token: token, Body: apitest.Object{"email": "victim@example.org"}})
	w.Rejected(resttest.IllegalArgument, link)
	if a := w.OK(resttest.SignInUser("kim")); a.Get("user", "confirmed") != false {
		t.Error(a.Text)
	}
}

func TestEmailChangeOfAdminClearsConfirmed(t *testing.T) {
	t.Parallel()
	w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) { r.ConfirmAdmins = true })
	resttest.RegisterOrganization(w, "acme")
	link := apitest.Call{Path: resttest.PathOf(w, w.Emails.Take(t, "admin-confirmation", "acme@example.org").Link)}
	w.OK(link)
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/users/me", Token: w.Login("acmeowner", apitest.Password), Body: apitest.Object{"email": "new@example.org"}})
	w.Rejected(resttest.IllegalArgument, link)
	if a := w.OK(resttest.SignInAdmin("acmeowner")); a.Get("user", "confirmed") != false {
		t.Error(a.Text)
	}
	w.OK(followLink(resttest.PathOf(w, w.Emails.Take(t, "admin-address", "new@example.org").Link), apitest.Object{"password": apitest.Password}))
	if a := w.OK(resttest.SignInAdmin("acmeowner")); a.Get("user", "confirmed") != true {
		t.Error(a.Text)
	}
}

func TestEmailChangeSendsItsLinkOrFails(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Accounts.MailLimits.PerApplication = 5 }})
	change := func(n int) apitest.Call {
		return apitest.Call{Method: "PUT", Path: "/acme/shop/users/me", Token: w.Acme.User, Body: apitest.Object{"email": fmt.Sprintf("lee%d@example.org", n)}}
	}
	for n := range 5 {
		w.OK(change(n))
		w.Emails.Take(t, "user-address", fmt.Sprintf("lee%d@example.org", n))
	}
	w.Rejected(limited, change(5))
	if a := w.OK(apitest.Call{Path: "/acme/shop/users/me", Token: w.Acme.User}); a.Str("entities", 0, "email") != "lee4@example.org" {
		t.Error(a.Text)
	}
}

// TestBatchOfManyEmailChanges is a regression test. A batch request with too many email address
// changes used to produce a log entry that no replica could decode.
func TestBatchOfManyEmailChanges(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	var operations []apitest.Object
	for n := range 65 {
		operations = append(operations, apitest.Object{"method": "PUT", "path": "/users/lee", "body": apitest.Object{"email": fmt.Sprintf("lee%d@example.org", n)}})
	}
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/acme/shop/_batch", Token: w.Acme.Owner, Body: apitest.Object{"operations": operations}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/_batch", Token: w.Acme.Owner, Body: apitest.Object{"operations": operations[1:]}})
}

func TestNameProbingIsLimitedOnEveryRoute(t *testing.T) {
	t.Parallel()
	// Use a single node, because each node enforces the rate limit separately.
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Token: w.Acme.Owner, Body: apitest.Object{"username": "ana"}})
	probes := func(user, admin string) []apitest.Call {
		rename := apitest.Object{"username": user}
		return []apitest.Call{
			{Method: "PUT", Path: "/acme/shop/users/me", Token: w.Acme.User, Body: rename},
			{Method: "PUT", Path: "/acme/shop/users?ql=username='lee'", Token: w.Acme.User, Body: rename},
			{Method: "POST", Path: "/acme/shop/_batch", Token: w.Acme.User, Body: apitest.Object{"operations": []apitest.Object{{"method": "PUT", "path": "/users/me", "body": rename}}}},
			{Method: "PUT", Path: "/management/users/me", Token: w.Acme.Owner, Body: apitest.Object{"username": admin}},
			{Path: "/management/orgs/acme/users/" + admin, Token: w.Acme.Owner},
			{Method: "PUT", Path: "/management/orgs/acme/users/" + admin, Token: w.Acme.Owner},
			{Method: "DELETE", Path: "/management/orgs/acme/users/" + admin, Token: w.Acme.Owner},
			{Method: "POST", Path: "/management/orgs/acme/users", Token: w.Acme.Owner, Body: apitest.Object{"email": admin}},
		}
	}
	// Each minute, a client may try at most 60 names that are already in use. Send requests until
	// the server enforces this limit, so that the test does not depend on timing.
	taken := probes("ana", "other@example.org")
	for n := 0; w.Request(apitest.Call{Path: "/management/orgs/acme/users/nobody", Token: w.Acme.Owner}).Error() != limited; n++ {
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
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/me", Token: w.Acme.User, Body: apitest.Object{"username": "lee", "email": "lee@example.org", "city": "Oslo"}})
	w.OK(apitest.Call{Path: "/management/orgs/acme/users/acmeowner", Token: w.Acme.Owner})
}

func TestActiveAdminCannotSkipApprovalOfOrganization(t *testing.T) {
	t.Parallel()
	w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) { r.ApproveOrganizations = true })
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "kim", "email": "kim@example.org", "password": apitest.Password}})
	kim := w.Login("kim", apitest.Password)
	w.OK(apitest.Call{Method: "POST", Path: "/management/users/me/orgs", Token: kim, Body: apitest.Object{"organization": "kims"}})
	uses := []apitest.Call{
		{Method: "POST", Path: "/management/orgs/kims/apps", Token: kim, Body: apitest.Object{"name": "shop"}},
		{Path: "/management/orgs/kims/credentials", Token: kim},
		{Method: "POST", Path: "/kims/sandbox/items", Body: apitest.Object{"n": 1}},
	}
	for _, use := range uses {
		w.Rejected("403 forbidden_service_operation", use)
	}
	w.OK(apitest.Call{Path: "/management/orgs/kims", Token: kim})
	w.OK(apitest.Call{Path: resttest.PathOf(w, w.Emails.Take(t, "sysadmin-organization-activation", resttest.OperatorEmail).Link)})
	for _, use := range uses {
		w.OK(use)
	}
}

func TestConfirmingOrganizationDoesNotApproveItsOwner(t *testing.T) {
	t.Parallel()
	w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) { r.ConfirmOrganizations, r.ApproveAdmins = true, true })
	resttest.RegisterOrganization(w, "acme")
	w.OK(apitest.Call{Path: resttest.PathOf(w, w.Emails.Take(t, "organization-confirmation", "acme@example.org").Link)})
	w.Rejected(resttest.InvalidGrant, resttest.SignInAdmin("acmeowner"))
	w.OK(apitest.Call{Path: resttest.PathOf(w, w.Emails.Take(t, "sysadmin-admin-activation", resttest.OperatorEmail).Link)})
	w.OK(resttest.SignInAdmin("acmeowner"))
}

func TestSignUpAndTokenSettingsRequireFullAccess(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	// Both the guests of a sandbox and the users of an open application have the permission /**.
	for path, token := range map[string]string{"/acme/sandbox": "", "/acme/shop": w.Acme.User} {
		w.OK(apitest.Call{Method: "PUT", Path: path, Token: token, Body: apitest.Object{"color": "red"}})
		for name, value := range (apitest.Object{
			"accesstokenttl": 0, "AccessTokenTTL": nil, "redirect_uris": nil, "sign_in_settings": apitest.Object{"anonymous": true},
			"registration_requires_email_confirmation": false, "registration_requires_admin_approval": nil, "notify_admin_of_new_users": false,
		}) {
			w.Rejected("401 unauthorized", apitest.Call{Method: "PUT", Path: path, Token: token, Body: apitest.Object{name: value}})
			w.OK(apitest.Call{Method: "PUT", Path: path, Token: w.Acme.Owner, Body: apitest.Object{name: value}})
		}
	}
}
