package extensions_test

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestRevokedPermissionStaysRevokedWhenAReplicaReturns moves a replica away from a node that has
// cached a permission, revokes the permission, and moves the replica back.
func TestRevokedPermissionStaysRevokedWhenAReplicaReturns(t *testing.T) {
	if testing.Short() {
		t.Skip("moves a replica three times")
	}
	t.Parallel()
	cluster := apitest.StartCluster(t, func(c *server.Config) {
		c.Node.Replication, c.Node.MarkerLogBytes, c.Node.TrailingEntries = 1, 1, 1
		c.Node.MarkerInterval = 10 * time.Millisecond
	})
	org, err := cluster.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	app, err := org.Directory.Application(t.Context(), "org1", "sandbox")
	if err != nil {
		t.Fatal(err)
	}
	hosts := func(s *apitest.Server) bool { return s.Node.CheckLocal(app.Number) == nil }
	moveTo := func(target *apitest.Server) {
		t.Helper()
		setState := func(s *apitest.Server, state entity.MemberState) {
			if err := org.Node.SetMemberState(t.Context(), s.Node.ID(), state, false); err != nil {
				t.Fatal(err)
			}
		}
		setState(target, entity.Active)
		others := slices.DeleteFunc(slices.Clone(cluster.Servers[:]), func(s *apitest.Server) bool { return s == target })
		for _, s := range others {
			setState(s, entity.Draining)
		}
		waittest.Until(t, "the replica has moved", func() bool { return hosts(target) && !slices.ContainsFunc(others, hosts) })
	}
	want := func(s *apitest.Server, method, path, token string, status int) {
		t.Helper()
		var a apitest.Response
		waittest.Until(t, fmt.Sprint(method, " ", path, " is served"), func() bool {
			if a, err = s.Do(method, org.App+path, token, ""); err != nil {
				t.Fatal(err)
			}
			return a.Status != http.StatusServiceUnavailable
		})
		if a.Status != status {
			t.Fatalf("%s %s: status %d, want %d: %s", method, path, a.Status, status, a.Body)
		}
	}
	first := slices.IndexFunc(cluster.Servers[:], hosts)
	remote, home := cluster.Servers[first], cluster.Servers[(first+1)%3]

	want(remote, "GET", "/items", "", http.StatusOK) // The first request to an application creates its default roles.
	moveTo(home)
	want(home, "GET", "/items", "", http.StatusOK)
	moveTo(remote)
	want(remote, "DELETE", "/roles/guest/permissions?permission=get,put,post,delete:/**", org.Admin, http.StatusOK)
	moveTo(home)
	want(home, "GET", "/items", "", http.StatusUnauthorized)
}
