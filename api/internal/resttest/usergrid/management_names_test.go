package usergrid_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

// volatileFields matches the response fields whose values change each time a request is repeated.
var volatileFields = regexp.MustCompile(`"(timestamp|duration)":\d+|nonce="[^"]*"|value="[^"]*"|\d+ (\+|plus|and) \d+|data-[a-z]+="[^"]*"`)

// TestResponsesDoNotRevealNames verifies that responses are the same for existing and nonexistent
// accounts and organizations.
func TestResponsesDoNotRevealNames(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	html := map[string]string{"Accept": "text/html"}
	wrong := apitest.Object{"oldpassword": "x", "newpassword": "next-one"}
	bad := apitest.Object{"token": "ZW0t" + strings.Repeat("A", 48), "password1": "next-one", "password2": "next-one"}
	for _, r := range []struct {
		method, path string
		body         any
		want         string
	}{
		{"GET", "/management/users/%s", nil, resttest.Unauthorized}, {"PUT", "/management/users/%s", apitest.Object{"name": "x"}, resttest.Unauthorized},
		{"GET", "/management/users/%s/feed", nil, resttest.Unauthorized}, {"GET", "/management/users/%s/orgs", nil, resttest.Unauthorized}, {"POST", "/management/users/%s/orgs", apitest.Object{}, resttest.Unauthorized},
		{"PUT", "/management/users/%s/orgs/acme", nil, resttest.Unauthorized}, {"PUT", "/management/users/%s/revoketokens", nil, resttest.Unauthorized},
		{"PUT", "/management/users/%s/revoketoken?token=x", nil, resttest.Unauthorized},
		{"GET", "/management/orgs/acme/users/%s", nil, resttest.Unauthorized}, {"GET", "/management/orgs/acme/users/%s/feed", nil, resttest.Unauthorized},
		{"GET", "/management/users/%s/resetpw", nil, resttest.OK}, {"GET", "/management/users/%s/reactivate", nil, resttest.OK},
		{"GET", "/management/orgs/acme/users/%s/resetpw", nil, resttest.OK}, {"GET", "/management/orgs/acme/users/%s/reactivate", nil, resttest.OK},
		{"POST", "/management/users/%s/resetpw", apitest.Object{}, resttest.OK}, {"POST", "/management/users/%s/resetpw", bad, resttest.IllegalArgument},
		{"GET", "/management/users/%s/confirm?token=x", nil, resttest.IllegalArgument}, {"GET", "/management/users/%s/activate?token=x", nil, resttest.IllegalArgument},
		{"PUT", "/management/users/%s/password", wrong, "400 auth_invalid_username_or_password"},
		{"PUT", "/management/orgs/acme/users/%s/password", wrong, "400 auth_invalid_username_or_password"},
	} {
		for _, token := range []string{"", w.Other.Owner} {
			for _, header := range []map[string]string{nil, html} {
				send := func(name string) apitest.Result {
					return w.Request(apitest.Call{Method: r.method, Path: fmt.Sprintf(r.path, name), Token: token, Body: r.body, Header: header})
				}
				wantSameResponse(t, r.method+" "+r.path, r.want, header == nil, send("acmeowner"), send("nobody"))
			}
		}
	}
	for _, path := range []string{"", "/apps", "/apps/shop", "/users", "/users/acmeowner", "/feed", "/credentials", "/config", "/tasks", "/reactivate", "/confirm?token=x", "/users/resetpw"} {
		send := func(name string) apitest.Result {
			return w.Request(apitest.Call{Path: "/management/orgs/" + name + path, Token: w.Other.Owner})
		}
		wantSameResponse(t, "organization "+path, "", false, send("acme"), send("nobody"))
	}
	for _, r := range []struct {
		method, path string
		body         any
		want         string
	}{
		{"GET", "/resetpw", nil, resttest.OK}, {"GET", "/reactivate", nil, resttest.OK}, {"POST", "/resetpw", apitest.Object{}, resttest.OK}, {"POST", "/resetpw", bad, resttest.IllegalArgument},
		{"PUT", "/password", wrong, "400 auth_invalid_username_or_password"},
	} {
		send := func(name string) apitest.Result {
			return w.Request(apitest.Call{Method: r.method, Path: "/acme/shop/users/" + name + r.path, Body: r.body})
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
	if a := w.OK(apitest.Call{Path: "/management/users/acmeowner/resetpw"}); !strings.Contains(a.Text, "<strong>") {
		t.Error(a.Text)
	}
	w.Rejected(resttest.ManagementError, apitest.Call{Path: "/management/users/nobody/resetpw"})
	w.Rejected(resttest.ResourceNotFound, apitest.Call{Path: "/acme/shop/users/nobody/resetpw"})
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/management/users/nobody"})
}
