package usergrid_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// traversalFixture is a test application in which the user "ana" has full access to the collection
// "things" and no other permissions. All data that this user must not read contains the word
// "classified".
type traversalFixture struct {
	*restrictedApp
	hidden []string // UUIDs of the entities that ana must not read
	edges  []string // paths that create the fixture's connections
}

func newTraversalFixture(t *testing.T) *traversalFixture {
	b := &traversalFixture{restrictedApp: newRestrictedApp(t)}
	hide := func(path, body string) string {
		id := apitest.UUIDOf(t, b.admin.OK("POST", path, body))
		b.hidden = append(b.hidden, id)
		return id
	}
	b.hidden = append(b.hidden, b.boID)
	b.admin.OK("PUT", "/users/bo", `{"note":"classified","level":7}`)
	b.admin.OK("POST", "/things", `[{"name":"x"},{"name":"y"}]`)
	hide("/secrets", `{"name":"s","note":"classified","level":7}`)
	hide("/secrets", `{"name":"lone","note":"classified","level":7}`)
	hide("/groups", `{"path":"staff","note":"classified","level":7}`)
	hide("/roles", `{"name":"boss","note":"classified","level":7}`)
	hide("/users/bo/devices", `{"name":"phone","note":"classified","level":7}`)
	hide("/users/bo/activities", `{"verb":"post","content":"classified"}`)
	b.admin.OK("POST", "/roles/boss/permissions", `{"permission":"get:/classified"}`)
	b.admin.OK("POST", "/groups/staff/users/bo", "")
	b.admin.OK("POST", "/users/bo/roles/boss", "")
	b.file("/secrets/s")
	for _, far := range []string{"/secrets/s", "/users/bo", "/groups/staff", "/roles/boss", "/devices/phone"} {
		b.edges = append(b.edges, "/things/x/likes"+far, far+"/likes/things/x", "/things/y/likes"+far)
	}
	b.edges = append(b.edges, "/things/x/likes/things/y", "/things/y/likes/things/x", "/users/bo/likes/secrets/s", "/secrets/s/likes/users/bo", "/things/x/likes/users/ana")
	b.connect()
	b.grant("/things/**")
	return b
}

// file attaches a file to the entity at path. The user ana must not be able to read the file.
func (b *traversalFixture) file(path string) {
	b.Helper()
	if status, _, body := b.admin.Exchange("PUT", b.admin.App+path, "classified", "Content-Type", "application/octet-stream", "Authorization", "Bearer "+b.admin.Token); status != 200 {
		b.Fatalf("a file of %s: %d %s", path, status, body)
	}
}

func (b *traversalFixture) connect() {
	b.Helper()
	for _, path := range b.edges {
		b.admin.OK("POST", path, "")
	}
}

// hops lists the URL path fragments that the test concatenates in its attempts to reach forbidden
// data.
var hops = []string{
	"/likes", "/connecting/likes", "/connections", "/connecting", "/likes/secrets/s", "/likes/secrets", "/likes/users/bo", "/connected/likes/user/BO@example.test", "/likes/{bo}", "/likes/any", "/likes/all", "/likes;limit=9",
	"/likes/secrets/lone", "/likes/groups/staff", "/likes/roles/boss", "/likes/devices/phone", "/likes/things/y", "/likes/users/me", "/following/bo", "/followers", "/connecting/likes/secrets;ql=level=7",
	"/permissions", "/roles", "/rolenames", "/groups", "/users", "/devices", "/activities", "/feed", "/users/bo", "/roles/boss", "/groups/staff", "/devices/phone", "/indexes",
}

// try sends a request as the user "ana" and checks that the response contains no hidden data. The
// response may contain the UUID of a hidden entity only if the request contained that UUID.
func (b *traversalFixture) try(method, path, body string) int {
	b.Helper()
	a := b.ana.Request(method, path, body)
	if a.Status >= 500 && a.Status != 501 {
		b.Errorf("%s %s: %d %s", method, path, a.Status, a.Body)
	}
	if strings.Contains(a.Body, "classified") {
		b.Errorf("%s %s: %d %s", method, path, a.Status, a.Body)
	}
	for _, id := range b.hidden {
		if strings.Contains(a.Body, id) && !strings.Contains(path, id) {
			b.Errorf("%s %s shows %s: %d %s", method, path, id, a.Status, a.Body)
		}
	}
	return a.Status
}

// state returns all data outside the collection "things", one line per item.
func (b *traversalFixture) state() (lines []string) {
	b.Helper()
	for _, path := range []string{
		"/secrets", "/users", "/groups", "/roles", "/devices", "/activities", "/users/bo/devices", "/users/bo/groups", "/users/bo/roles", "/users/bo/permissions", "/users/bo/feed", "/users/bo/activities", "/users/bo/likes", "/users/bo/following",
		"/users/ana/roles", "/users/ana/groups", "/users/ana/permissions", "/users/ana/devices", "/users/ana/following", "/groups/staff/users", "/groups/staff/roles", "/groups/staff/permissions", "/groups/staff/activities", "/roles/boss/permissions", "/secrets/s/likes",
	} {
		a := b.admin.OK("GET", path+"?limit=1000", "")
		lines = append(lines, fmt.Sprint(path, a.Fields["data"]))
		for _, e := range a.Entities() {
			if delete(e, "metadata"); e["type"] != "thing" {
				lines = append(lines, fmt.Sprint(path, e))
			}
		}
	}
	collections := b.admin.OK("GET", "/", "").Entity()["metadata"].(map[string]any)["collections"].(map[string]any)
	for name := range collections {
		lines = append(lines, "collection "+name)
	}
	slices.Sort(lines)
	return lines
}
