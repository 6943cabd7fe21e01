package resttest_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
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
