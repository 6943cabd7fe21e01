package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// newLockdownWorld returns an open application in which the user lee has stored data and granted
// access to themselves.
func newLockdownWorld(t *testing.T) *apitest.World {
	w := apitest.NewWorld(t)
	for _, step := range [][2]string{
		{"/books", `{"name": "dune"}`}, {"/notes", `{"name": "open", "shared": true}`},
		{"/users/lee/permissions", `{"permission": "get:/**"}`}, {"/roles", `{"name": "spy"}`},
		{"/roles/spy/permissions", `{"permission": "delete:/**"}`}, {"/users/lee/roles/spy", `{}`},
		{"/roles", `{"name": "anonymous"}`}, {"/roles/anonymous/permissions", `{"permission": "get:/users/**"}`},
	} {
		w.OK(apitest.Call{Method: "POST", Path: "/acme/shop" + step[0], Token: w.Acme.User, Body: step[1]})
	}
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/notes/_settings", Token: w.Acme.Owner, Body: `{"rules": {"read": "shared = true"}}`})
	return w
}

// wantClosedCollections checks that the missing rules deny lee, and that the stored rule remains.
func wantClosedCollections(w *apitest.World) {
	w.T.Helper()
	if books := w.OK(apitest.Call{Path: "/acme/shop/books", Token: w.Acme.User}); strings.Contains(books.Text, "dune") {
		w.T.Errorf("a user reads a collection that had no rules: %s", books.Text)
	}
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "POST", Path: "/acme/shop/books", Token: w.Acme.User, Body: `{"name": "emma"}`})
	w.OK(apitest.Call{Path: "/acme/shop/notes/open", Token: w.Acme.User})
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "DELETE", Path: "/acme/shop/notes/open", Token: w.Acme.User})
	w.OK(apitest.Call{Path: "/acme/shop/books/dune", Token: w.Acme.Owner})
}

func TestSwitchToOwnerClosesCollectionsAndRevokesGrants(t *testing.T) {
	t.Parallel()
	w := newLockdownWorld(t)
	request := apitest.Call{Method: "PUT", Path: accessOfShop, Token: w.Acme.Owner, Body: `{"access": "owner"}`}
	unconfirmed := w.Rejected("409 confirmation_required", request).Str("error_description")
	if !strings.Contains(unconfirmed, `"lee" has the permission "get:/**"`) || !strings.Contains(unconfirmed, `the role "spy"`) {
		t.Errorf("the error does not list the grants: %s", unconfirmed)
	}
	w.OK(apitest.Call{Path: "/acme/shop/books/dune", Token: w.Acme.User})
	request.Body = `{"access": "owner", "grants": "revoke"}`
	switched := w.OK(request)
	if got := fmt.Sprint(switched.Get("data", "closed"), switched.Get("data", "grants")); got != "[books notes] []" {
		t.Errorf("got %s", switched.Text)
	}
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/acme/shop/users", Token: w.Acme.User})
	if role := w.OK(apitest.Call{Path: "/acme/shop/roles/anonymous/permissions", Token: w.Acme.Owner}); strings.Contains(role.Text, "get:") {
		t.Errorf("anonymous users keep a permission: %s", role.Text)
	}
	wantClosedCollections(w)
}

func TestDeployingOwnerClosesUnlistedCollections(t *testing.T) {
	t.Parallel()
	w := newLockdownWorld(t)
	deploy := apitest.Call{Method: "PUT", Path: acmeApps + "/shop/config", Token: w.Acme.Owner, Body: `{"version": 1, "access": "owner"}`}
	if a := w.Rejected("409 confirmation_required", deploy); !strings.Contains(a.Str("error_description"), `"lee" has the permission`) {
		t.Errorf("the error does not list the grants: %s", a.Text)
	}
	deploy.Path += "?" + bothConsents
	if a := w.OK(deploy); !strings.Contains(a.Text, "collections.books.rules.read") {
		t.Errorf("the changes omit the closed collection: %s", a.Text)
	}
	wantClosedCollections(w)
}

func TestSwitchToOwnerMentionsConnectionsThatGiveAccess(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{"/groups/staff/users/me": "groups", "/users/me/devices/phone": "devices", "/users/me/following/users/ann": "feeds"} {
		w := apitest.NewWorld(t)
		for collection, body := range map[string]string{"groups": `{"path": "staff"}`, "devices": `{"name": "phone"}`, "users": `{"username": "ann"}`} {
			w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/" + collection, Token: w.Acme.Owner, Body: body})
		}
		w.OK(apitest.Call{Method: "POST", Path: "/acme/shop" + path, Token: w.Acme.User})
		request := apitest.Call{Method: "PUT", Path: accessOfShop, Token: w.Acme.Owner, Body: `{"access": "owner"}`}
		if a := w.Rejected("409 confirmation_required", request); !strings.Contains(a.Str("error_description"), want) {
			t.Errorf("the error does not mention %s: %s", want, a.Text)
		}
	}
}

func TestDeployingOwnerCanAddAnonymousRole(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const config = `{"version": 1, "access": "owner", "roles": {"anonymous": ["get:/baskets/**"]}}`
	w.OK(apitest.Call{Method: "PUT", Path: acmeApps + "/shop/config", Token: w.Acme.Owner, Body: config})
}
