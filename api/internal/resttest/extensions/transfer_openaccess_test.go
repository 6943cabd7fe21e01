package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// copyExport imports an export of acme into an application, and returns the first response.
func copyExport(w *apitest.World, source, target, query string) string {
	w.T.Helper()
	export := w.OK(apitest.Call{Path: "/acme/" + source, Token: w.Super}).Text
	send := func(part string) string {
		path := acmeApps + "/" + target + "/import?part=" + part + query
		return w.OK(apitest.Call{Method: "POST", Path: path, Token: w.Super, Type: "application/x-ndjson", Body: export}).Text
	}
	first := send("entities")
	send("edges")
	return first
}

func createDefaultApp(w *apitest.World, name string) {
	w.OK(apitest.Call{Method: "POST", Path: acmeApps, Token: w.Super, Body: apitest.Object{"name": name}})
}

func signUpAt(app string) apitest.Call {
	return apitest.Call{Method: "POST", Path: "/acme/" + app + "/users", Body: apitest.Object{"username": "lee", "password": apitest.Password}}
}

func TestImportOpensApplicationOnlyWithConsent(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	w := restartWith(startLaptop(t, dir), dir, map[string]any{})
	copySandbox := func(name, query string) apitest.Call {
		createDefaultApp(w, name)
		if text := copyExport(w, "sandbox/export?format=ndjson", name, query); !strings.Contains(text, "changed from owner to open") {
			t.Errorf("the import does not report the change: %s", text)
		}
		return signUpAt(name)
	}
	w.Rejected(openByDefault, copySandbox("unchosen", "&allowWidening=true"))
	w.OK(apitest.Call{Method: "PUT", Path: acmeApps + "/sandbox/access", Token: w.Super, Body: apitest.Object{"access": "open"}})
	w.Rejected(openByDefault, copySandbox("unconfirmed", ""))
	w.Rejected(openByDefault, copySandbox("replaced", "&replace=true"))
	w.OK(copySandbox("chosen", "&allowWidening=true"))
}

func TestImportedCollectionWithoutRulesIsClosedInOwnerApplication(t *testing.T) {
	t.Parallel()
	w := startLaptop(t, t.TempDir())
	for name, test := range map[string]struct {
		query  string
		isOpen bool
	}{"plain": {"", false}, "replaced": {"&replace=true", false}, "confirmed": {"&allowWidening=true", true}} {
		createDefaultApp(w, name)
		imported := copyExport(w, "sandbox/export?format=ndjson&collection=items", name, test.query)
		w.OK(signUpAt(name))
		items := w.OK(apitest.Call{Path: "/acme/" + name + "/items", Token: w.UserToken("acme/"+name, "lee", apitest.Password)})
		if strings.Contains(items.Text, "milk") != test.isOpen || strings.Contains(imported, "lacks rules") == test.isOpen {
			t.Errorf("%s: a new user reads %s after %s", name, items.Text, imported)
		}
		w.OK(apitest.Call{Path: "/acme/" + name + "/items/milk", Token: w.Super})
	}
}

func TestImportedGroupRuleDoesNotEndOpenByDefault(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	w := restartWith(startLaptop(t, dir), dir, map[string]any{})
	createDefaultApp(w, "source")
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/source/docs/_settings", Token: w.Super, Body: `{"rules":{"read":"team = ${groups}"}}`})
	export := w.OK(apitest.Call{Path: "/acme/source/export?format=ndjson&collection=docs", Token: w.Super}).Text
	path := acmeApps + "/sandbox/import?part=entities&replace=true"
	w.Rejected("412 precondition_failed", apitest.Call{Method: "POST", Path: path, Token: w.Super, Type: "application/x-ndjson", Body: export})
	w.Rejected(openByDefault, signUpAt("sandbox"))
}

func TestImportKeepsUsergridsDefaultRoleOutOfOwnerApplication(t *testing.T) {
	t.Parallel()
	w := startLaptop(t, t.TempDir())
	const role = `{"kind":"entity","collection":"roles","uuid":"0a1b2c31-ad85-11e4-8a6f-0242ac110002","data":{"name":"default"},` +
		`"permissions":["get,put,post,delete:/**"]}` + "\n"
	for access, want := range map[string]string{"owner": "[]", "open": "[users]"} {
		w.OK(apitest.Call{Method: "POST", Path: acmeApps, Token: w.Super, Body: apitest.Object{"name": access, "access": access}})
		imported := w.OK(apitest.Call{Method: "POST", Path: acmeApps + "/" + access + "/import?part=entities", Token: w.Super, Type: "application/x-ndjson", Body: role})
		open := w.OK(apitest.Call{Path: acmeApps + "/" + access + "/access", Token: w.Super}).Get("data", "open")
		if fmt.Sprint(open) != want || strings.Contains(imported.Text, "role default was skipped") != (access == "owner") {
			t.Errorf("%s: unrestricted callers are %v after %s", access, open, imported.Text)
		}
	}
}
