package extensions_test

import (
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/ext/changes"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// twinApp is one of two applications that differ only in data that is hidden from its readers.
type twinApp struct {
	*resttest.ModeledApp
	name    string
	readers []*apitest.Rest   // a user, a guest and a limited API key, with the permission get:/**
	ids     *strings.Replacer // replaces the placeholders for generated UUIDs in a path
}

// hiddenID returns the UUID of an entity that exists in only one of the twins.
func hiddenID(n int) string { return fmt.Sprintf("0a01000%d-5e11-11e7-8000-0242ac110002", n) }

// newTwinApp creates an application. If withSecrets is set, it also has hidden entities, hidden and
// private properties, hidden files and additional credentials.
func newTwinApp(r *apitest.Rest, name string, withSecrets bool) *twinApp {
	const rules = `"rules": {"read": "open = true", "create": "true", "update": "true", "delete": "true"}`
	app := resttest.NewModeledApp(r, name, `{"version": 1, "access": "owner", "auth": {"signIn": {"pins": true}}, "teams": {"roles": ["admin", "member"]}, "collections": {
		"users": {`+rules+`, "public": ["name", "username"], "hidden": ["secret"]},
		"groups": {`+rules+`, "hidden": ["secret"]},
		"notes": {`+rules+`, "hidden": ["secret"], "search": ["text"], "uniqueName": true},
		"things": {"uniqueName": true, "rules": {"read": "true"}, "hidden": ["secret"]},
		"replies": {"uniqueName": true, "references": {"note": {"collection": "notes"}}, "rules": {"read": "readable(note)"}},
		"memos": {`+rules+`}, "devices": {`+rules+`}, "activities": {`+rules+`}}}`)
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Acme"}`)
	joinTeam(app, team, bo, "member")
	app.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	app.OK("POST", "/roles/default/permissions", `{"permission":"get:/**"}`)
	app.OK("POST", "/roles/guest/permissions", `{"permission":"get:/**"}`)
	key := app.Manage("POST", "/keys", `{"name":"reader","permissions":["get:/**"],"bypassRules":false}`, 200).Fields["data"].(map[string]any)["key"].(string)

	common := fmt.Sprintf(`"level":1,"text":"milk","location":{"latitude":1,"longitude":1},"refs":[%q,%q,%q,%q,%q]`, bo.ID, team, hiddenID(0), hiddenID(1), hiddenID(2))
	link := func(note, user, group, device, properties string) {
		for _, path := range []string{note, user, group, device} {
			app.OK("POST", "/things/x/likes"+path, "")
			app.OK("POST", path+"/likes/things/x", "")
		}
		for _, path := range []string{"/users/ana" + device, "/groups/chess" + user, group + "/users/ana", "/users/ana/following" + user, "/roles/admin" + user} {
			app.OK("POST", path, "")
		}
		app.OK("POST", "/users/bo/activities?sync=true", `{"verb":"post","published":1,`+properties+`}`)
	}
	for _, path := range []string{"/things/x", "/notes/n", "/users/ana", "/users/bo", "/groups/chess", "/devices/phone"} {
		app.OK("PUT", path, `{"open":true,`+common+`}`)
	}
	if withSecrets { // The actor of Bo's activities must not include these properties.
		app.OK("PUT", "/users/bo", `{"email":"private@example.org","picture":"https://example.org/private","phone":7}`)
	}
	note := resttest.UUIDOf(app.Rest, "GET", "/notes/n", "")
	app.OK("PUT", "/replies/r", `{"note":"`+note+`",`+common+`}`)
	link("/notes/n", "/users/bo", "/groups/chess", "/devices/phone", `"open":true,`+common)
	if withSecrets {
		paths := []string{"/notes/" + hiddenID(0), "/users/" + hiddenID(1), "/groups/" + hiddenID(2), "/devices/" + hiddenID(3)}
		for i, property := range []string{"name", "username", "path", "name"} {
			app.OK("PUT", paths[i], fmt.Sprintf(`{%q:"hidden","only":7,"fake.notifier.id":"t",%s}`, property, common))
		}
		app.OK("PUT", "/replies/hidden", `{"note":"`+hiddenID(0)+`","only":7,`+common+`}`)
		app.OK("POST", "/things/x/likes/replies/hidden", "")
		link(paths[0], paths[1], paths[2], paths[3], common)
		for _, path := range []string{"/things/x", "/notes/n", "/users/ana", "/users/bo", "/groups/chess", "/groups/" + team} {
			app.OK("PUT", path, `{"secret":7}`)
		}
		for _, path := range []string{"/users/bo", "/notes/hidden", "/devices/hidden"} {
			if status, _, body := app.Exchange("PUT", app.App+path, "file", "Content-Type", "application/octet-stream", "Authorization", "Bearer "+app.Token); status != 200 {
				app.Fatalf("upload to %s: %d %s", path, status, body)
			}
		}
		app.OK("POST", "/things/x/likes/memos", `{"only":7,`+common+`}`) // The other twin has no memos.
		bo.OK("POST", "/_teams", `{"name":"Other"}`)
		for word, body := range map[string]string{"setpin": `{"pin":"4711"}`, "password": `{"newpassword":"an0ther-password"}`} {
			if resp := app.Request("POST", "/users/bo/"+word, body); resp.Status != 200 {
				app.Fatalf("%s: %d %s", word, resp.Status, resp.Body)
			}
		}
	}
	return &twinApp{app, name, []*apitest.Rest{ana.Rest, app.As(""), app.As(key)}, strings.NewReplacer("{team}", team, "{member}", bo.ID)}
}

// generated matches the values, other than those of volatile, that differ between any two
// applications.
var generated = regexp.MustCompile(`"(access_token|expires|expires_in|lastUsed|value)":("[^"]*"|\d{6,})|(nonce|value)="[^"]{20,}"`)

// read returns the response to a GET, without the parts that differ between any two applications.
func (a *twinApp) read(r *apitest.Rest, path string) string {
	resp := r.Request("GET", a.ids.Replace(path), "")
	text := strings.ReplaceAll(fmt.Sprint(resp.Status, " ", resp.Body), a.name, "")
	return generated.ReplaceAllString(volatile.ReplaceAllString(text, "$1"), "")
}

// twinReads returns paths for every documented GET of an application, and queries of all kinds.
func twinReads(r *apitest.Rest) (paths []string) {
	document, err := r.Do("GET", "/openapi.json", "", "")
	if err != nil {
		r.Fatal(err)
	}
	entities := [][2]string{
		{"things", "x"}, {"notes", "n"}, {"users", "ana"}, {"users", "bo"}, {"groups", "chess"}, {"devices", "phone"},
		{"notes", "hidden"}, {"users", "hidden"}, {"groups", "hidden"}, {"devices", "hidden"}, {"notes", hiddenID(0)}, {"memos", "hidden"}, {"users", "private@example.org"},
		{"replies", "hidden"},
	}
	patterns := []string{"/things/x/likes/{collection}/{entity}", "/things/x/likes/{entity}", "/things/{entity}", "/{collection}/{entity}/likes/indexes", "/{collection}/_fileurls?entity={entity}"}
	for _, word := range strings.Fields("connections connecting users groups devices roles rolenames permissions following followers feed activities notifiers notifications receipts data") {
		patterns = append(patterns, "/{collection}/{entity}/"+word)
	}
	for pattern, item := range document.Fields["paths"].(map[string]any) {
		if rest, ok := strings.CutPrefix(pattern, "/{org}/{app}"); ok && item.(map[string]any)["get"] != nil {
			patterns = append(patterns, rest)
		}
	}
	unique, placeholder := map[string]bool{}, regexp.MustCompile(`\{\w+\}`)
	for _, pattern := range patterns {
		for _, e := range entities {
			unique[placeholder.ReplaceAllStringFunc(pattern, func(name string) string {
				switch name {
				case "{team}", "{member}":
					return name
				case "{collection}", "{other}":
					return e[0]
				case "{verb}":
					return "likes"
				}
				return e[1]
			})] = true
		}
	}
	paths = slices.Sorted(maps.Keys(unique))
	for _, counter := range []string{"entities", "collection.notes", "collection.users"} {
		paths = append(paths, "/counters?counter=application."+counter)
	}
	for _, list := range strings.Fields(`/things /notes /memos /users /groups /notes/_changes /users/_changes /things/x/likes /things/x/connecting/likes /things/*/likes/notes
		/groups/chess/users /roles/admin/users /users/ana/devices /users/ana/feed
		/replies /replies/_changes`) {
		for _, ql := range []string{
			"secret = 7", "not phone = 7", "only = 7", "order by name desc", "select name, only", "select secret", "select count(*)", "select level, sum(level) group by level",
			"text contains 'milk'", "location within 1000 of 1, 1", "select * where direct hidden,n,bo",
		} {
			paths = append(paths, list+"?ql="+url.QueryEscape(ql))
		}
		for _, params := range []string{
			"limit=1", "limit=2", "total=true", "offset=1", "explain=true", "start=" + hiddenID(0), "strict=true&ql=only%3D7",
			"expand=refs@users,refs@groups,refs@notes", "expand=notes:refs", "expand=connections:likes",
		} {
			paths = append(paths, list+"?"+params)
		}
	}
	return append(paths, "/_changes?on=notes&on=users", "/notes?expand=replies:note", "/replies?expand=note", "/replies?total=true&ql=note%3D"+hiddenID(0))
}

func TestReadsDoNotDependOnHiddenData(t *testing.T) {
	if testing.Short() {
		t.Skip("compares many kinds of reads in two applications")
	}
	r := apitest.NewRest(t)
	plain, secret := newTwinApp(r, "alpha", false), newTwinApp(r, "omega", true)
	successes, differences := 0, 0
	for i, path := range twinReads(r) {
		readers := len(plain.readers)
		if i%testscale.Pick(5, 1) != 0 { // The default suite sends most requests only as the user.
			readers = 1
		} else if plain.read(plain.Rest, path) != secret.read(secret.Rest, path) {
			differences++
		}
		for reader := range readers {
			want, got := plain.read(plain.readers[reader], path), secret.read(secret.readers[reader], path)
			if got != want {
				t.Errorf("GET %s by reader %d depends on hidden data:\n%s\n%s", path, reader, want, got)
			}
			if strings.HasPrefix(got, "200") {
				successes++
			}
		}
	}
	if successes < 300 || differences < 50 {
		t.Errorf("insufficient coverage: %d reads succeeded, and an administrator saw %d differences", successes, differences)
	}
}

func TestHiddenPropertiesDoNotEndMessages(t *testing.T) {
	r := apitest.NewSharedRest(t)
	admin := r.As(r.Admin)
	admin.OK("PUT", "/notes/_settings", `{"hidden":["secret"]}`)
	c := resttest.Follow(r, "notes", "select *")
	c.CatchUp()
	for range 3 {
		admin.OK("POST", "/notes", `{"secret":"`+strings.Repeat("x", changes.MaxMessageBytes/2)+`"}`)
	}
	if m := c.Poll(0); len(m.Changes) != 3 || m.More {
		t.Errorf("message has %d changes and more = %t, want all 3 changes", len(m.Changes), m.More)
	}
}
