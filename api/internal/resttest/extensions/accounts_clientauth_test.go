package extensions_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestClientAuthenticatesWithItsRegisteredMethod(t *testing.T) {
	t.Parallel()
	const basic, post = "client_secret_basic", "client_secret_post"
	const path = "/sia-provider?provider_key=id"
	f := resttest.NewProviderFixture(t, resttest.StartFakeProvider(t).Server, true)
	for _, tc := range []struct {
		listed              []string
		registered, setting string
		want                []string // methods of the token requests
	}{
		{nil, basic, "", []string{basic}},
		{[]string{post, basic}, basic, "", []string{basic}},
		{[]string{post, basic}, post, "", []string{basic, post}},
		{[]string{post}, post, "", []string{post}},
		{[]string{post, basic}, post, post, []string{post}},
		{[]string{post}, basic, basic, []string{basic}},
		{[]string{post, basic}, post, basic, []string{basic}},
	} {
		p := resttest.StartFakeProvider(t)
		p.Mu.Metadata["token_endpoint_auth_methods_supported"] = tc.listed
		p.Mu.AuthMethod = tc.registered
		settings := map[string]any{"issuer": p.URL, "client_ids": "web", "client_secret": p.ClientSecret, "button": "ID"}
		if tc.setting != "" {
			settings["token_endpoint_auth_method"] = tc.setting
		}
		p.Mu.Claims["email"] = nil // Each issuer creates another user.
		f.Manage("POST", path, settings, 200)
		b := newBrowser(f.Rest, f.Trusted)
		_, to, page := b.visit(b.follow(b.follow(b.form()+"&provider=id")), nil)
		if slices.Contains(tc.want, tc.registered) {
			b.signedIn(to)
		} else if !strings.Contains(page, "does not recognize this application") {
			t.Errorf("%+v: got %s %s, want a rejection", tc, to, page)
		}
		p.Set(func() {
			if !slices.Equal(p.Mu.Attempts, tc.want) {
				t.Errorf("%+v: got the requests %v", tc, p.Mu.Attempts)
			}
		})
	}
	for _, listing := range []string{"/sia-provider", "/config"} {
		if got := f.Manage("GET", listing, nil, 200); !strings.Contains(got, basic) {
			t.Errorf("%s omits the setting: %s", listing, got)
		}
	}
	got := f.Manage("POST", path, map[string]any{"issuer": resttest.StartFakeProvider(t).URL, "client_ids": "web", "token_endpoint_auth_method": "none"}, 400)
	if !strings.Contains(got, "must be client_secret_basic or client_secret_post") {
		t.Errorf("unknown method: %s", got)
	}
}
