package usergrid_test

import (
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestRandomGrantsDoNotEscalatePrivileges gives a user random permissions and tries every way of
// granting and revoking permissions, roles and group memberships. Afterward, no user may have a
// permission that neither they nor the acting user had before.
func TestRandomGrantsDoNotEscalatePrivileges(t *testing.T) {
	s := newRestrictedApp(t)
	s.admin.OK("POST", "/groups", `{"path":"staff"}`)
	s.admin.OK("POST", "/roles", `{"name":"boss"}`)
	s.admin.OK("POST", "/roles", `{"name":"clerk"}`)
	rng := rand.New(rand.NewPCG(3, 4))
	pick := func(list []string) string { return list[rng.IntN(len(list))] }
	rounds := testscale.Pick(20, 120)
	given := 0
	for range rounds {
		s.reset(map[string][]string{"/roles/boss": {"get,put:/items/**", "get:/users/${user}/feed"}, "/roles/clerk": {"get:/items"}, "/groups/staff": {"post:/films"}})
		var held []string
		for range 1 + rng.IntN(5) {
			held = append(held, pick([]string{"*", "get", "post", "put", "delete", "post,put", "get,post"})+":"+pick(patterns))
		}
		s.grant(held...)
		before := map[string]auth.Access{"ana": s.access("ana"), "bo": s.access("bo")}
		var done []string
		for range 40 {
			method, path, body := pick([]string{"POST", "PUT", "DELETE"}), pick(ways), ""
			switch {
			case strings.HasSuffix(path, "permissions") && method == "DELETE":
				path += "?permission=" + url.QueryEscape(pick(gifts))
			case strings.HasSuffix(path, "permissions"):
				body = fmt.Sprintf(`{"permission":%q}`, pick(gifts))
			case strings.HasSuffix(path, "rolenames") && method != "DELETE":
				body = `{"name":"` + pick([]string{"boss", "clerk"}) + `"}`
			}
			if a := s.ana.Request(method, path, body); a.Status == 200 && method != "DELETE" {
				done = append(done, method+" "+path+" "+body)
			}
		}
		given += len(done)
		for _, user := range []string{"ana", "bo"} {
			now, own, hers := s.access(user), before[user], before["ana"]
			for _, path := range probes {
				path := auth.SplitPath(strings.ReplaceAll(path, "{id}", s.boID))
				for _, op := range []auth.Op{auth.Get, auth.Put, auth.Post, auth.Delete} {
					if now.May(op, path) && !own.May(op, path) && !hers.May(op, path) {
						t.Fatalf("%s gained operation %d on %q after ana, with permissions %q, sent\n%s", user, op, path, held, strings.Join(done, "\n"))
					}
				}
			}
		}
	}
	if given < rounds/4 {
		t.Errorf("insufficient coverage: in %d rounds, only %d grants succeeded", rounds, given)
	}
}

var (
	patterns = []string{"/**", "/items", "/items/**", "/films", "/users/**", "/users/*/**", "/users/${user}/**", "/users/me/roles/*", "/users/*/roles/*", "/roles/**", "/roles/*/users/*", "/roles/*/permissions",
		"/users/*/permissions", "/groups/**", "/groups/staff/users/*", "/users/*/groups/*", "/users/${user}/groups/staff", "/users/${user}/permissions", "/users/*/rolenames", "/${data}/**", "/groups/*/roles/*"}
	gifts = []string{"get:/items", "get:/items/*", "put:/items/**", "post:/films", "get:/**", "*:/**", "post:/users/**", "get:/users/${user}/feed", "get:/users/*", "delete:/roles/*", "get:/${data}/**"}
	ways  = []string{"/users/me/permissions", "/users/ana/permissions", "/users/bo/permissions", "/roles/boss/permissions", "/roles/clerk/permissions", "/roles/tested/permissions", "/groups/staff/permissions",
		"/users/me/roles/boss", "/users/bo/roles/boss", "/users/bo/roles/clerk", "/roles/boss/users/ana", "/roles/clerk/users/bo", "/users/me/rolenames", "/users/bo/rolenames", "/groups/staff/rolenames",
		"/groups/staff/users/me", "/groups/staff/users/bo", "/users/me/groups/staff", "/users/bo/groups/staff", "/groups/staff/roles/boss", "/roles/boss/groups/staff", "/roles/tested/groups/staff", "/roles/tested/users/bo",
		"/users/me/likes/users/bo", "/users/me/likes/users/bo/roles/boss", "/users/me/likes/users/me/permissions", "/users/me/likes/groups/staff", "/users/me/likes/groups/staff/users/me"}
	probes = []string{"/", "/items", "/items/x", "/items/x/y", "/films", "/films/x", "/users", "/users/x", "/users/{id}/feed", "/users/{id}/roles/boss", "/users/x/permissions", "/roles", "/roles/x", "/roles/x/permissions",
		"/roles/x/users/y", "/groups/staff", "/groups/staff/users/x", "/devices", "/credentials"}
)

// reset restores a known state in which the users ana and bo have no memberships, except that ana
// has the role "tested". It then gives each user, group or role in owners exactly the listed
// permissions.
func (s *restrictedApp) reset(owners map[string][]string) {
	s.Helper()
	for _, deleted := range []string{"/users/ana/roles/boss", "/users/bo/roles/boss", "/users/ana/roles/clerk", "/users/bo/roles/clerk", "/users/bo/roles/tested", "/groups/staff/roles/boss", "/groups/staff/roles/clerk",
		"/groups/staff/roles/tested", "/groups/staff/users/ana", "/groups/staff/users/bo"} {
		s.admin.Request("DELETE", deleted, "") // The resource may not exist, so ignore the status.
	}
	s.admin.OK("POST", "/users/ana/roles/tested", "")
	for _, owner := range []string{"/users/ana", "/users/bo", "/roles/boss", "/roles/clerk", "/groups/staff"} {
		path := owner + "/permissions"
		for _, held := range s.held(owner) {
			s.admin.OK("DELETE", path+"?permission="+url.QueryEscape(held), "")
		}
		for _, text := range owners[owner] {
			s.admin.OK("POST", path, fmt.Sprintf(`{"permission":%q}`, text))
		}
	}
}

func (s *restrictedApp) held(owner string) (permissions []string) {
	s.Helper()
	for _, text := range s.admin.OK("GET", owner+"/permissions", "").Fields["data"].([]any) {
		permissions = append(permissions, fmt.Sprint(text))
	}
	return permissions
}

// access returns a user's effective permissions, as read by an administrator.
func (s *restrictedApp) access(user string) auth.Access {
	s.Helper()
	owners := []string{"/users/" + user}
	roles := func(of string) {
		for _, role := range s.admin.OK("GET", of+"/roles", "").Entities() {
			owners = append(owners, "/roles/"+fmt.Sprint(role["uuid"]))
		}
	}
	roles("/users/" + user)
	for _, group := range s.admin.OK("GET", "/users/"+user+"/groups", "").Entities() {
		owners = append(owners, "/groups/"+fmt.Sprint(group["uuid"]))
		roles("/groups/" + fmt.Sprint(group["uuid"]))
	}
	var permissions []*auth.Permission
	slices.Sort(owners)
	for _, owner := range slices.Compact(owners) {
		for _, text := range s.held(owner) {
			p, err := auth.ParsePermission(text)
			if err != nil {
				s.Fatal(err)
			}
			permissions = append(permissions, p)
		}
	}
	id := map[string]string{"ana": s.anaID, "bo": s.boID}[user]
	uuid, ok := entity.ParseID(id)
	if !ok {
		s.Fatalf("%s is not a UUID", id)
	}
	return (&auth.Principal{Kind: auth.AppUser, ID: uuid, Username: user}).Permissions([]*auth.Set{auth.NewSet(permissions)})
}
