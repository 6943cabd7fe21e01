package usergrid_test

import (
	"encoding/base64"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestTokenRequestFormats(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for _, name := range []string{"acmeowner", "ACMEOwner", "acme@example.org", "Acme@Example.ORG", w.Acme.OwnerID} {
		w.Usable(w.Login(name, apitest.Password), "/management/users/acmeowner")
	}
	fields := apitest.Object{"grant_type": "password", "username": "acmeowner", "password": apitest.Password}
	form := apitest.Form("grant_type", "password", "username", "acmeowner", "password", apitest.Password)
	text := fmt.Sprintf(`{"grant_type":"password","username":"acmeowner","password":%q}`, apitest.Password)
	const formType = "application/x-www-form-urlencoded"
	for _, c := range []apitest.Call{
		{Path: "/management/token?" + form},
		{Path: "/management/me?" + form},
		{Method: "POST", Path: "/management/token", Body: fields},
		{Method: "POST", Path: "/management/me", Body: fields},
		{Method: "POST", Path: "/management/token", Body: form, Type: formType},
		{Method: "POST", Path: "/management/me", Body: form, Type: formType},
		{Method: "POST", Path: "/management/token", Body: text, Type: formType},
		{Method: "POST", Path: "/management/token/", Body: text, Type: "text/plain"},
	} {
		a := w.OK(c)
		if n := a.Get("expires_in"); n != 604800.0 || len(a.Str("access_token")) != 63 {
			t.Errorf("%s %s: expires_in %v, token %q", c.Method, c.Path, n, a.Str("access_token"))
		}
		w.Usable(a.Str("access_token"), "/management/users/me")
	}
	for _, body := range []apitest.Object{
		{"grant_type": "password", "username": "lee", "password": "pw4lee"},
		{"grant_type": "password", "username": "LEE", "password": "pw4lee"},
		{"grant_type": "password", "email": "lee@example.org", "password": "pw4lee"},
		{"grant_type": "password", "username": "lee@example.org", "password": "pw4lee"},
		{"grant_type": "password", "username": w.Acme.UserID, "password": "pw4lee"},
	} {
		a := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: body})
		w.Usable(a.Str("access_token"), "/acme/shop/users/me")
		if a.Str("user", "username") != "lee" || a.Str("user", "type") != "user" || a.Str("user", "uuid") != w.Acme.UserID {
			t.Errorf("user of the token: %s", a.Text)
		}
		if strings.Contains(a.Text, "password") || a.Get("token_type") != nil || a.Get("refresh_token") != nil {
			t.Errorf("response contains unexpected fields: %s", a.Text)
		}
	}
	w.Usable(w.OK(apitest.Call{Path: "/acme/shop/token?" + apitest.Form("grant_type", "password", "username", "lee", "password", "pw4lee")}).
		Str("access_token"), "/"+w.Acme.AppID+"/users/me")
}

// TestTokenFailures verifies the error responses of the token endpoints and the ttl parameter.
func TestTokenFailures(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for _, c := range []apitest.Call{
		{Method: "POST", Path: "/management/token", Body: apitest.Object{"grant_type": "password", "username": "acmeowner", "password": "wrong"}},
		{Method: "POST", Path: "/management/token", Body: apitest.Object{"grant_type": "password", "username": "nobody", "password": apitest.Password}},
		{Method: "POST", Path: "/management/token", Body: apitest.Object{"grant_type": "password"}},
		{Method: "POST", Path: "/management/token", Body: apitest.Object{}},
		{Method: "POST", Path: "/acme/shop/token", Body: apitest.Object{"grant_type": "password", "username": "lee", "password": "pw4LEE"}},
		{Method: "POST", Path: "/acme/shop/token", Body: apitest.Object{"grant_type": "password", "username": "acmeowner", "password": apitest.Password}},
		{Method: "POST", Path: "/management/token", Body: apitest.Object{"grant_type": "password", "username": "lee", "password": "pw4lee"}},
		{Method: "POST", Path: "/other/shop/token", Body: apitest.Object{"grant_type": "client_credentials", "client_id": apitest.ClientID(w.Acme.Client), "client_secret": apitest.ClientSecret(w.Acme.Client)}},
		{Method: "POST", Path: "/other/shop/token", Body: apitest.Object{"grant_type": "client_credentials", "client_id": apitest.ClientID(w.Acme.App), "client_secret": apitest.ClientSecret(w.Acme.App)}},
		{Path: "/management/token"},
	} {
		a := w.Rejected("400 invalid_grant", c)
		if len(a.JSON) != 2 || a.Str("error_description") != "invalid username or password" || a.Header.Get("Content-Type") != "application/json" {
			t.Errorf("%v: %v %s", c.Body, a.Header, a.Text)
		}
	}
	a := w.Rejected("400 illegal_argument", apitest.Call{Method: "POST", Path: "/management/token"})
	if a.Str("error_description") != "missing json post data" || a.Str("exception") == "" {
		t.Error(a.Text)
	}
	w.Rejected("400 json_parse", apitest.Call{Method: "POST", Path: "/management/token", Body: `{"grant_type":`})
	w.Rejected("405 not_allowed", apitest.Call{Method: "PUT", Path: "/management/token", Body: apitest.Object{}})
	for ttl, want := range map[string]string{`"derp"`: "400 illegal_argument", `-1`: "400 illegal_argument", `9223372036854775807`: "400 illegal_argument",
		`604800001`: "400 illegal_argument", `1.5`: "400 illegal_argument", `604800000`: "200", `"2000"`: "200", `0`: "200"} {
		for _, path := range []string{"/management/token", "/acme/shop/token"} {
			user := apitest.Object{"/management/token": `"username":"acmeowner","password":"` + apitest.Password + `"`, "/acme/shop/token": `"username":"lee","password":"pw4lee"`}[path]
			a := w.Request(apitest.Call{Method: "POST", Path: path, Body: fmt.Sprintf(`{"grant_type":"password",%s,"ttl":%s}`, user, ttl)})
			if a.Error() != want {
				t.Errorf("ttl %s at %s: %s", ttl, path, a.Text)
			}
		}
	}
	w.Rejected("400 illegal_argument", apitest.Call{Method: "POST", Path: "/management/token?ttl=604800001",
		Body: apitest.Object{"grant_type": "client_credentials", "client_id": apitest.ClientID(w.Acme.Client), "client_secret": apitest.ClientSecret(w.Acme.Client)}})
}

// TestUserCanRefreshToken verifies that a user can exchange an access token for a new one, and that
// revoking the user's tokens invalidates both the old and the new token.
func TestUserCanRefreshToken(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	first := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: apitest.Object{"grant_type": "password", "username": "lee", "password": "pw4lee", "ttl": 600000}}).Str("access_token")
	renew := apitest.Call{Method: "POST", Path: "/acme/shop/token", Token: first, Body: apitest.Object{}}
	a := w.OK(renew)
	second := a.Str("access_token")
	if second == first || a.Get("expires_in") != 604800.0 || a.Str("user", "username") != "lee" {
		t.Errorf("unexpected refresh response: %s", a.Text)
	}
	w.Usable(first, "/acme/shop/users/me")
	w.Usable(second, "/acme/shop/users/me")
	if a := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/token", Token: first, Body: apitest.Object{"ttl": 5000}}); a.Get("expires_in") != 5.0 {
		t.Errorf("with a ttl: %s", a.Text)
	}
	brief := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/token", Token: first, Body: apitest.Object{"ttl": 60000}}).Str("access_token")
	// Refreshing must not extend a short-lived token, or a token leaked in a URL would grant
	// lasting access.
	if a := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/token", Token: brief, Body: apitest.Object{}}); a.Get("expires_in").(float64) > 60 {
		t.Errorf("refresh extended a one-minute token: %s", a.Text)
	}
	w.Rejected("400 invalid_grant", apitest.Call{Method: "POST", Path: "/acme/shop/token", Token: first, Body: apitest.Object{"username": "lee"}})
	w.Rejected("400 invalid_grant", apitest.Call{Method: "POST", Path: "/other/shop/token", Token: first, Body: apitest.Object{}})
	w.Rejected("400 invalid_grant", apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: apitest.Object{}})

	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users/lee/revoketokens", Token: first})
	for _, token := range []string{first, second} {
		w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/shop/users/me", Token: token})
		w.Rejected("401 auth_invalid", apitest.Call{Method: "POST", Path: "/acme/shop/token", Token: token, Body: apitest.Object{}})
	}
}

// TestSignOutRevokesRefreshedTokens verifies that revoking any token of a session revokes all
// tokens refreshed from it, and leaves other sessions intact.
func TestSignOutRevokesRefreshedTokens(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for _, tc := range []struct {
		at, user, me string
		signIn       func() string
	}{
		{"/acme/shop/token", "/acme/shop/users/lee", "/acme/shop/users/me", func() string { return w.UserToken("acme/shop", "lee", "pw4lee") }},
		{"/management/token", "/management/users/acmeowner", "/management/me", func() string { return w.Login("acmeowner", apitest.Password) }},
	} {
		for variant := range 3 {
			other, first := tc.signIn(), tc.signIn()
			chain := []string{first}
			for range 2 {
				chain = append(chain, w.OK(apitest.Call{Method: "POST", Path: tc.at, Token: chain[len(chain)-1], Body: apitest.Object{}}).Str("access_token"))
			}
			for _, token := range chain {
				w.Usable(token, tc.me)
			}
			w.OK(apitest.Call{Method: "POST", Path: tc.user + "/revoketoken", Token: chain[variant], Body: apitest.Object{"token": chain[variant]}})
			for i, token := range chain {
				if a := w.Request(apitest.Call{Path: tc.me, Token: token}); a.Error() != "401 auth_invalid" {
					t.Errorf("%s: token %d after token %d was revoked: %s", tc.at, i, variant, a.Text)
				}
				w.Rejected("401 auth_invalid", apitest.Call{Method: "POST", Path: tc.at, Token: token, Body: apitest.Object{}})
			}
			w.Usable(other, tc.me)
		}
	}
	// A password change revokes the session's other tokens. The token used for the change stays
	// valid and can be refreshed.
	first := w.UserToken("acme/shop", "lee", "pw4lee")
	renew := apitest.Call{Method: "POST", Path: "/acme/shop/token", Token: first, Body: apitest.Object{}}
	second := w.OK(renew).Str("access_token")
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/lee/password", Token: second, Body: apitest.Object{"oldpassword": "pw4lee", "newpassword": "pw5lee"}})
	w.Rejected("401 auth_invalid", renew)
	renew.Token = second
	w.Usable(w.OK(renew).Str("access_token"), "/acme/shop/users/me")
}

// TestClientCannotRefreshToken verifies that a client cannot use its access token to obtain another
// one. Because the client secret is required, an attacker with a stolen token loses access once the
// secret is rotated.
func TestClientCannotRefreshToken(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for _, path := range []string{"/management/token", "/acme/shop/token"} {
		token := w.TokenOf(path, w.Acme.App)
		w.Rejected("400 invalid_grant", apitest.Call{Method: "POST", Path: path, Token: token, Body: apitest.Object{"grant_type": "client_credentials"}})
	}
}

// TestTokensExpire verifies that tokens expire according to the server's clock.
func TestTokensExpire(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := apitest.NewWorldWith(t, apitest.Options{Simulated: true})
		a := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: apitest.Object{"grant_type": "password", "username": "lee", "password": "pw4lee", "ttl": 300}})
		if n := a.Get("expires_in"); n != 0.0 {
			t.Errorf("expires_in %v", n)
		}
		me := apitest.Call{Path: "/acme/shop/users/me", Token: a.Str("access_token")}
		waittest.Pass(299 * time.Millisecond)
		w.OK(me)
		waittest.Pass(2 * time.Millisecond)
		w.Rejected("401 expired_token", me)
	})
}

// TestAccessTokenTTL verifies an application's accesstokenttl property, including the value 0.
func TestAccessTokenTTL(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	expires := func(body apitest.Object) any {
		return w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: body}).Get("expires_in")
	}
	lee := apitest.Object{"grant_type": "password", "username": "lee", "password": "pw4lee"}
	client := apitest.Object{"grant_type": "client_credentials", "client_id": apitest.ClientID(w.Acme.App), "client_secret": apitest.ClientSecret(w.Acme.App)}
	for _, tc := range []struct {
		ttl  any
		want float64
	}{{"31536000000", 31536000}, {1800000, 1800}, {0, 630720000}} {
		w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"accesstokenttl": tc.ttl}})
		if got := expires(lee); got != tc.want {
			t.Errorf("accesstokenttl %v: expires_in %v", tc.ttl, got)
		}
		if got := expires(client); got != 604800.0 {
			t.Errorf("accesstokenttl %v: the client's token lasts %v", tc.ttl, got)
		}
	}
	w.Usable(w.UserToken("acme/shop", "lee", "pw4lee"), "/acme/shop/users/me")
	// A token issued before accesstokenttl was changed is still valid.
	w.Usable(w.Acme.User, "/acme/shop/users/me")
}

// TestClientCredentials verifies each way of sending client credentials, at both token and data
// endpoints.
func TestClientCredentials(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for name, c := range map[string]struct{ path, client string }{
		"org at management": {"/management/token", w.Acme.Client},
		"app at management": {"/management/token", w.Acme.App},
		"org at app":        {"/acme/shop/token", w.Acme.Client},
		"app at app":        {"/acme/shop/token", w.Acme.App},
	} {
		form := apitest.Form("grant_type", "client_credentials", "client_id", apitest.ClientID(c.client), "client_secret", apitest.ClientSecret(c.client))
		for _, call := range []apitest.Call{
			{Method: "POST", Path: c.path, Body: apitest.Object{"grant_type": "client_credentials", "client_id": apitest.ClientID(c.client), "client_secret": apitest.ClientSecret(c.client)}},
			{Method: "POST", Path: c.path, Body: form, Type: "application/x-www-form-urlencoded"},
			{Path: c.path + "?" + form},
			{Path: c.path + "?grant_type=client_credentials", Basic: c.client},
			{Method: "POST", Path: c.path, Basic: c.client, Body: apitest.Object{"grant_type": "client_credentials"}},
		} {
			a := w.OK(call)
			w.Usable(a.Str("access_token"), "/acme/shop/users")
			if strings.HasPrefix(name, "app") && a.Str("application") != w.Acme.AppID {
				t.Errorf("%s: %s", name, a.Text)
			}
			if strings.HasPrefix(name, "org") && (a.Str("organization", "name") != "acme" || a.Str("organization", "applications", "acme/shop") != w.Acme.AppID) {
				t.Errorf("%s: %s", name, a.Text)
			}
		}
		wrong := apitest.Form("grant_type", "client_credentials", "client_id", apitest.ClientID(c.client), "client_secret", "YXA6nonsense")
		w.Rejected("401 invalid_client", apitest.Call{Path: c.path + "?" + wrong})
		w.Rejected("401 auth_invalid_credentials", apitest.Call{Path: c.path + "?grant_type=client_credentials", Basic: apitest.ClientID(c.client) + ":x"})
		w.Rejected("400 invalid_grant", apitest.Call{Method: "POST", Path: c.path, Body: wrong, Type: "application/x-www-form-urlencoded"})
		w.Rejected("400 invalid_grant", apitest.Call{Method: "POST", Path: c.path,
			Body: apitest.Object{"grant_type": "client_credentials", "client_id": apitest.ClientID(c.client), "client_secret": "x"}})
		w.OK(apitest.Call{Path: "/acme/shop/users", Basic: c.client})
		w.OK(apitest.Call{Path: "/acme/shop/users?client_id=" + apitest.ClientID(c.client) + "&client_secret=" + apitest.ClientSecret(c.client)})
		w.Rejected("401 invalid_client", apitest.Call{Path: "/acme/shop/users?client_id=" + apitest.ClientID(c.client) + "&client_secret=x"})
		w.Rejected("401 auth_invalid_credentials", apitest.Call{Path: "/acme/shop/users", Basic: apitest.ClientID(c.client) + ":"})
	}
	w.Rejected("401 auth_invalid_credentials", apitest.Call{Path: "/acme/shop/users", Basic: "acmeowner:" + apitest.Password})
	w.OK(apitest.Call{Path: "/acme/shop/users", Basic: apitest.SuperuserName + ":" + apitest.SuperuserPassword})
	a := w.Rejected("401 unauthorized", apitest.Call{Path: "/acme/shop/users", Basic: apitest.SuperuserName + ":wrong"})
	if a.Header.Get("WWW-Authenticate") != `Basic realm="Usergrid Authentication"` {
		t.Errorf("challenge %q", a.Header.Get("WWW-Authenticate"))
	}
}

// TestCredentialPrecedence verifies each way of sending a token, and which credential wins if a
// request has several.
func TestCredentialPrecedence(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	me := "/acme/shop/users/me"
	w.OK(apitest.Call{Path: me + "?access_token=" + w.Acme.User, Token: "garbage"})
	w.Rejected("401 auth_bad_access_token", apitest.Call{Path: me + "?access_token=garbage", Token: w.Acme.User})
	w.OK(apitest.Call{Path: me + "?access_token=", Token: w.Acme.User})
	w.Rejected("401 auth_bad_access_token", apitest.Call{Path: "/management/token", Token: "x"})
	basic := "Basic " + base64.StdEncoding.EncodeToString([]byte(w.Acme.Client))
	for header, want := range map[string]string{
		"bearer " + w.Acme.User:           "200",
		"BEARER   " + w.Acme.User:         "200",
		basic + ", Bearer " + w.Acme.User: "200",
		"Digest x, Bearer " + w.Acme.User: "200",
		// An Authorization header without a token is ignored, so the request is treated as
		// unauthenticated.
		"Bearer":        "404 service_resource_not_found",
		"Negotiate abc": "404 service_resource_not_found",
		"Basic !!!":     "401 auth_invalid_credentials",
		"Basic " + base64.StdEncoding.EncodeToString([]byte("x")): "401 auth_invalid_credentials",
	} {
		w.Rejected(want, apitest.Call{Path: me, Header: map[string]string{"Authorization": header}})
	}
	form := "application/x-www-form-urlencoded"
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/credentials", Body: "access_token=" + w.Acme.Owner, Type: form})
	a := w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Body: apitest.Object{"name": "viabody", "access_token": w.Acme.Owner}})
	if strings.Contains(a.Text, w.Acme.Owner) {
		t.Error("response contains the token")
	}
	w.Rejected("401 unauthorized", apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Body: apitest.Object{"name": "x"}, Header: map[string]string{"Bearer": w.Acme.Owner}})
}

func TestRevocation(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const user = "/acme/shop/users/lee"
	type step struct {
		how    apitest.Call
		action string
	}
	kim := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Body: apitest.Object{"username": "kim", "password": "pw4kim"}})
	kimToken := w.UserToken("acme/shop", "kim", "pw4kim")
	for _, s := range []step{
		{apitest.Call{Method: "PUT", Path: user + "/revoketoken?token=%s"}, "revoked user token"},
		{apitest.Call{Method: "POST", Path: user + "/revoketoken", Body: `{"token":"%s"}`}, "revoked user token"},
		{apitest.Call{Method: "POST", Path: "/acme/shop/user/me/revoketoken", Body: `{"token":"%s"}`, Token: "self"}, "revoked user token"},
		{apitest.Call{Method: "PUT", Path: user + "/revoketokens", Token: "self"}, "revoked user tokens"},
		{apitest.Call{Method: "POST", Path: "/acme/shop/users/" + w.Acme.UserID + "/revoketokens", Token: w.Acme.Owner}, "revoked user tokens"},
		{apitest.Call{Method: "PUT", Path: "/acme/shop/users/me/revoketokens", Token: "self"}, "revoked user tokens"},
	} {
		one, two := w.UserToken("acme/shop", "lee", "pw4lee"), w.UserToken("acme/shop", "lee", "pw4lee")
		w.Usable(one, "/acme/shop/users/me")
		w.Usable(two, "/acme/shop/users/me")
		c := s.how
		c.Path = strings.Replace(c.Path, "%s", one, 1)
		if text, ok := c.Body.(string); ok {
			c.Body = strings.Replace(text, "%s", one, 1)
		}
		if c.Token == "self" {
			c.Token = two
		}
		if a := w.OK(c); a.Str("action") != s.action || strings.Contains(a.Text, "params") {
			t.Errorf("%s: %s", c.Path, a.Text)
		}
		w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/shop/users/me", Token: one})
		want := "401 auth_invalid"
		if s.action == "revoked user token" {
			want = "200"
		}
		w.Rejected(want, apitest.Call{Path: "/acme/shop/users/me", Token: two})
		if s.action == "revoked user token" && c.Token == "" {
			w.Rejected("401 unauthorized", c) // An unknown token does not authorize the request.
			c.Token = w.Acme.Owner
			w.OK(c)
		}
	}
	w.Rejected("200", apitest.Call{Path: "/acme/shop/users/me", Token: kimToken}) // Other users stay signed in.
	w.Rejected("401 unauthorized", apitest.Call{Method: "PUT", Path: user + "/revoketokens"})
	w.Rejected("401 unauthorized", apitest.Call{Method: "PUT", Path: user + "/revoketoken?token=" + kimToken})
	w.Rejected("400 illegal_argument", apitest.Call{Method: "PUT", Path: user + "/revoketoken?token=" + kimToken, Token: w.Acme.Owner})
	w.Rejected("400 illegal_argument", apitest.Call{Method: "PUT", Path: user + "/revoketoken", Token: w.Acme.Owner})
	w.Rejected("404 service_resource_not_found", apitest.Call{Method: "PUT", Path: "/acme/shop/users/nobody/revoketokens", Token: w.Acme.Owner})
	w.Rejected("401 unauthorized", apitest.Call{Method: "PUT", Path: "/acme/shop/users/nobody/revoketokens"})
	w.Rejected("405 not_allowed", apitest.Call{Path: user + "/revoketokens", Token: w.Acme.Owner})
	if kim.Str("entities", 0, "username") != "kim" {
		t.Error(kim.Text)
	}

	// Guests of a sandbox application have PUT permission on all paths, so they can revoke a user's
	// tokens. The Node SDK relies on this to sign out without credentials.
	w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/users", Body: apitest.Object{"username": "pat", "password": "pw4pat"}})
	pat := w.UserToken("acme/sandbox", "pat", "pw4pat")
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox/users/pat/revoketokens"})
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/sandbox/users/me", Token: pat})

	// The tokens of admin users can also be revoked.
	one, two := w.Login("acmeowner", apitest.Password), w.Login("acmeowner", apitest.Password)
	a := w.OK(apitest.Call{Method: "PUT", Path: "/management/users/acmeowner/revoketoken?token=" + one})
	if a.Str("action") != "revoked user tokens" {
		t.Error(a.Text)
	}
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/management/me", Token: one})
	w.Usable(two, "/management/me")
	w.Rejected("401 unauthorized", apitest.Call{Method: "PUT", Path: "/management/users/acmeowner/revoketokens"})
	w.Rejected("401 unauthorized", apitest.Call{Method: "POST", Path: "/management/users/acmeowner/revoketokens", Token: w.Other.Owner})
	w.Rejected("400 illegal_argument", apitest.Call{Method: "PUT", Path: "/management/users/acmeowner/revoketoken?token=" + w.Other.Owner, Token: two})
	w.OK(apitest.Call{Method: "POST", Path: "/management/users/me/revoketokens", Token: two})
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/management/me", Token: two})
	w.Usable(w.Login("acmeowner", apitest.Password), "/management/me")
}

// TestTokensOfInactiveUsersAreRejected verifies that tokens stop working as soon as their user is
// deleted, disabled or deactivated.
func TestTokensOfInactiveUsersAreRejected(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	lee := "/acme/shop/users/lee"
	w.Usable(w.Acme.User, "/acme/shop/users/me")
	w.OK(apitest.Call{Method: "PUT", Path: lee, Token: w.Acme.Owner, Body: apitest.Object{"disabled": true}})
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/shop/users/me", Token: w.Acme.User})
	login := apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: apitest.Object{"grant_type": "password", "username": "lee", "password": "pw4lee"}}
	if a := w.Rejected("400 invalid_grant", login); a.Str("error_description") != "user disabled" {
		t.Error(a.Text)
	}
	w.OK(apitest.Call{Method: "PUT", Path: lee, Token: w.Acme.Owner, Body: apitest.Object{"disabled": false, "activated": false}})
	if a := w.Rejected("400 invalid_grant", login); a.Str("error_description") != "user not activated" {
		t.Error(a.Text)
	}
	w.Rejected("400 invalid_grant", apitest.Call{Path: lee + "/token", Token: w.Acme.Owner})
	w.OK(apitest.Call{Method: "PUT", Path: lee, Token: w.Acme.Owner, Body: apitest.Object{"activated": true}})
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/shop/users/me", Token: w.Acme.User})
	w.Acme.User = w.OK(login).Str("access_token")
	w.Usable(w.Acme.User, "/acme/shop/users/me")
	w.OK(apitest.Call{Method: "DELETE", Path: lee, Token: w.Acme.Owner})
	w.Rejected("401 auth_bad_access_token", apitest.Call{Path: "/acme/shop/users/me", Token: w.Acme.User})
	w.Rejected("400 invalid_grant", login)

	// A new user with the same UUID does not inherit the tokens.
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/" + w.Acme.UserID, Token: w.Acme.Owner, Body: apitest.Object{"username": "lee", "password": "pw5lee"}})
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/shop/users/me", Token: w.Acme.User})
	w.Usable(w.UserToken("acme/shop", "lee", "pw5lee"), "/acme/shop/users/me")
}

// TestSimilarNameDoesNotGrantSuperuser verifies that an account whose name resembles the
// superuser's has no special privileges.
func TestSimilarNameDoesNotGrantSuperuser(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), func(c *accounts.Config) { c.SuperuserName = "superuser" })
	for i, name := range []string{"SUPERUSER", " superuser ", "\u017fuperuser", "superu\u017fer", "superuser\u200b", "\uff53uperuser"} {
		a := w.Request(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": name, "email": fmt.Sprint("a", i, "@example.org"), "password": apitest.Password}})
		if a.Status != 200 {
			if a.Error() != "400 duplicate_unique_property_exists" {
				t.Errorf("%q: %s", name, a.Text)
			}
			continue
		}
		w.Rejected("401 unauthorized", apitest.Call{Path: "/management/orgs", Token: w.Login(name, apitest.Password)})
		w.Rejected("401 unauthorized", apitest.Call{Path: "/system/x", Token: w.Login(name, apitest.Password)})
	}
}

// TestTokenOnBehalf verifies that an application's administrators can obtain tokens for its users.
func TestTokenOnBehalf(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for _, by := range []string{w.Acme.Owner, w.Acme.ClientToken, w.Acme.AppToken, w.Super} {
		a := w.OK(apitest.Call{Path: "/acme/shop/users/lee@example.org/token?ttl=5000", Token: by})
		if a.Get("expires_in") != 5.0 || a.Str("user", "username") != "lee" {
			t.Error(a.Text)
		}
		w.Usable(a.Str("access_token"), "/acme/shop/users/me")
	}
	w.Rejected("404 service_resource_not_found", apitest.Call{Path: "/acme/shop/users/nobody/token", Token: w.Acme.Owner})
	w.Rejected("400 illegal_argument", apitest.Call{Path: "/acme/shop/users/lee/token?ttl=x", Token: w.Acme.Owner})
	if a := w.Rejected("403 unauthorized_client", apitest.Call{Path: "/acme/shop/users/me/token", Token: w.Acme.User}); a.Get("exception") != nil {
		t.Error(a.Text)
	}
}

// TestGuestsAndUsers verifies the permissions of the built-in roles.
func TestGuestsAndUsers(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	shop := "/acme/shop"
	w.OK(apitest.Call{Method: "POST", Path: shop + "/user", Body: apitest.Object{"username": "guest1"}})
	w.OK(apitest.Call{Method: "PUT", Path: shop + "/devices/2f9c0a4e-8b0c-11ee-b9d1-0242ac120002", Body: apitest.Object{"a": 1}})
	for _, c := range []apitest.Call{
		{Path: shop + "/users"}, {Path: shop + "/users/lee"}, {Path: shop + "/auth/facebook"}, {Method: "PUT", Path: shop + "/devices", Body: apitest.Object{"a": 1}},
		{Method: "DELETE", Path: shop + "/devices/2f9c0a4e-8b0c-11ee-b9d1-0242ac120002"}, {Method: "POST", Path: shop + "/books", Body: apitest.Object{"a": 1}},
		{Path: "/" + w.Acme.ID + "/" + w.Acme.AppID + "/users"},
	} {
		w.Rejected("401 unauthorized", c)
	}
	w.Rejected("404 service_resource_not_found", apitest.Call{Path: shop + "/users/me"})
	w.Rejected("404 service_resource_not_found", apitest.Call{Path: shop + "/users/me", Token: w.Acme.Owner})
	for _, c := range []apitest.Call{
		{Path: "/acme/sandbox/users"}, {Method: "POST", Path: "/acme/sandbox/books", Body: apitest.Object{"name": "x"}}, {Method: "DELETE", Path: "/acme/sandbox/books/x"},
	} {
		w.OK(c)
	}
	w.OK(apitest.Call{Method: "POST", Path: shop + "/books", Token: w.Acme.User, Body: apitest.Object{"name": "dune"}})
	w.Rejected("401 unauthorized", apitest.Call{Path: "/acme/sandbox/books", Token: w.Acme.User})
	w.Rejected("401 unauthorized", apitest.Call{Path: "/other/shop/users/me", Token: w.Other.ClientToken[:0] + w.Acme.ClientToken})
}

// TestManagementMe verifies the /management/me endpoint.
func TestManagementMe(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	a := w.OK(apitest.Call{Path: "/management/me", Token: w.Acme.Owner})
	left, _ := a.Get("expires_in").(float64)
	if a.Str("access_token") != w.Acme.Owner || left < 604000 || left > 604800 {
		t.Error(a.Text)
	}
	user, _ := a.Get("user").(apitest.Object)
	acme, _ := a.Get("user", "organizations", "acme").(apitest.Object)
	if user["username"] != "acmeowner" || acme["uuid"] != w.Acme.ID || acme["users"] != nil || a.Get("passwordChanged") == nil {
		t.Error(a.Text)
	}
	a = w.OK(apitest.Call{Path: "/management/token?access_token=" + w.Acme.Owner})
	if a.Str("access_token") == w.Acme.Owner {
		t.Error("no new token was issued")
	}
	super := w.OK(apitest.Call{Path: "/management/token?access_token=" + url.QueryEscape(w.Super)})
	if super.Str("user", "username") != apitest.SuperuserName || super.Str("user", "organizations", "acme", "uuid") != w.Acme.ID {
		t.Error(super.Text)
	}
	jsonp := w.Request(apitest.Call{Path: "/management/token?callback=f&grant_type=password&username=x&password=y"})
	if jsonp.Status != 400 || !strings.HasPrefix(jsonp.Text, `f({"error":"invalid_grant"`) || jsonp.Header.Get("Content-Type") != "application/javascript" {
		t.Errorf("%v %s", jsonp.Header, jsonp.Text)
	}
}

// TestLoginThrottle verifies that repeated wrong passwords are throttled without affecting other
// accounts.
func TestLoginThrottle(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	try := func(path, name, pw string) apitest.Result {
		return w.Request(apitest.Call{Method: "POST", Path: path, Body: apitest.Object{"grant_type": "password", "username": name, "password": pw}})
	}
	throttled := func(name string) int {
		for i := range 60 {
			if a := try("/acme/shop/token", name, "wrong"); a.Status == 429 {
				if a.Header.Get("Retry-After") == "" || a.Str("error") != "too_many_requests" {
					t.Error(a.Text)
				}
				return i
			}
		}
		return 60
	}
	known := throttled("lee")
	// Even the correct password is rejected while the account is throttled.
	if a := try("/acme/shop/token", "lee@example.org", "pw4lee"); a.Status != 429 {
		t.Errorf("sign-in by email address while throttled: got %s, want status 429", a.Text)
	}
	if unknown := throttled("nobody"); known >= 60 || known != unknown {
		t.Errorf("throttled after %d wrong passwords for an existing user, but %d for an unknown user", known, unknown)
	}
	if a := try("/other/shop/token", "lee", "pw4lee"); a.Status != 200 {
		t.Errorf("user of another application: %s", a.Text)
	}
	w.Usable(w.Acme.User, "/acme/shop/users/me")
}

// TestSignInsWaitForASlot verifies that a burst of sign-ins from one address is not rejected.
func TestSignInsWaitForASlot(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), func(c *accounts.Config) {
		c.BcryptCost, c.PasswordSlots = 6, 1
	})
	var wg sync.WaitGroup
	results := make([]string, 24)
	for i := range results {
		wg.Go(func() {
			a, err := w.Try(apitest.Call{Method: "POST", Path: "/management/token",
				Body: apitest.Object{"grant_type": "password", "username": fmt.Sprint("u", i), "password": "x"}})
			results[i] = a.Error()
			if err != nil {
				results[i] = err.Error()
			}
		})
	}
	wg.Wait()
	for _, r := range results {
		if r != "400 invalid_grant" {
			t.Errorf("%v", results)
		}
	}
}

// TestForgedTokenForUnknownApplication verifies that a forged token is rejected as invalid even if
// the application that it refers to does not exist.
func TestForgedTokenForUnknownApplication(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	key := auth.DeriveKey(w.Node.Cluster().Key, "token")
	for _, number := range []entity.AppID{0, 1, 9999} {
		_, text := auth.NewToken(key, number, 1_700_000_000_000, 0, [auth.TokenEntropy]byte{1})
		w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/shop/users", Token: text})
	}
	w.Rejected("401 auth_bad_access_token", apitest.Call{Path: "/management/token", Token: "x"})
	w.Rejected("401 auth_bad_access_token", apitest.Call{Path: "/nope/nope", Token: "x"})
	w.Rejected("401 auth_invalid", apitest.Call{Path: "/acme/shop/users", Token: "ZW0t" + strings.Repeat("A", 48)})
}

func TestOnlyPasswordStartsRenewableSession(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	request := func(token string, body apitest.Object) apitest.Call {
		return apitest.Call{Method: "POST", Path: "/management/token", Token: token, Body: body}
	}
	issue := func(days float64, token string, body apitest.Object) string {
		t.Helper()
		a := w.OK(request(token, body))
		if got := a.Get("expires_in"); got != days*24*3600 {
			t.Errorf("got expires_in %v, want %v days", got, days)
		}
		return a.Str("access_token")
	}
	renewable := issue(30, "", apitest.Object{"grant_type": "password", "username": apitest.SuperuserName, "password": apitest.SuperuserPassword, "renewable": true})
	ordinary := issue(1, issue(30, renewable, apitest.Object{}), apitest.Object{"ttl": 24 * 3600 * 1000})
	issue(7, ordinary, apitest.Object{})
	for _, body := range []apitest.Object{{"renewable": true}, {"ttl": int64(30 * 24 * 3600 * 1000)}} {
		if a := w.Request(request(ordinary, body)); a.Status != 400 {
			t.Errorf("%v: got status %d, want 400", body, a.Status)
		}
	}
}
