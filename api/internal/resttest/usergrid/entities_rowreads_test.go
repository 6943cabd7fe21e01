package usergrid_test

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// hiddenRowsFixture is a test application in which users and guests have permission to GET every
// path. Its read rules hide all data that contains the word "classified" from every user except the
// user named "bo".
type hiddenRowsFixture struct {
	*testing.T
	guest, admin, ana, bo *rest
	boID                  string
	hidden                []string // UUIDs of the hidden entities
	paths                 []string // paths of the hidden entities and of the entities that link to them
}

const openOr = `{"rules":{"read":"open = true or owner = ${user}"}}`

func newHiddenRowsFixture(t *testing.T) *hiddenRowsFixture {
	b := &hiddenRowsFixture{T: t}
	b.guest, b.admin = newDefaultApp(t)
	b.admin.OK("POST", "/roles/guest/permissions", `{"permission":"get:/**"}`)
	b.admin.OK("POST", "/users", `{"username":"ana","email":"ana@example.test","password":"sunny-day-1","open":true}`)
	b.boID = apitest.UUIDOf(t, b.admin.OK("POST", "/users", `{"username":"bo","email":"bo@example.test","password":"sunny-day-1","open":true}`))
	b.ana, b.bo = b.guest.as(b.guest.Login("/acme/shop", "ana", "sunny-day-1")), b.guest.as(b.guest.Login("/acme/shop", "bo", "sunny-day-1"))
	for _, c := range []string{"users", "groups", "devices", "activities", "assets", "folders", "notes"} {
		b.admin.OK("PUT", "/"+c+"/_settings", openOr)
	}
	b.admin.OK("POST", "/things", `[{"name":"x"},{"name":"y"}]`)
	b.admin.OK("POST", "/groups", `{"path":"chess","open":true}`)
	b.admin.OK("POST", "/groups/chess/users/ana", "")
	for _, secret := range [][2]string{
		{"/notes", `"name":"n1"`}, {"/notes", `"name":"n2"`}, {"/users", `"username":"carl","email":"carl@example.test"`}, {"/groups", `"path":"staff/mods"`},
		{"/users/ana/devices", `"name":"phone"`}, {"/users/carl/activities", `"verb":"post","content":"classified"`}, {"/groups/chess/activities", `"verb":"post","content":"classified","actor":{"displayName":"x"}`},
		{"/folders", `"name":"f","path":"secret"`}, {"/assets", `"name":"a","path":"secret.txt"`},
	} {
		id := apitest.UUIDOf(t, b.admin.OK("POST", secret[0], `{`+secret[1]+`,"note":"classified","level":7,"owner":"`+b.boID+`"}`))
		b.hidden = append(b.hidden, id)
		collection := secret[0][strings.LastIndexByte(secret[0], '/')+1:]
		b.paths = append(b.paths, secret[0], "/"+collection, "/"+collection+"/"+id)
		b.admin.OK("POST", "/things/x/likes/"+collection+"/"+id, "")
		if collection != "activities" {
			b.admin.OK("POST", "/"+collection+"/"+id+"/likes/things/y", "")
		}
	}
	if status, _, body := b.admin.Exchange("PUT", b.admin.App+"/notes/n1", "classified", "Content-Type", "application/octet-stream", "Authorization", "Bearer "+b.admin.Token); status != 200 {
		t.Fatalf("a file: %d %s", status, body)
	}
	b.admin.OK("POST", "/users/ana/following/users/carl", "")
	b.admin.OK("POST", "/groups/chess/users/carl", "")
	b.admin.OK("POST", "/users/carl/activities", `{"verb":"post","content":"classified","owner":"`+b.boID+`"}`)
	b.paths = append(b.paths, "/notes/n1", "/notes/n2", "/users/carl", "/users/carl@example.test", "/groups/staff/mods", "/devices/phone", "/folders/secret", "/assets/secret.txt",
		"/things", "/things/x", "/things/y", "/things/x/likes", "/things/x/connections", "/things/y/connecting", "/things/y/connecting/likes", "/things/all/likes", "/users/ana", "/groups/chess",
		"/users/ana/following", "/users/ana/feed", "/groups/chess/feed", "/things/x/likes/notes/n1", "/things/x/likes/notes/n1/likes", "/things/x/likes/users/carl/activities", "/")
	return b
}

// links returns every URL path that appears in the decoded response v, appended to the given slice.
// The paths come from entity metadata, which lists all subresources of each entity.
func links(v any, found []string) []string {
	switch v := v.(type) {
	case map[string]any:
		for _, below := range v {
			found = links(below, found)
		}
	case string:
		if strings.HasPrefix(v, "/") {
			found = append(found, v)
		}
	}
	return found
}

// TestHiddenRowsAreUnreachable verifies that no URL path lets users or guests read an entity that a
// read rule hides. The test collects the paths to try from the responses that an administrator
// receives, so new endpoints are covered automatically.
func TestHiddenRowsAreUnreachable(t *testing.T) {
	if testing.Short() {
		t.Skip("crawls up to 600 paths")
	}
	b := newHiddenRowsFixture(t)
	for at := 0; at < len(b.paths) && len(b.paths) < 600; at++ {
		for _, e := range b.admin.Request("GET", b.paths[at], "").Entities() {
			if metadata, ok := e["metadata"].(map[string]any); ok {
				for _, path := range links(metadata, nil) {
					if !slices.Contains(b.paths, path) {
						b.paths = append(b.paths, path)
					}
				}
			}
		}
	}
	returned, whole := 0, false
	for i, path := range b.paths {
		whole = whole || strings.HasSuffix(path, "/receipts")
		if i%testscale.Pick(11, 1) != 0 { // The default test suite checks only a sample of the paths.
			continue
		}
		requests := []string{"", "?limit=1", "?ql=" + url.QueryEscape("select note where level = 7 or not level = 8"), "?ql=" + url.QueryEscape("order by level desc")}
		if i%4 == 0 {
			requests = append(requests, "?ql="+url.QueryEscape("select * where direct "+strings.Join(b.hidden, ",")), "?reversed=false&limit=2&start="+b.hidden[i%len(b.hidden)], "?explain=true", ";ql=level=7")
		}
		for _, send := range requests {
			if strings.Contains(b.admin.Request("GET", path+send, "").Body, "classified") {
				returned++
			}
			b.checkNoLeak(path + send)
		}
		for _, r := range []*rest{b.ana, b.guest} {
			if status, _, body := r.Exchange("GET", r.App+path, "", "Accept", "application/octet-stream", "Authorization", "Bearer "+r.Token); strings.Contains(body, "classified") {
				t.Errorf("the file of %s: %d %s", path, status, body)
			}
		}
	}
	if returned < testscale.Pick(10, 100) || !whole {
		t.Errorf("insufficient coverage: administrator saw hidden data only %d times in %d paths", returned, len(b.paths))
	}
}

// checkNoLeak requests a path as the user "ana" and as a guest. It checks that the responses
// contain no hidden data. They may contain the UUID of a hidden entity only if the request
// contained that UUID.
func (b *hiddenRowsFixture) checkNoLeak(path string) {
	b.Helper()
	for name, r := range map[string]*rest{"ana": b.ana, "a guest": b.guest} {
		a := r.Request("GET", path, "")
		if a.Status >= 500 && a.Status != 501 || strings.Contains(a.Body, "classified") {
			b.Errorf("GET %s by %s: %d %s", path, name, a.Status, a.Body)
		}
		for _, id := range b.hidden {
			if strings.Contains(a.Body, id) && !strings.Contains(path, id) {
				b.Errorf("GET %s shows %s the UUID %s: %d %s", path, name, id, a.Status, a.Body)
			}
		}
	}
}

// TestHiddenRowsAppearMissing verifies that responses for hidden entities are the same as responses
// for nonexistent entities.
func TestHiddenRowsAppearMissing(t *testing.T) {
	b := newHiddenRowsFixture(t)
	if got := apitest.Field(b.bo.OK("GET", "/notes", ""), "name"); got != "n2 n1" {
		t.Errorf("unexpected notes visible to bo: %s", got)
	}
	b.bo.OK("GET", "/notes/n1", "")
	for _, pair := range [][2]string{
		{"/notes/n1", "/notes/n3"}, {"/notes/" + b.hidden[0], "/notes/0a010000-5e11-11e7-8000-0242ac110002"}, {"/users/carl", "/users/dora"}, {"/groups/staff/mods", "/groups/staff/more"},
		{"/notes/n1/likes", "/notes/n3/likes"}, {"/things/x/likes/notes/n1", "/things/x/likes/notes/n3"}, {"/users/carl/feed", "/users/dora/feed"}, {"/devices/phone/notifiers", "/devices/phony/notifiers"},
	} {
		for _, r := range []*rest{b.ana, b.guest} {
			hidden, none := r.Request("GET", pair[0], ""), r.Request("GET", pair[1], "")
			if hidden.Status != none.Status || hidden.Code() != none.Code() || hidden.Status == 200 {
				t.Errorf("%s: %d %s, and %s: %d %s", pair[0], hidden.Status, hidden.Body, pair[1], none.Status, none.Body)
			}
		}
	}
	for _, path := range []string{"/notes/indexes", "/notes?explain=true", "/things/x/likes?explain=true", "/groups/chess/users/indexes"} {
		b.ana.Fails("GET", path, "", 401, "unauthorized")
		b.admin.OK("GET", path, "")
	}
	b.ana.OK("GET", "/things?explain=true", "")
	counts := func(r *rest, collection string) any {
		all := r.OK("GET", "/", "").Entity()["metadata"].(map[string]any)["collections"].(map[string]any)
		return all[collection].(map[string]any)["count"]
	}
	if counts(b.ana, "notes") != nil || fmt.Sprint(counts(b.ana, "things"), counts(b.admin, "notes")) != "22" {
		t.Errorf("unexpected collection counts; ana's count of notes = %v, want it hidden", counts(b.ana, "notes"))
	}
	counted := "/counters?counter=application.collection.notes"
	if text := b.ana.OK("GET", counted, "").Body; strings.Contains(text, `"value":`) || !strings.Contains(b.admin.OK("GET", counted, "").Body, `"value":2`) {
		t.Errorf("ana reads a counter: %s", text)
	}
	if text := b.ana.OK("GET", "/counters?counter=application", "").Body; strings.Contains(text, `"value":`) {
		t.Errorf("ana reads the sum of the entity counters: %s", text)
	}

	// Users can always read their own entity.
	b.admin.OK("PUT", "/users/_settings", `{"rules":{"read":"false"}}`)
	b.ana.OK("GET", "/users/me", "")
	b.ana.OK("GET", "/users/me/devices", "")
	if n := len(b.ana.OK("GET", "/users", "").Entities()); n != 0 {
		t.Errorf("ana lists %d users", n)
	}

	// An update or delete by query affects only the entities that the caller may read. The response
	// to deleting a connection does not reveal a connected entity that the caller may not read.
	b.admin.OK("POST", "/notes", `{"name":"mine","open":true,"level":7}`)
	if got := apitest.Field(b.ana.OK("PUT", "/notes?ql="+url.QueryEscape("level = 7"), `{"seen":true}`), "name"); got != "mine" {
		t.Errorf("PUT by query updated %s, want mine", got)
	}
	if got := apitest.Field(b.ana.OK("DELETE", "/notes?ql="+url.QueryEscape("level = 7"), ""), "name"); got != "mine" {
		t.Errorf("DELETE by query deleted %s, want mine", got)
	}
	b.ana.Fails("POST", "/things/y/likes/notes/n1", "", 404, "service_resource_not_found")
	if a := b.ana.OK("DELETE", "/things/x/likes/notes/"+b.hidden[0], ""); len(a.Entities()) != 0 {
		t.Errorf("disconnect response reveals the hidden target: %s", a.Body)
	}
	if got := apitest.Field(b.admin.OK("GET", "/things/x/likes/notes", ""), "name"); got != "n2" {
		t.Errorf("x still likes %s", got)
	}
}

// TestGroupMembershipControlsReads verifies that rules that refer to groups reflect membership
// changes immediately.
func TestGroupMembershipControlsReads(t *testing.T) {
	b := newHiddenRowsFixture(t)
	chess := b.admin.OK("GET", "/groups/chess", "").Entity()["uuid"]
	b.admin.OK("POST", "/games", fmt.Sprintf(`[{"name":"g1","team":"%v"},{"name":"g2","team":["x","%v"]},{"name":"g3","team":"x"},{"name":"g4"}]`, chess, chess))
	b.admin.closeGroups()
	b.admin.OK("PUT", "/games/_settings", `{"rules":{"read":"team = ${groups}"}}`)
	reads := func(r *rest, want string) {
		t.Helper()
		if got := apitest.Field(r.OK("GET", "/games", ""), "name"); got != want {
			t.Errorf("found %q, want %q", got, want)
		}
	}
	reads(b.ana, "g2 g1")
	reads(b.bo, "")
	reads(b.guest, "")
	reads(b.admin, "g4 g3 g2 g1")
	b.admin.OK("DELETE", "/groups/chess/users/ana", "")
	reads(b.ana, "")
	b.admin.OK("PUT", "/games/_settings", `{"rules":{"read":"${groups} = 'chess'"}}`)
	b.admin.OK("POST", "/groups/chess/users/bo", "")
	reads(b.ana, "")
	reads(b.bo, "g4 g3 g2 g1")
}
