package extensions_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"html"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

// simulatedBrowser simulates a user's web browser.
type simulatedBrowser struct {
	*apitest.Rest
	jar    *cookiejar.Jar
	client *http.Client // client for all hosts other than the Trellis server
}

func newBrowser(r *apitest.Rest, trusted *x509.CertPool) *simulatedBrowser {
	jar, err := cookiejar.New(nil)
	if err != nil {
		r.Fatal(err)
	}
	client := newBrowserClient(trusted)
	r.Cleanup(client.CloseIdleConnections)
	return &simulatedBrowser{r, jar, client}
}

// visit sends a request as a browser does, but does not follow redirects.
func (p *simulatedBrowser) visit(address string, form url.Values) (status int, to, page string) {
	p.Helper()
	method := "GET"
	if form != nil {
		method = "POST"
	}
	req, err := http.NewRequest(method, address, strings.NewReader(form.Encode()))
	if err != nil {
		p.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, c := range p.jar.Cookies(req.URL) {
		req.AddCookie(c)
	}
	if !strings.HasPrefix(address, p.URL) {
		res, err := p.client.Do(req)
		if err != nil {
			p.Fatal(err)
		}
		text, err := io.ReadAll(res.Body)
		_ = res.Body.Close() // The body has been read completely.
		if err != nil {
			p.Fatal(err)
		}
		p.jar.SetCookies(req.URL, res.Cookies())
		return res.StatusCode, res.Header.Get("Location"), string(text)
	}
	if form != nil {
		req.Header.Set("Origin", "null")
		req.Header.Set("Sec-Fetch-Site", "same-origin")
	}
	a, err := p.Send(req)
	if err != nil {
		p.Fatal(err)
	}
	p.jar.SetCookies(req.URL, (&http.Response{Header: a.Header}).Cookies())
	return a.Status, a.Header.Get("Location"), a.Body
}

// follow is like visit but requires a redirect, and returns its target.
func (p *simulatedBrowser) follow(address string) (to string) {
	p.Helper()
	status, to, page := p.visit(address, nil)
	if status != http.StatusFound || to == "" {
		p.Fatalf("%s: %d %s", address, status, page)
	}
	return to
}

// form returns the URL of the sign-in form, as a client application would build it.
func (p *simulatedBrowser) form() string {
	return p.URL + p.App + "/authorize?" + url.Values{
		"response_type": {"code"}, "client_id": {p.clientID()}, "redirect_uri": {resttest.LandingURL}, "state": {"s & t"},
		"code_challenge": {auth.CodeChallenge(resttest.BrowserVerifier)}, "code_challenge_method": {"S256"},
	}.Encode()
}

func (p *simulatedBrowser) clientID() string {
	credentials, _ := p.As(p.Admin).Request("GET", "/credentials", "").Fields["credentials"].(map[string]any)
	return fmt.Sprint(credentials["client_id"])
}

// link returns the target URL of the button with the given text.
func (p *simulatedBrowser) link(page, text string) string {
	p.Helper()
	found := regexp.MustCompile(`<a class="button" href="([^"]+)">` + regexp.QuoteMeta(text) + `</a>`).FindStringSubmatch(page)
	if found == nil {
		p.Fatalf("no button %s in %s", text, page)
	}
	return html.UnescapeString(found[1])
}

// signedIn exchanges the authorization code in the redirect URL, and returns the signed-in user's
// username and email address.
func (p *simulatedBrowser) signedIn(at string) (username, email string) {
	p.Helper()
	u, err := url.Parse(at)
	if err != nil || !strings.HasPrefix(at, resttest.LandingURL) || u.Query().Get("state") != "s & t" {
		p.Fatalf("unexpected redirect to %s", at)
	}
	a := p.Request("POST", "/token", fmt.Sprintf(`{"grant_type":"authorization_code","code":%q,"redirect_uri":%q,"client_id":%q,"code_verifier":%q}`,
		u.Query().Get("code"), resttest.LandingURL, p.clientID(), resttest.BrowserVerifier))
	user, _ := a.Fields["user"].(map[string]any)
	if a.Status != 200 {
		p.Fatalf("%d %s", a.Status, a.Body)
	}
	return fmt.Sprint(user["username"]), fmt.Sprint(user["email"])
}

// TestSignInWithProviderFromBrowser follows the sign-in flow from the form to a provider and back.
// In a three-node cluster, each request goes to a different node, so the flow cannot depend on
// node-local state.
func TestSignInWithProviderFromBrowser(t *testing.T) {
	if testing.Short() {
		t.Skip("follows many sign-in flows on its own cluster of three nodes")
	}
	t.Parallel()
	google, other := resttest.StartFakeProvider(t), resttest.StartFakeProvider(t)
	trusted := x509.NewCertPool()
	trusted.AddCert(google.Certificate())
	configure := func(c *server.Config) {
		cfg := idp.DefaultTenantsConfig()
		cfg.AllowPrivate, cfg.HTTP.RootCAs = true, trusted
		all, err := idp.NewTenants(cfg)
		if err != nil {
			t.Error(err)
			return
		}
		t.Cleanup(all.Close)
		c.Identity.Client = providers.NewClient(all, slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug})))
	}
	cluster, err := apitest.OpenCluster(t, t.TempDir(), configure)
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() {
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	})
	s, err := cluster.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	r := &apitest.Rest{T: t, Server: s}
	admin := r.As(r.Admin)
	provider := func(name string, settings map[string]any) apitest.Response {
		t.Helper()
		body, _ := json.Marshal(settings)
		a, err := r.Do("POST", "/management/orgs"+strings.Replace(r.App, "/sandbox", "/apps/sandbox", 1)+"/sia-provider?provider_key="+name, r.Admin, string(body))
		if err != nil || a.Status != 200 {
			t.Fatalf("%v %s", err, a.Body)
		}
		return a
	}
	admin.OK("PUT", "", fmt.Sprintf(`{"redirect_uris":[%q]}`, resttest.LandingURL))
	got := provider("google", map[string]any{"issuer": google.URL, "client_ids": []string{"web", "ios"}, "client_secret": google.ClientSecret, "button": "Google"})
	if want := r.URL + r.App + "/authorize/google"; !strings.Contains(got.Body, want) || strings.Contains(got.Body, "s3same") {
		t.Errorf("want %s in %s", want, got.Body)
	}
	provider("other", map[string]any{"issuer": other.URL, "client_ids": "web", "client_secret": other.ClientSecret, "button": "The <Other>"})
	provider("phones", map[string]any{"issuer": google.URL, "client_ids": "ios"})

	ann := newBrowser(r, trusted)
	open := func(p *simulatedBrowser) (page string) {
		t.Helper()
		status, _, page := p.visit(p.form(), nil)
		if status != 200 || strings.Contains(page, "phones") {
			t.Fatalf("%d %s", status, page)
		}
		return page
	}
	// signInAtProvider clicks a provider's button, signs in at the provider and returns the
	// callback URL.
	signInAtProvider := func(p *simulatedBrowser, button string) (back string) {
		t.Helper()
		return p.follow(p.follow(p.URL + p.App + "/authorize" + p.link(open(p), button)))
	}
	at := signInAtProvider(ann, "Sign in with Google")
	name, email := ann.signedIn(ann.follow(at))
	if !strings.HasPrefix(name, "oidc_") || !strings.HasSuffix(name, "_Ann-1") || email != "ann@example.test" {
		t.Errorf("signed in as unexpected user %s with email %s", name, email)
	}
	if a := r.Request("GET", "/auth/google?id_token="+google.Sign("ios", nil), ""); a.Status != 200 || !strings.Contains(a.Body, name) {
		t.Errorf("sign-in from the iOS client did not return the same user: %s", a.Body)
	}
	wantRetryForm := func(p *simulatedBrowser, at, message string) (page string) {
		t.Helper()
		status, to, page := p.visit(at, nil)
		if status != 200 || to != "" || !strings.Contains(html.UnescapeString(page), message) || !strings.Contains(page, `type="password"`) {
			t.Errorf("want %s: %d %s %s", message, status, to, page)
		}
		return page
	}
	wantExpired := func(p *simulatedBrowser, at string) {
		t.Helper()
		if status, to, page := p.visit(at, nil); status != 400 || to != "" || !strings.Contains(page, "has expired, was started in a different browser") {
			t.Errorf("%s: %d %s %s", at, status, to, page)
		}
	}
	// Reusing the callback URL fails, because the provider accepts each authorization code only
	// once.
	wantRetryForm(ann, at, "Google could not verify your identity")

	// A callback URL must work only in the browser that started the sign-in.
	at = signInAtProvider(ann, "Sign in with Google")
	wantExpired(newBrowser(r, trusted), at)
	mallory := newBrowser(r, trusted)
	wantExpired(ann, signInAtProvider(mallory, "Sign in with Google"))
	wantExpired(mallory, at)
	wantExpired(ann, strings.Replace(at, "/google?", "/other?", 1))
	for _, state := range []string{"", "x", strings.Repeat("A", 200)} {
		wantExpired(ann, regexp.MustCompile(`state=[^&]*`).ReplaceAllString(at, "state="+state))
	}
	mixed := regexp.MustCompile(`iss=[^&]*`)
	wantRetryForm(ann, mixed.ReplaceAllString(at, "iss="+url.QueryEscape(other.URL)), "Google could not verify")
	wantRetryForm(ann, mixed.ReplaceAllString(at, ""), "Google could not verify")
	stolen := regexp.MustCompile(`code=([^&]*)`).FindStringSubmatch(signInAtProvider(mallory, "Sign in with Google"))[0]
	// The PKCE check fails, because the authorization code was issued to another browser.
	wantRetryForm(ann, regexp.MustCompile(`code=[^&]*`).ReplaceAllString(at, stolen), "Google could not verify")
	if got, _ := ann.signedIn(ann.follow(at)); got != name {
		t.Errorf("signed in as unexpected user %s", got)
	}

	// ID tokens with invalid claims must not sign the user in.
	for claim, value := range map[string]any{"nonce": "other", "azp": "ios", "aud": "ios", "iss": other.URL, "exp": 1} {
		google.Set(func() { google.Mu.Claims = map[string]any{claim: value} })
		wantRetryForm(ann, signInAtProvider(ann, "Sign in with Google"), "Google could not verify")
	}
	google.Set(func() { google.Mu.Claims = map[string]any{"nonce": nil} })
	wantRetryForm(ann, signInAtProvider(ann, "Sign in with Google"), "Google could not verify")
	google.Set(func() {
		google.Mu.Claims = map[string]any{}
		google.Mu.Token = func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }
	})
	wantRetryForm(ann, signInAtProvider(ann, "Sign in with Google"), "Google is unavailable")
	google.Set(func() {
		google.Mu.Token, google.Mu.CallbackParams = nil, url.Values{"error": {"access_denied"}, "code": {""}}
	})
	page := wantRetryForm(ann, signInAtProvider(ann, "Sign in with Google"), "You did not sign in with Google.")
	google.Set(func() { google.Mu.CallbackParams = url.Values{"error": {"server_error"}} })
	wantRetryForm(ann, signInAtProvider(ann, "Sign in with Google"), "Google is unavailable")
	google.Set(func() { google.Mu.CallbackParams = nil })

	// After a failed sign-in, the form must still allow signing in with a password or with another
	// provider.
	r.OK("POST", "/users", `{"username":"bo","email":"bo@example.test","password":"sunny-day-1"}`)
	filled := url.Values{"username": {"bo"}, "password": {"sunny-day-1"}}
	for _, field := range regexp.MustCompile(`<input type="hidden" name="([^"]+)" value="([^"]*)">`).FindAllStringSubmatch(page, -1) {
		filled.Set(field[1], html.UnescapeString(field[2]))
	}
	if !strings.Contains(page, `action="../authorize?"`) {
		t.Errorf("form has the wrong action: %s", page)
	}
	if status, to, page := ann.visit(r.URL+r.App+"/authorize", filled); status != 302 || !strings.HasPrefix(to, resttest.LandingURL) {
		t.Errorf("%d %s %s", status, to, page)
	}
	there, err := url.Parse(r.URL + r.App + "/authorize/google")
	if err != nil {
		t.Fatal(err)
	}
	link, err := there.Parse(ann.link(page, "Sign in with The &lt;Other&gt;"))
	if err != nil {
		t.Fatal(err)
	}
	// The second provider reports the address of the existing account, and is not trusted to join it.
	if status, to, page := ann.visit(ann.follow(ann.follow(link.String())), nil); to != "" || !strings.Contains(page, "email address already exists") {
		t.Errorf("%d %s %s", status, to, page)
	}

	admin.OK("PUT", "/users/"+name, `{"disabled":true}`)
	wantRetryForm(ann, signInAtProvider(ann, "Sign in with Google"), "user disabled")
	admin.OK("PUT", "/users/"+name, `{"disabled":false}`)

	// Test OAuth clients that have an incorrect secret, that have no secret, and that send the
	// secret in the request body.
	google.Set(func() { google.ClientSecret = "new" })
	wantRetryForm(ann, signInAtProvider(ann, "Sign in with Google"), "Google is unavailable or does not recognize this application")
	google.Set(func() { google.ClientSecret = "" })
	provider("google", map[string]any{"issuer": google.URL, "client_ids": "web", "button": "Google"})
	ann.signedIn(ann.follow(signInAtProvider(ann, "Sign in with Google")))
	posting := resttest.StartFakeProvider(t)
	posting.Mu.AuthMethod = idp.SecretPost
	posting.Mu.Metadata = map[string]any{
		"token_endpoint_auth_methods_supported": []string{"client_secret_basic", "client_secret_post"}, "userinfo_endpoint": posting.URL + "/userinfo",
	}
	// Some providers return the email address only from the userinfo endpoint.
	posting.Mu.Claims = map[string]any{"email": nil}
	provider("google", map[string]any{"issuer": posting.URL, "client_ids": "web", "client_secret": posting.ClientSecret, "button": "Google"})
	if _, email := ann.signedIn(ann.follow(signInAtProvider(ann, "Sign in with Google"))); email != "ann@work.example" {
		t.Errorf("email = %s, want ann@work.example", email)
	}

	// If guests lack permission to use an identity provider, the sign-in form must omit that
	// provider and the server must reject its callback.
	at = signInAtProvider(ann, "Sign in with Google")
	admin.OK("DELETE", "/roles/guest/permissions?permission=get,post,put,delete:/**", "")
	if page := open(ann); strings.Contains(page, "Google") {
		t.Errorf("sign-in page offers the wrong providers: %s", page)
	}
	wantRetryForm(ann, at, "does not support that sign-in method")
	wantRetryForm(ann, ann.form()+"&provider=google", "does not support that sign-in method")
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"get:/auth/google"}`)
	if page := open(ann); !strings.Contains(page, "Google") || strings.Contains(page, "Other") {
		t.Errorf("sign-in page offers the wrong providers: %s", page)
	}
	ann.follow(ann.form() + "&provider=google")
	if status, to, page := ann.visit(strings.Replace(ann.form(), "todo.example", "evil.example", 1)+"&provider=google", nil); status != 400 || to != "" {
		t.Errorf("%d %s %s", status, to, page)
	}
}

// newBrowserClient returns an HTTP client that trusts pool and does not follow redirects.
func newBrowserClient(pool *x509.CertPool) *http.Client {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}
	return &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}
