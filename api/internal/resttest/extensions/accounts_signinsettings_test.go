package extensions_test

import (
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestSignInSettingsAreMerged(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true}) // An audit log read includes only the queued events of its own node.
	put := func(settings any) apitest.Call {
		return apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"sign_in_settings": settings}}
	}
	want := func(settings string) {
		t.Helper()
		if a := w.OK(apitest.Call{Path: "/acme/shop", Token: w.Acme.Owner}); !strings.Contains(strings.Join(strings.Fields(a.Text), ""), `"sign_in_settings":`+settings) {
			t.Fatalf("got %s, want the settings %s", a.Text, settings)
		}
	}
	var wg sync.WaitGroup
	for key, value := range (apitest.Object{"requireMfa": true, "emailCode": true, "passkeys": apitest.Object{}, "maxAnonymousUsers": 5}) {
		wg.Go(func() {
			if a := w.Request(put(apitest.Object{key: value})); a.Status != 200 {
				t.Errorf("set %s: %s", key, a.Text)
			}
		})
	}
	wg.Wait()
	want(`{"emailCode":true,"maxAnonymousUsers":5,"passkeys":{},"requireMfa":true}`)
	w.Rejected("400 illegal_argument", put(apitest.Object{"anonymous": true}))
	w.Rejected("400 illegal_argument", put(apitest.Object{"requiremfa": false}))
	w.OK(put(apitest.Object{"passkeys": nil, "requireMfa": false}))
	want(`{"emailCode":true,"maxAnonymousUsers":5,"requireMfa":false}`)
	w.OK(put(nil))
	w.OK(put(apitest.Object{"anonymous": true}))
	want(`{"anonymous":true}`)

	if a := w.Request(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"requireMfa": true}}); a.Status != 400 || !strings.Contains(a.Text, "inside sign_in_settings") {
		t.Errorf("misplaced key: %s", a.Text)
	}
	events := w.OK(apitest.Call{Path: "/management/orgs/acme/audit?action=application.update&result=success", Token: w.Acme.Owner}).Text
	for _, detail := range []string{"requireMfa=true", "passkeys=null requireMfa=false", "sign_in_settings=null"} {
		if !strings.Contains(events, detail) {
			t.Errorf("no event has the detail %q: %s", detail, events)
		}
	}
}

func TestPasswordResetOfUserIsAuditedWithItsTarget(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true}) // An audit log read includes only the queued events of its own node.
	const password = "a new password"
	w.OK(followLink(reset(w, "/acme/shop/users", "lee", "user-password-reset", "lee@example.org"), apitest.Object{"password1": password, "password2": password}))
	if a := w.OK(apitest.Call{Path: "/management/orgs/acme/audit?action=user.password.reset", Token: w.Acme.Owner}); a.Str("data", 0, "target") != "/users/lee" {
		t.Errorf("got %s", a.Text)
	}
}

func TestUpgradeCannotSetReadOnlyProperties(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"sign_in_settings": apitest.Object{"anonymous": true}}})
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/_settings", Token: w.Acme.Owner, Body: apitest.Object{"readOnly": []string{"email"}}})
	token := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: apitest.Object{"grant_type": "anonymous"}}).Str("access_token")
	w.Rejected("401 unauthorized", apitest.Call{Method: "POST", Path: "/acme/shop/users/me/_upgrade", Token: token, Body: apitest.Object{"email": "eve@example.org", "password": "pw4eve"}})
}

func TestProviderChangesAreAuditedWithTheProviderName(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true}) // An audit log read includes only the queued events of its own node.
	const path = "/management/orgs/acme/apps/shop/sia-provider?provider_key=facebook"
	w.OK(apitest.Call{Method: "POST", Path: path, Token: w.Acme.Owner, Body: apitest.Object{"client_id": "1", "client_secret": "s3cr3t"}})
	w.OK(apitest.Call{Method: "DELETE", Path: path, Token: w.Acme.Owner})
	a := w.OK(apitest.Call{Path: "/management/orgs/acme/audit?action=provider", Token: w.Acme.Owner})
	if strings.Join(a.Each("data", "detail"), " ") != "facebook facebook" || strings.Contains(a.Text, "s3cr3t") {
		t.Errorf("got %s", a.Text)
	}
}
