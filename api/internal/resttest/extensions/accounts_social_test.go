package extensions_test

import (
	"context"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fault"
)

// facebook is a fake identity provider that maps fixed tokens to identities.
func facebook(_ context.Context, token string) (providers.ExternalIdentity, error) {
	people := map[string]providers.ExternalIdentity{
		"of-ann":      {ID: "100", Name: "Ann", Email: "ann@example.test", Picture: "https://example.test/ann.png", Profile: []byte(`{"id":"100","ID":"x","likes":[1,null,{"a":1e400}]}`)},
		"of-bob":      {ID: "200", Name: "Bob", Email: "ann@example.test", Profile: []byte(`{"id":"200"}`)},
		"of-mallory":  {ID: "300", Profile: []byte(`{"id":"300"}`)},
		"of-nobody":   {ID: "400", Profile: []byte(`[]`)},
		"of-disabled": {ID: "500", Profile: []byte(`{"id":"500"}`)},
	}
	switch p, ok := people[token]; {
	case ok:
		return p, nil
	case token == "down":
		return providers.ExternalIdentity{}, fault.New(fault.InvalidRequest, "")
	}
	return providers.ExternalIdentity{}, fault.New(fault.InvalidRequest, "invalid access token")
}

func TestSignInWithIdentityProvider(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorldWith(t, t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		c.Identity.Services = []providers.Service{
			{Name: "facebook", Parameter: "fb_access_token", Prefix: "fb_", Check: facebook}, {Name: "foursquare", Parameter: "fq_access_token", Prefix: "fq_"},
		}
	}})
	w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	w.Acme = w.NewOrg("acme")
	const path = "/acme/sandbox/auth/facebook"
	by := func(token string) apitest.Result {
		return w.Request(apitest.Call{Path: path + "?fb_access_token=" + token})
	}

	ann := by("of-ann")
	if ann.Status != 200 || len(ann.Str("access_token")) != 63 || ann.Str("user", "username") != "fb_100" || ann.Str("user", "email") != "ann@example.test" ||
		ann.Str("user", "picture") != "https://example.test/ann.png" || ann.Get("user", "facebook", "id") == nil {
		t.Fatalf("%d %s", ann.Status, ann.Text)
	}
	w.Usable(ann.Str("access_token"), "/acme/sandbox/users/me")
	again := w.Request(apitest.Call{Method: "POST", Path: path, Type: "application/x-www-form-urlencoded", Body: "fb_access_token=of-ann&ttl=5000"})
	if again.Status != 200 || again.Str("user", "uuid") != ann.Str("user", "uuid") || again.Get("expires_in") != 5.0 {
		t.Errorf("second sign-in: %d %s", again.Status, again.Text)
	}
	if bob := by("of-bob"); bob.Status != 200 || bob.Str("user", "username") != "fb_200" || bob.Get("user", "email") != nil {
		t.Errorf("sign-in with another user's email address: %d %s", bob.Status, bob.Text)
	}
	// An attacker registers the username that the server would assign to a Facebook user. That
	// user's sign-in must neither fail nor use the attacker's account.
	w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/users", Body: apitest.Object{"username": "fb_300", "password": "pw4mallory", "facebook": apitest.Object{"id": "300"}}})
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox/users/fb_300", Body: apitest.Object{"facebook": apitest.Object{"id": "300"}}})
	if a := by("of-mallory"); a.Status != 200 || !strings.HasPrefix(a.Str("user", "username"), "user-") {
		t.Errorf("sign-in when another user has the generated username: got %d %s, want a new user", a.Status, a.Text)
	}
	w.OK(apitest.Call{Path: path + "?fb_access_token=of-disabled"})
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox/users/fb_500", Token: w.Acme.Owner, Body: apitest.Object{"disabled": true}})
	for token, want := range map[string]string{
		"":            `{"error":"invalid_request","error_description":"missing access token"}`,
		"rubbish":     `{"error":"invalid_request","error_description":"invalid access token"}`,
		"of-nobody":   `{"error":"invalid_request","error_description":"invalid user"}`,
		"down":        `{"error":"invalid_request"}`,
		"of-disabled": `{"error":"invalid_grant","error_description":"user disabled"}`,
	} {
		if a := by(token); a.Status != 400 || a.Text != want {
			t.Errorf("%q: %d %s", token, a.Status, a.Text)
		}
	}
	if a := w.Request(apitest.Call{Path: "/acme/sandbox/auth/foursquare?fq_access_token=x"}); a.Status != 400 || a.Str("error") != "invalid_request" || !strings.Contains(a.Str("error_description"), "foursquare is not configured") {
		t.Errorf("a service that is not configured: %d %s", a.Status, a.Text)
	}
	if a := by("of-ann&ttl=derp"); a.Status != 400 || a.Str("error") != "illegal_argument" {
		t.Errorf("%d %s", a.Status, a.Text)
	}

	w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox/users/fb_100", Token: w.Acme.Owner, Body: apitest.Object{"facebook": apitest.Object{"id": "100"}}})
	w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/sandbox/quota", Token: w.Super, Body: apitest.Object{"bytes": 1}})
	if a := by("of-ann"); a.Status != 200 || len(a.Get("user", "facebook").(map[string]any)) != 1 {
		t.Errorf("a sign-in above the quota must succeed and keep the old profile: %d %s", a.Status, a.Text)
	}
}

// fakeProviders verifies tokens by calling check. It does not support browser sign-in.
type fakeProviders struct {
	providers.Client
	check func(ctx context.Context, p *providers.Provider, token string) (providers.ExternalIdentity, error)
}

func (o fakeProviders) Check(ctx context.Context, p *providers.Provider, token string) (providers.ExternalIdentity, error) {
	return o.check(ctx, p, token)
}

// TestPerApplicationFacebookSettings verifies that an application's own Facebook app ID and secret
// override the server-wide Facebook settings, and that a Facebook user signs in to the same account
// before and after the override.
func TestPerApplicationFacebookSettings(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorldWith(t, t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		c.Identity.Services = []providers.Service{{Name: "facebook", Parameter: "fb_access_token", Prefix: "fb_", Check: facebook}}
		c.Identity.Client = fakeProviders{check: func(ctx context.Context, p *providers.Provider, token string) (providers.ExternalIdentity, error) {
			if p.Issuer != "" || p.AppID != "4711" || p.AppSecret != "s3same" || token != "own-of-ann" {
				return providers.ExternalIdentity{}, fault.New(fault.InvalidRequest, "invalid access token")
			}
			return facebook(ctx, "of-ann")
		}}
	}})
	w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	w.Acme = w.NewOrg("acme")
	by := func(token string) apitest.Result {
		return w.Request(apitest.Call{Path: "/acme/sandbox/auth/facebook?fb_access_token=" + token})
	}
	const provider = "/management/orgs/acme/apps/sandbox/sia-provider?provider_key=facebook"

	// These settings are in Usergrid's format and have no Facebook app ID, so the server-wide
	// provider still applies.
	w.OK(apitest.Call{Method: "POST", Path: provider, Token: w.Acme.Owner, Body: apitest.Object{"api_url": "https://graph.facebook.com/me"}})
	ann := by("of-ann")
	if ann.Status != 200 || by("own-of-ann").Status != 400 {
		t.Fatalf("server-wide provider: %d %s", ann.Status, ann.Text)
	}
	w.OK(apitest.Call{Method: "POST", Path: provider, Token: w.Acme.Owner, Body: apitest.Object{"app_id": "4711", "app_secret": "s3same"}})
	if a := by("own-of-ann"); a.Status != 200 || a.Str("user", "uuid") != ann.Str("user", "uuid") {
		t.Errorf("application's provider: %d %s", a.Status, a.Text)
	}
	// After the user is renamed, the Facebook sign-in still finds the same account, even if another
	// user takes the old username.
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox/users/" + ann.Str("user", "uuid"), Token: w.Acme.Owner, Body: apitest.Object{"username": "ann"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/users", Body: apitest.Object{"username": ann.Str("user", "username"), "password": "pw4mallory"}})
	if a := by("own-of-ann"); a.Status != 200 || a.Str("user", "uuid") != ann.Str("user", "uuid") || a.Str("user", "username") != "ann" {
		t.Errorf("under another username: %d %s", a.Status, a.Text)
	}
	if a := by("of-ann"); a.Status != 400 {
		t.Errorf("server-wide provider was used although the application has its own: %d %s", a.Status, a.Text)
	}
}
