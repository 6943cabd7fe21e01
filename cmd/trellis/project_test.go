package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

func TestEnvironmentsReplaceFlags(t *testing.T) {
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.URL.Path, http.StatusTeapot) }))
	defer echo.Close()
	enterProject(t, "")
	t.Setenv("TRELLIS_TOKEN", "token")
	t.Setenv("TRELLIS_URL", echo.URL+"/variable")
	expectCommand(t, "", "pull", `!"app", "org" not set`)
	expectCommand(t, "", "pull --env live", "!trellis init")
	saveFile(t, client.ProjectFileName, fmt.Sprintf("environments: {live: {url: %q, org: o, app: a}}", echo.URL))
	os.Mkdir("server", 0o700)
	t.Chdir("server")
	saveFile(t, client.ProjectFileName, "functions: false\ndata-dir: /data")
	for line, want := range map[string]string{
		"pull":                    `"/variable/management/orgs/acme/apps/demo/config`,
		"pull --env live":         `"/management/orgs/o/apps/a/config`,
		"pull --env live --app b": `"/management/orgs/o/apps/b/config`,
		"pull --env lvie":         "are: live, local",
		"keys list":               "/orgs/acme/apps/demo/keys",
		"keys list --org o":       "/orgs/o/keys",
		"hosts list --env live":   `"/system/hosts`,
	} {
		expectCommand(t, "", line, "!"+want)
	}
	t.Setenv("TRELLIS_ENV", "live")
	expectCommand(t, "", "pull --url "+echo.URL+"/flag", "!/flag/management/orgs/o/apps/a/")
	expectCommand(t, "", "pull --env local", "!/orgs/acme/apps/demo/")
}

func TestUnrelatedFileIsNotAProject(t *testing.T) {
	enterProject(t, "")
	for text, want := range map[string]bool{"domain: a.example": false, "functions: false": false, "functions: src": true, "version: 1\nbase-url: a": true} {
		saveFile(t, client.ProjectFileName, text)
		if p, err := client.FindProject(); err != nil || (p != nil) != want {
			t.Errorf("%q: got %v, %v", text, p, err)
		}
	}
	saveFile(t, client.ProjectFileName, "- hosts: all")
	t.Setenv("TRELLIS_URL", "https://a.invalid")
	expectCommand(t, "", "cluster status", "!missing credentials")
	expectCommand(t, "", "pull --org a --app b", "!missing credentials")
	expectCommand(t, "", "deploy --org a --app b", "!must be a mapping")
}

func TestSharedProjectReceivesNoCredentials(t *testing.T) {
	enterProject(t, "environments: {local: {url: 'http://127.0.0.1:1'}}")
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", "secret")
	os.Chmod(".", 0o777)
	expectCommand(t, "", "cluster status", "!if you trust this server")
}

func TestDevRejectsExposingSettings(t *testing.T) {
	enterProject(t, "version: 1")
	t.Setenv("TRELLIS_CONFIG", "server.yaml")
	for _, text := range []string{"base-url: https://a.example", "domain: [a.example]", "trusted-proxies: [127.0.0.1]", "metrics-addr: ':9090'"} {
		saveFile(t, "server.yaml", text)
		expectCommand(t, "", "dev --port 0", "!must not be set")
	}
}

func TestInitNeverOverwrites(t *testing.T) {
	enterProject(t, "")
	saveFile(t, ".gitignore", "node_modules/\nmine")
	os.Mkdir("public", 0o700)
	expectCommand(t, "", "init", "!public already exists")
	if files, _ := os.ReadDir("."); len(files) != 2 {
		t.Errorf("a failed command created files: %v", files)
	}
	os.Remove("public")
	saveFile(t, "AGENTS.md", "mine")
	expectCommand(t, "", "init", "Created")
	if got, _ := os.ReadFile("AGENTS.md"); string(got) != "mine" {
		t.Errorf("got AGENTS.md %q", got)
	}
	if got, _ := os.ReadFile(".gitignore"); !strings.HasPrefix(string(got), "node_modules/\nmine\n.trellis/\n.env.local\ntrellis") {
		t.Errorf("got .gitignore %q", got)
	}
	expectCommand(t, "", "init", "!trellis.yaml already exists")
	expectCommand(t, "", "init backend", "Created")
	if got, _ := os.ReadFile("backend/AGENTS.md"); !strings.Contains(string(got), "/llms.txt") {
		t.Errorf("got AGENTS.md %q in a new directory", got)
	}
}

// TestLoopbackServerTrustsOnlyApprovedOrganizations verifies that a client that can register, as it
// can through an undetected proxy, can neither run functions nor set email templates.
func TestLoopbackServerTrustsOnlyApprovedOrganizations(t *testing.T) {
	var w *apitest.World
	start := func(dir, file string) {
		t.Helper()
		if w != nil {
			if err := w.Server.Close(); err != nil {
				t.Fatal(err)
			}
		}
		s, err := startConfigured(t, dir, "partitions: 1\n"+file)
		if err != nil {
			t.Fatal(err)
		}
		w = &apitest.World{T: t, Server: s}
	}
	registration := func(org, token string) apitest.Call {
		owner := fmt.Sprintf("%x@example.org", org)
		return apitest.Call{Method: "POST", Path: "/management/orgs", Token: token, Body: apitest.Object{
			"organization": org, "username": owner, "email": owner, "password": apitest.Password,
		}}
	}
	signIn := func(body apitest.Object) string {
		return w.OK(apitest.Call{Method: "POST", Path: "/management/token", Body: body}).Str("access_token")
	}
	owner := func(org string) string {
		return signIn(apitest.Object{"grant_type": "password", "username": fmt.Sprintf("%x@example.org", org), "password": apitest.Password})
	}
	want := func(org string, status int) {
		t.Helper()
		app, token := "/management/orgs/"+org+"/apps/sandbox", owner(org)
		for setting, call := range map[string]apitest.Call{
			"--functions-orgs": {Method: "PUT", Path: app + "/functions", Token: token, Body: apitest.Object{
				"code": "import { query } from 'trellis'\nexport const one = query(() => 1)",
			}},
			"mail-template-orgs": {Method: "PUT", Path: app + "/branding", Token: token, Body: apitest.Object{
				"templates": apitest.Object{"user-password-reset": apitest.Object{"subject": "Hello", "text": "${reset_url}"}},
			}},
		} {
			if a := w.Request(call); a.Status != status || status == 403 && !strings.Contains(a.Text, setting) {
				t.Errorf("PUT %s: got %d %s, want %d", call.Path, a.Status, a.Text, status)
			}
		}
	}

	dir := t.TempDir()
	start(dir, "")
	code, _ := w.SetupCode(t.Context())
	setup := signIn(apitest.Object{"grant_type": "authorization_code", "client_id": "portal", "code": code, "code_verifier": code})
	w.OK(registration("my-org", setup))
	w.OK(registration("acme", ""))
	w.OK(registration("tenant", setup))
	want("my-org", 200)
	want("acme", 403)
	want("tenant", 403)

	start(dir, "functions-orgs: [acme, kiosk]")
	want("my-org", 200)
	want("acme", 200)
	w.Request(apitest.Call{Method: "PUT", Path: "/management/orgs/tenant", Token: owner("tenant"), Body: apitest.Object{"name": "kiosk", "organization": "kiosk"}})
	w.Request(apitest.Call{Method: "PUT", Path: "/tenant/sandbox", Token: owner("tenant"), Body: apitest.Object{"name": "kiosk/sandbox"}})
	want("tenant", 403)
	for _, call := range []apitest.Call{
		registration("kiosk", ""),
		registration("KIOSK", ""),
		{Method: "POST", Path: "/management/users/me/orgs", Token: owner("tenant"), Body: apitest.Object{"organization": "kiosk"}},
	} {
		if a := w.Request(call); a.Status != 400 || !strings.Contains(a.Text, "reserved") {
			t.Errorf("POST %s with a listed name: got %d %s", call.Path, a.Status, a.Text)
		}
	}
	w.OK(registration("kiosk", setup))
	want("kiosk", 200)
	for _, name := range []string{"KIOSK", "\u212Aiosk", "k\u0130osk"} {
		if w.Request(registration(name, "")).Status == 200 {
			want(name, 403)
		}
	}

	start(t.TempDir(), "")
	first := registration("first", "")
	first.Body.(apitest.Object)["properties"] = apitest.Object{"createdBySuperuser": true}
	w.OK(first)
	want("first", 403)
}
