package usergrid_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// TestAccountUUIDsCannotBeReused verifies that a user cannot claim the UUID of another user or of a
// group, whether as an entity's name or as its UUID. This matters because rules and permissions
// identify accounts by UUID.
func TestAccountUUIDsCannotBeReused(t *testing.T) {
	s := newRestrictedApp(t)
	s.grant("*:/**")
	deleted := apitest.UUIDOf(t, s.admin.OK("POST", "/users", `{"username":"gone"}`))
	group := apitest.UUIDOf(t, s.admin.OK("POST", "/groups", `{"path":"gone"}`))
	s.admin.OK("POST", "/groups", `{"path":"team"}`)
	s.admin.OK("DELETE", "/users/gone", "")
	s.admin.OK("DELETE", "/groups/gone", "")
	thing := apitest.UUIDOf(t, s.ana.OK("POST", "/things", `{"name":"x"}`))

	for _, who := range []*rest{s.ana, s.admin} {
		for _, path := range []string{"/users/" + deleted, "/groups/team/users/" + deleted, "/things/" + thing + "/likes/users/" + deleted, "/user/" + deleted} {
			body := `{"username":"again"}`
			if who == s.ana {
				who.Fails("PUT", path, body, 404, "service_resource_not_found")
				continue
			}
			who.OK("PUT", path, body)
			who.OK("DELETE", "/users/again", "")
		}
		for _, path := range []string{"/groups/" + group, "/users/ana/groups/" + group, "/things/" + thing + "/likes/groups/" + group} {
			body := `{"path":"again"}`
			if who == s.ana {
				who.Fails("PUT", path, body, 404, "service_resource_not_found")
				continue
			}
			who.OK("PUT", path, body)
			who.OK("DELETE", "/groups/again", "")
		}
	}
	s.ana.OK("PUT", "/things/"+deleted, `{"name":"things are no accounts"}`)

	for _, body := range []string{`{"username":"` + deleted + `"}`, `{"username":" 01A29EC3-FB35-79B9-96F7-983F6B63DC7C "}`} {
		s.admin.Fails("POST", "/users", body, 400, "illegal_argument")
		s.admin.Fails("PUT", "/users/ana", body, 400, "illegal_argument")
		s.admin.Fails("POST", "/groups/team/users", body, 400, "illegal_argument")
	}
	path := `{"path":"/` + group + `/"}`
	s.admin.Fails("POST", "/groups", path, 400, "illegal_argument")
	s.admin.Fails("PUT", "/groups/team", path, 400, "illegal_argument")

	// A user can be looked up by any email address that the server accepts.
	s.admin.OK("PUT", "/users/ana", `{"email":"ana@intranet"}`)
	if e := s.admin.OK("GET", "/users/ana@intranet", "").Entity(); e["username"] != "ana" {
		t.Errorf("%v", e)
	}
}

// TestPermissionsFollowEntityAcrossRenames repeatedly swaps the names of two users and of two
// notes. It verifies that a write that was authorized for one entity is never applied to the other
// entity.
func TestPermissionsFollowEntityAcrossRenames(t *testing.T) {
	guest, admin := newDefaultApp(t)
	admin.OK("DELETE", "/roles/default/permissions?permission=get,post,put,delete:/**", "")
	admin.OK("POST", "/roles/default/permissions", `{"permission":["put:/users/${user}"]}`)
	admin.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	other := apitest.UUIDOf(t, admin.OK("POST", "/users", `{"username":"bo","password":"sunny-day-1"}`))
	mine := apitest.UUIDOf(t, admin.OK("POST", "/notes", `{"name":"milk"}`))
	foreign := apitest.UUIDOf(t, admin.OK("POST", "/notes", `{"name":"bread"}`))
	admin.OK("POST", "/roles/default/permissions", `{"permission":"put:/notes/`+mine+`"}`)
	ana := guest.as(guest.Login("/acme/shop", "ana", "sunny-day-1"))
	id := apitest.UUIDOf(t, admin.OK("GET", "/users/ana", ""))

	done := make(chan struct{})
	var writing sync.WaitGroup
	for _, path := range []string{"/users/ana", "/notes/milk"} {
		writing.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
					// Ignore the status. The request is rejected whenever the name in the path
					// currently belongs to an entity that ana may not write.
					ana.Request("PUT", path, `{"mark":"ana's"}`)
				}
			}
		})
	}
	stop := sync.OnceFunc(func() { close(done); writing.Wait() })
	defer stop()
	for range testscale.Pick(10, 60) {
		for _, step := range [][3]string{
			{"/users/" + id, "username", "x"}, {"/users/" + other, "username", "ana"}, {"/users/" + other, "username", "bo"}, {"/users/" + id, "username", "ana"},
			{"/notes/" + mine, "name", "x"}, {"/notes/" + foreign, "name", "milk"}, {"/notes/" + foreign, "name", "bread"}, {"/notes/" + mine, "name", "milk"},
		} {
			admin.OK("PUT", step[0], `{"`+step[1]+`":"`+step[2]+`"}`)
		}
	}
	stop()
	for _, path := range []string{"/users/" + other, "/notes/" + foreign} {
		if a := admin.OK("GET", path, ""); strings.Contains(a.Body, "mark") {
			t.Errorf("%s was changed: %s", path, a.Body)
		}
	}
}

// TestUUIDIsUniqueAcrossCollections sends concurrent PUT requests that create the same UUID in
// different collections. Exactly one must succeed, and the others must fail with a type mismatch
// error. The UUID alone must then be enough to connect the entity.
func TestUUIDIsUniqueAcrossCollections(t *testing.T) {
	r := newRest(t)
	r.OK("POST", "/things", `{"name":"hub"}`)
	for round := range 10 {
		id := fmt.Sprintf("0a1b2c30-ad85-11e4-8a6f-0242ac1100%02d", round)
		var responses [4]apitest.Response
		var all sync.WaitGroup
		for i := range responses {
			all.Go(func() { responses[i] = r.Request("PUT", fmt.Sprintf("/kind%ds/%s", i, id), fmt.Sprintf(`{"n":%d}`, i)) })
		}
		all.Wait()
		winner := -1
		for i := range responses {
			switch a := &responses[i]; {
			case a.Status == 200 && winner < 0:
				winner = i
			case a.Code() != "unexpected_entity_type":
				t.Errorf("round %d, kind %d, after the winner %d: %d %s", round, i, winner, a.Status, a.Body)
			}
		}
		if e := r.OK("POST", "/things/hub/has/"+id, "").Entity(); e["type"] != fmt.Sprint("kind", winner) {
			t.Errorf("connected to %v, want kind%d", e, winner)
		}
		other := fmt.Sprintf("/kind%ds/%s", (winner+1)%4, id)
		r.Fails("DELETE", other, "", 404, "service_resource_not_found")
		r.OK("DELETE", fmt.Sprintf("/kind%ds/%s", winner, id), "")
		r.OK("PUT", other, `{"n":9}`) // Deleting the entity released its UUID.
	}
	r.CheckConsistency()
}

// TestSemicolonsInNames verifies that a percent-encoded semicolon is always treated as part of a
// name.
func TestSemicolonsInNames(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/things", `[{"name":"a"},{"name":"a;limit=5"},{"name":"a;ql=x"}]`)
	for path, want := range map[string]string{"/things/a%3Blimit=5": "a;limit=5", "/things/a%3bql%3Dx": "a;ql=x", "/things/a;limit=5": "a", "/things/a%3Blimit=5;limit=1": "a;limit=5"} {
		if got := entityNames(r.OK("GET", path, "")); !slices.Equal(got, []string{want}) {
			t.Errorf("%s is %q, want %q", path, got, want)
		}
	}
	r.OK("DELETE", "/things/a%3Blimit=5", "")
	r.OK("GET", "/things/a", "")
}

// TestUserLookupByEmail verifies that a user can be addressed by any accepted email address, and
// that no other user can take that address as a name.
func TestUserLookupByEmail(t *testing.T) {
	r := newSharedRest(t)
	r.OK("POST", "/users", `{"username":"boss","email":"o&m@firm.example"}`)
	r.OK("POST", "/roles", `{"name":"chief"}`)
	r.Fails("POST", "/users", `{"username":"o&m@firm.example"}`, 400, "duplicate_unique_property_exists")
	for _, request := range [][3]string{
		{"GET", "/users/o%26m@firm.example", ""}, {"POST", "/roles/chief/users/o%26m@firm.example", ""}, {"PUT", "/users/o%26m@firm.example", `{"city":"Oslo"}`},
	} {
		if e := r.OK(request[0], request[1], request[2]).Entity(); e["username"] != "boss" {
			t.Errorf("%s %s resolves to %v", request[0], request[1], e)
		}
	}
	if got := r.OK("GET", "/roles/chief/users", "").Entity()["city"]; got != "Oslo" {
		t.Errorf("city of the role's user = %v, want Oslo", got)
	}
}
