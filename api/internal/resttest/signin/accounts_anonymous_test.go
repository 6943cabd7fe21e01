package resttest_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/storage/waittest"
)

func TestAnonymousTokenLastsAsLongAsAccount(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	setSignIn(w, object{"anonymous": true})
	const week, decade = 7 * 24 * 3600, 10 * 365 * 24 * 3600
	request := func(token string, body object, least, most float64) string {
		t.Helper()
		a := w.OK(call{Method: "POST", Path: shopToken, Token: token, Body: body})
		if life := a.Get("expires_in").(float64); life < least || life > most {
			t.Fatalf("expires_in is %.0f, want %.0f to %.0f", life, least, most)
		}
		return a.Str("access_token")
	}
	lasting := func(token string, body object) string { t.Helper(); return request(token, body, decade, 2*decade) }
	self := func(token string) call { return call{Path: shopUsers + "/me", Token: token} }
	upgrade := func(token, name string) {
		w.OK(call{Method: "POST", Path: shopUsers + "/me/_upgrade", Token: token, Body: object{"email": name + "@example.org", "password": password}})
	}
	anonymous := object{"grant_type": "anonymous"}

	token := lasting("", anonymous)
	if lasting(token, object{}) != token {
		t.Error("refreshing stored another long-lived token")
	}
	request(request(token, object{"ttl": 60_000}, 60, 60), object{}, 0, 60)
	upgrade(token, "ana")
	request(token, object{}, week, week)

	// A token like those of earlier releases can be exchanged, and then revoked.
	token = lasting(request("", object{"grant_type": "anonymous", "ttl": week * 1000}, week, week), object{})
	w.OK(call{Method: "PUT", Path: shopUsers + "/me/revoketokens", Token: token})
	w.Rejected(revoked, self(token))

	// The application's token lifetime applies only after an upgrade.
	setShopProperties(w, object{"accesstokenttl": 1})
	token = lasting("", anonymous)
	w.OK(self(token))
	upgrade(token, "bo")
	waittest.Until(t, "the token expires", func() bool { return w.Request(self(token)).Error() == "401 expired_token" })
}

func upgradeWithProfile(token string, profile any) call {
	body := object{"email": anasAddress, "password": password, "profile": profile}
	return call{Method: "POST", Path: shopUsers + "/me/_upgrade", Token: token, Body: body}
}

func TestUpgradeChecksProfileLikeSignUp(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	setSignIn(w, object{"anonymous": true})
	admin := func(method, path string, body any) response {
		return w.OK(call{Method: method, Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: body})
	}
	admin("PUT", "/users/_settings", object{
		"rules":    object{"read": "false", "update": "false", "create": "not age < 18"},
		"stamp":    object{"tier": "free"},
		"readOnly": []string{"credits"}, "hidden": []string{"note"}, "immutable": []string{"age", "region", "username"},
		"defaults": object{"credits": 10}, "guestBytes": 1000,
	})
	session := w.OK(call{Method: "POST", Path: shopToken, Body: object{"grant_type": "anonymous"}})
	token, user := session.Str("access_token"), "/users/"+session.Str("user", "uuid")
	admin("PUT", user, object{"credits": 0, "region": "eu"})
	admin("PUT", "/users/_settings", object{"schema": object{"required": []string{"age"}}})

	w.Rejected(arg, upgradeWithProfile(token, "text"))
	w.Rejected(arg, upgradeWithProfile(token, object{"name": "Ana"}))
	w.Rejected("403 forbidden_service_operation", upgradeWithProfile(token, object{"age": 7}))
	for name, value := range (object{"credits": 10, "note": "x", "region": "us", "tier": "gold"}) {
		w.Rejected(no, upgradeWithProfile(token, object{"age": 30, name: value}))
	}
	w.Rejected("413 entity_too_large", upgradeWithProfile(token, object{"age": 30, "bio": strings.Repeat("x", 1000)}))
	for name, value := range (object{"age": 30, "username": "other"}) {
		c := upgradeWithProfile(token, object{"age": 30, "username": "ana"})
		c.Body.(object)[name] = value
		w.Rejected(arg, c)
	}

	w.OK(upgradeWithProfile(token, object{"age": 30, "username": "ana", "Email": "stray@example.org", "CONFIRMED": true, "password": "stray"}))
	a := admin("GET", user, nil)
	if a.Get("entities", 0, "age") != 30.0 || a.Get("entities", 0, "confirmed") != false || strings.Contains(a.Text, "stray") {
		t.Error(a.Text)
	}
	w.OK(signInUser("ana"))
}

func TestUpgradeNeverDropsProfile(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t, func(c *server.Config) { c.Node.MaxProtocol = 11 })
	setSignIn(w.world, object{"anonymous": true})
	token := w.OK(call{Method: "POST", Path: shopToken, Body: object{"grant_type": "anonymous"}}).Str("access_token")
	w.Rejected("501 not_implemented", upgradeWithProfile(token, object{"age": 30}))
	form := func(field string) call {
		body := "email=ana@example.org&password=pw4ana&" + field
		return call{Method: "POST", Path: shopUsers + "/me/_upgrade", Token: token, Body: body, Type: "application/x-www-form-urlencoded"}
	}
	w.Rejected(arg, form("age=30"))
	w.Rejected(arg, form("profile={}"))
	w.OK(form("username=ana"))
}
