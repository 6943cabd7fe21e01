package extensions_test

import (
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

func TestReleaseCreatesAccountWithRequiredProfile(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.join(resttest.AnasAddress, "")
	w.join("bo@example.org", "")
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/_settings", Token: w.Acme.Owner, Body: apitest.Object{
		"schema": apitest.Object{"required": []string{"age", "zip"}, "properties": apitest.Object{"age": apitest.Object{"type": "integer"}, "zip": apitest.Object{"type": "string"}}},
		"rules":  apitest.Object{"create": "age > 17"},
	}})
	link := reset(w.World, resttest.ShopUsers, "bo@example.org", "user-address", "bo@example.org")
	page := w.OK(apitest.Call{Path: link, Header: map[string]string{"Accept": "text/html"}})
	form, typed := url.Values{}, map[string]string{"newpassword": "pw4victim", "profile.age": "30", "profile.zip": "12345"}
	for _, m := range regexp.MustCompile(`<input[^>]* name="([^"]+)"(?: value="([^"]*)")?`).FindAllStringSubmatch(page.Text, -1) {
		form.Set(m[1], m[2]+typed[m[1]])
	}
	cookie, _, _ := strings.Cut(page.Header.Get("Set-Cookie"), ";")
	w.OK(apitest.Call{Method: "POST", Path: link, Body: form.Encode(), Type: "application/x-www-form-urlencoded", Header: map[string]string{"Accept": "text/html", "Cookie": cookie}})
	w.OK(resttest.PasswordGrant(resttest.ShopToken, "bo@example.org", "pw4victim", ""))

	resttest.SetShopProperties(w.World, apitest.Object{"registration_requires_admin_approval": true})
	link = reset(w.World, resttest.ShopUsers, resttest.AnasAddress, "user-address", resttest.AnasAddress)
	release := func(profile any) apitest.Call {
		return followLink(link, apitest.Object{"stranger": true, "newpassword": "pw4victim", "profile": profile})
	}
	w.Rejected(resttest.IllegalArgument, release("text"))
	w.Rejected(resttest.IllegalArgument, release(apitest.Object{"age": 30}))
	w.Rejected(resttest.Unauthorized, release(apitest.Object{"age": 7, "zip": "1"}))
	for name, value := range (apitest.Object{"ACTIVATED": true, "Email": "stray@example.org", "password": "stray", "type": "stray"}) {
		w.Rejected(resttest.IllegalArgument, release(apitest.Object{"age": 30, "zip": "1", name: value}))
	}
	w.OK(release(apitest.Object{"age": 30, "zip": "1", "username": "ana"}))
	a := w.OK(apitest.Call{Path: resttest.ShopUsers + "/ana", Token: w.Acme.Owner})
	if a.Str("entities", 0, "email") != resttest.AnasAddress || a.Get("entities", 0, "activated") != false || strings.Contains(a.Text, "stray") {
		t.Error(a.Text)
	}
	w.Rejected(resttest.InvalidGrant, resttest.PasswordGrant(resttest.ShopToken, "ana", "pw4victim", ""))
}

// wantRetired checks that a plain write gives ana no address, and that her notices continue.
func (w providerWorld) wantRetired() {
	w.T.Helper()
	w.OK(w.adminEdit("ana", apitest.Object{"email": "thief@example.org"}))
	link := reset(w.World, resttest.ShopUsers, "thief@example.org", "user-address", "thief@example.org")
	w.Rejected(resttest.IllegalArgument, followLink(link, chosenPassword("pw4thief")))
	w.OK(w.link(w.OK(resttest.SignInUser("ana")).Str("access_token"), "ana", apitest.Password))
	w.Emails.Take(w.T, signInNotice, resttest.AnasAddress)
}

func (w providerWorld) joinAndRetire() {
	w.T.Helper()
	w.join("ana", resttest.AnasAddress)
	w.OK(w.adminEdit("ana", apitest.Object{"proven": true}))
	w.OK(w.adminEdit("ana", apitest.Object{"email": "first@example.org"}))
	w.Emails.Take(w.T, signInNotice, resttest.AnasAddress)
}

func TestRetiredAddressNeedsIntentOrProof(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.joinAndRetire()
	w.wantRetired()
	w.OK(editAccount(w.OK(resttest.SignInUser("ana")).Str("access_token"), apitest.Object{"email": "new@example.org"}))
	w.OK(followLink(resttest.PathOf(w.World, w.Emails.Take(t, "user-address", "new@example.org").Link), apitest.Object{"password": apitest.Password}))
	w.Emails.Take(t, signInNotice, resttest.AnasAddress)
	resetPassword(w.World, "new@example.org", "pw4victim")
}

func TestImportKeepsAddressState(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.joinAndRetire()
	w.join("bo@example.org", "")
	_, token := w.join("cy", "cy@example.org")
	w.OK(w.adminEdit("cy", apitest.Object{"proven": true}))
	w.OK(editAccount(token, apitest.Object{"email": "pending@example.org"}))
	lines := (&resttest.TransferEnv{Server: w.Server, T: t}).Export("shop", w.Super, "&credentials=true")
	for _, name := range []string{"ana", "bo@example.org", "cy"} {
		w.OK(apitest.Call{Method: "DELETE", Path: resttest.ShopUsers + "/" + name, Token: w.Acme.Owner})
	}
	if sum := (&resttest.TransferEnv{Server: w.Server, T: t}).Load("shop", w.Super, lines, "&credentials=true&allowWidening=true"); sum.Failed != 0 {
		t.Fatal(sum)
	}
	w.wantRetired()
	w.OK(followLink(reset(w.World, resttest.ShopUsers, "bo@example.org", "user-address", "bo@example.org"), apitest.Object{"stranger": true}))
	w.Rejected("400 duplicate_unique_property_exists", apitest.Call{Method: "POST", Path: resttest.ShopUsers, Body: apitest.Object{"username": "cy@example.org"}})
	resetPassword(w.World, "cy@example.org", "pw4victim")
}

func TestThrottledEmailCodeIsLogged(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true})
	resttest.SetSignIn(w, apitest.Object{"emailCode": true})
	for n := 0; !strings.Contains(w.Log.String(), "too many requests; try again later"); n++ {
		if n == 30 {
			t.Fatal("the throttled email was not logged")
		}
		w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/_emailcode", Body: apitest.Object{"email": "lee@example.org"}})
	}
}

func TestResetEndsThrottlingByOthers(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	}})
	from := func(client string, c apitest.Call) apitest.Call {
		c.Header = map[string]string{"X-Forwarded-For": client}
		return c
	}
	w.OK(from("192.0.2.1", followLink(reset(w, resttest.ShopUsers, "lee", resttest.ResetEmail, "lee@example.org"), chosenPassword("pw4victim"))))
	for n := 0; w.Request(from("192.0.2.2", resttest.PasswordGrant(resttest.ShopToken, "lee", "wrong", ""))).Status != 429; n++ {
		if n == 60 {
			t.Fatal("wrong passwords are not throttled")
		}
	}
	w.OK(from("192.0.2.1", resttest.PasswordGrant(resttest.ShopToken, "lee", "pw4victim", "")))
}

func TestProviderSignUpRepeatsRelease(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	squatter, token := w.join(resttest.AnasAddress, "")
	w.Rejected("400 account_exists", w.provider("ana", resttest.AnasAddress))
	w.OK(followLink(reset(w.World, resttest.ShopUsers, resttest.AnasAddress, "user-address", resttest.AnasAddress), apitest.Object{"stranger": true}))
	w.OK(editAccount(token, apitest.Object{"username": resttest.AnasAddress}))
	w.trust("https://other.example")
	w.Rejected("400 account_exists", w.provider("ana", resttest.AnasAddress))
	w.trust(issuerURL)
	a := w.OK(w.provider("ana", resttest.AnasAddress))
	if own := a.Str("user", "uuid"); own == squatter || w.OK(w.provider("second", resttest.AnasAddress)).Str("user", "uuid") != own {
		t.Error(a.Text)
	}
}

func TestUntrustedProviderRepeatsReleaseWithoutPasswordSignUps(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	w.trust("https://other.example")
	squatter, token := w.join(resttest.AnasAddress, "")
	w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/roles/guest/permissions?permission=post:/users", Token: w.Acme.Owner})
	w.Rejected("400 account_exists", w.provider("ana", resttest.AnasAddress))
	w.OK(followLink(reset(w.World, resttest.ShopUsers, resttest.AnasAddress, "user-address", resttest.AnasAddress), apitest.Object{"stranger": true}))
	w.OK(editAccount(token, apitest.Object{"username": resttest.AnasAddress}))
	if a := w.OK(w.provider("ana", resttest.AnasAddress)); a.Str("user", "uuid") == squatter || a.Str("user", "email") != resttest.AnasAddress {
		t.Error(a.Text)
	}
}

func TestDerivedUUIDAndUsernameCannotBeBlocked(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	for _, taken := range []string{"devices", "users", "username"} {
		first := w.OK(w.provider(taken, ""))
		id := first.Str("user", "uuid")
		w.OK(apitest.Call{Method: "DELETE", Path: resttest.ShopUsers + "/" + id, Token: w.Acme.Owner})
		take := apitest.Call{Method: "PUT", Path: "/acme/shop/" + taken + "/" + id, Token: w.Acme.Owner, Body: apitest.Object{"username": "squatter"}}
		if taken == "username" {
			take = editAccount(w.Acme.User, apitest.Object{"username": first.Str("user", "username")})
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
	w.OK(editAccount(w.Acme.User, apitest.Object{"password": "pw4lee"}))
	if a := w.Request(editAccount(w.Acme.User, apitest.Object{"password": "pw4lee", "pin": "987654"})); !strings.Contains(a.Text, "cannot change pin") {
		t.Error(a.Text)
	}
}

func TestEverySignUpRejectsReservedUsernames(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	resttest.SetSignIn(w.World, apitest.Object{"anonymous": true})
	anonymous := w.OK(apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "anonymous"}}).Str("access_token")
	w.join(resttest.AnasAddress, "")
	link := reset(w.World, resttest.ShopUsers, resttest.AnasAddress, "user-address", resttest.AnasAddress)
	for _, name := range []string{"all", "ALL", "indexes", "_settings", "..", "*", "Me", "resetpw"} {
		body := apitest.Object{"username": name, "email": "bo@example.org", "password": apitest.Password}
		for _, c := range []apitest.Call{
			{Method: "POST", Path: resttest.ShopUsers, Body: body},
			{Method: "POST", Path: resttest.ShopUsers + "/me/_upgrade", Token: anonymous, Body: body},
			followLink(link, apitest.Object{"stranger": true, "newpassword": apitest.Password, "profile": apitest.Object{"username": name}}),
		} {
			if a := w.Request(c); a.Status != 400 || !strings.Contains(a.Text, "is reserved") {
				t.Errorf("%s with username %q: %d %s", c.Path, name, a.Status, a.Text)
			}
		}
	}
	w.OK(followLink(link, apitest.Object{"stranger": true, "newpassword": apitest.Password, "profile": apitest.Object{"username": "ana"}}))
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "PUT", Path: "/management/users/me", Token: w.Acme.Owner, Body: apitest.Object{"username": ".."}})
}
