package resttest_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/accounts"
)

// scanLink opens an emailed link in every way that a mail scanner might.
func scanLink(w *world, link string) {
	w.T.Helper()
	for _, accept := range []string{"", "*/*", "application/json", "text/html"} {
		for _, method := range []string{"HEAD", "GET"} {
			w.OK(call{Method: method, Path: strings.TrimPrefix(link, w.URL), Header: map[string]string{"Accept": accept}})
		}
	}
	w.Request(call{Method: "HEAD", Path: pathOf(w, link)})
}

// formOf opens an emailed link, and returns the request with which a browser submits its form.
func formOf(w *world, link string, fields ...string) call {
	w.T.Helper()
	target := strings.TrimPrefix(link, w.URL)
	page := w.OK(call{Path: target})
	for _, m := range regexp.MustCompile(`type="hidden" name="(\w+)" value="(.*?)"`).FindAllStringSubmatch(page.Text, -1) {
		fields = append(fields, m[1], m[2])
	}
	path, _, _ := strings.Cut(target, "?")
	cookie, _, _ := strings.Cut(page.Header.Get("Set-Cookie"), ";")
	return call{
		Method: "POST", Path: path, Type: "application/x-www-form-urlencoded", Body: apitest.Form(fields...),
		Header: map[string]string{"Accept": "text/html", "Cookie": cookie, "Sec-Fetch-Site": "same-origin"},
	}
}

func TestEmailedLinksOnlyOpenForms(t *testing.T) {
	t.Parallel()
	check := func(w *world, key, to string, signIn call) {
		w.T.Helper()
		link := w.Emails.Take(w.T, key, to).Link
		scanLink(w, link)
		forged := formOf(w, link)
		forged.Header["Sec-Fetch-Site"] = "cross-site"
		w.Request(forged)
		if w.Request(signIn).Status == 200 {
			w.T.Fatal("the account was activated before the form was submitted")
		}
		w.Rejected(arg, followLink(strings.TrimPrefix(link, w.URL)+"x", object{}))
		w.OK(formOf(w, link))
		w.OK(signIn)
	}
	for _, c := range []struct {
		key, to  string
		settings accounts.Registration
	}{
		{"admin-confirmation", "acme@example.org", accounts.Registration{ConfirmAdmins: true}},
		{"sysadmin-admin-activation", operator, accounts.Registration{ApproveAdmins: true, Operator: operator}},
		{"organization-confirmation", "acme@example.org", accounts.Registration{ConfirmOrganizations: true}},
		{"sysadmin-organization-activation", operator, accounts.Registration{ApproveOrganizations: true, Operator: operator}},
	} {
		t.Run(c.key, func(t *testing.T) {
			w := newRegistrationWorld(t, func(r *accounts.Registration) { *r = c.settings })
			register(w, "acme")
			check(w, c.key, c.to, signIn("acmeowner"))
		})
	}
	w := apitest.NewWorld(t)
	setShopProperties(w, object{"registration_requires_email_confirmation": true})
	registerUser(w, "kim")
	check(w, "user-confirmation", "kim@example.org", signInUser("kim"))
	setShopProperties(w, object{"registration_requires_email_confirmation": false, "registration_requires_admin_approval": true})
	registerUser(w, "eve")
	check(w, "admin-user-activation", "acme@example.org", signInUser("eve"))

	// Links that work only once are not used up.
	w.OK(call{Method: "PUT", Path: shopUsers + "/me", Token: w.Acme.User, Body: object{"email": "new@example.org"}})
	link := w.Emails.Take(t, "user-address", "new@example.org").Link
	scanLink(w, link)
	w.OK(followLink(pathOf(w, link), object{"password": "pw4lee"}))
	path := reset(w, shopUsers, "lee", "user-password-reset", "new@example.org")
	scanLink(w, w.URL+path)
	w.OK(followLink(path, object{"password1": password, "password2": password}))
}

func TestHeadDoesNotActOnTokenRoutes(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	for _, path := range []string{
		shopToken + "?grant_type=anonymous", w.provider("ana", "").Path, "/acme/shop/authorize/id", shopUsers + "/lee/token", shopUsers + "/lee/reactivate",
		"/management/token", "/management/me", "/management/users/acmeowner/reactivate", "/management/orgs/acme/reactivate",
		"/management/orgs/acme/confirm", "/management/orgs/acme/users/acmeowner/activate", "/management/orgs/acme/users/acmeowner/confirm",
	} {
		if a := w.Request(call{Method: "HEAD", Path: path, Token: w.Acme.Owner}); a.Status != 405 {
			t.Errorf("HEAD %s: got %d, want 405", path, a.Status)
		}
	}
}
