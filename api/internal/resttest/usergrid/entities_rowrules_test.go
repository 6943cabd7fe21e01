package usergrid_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

// TestRulesInSettings verifies that row-level rules and server-assigned (stamped) properties can be
// set, read, preserved and removed through a collection's settings.
func TestRulesInSettings(t *testing.T) {
	r := newSharedRest(t).admin()
	r.closeGroups()
	mods := r.OK("POST", "/groups", `{"path":"staff/mods"}`).Entity()["uuid"]
	r.OK("POST", "/notes", `{"name":"a"}`)
	returned := func() map[string]any {
		t.Helper()
		var fields map[string]any
		if text := dataField(t, r.OK("GET", "/notes/_settings", "").Body); text != "" {
			if err := json.Unmarshal([]byte(text), &fields); err != nil {
				t.Fatal(err)
			}
		}
		return fields
	}
	is := func(when, rules, stamp string) {
		t.Helper()
		s := returned()
		if got := fmt.Sprint(s["rules"]); got != rules {
			t.Errorf("%s: rules %s, want %s", when, got, rules)
		}
		if got := fmt.Sprint(s["stamp"]); got != stamp {
			t.Errorf("%s: stamp %s, want %s", when, got, stamp)
		}
	}
	const stamp = "map[approved:false owner:${user}]"
	r.OK("PUT", "/notes/_settings", `{"rules":{"read":"owner = ${user} or ${groups} = 'Staff/Mods'","delete":"false"},"stamp":{"owner":"${user}","approved":false}}`)
	is("set", "map[delete:false read:owner = ${user} or ${groups} = 'staff/mods']", stamp)

	// An update that omits the "rules" and "stamp" settings leaves them unchanged.
	for _, body := range []string{`{"fields":"all"}`, `{}`, `{"fields":["owner"]}`} {
		r.OK("POST", "/notes/_settings", body)
		r.OK("PUT", "/notes/_settings?replace_all=true", body)
		is(body, "map[delete:false read:owner = ${user} or ${groups} = 'staff/mods']", stamp)
	}
	r.OK("DELETE", "/notes/_settings", "")
	is("deleted", "map[delete:false read:owner = ${user} or ${groups} = 'staff/mods']", stamp)

	// The rule refers to the group by UUID, so it still refers to the same group after a rename.
	r.OK("PUT", fmt.Sprintf("/groups/%v", mods), `{"path":"old"}`)
	r.OK("POST", "/groups", `{"path":"staff/mods"}`)
	is("renamed", "map[delete:false read:owner = ${user} or ${groups} = 'old']", stamp)
	again := func() {
		t.Helper()
		before := returned()
		body, err := json.Marshal(map[string]any{"rules": before["rules"], "stamp": before["stamp"]})
		if err != nil {
			t.Fatal(err)
		}
		r.OK("PUT", "/notes/_settings", string(body))
		is("read and sent back", fmt.Sprint(before["rules"]), fmt.Sprint(before["stamp"]))
	}
	again()
	r.OK("DELETE", fmt.Sprintf("/groups/%v", mods), "")
	is("after the group is deleted", fmt.Sprintf("map[delete:false read:owner = ${user} or ${groups} = '%v']", mods), stamp)
	again()

	// An update that includes rules replaces the existing rules.
	r.OK("PUT", "/notes/_settings", `{"rules":{"update":"price < 5"}}`)
	is("replaced", "map[update:price < 5]", stamp)
	r.Fails("PUT", "/notes/_settings", fmt.Sprintf(`{"rules":{"read":"${groups} = '%v'"}}`, mods), 400, "illegal_argument")
	r.OK("PUT", "/notes/_settings", `{"rules":null}`)
	is("no rules", "<nil>", stamp)
	r.OK("PUT", "/notes/_settings", `{"stamp":null}`)
	is("no stamp", "<nil>", "<nil>")
}

func TestInvalidRulesAreRejected(t *testing.T) {
	r := newSharedRest(t).admin()
	for body, code := range map[string]string{
		`{"rules":{"read":"${groups} = 'nosuch'"}}`:                      "illegal_argument",
		`{"rules":{"read":"owner ="}}`:                                   "query_parse",
		`{"rules":{"raed":"true"}}`:                                      "illegal_argument",
		`{"rule":{"read":"true"}}`:                                       "illegal_argument",
		`{"rules":{"update":"a = '` + strings.Repeat("x", 1024) + `'"}}`: "illegal_argument",
		`{"stamp":{"name":"x"}}`:                                         "illegal_argument",
	} {
		r.Fails("PUT", "/notes/_settings", body, 400, code)
	}
	if a := r.OK("GET", "/notes/_settings", ""); strings.Contains(a.Body, `"data"`) {
		t.Errorf("rejected request stored settings: %s", a.Body)
	}
	for _, collection := range []string{"roles", "events", "notifications", "notifiers"} {
		r.Fails("PUT", "/"+collection+"/_settings", `{"rules":{"read":"true"}}`, 400, "illegal_argument")
	}
	if a := r.Fails("PUT", "/notes/_settings", `{"rule":{}}`, 400, "illegal_argument"); !strings.Contains(a.Body, `did you mean \"rules\"`) {
		t.Error(a.Body)
	}
	r.OK("PUT", "/cats/_settings", `{"lastUpdated":1,"QUEUEINDEX":"async"}`)
	a := r.Fails("PUT", "/notes/_settings", `{"rules":{"update":"a = 1 or\n b ~ 2"}}`, 400, "query_token")
	if text := fmt.Sprint(a.Fields["error_description"]); !strings.Contains(text, "update") || !strings.Contains(text, "column 4 on line 2") {
		t.Errorf("error message does not include the position: %s", text)
	}
}

// TestGroupRulesRequireClosedGroups verifies that the server rejects a row-level rule based on
// group membership as long as guests or users can add themselves to groups.
func TestGroupRulesRequireClosedGroups(t *testing.T) {
	guest, admin := newDefaultApp(t)
	admin.OK("POST", "/groups", `{"path":"mods"}`)
	admin.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	ana := guest.as(guest.Login("/acme/shop", "ana", "sunny-day-1"))
	rejected := func(permission string) {
		t.Helper()
		for _, rule := range []string{"team = ${groups}", "${groups} = 'mods'"} {
			a := admin.Fails("PUT", "/notes/_settings", fmt.Sprintf(`{"rules":{"update":%q}}`, rule), 400, "illegal_argument")
			if text := fmt.Sprint(a.Fields["error_description"]); !strings.Contains(text, permission) {
				t.Errorf("the message does not name %s: %s", permission, text)
			}
		}
	}
	rejected("post:/** of role default")
	admin.OK("PUT", "/notes/_settings", `{"rules":{"update":"owner = ${user}"}}`)
	admin.closeGroups()
	admin.OK("PUT", "/notes/_settings", `{"rules":{"update":"${groups} = 'mods'"}}`)
	ana.Fails("POST", "/groups/mods/users/ana", "", 401, "unauthorized")
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"post:/users/*/groups/*"}`)
	admin.OK("PUT", "/notes/_settings", `{"rules":{"update":"${groups} = 'mods'"}}`)
	admin.OK("PUT", "/notes/_settings", `{"rules":null}`)
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"post:/groups/*/users/*"}`)
	rejected("post:/groups/*/users/* of role guest")
}

// TestGroupRulesBlockOpenMembership verifies that while a rule depends on groups, guests and users
// cannot be granted permission to join arbitrary groups.
func TestGroupRulesBlockOpenMembership(t *testing.T) {
	guest, admin := newDefaultApp(t)
	admin.OK("POST", "/groups", `{"path":"mods"}`)
	admin.closeGroups()
	admin.OK("PUT", "/notes/_settings", `{"rules":{"update":"${groups} = 'mods'"}}`)
	rejected := func(method, path, body string) {
		t.Helper()
		a, err := guest.Do(method, path, admin.Token, body)
		if err != nil || a.Status != 400 || a.Code() != "illegal_argument" || !strings.Contains(a.Body, "rules of notes") {
			t.Errorf("%s %s: %v %d %s", method, path, err, a.Status, a.Body)
		}
	}
	for _, role := range []string{"guest", "default"} {
		path := "/acme/shop/roles/" + role + "/permissions"
		rejected("POST", path, `{"permission":"post:/**"}`)
		rejected("POST", path, `{"permission":["get:/cats","post:/users/*/groups/*,/groups/*/users/*"]}`)
		rejected("PUT", path, `{"permission":"post:/**"}`)
		// To join a group, a user needs permission for both /users/*/groups/* and
		// /groups/*/users/*. Granting only one of the two is therefore allowed.
		admin.OK("POST", "/roles/"+role+"/permissions", `{"permission":"post:/users/*/groups/*"}`)
		rejected("POST", path, `{"permission":"post:/groups/*/users/*"}`)
	}
	rejected("POST", "/acme/shop/resetroles", "")
	rejected("PUT", "/management/orgs/acme/apps/shop/access", `{"access":"open"}`)
	if a := admin.OK("GET", "/roles/default/permissions", ""); strings.Contains(a.Body, "post:/**") || strings.Contains(a.Body, "cats") {
		t.Errorf("request was rejected but the permission was stored: %s", a.Body)
	}
	admin.OK("POST", "/roles", `{"name":"mods"}`)
	// Unlike the default roles, the role "mods" does not apply to every user, so it may be granted
	// post:/**.
	admin.OK("POST", "/roles/mods/permissions", `{"permission":"post:/**"}`)
	admin.OK("PUT", "/notes/_settings", `{"rules":{"update":"owner = ${user}"}}`)
	admin.OK("POST", "/roles/default/permissions", `{"permission":"post:/**"}`)
}

// TestUnstampedEntitiesAreReported verifies that configuring server-assigned (stamped) properties
// reports how many existing entities lack them.
func TestUnstampedEntitiesAreReported(t *testing.T) {
	r := newSharedRest(t).admin()
	set := func(body string) string {
		t.Helper()
		return fmt.Sprint(r.OK("PUT", "/notes/_settings", body).Fields["without"])
	}
	if got := set(`{"stamp":{"owner":"${user}"}}`); got != "<nil>" {
		t.Errorf("unstamped counts for an empty collection = %s, want none", got)
	}
	set(`{"stamp":null}`)
	r.OK("POST", "/notes", `[{"name":"a"},{"name":"b","Owner":"x"},{"name":"c","state":"new"}]`)
	if got := set(`{"stamp":{"owner":"${user}","state":"new"}}`); got != "map[owner:2 state:2]" {
		t.Errorf("unstamped counts = %s, want 2 each for owner and state", got)
	}
	if got := set(`{"stamp":{"name2":1}}`); got != "map[name2:3]" {
		t.Error(got)
	}
	for _, body := range []string{`{"rules":{"update":"owner = ${user}"}}`, `{"stamp":null}`} {
		if got := set(body); got != "<nil>" {
			t.Errorf("%s: %s", body, got)
		}
	}
}
