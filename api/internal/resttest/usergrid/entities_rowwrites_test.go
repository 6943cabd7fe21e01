package usergrid_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// rulesFixture is an application with two users and a guest. All three have permission for every
// path under /notes.
type rulesFixture struct {
	*testing.T
	admin, guest, ana, bob *rest
	anaID, bobID           any
}

func newRulesFixture(t *testing.T, settings string) *rulesFixture {
	guest, admin := newDefaultApp(t)
	s := &rulesFixture{T: t, admin: admin, guest: guest}
	user := func(name string) (*rest, any) {
		id := admin.OK("POST", "/users", fmt.Sprintf(`{"username":%q,"password":"sunny-day-1"}`, name)).Entity()["uuid"]
		return admin.as(guest.Login("/acme/shop", name, "sunny-day-1")), id
	}
	s.ana, s.anaID = user("ana")
	s.bob, s.bobID = user("bob")
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"get,put,post,delete:/notes/**"}`)
	admin.OK("POST", "/notes", `{"name":"theirs"}`)
	admin.OK("PUT", "/notes/_settings", settings)
	return s
}

const (
	ownNotes = `{"rules":{"read":"owner = ${user} or shared = true","update":"owner = ${user}","delete":"owner = ${user}"},"stamp":{"owner":"${user}"}}`
	deleted  = "service_resource_not_found"
)

// TestUsersWriteOnlyTheirOwnRows verifies that users can update and delete only the entities that
// they created.
func TestUsersWriteOnlyTheirOwnRows(t *testing.T) {
	s := newRulesFixture(t, ownNotes)
	if owner := s.ana.OK("POST", "/notes", `{"name":"milk"}`).Entity()["owner"]; owner != s.anaID {
		t.Errorf("the owner is %v, not %v", owner, s.anaID)
	}
	s.ana.OK("POST", "/notes", `{"name":"salt","shared":true}`)
	s.ana.Fails("POST", "/notes", fmt.Sprintf(`{"name":"tea","owner":"%v"}`, s.bobID), 401, "unauthorized")
	s.bob.OK("POST", "/notes", fmt.Sprintf(`{"name":"tea","owner":"%v"}`, s.bobID))

	for _, other := range []*rest{s.bob, s.guest} {
		for _, method := range []string{"PUT", "DELETE"} {
			other.Fails(method, "/notes/milk", `{"price":1}`, 404, deleted)
			other.Fails(method, "/notes/theirs", `{"price":1}`, 404, deleted)
			other.Fails(method, "/notes/salt", `{"price":1}`, 401, "unauthorized")
		}
	}
	s.ana.OK("PUT", "/notes/milk", fmt.Sprintf(`{"price":1,"owner":"%v"}`, s.anaID))
	s.ana.Fails("PUT", "/notes/milk", fmt.Sprintf(`{"owner":"%v"}`, s.bobID), 401, "unauthorized")
	s.ana.Fails("PUT", "/notes/milk", `{"owner":null}`, 401, "unauthorized")
	s.ana.OK("PUT", "/notes/new", `{"price":1}`)
	s.ana.OK("DELETE", "/notes/new", "")

	if e := s.guest.OK("POST", "/notes", `{"name":"lost"}`).Entity(); e["owner"] != nil {
		t.Errorf("entity created by a guest has an owner: %v", e)
	}
	s.guest.Fails("PUT", "/notes/lost", `{"price":1}`, 404, deleted)
	s.guest.Fails("POST", "/notes", `{"name":"mine","owner":"me"}`, 401, "unauthorized")
	s.admin.OK("PUT", "/notes/lost", fmt.Sprintf(`{"owner":"%v"}`, s.bobID))
	s.bob.OK("DELETE", "/notes/lost", "")
}

// TestBulkWritesSkipDeniedRows verifies that a bulk write skips the entities that the rules do not
// allow the caller to write.
func TestBulkWritesSkipDeniedRows(t *testing.T) {
	s := newRulesFixture(t, ownNotes)
	a := s.ana.OK("POST", "/notes", fmt.Sprintf(`[{"name":"a","shared":true},{"name":"b","owner":"%v"},{"name":"c","shared":true}]`, s.bobID))
	if names := apitest.Names(a); names != "a c" {
		t.Errorf("created %s: %s", names, a.Body)
	}
	if errs := fmt.Sprint(a.Fields["errors"]); errs == "<nil>" {
		t.Errorf("no errors in %s", a.Body)
	}
	s.bob.OK("POST", "/notes", `{"name":"d","shared":true}`)
	if names := apitest.Names(s.bob.OK("PUT", "/notes?ql=shared%20=%20true", `{"price":1}`)); names != "d" {
		t.Errorf("PUT by query updated %q, want d", names)
	}
	if names := apitest.Names(s.bob.OK("DELETE", "/notes?ql=shared%20=%20true", "")); names != "d" {
		t.Errorf("DELETE by query deleted %q, want d", names)
	}
	if names := apitest.Names(s.admin.OK("DELETE", "/notes?ql=shared%20=%20true", "")); names != "a c" && names != "c a" {
		t.Errorf("remaining notes = %q, want a and c", names)
	}
}

// TestRuleChangesApplyToNextWrite verifies that a change to a rule, a group or an owner applies to
// every subsequent write.
func TestRuleChangesApplyToNextWrite(t *testing.T) {
	s := newRulesFixture(t, `{"rules":{"update":"owner = ${user}"},"stamp":{"owner":"${user}"}}`)
	s.admin.closeGroups()
	s.admin.OK("POST", "/groups", `{"path":"mods"}`)
	s.ana.OK("POST", "/notes", `{"name":"milk"}`)
	s.bob.Fails("PUT", "/notes/milk", `{"price":1}`, 401, "unauthorized")
	s.admin.OK("PUT", "/notes/_settings", `{"rules":{"update":"${groups} = 'mods'"}}`)
	s.ana.Fails("PUT", "/notes/milk", `{"price":1}`, 401, "unauthorized")
	s.bob.Fails("PUT", "/notes/milk", `{"price":1}`, 401, "unauthorized")
	s.admin.OK("POST", "/groups/mods/users/bob", "")
	s.bob.OK("PUT", "/notes/milk", `{"price":1}`)
	s.admin.OK("DELETE", "/groups/mods/users/bob", "")
	s.bob.Fails("PUT", "/notes/milk", `{"price":1}`, 401, "unauthorized")
	s.admin.OK("PUT", "/notes/_settings", `{"rules":null}`)
	s.bob.OK("PUT", "/notes/milk", `{"price":1}`)
}

// TestRulesCoverConnectionsAndFiles verifies that connecting and disconnecting count as updates of
// the source entity, and that a file is covered by its entity's rules.
func TestRulesCoverConnectionsAndFiles(t *testing.T) {
	s := newRulesFixture(t, ownNotes)
	s.ana.OK("POST", "/notes", `{"name":"milk"}`)
	s.ana.OK("POST", "/notes", `{"name":"salt","shared":true}`)
	s.bob.OK("POST", "/notes", `{"name":"tea"}`)
	s.bob.OK("POST", "/notes/tea/with/notes/salt", "")
	s.bob.Fails("POST", "/notes/tea/with/notes/milk", "", 404, deleted)
	s.bob.Fails("POST", "/notes/milk/with/notes/tea", "", 404, deleted)
	s.bob.Fails("POST", "/notes/salt/with/notes/tea", "", 401, "unauthorized")
	s.ana.OK("POST", "/notes/salt/with/notes/milk", "")
	s.bob.Fails("DELETE", "/notes/salt/with/notes/milk", "", 401, "unauthorized")
	s.bob.OK("DELETE", "/notes/tea/with/notes/salt", "")

	upload := func(r *rest, name string, want int) {
		t.Helper()
		status, _, body := r.Exchange("PUT", r.App+"/notes/"+name, "bytes", "Authorization", "Bearer "+r.Token, "Content-Type", "application/octet-stream")
		if status != want {
			t.Errorf("a file for %s: %d %s, want %d", name, status, body, want)
		}
	}
	upload(s.ana, "salt", 200)
	upload(s.bob, "salt", 401)
	upload(s.bob, "milk", 404)
}

// TestRulesProtectTokenRevocation verifies that a caller who may not update a user cannot revoke
// that user's tokens, and that an unreadable user appears not to exist.
func TestRulesProtectTokenRevocation(t *testing.T) {
	s := newRulesFixture(t, ownNotes)
	// No row-level rule covers users yet, so the path permission is enough to revoke the tokens.
	s.ana.Request("POST", "/users/bob/revoketokens", "")
	s.bob.Fails("GET", "/users/me", "", 401, "auth_invalid")
	s.bob = s.admin.as(s.guest.Login("/acme/shop", "bob", "sunny-day-1"))

	s.admin.OK("PUT", "/users/_settings", `{"rules":{"update":"uuid = ${user}"}}`)
	s.ana.Fails("POST", "/users/bob/revoketokens", "", 401, "unauthorized")
	s.admin.OK("PUT", "/users/_settings", `{"rules":{"read":"false"}}`)
	hidden, none := s.ana.Fails("PUT", "/users/bob/revoketokens", "", 404, deleted), s.ana.Fails("PUT", "/users/nobody/revoketokens", "", 404, deleted)
	if h, n := hidden.Fields["error_description"], none.Fields["error_description"]; h != n {
		t.Errorf("errors differ: %v for a hidden user, %v for a nonexistent user", h, n)
	}
	s.bob.OK("GET", "/users/me", "")
	s.bob.Request("PUT", "/users/me/revoketokens", "")
	s.bob.Fails("GET", "/users/me", "", 401, "auth_invalid")
}

// TestUsersCannotPostAsOthers verifies that posting to a user's activities or feed is allowed only
// if the row-level rules let the caller update that user. Posting to a group requires only that the
// caller may read the group.
func TestUsersCannotPostAsOthers(t *testing.T) {
	s := newRulesFixture(t, ownNotes)
	s.admin.OK("POST", "/groups", `{"path":"chess"}`)
	s.admin.OK("PUT", "/groups/_settings", `{"rules":{"update":"false"}}`)
	s.admin.OK("PUT", "/users/_settings", `{"rules":{"update":"uuid = ${user}"}}`)
	const post = `{"verb":"post","content":"x","actor":{"displayName":"x"}}`
	for _, list := range []string{"activities", "feed"} {
		s.bob.Fails("POST", "/users/ana/"+list, post, 401, "unauthorized")
		entry := "/users/ana/" + list + "/" + apitest.UUIDOf(t, s.ana.OK("POST", "/users/me/"+list, post))
		s.bob.Fails("DELETE", entry, "", 401, "unauthorized")
		s.bob.Request("DELETE", "/users/ana/"+list+"?ql=select+*", "")
		s.ana.OK("DELETE", entry, "")
	}
	s.bob.OK("POST", "/groups/chess/activities", post)
}

func TestDeniedUpdateOfAListedActivityFails(t *testing.T) {
	s := newRulesFixture(t, ownNotes)
	s.admin.OK("PUT", "/activities/_settings", `{"rules":{"update":"draft = true"}}`)
	for _, list := range []string{"/users/me/activities", "/users/me/feed"} {
		entry := list + "/" + apitest.UUIDOf(t, s.ana.OK("POST", list, `{"verb":"post","draft":true,"actor":{"displayName":"x"}}`))
		s.ana.Fails("PUT", entry, `{"draft":false}`, 401, "unauthorized")
		if body := s.ana.OK("PUT", entry, `{"mood":"calm"}`).Body; !strings.Contains(body, `"mood":"calm"`) {
			t.Errorf("PUT %s: got %s, want the updated activity", entry, body)
		}
	}
}

func TestProtectedGroupNameDoesNotFollowItsPath(t *testing.T) {
	s := newRulesFixture(t, ownNotes)
	s.admin.OK("POST", "/groups", `{"path":"staff","name":"staff"}`)
	for _, settings := range []string{`{"readOnly":["name"]}`, `{"readOnly":[],"immutable":["name"]}`} {
		s.admin.OK("PUT", "/groups/_settings?allowDestructive=true&allowWidening=true", settings)
		if got := s.ana.OK("PUT", "/groups/staff", `{"path":"crew"}`).Entity()["name"]; got != "staff" {
			t.Errorf("with %s, a user changed the name to %v", settings, got)
		}
		s.ana.OK("PUT", "/groups/crew", `{"path":"staff"}`)
	}
	if got := s.admin.OK("PUT", "/groups/staff", `{"path":"crew"}`).Entity()["name"]; got != "crew" {
		t.Errorf("after an administrator's change, the name is %v, want crew", got)
	}
	s.admin.OK("PUT", "/groups/_settings", `{"immutable":["name","path"]}`)
	s.ana.Fails("PUT", "/groups/crew", `{"path":"other"}`, 401, "unauthorized")
}

// TestHiddenIDs verifies that a PUT to the UUID of an entity that the caller may not read returns
// 404. It checks both /devices/{uuid} and /users/me/devices/{uuid}.
func TestHiddenIDs(t *testing.T) {
	s := newRulesFixture(t, ownNotes)
	s.admin.OK("PUT", "/devices/_settings", `{"rules":{"read":"owner = ${user}"},"stamp":{"owner":"${user}"}}`)
	phone := apitest.UUIDOf(t, s.ana.OK("POST", "/devices", `{"name":"phone"}`))
	for _, path := range []string{"/devices/", "/users/me/devices/"} {
		s.bob.Fails("PUT", path+phone, `{"x":1}`, 404, deleted)
		s.ana.OK("PUT", path+phone, `{"x":1}`)
	}
}
