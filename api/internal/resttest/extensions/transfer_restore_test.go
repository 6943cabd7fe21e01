package extensions_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// restoreEnv is a test environment whose requests use the superuser's token, so that exports
// include credentials.
type restoreEnv struct{ *resttest.TransferEnv }

func newRestoreEnv(t *testing.T) restoreEnv {
	t.Parallel()
	return restoreEnv{resttest.NewTransferEnv(t)}
}

// send sends a request of the form "METHOD PATH BODY" to an application. A path that starts with
// "~" is in the management API, and the method FILE uploads the body.
func (w restoreEnv) send(app, request string) apitest.Response {
	w.Helper()
	parts := append(strings.SplitN(request, " ", 3), "")
	if parts[0] == "FILE" {
		uploadFile(w.TransferEnv, app, parts[1], "text/plain", []byte(parts[2]))
		return apitest.Response{Status: 200}
	}
	path := "/acme/" + app + parts[1]
	if rest, ok := strings.CutPrefix(parts[1], "~"); ok {
		path = "/management/orgs/acme/apps/" + app + rest
	}
	a, err := w.Do(parts[0], path, w.Admin, parts[2])
	if err != nil {
		w.Fatal(err)
	}
	return a
}

func (w restoreEnv) run(app string, requests ...string) {
	w.Helper()
	for _, request := range requests {
		if a := w.send(app, request); a.Status != 200 {
			w.Fatalf("%s: %d %s", request, a.Status, a.Body)
		}
	}
}

func (w restoreEnv) awaitTasks(app string) {
	w.Helper()
	var tasks string
	waittest.Until(w, "the tasks have finished", func() bool {
		tasks = w.send(app, "GET ~/tasks").Body
		return !strings.Contains(tasks, `"kind"`)
	}, &tasks)
}

func (w restoreEnv) snapshot(app string) string {
	w.Helper()
	return w.Export(app, w.SuperToken, "&credentials=true")
}

func (w restoreEnv) restore(app, file, parameters string) {
	w.Helper()
	if sum := w.Load(app, w.SuperToken, file, "&credentials=true"+parameters); sum.Failed > 0 {
		w.Fatalf("restore of %s: %s\n%s", app, sum, file)
	}
}

// contentOf returns the sorted lines of an export, without the entities that are marked as later
// ones, their collections and the numbers of entities.
func contentOf(file string) (lines []string) {
	for line := range strings.Lines(resttest.WithoutHeaderAndTrailer(file)) {
		if before, after, ok := strings.Cut(line, `,"entities":`); ok && strings.HasPrefix(line, `{"kind":"collection"`) {
			line = before + strings.TrimLeft(after, "0123456789")
		}
		if !strings.Contains(line, `"later":true`) && !strings.Contains(line, `"name":"laters"`) {
			lines = append(lines, line)
		}
	}
	slices.Sort(lines)
	return lines
}

// checkRestores exports an application, changes it, and restores the export both into a new
// application and over the changes.
func (w restoreEnv) checkRestores(app string, change func()) {
	w.Helper()
	file := w.snapshot(app)
	w.NewApp(app + "-copy")
	w.restore(app+"-copy", file, "")
	if d := cmp.Diff(strings.Split(resttest.WithoutHeaderAndTrailer(file), "\n"), strings.Split(resttest.WithoutHeaderAndTrailer(w.snapshot(app+"-copy")), "\n")); d != "" {
		w.Errorf("export of the copy of %s (-want +got):\n%s", app, d)
	}
	change()
	w.restore(app, file, "&replace=true&allowWidening=true")
	w.awaitTasks(app)
	if d := cmp.Diff(contentOf(file), contentOf(w.snapshot(app))); d != "" {
		w.Errorf("export of %s after replacing (-want +got):\n%s", app, d)
	}
}

// storeUnchecked returns the request that stores entities even if they violate the settings of
// their collection.
func storeUnchecked(collection string, entities ...string) string {
	request := `POST ~/import?part=entities&replace=true {"kind":"header","format":"trellis-export","version":3,"exported":8000000000000}`
	for _, data := range entities {
		request += fmt.Sprintf("\n"+`{"kind":"entity","collection":%q,"uuid":%q,"created":1000,"modified":1000,"data":%s}`, collection, entity.NewID(), data)
	}
	return request
}

func TestRestoreIsExact(t *testing.T) {
	const (
		one, two = "10000000-0000-4000-8000-000000000001", "10000000-0000-4000-8000-000000000002"
		owner    = `PUT ~/access {"access":"owner"}`
	)
	env := newRestoreEnv(t)
	for name, tc := range map[string]struct {
		before, later []string
		want          map[string]string // text in the response to a GET after the restore, by path
	}{
		"schema": {
			before: []string{`POST /books {"name":"dune"}`, `PUT /books/_settings {"schema":{"required":["author"]}}`},
			later:  []string{`DELETE /books/dune`},
		},
		"cleared-settings": {
			before: []string{`PUT /books/_settings {"schema":{"required":["a"]},"hidden":["b"]}`, `DELETE /books/_settings`},
			later:  []string{`PUT /books/_settings {"schema":null,"hidden":null}`},
		},
		"keys": {
			before: []string{`PUT /items/_settings {"unique":[["k"]]}`, storeUnchecked("items", `{"k":[1]}`, `{"name":"a","k":1}`, `{"name":"b","k":1}`)},
			later:  []string{`PUT /items/a {"k":2}`},
			want:   map[string]string{"/items/_settings": `"state":"invalid"`},
		},
		"defaults-and-references": {
			before: []string{`PUT /items/_settings {"defaults":{"d":1},"stamp":{"by":"${user}"},"sequences":{"n":{}},"references":{"list":{"collection":"lists"}}}`,
				storeUnchecked("items", `{"name":"a","list":"`+one+`"}`)},
			later: []string{`DELETE /items/a`},
		},
		"absent-settings": {
			before: []string{`POST /items {"name":"tea","price":"3.50"}`},
			later: []string{`PUT /items/tea {"price":0}`, owner, `PUT ~/config {"version":1,"access":"owner","teams":{},"autoCreateCollections":false}`,
				`PUT /items/_settings {"schema":{"properties":{"price":{"type":"number"}}},"rules":{"read":"team = ${groups}"},"stamp":{"a":1},"unique":[["price"]],"indexes":[["a","b"]]}`,
				`PUT  {"motto":"new"}`, `PUT ~/ratelimits {"all":90000}`,
				`POST ~/sia-provider?provider_key=google {"issuer":"https://accounts.google.com","client_ids":["web"]}`},
		},
		"collection-before-owner-mode": {before: []string{`POST /items {"name":"tea"}`, owner}, later: []string{`PUT ~/access {"access":"open"}`}},
		"names": {
			before: []string{`POST /items [{"name":"a"},{"name":"b"},{"name":"c"}]`, `POST /users [{"username":"ann","email":"a@x.org"},{"username":"bob"}]`},
			later: []string{`PUT /items/a {"name":"x"}`, `PUT /items/b {"name":"a"}`, `PUT /items/x {"name":"b"}`, `DELETE /items/c`,
				`PUT /items/` + one + ` {"name":"C","later":true}`, `DELETE /users/ann`, `POST /users {"username":"A@x.org","later":true}`, `PUT /users/bob {"username":"ann"}`},
			want: map[string]string{"/items/" + one: `"name":"C-` + one},
		},
		"names-per-owner": {
			before: []string{owner, `POST /items {"name":"a","n":1}`, storeUnchecked("cats", `{"name":"a"}`, `{"name":"a"}`)},
			later:  []string{`PUT /items/a {"name":"b"}`, `PUT /items/` + one + ` {"name":"a","later":true}`, `PUT /items/` + one + ` {"n":2}`},
			want:   map[string]string{"/items/a": `"n":1`, "/items/" + one: `"name":"a-` + one},
		},
		"names-made-ordinary": {
			before: []string{`POST /items [{"name":"a","n":1},{"name":"b"}]`},
			later:  []string{`PUT /items/_settings {"uniqueName":false}`, `POST /items [{"name":"a","later":true},{"name":"z","later":true},{"name":"z","later":true}]`},
			want:   map[string]string{"/items/a": `"n":1`, "/items/z": `"later":true`, "/items?limit=10": `"count":5`},
		},
		"moved": {
			before: []string{`PUT /items/` + one + ` {"a":1}`},
			later:  []string{`DELETE /items/` + one, `PUT /laters/` + one + ` {"b":1}`},
		},
		"moved-with-restrict": {
			before: []string{`PUT /items/` + one + ` {"a":1}`, `PUT /kids/_settings {"references":{"p":{"collection":"others","onDelete":"restrict"}}}`},
			later:  []string{`DELETE /items/` + one, `PUT /others/` + one + ` {"b":1}`, `POST /kids {"later":true,"p":"` + one + `"}`},
			want:   map[string]string{"/kids": `"p":"` + one},
		},
		"moved-with-cascade": {
			before: []string{`PUT /items/` + one + ` {"a":1}`, `PUT /kids/_settings {"references":{"p":{"collection":"others","onDelete":"cascade"}}}`},
			later:  []string{`DELETE /items/` + one, `PUT /others/` + one + ` {"b":1}`, `POST /kids {"later":true,"p":"` + one + `"}`},
			want:   map[string]string{"/kids": `"p":"` + one},
		},
		"reversed-references": {
			before: []string{`PUT /apples/_settings {"references":{"p":{"collection":"pears"}}}`},
			later: []string{`PUT /apples/_settings {"references":null}`, `PUT /pears/_settings {"references":{"a":{"collection":"apples","onDelete":"cascade"}}}`,
				`PUT /laters/_settings {"references":{"p":{"collection":"pears","onDelete":"clear"}}}`},
		},
		"pending-cascade": {
			before: []string{`PUT /items/_settings {"references":{"list":{"collection":"lists","onDelete":"cascade"}}}`,
				`PUT /lists/` + one + ` {"a":1}`, `POST /items {"list":"` + one + `"}`},
			later: []string{`DELETE /lists/` + one},
		},
		"access": {
			before: []string{`POST /users [{"username":"ann"},{"username":"bob","password":"s3same-pw","email":"b@x.org"}]`, `POST /groups {"path":"staff"}`,
				`POST /groups/staff/users/bob`, `DELETE /roles/guest`},
			later: []string{`POST /users/ann/roles/admin`, `POST /groups/staff/users/ann`, `POST /groups/staff/roles/admin`, `DELETE /groups/staff/users/bob`,
				`POST /users/ann/permissions {"permission":"get:/**"}`, `POST /roles/admin/permissions {"permission":"get:/**"}`,
				`PUT /users/ann/password {"newpassword":"s3same-pw"}`, `POST /users {"username":"eve","later":true}`, `POST /users/eve/roles/admin`,
				`POST /roles {"name":"guest","later":true}`, `POST /roles/guest/permissions {"permission":"get:/**"}`},
			want: map[string]string{"/roles/guest/permissions": `"data":[]`},
		},
		"later-group-rules": {
			before: []string{`POST /items {"a":1}`},
			later:  []string{owner, `PUT /laters/_settings {"rules":{"read":"team = ${groups}"}}`},
			want:   map[string]string{"/laters/_settings": `"read":"false"`},
		},
		"later-collection-without-rules": {
			before: []string{owner},
			later:  []string{`PUT ~/access {"access":"open"}`, `POST /laters {"later":true}`},
			want:   map[string]string{"/laters/_settings": `"read":"false"`},
		},
		"files": {
			before: []string{`POST /items [{"name":"a"},{"name":"b"},{"name":"c"}]`, `FILE /items/a first`, `PUT /items/a {"after":1}`, `FILE /items/c third`},
			later:  []string{`FILE /items/a second`, `FILE /items/b new`, `DELETE /items/c/data`},
		},
		"spellings": {
			before: []string{`POST /items {"name":"a","a.b":1,"Owner":"X","o":{"k":1,"K":2},"big":12345678901234567890123,"f":1.50,"s":"<\u00e9>","location":{"lat":1,"lon":2}}`,
				`PUT /items/` + two + ` {"created":0,"modified":8000000000000000}`,
				`PUT /items/_settings {"rules":{"read":"owner = ${user} or a.b = 1 or o.k = 1"}}`},
			later: []string{`DELETE /items/a`, `PUT /items/` + two + ` {"a":1}`},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := restoreEnv{&resttest.TransferEnv{Server: env.Server, T: t, SuperToken: env.SuperToken}}
			w.NewApp(name)
			w.run(name, tc.before...)
			w.checkRestores(name, func() { w.run(name, tc.later...) })
			for path, want := range tc.want {
				if got := w.send(name, "GET "+path).Body; !strings.Contains(got, want) {
					t.Errorf("GET %s lacks %s: %s", path, want, got)
				}
			}
		})
	}
	(&apitest.Rest{T: t, Server: env.Server}).CheckConsistency()
}

// TestRandomStatesAreRestored applies random changes before and after an export. The server may
// reject any of them.
func TestRandomStatesAreRestored(t *testing.T) {
	w := newRestoreEnv(t)
	for seed := range testscale.Pick[uint64](4, 100) {
		rng := rand.New(rand.NewPCG(seed, 11))
		pick := func(options ...string) string { return options[rng.IntN(len(options))] }
		app := fmt.Sprint("seed", seed)
		change := func(n int, marker string) {
			for range n {
				c, name, user := pick("/cats", "/dogs"), pick("a", "b", "c"), "/users/"+pick("ann", "bob")
				id := fmt.Sprintf("10000000-0000-4000-8000-00000000000%d", rng.IntN(6))
				w.send(app, pick(
					fmt.Sprintf(`PUT %s/%s {"name":%q,"k":%s%s}`, c, id, name, pick("1", "2", "[1]", `"x"`), marker),
					fmt.Sprintf(`PUT %s/%s {"r":"10000000-0000-4000-8000-00000000000%d"%s}`, c, id, rng.IntN(6), marker),
					fmt.Sprintf(`POST %s {"name":%q,"k":1%s}`, c, name, marker),
					pick("DELETE "+c+"/"+id, "DELETE "+c+"/_settings", `PUT ~/access {"access":"`+pick("open", "owner")+`"}`),
					pick("POST ", "DELETE ")+user+pick("/roles/admin", "/groups/staff"),
					"PUT "+c+"/_settings "+pick(`{"schema":{"required":["k"]}}`, `{"schema":null}`, `{"unique":[["k"]]}`, `{"unique":null}`, `{"uniqueName":false}`,
						`{"rules":{"read":"k = ${groups}"}}`, `{"rules":null}`, `{"fields":["k"]}`, `{"hidden":["k"]}`, `{"defaults":{"d":1}}`, `{"references":null}`,
						fmt.Sprintf(`{"references":{"r":{"collection":%q,"onDelete":%q}}}`, pick("cats", "dogs"), pick("restrict", "cascade", "clear"))),
				))
			}
		}
		w.NewApp(app)
		w.run(app, `POST /users [{"username":"ann"},{"username":"bob"}]`, `POST /groups {"path":"staff"}`, `POST /cats {"k":0}`, `POST /dogs {"k":0}`)
		change(40, "")
		w.awaitTasks(app)
		w.checkRestores(app, func() { change(40, `,"later":true`) })
	}
	(&apitest.Rest{T: t, Server: w.Server}).CheckConsistency()
}

func TestRestoreUndoesTeamChanges(t *testing.T) {
	r := apitest.NewRest(t)
	app := resttest.NewModeledApp(r, "tracker", trackerConfig)
	ana, bo, cy := app.SignUp("ana"), app.SignUp("bo"), app.SignUp("cy")
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Acme"}`)
	joinTeam(app, team, bo, "member")
	for _, only := range []string{"", "&collection=users&connections=true", "&collection=groups&connections=true"} {
		file := app.Request("GET", "/export?format=ndjson"+only, "").Body
		joinTeam(app, team, bo, "admin")
		joinTeam(app, team, ana, "viewer")
		joinTeam(app, team, cy, "admin")
		loadModeled(app, file, "&replace=true")
		roles := map[any]any{}
		for _, e := range ana.OK("GET", "/_teams/"+team+"/members", "").Entities() {
			roles[e["name"]] = roleOf(e)
		}
		if d := cmp.Diff(map[any]any{"ana": "admin", "bo": "member"}, roles); d != "" {
			t.Errorf("roles after restoring %q (-want +got):\n%s", only, d)
		}
		bo.Fails("POST", "/projects", `{"team":"`+team+`"}`, 401, "unauthorized")
	}
	// An export without connections says nothing about memberships.
	loadModeled(app, app.Request("GET", "/export?format=ndjson&collection=users", "").Body, "&replace=true")
	bo.OK("GET", "/_teams/"+team, "")
	r.CheckConsistency()
}

// TestRestoreNeverExposesData interrupts a restore after each line. The exported state protects a
// note with permissions and the later state with rules, or the reverse.
func TestRestoreNeverExposesData(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /users {"username":"eve","password":"s3same-pw"}`, `POST /notes {"name":"secret"}`, `POST /tickets {"name":"secret"}`,
		`DELETE /roles/default/permissions?permission=get,put,post,delete:/**`, `POST /roles/default/permissions {"permission":"get:/tickets/**"}`,
		`PUT /tickets/_settings {"rules":{"read":"false"}}`)
	first := w.snapshot("shop")
	w.run("shop", `PUT /notes/_settings {"rules":{"read":"false"}}`, `POST /roles/admin/permissions {"permission":"get:/notes/**"}`, `POST /users/eve/roles/admin`,
		`DELETE /roles/default/permissions?permission=get:/tickets/**`, `PUT /tickets/_settings {"rules":null}`)
	second := w.snapshot("shop")
	eve := (&apitest.Rest{T: t, Server: w.Server}).Login("/acme/shop", "eve", "s3same-pw")
	for _, file := range []string{first, second} {
		header, rest, _ := strings.Cut(file, "\n")
		for _, part := range []string{"entities", "edges"} {
			for line := range strings.Lines(rest) {
				w.Must("POST", resttest.ShopManagement+"/import?credentials=true&replace=true&part="+part, w.SuperToken, header+"\n"+line)
				for _, path := range []string{"/notes/secret", "/tickets/secret"} {
					if a, err := w.Do("GET", "/acme/shop"+path, eve, ""); err != nil || a.Status == 200 {
						t.Errorf("%s is exposed after the %s of %s: %v", path, part, line, err)
					}
				}
			}
		}
		if d := cmp.Diff(contentOf(file), contentOf(w.snapshot("shop"))); d != "" {
			t.Errorf("export after the restore (-want +got):\n%s", d)
		}
	}
}

func TestInterruptedRestoreIsResumed(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /items {"name":"tea"}`, `PUT ~/access {"access":"owner"}`)
	file := w.snapshot("shop")
	w.NewApp("copy")
	w.run("copy", "POST ~/import?part=entities "+file)
	if got := w.send("copy", "GET /items/_settings").Body; !strings.Contains(got, `"read":"false"`) || !strings.Contains(got, "unfinished restore") {
		t.Errorf("collection is not locked: %s", got)
	}
	w.restore("copy", file, "")
	if d := cmp.Diff(contentOf(file), contentOf(w.snapshot("copy"))); d != "" {
		t.Errorf("export after the second attempt (-want +got):\n%s", d)
	}
}

func TestRestoreStopsWithoutSettings(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /items {"name":"tea"}`, `PUT /items/_settings {"rules":{"read":"false"}}`)
	w.NewApp("copy")
	if a := w.send("copy", "POST ~/import?part=entities "+strings.Replace(w.snapshot("shop"), `"read":"false"`, `"read":"("`, 1)); a.Status != 412 {
		t.Errorf("got %d %s, want 412", a.Status, a.Body)
	}
	if a := w.send("copy", "GET /items/tea"); a.Status != 404 {
		t.Errorf("entity was imported without its rules: %s", a.Body)
	}
}

// TestOnlyExportsAreRestored verifies that the same lines are validated if they have no header or
// do not replace, and that a restore reports the names that it takes from other entities.
func TestOnlyExportsAreRestored(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /books {"name":"dune"}`, `PUT /books/_settings {"schema":{"required":["author"]}}`)
	file := w.snapshot("shop")
	w.run("shop", `DELETE /books/dune`)
	if sum := w.Load("shop", w.Admin, resttest.WithoutHeaderAndTrailer(file), "&replace=true"); sum.Failed != 1 {
		t.Errorf("foreign data: %s", sum)
	}
	if sum := w.Load("shop", w.Admin, file, ""); sum.Failed != 1 {
		t.Errorf("export without replace: %s", sum)
	}
	w.run("shop", `POST /books {"name":"dune","author":"x"}`)
	if got := w.send("shop", "POST ~/import?part=entities&replace=true "+file).Body; !strings.Contains(got, "lost its name") {
		t.Errorf("response lacks a warning: %s", got)
	}
}

// TestRestoreWaitsForClear restores only the newest entity, which the clear task reaches last.
func TestRestoreWaitsForClear(t *testing.T) {
	w := newRestoreEnv(t)
	for range 3 {
		w.run("shop", "POST /items ["+strings.Repeat(`{"filler":1},`, 999)+`{"filler":1}]`)
	}
	w.run("shop", `POST /items {"name":"tea"}`)
	lines := slices.DeleteFunc(strings.Split(w.snapshot("shop"), "\n"), func(line string) bool {
		return strings.Contains(line, "filler") || strings.HasPrefix(line, `{"kind":"end"`)
	})
	w.run("shop", "POST /items/_clear")
	w.restore("shop", strings.Join(lines, "\n"), "&replace=true")
	w.awaitTasks("shop")
	w.run("shop", "GET /items/tea")
}

func TestOnlyItsExportUnlocksCollection(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /notes {"name":"secret"}`)
	w.run("shop", "POST ~/import?part=entities&replace=true "+w.snapshot("shop"), `POST ~/import?part=edges {"kind":"collection","name":"notes"}`)
	if got := w.send("shop", "GET /notes/_settings").Body; !strings.Contains(got, `"read":"false"`) {
		t.Errorf("foreign data unlocked the collection: %s", got)
	}
}

func TestRestoreReportsLaterCollectionsWithoutRules(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /items {"name":"tea"}`)
	file := w.snapshot("shop")
	w.run("shop", `DELETE /roles/default/permissions?permission=get,put,post,delete:/**`, `POST /salaries {"name":"ann"}`,
		`PUT /notes/_settings {"rules":{"read":"false"}}`)
	got := w.send("shop", "POST ~/import?part=entities&replace=true "+file).Body
	if strings.Count(got, "has no read rule") != 1 || !strings.Contains(got, "collection salaries") {
		t.Errorf("response must report only salaries: %s", got)
	}
}

func TestRestoreReportsLaterTeams(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "tracker", trackerConfig)
	ana := app.SignUp("ana")
	old := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Old"}`)
	bo := app.SignUp("bo")
	file := app.Request("GET", "/export?format=ndjson", "").Body
	later := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Later"}`)
	joinTeam(app, later, bo, "member")
	got := app.Manage("POST", "/import?part=entities&replace=true", file, 200).Body
	if !strings.Contains(got, later+" was created after") || !strings.Contains(got, "lost its admin "+ana.ID) || strings.Contains(got, old) || strings.Contains(got, bo.ID) {
		t.Errorf("response must report only the later team and its admin: %s", got)
	}
}

func TestRestoreReportsLaterGroups(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /users [{"username":"ann"},{"username":"bob"}]`, `POST /groups {"path":"old","created":1000}`)
	file := w.snapshot("shop")
	w.run("shop", `POST /groups [{"path":"staff"},{"path":"guests"}]`, `POST /users {"username":"eve"}`,
		`POST /groups/staff/users/ann`, `POST /groups/staff/users/bob`, `POST /groups/old/users/ann`, `POST /groups/guests/users/eve`)
	got := w.send("shop", "POST ~/import?part=entities&replace=true "+file).Body
	if strings.Count(got, "lost its restored members") != 1 || !strings.Contains(got, "group staff (") {
		t.Errorf("response must report only the group staff: %s", got)
	}
}

func TestRestoreLockSurvivesSettingsChanges(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /items {"name":"tea"}`, `PUT /items/_settings {"rules":{"read":"a = 1"}}`)
	file := w.snapshot("shop")
	for change, want := range map[string]string{
		`PUT /items/_settings {"indexes":[["a","b"]]}`: "a = 1",
		`PUT /items/_settings {"hidden":["h"]}`:        "a = 1",
		`DELETE /items/_settings`:                      "a = 1",
		`PUT /items/_settings {"rules":{"read":"false","create":"false","update":"false","delete":"false"}}`: "a = 1",
		`PUT /items/_settings {"rules":{"read":"a = 2"}}`:                                                    "a = 2",
	} {
		w.run("shop", "POST ~/import?part=entities&replace=true "+file, change, "POST ~/import?part=edges "+file)
		if got := w.send("shop", "GET /items/_settings").Body; !strings.Contains(got, want) || strings.Contains(got, "unfinished") {
			t.Errorf("settings after %s: %s", change, got)
		}
	}
}

func TestRestoreKeepsRenamedEntitiesWithinMaximumSize(t *testing.T) {
	if testing.Short() {
		t.Skip("restores entities of the maximum size")
	}
	w := newRestoreEnv(t)
	w.run("shop", `POST /items {"name":"a"}`, `POST /groups {"path":"a"}`)
	file := w.snapshot("shop")
	w.run("shop", "DELETE /items/a", "DELETE /groups/a")
	item, group := envFor(w.TransferEnv, "shop", "POST", "/items", `{"name":"a"}`), envFor(w.TransferEnv, "shop", "POST", "/groups", `{"path":"a"}`)
	half := strings.Repeat("x", command.MaxEntity/2-20)
	for _, path := range []string{"/items/a", "/groups/a"} {
		envFor(w.TransferEnv, "shop", "PUT", path, `{"p":"`+half+`"}`)
		envFor(w.TransferEnv, "shop", "PUT", path, `{"q":"`+half+`"}`)
	}
	got := w.send("shop", "POST ~/import?part=entities&replace=true "+file).Body
	if !strings.Contains(got, item+" lost its name") || !strings.Contains(got, group+" has a conflicting path") || strings.Contains(got, group+" lost its name") {
		t.Errorf("want a warning for the item and only an error for the group: %s", got)
	}
	w.NewApp("copy")
	header, rest, _ := strings.Cut(w.snapshot("shop"), "\n")
	for line := range strings.Lines(rest) {
		if sum := w.Load("copy", w.Admin, header+"\n"+line, ""); sum.Failed > 0 {
			t.Errorf("restore of %.200s: %s", line, sum)
		}
	}
	envFor(w.TransferEnv, "copy", "GET", "/items/"+item, "")
}

func TestRestoreReportsDuplicateOwnedNames(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `PUT ~/access {"access":"owner"}`, `POST /items {"name":"a"}`)
	older := w.snapshot("shop")
	w.run("shop", `DELETE /items/a`, `POST /items {"name":"a"}`)
	newer := w.snapshot("shop")
	w.restore("shop", older, "&replace=true")
	if got := w.send("shop", "POST ~/import?part=entities&replace=true "+newer).Body; !strings.Contains(got, "same owner and name") {
		t.Errorf("response lacks a warning: %s", got)
	}
}

func TestRestoreAllowsForLaterReferences(t *testing.T) {
	w := newRestoreEnv(t)
	const refer = `/_settings {"references":{"p":{"collection":"items"}}}`
	w.run("shop", "PUT /kids"+refer)
	file := w.snapshot("shop")
	w.run("shop", `PUT /kids/_settings {"references":null}`)
	for i := range entity.MaxReferrers {
		w.run("shop", fmt.Sprintf("PUT /later%ds%s", i, refer))
	}
	w.restore("shop", file, "&replace=true")
	w.NewApp("copy")
	w.restore("copy", w.snapshot("shop"), "")
	if a := w.send("shop", "PUT /others"+refer); a.Status != 400 {
		t.Errorf("another reference: got %d %s, want 400", a.Status, a.Body)
	}
}

func TestRestoreRechecksReferrers(t *testing.T) {
	const list = "10000000-0000-4000-8000-000000000001"
	w := newRestoreEnv(t)
	w.run("shop", `PUT /lists/`+list+` {"shop":"a"}`)
	file := w.Export("shop", w.Admin, "&collection=lists")
	w.run("shop", `PUT /lists/`+list+` {"shop":"b"}`, `PUT /items/_settings {"references":{"list":{"collection":"lists","match":["shop"]}}}`,
		`POST /items {"list":"`+list+`","shop":"b"}`)
	// The result of the check is stored only for a large collection.
	w.run("shop", storeUnchecked("items", slices.Repeat([]string{`{"a":1}`}, 2000)...), "GET /items/_settings")
	w.awaitTasks("shop")
	w.wantText("shop", "GET /items/_settings", 200, `"state":"ready"`)
	w.restore("shop", file, "&replace=true")
	w.wantText("shop", "GET /items/_settings", 200, `"state":"invalid"`)
}

func TestReadRuleDeniesWhatARestoredArrayInAKeyMatches(t *testing.T) {
	const ban, room = importedBo, `"room":"` + importedCrew + `"`
	w := newRestoreEnv(t)
	w.run("shop", `PUT /bans/_settings {"unique":[["room"]]}`, `PUT /bans/`+ban+` {`+room+`}`,
		`PUT /posts/_settings {"rules":{"read":"room not in (select room from bans)"}}`, `POST /posts {"name":"secret",`+room+`}`,
		`POST /roles/guest/permissions {"permission":"get:/posts/**"}`)
	wantGuest := func(path string, status int) {
		t.Helper()
		a, err := w.Do("GET", "/acme/shop"+path, "", "")
		if err != nil || a.Status != status || strings.Contains(a.Body, importedCrew) {
			t.Errorf("%s: got %d %s, %v; want %d without the post", path, a.Status, a.Body, err, status)
		}
	}
	file := w.Export("shop", w.Admin, "&collection=bans")
	w.restore("shop", strings.Replace(file, room, `"room":["`+importedCrew+`"]`, 1), "&replace=true")
	wantGuest("/posts", 200)
	wantGuest("/posts/secret", 404)
	w.wantText("shop", "GET /bans/_settings", 200, ban)
	w.wantText("shop", `PUT /bans/`+ban+` {"room":["other"]}`, 400, "must not be arrays")
	w.run("shop", `PUT /bans/`+ban+` {"note":1}`, `PUT /bans/`+ban+` {`+room+`}`)
	wantGuest("/posts", 200)
}

func TestRestoredViolationsAreReported(t *testing.T) {
	w := newRestoreEnv(t)
	// awaitStatus waits for the given state, and returns the examples.
	awaitStatus := func(state string) (examples []any) {
		t.Helper()
		var status map[string]any
		waittest.Until(t, "the state is final", func() bool {
			data, _ := w.send("shop", "GET /items/_settings").Fields["data"].(map[string]any)
			status, _ = data["status"].(map[string]any)
			return status["state"] != "building" && status["state"] != "checking"
		}, &status)
		if status["state"] != state {
			t.Fatalf("got %v, want the state %s", status, state)
		}
		examples, _ = status["examples"].([]any)
		return examples
	}
	w.run("shop", `PUT /items/_settings {"unique":[["k"]],"references":{"list":{"collection":"lists"}}}`)
	for _, valid := range []int{0, 4500} { // A task checks the larger collection.
		if valid > 0 {
			w.run("shop", storeUnchecked("items", slices.Repeat([]string{`{"a":1}`}, valid)...))
		}
		awaitStatus("ready")
		w.run("shop", storeUnchecked("items", `{"k":[1]}`, `{"a":1}`, `{"list":"10000000-0000-4000-8000-000000000001"}`))
		examples := awaitStatus("invalid")
		if len(examples) != 2 {
			t.Fatalf("got the examples %v, want two", examples)
		}
		w.run("shop", fmt.Sprint("DELETE /items/", examples[0]))
		awaitStatus("invalid")
		w.run("shop", fmt.Sprint("PUT /items/", examples[1], ` {"list":null}`))
		awaitStatus("ready")
	}
}
