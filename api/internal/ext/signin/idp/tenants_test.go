package idp

import (
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

func tenants(t *testing.T, i *issuer, edit func(*TenantsConfig)) *Tenants {
	t.Helper()
	cfg := DefaultTenantsConfig()
	cfg.HTTP = HTTP{Timeout: time.Minute, RootCAs: certPool(i.Server)}
	edit(&cfg)
	all, err := NewTenants(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(all.Close)
	return all
}

// TestTenants verifies that a token for one tenant's client is rejected for another tenant, and
// that tenants share an issuer's cached keys until they are evicted.
func TestTenants(t *testing.T) {
	one, two := startIssuer(t), startIssuer(t)
	key := newEC(t, "one")
	for _, i := range []*issuer{one, two} {
		i.change(func() { i.mu.keys = []jose.JSONWebKey{key.public()} })
	}
	all := tenants(t, one, func(c *TenantsConfig) { c.AllowPrivate, c.Issuers = true, 1 })
	forAcme, forOther := key.sign(t, "JWT", one.ann(nil)), key.sign(t, "JWT", one.ann(map[string]any{"aud": "other"}))
	for _, c := range []struct {
		token, client string
		want          error
	}{{forAcme, "acme", nil}, {forOther, "other", nil}, {forAcme, "other", ErrRejected}, {forOther, "acme", ErrRejected}, {"EAAB", "acme", ErrRejected}, {forAcme, "", ErrRejected}} {
		got, err := all.OIDC(t.Context(), one.URL, []string{c.client}, c.token)
		wantError(t, c.client, got, err, c.want)
	}
	got, err := all.OIDC(t.Context(), two.URL, []string{"acme"}, forAcme)
	wantError(t, "a token of another issuer", got, err, ErrRejected)
	if n := one.metadataRequests.Load(); n != 1 {
		t.Errorf("issuer received %d requests", n)
	}
	got, err = all.OIDC(t.Context(), one.URL, []string{"acme"}, forAcme)
	wantError(t, "after it was forgotten", got, err, nil)
	if n := one.metadataRequests.Load(); n != 2 || all.cache.Len() != 1 {
		t.Errorf("issuer received %d requests; %d issuers are cached", n, all.cache.Len())
	}
}

// TestTenantsCannotReachPrivateNetworks verifies that a tenant's issuer must use HTTPS and a public
// address.
func TestTenantsCannotReachPrivateNetworks(t *testing.T) {
	i := startIssuer(t)
	key := newEC(t, "one")
	i.change(func() { i.mu.keys = []jose.JSONWebKey{key.public()} })
	token := key.sign(t, "JWT", i.ann(nil))
	guarded := tenants(t, i, func(*TenantsConfig) {})
	got, err := guarded.OIDC(t.Context(), i.URL, []string{"acme"}, token)
	wantError(t, "loopback", got, err, ErrUnavailable)
	if err != nil && !strings.Contains(err.Error(), "private network") {
		t.Errorf("rejected for the wrong reason: %v", err)
	}
	open := tenants(t, i, func(c *TenantsConfig) { c.AllowPrivate = true })
	for _, name := range []string{strings.Replace(i.URL, "https", "http", 1), "file:///etc/passwd", "", "https://a:b@127.0.0.1", "https://" + strings.Repeat("a", maxURLBytes)} {
		got, err := open.OIDC(t.Context(), name, []string{"acme"}, token)
		wantError(t, name, got, err, ErrUnavailable)
	}
	if n := i.metadataRequests.Load(); n != 0 {
		t.Errorf("issuer received %d requests", n)
	}
}

// TestTenantFacebookApps verifies that tokens are checked against each tenant's own Facebook app.
func TestTenantFacebookApps(t *testing.T) {
	s := graph(t, map[string]string{"ours": annOfFacebook}, map[string]string{"ours": `{"data":{"app_id":"4711","is_valid":true}}`})
	all := tenants(t, &issuer{Server: s}, func(c *TenantsConfig) { c.Facebook = s.URL + "/v26.0" })
	got, err := all.Facebook(t.Context(), "4711", "s3same", "ours")
	wantError(t, "ours", got, err, nil)
	got, err = all.Facebook(t.Context(), "4712", "s3same", "ours")
	// The secret belongs to a different app ID, so Facebook rejects the credentials.
	wantError(t, "another's id", got, err, ErrUnavailable)
	got, err = all.Facebook(t.Context(), "", "", "ours")
	wantError(t, "no application", got, err, ErrRejected)
}

// FuzzAppleName verifies that any user field yields a bounded name without control characters.
func FuzzAppleName(f *testing.F) {
	f.Add(`{"name":{"firstName":"A\u0000nn","lastName":["x"]},"email":"a@example.test"}`)
	f.Fuzz(func(t *testing.T, user string) {
		if name := AppleName(user); name != SanitizeName(name) {
			t.Errorf("name %q is not sanitized", name)
		}
	})
}
