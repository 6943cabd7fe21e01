package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

const (
	importedAna  = "10000000-0000-4000-8000-00000000000a"
	importedBo   = "10000000-0000-4000-8000-00000000000b"
	importedCrew = "10000000-0000-4000-8000-00000000000c"
)

func TestImportedRowsPassThroughTheWriteSequence(t *testing.T) {
	s := resttest.NewShop(t, `
export const check = before('invoices', ({ entity, admin }) => {
  if (entity.name === 'rejected') throw new Rejection('no', 'no')
  if (entity.name === 'throws') throw new Error('broken')
  return { ...entity, label: entity.status + admin, code: 'INV-' + entity.no }
})
export const send = after('invoices', () => {})`)
	s.Admin = s.AdminToken
	w := restoreEnv{&resttest.TransferEnv{Server: s.Server, T: t}}
	w.run("shop", `PUT /users/`+importedAna+` {"username":"inside"}`, `PUT /users/`+importedBo+` {"username":"outside"}`,
		`PUT /groups/`+importedCrew+` {"path":"crew"}`, `POST /groups/crew/users/inside`,
		`PUT /invoices/_settings {"defaults":{"status":"open","team":"`+importedCrew+`"},"schema":{"required":["status","label"]},"sequences":{"no":{}},`+
			`"references":{"team":{"collection":"groups"},"clerk":{"collection":"users","memberOf":"team"}}}`)
	load := func(rows string) string {
		job := uploadImport(w.TransferEnv, resttest.ShopManagement, "invoices", "csv", "name,clerk\n"+rows)
		waitForJob(w.TransferEnv, job)
		return "GET ~" + strings.TrimPrefix(job, resttest.ShopManagement)
	}
	job := load("a," + importedAna + "\noutsider," + importedBo + "\ndangling," + importedCrew + "\nrejected,\nb,\n")
	w.wantText("shop", job, 200, `"failedLineCount":3`)
	w.wantText("shop", job, 200, "the trigger send did not run")
	w.wantText("shop", load("throws,\n"), 200, `"failedLineCount":1`)

	const line = `POST ~/import?part=entities&replace=true {"kind":"entity","collection":"invoices","uuid":"10000000-0000-4000-8000-000000000001","created":1,"data":`
	w.wantText("shop", line+`{"name":"c"}}`, 200, `"imported":1`)
	w.wantText("shop", line+`{"name":"c"}}`, 200, `"existing":1`)
	w.wantText("shop", line+`{"name":"c","clerk":"`+importedBo+`"}}`, 200, "invalid_reference")
	for i, name := range []string{"a", "b", "c"} {
		w.wantText("shop", "GET /invoices/"+name, 200, fmt.Sprintf(`"label":"opentrue","code":"INV-%d","no":%[1]d`, i+1))
	}
}

func TestImportAndPutAgreeOnSelfReferences(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `PUT /items/_settings {"references":{"parent":{"collection":"items","match":["g"]}}}`)
	load := func(id, properties, want string) {
		t.Helper()
		const line = `POST ~/import?part=entities&replace=true {"kind":"entity","collection":"items","uuid":%q,"created":1,"data":{"parent":%[1]q%s}}`
		w.wantText("shop", fmt.Sprintf(line, id, properties), 200, want)
	}
	const created, replaced, updated = importedAna, importedBo, importedCrew
	w.run("shop", `PUT /items/`+replaced+` {"n":1}`, `PUT /items/`+updated+` {"n":1}`)

	load(created, "", "invalid_reference")
	load(replaced, "", "invalid_reference")
	w.wantText("shop", fmt.Sprintf(`PUT /items/%s {"parent":%[1]q}`, updated), 400, "property g must have a value")

	load(created, `,"g":1`, `"imported":1`)
	load(replaced, `,"g":1`, `"imported":1`)
	w.wantText("shop", fmt.Sprintf(`PUT /items/%s {"parent":%[1]q,"g":1}`, updated), 200, `"g":1`)
	w.wantText("shop", `PUT /items/`+updated+` {"g":2}`, 200, `"g":2`)
	w.wantText("shop", `PUT /items/`+updated+` {"g":null}`, 400, "invalid_reference")
	w.run("shop", `POST /items {"parent":"`+updated+`","g":2}`)
	w.wantText("shop", `PUT /items/`+updated+` {"g":3}`, 409, "entity_referenced")
	w.wantText("shop", "GET /items/_settings", 200, `"state":"ready"`)
}

func TestImportNamesTheAccessThatItReturns(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("shop", `PUT ~/config?allowDestructive=true {"version":1,"access":"owner","teams":{"roles":["admin","editor"]}}`,
		`PUT /users/`+importedAna+` {"username":"ana"}`, `PUT /users/`+importedBo+` {"username":"bo"}`)
	team := envFor(w.TransferEnv, "shop", "POST", "/_teams", `{"name":"crew"}`)
	members := "/_teams/" + team + "/members"
	w.run("shop", "PUT "+members+"/"+importedAna+` {"role":"admin"}`, "PUT "+members+"/"+importedBo+` {"role":"editor"}`)
	file := w.snapshot("shop")
	w.run("shop", "PUT "+members+"/"+importedBo+` {"role":"admin"}`, "DELETE /users/ana")

	report := w.importReport("shop", file)
	for _, want := range []string{"deleted user " + importedAna, "membership of users/" + importedAna, "role admin of user " + importedAna} {
		if !strings.Contains(report, want) || strings.Contains(report, importedBo) {
			t.Errorf("want only notes about Ana, including %q: %s", want, report)
		}
	}
	w.restore("shop", file, "&allowWidening=true")
	if got := w.send("shop", "GET "+members).Body; strings.Contains(got, "editor") || !strings.Contains(got, importedAna) {
		t.Errorf("got %s, want Ana, and the later role of Bo", got)
	}
}
