package extensions_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

const accessOfShop = "/management/orgs/acme/apps/shop/access"

// grantsOf returns all permissions and roles granted to an application's users and groups,
// following pagination cursors.
func grantsOf(w *apitest.World, path string) (list []string) {
	w.T.Helper()
	for cursor := ""; ; {
		a := w.OK(apitest.Call{Path: path + "?cursor=" + cursor, Token: w.Acme.Owner})
		for _, g := range a.Get("data", "grants").([]any) {
			g := g.(apitest.Object)
			list = append(list, fmt.Sprint(g["type"], " ", g["name"], " ", g["permission"], " ", g["role"]))
		}
		if cursor, _ = a.Get("cursor").(string); cursor == "" {
			return list
		}
	}
}

// TestOwnerModeListsExistingGrants has a user grant themselves a permission while the application's
// access mode is "open". After the mode changes to "owner", the permission must appear in the list
// of grants, even if it is not on the first page.
func TestOwnerModeListsExistingGrants(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	user := func(method, path string, body apitest.Object) {
		t.Helper()
		w.OK(apitest.Call{Method: method, Path: "/acme/shop" + path, Token: w.Acme.User, Body: body})
	}
	user("POST", "/books", apitest.Object{"name": "dune"})
	user("POST", "/users/lee/permissions", apitest.Object{"permission": "get:/**"})
	user("POST", "/roles", apitest.Object{"name": "spy"})
	user("POST", "/roles/spy/permissions", apitest.Object{"permission": "get:/roles/**"})
	user("POST", "/groups", apitest.Object{"path": "chess"})
	user("POST", "/groups/chess/roles/spy", nil)
	for i := range 21 { // Create more than one page of grants.
		name := fmt.Sprintf("kim%02d", i)
		user("POST", "/users", apitest.Object{"username": name, "email": name + "@example.org"})
		var many []string
		for k := range 50 {
			many = append(many, fmt.Sprintf("get:/x%d", k))
		}
		user("POST", "/users/"+name+"/permissions", apitest.Object{"permission": many})
	}
	before := w.OK(apitest.Call{Path: accessOfShop, Token: w.Acme.Owner})
	if before.Str("data", "access") != "open" || fmt.Sprint(before.Get("data", "open")) != "[users]" {
		t.Errorf("unexpected initial access mode: %.300s", before.Text)
	}
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "PUT", Path: accessOfShop, Token: w.Acme.Owner, Body: apitest.Object{"access": "closed"}})
	closed := w.OK(apitest.Call{Method: "PUT", Path: accessOfShop, Token: w.Acme.Owner, Body: apitest.Object{"access": "owner", "grants": "keep"}})
	if closed.Str("data", "access") != "owner" || fmt.Sprint(closed.Get("data", "open"), closed.Get("data", "unruled")) != "[] []" {
		t.Errorf("unexpected response to enabling owner mode: %.300s", closed.Text)
	}
	all := grantsOf(w, accessOfShop)
	if len(all) != 21*50+2 || !slices.Contains(all, "user lee get:/** <nil>") || !slices.Contains(all, "group chess <nil> spy") {
		t.Errorf("%d grants, the last is %s", len(all), all[len(all)-1])
	}
	if slices.Sort(all); len(slices.Compact(all)) != 21*50+2 {
		t.Error("grants are listed twice")
	}
	w.Rejected(resttest.IllegalArgument, apitest.Call{Path: accessOfShop + "?cursor=xyz", Token: w.Acme.Owner})

	// The default roles still enforce the access mode after POST /resetroles.
	kim := apitest.Object{"username": "kim", "email": "kim@example.org", "password": "pw4kim-1"}
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Body: kim})
	other := w.UserToken("acme/shop", "kim", "pw4kim-1")
	for range 2 {
		w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/acme/shop/users", Token: other})
		w.Rejected(resttest.Unauthorized, apitest.Call{Method: "POST", Path: "/acme/shop/roles", Token: other, Body: apitest.Object{"name": "x"}})
		w.OK(apitest.Call{Path: "/acme/shop/books", Token: other})
		w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/resetroles", Token: w.Acme.Owner})
	}
	if s := w.OK(apitest.Call{Path: "/management/orgs/acme/apps/shop/status", Token: w.Acme.Owner}); fmt.Sprint(s.Get("open"), s.Get("warnings")) != "[] <nil>" {
		t.Errorf("status: %s", s.Text)
	}
	w.OK(apitest.Call{Method: "PUT", Path: accessOfShop, Token: w.Acme.Owner, Body: apitest.Object{"access": "open"}})
	w.OK(apitest.Call{Path: "/acme/shop/users", Token: other})
}

// TestDefaultAccessMode verifies that new applications, including sandboxes, use the configured
// access mode unless the request specifies one.
func TestDefaultAccessMode(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Management.NewApplications = "owner" }})
	const apps = "/management/orgs/acme/apps"
	w.OK(apitest.Call{Method: "POST", Path: apps, Token: w.Acme.Owner, Body: apitest.Object{"name": "wide", "access": "open"}})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: apps, Token: w.Acme.Owner, Body: apitest.Object{"name": "odd", "access": "Closed"}})
	for app, want := range map[string]string{"sandbox": "owner", "shop": "owner", "wide": "open"} {
		if a := w.OK(apitest.Call{Path: apps + "/" + app + "/access", Token: w.Acme.Owner}); a.Str("data", "access") != want {
			t.Errorf("%s: %s", app, a.Text)
		}
		if a := w.OK(apitest.Call{Path: apps + "/" + app, Token: w.Acme.Owner}); strings.Contains(a.Text, `"owned"`) {
			t.Errorf("%s exposes server properties: %s", app, a.Text)
		}
	}
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/acme/sandbox/books"})
	// The _rules/try endpoint correctly predicts whether a request will be allowed, even if the
	// collection does not exist yet.
	body := apitest.Object{"owner": "another"}
	tried := w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/books/_rules/try", Token: w.Acme.Owner, Body: apitest.Object{"as": "lee", "method": "POST", "body": body}})
	if tried.Get("data", "allowed") != false {
		t.Errorf("dry run did not deny the request: %s", tried.Text)
	}
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "POST", Path: "/acme/shop/books", Token: w.Acme.User, Body: body})
}
