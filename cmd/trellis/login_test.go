package main

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
)

// enterProject changes to a new directory, as a user without credentials. Unless text is empty, it
// becomes the project file.
func enterProject(t *testing.T, text string) {
	t.Chdir(t.TempDir())
	os.Chmod(".", 0o700) // The umask could make the project shared.
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	for _, key := range []string{"superuser-password", "env", "url", "token", "client-id", "client-secret", "mfa-code"} {
		t.Setenv(serve.VariableOf(key), "")
	}
	if text != "" {
		saveFile(t, client.ProjectFileName, text)
	}
}

// saveFile replaces a file by renaming a new one, as many editors do.
func saveFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path+"~", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path+"~", path); err != nil {
		t.Fatal(err)
	}
}

// expectCommand runs a command line in this process, and returns its output, which must contain
// want. If want starts with "!", the command must instead fail with an error that contains the
// rest.
func expectCommand(t *testing.T, stdin, line, want string) string {
	t.Helper()
	var out syncBuffer
	root := newRoot()
	root.SetIn(strings.NewReader(stdin))
	root.SetOut(&out)
	root.SetErr(&out)
	root.SetArgs(strings.Fields(line))
	err := root.ExecuteContext(t.Context())
	got := strings.TrimSpace(out.String())
	part, fails := strings.CutPrefix(want, "!")
	if fails != (err != nil) || fails && !strings.Contains(err.Error(), part) || !fails && !strings.Contains(got, part) {
		t.Fatalf("trellis %s: got %q and error %v, want %q", line, got, err, want)
	}
	return got
}

// loginPath returns the path of the file in which "trellis login" stores a server's credential.
func loginPath(url string) string {
	return filepath.Join(os.Getenv("XDG_CONFIG_HOME"), "trellis", fmt.Sprintf("login-%.16x.json", sha256.Sum256([]byte(url))))
}

func readLogin(t *testing.T, path string) *client.Credential {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var c client.Credential
	if err := json.Unmarshal(text, &c); err != nil {
		t.Fatal(err)
	}
	return &c
}

func TestLoginAndLogout(t *testing.T) {
	w := apitest.NewWorld(t)
	enterProject(t, fmt.Sprintf("environments: {local: {url: %q, app: shop}, other: {url: %[1]q, org: acme, app: sandbox}}", w.URL))
	const me = "/management/users/me"
	username := w.OK(apitest.Call{Path: me, Token: w.Acme.Owner}).Str("data", "username")
	input := username + "\n" + apitest.Password + "\n"
	wantRevoked := func(token string) {
		t.Helper()
		if got := w.Request(apitest.Call{Path: me, Token: token}); got.Status != http.StatusUnauthorized {
			t.Errorf("got status %d for a revoked token", got.Status)
		}
	}
	expectCommand(t, "", "pull", "!trellis login")
	expectCommand(t, username+"\nwrong\n", "login", "!invalid_grant")
	expectCommand(t, input, "login", "Signed in")
	path := loginPath(w.URL)
	if file, dir := modeOf(t, path), modeOf(t, filepath.Dir(path)); file != 0o600 || dir != 0o700 {
		t.Errorf("got modes %04o and %04o", file, dir)
	}

	old := readLogin(t, path)
	old.Issued = old.Issued.Add(-48 * time.Hour) // A token is renewed after one day.
	old.Write(path)
	expectCommand(t, "", "pull", "version: 1")
	renewed := readLogin(t, path)
	if left := w.OK(apitest.Call{Path: "/management/me", Token: renewed.Token}).Get("expires_in").(float64); renewed.Token == old.Token || left < 29*24*3600 {
		t.Errorf("the token was not renewed, or expires in %v s", left)
	}
	expectCommand(t, apitest.Password, "login --username "+username, "Signed in")
	wantRevoked(renewed.Token)

	token := expectCommand(t, "", "token", "")
	w.OK(apitest.Call{Path: me, Token: token})
	expectCommand(t, "", "logout", "Signed out")
	wantRevoked(token)
	expectCommand(t, "", "logout", "Not signed in")
	old.Write(path)
	expectCommand(t, "", "pull", "!to sign in again")
	expectCommand(t, "", "logout", "Signed out")

	const keys = "/management/orgs/acme/apps/shop/keys"
	created := w.OK(apitest.Call{Method: "POST", Path: keys, Token: w.Acme.Owner, Body: apitest.Object{"name": "ci", "fullAccess": true}})
	key := created.Str("data", "key")
	expectCommand(t, key, "login --api-key", "Signed in")
	expectCommand(t, "", "pull", "version: 1")
	expectCommand(t, "", "token", key)
	expectCommand(t, "", "pull --env other", "!missing credentials")
	expectCommand(t, "", "logout", "remains valid")
	w.OK(apitest.Call{Method: "DELETE", Path: keys + "/" + created.Str("data", "id"), Token: w.Acme.Owner})
	expectCommand(t, key, "login --api-key", "!401")

	secret := w.OK(apitest.Call{Method: "POST", Path: me + "/_mfa", Token: w.Acme.Owner, Body: apitest.Object{"password": apitest.Password}}).Str("data", "secret")
	code, _ := totp.GenerateCode(secret, time.Now())
	recovery := w.OK(apitest.Call{Method: "PUT", Path: me + "/_mfa", Token: w.Acme.Owner, Body: apitest.Object{"mfa_code": code}}).Str("recovery_codes", 0)
	expectCommand(t, input, "login", "!One-time code")
	expectCommand(t, input+recovery, "login", "Signed in")
	expectCommand(t, "", "pull", "version: 1")

	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", apitest.SuperuserPassword)
	w.OK(apitest.Call{Path: "/management/orgs", Token: expectCommand(t, "", "token --superuser "+apitest.SuperuserName, "")})
}

func TestCredentialsStayOnTheirServer(t *testing.T) {
	thief := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("another server received %s", r.URL) }))
	defer thief.Close()
	own := httptest.NewServer(http.RedirectHandler(thief.URL, http.StatusTemporaryRedirect))
	defer own.Close()
	enterProject(t, fmt.Sprintf(`environments:
  local: {url: '%s'}
  path: {url: '%[1]s/other', org: a, app: b}
  port: {url: '%s', org: a, app: b}
  remote: {url: 'http://thief.invalid', org: a, app: b}`, own.URL, thief.URL))
	path := loginPath(own.URL)
	(&client.Credential{URL: own.URL, Token: "stored", Issued: time.Now()}).Write(path)
	expectCommand(t, "", "pull", "!redirects to")
	expectCommand(t, "ann\npassword", "login", "!redirects to")
	expectCommand(t, "", "logout", "!still signed in")
	expectCommand(t, "", "pull --env path", "!missing credentials")
	expectCommand(t, "", "pull --env port", "!missing credentials")
	expectCommand(t, "ann\npassword", "login --env remote", "!does not use TLS")

	t.Setenv("TRELLIS_TOKEN", "variable")
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", "variable")
	for _, line := range []string{"pull --env remote", "pull --env path", "cluster status --env remote"} {
		expectCommand(t, "", line, "!if you trust this server")
	}
	t.Setenv("TRELLIS_URL", "http://THIEF.invalid:80/")
	expectCommand(t, "", "token --env remote", "variable")
	for _, name := range []string{"TOKEN", "SUPERUSER_PASSWORD"} {
		saveFile(t, client.ProjectFileName, "branding:\n  displayName: ${env:TRELLIS_"+name+"}")
		expectCommand(t, "", "diff trellis.yaml", "!is a credential")
	}
}
