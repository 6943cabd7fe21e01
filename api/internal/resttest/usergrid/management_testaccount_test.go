package usergrid_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/server"
)

// TestTestAccount verifies that the test account exists at startup, is created only once and can
// sign in without confirmation.
func TestTestAccount(t *testing.T) {
	t.Parallel()
	account := server.DefaultConfig("").TestAccount
	if account.Check() == nil {
		t.Error("test account without a password was accepted")
	}
	account.Enabled, account.Password = true, "try-me-out"
	opts := apitest.Options{
		Empty: true,
		Config: func(c *server.Config) {
			c.TestAccount = account
			c.Accounts.Registration = accounts.Registration{ConfirmAdmins: true, ApproveOrganizations: true, Operator: "boss@example.org"}
		},
	}
	dir := t.TempDir()
	first, err := apitest.OpenWith(dir, opts)
	if err != nil {
		t.Fatal(err)
	}
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	w := apitest.NewEmptyWorldWith(t, dir, opts)
	owner := w.Login("test@usergrid.com", account.Password)
	a := w.OK(apitest.Call{Path: "/management/orgs/Test-Organization", Token: owner})
	if apps, _ := a.Get("organization", "applications").(apitest.Object); len(apps) != 2 || apps["test-organization/test-app"] == nil || apps["test-organization/sandbox"] == nil {
		t.Error(a.Text)
	}
	if feed := w.OK(apitest.Call{Path: "/management/orgs/test-organization/feed", Token: owner}); len(feed.Each("entities", "uuid")) != 1 {
		t.Error(feed.Text)
	}
	w.OK(apitest.Call{Method: "POST", Path: "/test-organization/test-app/books", Token: owner, Body: apitest.Object{"name": "dune"}})
	for _, m := range w.Emails.All() {
		t.Errorf("unexpected email: %+v", m)
	}
	// Other accounts still require confirmation.
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "kim", "email": "kim@example.org", "password": apitest.Password}})
	w.Rejected("403 invalid_grant", apitest.Call{Method: "POST", Path: "/management/token", Body: apitest.Object{"grant_type": "password", "username": "kim", "password": apitest.Password}})
}

// TestUnrestrictedDefaultRoleIsReported verifies that administrators are warned when an
// application's users have unrestricted access.
func TestUnrestrictedDefaultRoleIsReported(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const line = "default role grants unrestricted access"
	warned := func() int { return strings.Count(w.Log.String(), line) }
	status := func(app string) any {
		return w.OK(apitest.Call{Path: "/management/orgs/acme/apps/" + app + "/status", Token: w.Acme.Owner}).Get("warnings")
	}
	w.OK(apitest.Call{Path: "/acme/sandbox/books"})
	if status("sandbox") != nil || warned() != 0 {
		t.Errorf("got sandbox warnings %v and %d logged warnings, want none yet", status("sandbox"), warned())
	}
	w.OK(apitest.Call{Path: "/acme/shop/books", Token: w.Acme.User})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/roles/guest/permissions", Token: w.Acme.User, Body: apitest.Object{"permission": "get:/books"}})
	w.OK(apitest.Call{Path: "/acme/shop/books", Token: w.Acme.User})
	if warned() != 1 {
		t.Errorf("warned %d times", warned())
	}
	if list, _ := status("shop").([]any); len(list) != 1 || !strings.Contains(list[0].(string), "/**") {
		t.Errorf("%v", status("shop"))
	}
	w.OK(apitest.Call{Method: "DELETE", Path: "/acme/shop/roles/default/permissions?permission=get,put,post,delete:/**", Token: w.Acme.Owner})
	if status("shop") != nil {
		t.Errorf("%v", status("shop"))
	}
}
