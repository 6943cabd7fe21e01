package main

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestEnvironmentsReplaceFlags(t *testing.T) {
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.URL.Path, http.StatusTeapot) }))
	defer echo.Close()
	enterProject(t, "")
	t.Setenv("TRELLIS_TOKEN", "token")
	t.Setenv("TRELLIS_URL", echo.URL+"/variable")
	expectCommand(t, "", "pull", `!"app", "org" not set`)
	expectCommand(t, "", "pull --env live", "!trellis init")
	saveFile(t, projectFileName, fmt.Sprintf("environments: {live: {url: %q, org: o, app: a}}", echo.URL))
	os.Mkdir("server", 0o700)
	t.Chdir("server")
	saveFile(t, projectFileName, "functions: false\ndata-dir: /data")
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
		saveFile(t, projectFileName, text)
		if p, err := findProject(); err != nil || (p != nil) != want {
			t.Errorf("%q: got %v, %v", text, p, err)
		}
	}
	saveFile(t, projectFileName, "- hosts: all")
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

var invalidProjects = map[string]string{
	"environments: [a]":                                       "must be a mapping",
	"environments: {a: {url: 'https://a'}}":                   "must have the keys",
	"environments: {local: {token: a}}":                       `unknown key "token"`,
	"environments: {local: {url: 'https://a'}}":               "must be a loopback address",
	"environments: {local: {app: '${env:A}'}}":                "without ${env:NAME}",
	"environments: {local: {org: ..}}":                        "invalid name",
	"environments: {local: {}, local: {}}":                    "only once",
	"environments: {a: {url: 'https://a@b', org: a, app: a}}": "must have the form",
	"secrets: {A: b}":                                         "list of names",
	"functions: ../a":                                         "inside the project",
	"site: {dir: .}":                                          "subdirectory",
}

func TestInvalidProjectKeysAreRejected(t *testing.T) {
	for text, want := range invalidProjects {
		if _, err := parseProject(".", []byte("version: 1\n"+text)); err == nil || !strings.HasPrefix(err.Error(), "trellis.yaml:2: ") || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

func TestLocalSecrets(t *testing.T) {
	enterProject(t, "secrets: [PLAIN]\naccess: ${env:PLAIN}\nsite: {dir: a}\nteams: {site: 1}")
	saveFile(t, localSecretsFile, "# comment\nPLAIN = a=b#c # comment\r\nexport DOUBLE=\"a\\nb\"\nSINGLE='a\\n #'")
	p := &project{dir: "."}
	if got, err := p.localSecrets(); !maps.Equal(got, map[string]string{"PLAIN": "a=b#c", "DOUBLE": "a\nb", "SINGLE": `a\n #`}) {
		t.Errorf("got %q, %v", got, err)
	}
	if got, err := p.settings(true); err != nil || string(got.json) != `{"access":"a=b#c","teams":{"site":1}}` {
		t.Errorf("got %v, %v", got, err)
	}
	if _, err := p.settings(false); err == nil {
		t.Error("a local secret was used for another environment")
	}
}

func FuzzProjectFiles(f *testing.F) {
	for text := range invalidProjects {
		f.Add(text)
	}
	f.Add("A='b'\nC=\"d")
	f.Fuzz(func(t *testing.T, text string) {
		parseSecrets("", text)
		if p, err := parseProject(".", []byte(text)); err == nil && (!filepath.IsLocal(p.path(p.Functions)) || !filepath.IsLocal(p.path(p.Site.Dir))) {
			t.Errorf("a directory is outside of the project: %+v", p)
		}
	})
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
	expectCommand(t, "", "init", "Created")
	if got, _ := os.ReadFile(".gitignore"); !strings.HasPrefix(string(got), "node_modules/\nmine\n.trellis/\n.env.local\ntrellis") {
		t.Errorf("got .gitignore %q", got)
	}
	expectCommand(t, "", "init", "!trellis.yaml already exists")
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
	w.OK(registration("kiosk", ""))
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

func TestExposedServerRequiresBaseURLForEmail(t *testing.T) {
	if _, err := configure(t, "http-addr: ':8080'\nmail-spool: .\nmail-from: a@example.org"); err == nil {
		t.Error("an exposed server spools emails without a base URL")
	}
}
