package routes_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

// registryClient starts a server and returns its administrator's client for the management API.
func registryClient(t *testing.T, config func(*server.Config)) *apitest.Rest {
	t.Helper()
	s := *apitest.StartWith(t, apitest.Options{Direct: true, Config: config})
	s.App = "/management"
	return &apitest.Rest{T: t, Server: &s, Token: s.Admin}
}

func TestRegistryRecordsAreLimited(t *testing.T) {
	t.Parallel()
	r := registryClient(t, func(c *server.Config) {
		c.Accounts.MaxAdmins, c.Management.MaxOrganizations, c.Management.MaxApplications = 3, 2, 2
	})
	super := r.As(r.Login("/management", apitest.SuperuserName, apitest.SuperuserPassword))
	for path, body := range map[string]string{
		"/orgs/acme/apps":  `{"name":"app%d"}`,
		"/users/dana/orgs": `{"organization":"org%d"}`,
		"/orgs/acme/users": `{"email":"a%d@example.com","password":"long-secret"}`,
	} {
		registryOK(r, "POST", path, fmt.Sprintf(body, 1))
		r.Fails("POST", path, fmt.Sprintf(body, 2), http.StatusForbidden, "quota_exceeded")
		registryOK(super, "POST", path, fmt.Sprintf(body, 2))
	}
	registryOK(r, "DELETE", "/orgs/acme/apps/app1?confirm_application_identifier=app1", "")
	registryOK(r, "DELETE", "/orgs/acme/apps/app2?confirm_application_identifier=app2", "")
	r.Fails("POST", "/orgs/acme/apps", `{"name":"app3"}`, http.StatusForbidden, "quota_exceeded")
}

func TestRegistryAdminsAreShared(t *testing.T) {
	t.Parallel()
	r := registryClient(t, func(c *server.Config) { c.Accounts.MaxAdmins = 5 })
	admin := func(name string) string {
		return fmt.Sprintf(`{"username":%q,"email":"%[1]s@example.com","password":"long-secret"}`, name)
	}
	registryOK(r, "POST", "/users/dana/orgs", `{"organization":"other"}`)
	registryOK(r, "POST", "/orgs/acme/users", admin("ann"))
	registryOK(r, "DELETE", "/orgs/acme/users/ann", "")
	r.Fails("POST", "/orgs/acme/users", admin("bob"), http.StatusForbidden, "quota_exceeded")
	registryOK(r, "POST", "/users", admin("bob"))
	r.Fails("POST", "/users", admin("cal"), http.StatusForbidden, "quota_exceeded")
	registryOK(r, "POST", "/orgs/other/users", admin("cal"))
}

func TestRegistryKeepsNewestActivities(t *testing.T) {
	t.Parallel()
	r := registryClient(t, func(c *server.Config) { c.Management.MaxActivities = 2 })
	registryOK(r, "POST", "/users/dana/orgs", `{"organization":"other"}`)
	for i := range 4 {
		registryOK(r, "POST", "/orgs/acme/apps", fmt.Sprintf(`{"name":"app%d"}`, i))
	}
	if a := registryOK(r, "GET", "/orgs/acme/feed", ""); len(a.Entities()) != 2 || !strings.Contains(a.Body, "app2") || !strings.Contains(a.Body, "app3") {
		t.Errorf("got %s, want the two newest activities", a.Body)
	}
	if a := registryOK(r, "GET", "/orgs/other/feed", ""); len(a.Entities()) != 1 {
		t.Errorf("got %s, want one activity of the other organization", a.Body)
	}
}

func TestRegistryListingsAreCharged(t *testing.T) {
	t.Parallel()
	r := registryClient(t, func(c *server.Config) { c.MemoryBytes = 256 << 10 })
	for i := range 360 {
		registryOK(r, "POST", "/users/dana/orgs", fmt.Sprintf(`{"organization":"org%d"}`, i))
	}
	r.Fails("GET", "/users/dana", "", http.StatusBadRequest, "query_too_costly")
}

// registryOK sends a request that must succeed.
func registryOK(r *apitest.Rest, method, path, body string) apitest.Response {
	r.Helper()
	return r.Fails(method, path, body, http.StatusOK, "")
}
