package main

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestSignInWithFacebook configures a server with a Facebook identity provider, and signs in with a
// token from that provider.
func TestSignInWithFacebook(t *testing.T) {
	t.Parallel()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token := r.FormValue("access_token")
		switch {
		case r.URL.Path == "/me" && (token == "tok3n" || token == "foreign"):
			_, _ = io.WriteString(w, `{"id":"4711","name":"Ann Example"}`)
		case r.URL.Path == "/debug_token" && token == "815|s3same":
			app := map[string]string{"tok3n": "815"}[r.FormValue("input_token")]
			_, _ = fmt.Fprintf(w, `{"data":{"app_id":%q,"is_valid":true}}`, app)
		default:
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
	t.Cleanup(service.Close)
	p := launch(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD=pw4super", "TRELLIS_FACEBOOK_URL="+service.URL,
		"TRELLIS_FACEBOOK_APP_ID=815", "TRELLIS_FACEBOOK_APP_SECRET=s3same")
	res, err := http.PostForm(p.url+"/management/orgs", url.Values{"organization": {"acme"}, "email": {"dana@example.test"}, "password": {"pw4dana"}})
	if err != nil {
		t.Fatal(err)
	}
	_ = res.Body.Close()
	request := func(token string) (status int, user string) {
		res, err := http.Get(p.url + "/acme/sandbox/auth/facebook?fb_access_token=" + token)
		if err != nil {
			t.Fatal(err)
		}
		return readSignInResponse(t, res)
	}
	for token, want := range map[string]string{"tok3n": "200 fb_4711", "foreign": "400 ", "other": "400 ", "": "400 "} {
		if status, user := request(token); fmt.Sprint(status, " ", user) != want {
			t.Errorf("%q: %d %s, want %s\n%s", token, status, user, want, p.out)
		}
	}
}

// TestProvidersOfApplications configures two organizations, each with its own OAuth client ID for
// the same identity provider. A token issued for one organization's client ID must be rejected by
// the other organization. The client ID in the server's configuration must apply only to
// applications that have no client ID of their own.
func TestProvidersOfApplications(t *testing.T) {
	t.Parallel()
	one, two := apitest.StartIssuer(t), apitest.StartIssuer(t)
	trusted := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(trusted, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: one.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	p := launch(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD=pw4super", "SSL_CERT_FILE="+trusted, "TRELLIS_OIDC_ALLOW_PRIVATE=true",
		"TRELLIS_OIDC_ISSUER="+one.URL, "TRELLIS_OIDC_CLIENT_IDS=server")
	request := func(method, path string, body any) (status int, username string) {
		t.Helper()
		text, _ := json.Marshal(body)
		req, err := http.NewRequest(method, p.url+path, strings.NewReader(string(text)))
		if err != nil {
			t.Fatal(err)
		}
		req.SetBasicAuth("superuser", "pw4super")
		req.Header.Set("Content-Type", "application/json")
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		return readSignInResponse(t, res)
	}
	must := func(method, path string, body any) {
		t.Helper()
		if status, _ := request(method, path, body); status != http.StatusOK {
			t.Fatalf("%s %s: %d\n%s", method, path, status, p.out)
		}
	}
	signIn := func(app, provider, token string) (int, string) {
		t.Helper()
		return request("GET", "/"+app+"/sandbox/auth/"+provider+"?id_token="+token, nil)
	}
	provider := func(org, name string) string {
		return "/management/orgs/" + org + "/apps/sandbox/sia-provider?provider_key=" + name
	}
	for _, org := range []string{"acme", "other"} {
		must("POST", "/management/orgs", map[string]string{"organization": org, "username": org, "email": org + "@example.test", "password": "pw4" + org})
		must("POST", provider(org, "google"), map[string]any{"issuer": one.URL, "client_ids": []string{"ios", org}})
	}
	must("POST", provider("acme", "work"), map[string]any{"issuer": two.URL, "client_ids": "acme"})

	users := map[string]bool{}
	for _, c := range []struct {
		org, provider, token string
		status               int
	}{
		{"acme", "google", one.Sign("acme", nil), 200}, {"other", "google", one.Sign("other", nil), 200},
		{"acme", "google", one.Sign("other", nil), 400}, {"other", "google", one.Sign("acme", nil), 400},
		{"acme", "google", one.Sign("server", nil), 400}, {"acme", "google", two.Sign("acme", nil), 400},
		{"acme", "work", two.Sign("acme", nil), 200}, {"other", "work", two.Sign("acme", nil), 404},
		{"acme", "oidc", one.Sign("server", nil), 200}, {"acme", "oidc", one.Sign("acme", nil), 400},
	} {
		status, user := signIn(c.org, c.provider, c.token)
		if status != c.status {
			t.Errorf("%s %s: %d, want %d", c.org, c.provider, status, c.status)
		}
		if c.org == "acme" && status == 200 {
			users[user] = true
		}
	}
	if len(users) != 3 || !users["oidc_Ann-1"] {
		t.Errorf("same subject at two issuers and the server-wide client: got %v, want 3 distinct users", users)
	}

	must("POST", provider("acme", "oidc"), map[string]any{"issuer": one.URL, "client_ids": "acme"})
	if status, _ := signIn("acme", "oidc", one.Sign("server", nil)); status != 400 {
		t.Errorf("server-wide client ID for an application with its own provider: got status %d, want 400", status)
	}
	if status, user := signIn("acme", "oidc", one.Sign("acme", nil)); status != 200 || !users[user] {
		t.Errorf("same identity under another provider name: got %d %s, want an existing user", status, user)
	}
	must("DELETE", provider("acme", "oidc"), nil)
	must("DELETE", provider("acme", "google"), nil)
	if status, _ := signIn("acme", "google", one.Sign("acme", nil)); status != 404 {
		t.Errorf("a provider that was removed: %d", status)
	}
	if status, _ := signIn("acme", "oidc", one.Sign("server", nil)); status != 200 {
		t.Errorf("server-wide client ID after removing the application's provider: got status %d, want 200", status)
	}
}

// TestPrivateIssuersAreRejected verifies that an issuer on a private network cannot be configured,
// because the server would never connect to it.
func TestPrivateIssuersAreRejected(t *testing.T) {
	t.Parallel()
	p := launch(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD=pw4super")
	request := func(path string, body string) (int, string) {
		t.Helper()
		req, err := http.NewRequest("POST", p.url+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.SetBasicAuth("superuser", "pw4super")
		req.Header.Set("Content-Type", "application/json")
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(res.Body)
		_ = res.Body.Close() // the body was fully read
		if err != nil {
			t.Fatal(err)
		}
		return res.StatusCode, string(text)
	}
	if status, text := request("/management/orgs", `{"organization":"acme","username":"dana","email":"dana@example.test","password":"pw4dana"}`); status != 200 {
		t.Fatal(text)
	}
	const provider = "/management/orgs/acme/apps/sandbox/sia-provider?provider_key=work"
	for _, host := range []string{"127.0.0.1", "10.1.2.3:8443", "[::1]", "[::ffff:192.168.0.1]", "169.254.169.254", "localhost"} {
		if status, text := request(provider, `{"issuer":"https://`+host+`/realm","client_ids":"a"}`); status != 400 || !strings.Contains(text, "private network") {
			t.Errorf("%s: %d %s", host, status, text)
		}
	}
	// This public address need not host a real issuer, because the server does not contact an
	// issuer when it is configured.
	if status, text := request(provider, `{"issuer":"https://8.8.8.8","client_ids":"a"}`); status != 200 {
		t.Errorf("%d %s", status, text)
	}
}

// readSignInResponse returns the status code of a sign-in response and the user to whom the token
// was issued.
func readSignInResponse(t *testing.T, res *http.Response) (status int, user string) {
	t.Helper()
	defer func() { _ = res.Body.Close() }() // a close error is harmless after reading
	var a struct {
		User struct {
			Username string `json:"username"`
		} `json:"user"`
	}
	if err := json.NewDecoder(res.Body).Decode(&a); err != nil {
		t.Fatal(err)
	}
	return res.StatusCode, a.User.Username
}
