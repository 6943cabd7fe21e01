package resttest_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/accounts"
)

// volatileFields matches the response fields whose values change each time a request is repeated.
var volatileFields = regexp.MustCompile(`"(timestamp|duration)":\d+|nonce="[^"]*"|value="[^"]*"|\d+ (\+|plus|and) \d+|data-[a-z]+="[^"]*"`)

// TestResponsesDoNotRevealNames verifies that responses are the same for existing and nonexistent
// accounts and organizations.
func TestResponsesDoNotRevealNames(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	html := map[string]string{"Accept": "text/html"}
	wrong := object{"oldpassword": "x", "newpassword": "next-one"}
	bad := object{"token": "ZW0t" + strings.Repeat("A", 48), "password1": "next-one", "password2": "next-one"}
	for _, r := range []struct {
		method, path string
		body         any
		want         string
	}{
		{"GET", "/management/users/%s", nil, no}, {"PUT", "/management/users/%s", object{"name": "x"}, no},
		{"GET", "/management/users/%s/feed", nil, no}, {"GET", "/management/users/%s/orgs", nil, no}, {"POST", "/management/users/%s/orgs", object{}, no},
		{"PUT", "/management/users/%s/orgs/acme", nil, no}, {"PUT", "/management/users/%s/revoketokens", nil, no},
		{"PUT", "/management/users/%s/revoketoken?token=x", nil, no},
		{"GET", "/management/orgs/acme/users/%s", nil, no}, {"GET", "/management/orgs/acme/users/%s/feed", nil, no},
		{"GET", "/management/users/%s/resetpw", nil, yes}, {"GET", "/management/users/%s/reactivate", nil, yes},
		{"GET", "/management/orgs/acme/users/%s/resetpw", nil, yes}, {"GET", "/management/orgs/acme/users/%s/reactivate", nil, yes},
		{"POST", "/management/users/%s/resetpw", object{}, yes}, {"POST", "/management/users/%s/resetpw", bad, arg},
		{"GET", "/management/users/%s/confirm?token=x", nil, arg}, {"GET", "/management/users/%s/activate?token=x", nil, arg},
		{"PUT", "/management/users/%s/password", wrong, "400 auth_invalid_username_or_password"},
		{"PUT", "/management/orgs/acme/users/%s/password", wrong, "400 auth_invalid_username_or_password"},
	} {
		for _, token := range []string{"", w.Other.Owner} {
			for _, header := range []map[string]string{nil, html} {
				send := func(name string) apitest.Result {
					return w.Request(call{Method: r.method, Path: fmt.Sprintf(r.path, name), Token: token, Body: r.body, Header: header})
				}
				wantSameResponse(t, r.method+" "+r.path, r.want, header == nil, send("acmeowner"), send("nobody"))
			}
		}
	}
	for _, path := range []string{"", "/apps", "/apps/shop", "/users", "/users/acmeowner", "/feed", "/credentials", "/config", "/tasks", "/reactivate", "/confirm?token=x", "/users/resetpw"} {
		send := func(name string) apitest.Result {
			return w.Request(call{Path: "/management/orgs/" + name + path, Token: w.Other.Owner})
		}
		wantSameResponse(t, "organization "+path, "", false, send("acme"), send("nobody"))
	}
	for _, r := range []struct {
		method, path string
		body         any
		want         string
	}{
		{"GET", "/resetpw", nil, yes}, {"GET", "/reactivate", nil, yes}, {"POST", "/resetpw", object{}, yes}, {"POST", "/resetpw", bad, arg},
		{"PUT", "/password", wrong, "400 auth_invalid_username_or_password"},
	} {
		send := func(name string) apitest.Result {
			return w.Request(call{Method: r.method, Path: "/acme/shop/users/" + name + r.path, Body: r.body})
		}
		wantSameResponse(t, "app user "+r.path, r.want, true, send("lee"), send("nobody"))
	}
}

func wantSameResponse(t *testing.T, what, want string, exact bool, known, unknown apitest.Result) {
	t.Helper()
	a, b := volatileFields.ReplaceAllString(known.Text, ""), volatileFields.ReplaceAllString(unknown.Text, "")
	if known.Status != unknown.Status || a != b || (exact && known.Error() != want) {
		t.Errorf("%s: want %s\nknown:   %d %s\nunknown: %d %s", what, want, known.Status, a, unknown.Status, b)
	}
	if strings.Contains(a, "example.org") {
		t.Errorf("%s shows an address: %s", what, a)
	}
}

// TestAccountsRevealed verifies that with RevealAccounts enabled, password reset pages name the
// account and report unknown accounts.
func TestAccountsRevealed(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), func(c *accounts.Config) { c.RevealAccounts = true })
	w.Acme = w.NewOrg("acme")
	if a := w.OK(call{Path: "/management/users/acmeowner/resetpw"}); !strings.Contains(a.Text, "<strong>") {
		t.Error(a.Text)
	}
	w.Rejected(unknown, call{Path: "/management/users/nobody/resetpw"})
	w.Rejected(missing, call{Path: "/acme/shop/users/nobody/resetpw"})
	w.Rejected(no, call{Path: "/management/users/nobody"})
}
