package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestPurgeOfDeletedApplication verifies that purge=true finds deleted applications, and that it
// never guesses which of two applications a name refers to.
func TestPurgeOfDeletedApplication(t *testing.T) {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Direct: true})
	send := func(status int, token, method, path string) string {
		t.Helper()
		a, err := s.Do(method, path, token, "")
		if err != nil || a.Status != status {
			t.Fatalf("%s %s: got %d %.300s (%v), want %d", method, path, a.Status, a.Body, err, status)
		}
		return a.Body
	}
	const apps = "/management/orgs/acme/apps"
	post := func(token, path, body string) apitest.Response {
		t.Helper()
		a, err := s.Do("POST", path, token, body)
		if err != nil || a.Status != 200 {
			t.Fatalf("POST %s: got %d %.300s (%v)", path, a.Status, a.Body, err)
		}
		return a
	}
	credentials := fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, apitest.SuperuserName, apitest.SuperuserPassword)
	root := fmt.Sprint(post("", "/management/token", credentials).Fields["access_token"])
	create := func() string { return fmt.Sprint(post(s.Admin, apps, `{"name":"Shop"}`).Entity()["uuid"]) }
	remove := func(app string) string { return apps + "/" + app + "?confirm_application_identifier=" + app }
	purge := func(app string) string { return remove(app) + "&purge=true" }
	waitPurged := func(id string) {
		t.Helper()
		waittest.Until(t, "the application is purged", func() bool {
			return !strings.Contains(send(200, root, "GET", apps+"?deleted=true"), id)
		})
	}

	old := create()
	send(200, s.Admin, "DELETE", remove("shop"))
	send(404, root, "DELETE", remove("shop"))
	send(404, s.Admin, "DELETE", purge("shop"))
	send(404, root, "DELETE", purge("shp"))
	live := create()
	if body := send(409, root, "DELETE", purge("shop")); !strings.Contains(body, old) || !strings.Contains(body, live) {
		t.Errorf("error for an ambiguous name lacks the UUIDs: %s", body)
	}
	send(409, root, "DELETE", purge(live))
	if body := send(200, root, "GET", apps+"?deleted=true"); !strings.Contains(body, old) {
		t.Errorf("a rejected request purged the deleted application: %s", body)
	}
	send(200, root, "DELETE", purge(old))
	send(404, root, "PUT", apps+"/"+old)
	waitPurged(old)
	send(200, s.Admin, "GET", "/acme/shop/users")

	send(200, s.Admin, "DELETE", remove("shop"))
	send(200, root, "DELETE", purge("SHOP"))
	waitPurged(live)

	last := create()
	send(200, s.Admin, "DELETE", "/management/orgs/acme?confirm_organization_identifier=acme")
	send(200, root, "DELETE", purge("shop"))
	send(200, root, "POST", "/management/orgs/acme/restore")
	waitPurged(last)
	send(404, root, "GET", apps+"/shop")
	send(200, root, "GET", apps+"/sandbox")
}
