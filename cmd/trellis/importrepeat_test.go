package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestImportUndoesLaterChangesOnlyWithFlags(t *testing.T) {
	s := apitest.Start(t)
	t.Setenv("TRELLIS_TOKEN", s.Admin)
	t.Setenv("TRELLIS_URL", s.URL)
	w := &apitest.World{T: t, Server: s}
	send := func(method, path, body string) {
		t.Helper()
		w.OK(apitest.Call{Method: method, Path: path, Token: s.Admin, Body: body})
	}
	run := func(want, command, app string, args ...string) {
		t.Helper()
		out, err := runAsSuperuser(t, "", append([]string{command, "--org", "acme", "--app", app}, args...)...)
		if !strings.Contains(out, want) {
			t.Errorf("%s %q: got %v, want %q in:\n%s", command, args, err, want, out)
		}
	}
	send("POST", "/management/orgs/acme/apps", `{"name":"copy"}`)
	send("POST", "/acme/sandbox/users", `[{"username":"ann","city":"Oslo"},{"username":"bob"}]`)
	send("POST", "/acme/sandbox/groups", `{"path":"staff"}`)
	send("POST", "/acme/sandbox/groups/staff/users/ann", "{}")
	dir := t.TempDir()
	export, table := filepath.Join(dir, "app.ndjson"), filepath.Join(dir, "users.csv")
	run("exported", "export", "sandbox", "-o", export)
	run("", "export", "sandbox", "--collection", "users", "-o", table)

	run("; 0 lines failed", "import", "copy", export)
	send("DELETE", "/acme/copy/groups/staff/users/ann", "")
	run("; 1 lines failed", "import", "copy", export)
	run("restored the removed membership", "import", "copy", "--yes", export)

	foreign := t.TempDir()
	writeFiles(t, foreign, map[string]string{"entities.0.json": `{"uuid":"0a1b2c33-ad85-11e4-8a6f-0242ac110002","type":"user","username":"cy"}`})
	send("POST", "/management/orgs/acme/apps", `{"name":"migrated"}`)
	run("; 0 lines failed", "import", "migrated", "--from", "usergrid", foreign)
	send("DELETE", "/acme/migrated/users/cy", "")
	run("would restore the deleted user", "import", "migrated", "--from", "usergrid", foreign)

	send("PUT", "/acme/sandbox/users/ann", `{"city":"Rome"}`)
	send("DELETE", "/acme/sandbox/users/bob", "")
	update := []string{"--collection", "users", "--key", "uuid", table}
	run("0 created, 0 updated, 2 failed", "import", "sandbox", update...)
	run("1 created, 1 updated, 0 failed", "import", "sandbox", append(update, "--allow-recreate", "--allow-stale")...)
}
