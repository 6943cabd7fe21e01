package extensions_test

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// startIndependentProvider runs the script of an OpenID Connect provider that has one client, and
// returns its issuer URL.
func startIndependentProvider(t *testing.T, script string, certificate tls.Certificate, client apitest.Object) string {
	t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	config, err := json.Marshal(apitest.Object{
		"key":    string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})),
		"cert":   string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Certificate[0]})),
		"client": client,
	})
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "node", script)
	cmd.Env = append(os.Environ(), "PROVIDER_CONFIG="+string(config))
	cmd.Stderr = t.Output()
	if _, err := cmd.StdinPipe(); err != nil { // The provider exits if this process dies.
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // The end of the test has killed the process.
	issuer, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatalf("the provider did not start: %v", err)
	}
	return strings.TrimSpace(issuer)
}

var promptField = regexp.MustCompile(`name="prompt" value="(\w+)"`)

// passProviderPages signs in as ann and gives consent on the pages of the independent provider,
// starting at the given URL. It returns the callback URL.
func passProviderPages(b *simulatedBrowser, address string) string {
	b.Helper()
	for !strings.HasPrefix(address, b.URL+"/") {
		status, to, page := b.visit(address, nil)
		if prompt := promptField.FindStringSubmatch(page); prompt != nil {
			status, to, page = b.visit(address, url.Values{"prompt": {prompt[1]}, "login": {"ann"}, "password": {"any"}})
		}
		if status != http.StatusSeeOther {
			b.Fatalf("%s: %d %s", address, status, page)
		}
		current, err := url.Parse(address)
		if err != nil {
			b.Fatal(err)
		}
		next, err := current.Parse(to)
		if err != nil {
			b.Fatal(err)
		}
		address = next.String()
	}
	return address
}

// TestSignInWithIndependentProvider uses a provider that shares no code with Trellis. It requires
// PKCE and client_secret_basic, and returns the profile only from its userinfo endpoint.
func TestSignInWithIndependentProvider(t *testing.T) {
	script := os.Getenv("TEST_OIDC_PROVIDER")
	if script == "" {
		t.Skip("needs Node.js and oidc-provider; run .ci/test-oidc")
	}
	t.Parallel()
	const secret = "s3same: 100% &+/="  // Basic authentication must encode these characters.
	certified := apitest.StartIssuer(t) // The provider uses only its certificate.
	f := resttest.NewProviderFixture(t, certified.Server, true)
	issuer := startIndependentProvider(t, script, certified.TLS.Certificates[0], apitest.Object{
		"client_id": "web", "client_secret": secret, "redirect_uris": []string{f.URL + f.App + "/authorize/work"},
	})
	const path = "/sia-provider?provider_key=work"
	settings := apitest.Object{"issuer": issuer, "client_ids": "web", "client_secret": secret, "button": "Work"}
	f.Manage("POST", path, settings, 200)

	b := newBrowser(f.Rest, f.Trusted)
	authorize := func() (callback string) {
		_, _, form := b.visit(b.form(), nil)
		return passProviderPages(b, b.follow(f.URL+f.App+"/authorize"+b.link(form, "Sign in with Work")))
	}
	wantFailure := func(callback, message string) {
		t.Helper()
		_, to, page := b.visit(callback, nil)
		if to != "" || !strings.Contains(page, message) {
			t.Errorf("got %s %s, want a page with %q", to, page, message)
		}
	}
	callback := authorize()
	name, email := b.signedIn(b.follow(callback))
	user := f.As(f.Admin).Request("GET", "/users/"+name, "").Body
	if !strings.HasSuffix(name, "_ann") || email != "ann@example.test" || !strings.Contains(user, `"name":"Ann Lee"`) {
		t.Errorf("signed in as %s, %s: %s", name, email, user)
	}
	wantFailure(callback, "Work could not verify your identity")

	settings["token_endpoint_auth_method"] = "client_secret_post"
	f.Manage("POST", path, settings, 200)
	wantFailure(authorize(), "does not recognize this application")

	settings["token_endpoint_auth_method"] = "client_secret_basic"
	f.Manage("POST", path, settings, 200)
	if again, _ := b.signedIn(b.follow(authorize())); again != name {
		t.Errorf("the second sign-in is %s, want %s", again, name)
	}
}
