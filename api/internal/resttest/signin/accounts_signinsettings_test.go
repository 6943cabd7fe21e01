package resttest_test

import (
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestSignInSettingsAreMerged(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true}) // An audit log read includes only the queued events of its own node.
	put := func(settings any) call {
		return call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: object{"sign_in_settings": settings}}
	}
	want := func(settings string) {
		t.Helper()
		if a := w.OK(call{Path: "/acme/shop", Token: w.Acme.Owner}); !strings.Contains(strings.Join(strings.Fields(a.Text), ""), `"sign_in_settings":`+settings) {
			t.Fatalf("got %s, want the settings %s", a.Text, settings)
		}
	}
	var wg sync.WaitGroup
	for key, value := range (object{"requireMfa": true, "emailCode": true, "passkeys": object{}, "maxAnonymousUsers": 5}) {
		wg.Go(func() {
			if a := w.Request(put(object{key: value})); a.Status != 200 {
				t.Errorf("set %s: %s", key, a.Text)
			}
		})
	}
	wg.Wait()
	want(`{"emailCode":true,"maxAnonymousUsers":5,"passkeys":{},"requireMfa":true}`)
	w.Rejected("400 illegal_argument", put(object{"anonymous": true}))
	w.Rejected("400 illegal_argument", put(object{"requiremfa": false}))
	w.OK(put(object{"passkeys": nil, "requireMfa": false}))
	want(`{"emailCode":true,"maxAnonymousUsers":5,"requireMfa":false}`)
	w.OK(put(nil))
	w.OK(put(object{"anonymous": true}))
	want(`{"anonymous":true}`)

	if a := w.Request(call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: object{"requireMfa": true}}); a.Status != 400 || !strings.Contains(a.Text, "inside sign_in_settings") {
		t.Errorf("misplaced key: %s", a.Text)
	}
	events := w.OK(call{Path: "/management/orgs/acme/audit?action=application.update&result=success", Token: w.Acme.Owner}).Text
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
	w.OK(followLink(reset(w, "/acme/shop/users", "lee", "user-password-reset", "lee@example.org"), object{"password1": password, "password2": password}))
	if a := w.OK(call{Path: "/management/orgs/acme/audit?action=user.password.reset", Token: w.Acme.Owner}); a.Str("data", 0, "target") != "/users/lee" {
		t.Errorf("got %s", a.Text)
	}
}

func TestUpgradeCannotSetReadOnlyProperties(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.OK(call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: object{"sign_in_settings": object{"anonymous": true}}})
	w.OK(call{Method: "PUT", Path: "/acme/shop/users/_settings", Token: w.Acme.Owner, Body: object{"readOnly": []string{"email"}}})
	token := w.OK(call{Method: "POST", Path: "/acme/shop/token", Body: object{"grant_type": "anonymous"}}).Str("access_token")
	w.Rejected("401 unauthorized", call{Method: "POST", Path: "/acme/shop/users/me/_upgrade", Token: token, Body: object{"email": "eve@example.org", "password": "pw4eve"}})
}

func TestProviderChangesAreAuditedWithTheProviderName(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true}) // An audit log read includes only the queued events of its own node.
	const path = "/management/orgs/acme/apps/shop/sia-provider?provider_key=facebook"
	w.OK(call{Method: "POST", Path: path, Token: w.Acme.Owner, Body: object{"client_id": "1", "client_secret": "s3cr3t"}})
	w.OK(call{Method: "DELETE", Path: path, Token: w.Acme.Owner})
	a := w.OK(call{Path: "/management/orgs/acme/audit?action=provider", Token: w.Acme.Owner})
	if strings.Join(a.Each("data", "detail"), " ") != "facebook facebook" || strings.Contains(a.Text, "s3cr3t") {
		t.Errorf("got %s", a.Text)
	}
}
