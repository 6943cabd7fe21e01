package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// reset requests a password reset for a user, checks that the email goes to the given address, and
// returns the path of the reset link.
func reset(w *apitest.World, base, who, key, address string) string {
	w.T.Helper()
	w.OK(apitest.Call{Method: "POST", Path: base + "/resetpw", Body: apitest.Object{"email": who}})
	return resttest.PathOf(w, w.Emails.Take(w.T, key, address).Link)
}

// followLink returns a POST request that submits the form on the page that an email link opens. The
// body contains the given fields and the link's token.
func followLink(link string, form apitest.Object) apitest.Call {
	path, token, _ := strings.Cut(link, "?token=")
	form["token"] = token
	return apitest.Call{Method: "POST", Path: path, Body: form}
}

// TestEmailChangeDoesNotAllowAccountTakeover verifies that after an attacker changes an account's
// address, emails still go to the old address and a link sent to the new one cannot set the
// password.
func TestEmailChangeDoesNotAllowAccountTakeover(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const users, admins = "/acme/shop/users", "/management/users"
	w.OK(apitest.Call{Method: "POST", Path: users, Token: w.Acme.Owner, Body: apitest.Object{"username": "ana", "email": "ana@example.org", "password": "pw4ana"}})
	w.OK(apitest.Call{Method: "POST", Path: users, Token: w.Acme.Owner, Body: apitest.Object{"username": "eve", "email": "eve@example.org", "password": "pw4eve"}})
	for _, c := range []struct{ name, base, who, token, mail, former, key string }{
		{"stolen token of a user", users, "ana", w.UserToken("acme/shop", "ana", "pw4ana"), "user-password-reset", "ana@example.org", "user-address"},
		{"stolen token of an admin user", admins, "acmeowner", w.Acme.Owner, "admin-password-reset", w.OK(apitest.Call{Path: admins + "/acmeowner", Token: w.Acme.Owner}).Str("data", "email"), "admin-address"},
	} {
		thief := c.who + "-thief@example.org"
		w.OK(apitest.Call{Method: "PUT", Path: c.base + "/" + c.who, Token: c.token, Body: apitest.Object{"email": thief, "proven": true}})
		own := reset(w, c.base, thief, c.mail, c.former)
		link := resttest.PathOf(w, w.Emails.Take(t, c.key, thief).Link)
		w.Rejected("400 illegal_argument", followLink(link, apitest.Object{"password1": "thief-long", "password2": "thief-long"}))
		w.Rejected("400 illegal_argument", followLink(link, apitest.Object{"password": "guessed"}))
		// The real owner resets the password through the link sent to the old address, which
		// revokes the attacker's stolen access token.
		w.OK(followLink(own, apitest.Object{"password1": "again-mine", "password2": "again-mine"}))
		w.Rejected(resttest.AuthInvalid, apitest.Call{Path: c.base + "/" + c.who, Token: c.token})
		w.Rejected("400 illegal_argument", followLink(link, apitest.Object{"password1": "thief-long", "password2": "thief-long"}))
		reset(w, c.base, c.who, c.mail, c.former)
	}
	// Another user who has permission to update the account also cannot change where its emails are
	// sent.
	w.OK(apitest.Call{Method: "PUT", Path: users + "/lee", Token: w.UserToken("acme/shop", "eve", "pw4eve"), Body: apitest.Object{"email": "eve2@example.org"}})
	reset(w, users, "lee", "user-password-reset", "lee@example.org")
}

// TestEmailVerification verifies that an account's emails are sent to a new address only after the
// user has verified the address by entering the password, or an administrator has marked it as
// verified.
func TestEmailVerification(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const users = "/acme/shop/users"
	w.OK(apitest.Call{Method: "POST", Path: users, Token: w.Acme.Owner, Body: apitest.Object{"username": "ana", "email": "ana@example.org", "password": "pw4ana"}})
	token := w.UserToken("acme/shop", "ana", "pw4ana")
	w.OK(apitest.Call{Method: "PUT", Path: users + "/me", Token: token, Body: apitest.Object{"email": "new@example.org"}})
	link := resttest.PathOf(w, w.Emails.Take(t, "user-address", "new@example.org").Link)
	if page := w.OK(apitest.Call{Path: link, Header: map[string]string{"Accept": "text/html"}}); !strings.Contains(page.Text, `name="password"`) || !strings.Contains(page.Text, "stranger") || strings.Contains(page.Text, "password1") {
		t.Error(page.Text)
	}
	w.OK(followLink(link, apitest.Object{"password": "pw4ana"}))
	w.OK(apitest.Call{Path: users + "/me", Token: token})
	w.Rejected("400 illegal_argument", followLink(link, apitest.Object{"password": "pw4ana"}))

	// After an administrator changes the address, the old one receives no more links.
	change := func(body apitest.Object) {
		w.OK(apitest.Call{Method: "PUT", Path: users + "/ana", Token: w.Acme.Owner, Body: body})
	}
	change(apitest.Object{"email": "third@example.org", "proven": false})
	reset(w, users, "ana", "user-password-reset", "third@example.org")
	change(apitest.Object{"proven": true})
	reset(w, users, "third@example.org", "user-password-reset", "third@example.org")
	if got := w.OK(apitest.Call{Path: users + "/ana", Token: w.Acme.Owner}); strings.Contains(got.Text, "proven") {
		t.Error(got.Text)
	}
	// A change of address takes effect immediately if the user had no address, or if an
	// administrator replaces an unverified one.
	w.OK(apitest.Call{Method: "POST", Path: users, Token: w.Acme.Owner, Body: apitest.Object{"username": "bo", "password": "pw4bo"}})
	w.OK(apitest.Call{Method: "PUT", Path: users + "/me", Token: w.UserToken("acme/shop", "bo", "pw4bo"), Body: apitest.Object{"email": "bo@example.org", "password": "pw4bo"}})
	reset(w, users, "bo", "user-password-reset", "bo@example.org")
	w.OK(apitest.Call{Method: "PUT", Path: users + "/bo", Token: w.Acme.Owner, Body: apitest.Object{"email": "bo2@example.org"}})
	reset(w, users, "bo", "user-password-reset", "bo2@example.org")

	// Only the superuser can mark an admin user's address as verified.
	admin := w.OK(apitest.Call{Path: "/management/users/acmeowner", Token: w.Acme.Owner}).Str("data", "email")
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/acmeowner", Token: w.Super, Body: apitest.Object{"email": "chief@example.org", "proven": true}})
	reset(w, "/management/users", "acmeowner", "admin-password-reset", "chief@example.org")
	w.OK(apitest.Call{Method: "PUT", Path: "/management/users/acmeowner", Token: w.Super, Body: apitest.Object{"email": admin, "proven": false}})
	reset(w, "/management/users", "acmeowner", "admin-password-reset", admin)
}

func me(w *apitest.World, token string) string {
	return w.OK(apitest.Call{Path: "/management/me", Token: token}).Str("user", "uuid")
}

// TestOwnerCanRemoveAddressFromOtherAccount verifies that the owner of an email address can remove
// it from another person's account without that account's password.
func TestOwnerCanRemoveAddressFromOtherAccount(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const admins = "/management/users"
	w.OK(apitest.Call{Method: "POST", Path: admins, Body: apitest.Object{"username": "eve", "email": "eve@example.org", "password": apitest.Password}})
	eve := w.Login("eve", apitest.Password)
	w.OK(apitest.Call{Method: "PUT", Path: admins + "/eve", Token: eve, Body: apitest.Object{"email": "ana@example.org", "username": "Ana@example.org"}})
	w.Emails.Take(t, "admin-address", "ana@example.org")
	w.OK(apitest.Call{Path: admins + "/ana@example.org/reactivate"})
	link := resttest.PathOf(w, w.Emails.Take(t, "admin-address", "ana@example.org").Link)
	w.OK(followLink(link, apitest.Object{"stranger": true}))
	w.Rejected("400 illegal_argument", followLink(link, apitest.Object{"stranger": true}))
	w.OK(apitest.Call{Method: "POST", Path: admins, Body: apitest.Object{"email": "ana@example.org", "password": apitest.Password}})
	if got := w.OK(apitest.Call{Path: "/management/me", Token: eve}); got.Get("user", "email") != "eve@example.org" {
		t.Error(got.Text)
	}
	// Password reset still works after the address has been removed.
	reset(w, admins, me(w, eve), "admin-password-reset", "eve@example.org")
}

func TestAdministratorCreatesUserWithVerifiedAddress(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const users = "/acme/shop/users"
	create := func(token, name string, confirmed, activated bool) {
		t.Helper()
		a := w.OK(apitest.Call{Method: "POST", Path: users, Token: token, Body: apitest.Object{"username": name, "email": name + "@example.org", "proven": true}})
		isConfirmed, _ := a.Get("entities", 0, "confirmed").(bool)
		if isConfirmed != confirmed || a.Get("entities", 0, "activated") != activated || strings.Contains(a.Text, "proven") {
			t.Fatalf("got %s, want confirmed=%t and activated=%t", a.Text, confirmed, activated)
		}
	}
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"registration_requires_email_confirmation": true}})
	create("", "eve", false, false)
	create(w.Acme.Owner, "ana", true, true)
	// Only a verified address is notified when an administrator replaces it.
	w.OK(apitest.Call{Method: "PUT", Path: users + "/ana", Token: w.Acme.Owner, Body: apitest.Object{"email": "new@example.org", "proven": false}})
	w.Emails.Take(t, signInNotice, "ana@example.org")

	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"registration_requires_admin_approval": true}})
	create(w.Acme.Owner, "bo", true, false)
	w.Rejected("400 illegal_argument", apitest.Call{Method: "POST", Path: users, Token: w.Acme.Owner, Body: apitest.Object{"username": "cy", "proven": true}})
}
