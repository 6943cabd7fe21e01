package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestAnonymousTokenLastsAsLongAsAccount(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.SetSignIn(w, apitest.Object{"anonymous": true})
	const week, decade = 7 * 24 * 3600, 10 * 365 * 24 * 3600
	request := func(token string, body apitest.Object, least, most float64) string {
		t.Helper()
		a := w.OK(apitest.Call{Method: "POST", Path: resttest.ShopToken, Token: token, Body: body})
		if life := a.Get("expires_in").(float64); life < least || life > most {
			t.Fatalf("expires_in is %.0f, want %.0f to %.0f", life, least, most)
		}
		return a.Str("access_token")
	}
	lasting := func(token string, body apitest.Object) string {
		t.Helper()
		return request(token, body, decade, 2*decade)
	}
	self := func(token string) apitest.Call { return apitest.Call{Path: resttest.ShopUsers + "/me", Token: token} }
	upgrade := func(token, name string) {
		w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/me/_upgrade", Token: token, Body: apitest.Object{"email": name + "@example.org", "password": apitest.Password}})
	}
	anonymous := apitest.Object{"grant_type": "anonymous"}

	token := lasting("", anonymous)
	if lasting(token, apitest.Object{}) != token {
		t.Error("refreshing stored another long-lived token")
	}
	request(request(token, apitest.Object{"ttl": 60_000}, 60, 60), apitest.Object{}, 0, 60)
	upgrade(token, "ana")
	request(token, apitest.Object{}, week, week)

	// A token like those of earlier releases can be exchanged, and then revoked.
	token = lasting(request("", apitest.Object{"grant_type": "anonymous", "ttl": week * 1000}, week, week), apitest.Object{})
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/me/revoketokens", Token: token})
	w.Rejected(resttest.AuthInvalid, self(token))

	// The application's token lifetime applies only after an upgrade.
	resttest.SetShopProperties(w, apitest.Object{"accesstokenttl": 1})
	token = lasting("", anonymous)
	w.OK(self(token))
	upgrade(token, "bo")
	waittest.Until(t, "the token expires", func() bool { return w.Request(self(token)).Error() == "401 expired_token" })
}

func TestUpgradeChecksProfileLikeSignUp(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.SetSignIn(w, apitest.Object{"anonymous": true})
	admin := func(method, path string, body any) apitest.Result {
		return w.OK(apitest.Call{Method: method, Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: body})
	}
	admin("PUT", "/users/_settings?allowDestructive=true&allowWidening=true", apitest.Object{
		"rules":    apitest.Object{"read": "false", "update": "false", "create": "not age < 18"},
		"stamp":    apitest.Object{"tier": "free"},
		"readOnly": []string{"credits"}, "hidden": []string{"note"}, "immutable": []string{"age", "region", "username"},
		"defaults": apitest.Object{"credits": 10}, "guestBytes": 1000,
	})
	session := w.OK(apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "anonymous"}})
	token, user := session.Str("access_token"), "/users/"+session.Str("user", "uuid")
	admin("PUT", user, apitest.Object{"credits": 0, "region": "eu"})
	admin("PUT", "/users/_settings", apitest.Object{"schema": apitest.Object{"required": []string{"age"}}, "unique": [][]string{{"phone"}}})
	admin("POST", "/users", apitest.Object{"username": "bo", "age": 40, "phone": "1"})
	w.Rejected("400 duplicate_unique_property_exists", resttest.UpgradeWithProfile(token, apitest.Object{"age": 30, "phone": "1"}))

	w.Rejected(resttest.IllegalArgument, resttest.UpgradeWithProfile(token, "text"))
	w.Rejected(resttest.IllegalArgument, resttest.UpgradeWithProfile(token, apitest.Object{"name": "Ana"}))
	w.Rejected("403 forbidden_service_operation", resttest.UpgradeWithProfile(token, apitest.Object{"age": 7}))
	for name, value := range (apitest.Object{"credits": 10, "note": "x", "region": "us", "tier": "gold"}) {
		w.Rejected(resttest.Unauthorized, resttest.UpgradeWithProfile(token, apitest.Object{"age": 30, name: value}))
	}
	w.Rejected("413 entity_too_large", resttest.UpgradeWithProfile(token, apitest.Object{"age": 30, "bio": strings.Repeat("x", 1000)}))
	for name, value := range (apitest.Object{"age": 30, "username": "other"}) {
		c := resttest.UpgradeWithProfile(token, apitest.Object{"age": 30, "username": "ana"})
		c.Body.(apitest.Object)[name] = value
		w.Rejected(resttest.IllegalArgument, c)
	}

	w.Rejected(resttest.IllegalArgument, resttest.UpgradeWithProfile(token, apitest.Object{"age": 30, "CONFIRMED": true}))
	w.OK(resttest.UpgradeWithProfile(token, apitest.Object{"age": 30, "username": "ana"}))
	a := admin("GET", user, nil)
	if a.Get("entities", 0, "age") != 30.0 || a.Get("entities", 0, "confirmed") != false || strings.Contains(a.Text, "stray") {
		t.Error(a.Text)
	}
	w.OK(resttest.SignInUser("ana"))
}

func TestUpgradeNeverDropsProfile(t *testing.T) {
	t.Parallel()
	w := newProviderWorld(t)
	resttest.SetSignIn(w.World, apitest.Object{"anonymous": true})
	token := w.OK(apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "anonymous"}}).Str("access_token")
	form := func(field string) apitest.Call {
		body := "email=ana@example.org&password=pw4ana&" + field
		return apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/me/_upgrade", Token: token, Body: body, Type: "application/x-www-form-urlencoded"}
	}
	w.Rejected(resttest.IllegalArgument, form("age=30"))
	w.Rejected(resttest.IllegalArgument, form("profile={}"))
	w.OK(form("username=ana"))
}
