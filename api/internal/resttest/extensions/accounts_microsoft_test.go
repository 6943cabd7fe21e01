package extensions_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// microsoftClaims returns the claims of a Microsoft user. They never include email_verified:
// https://learn.microsoft.com/entra/identity-platform/optional-claims-reference
func microsoftClaims(user string, optional map[string]any) map[string]any {
	claims := map[string]any{"sub": user, "email": user + "@work.example", "email_verified": nil}
	maps.Copy(claims, optional)
	return claims
}

func TestOnlyMicrosoftVerifiesAddressesByDomain(t *testing.T) {
	t.Parallel()
	issuers := map[string]*resttest.FakeProvider{"microsoft": resttest.StartFakeProvider(t), "other": resttest.StartFakeProvider(t)}
	microsoft := issuers["microsoft"]
	microsoft.Mu.Metadata["userinfo_endpoint"] = microsoft.URL + "/userinfo"
	f := resttest.NewProviderFixtureWith(t, microsoft.Certificate(), func(cfg *idp.TenantsConfig, _ *providers.Config) {
		cfg.MicrosoftHosts = []string{strings.TrimPrefix(microsoft.URL, "https://")}
	})
	for name, p := range issuers {
		f.Manage("POST", "/sia-provider?provider_key="+name, map[string]any{"issuer": p.URL, "client_ids": "web", "client_secret": p.ClientSecret, "button": name}, 200)
	}
	for _, tc := range []struct {
		provider, user string
		verified       any
		want           string
	}{
		{"microsoft", "ann", true, "ann@work.example"},
		{"microsoft", "bo", false, "<nil>"},
		{"microsoft", "cy", nil, "<nil>"},
		{"other", "di", true, "<nil>"},
	} {
		token := issuers[tc.provider].Sign("web", microsoftClaims(tc.user, map[string]any{"xms_edov": tc.verified}))
		a := f.Request("GET", "/auth/"+tc.provider+"?id_token="+token, "")
		user, _ := a.Fields["user"].(map[string]any)
		if a.Status != 200 || fmt.Sprint(user["email"]) != tc.want {
			t.Errorf("%s: got %d %s, want the address %s", tc.user, a.Status, a.Body, tc.want)
		}
	}

	// A verified address does not join an account unless the issuer is trusted.
	token := microsoft.Sign("web", microsoftClaims("ann", map[string]any{"sub": "second", "xms_edov": true}))
	if a := f.Request("GET", "/auth/microsoft?id_token="+token, ""); !strings.Contains(a.Body, "account_exists") {
		t.Errorf("got %d %s, want account_exists", a.Status, a.Body)
	}

	// Without a name in the ID token, the profile comes from the userinfo endpoint, which does not
	// have the claim. Only the address of the ID token is verified.
	for _, tc := range []struct{ user, reported, want string }{{"ed", "ed@work.example", "ed@work.example"}, {"flo", "boss@work.example", "<nil>"}} {
		microsoft.Set(func() {
			microsoft.Mu.Claims = microsoftClaims(tc.user, map[string]any{"xms_edov": true, "name": nil})
			microsoft.Mu.UserInfo = fmt.Sprintf(`{"sub":%q,"name":"Name","email":%q}`, tc.user, tc.reported)
		})
		b := newBrowser(f.Rest, f.Trusted)
		_, email := b.signedIn(b.follow(b.follow(b.follow(b.form() + "&provider=microsoft"))))
		if email != tc.want {
			t.Errorf("%s: got the address %s, want %s", tc.user, email, tc.want)
		}
	}
}
