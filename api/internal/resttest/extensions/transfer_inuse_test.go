package extensions_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

// importReport imports a file without replacing, and returns the responses of both passes.
func (w restoreEnv) importReport(app, file string) string {
	w.Helper()
	return w.send(app, "POST ~/import?part=entities "+file).Body + w.send(app, "POST ~/import?part=edges "+file).Body
}

func TestImportKeepsSettingsOfCollectionInUse(t *testing.T) {
	const (
		open    = `PUT /notes/_settings {"rules":{"read":"true"}}`
		tighten = `PUT /notes/_settings {"rules":{"read":"false"},"hidden":["pin"]}`
	)
	env := newRestoreEnv(t)
	env.run("shop", `POST /notes {"name":"old"}`, open)
	other := env.Export("shop", env.Admin, "")
	for name, later := range map[string][]string{
		"entities":         {tighten, `POST /notes {"name":"new"}`},
		"empty-collection": {tighten, `POST /items {"name":"tea"}`},
		"empty-app":        {tighten},
		"cleared-settings": {`PUT /notes/_settings {"rules":{"read":"false"}}`, `DELETE /notes/_settings`},
	} {
		for _, source := range []string{"whole", "collection", "other", "foreign"} {
			app := name + "-" + source
			t.Run(app, func(t *testing.T) {
				w := restoreEnv{&resttest.TransferEnv{Server: env.Server, T: t, SuperToken: env.SuperToken}}
				w.NewApp(app)
				w.run(app, `POST /notes {"name":"old"}`, open)
				file := map[string]string{
					"whole": w.Export(app, w.Admin, ""), "collection": w.Export(app, w.Admin, "&collection=notes"),
					"other": other, "foreign": resttest.WithoutHeaderAndTrailer(other),
				}[source]
				w.run(app, append([]string{`DELETE /notes/old`}, later...)...)
				w.awaitTasks(app)
				want := w.send(app, "GET /notes/_settings").Fields["data"]
				for range 2 {
					if report := w.importReport(app, file); !strings.Contains(report, "collection notes") || !strings.Contains(report, "rules.read") {
						t.Errorf("response does not name the skipped rule: %s", report)
					}
					if d := cmp.Diff(want, w.send(app, "GET /notes/_settings").Fields["data"]); d != "" {
						t.Errorf("settings changed (-before +after):\n%s", d)
					}
				}
				w.run(app, "GET /notes/old")
			})
		}
	}
	if report := env.importReport("shop", other); strings.Contains(report, "skipped") {
		t.Errorf("unchanged settings were reported: %s", report)
	}
}

func TestOlderExportDoesNotUnlockCollection(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /notes {"name":"a"}`, `PUT /notes/_settings {"rules":{"read":"true"}}`)
	older := regexp.MustCompile(`"exported":\d+`).ReplaceAllString(w.snapshot("shop"), `"exported":1000`)
	w.run("shop", `PUT /notes/_settings {"rules":{"read":"shared = true"}}`)
	newer := w.snapshot("shop")
	w.run("shop", "POST ~/import?part=entities&replace=true "+newer)
	for _, step := range []struct{ file, want string }{{older, `"read":"false"`}, {newer, "shared = true"}} {
		w.restore("shop", step.file, "")
		if got := w.send("shop", "GET /notes/_settings").Body; !strings.Contains(got, step.want) {
			t.Errorf("settings lack %s: %s", step.want, got)
		}
	}
}

func TestOlderExportIsCheckedInLockedCollection(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /notes [{"name":"valid","k":1},{"name":"invalid"}]`)
	older := regexp.MustCompile(`"exported":\d+`).ReplaceAllString(w.snapshot("shop"), `"exported":1000`)
	w.run("shop", "DELETE /notes/valid", "DELETE /notes/invalid", `PUT /notes/_settings {"schema":{"required":["k"]}}`)
	w.run("shop", "POST ~/import?part=entities&replace=true "+w.snapshot("shop"))
	w.wantText("shop", "POST ~/import?part=entities "+older, 200, `"failed":1`)
	w.wantText("shop", "GET /notes/invalid", 404, "")
	w.run("shop", "GET /notes/valid")
}

// TestImportDoesNotAddProtectedDataToUnprotectedCollection covers a dropped collection that a
// client's write has created again.
func TestImportDoesNotAddProtectedDataToUnprotectedCollection(t *testing.T) {
	w := newRestoreEnv(t)
	const protect = `PUT /notes/_settings {"rules":{"read":"false"}}`
	w.run("shop", `POST /notes {"name":"secret"}`, protect)
	file := w.Export("shop", w.Admin, "&collection=notes")
	w.NewApp("copy")
	w.run("copy", `POST /notes {"name":"later"}`)
	for _, lines := range []string{file, resttest.WithoutHeaderAndTrailer(file)} {
		if a := w.send("copy", "POST ~/import?part=entities "+lines); a.Status != 412 || !strings.Contains(a.Body, "rules.read") {
			t.Errorf("got %d %s, want 412 with the name of the rule", a.Status, a.Body)
		}
	}
	if a := w.send("copy", "GET /notes/secret"); a.Status != 404 {
		t.Errorf("entity was imported without its rules: %s", a.Body)
	}
	w.run("copy", protect, "POST ~/import?part=entities "+file, "GET /notes/secret")
}

func TestImportDoesNotWidenPublicRoles(t *testing.T) {
	const (
		owner  = `PUT ~/access {"access":"owner"}`
		revoke = `DELETE /roles/default/permissions?permission=get,put,post,delete:/**`
		note   = `POST /notes {"name":"new"}`
	)
	env := newRestoreEnv(t)
	env.run("shop", `POST /notes {"name":"old"}`)
	other := env.Export("shop", env.Admin, "")
	for app, tc := range map[string]struct {
		file  string // empty for the application's own export
		later []string
		want  string // text in the response
	}{
		"other-export":     {other, []string{owner, note}, "role default"},
		"foreign-data":     {resttest.WithoutHeaderAndTrailer(other), []string{revoke, note}, "role default"},
		"deleted-role":     {"", []string{`DELETE /roles/guest`}, "role guest"},
		"emptied-app":      {"", []string{owner, `DELETE /notes/mine`}, "settings of the application"},
		"emptied-app-role": {"", []string{revoke, `DELETE /notes/mine`}, `"failed":0`},
		"different-grants": {other, []string{`DELETE /roles/guest/permissions?permission=post:/users`, `POST /roles/guest/permissions {"permission":"get:/news"}`}, `"failed":1`},
	} {
		t.Run(app, func(t *testing.T) {
			w := restoreEnv{&resttest.TransferEnv{Server: env.Server, T: t, SuperToken: env.SuperToken}}
			w.NewApp(app)
			w.run(app, `POST /notes {"name":"mine"}`)
			if tc.file == "" {
				tc.file = w.Export(app, w.Admin, "")
			}
			w.run(app, tc.later...)
			access := func() (all []any) {
				for _, path := range []string{"~/access", "/roles/guest/permissions", "/roles/default/permissions"} {
					all = append(all, w.send(app, "GET "+path).Fields["data"])
				}
				return all
			}
			want := access()
			if report := w.importReport(app, tc.file); !strings.Contains(report, tc.want) {
				t.Errorf("response lacks %q: %s", tc.want, report)
			}
			if d := cmp.Diff(want, access()); d != "" {
				t.Errorf("access changed (-before +after):\n%s", d)
			}
		})
	}
}

func TestDataImportChecksEachEntity(t *testing.T) {
	const list, lost = "10000000-0000-4000-8000-000000000001", "10000000-0000-4000-8000-000000000002"
	const parent = "10000000-0000-4000-8000-000000000003"
	w := newRestoreEnv(t)
	w.run("shop", `POST /items [{"name":"valid","k":1,"list":"`+list+`","shop":"a"},{"name":"child","k":2,"parent":"`+parent+`"}]`,
		`PUT /items/`+parent+` {"name":"parent","k":3}`, `FILE /items/valid content`,
		`POST /items [{"name":"schema"},{"name":"duplicate","k":0},{"name":"array","k":[4]},{"name":"dangling","k":5,"list":"`+lost+`"},`+
			`{"name":"mismatch","k":6,"list":"`+list+`","shop":"b"}]`)
	file := w.Export("shop", w.Admin, "&collection=items")
	w.NewApp("copy")
	w.run("copy", `PUT /lists/`+list+` {"shop":"a"}`, `POST /items {"name":"own","k":0}`, `PUT /items/_settings {"schema":{"required":["k"]},"unique":[["k"]],`+
		`"references":{"list":{"collection":"lists","match":["shop"]},"parent":{"collection":"items"}}}`)
	for _, imported := range []int{3, 0} {
		if sum := w.Load("copy", w.Admin, file, ""); sum.Imported != imported || sum.Existing != 3-imported || sum.Failed != 5 {
			t.Errorf("got %s, want %d imported entities and 5 failed lines", sum, imported)
		}
	}
	w.run("copy", "GET /items/child", "GET /items/parent")
	if got := w.send("copy", "GET /items/valid").Body; !strings.Contains(got, `"content-length":7`) {
		t.Errorf("entity lacks its file: %s", got)
	}

	job := waitForJob(w.TransferEnv, uploadImport(w.TransferEnv, "/management/orgs/acme/apps/copy", "items", "csv", "k,parent\n7,"+lost+"\n8,"+parent+"\n"))
	if got := w.send("copy", "GET /items?ql=k%3E6").Entities(); job.State != "FINISHED" || len(got) != 1 || got[0]["parent"] != parent {
		t.Errorf("the job (%s) imported %v, want only the row whose target exists", job.State, got)
	}
}

func TestUnusedCollectionIsRestoredInApplicationInUse(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /books {"name":"dune"}`, `POST /notes {"name":"a"}`, `POST /pads {"a":1}`, `PUT /pads/_settings {"rules":{"read":"true"}}`,
		`PUT /books/_settings {"schema":{"required":["author"]},"rules":{"read":"a = 1","create":"true","update":"false","delete":"false"}}`)
	file := w.snapshot("shop")
	w.NewApp("copy")
	w.run("copy", `PUT ~/access {"access":"owner"}`, `POST /others {"a":1}`)
	if report := w.importReport("copy", file); !strings.Contains(report, "collection notes lacks rules in the file") {
		t.Errorf("response does not name the collection that keeps its default rules: %s", report)
	}
	w.run("copy", "GET /books/dune", "GET /notes/a")
	for path, want := range map[string]string{
		"/books/_settings": `"read":"a = 1"`, "/notes/_settings": `"read":"owner = ${user}"`, "/pads/_settings": `"delete":"owner = ${user}"`,
	} {
		if got := w.send("copy", "GET "+path).Body; !strings.Contains(got, want) {
			t.Errorf("GET %s lacks %s: %s", path, want, got)
		}
	}
}

func TestImportTreatsNullRulesAsOmitted(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /pads {"a":1}`, `PUT /pads/_settings {"rules":{"read":"true"}}`)
	file := w.Export("shop", w.Admin, "&collection=pads")
	foreign := resttest.WithoutHeaderAndTrailer(file)
	for app, tc := range map[string]struct{ file, rules, want string }{
		"exported": {file, `{"read":"true","create":null,"update":null,"delete":null}`, "owner = ${user}"},
		"empty":    {foreign, `{}`, "owner = ${user}"},
		"nulls":    {foreign, `{"read":null}`, "owner = ${user}"},
		"partial":  {foreign, `{"read":"true","delete":null}`, "false"},
	} {
		w.NewApp(app)
		w.run(app, `PUT ~/access {"access":"owner"}`, `POST /others {"a":1}`)
		w.restore(app, strings.Replace(tc.file, `{"read":"true"}`, tc.rules, 1), "")
		w.wantText(app, "GET /pads/_settings", 200, `"delete":"`+tc.want)
	}
}

func TestDataImportKeepsMatchedProperties(t *testing.T) {
	const list = "00000000-0000-4000-8000-000000000001"
	const load = `POST ~/import?part=entities&replace=true {"kind":"entity","collection":"lists","uuid":"` + list + `","data":`
	w := newRestoreEnv(t)
	w.run("shop", `PUT /lists/`+list+` {"shop":"a"}`, `PUT /items/_settings {"references":{"list":{"collection":"lists","match":["shop"]}}}`,
		`POST /items {"list":"`+list+`","shop":"a"}`)
	w.wantText("shop", load+`{"shop":"b"}}`, 200, "entity_referenced")
	w.wantText("shop", load+`{"shop":"a","n":1}}`, 200, `"imported":1`)
}

func TestForeignDataNeverReplacesSettings(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /items [{"k":1},{"k":1}]`)
	got := w.send("shop", `POST ~/import?part=entities&replace=true {"kind":"collection","name":"items","settings":{"model":{"unique":[["k"]]}}}`).Body
	if !strings.Contains(got, "skipped: unique") {
		t.Errorf("response does not name the skipped key: %s", got)
	}
	w.run("shop", `POST /items {"k":1}`)
}

func TestImportRestoresAccessOnlyWithConfirmation(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /users [{"username":"ann"},{"username":"bob"}]`, `POST /groups {"path":"staff"}`, `POST /groups/staff/users/ann`,
		`POST /roles {"name":"editor"}`, `POST /roles/editor/permissions {"permission":"get:/secrets"}`, `POST /users/ann/roles/editor`,
		`POST /notes [{"name":"lost"},{"name":"kept"}]`)
	file := w.Export("shop", w.Admin, "")
	w.run("shop", "DELETE /groups/staff/users/ann", "DELETE /roles/editor", "DELETE /users/bob", "DELETE /notes/lost")
	report := w.importReport("shop", file)
	for _, want := range []string{"confirmation_required", "editor", "get:/secrets", "bob", "in groups/", "in roles/", "allowWidening=true"} {
		if !strings.Contains(report, want) {
			t.Errorf("response lacks %q: %s", want, report)
		}
	}
	w.run("shop", "GET /notes/lost")
	w.wantText("shop", "GET /roles/editor", 404, "")
	w.wantText("shop", "GET /users/bob", 404, "")
	w.wantText("shop", "GET /groups/staff/users", 200, `"entities":[]`)

	w.restore("shop", file, "&allowWidening=true")
	w.run("shop", "GET /users/bob")
	w.wantText("shop", "GET /groups/staff/users", 200, `"ann"`)
	w.wantText("shop", "GET /users/ann/roles", 200, `"editor"`)
	w.restore("shop", file, "")
}
