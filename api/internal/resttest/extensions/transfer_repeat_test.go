package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// fillAccess creates users with a group and a role.
func (w restoreEnv) fillAccess(app string) {
	w.Helper()
	w.run(app, `POST /users [{"username":"ann"},{"username":"bob"}]`, `POST /groups {"path":"staff"}`, `POST /groups/staff/users/ann`,
		`POST /roles {"name":"editor"}`, `POST /roles/editor/permissions {"permission":"get:/secrets"}`, `POST /users/ann/roles/editor`)
}

func TestSecondImportRestoresAccessOnlyWithConfirmation(t *testing.T) {
	w := newRestoreEnv(t)
	w.fillAccess("shop")
	first := w.snapshot("shop")
	w.run("shop", `POST /users {"username":"cy"}`, "POST /groups/staff/users/cy")
	second := w.snapshot("shop")
	withoutHeader := func(file string) string { return file[strings.Index(file, "\n")+1:] }
	for app, files := range map[string][2]string{
		"same":    {first, first},
		"newer":   {first, second},
		"foreign": {withoutHeader(first), withoutHeader(second)},
	} {
		w.NewApp(app)
		w.restore(app, files[0], "")
		w.run(app, "DELETE /groups/staff/users/ann", "DELETE /roles/editor", "DELETE /users/bob")
		// The failed lines are the user, the role and the two memberships.
		for range 2 {
			if sum := w.Load(app, w.Admin, files[1], ""); sum.Failed != 4 || strings.Count(sum.String(), "confirmation_required") != 4 {
				t.Errorf("%s: got %s, want 4 lines that need a confirmation", app, sum)
			}
		}
		w.wantText(app, "GET /roles/editor", 404, "")
		w.wantText(app, "GET /users/bob", 404, "")
		w.wantText(app, "GET /users/ann/groups", 200, `"entities":[]`)
		if app != "same" {
			w.wantText(app, "GET /groups/staff/users", 200, `"cy"`)
		}

		w.restore(app, files[1], "&allowWidening=true")
		w.run(app, "GET /users/bob")
		w.wantText(app, "GET /groups/staff/users", 200, `"ann"`)
		w.wantText(app, "GET /users/ann/roles", 200, `"editor"`)
	}
}

func TestSecondImportDoesNotRestoreTeamRole(t *testing.T) {
	w := newRestoreEnv(t)
	const user, team = "10000000-0000-4000-8000-000000000001", "10000000-0000-4000-8000-000000000002"
	const file = `{"kind":"application","access":"owner","teams":{}}
{"kind":"entity","collection":"users","uuid":"` + user + `","data":{"username":"ann"}}
{"kind":"entity","collection":"groups","uuid":"` + team + `","data":{"path":"crew"}}
{"kind":"membership","verb":"groups","source":["users","ann"],"target":["groups","crew"]}
{"kind":"team","uuid":"` + team + `"}
ROLE
{"kind":"end","entities":0}`
	w.restore("shop", strings.Replace(file, "ROLE", "{}", 1), "")
	promoting := strings.Replace(file, "ROLE", `{"kind":"team","uuid":"`+team+`","user":"`+user+`","role":"admin"}`, 1)
	if sum := w.Load("shop", w.Admin, promoting, ""); sum.Failed != 1 || sum.Errors[0].Line != 6 || sum.Errors[0].Error != "confirmation_required" {
		t.Errorf("got %s, want a confirmation for only the team role", sum)
	}
}

func TestSecondImportIntoEmptiedCopyKeepsItsAccess(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /users {"username":"ann"}`)
	file := w.snapshot("shop")
	w.NewApp("copy")
	w.restore("copy", file, "")
	w.run("copy", "DELETE /users/ann", `DELETE /roles/default/permissions?permission=get,put,post,delete:/**`)
	wantParts(t, w.importReport("copy", file), "confirmation_required")
	w.wantText("copy", "GET /users/ann", 404, "")
	w.wantText("copy", "GET /roles/default/permissions", 200, `"data":[]`)
}

func TestUnfinishedImportsNeedNoConfirmation(t *testing.T) {
	w := newRestoreEnv(t)
	w.fillAccess("shop")
	file := w.snapshot("shop")
	lines := strings.SplitAfter(file, "\n")
	w.NewApp("copy")
	for n := 1; n < len(lines); n++ {
		if sum := w.Load("copy", w.Admin, strings.Join(lines[:n], ""), ""); sum.Failed > 0 {
			t.Fatalf("import of %d lines: %s", n, sum)
		}
	}
	w.wantText("copy", "GET /users/ann/roles", 200, `"editor"`)

	// The memberships of the first file fail, because their groups and roles are missing.
	w.NewApp("parts")
	w.Load("parts", w.Admin, w.Export("shop", w.Admin, "&collection=users&connections=true"), "")
	w.restore("parts", w.Export("shop", w.Admin, "&collection=groups&connections=true"), "")
	w.wantText("parts", "GET /groups/staff/users", 200, `"ann"`)
}

func TestImportKeepsUnassignedRole(t *testing.T) {
	w := newRestoreEnv(t)
	w.fillAccess("shop")
	w.NewApp("copy")
	w.run("copy", `POST /roles {"name":"editor"}`, `POST /roles/editor/permissions {"permission":"get:/drafts"}`)
	file := w.snapshot("shop")
	wantParts(t, w.importReport("copy", file), "another role is already named")
	w.wantText("copy", "GET /roles/editor/permissions", 200, "/drafts")
	w.restore("copy", file, "&replace=true")
	w.wantText("copy", "GET /roles/editor/permissions", 200, "/secrets")
}

func TestRestoreLocksLaterCollectionThatOnlyPermissionsProtect(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `POST /users {"username":"ann","password":"s3same-open"}`)
	file := w.snapshot("shop")
	w.run("shop", `DELETE /roles/default/permissions?permission=get,put,post,delete:/**`, `POST /salaries {"amount":"s3cret"}`)
	w.restore("shop", file, "&replace=true")
	token, _ := w.Must("POST", "/acme/shop/token", "", `{"grant_type":"password","username":"ann","password":"s3same-open"}`).Fields["access_token"].(string)
	if a, err := w.Do("GET", "/acme/shop/salaries", token, ""); err != nil || strings.Contains(a.Body, "s3cret") {
		t.Errorf("a user reads the later collection: %v %s", err, a.Body)
	}
	w.wantText("shop", "GET /salaries", 200, "s3cret")
}

func TestImportWithoutCredentialsDisablesUserWithSecondFactor(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.Enroll(w, resttest.MyFactor, w.Acme.User, "pw4lee")
	file := w.OK(apitest.Call{Path: "/acme/shop/export?format=ndjson", Token: w.Acme.Owner}).Text
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Token: w.Acme.Owner, Body: apitest.Object{"name": "copy"}})
	for app, wantDisabled := range map[string]bool{"copy": true, "shop": false} {
		path := "/management/orgs/acme/apps/" + app + "/import?part=entities&replace=true"
		report := w.OK(apitest.Call{Method: "POST", Path: path, Token: w.Acme.Owner, Type: "application/x-ndjson", Body: file}).Text
		user := w.OK(apitest.Call{Path: "/acme/" + app + "/users/lee", Token: w.Acme.Owner}).Text
		if strings.Contains(user, `"disabled":true`) != wantDisabled || strings.Contains(report, "second factor") != wantDisabled {
			t.Errorf("%s: got %s after %s", app, user, report)
		}
	}
}

func TestImportReportsSkippedCounters(t *testing.T) {
	w := newRestoreEnv(t)
	const line = `{"kind":"counter","name":"visits","named":true,"day":1728000000000,"minutes":[[0,5]]}`
	if report := w.importReport("shop", line); !strings.Contains(report, `"counted":1`) || strings.Contains(report, "skipped") {
		t.Errorf("first import: %s", report)
	}
	wantParts(t, w.importReport("shop", line), "counter records were skipped")
}
