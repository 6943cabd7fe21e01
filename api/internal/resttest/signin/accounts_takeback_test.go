package resttest_test

import (
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

func TestReleaseCreatesAccountWithRequiredProfile(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.join(anasAddress, "")
	w.join("bo@example.org", "")
	w.OK(call{Method: "PUT", Path: shopUsers + "/_settings", Token: w.Acme.Owner, Body: object{
		"schema": object{"required": []string{"age", "zip"}, "properties": object{"age": object{"type": "integer"}, "zip": object{"type": "string"}}},
		"rules":  object{"create": "age > 17"},
	}})
	link := reset(w.world, shopUsers, "bo@example.org", "user-address", "bo@example.org")
	page := w.OK(call{Path: link, Header: map[string]string{"Accept": "text/html"}})
	form, typed := url.Values{}, map[string]string{"newpassword": "pw4victim", "profile.age": "30", "profile.zip": "12345"}
	for _, m := range regexp.MustCompile(`<input[^>]* name="([^"]+)"(?: value="([^"]*)")?`).FindAllStringSubmatch(page.Text, -1) {
		form.Set(m[1], m[2]+typed[m[1]])
	}
	cookie, _, _ := strings.Cut(page.Header.Get("Set-Cookie"), ";")
	w.OK(call{Method: "POST", Path: link, Body: form.Encode(), Type: "application/x-www-form-urlencoded", Header: map[string]string{"Accept": "text/html", "Cookie": cookie}})
	w.OK(passwordGrant(shopToken, "bo@example.org", "pw4victim", ""))

	setShopProperties(w.world, object{"registration_requires_admin_approval": true})
	link = reset(w.world, shopUsers, anasAddress, "user-address", anasAddress)
	release := func(profile any) call {
		return followLink(link, object{"stranger": true, "newpassword": "pw4victim", "profile": profile})
	}
	w.Rejected(arg, release("text"))
	w.Rejected(arg, release(object{"age": 30}))
	w.Rejected(no, release(object{"age": 7, "zip": "1"}))
	w.OK(release(object{"age": 30, "zip": "1", "username": "ana", "ACTIVATED": true, "Email": "stray@example.org", "password": "stray"}))
	a := w.OK(call{Path: shopUsers + "/ana", Token: w.Acme.Owner})
	if a.Str("entities", 0, "email") != anasAddress || a.Get("entities", 0, "activated") != false || strings.Contains(a.Text, "stray") {
		t.Error(a.Text)
	}
	w.Rejected(grant, passwordGrant(shopToken, "ana", "pw4victim", ""))
}

// wantRetired checks that a plain write gives ana no address, and that her notices continue.
func (w providerWorld) wantRetired() {
	w.T.Helper()
	w.OK(w.adminEdit("ana", object{"email": "thief@example.org"}))
	link := reset(w.world, shopUsers, "thief@example.org", "user-address", "thief@example.org")
	w.Rejected(arg, followLink(link, chosenPassword("pw4thief")))
	w.OK(w.link(w.OK(signInUser("ana")).Str("access_token"), "ana", password))
	w.Emails.Take(w.T, signInNotice, anasAddress)
}

func (w providerWorld) joinAndRetire() {
	w.T.Helper()
	w.join("ana", anasAddress)
	w.OK(w.adminEdit("ana", object{"proven": true}))
	w.OK(w.adminEdit("ana", object{"email": "first@example.org"}))
	w.Emails.Take(w.T, signInNotice, anasAddress)
}

func TestRetiredAddressNeedsIntentOrProof(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.joinAndRetire()
	w.wantRetired()
	w.OK(editAccount(w.OK(signInUser("ana")).Str("access_token"), object{"email": "new@example.org"}))
	w.OK(followLink(pathOf(w.world, w.Emails.Take(t, "user-address", "new@example.org").Link), object{"password": password}))
	w.Emails.Take(t, signInNotice, anasAddress)
	resetPassword(w.world, "new@example.org", "pw4victim")
}

func TestImportKeepsAddressState(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.joinAndRetire()
	w.join("bo@example.org", "")
	_, token := w.join("cy", "cy@example.org")
	w.OK(w.adminEdit("cy", object{"proven": true}))
	w.OK(editAccount(token, object{"email": "pending@example.org"}))
	lines := (&testEnv{Server: w.Server, T: t}).export("shop", w.Super, "&credentials=true")
	for _, name := range []string{"ana", "bo@example.org", "cy"} {
		w.OK(call{Method: "DELETE", Path: shopUsers + "/" + name, Token: w.Acme.Owner})
	}
	if sum := (&testEnv{Server: w.Server, T: t}).load("shop", w.Super, lines, "&credentials=true"); sum.Failed != 0 {
		t.Fatal(sum)
	}
	w.wantRetired()
	w.OK(followLink(reset(w.world, shopUsers, "bo@example.org", "user-address", "bo@example.org"), object{"stranger": true}))
	w.Rejected("400 duplicate_unique_property_exists", call{Method: "POST", Path: shopUsers, Body: object{"username": "cy@example.org"}})
	resetPassword(w.world, "cy@example.org", "pw4victim")
}

func TestThrottledEmailCodeIsLogged(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true})
	setSignIn(w, object{"emailCode": true})
	for n := 0; !strings.Contains(w.Log.String(), "too many requests; try again later"); n++ {
		if n == 30 {
			t.Fatal("the throttled email was not logged")
		}
		w.OK(call{Method: "POST", Path: "/acme/shop/_emailcode", Body: object{"email": "lee@example.org"}})
	}
}

func TestResetEndsThrottlingByOthers(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	}})
	from := func(client string, c call) call {
		c.Header = map[string]string{"X-Forwarded-For": client}
		return c
	}
	w.OK(from("192.0.2.1", followLink(reset(w, shopUsers, "lee", resetEmail, "lee@example.org"), chosenPassword("pw4victim"))))
	for n := 0; w.Request(from("192.0.2.2", passwordGrant(shopToken, "lee", "wrong", ""))).Status != 429; n++ {
		if n == 60 {
			t.Fatal("wrong passwords are not throttled")
		}
	}
	w.OK(from("192.0.2.1", passwordGrant(shopToken, "lee", "pw4victim", "")))
}

func TestProviderSignUpRepeatsRelease(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	squatter, token := w.join(anasAddress, "")
	w.Rejected("400 account_exists", w.provider("ana", anasAddress))
	w.OK(followLink(reset(w.world, shopUsers, anasAddress, "user-address", anasAddress), object{"stranger": true}))
	w.OK(editAccount(token, object{"username": anasAddress}))
	w.trust("https://other.example")
	w.Rejected("400 account_exists", w.provider("ana", anasAddress))
	w.trust(issuerURL)
	a := w.OK(w.provider("ana", anasAddress))
	if own := a.Str("user", "uuid"); own == squatter || w.OK(w.provider("second", anasAddress)).Str("user", "uuid") != own {
		t.Error(a.Text)
	}
}

func TestUntrustedProviderRepeatsReleaseWithoutPasswordSignUps(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.trust("https://other.example")
	squatter, token := w.join(anasAddress, "")
	w.OK(call{Method: "DELETE", Path: "/acme/shop/roles/guest/permissions?permission=post:/users", Token: w.Acme.Owner})
	w.Rejected("400 account_exists", w.provider("ana", anasAddress))
	w.OK(followLink(reset(w.world, shopUsers, anasAddress, "user-address", anasAddress), object{"stranger": true}))
	w.OK(editAccount(token, object{"username": anasAddress}))
	if a := w.OK(w.provider("ana", anasAddress)); a.Str("user", "uuid") == squatter || a.Str("user", "email") != anasAddress {
		t.Error(a.Text)
	}
}

func TestDerivedUUIDAndUsernameCannotBeBlocked(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	for _, taken := range []string{"devices", "users", "username"} {
		first := w.OK(w.provider(taken, ""))
		id := first.Str("user", "uuid")
		w.OK(call{Method: "DELETE", Path: shopUsers + "/" + id, Token: w.Acme.Owner})
		take := call{Method: "PUT", Path: "/acme/shop/" + taken + "/" + id, Token: w.Acme.Owner, Body: object{"username": "squatter"}}
		if taken == "username" {
			take = editAccount(w.Acme.User, object{"username": first.Str("user", "username")})
		}
		w.OK(take)
		own := w.OK(w.provider(taken, ""))
		if !strings.HasPrefix(own.Str("user", "username"), "user-") || w.OK(w.provider(taken, "")).Str("user", "uuid") != own.Str("user", "uuid") {
			t.Errorf("%s: %s", taken, own.Text)
		}
	}
}

func TestUnchangedPasswordDoesNotHideNewPIN(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{})
	w.OK(editAccount(w.Acme.User, object{"password": "pw4lee"}))
	if a := w.Request(editAccount(w.Acme.User, object{"password": "pw4lee", "pin": "987654"})); !strings.Contains(a.Text, "cannot change pin") {
		t.Error(a.Text)
	}
}

func TestEverySignUpRejectsReservedUsernames(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	setSignIn(w.world, object{"anonymous": true})
	anonymous := w.OK(call{Method: "POST", Path: shopToken, Body: object{"grant_type": "anonymous"}}).Str("access_token")
	w.join(anasAddress, "")
	link := reset(w.world, shopUsers, anasAddress, "user-address", anasAddress)
	for _, name := range []string{"all", "ALL", "indexes", "_settings", "..", "*", "Me", "resetpw"} {
		body := object{"username": name, "email": "bo@example.org", "password": password}
		for _, c := range []call{
			{Method: "POST", Path: shopUsers, Body: body},
			{Method: "POST", Path: shopUsers + "/me/_upgrade", Token: anonymous, Body: body},
			followLink(link, object{"stranger": true, "newpassword": password, "profile": object{"username": name}}),
		} {
			if a := w.Request(c); a.Status != 400 || !strings.Contains(a.Text, "is reserved") {
				t.Errorf("%s with username %q: %d %s", c.Path, name, a.Status, a.Text)
			}
		}
	}
	w.OK(followLink(link, object{"stranger": true, "newpassword": password, "profile": object{"username": "ana"}}))
	w.Rejected(arg, call{Method: "PUT", Path: "/management/users/me", Token: w.Acme.Owner, Body: object{"username": ".."}})
}
