package extensions_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// scanLink opens an emailed link in every way that a mail scanner might.
func scanLink(w *apitest.World, link string) {
	w.T.Helper()
	scriptStatus := 200
	if strings.Contains(link, "/_confirm?") || strings.Contains(link, "/_activate?") {
		scriptStatus = 400 // A script for Usergrid expects these links to act.
	}
	for accept, want := range map[string]int{"": 200, "*/*": 200, "application/json": scriptStatus, "text/html": 200} {
		for _, method := range []string{"HEAD", "GET"} {
			got := w.Request(apitest.Call{Method: method, Path: strings.TrimPrefix(link, w.URL), Header: map[string]string{"Accept": accept}})
			if got.Status != want {
				w.T.Errorf("%s with Accept %q: got status %d, want %d", method, accept, got.Status, want)
			}
		}
	}
	w.Request(apitest.Call{Method: "HEAD", Path: resttest.PathOf(w, link)})
}

// formOf opens an emailed link, and returns the request with which a browser submits its form.
func formOf(w *apitest.World, link string, fields ...string) apitest.Call {
	w.T.Helper()
	target := strings.TrimPrefix(link, w.URL)
	page := w.OK(apitest.Call{Path: target})
	for _, m := range regexp.MustCompile(`type="hidden" name="(\w+)" value="(.*?)"`).FindAllStringSubmatch(page.Text, -1) {
		fields = append(fields, m[1], m[2])
	}
	path, _, _ := strings.Cut(target, "?")
	cookie, _, _ := strings.Cut(page.Header.Get("Set-Cookie"), ";")
	return apitest.Call{
		Method: "POST", Path: path, Type: "application/x-www-form-urlencoded", Body: apitest.Form(fields...),
		Header: map[string]string{"Accept": "text/html", "Cookie": cookie, "Sec-Fetch-Site": "same-origin"},
	}
}

func TestEmailedLinksOnlyOpenForms(t *testing.T) {
	t.Parallel()
	check := func(w *apitest.World, key, to string, signIn apitest.Call) {
		w.T.Helper()
		link := w.Emails.Take(w.T, key, to).Link
		scanLink(w, link)
		forged := formOf(w, link)
		forged.Header["Sec-Fetch-Site"] = "cross-site"
		w.Request(forged)
		if w.Request(signIn).Status == 200 {
			w.T.Fatal("the account was activated before the form was submitted")
		}
		w.Rejected(resttest.IllegalArgument, followLink(strings.TrimPrefix(link, w.URL)+"x", apitest.Object{}))
		w.OK(formOf(w, link))
		w.OK(signIn)
	}
	for _, c := range []struct {
		key, to  string
		settings accounts.Registration
	}{
		{"admin-confirmation", "acme@example.org", accounts.Registration{ConfirmAdmins: true}},
		{"sysadmin-admin-activation", resttest.OperatorEmail, accounts.Registration{ApproveAdmins: true, Operator: resttest.OperatorEmail}},
		{"organization-confirmation", "acme@example.org", accounts.Registration{ConfirmOrganizations: true}},
		{"sysadmin-organization-activation", resttest.OperatorEmail, accounts.Registration{ApproveOrganizations: true, Operator: resttest.OperatorEmail}},
	} {
		t.Run(c.key, func(t *testing.T) {
			w := resttest.NewRegistrationWorld(t, func(r *accounts.Registration) { *r = c.settings })
			resttest.RegisterOrganization(w, "acme")
			check(w, c.key, c.to, resttest.SignInAdmin("acmeowner"))
		})
	}
	w := apitest.NewWorld(t)
	resttest.SetShopProperties(w, apitest.Object{"registration_requires_email_confirmation": true})
	resttest.RegisterUser(w, "kim")
	check(w, "user-confirmation", "kim@example.org", resttest.SignInUser("kim"))
	resttest.SetShopProperties(w, apitest.Object{"registration_requires_email_confirmation": false, "registration_requires_admin_approval": true})
	resttest.RegisterUser(w, "eve")
	check(w, "admin-user-activation", "acme@example.org", resttest.SignInUser("eve"))

	// Links that work only once are not used up.
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/me", Token: w.Acme.User, Body: apitest.Object{"email": "new@example.org"}})
	link := w.Emails.Take(t, "user-address", "new@example.org").Link
	scanLink(w, link)
	w.OK(followLink(resttest.PathOf(w, link), apitest.Object{"password": "pw4lee"}))
	path := reset(w, resttest.ShopUsers, "lee", "user-password-reset", "new@example.org")
	scanLink(w, w.URL+path)
	w.OK(followLink(path, apitest.Object{"password1": apitest.Password, "password2": apitest.Password}))
}

func TestHeadDoesNotActOnTokenRoutes(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	for _, path := range []string{
		resttest.ShopToken + "?grant_type=anonymous", w.provider("ana", "").Path, "/acme/shop/authorize/id", resttest.ShopUsers + "/lee/token", resttest.ShopUsers + "/lee/reactivate",
		"/management/token", "/management/me", "/management/users/acmeowner/reactivate", "/management/orgs/acme/reactivate",
		"/management/orgs/acme/confirm", "/management/orgs/acme/users/acmeowner/activate", "/management/orgs/acme/users/acmeowner/confirm",
	} {
		if a := w.Request(apitest.Call{Method: "HEAD", Path: path, Token: w.Acme.Owner}); a.Status != 405 {
			t.Errorf("HEAD %s: got %d, want 405", path, a.Status)
		}
	}
}
