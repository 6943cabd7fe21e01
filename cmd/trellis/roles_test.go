package main

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
)

// TestPermissionChangesApplyOnEveryNode verifies that an acknowledged change to roles, permissions
// or memberships applies to the next request on any node.
func TestPermissionChangesApplyOnEveryNode(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster of processes")
	}
	t.Parallel()
	c := startTestCluster(t)
	c.createOrganization(http.DefaultClient)
	login := func(path, body string) string {
		t.Helper()
		a := c.request(1, "POST", path, "", body)
		token, _ := a.Fields["access_token"].(string)
		if token == "" {
			t.Fatalf("%s: %d %s", path, a.Status, a.Body)
		}
		return token
	}
	admin := login("/management/token", `{"grant_type":"password","username":"dana","password":"s3same"}`)
	do := func(i int, method, path, body string) {
		t.Helper()
		if a := c.request(i, method, "/acme/shop"+path, admin, body); a.Status != 200 {
			t.Fatalf("%s %s: %d %s", method, path, a.Status, a.Body)
		}
	}
	if a := c.request(0, "POST", "/management/orgs/acme/apps", admin, `{"name":"shop"}`); a.Status != 200 {
		t.Fatalf("create application: %d %s", a.Status, a.Body)
	}
	do(0, "POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	do(1, "DELETE", "/roles/default", "")
	do(2, "POST", "/groups", `{"path":"readers"}`)
	do(0, "POST", "/roles", `{"name":"reader"}`)
	ana := login("/acme/shop/token", `{"grant_type":"password","username":"ana","password":"sunny-day-1"}`)
	// Verify that no user can have a username equal to another user's email address, even if the
	// two users are created concurrently.
	for round := range 5 {
		name := fmt.Sprintf("a%d@x.example", round)
		var both sync.WaitGroup
		var made atomic.Int32
		for i, body := range []string{`{"username":"` + name + `"}`, `{"username":"guest` + fmt.Sprint(round) + `","email":"` + name + `"}`} {
			both.Go(func() {
				if a := c.request(i, "POST", "/acme/shop/users", admin, body); a.Status == 200 {
					made.Add(1)
				} else if a.Status != 400 {
					t.Errorf("%s: %d %s", body, a.Status, a.Body)
				}
			})
		}
		if both.Wait(); made.Load() != 1 {
			t.Errorf("%d users have the name %s", made.Load(), name)
		}
	}
	changes := []struct {
		method, path, body string
		may                bool
	}{
		{"POST", "/users/ana/permissions", `{"permission":"get:/items"}`, true}, {"DELETE", "/users/ana/permissions?permission=get:/items", "", false},
		{"POST", "/roles/reader/permissions", `{"permission":"get:/items"}`, false}, {"POST", "/roles/reader/users/ana", "", true},
		{"DELETE", "/users/ana/roles/reader", "", false}, {"POST", "/groups/readers/users/ana", "", false}, {"POST", "/roles/reader/groups/readers", "", true},
		{"DELETE", "/groups/readers/users/ana", "", false}, {"POST", "/users/ana/groups/readers", "", true}, {"DELETE", "/roles/reader", "", false},
	}
	for round := range 3 {
		for i, change := range changes {
			do((round+i)%3, change.method, change.path, change.body)
			for after := range 3 {
				a := c.request((round+i+1+after)%3, "GET", "/acme/shop/items", ana, "")
				if want := map[bool]int{true: 200, false: 401}[change.may]; a.Status != want {
					t.Errorf("round %d: after %s %s: %d, want %d: %s", round, change.method, change.path, a.Status, want, a.Body)
				}
			}
		}
		do(round, "POST", "/roles", `{"name":"reader"}`)
		do(round, "DELETE", "/groups/readers", "")
		do(round, "POST", "/groups", fmt.Sprintf(`{"path":"readers","round":%d}`, round))
	}
}
