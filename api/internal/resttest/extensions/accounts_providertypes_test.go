package extensions_test

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// startFakeGitHub starts a GitHub Enterprise server with the OAuth application "ours". The token
// "foreign" belongs to another application, and the owner of "unverified" has not verified their
// primary address.
func startFakeGitHub(t *testing.T) *httptest.Server {
	t.Helper()
	var challenges sync.Map
	mux := http.NewServeMux()
	mux.HandleFunc("GET /login/oauth/authorize", func(w http.ResponseWriter, r *http.Request) {
		q, code := r.URL.Query(), rand.Text()
		if q.Get("scope") == "user:email" && q.Get("client_id") == "ours" {
			challenges.Store(code, q.Get("code_challenge"))
		}
		http.Redirect(w, r, q.Get("redirect_uri")+"?"+url.Values{"code": {code}, "state": {q.Get("state")}}.Encode(), http.StatusFound)
	})
	mux.HandleFunc("POST /login/oauth/access_token", func(w http.ResponseWriter, r *http.Request) {
		// GitHub responds with a form, and with status 200 even for an error.
		w.Header().Set("Content-Type", "application/x-www-form-urlencoded")
		challenge, _ := challenges.LoadAndDelete(r.PostFormValue("code"))
		if r.PostFormValue("client_secret") != "s3same" || challenge != auth.CodeChallenge(r.PostFormValue("code_verifier")) {
			_, _ = io.WriteString(w, "error=bad_verification_code")
			return
		}
		_, _ = io.WriteString(w, "access_token=ann&token_type=bearer")
	})
	mux.HandleFunc("POST /api/v3/applications/ours/token", func(w http.ResponseWriter, r *http.Request) {
		var body map[string]string
		id, secret, _ := r.BasicAuth()
		if json.NewDecoder(r.Body).Decode(&body) != nil || id != "ours" || secret != "s3same" || body["access_token"] == "foreign" {
			http.NotFound(w, r)
			return
		}
		_, _ = io.WriteString(w, `{"app":{"client_id":"ours"}}`)
	})
	mux.HandleFunc("GET /api/v3/user", func(w http.ResponseWriter, r *http.Request) {
		id := map[string]int{"Bearer ann": 583231, "Bearer foreign": 583231, "Bearer unverified": 7}[r.Header.Get("Authorization")]
		_, _ = fmt.Fprintf(w, `{"id":%d,"login":"ann","name":null,"email":"public@example.test"}`, id)
	})
	mux.HandleFunc("GET /api/v3/user/emails", func(w http.ResponseWriter, r *http.Request) {
		token := strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
		_, _ = fmt.Fprintf(w, `[{"email":"old@example.test","primary":false,"verified":true},{"email":"%s@example.test","primary":true,"verified":%t}]`, token, token != "unverified")
	})
	s := httptest.NewTLSServer(mux)
	t.Cleanup(s.Close)
	return s
}

func TestSignInWithGitHub(t *testing.T) {
	t.Parallel()
	github := startFakeGitHub(t)
	const path = "/sia-provider?provider_key=github"
	settings := map[string]any{"type": "github", "base_url": github.URL, "client_ids": "ours", "client_secret": "s3same", "button": "GitHub"}
	if got := resttest.NewProviderFixture(t, github, false).Manage("POST", path, settings, 400); !strings.Contains(got, "private network") {
		t.Errorf("base URL on a private network: %s", got)
	}
	f := resttest.NewProviderFixture(t, github, true)
	f.Manage("POST", path, settings, 200)

	ann := newBrowser(f.Rest, f.Trusted)
	callback := ann.follow(ann.follow(ann.form() + "&provider=github"))
	name, email := ann.signedIn(ann.follow(callback))
	if !strings.HasPrefix(name, "github_") || !strings.HasSuffix(name, "_583231") || email != "ann@example.test" {
		t.Errorf("signed in as %s, %s", name, email)
	}
	if _, to, page := ann.visit(callback, nil); to != "" || !strings.Contains(page, "could not verify your identity") {
		t.Errorf("reused code: %s %s", to, page)
	}
	f.Manage("PUT", "/branding", map[string]any{"language": "fr", "translations": map[string]any{
		"fr": map[string]any{"messages": map[string]string{"provider.github.label": "la forge"}},
	}}, 200)
	if _, _, page := ann.visit(callback, nil); !strings.Contains(page, "la forge could not") || !strings.Contains(page, "with la forge</a>") {
		t.Errorf("translated label: %s", page)
	}
	exchange := func(token string) (int, string) {
		a := f.Request("GET", "/auth/github?github_access_token="+token, "")
		return a.Status, a.Body
	}
	if status, body := exchange("ann"); status != 200 || !strings.Contains(body, name) {
		t.Errorf("token of this application: %d %s", status, body)
	}
	if status, body := exchange("foreign"); status != 400 || !strings.Contains(body, "invalid access token") {
		t.Errorf("token of another application: %d %s", status, body)
	}
	if status, body := exchange("unverified"); status != 200 || strings.Contains(body, "@example.test") || strings.Contains(body, name) {
		t.Errorf("user with the same login and an unverified address: %d %s", status, body)
	}

	// A configuration must not redirect the stored secret to another host.
	moved := map[string]any{"type": "github", "base_url": "https://evil.example", "client_ids": "ours"}
	got := f.Manage("PUT", "/config", map[string]any{"version": 1, "access": "open", "auth": map[string]any{"providers": map[string]any{"github": moved}}}, 400)
	if !strings.Contains(got, "stored secret") {
		t.Errorf("changed base URL: %s", got)
	}
}

func TestSignInWithApple(t *testing.T) {
	t.Parallel()
	apple := resttest.StartFakeApple(t)
	f := resttest.NewProviderFixture(t, apple.Server, true)
	const path = "/sia-provider?provider_key=apple"
	invalid := apple.Settings()
	invalid["private_key"] = "x"
	f.Manage("POST", path, invalid, 400)
	shown := f.Manage("POST", path, apple.Settings(), 200) + f.Manage("GET", "/config", nil, 200)
	if strings.Contains(shown, "PRIVATE KEY") {
		t.Errorf("private key is returned: %s", shown)
	}

	// start returns the form that Apple makes the browser post after a sign-in.
	start := func(p *simulatedBrowser) url.Values {
		t.Helper()
		u, err := url.Parse(p.follow(p.form() + "&provider=apple"))
		if err != nil || u.Query().Get("response_mode") != "form_post" || u.Query().Get("scope") != "name email" {
			t.Fatalf("authorization URL %v: %v", u, err)
		}
		return url.Values{"state": {u.Query().Get("state")}, "code": {u.Query().Get("nonce")}}
	}
	// post sends a cross-site POST, which has no cookies, and returns the target of the redirect.
	post := func(form url.Values) string {
		t.Helper()
		req, err := http.NewRequest("POST", f.URL+f.App+"/authorize/apple", strings.NewReader(form.Encode()))
		if err != nil {
			t.Fatal(err)
		}
		req.Header = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Origin": {apple.URL}, "Sec-Fetch-Site": {"cross-site"}}
		a, err := f.Send(req)
		if err != nil || a.Status != http.StatusFound || !strings.HasPrefix(a.Header.Get("Location"), f.URL+f.App+"/authorize/apple?") {
			t.Fatalf("%v %d %v %s", err, a.Status, a.Header, a.Body)
		}
		return a.Header.Get("Location")
	}
	ann, mallory := newBrowser(f.Rest, f.Trusted), newBrowser(f.Rest, f.Trusted)
	own, forged := start(ann), start(mallory)
	if status, to, _ := ann.visit(post(forged), nil); status != 400 || to != "" {
		t.Errorf("callback of another browser: %d %s", status, to)
	}
	injected := maps.Clone(own)
	injected["code"] = forged["code"]
	if _, to, page := ann.visit(post(injected), nil); to != "" || !strings.Contains(page, "could not verify your identity") {
		t.Errorf("code of another browser: %s %s", to, page)
	}
	if _, _, page := ann.visit(post(url.Values{"state": own["state"], "error": {"user_cancelled_authorize"}}), nil); !strings.Contains(page, "You did not sign in with Apple") {
		t.Errorf("canceled sign-in: %s", page)
	}

	// The unsigned user field supplies the name at the first sign-in, and never the address.
	own.Set("user", `{"name":{"firstName":"Ann","lastName":"Lee"},"email":"victim@example.test"}`)
	name, email := ann.signedIn(ann.follow(post(own)))
	again, _ := ann.signedIn(ann.follow(post(start(ann))))
	user := f.As(f.Admin).Request("GET", "/users/"+name, "").Body
	if email != "ann@relay.example" || again != name || !strings.Contains(user, `"name":"Ann Lee"`) || strings.Contains(user, "victim") {
		t.Errorf("signed in as %s, %s and then %s: %s", name, email, again, user)
	}
}
