package main

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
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
		expectCommand(t, "", "dev --port 0", "!well-known password")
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

// TestFunctionsWorkAfterSetupLink follows the README in order, which makes acme the second
// organization.
func TestFunctionsWorkAfterSetupLink(t *testing.T) {
	s, err := startConfigured(t, t.TempDir(), "partitions: 1")
	if err != nil {
		t.Fatal(err)
	}
	w := &apitest.World{T: t, Server: s}
	code, _ := s.SetupCode(t.Context())
	setup := w.OK(apitest.Call{Method: "POST", Path: "/management/token", Body: apitest.Object{
		"grant_type": "authorization_code", "client_id": "portal", "code": code, "code_verifier": code,
	}}).Str("access_token")
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Token: setup, Body: apitest.Object{
		"organization": "my-org", "username": "me@example.org", "email": "me@example.org", "password": apitest.Password,
	}})
	runSteps(t, append(parseSteps(t, "README.md", "Quickstart"), parseSteps(t, "docs/tutorials/quickstart.md", "Store and query data")...), w.URL, ".")

	enterProject(t, "")
	t.Setenv("TRELLIS_URL", w.URL)
	expectCommand(t, "", "init", "Created")
	expectCommand(t, "s3same-open", "login --username dana", "Signed in")
	expectCommand(t, "", "deploy", "acme/demo is up to date")
	expectCommand(t, "", "deploy functions --org acme --app sandbox", "is active")
	if got := w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/_functions/hello"}).Str("data"); got != "Hello, world!" {
		t.Errorf("got %q", got)
	}
}

func TestOnlyLoopbackServersTrustAllOrganizations(t *testing.T) {
	for file, want := range map[string][]string{"": {"*"}, "http-addr: ':8080'": nil, "functions-orgs: [a]\nmail-template-orgs: [a]": {"a"}} {
		if cfg, err := configure(t, file); err != nil || !slices.Equal(cfg.Functions.Organizations, want) || !slices.Equal(cfg.Accounts.TemplateOrganizations, want) {
			t.Errorf("%q: allowed organizations are not %q (error: %v)", file, want, err)
		}
	}
	if _, err := configure(t, "http-addr: ':8080'\nmail-spool: .\nmail-from: a@example.org"); err == nil {
		t.Error("an exposed server spools emails without a base URL")
	}
}
