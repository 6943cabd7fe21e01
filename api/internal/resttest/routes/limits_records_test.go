package routes_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// enlarge adds a large property to a record, bypassing the API's size limit. It simulates data
// written by earlier releases, which had no such limit.
func enlarge(r *apitest.Rest, rules command.Rules, id entity.ID, property string, size int) {
	r.Helper()
	patch := fmt.Appendf(nil, `{%q:"%s"}`, property, strings.Repeat("x", size))
	op := command.UpdateEntity{Rules: rules, Target: command.Target{ID: id}, Patch: patch}
	if _, err := cluster.Do(r.Context(), r.Node, command.Unrestricted(), entity.Management, op); err != nil {
		r.Fatal(err)
	}
}

func TestSpellingsOfANameDoNotFillTheCache(t *testing.T) {
	r := &apitest.Rest{T: t, Server: apitest.Start(t)}
	lookup := func(org, name string) any {
		app, err := r.Directory.Application(t.Context(), org, name)
		if err != nil {
			t.Fatal(err)
		}
		return app
	}
	app, err := r.Directory.Application(t.Context(), "acme", "sandbox")
	if err != nil {
		t.Fatal(err)
	}
	enlarge(r, command.Applications(), app.ID, "large", 1<<20)
	// A background write can invalidate the cache between two lookups, so one match is enough.
	sharesEntry := func(name string) bool { return lookup("acme", "sandbox") == lookup("ACME", name) }
	if !slices.ContainsFunc([]string{"SandBox", "SANDBOX", "sandBOX", "Sandbox"}, sharesEntry) {
		t.Error("names that differ in case have separate cache entries")
	}
	before := resttest.LiveHeap()
	for i := range 100 {
		lookup("acme", "sandbox"+strings.Repeat(" ", i))
	}
	if grown := resttest.LiveHeap() - before; grown > 64<<20 {
		t.Errorf("the heap grew by %d MiB", grown>>20)
	}
}

func TestLargeRecordsDoNotPreventSignInOrInvitations(t *testing.T) {
	t.Parallel()
	r := withSmallBudget(t)
	org, err := r.Directory.Organization(t.Context(), "acme")
	if err != nil {
		t.Fatal(err)
	}
	members, err := r.Directory.Members(t.Context(), org.ID)
	if err != nil {
		t.Fatal(err)
	}
	enlarge(r, command.Organizations(), org.ID, "p:large", 400<<10)
	enlarge(r, command.Admins(), members[0].ID, "p:large", 400<<10)

	signIn := func(name, password string) string {
		return fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, name, password)
	}
	resttest.Manage(r, 200, "POST", "/token", "", signIn(apitest.SuperuserName, apitest.SuperuserPassword), `"propertiesTruncated":true`)
	resttest.Manage(r, 200, "GET", "/orgs/acme/users", r.Admin, "", `"propertiesTruncated":true`)

	resttest.Manage(r, 200, "POST", "/users", "", `{"username":"kim","email":"kim@example.org","password":"kim-secret"}`, "")
	var kim struct {
		Token string `json:"access_token"`
	}
	if err := json.Unmarshal([]byte(resttest.Manage(r, 200, "POST", "/token", "", signIn("kim", "kim-secret"), "")), &kim); err != nil {
		t.Fatal(err)
	}
	resttest.Manage(r, 200, "PUT", "/orgs/acme/users/kim", r.Admin, "", "")
	resttest.Manage(r, 200, "GET", "/users/me/organizations?invited=true", kim.Token, "", `"acme"`)
	resttest.Manage(r, 200, "PUT", "/users/me/organizations/acme", kim.Token, "", "")
}

func TestCustomPropertiesAreLimitedInTotal(t *testing.T) {
	t.Parallel()
	r := &apitest.Rest{T: t, Server: apitest.Start(t)}
	value := strings.Repeat("x", 60<<10)
	for path, format := range map[string]string{
		"/management/orgs/acme": `{"properties":{"p%d":%q}}`, "/management/users/me": `{"p%d":%q}`, r.App: `{"p%d":%q}`,
	} {
		var accepted atomic.Int32
		var wg sync.WaitGroup
		for i := range 8 {
			wg.Go(func() {
				a, err := r.Do("PUT", path, r.Admin, fmt.Sprintf(format, i, value))
				if a.Status == 200 {
					accepted.Add(1)
				} else if !strings.Contains(a.Body, "in total") {
					t.Errorf("%s: %v, %d %.300s", path, err, a.Status, a.Body)
				}
			})
		}
		if wg.Wait(); accepted.Load() != 4 {
			t.Errorf("%s: %d properties of 60 KiB were accepted, want 4", path, accepted.Load())
		}
	}
	org, err := r.Directory.Organization(t.Context(), "acme")
	if err != nil {
		t.Fatal(err)
	}
	enlarge(r, command.Organizations(), org.ID, "p:large", 400<<10)
	enlarge(r, command.Organizations(), org.ID, "p:small", 10)
	resttest.Manage(r, 200, "PUT", "/orgs/acme", r.Admin, `{"properties":{"small":"x"}}`, "")
}

func TestTruncatedMembershipsAreMarked(t *testing.T) {
	t.Parallel()
	r := &apitest.Rest{T: t, Server: apitest.Start(t)}
	profile := resttest.Manage(r, 200, "GET", "/users/me", r.Admin, "", "")
	if strings.Contains(profile, "Truncated") {
		t.Errorf("a complete profile is marked: %s", profile)
	}
	acme, err := r.Directory.Organization(t.Context(), "acme")
	if err != nil {
		t.Fatal(err)
	}
	owners, err := r.Directory.Members(t.Context(), acme.ID)
	if err != nil {
		t.Fatal(err)
	}
	do := func(op command.Op) {
		if _, err := cluster.Do(t.Context(), r.Node, command.Unrestricted(), entity.Management, op); err != nil {
			t.Error(err)
		}
	}
	// Each member counts as 10 entries, so about 5,000 memberships reach the limit.
	const n = 72
	var orgs, admins [n + 1]entity.ID
	for i := range orgs {
		name := fmt.Sprint("name", i)
		orgs[i], admins[i] = entity.NewID(), entity.NewID()
		do(command.CreateOrganization{
			Name: name, Organization: command.NewEntity{ID: orgs[i], JSON: fmt.Appendf(nil, `{"name":%q}`, name)},
			Owner: &command.NewEntity{ID: admins[i], JSON: fmt.Appendf(nil, `{"username":%q,"email":"%s@example.org"}`, name, name)},
		})
	}
	var wg sync.WaitGroup
	for _, org := range orgs {
		wg.Go(func() {
			for _, admin := range append(admins[1:n:n], owners[0].ID) {
				do(command.SetMembership{Organization: org, Admin: admin, Member: true})
			}
		})
	}
	wg.Wait()
	resttest.Manage(r, 200, "GET", "/users/me", r.Admin, "", `"listsTruncated":true`)

	signIn := fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, apitest.SuperuserName, apitest.SuperuserPassword)
	resttest.Manage(r, 200, "POST", "/token", "", signIn, `"organizationsTruncated":true`)
	if list, more, err := r.Directory.Memberships(t.Context(), admins[1], directory.WithoutLists, n); err != nil || len(list) != n || !more {
		t.Errorf("got %d organizations, more = %t, error %v; want %d and more", len(list), more, err, n)
	}
}

// TestSignInReadsBoundedDataOfOrganizations adds an admin user to organizations whose records are
// together too large to read at every sign-in.
func TestSignInReadsBoundedDataOfOrganizations(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const count = 16
	for i := range count {
		name := fmt.Sprint("large", i)
		w.OK(apitest.Call{Method: "POST", Path: "/management/users/me/orgs", Token: w.Acme.Owner, Body: apitest.Object{"organization": name}})
		for _, property := range []string{"a", "b", "c", "d"} {
			w.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/" + name, Token: w.Acme.Owner, Body: apitest.Object{"properties": apitest.Object{property: strings.Repeat("x", 50<<10)}}})
		}
	}
	a := w.OK(resttest.PasswordGrant("/management/token", "acmeowner", apitest.Password, ""))
	listed, _ := a.Get("user", "organizations").(map[string]any)
	if len(listed) == 0 || len(listed) >= count || a.Get("user", "organizationsTruncated") != true {
		t.Errorf("got %d of %d organizations; truncated: %v", len(listed), count, a.Get("user", "organizationsTruncated"))
	}
	w.OK(apitest.Call{Path: fmt.Sprint("/management/orgs/large", count-1), Token: a.Str("access_token")})
}
