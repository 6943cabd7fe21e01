package resttest

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/server"
)

const (
	// CallbackURL is the redirect URI of a client that uses authorization codes.
	CallbackURL = "https://todo.example/callback"
	// LandingURL is the URL to which a browser returns after it signs in with a provider.
	LandingURL = "https://todo.example/"
	// BrowserVerifier is the PKCE verifier of a client that signs in with a provider.
	BrowserVerifier = "a verifier of the client that is long enough to be one"
)

// FakeProvider is an OpenID Connect provider for browser sign-in tests that always authenticates
// the user Ann. It has one registered client and redirects only to registered URIs.
type FakeProvider struct {
	*apitest.Issuer
	ClientID, ClientSecret string
	Mu                     struct {
		sync.Mutex
		codes          map[string]url.Values // parameters of each authorization request, by code
		Metadata       map[string]any        // additional discovery metadata
		Claims         map[string]any        // additional ID token claims
		UserInfo       string                // response of the userinfo endpoint
		AuthMethod     string                // method of authentication that the client is registered for
		Attempts       []string              // method of authentication of each token request
		CallbackParams url.Values            // overrides the parameters of the redirect back to the client
		Token          http.HandlerFunc      // overrides the token endpoint
	}
}

// StartFakeProvider starts a [FakeProvider] that stops when the test ends.
func StartFakeProvider(t *testing.T) *FakeProvider {
	t.Helper()
	l := &FakeProvider{Issuer: apitest.StartIssuer(t), ClientID: "web", ClientSecret: "s3same &+"}
	l.Mu.codes = map[string]url.Values{}
	l.Mu.Claims = map[string]any{}
	l.Mu.Metadata = map[string]any{}
	l.Mu.AuthMethod = idp.SecretBasic
	l.Mu.UserInfo = `{"sub":"Ann-1","name":"Ann","email":"ann@work.example","email_verified":true}`
	usual := l.Config.Handler
	mux := http.NewServeMux()
	mux.Handle("/", usual)
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		l.Mu.Lock()
		defer l.Mu.Unlock()
		doc := map[string]any{
			"issuer": l.URL, "jwks_uri": l.URL + "/keys", "id_token_signing_alg_values_supported": []string{"ES256"},
			"authorization_endpoint": l.URL + "/authorize?tenant=1", "token_endpoint": l.URL + "/token", "authorization_response_iss_parameter_supported": true,
		}
		maps.Copy(doc, l.Mu.Metadata)
		_ = json.NewEncoder(w).Encode(doc)
	})
	mux.HandleFunc("/authorize", l.Authorize)
	mux.HandleFunc("/token", l.exchange)
	mux.HandleFunc("/userinfo", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer at" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		l.Mu.Lock()
		defer l.Mu.Unlock()
		_, _ = io.WriteString(w, l.Mu.UserInfo)
	})
	l.Config.Handler = mux
	return l
}

func (l *FakeProvider) exchange(w http.ResponseWriter, r *http.Request) {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	if l.Mu.Token != nil {
		l.Mu.Token(w, r)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	fail := func(code string) {
		w.WriteHeader(http.StatusBadRequest)
		_ = json.NewEncoder(w).Encode(map[string]string{"error": code})
	}
	// A client must use the one method that it is registered for, even if the issuer lists others:
	// https://openid.net/specs/openid-connect-core-1_0.html#ClientAuthentication
	method := idp.SecretBasic
	id, secret, inHeader := r.BasicAuth()
	id, _ = url.QueryUnescape(id)
	secret, _ = url.QueryUnescape(secret)
	if !inHeader {
		method = idp.SecretPost
		id, secret = r.PostFormValue("client_id"), r.PostFormValue("client_secret")
	}
	l.Mu.Attempts = append(l.Mu.Attempts, method)
	usesBoth := inHeader && r.PostForm.Has("client_secret")
	isRegistered := method == l.Mu.AuthMethod
	if l.ClientSecret == "" {
		isRegistered = !inHeader
	}
	isKnownClient := id == l.ClientID && secret == l.ClientSecret
	if usesBoth || !isRegistered || !isKnownClient {
		fail("invalid_client")
		return
	}
	code := r.PostFormValue("code")
	params := l.Mu.codes[code]
	if params == nil || params.Get("redirect_uri") != r.PostFormValue("redirect_uri") || params.Get("code_challenge") != auth.CodeChallenge(r.PostFormValue("code_verifier")) {
		fail("invalid_grant")
		return
	}
	l.Mu.codes[code] = nil
	claims := map[string]any{"nonce": params.Get("nonce"), "azp": l.ClientID, "email": "ann@example.test", "email_verified": true}
	maps.Copy(claims, l.Mu.Claims)
	_ = json.NewEncoder(w).Encode(map[string]any{"access_token": "at", "token_type": "Bearer", "id_token": l.Sign(l.ClientID, claims)})
}

// Set calls change while holding the provider's lock.
func (l *FakeProvider) Set(change func()) {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	change()
}

// Authorize handles an authorization request, and redirects to the client with a code.
func (l *FakeProvider) Authorize(w http.ResponseWriter, r *http.Request) {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	q := r.URL.Query()
	// Safari's sheet for Sign in with Apple does not decode a plus sign.
	if strings.Contains(r.URL.RawQuery, "+") {
		http.Error(w, "spaces must be encoded as %20", http.StatusBadRequest)
		return
	}
	if q.Get("tenant") != "1" || q.Get("response_type") != "code" || q.Get("client_id") != l.ClientID || q.Get("scope") != "openid email profile" ||
		q.Get("code_challenge_method") != "S256" || !auth.IsCodeChallenge(q.Get("code_challenge")) || q.Get("nonce") == "" || q.Get("state") == "" {
		http.Error(w, "bad request "+r.URL.RawQuery, http.StatusBadRequest)
		return
	}
	code := fmt.Sprint("code-", len(l.Mu.codes))
	l.Mu.codes[code] = q
	callbackParams := url.Values{"code": {code}, "state": {q.Get("state")}, "iss": {l.URL}}
	maps.Copy(callbackParams, l.Mu.CallbackParams)
	http.Redirect(w, r, q.Get("redirect_uri")+"?"+callbackParams.Encode(), http.StatusFound)
}

// ProviderFixture is a server that trusts one fake provider.
type ProviderFixture struct {
	*apitest.Rest
	Trusted *x509.CertPool
}

// NewProviderFixture starts a server that trusts the certificate of provider. If allowPrivate is
// set, the server may connect to providers at private addresses.
func NewProviderFixture(t *testing.T, provider *httptest.Server, allowPrivate bool) *ProviderFixture {
	t.Helper()
	return NewProviderFixtureWith(t, provider.Certificate(), func(cfg *idp.TenantsConfig, _ *providers.Config) { cfg.AllowPrivate = allowPrivate })
}

// NewProviderFixtureWith starts a server that trusts a certificate and may connect to private
// addresses. edit can change the settings of the server's client and of the extension.
func NewProviderFixtureWith(t *testing.T, trusted *x509.Certificate, edit func(*idp.TenantsConfig, *providers.Config)) *ProviderFixture {
	t.Helper()
	cfg := idp.DefaultTenantsConfig()
	cfg.AllowPrivate = true
	cfg.HTTP.RootCAs = x509.NewCertPool()
	cfg.HTTP.Timeout = 12 * cfg.HTTP.Timeout
	cfg.HTTP.RootCAs.AddCert(trusted)
	var identity providers.Config
	edit(&cfg, &identity)
	all, err := idp.NewTenants(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(all.Close)
	identity.Client = providers.NewClient(all, slog.New(slog.DiscardHandler))
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) {
		identity.Services = c.Identity.Services
		c.Identity = identity
	}})
	f := &ProviderFixture{&apitest.Rest{T: t, Server: s}, cfg.HTTP.RootCAs}
	f.As(f.Admin).OK("PUT", "", fmt.Sprintf(`{"redirect_uris":[%q]}`, LandingURL))
	return f
}

// Manage sends a request to the management API of the application and checks its status.
func (f *ProviderFixture) Manage(method, path string, body any, status int) string {
	f.Helper()
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body)
	}
	a, err := f.Do(method, "/management/orgs"+strings.Replace(f.App, "/sandbox", "/apps/sandbox", 1)+path, f.Admin, string(text))
	if err != nil || a.Status != status {
		f.Fatalf("%s %s: %v %d %s", method, path, err, a.Status, a.Body)
	}
	return a.Body
}

// LinkFixture is a server with the OpenID Connect provider "id", whose addresses are trusted.
type LinkFixture struct {
	*ProviderFixture
	Issuer      *apitest.Issuer
	AdminClient *apitest.Rest
}

// NewLinkFixture starts an issuer and a server that trusts it.
func NewLinkFixture(t *testing.T) *LinkFixture {
	t.Helper()
	issuer := apitest.StartIssuer(t)
	f := &LinkFixture{ProviderFixture: NewProviderFixture(t, issuer.Server, true), Issuer: issuer}
	f.AdminClient = f.As(f.Admin)
	f.Manage("POST", "/sia-provider?provider_key=id", map[string]any{"issuer": issuer.URL, "client_ids": "web"}, 200)
	Succeeds(f.AdminClient, "PUT", "", fmt.Sprintf(`{"sign_in_settings":{"trustedEmailIssuers":[%q]}}`, issuer.URL))
	return f
}

// IDToken returns an ID token for subject. The address counts as verified unless it is empty.
func (f *LinkFixture) IDToken(subject, email string) string {
	return f.Issuer.Sign("web", map[string]any{"sub": subject, "email": email, "email_verified": email != ""})
}

// SignInPath returns the path that signs in with the token that [LinkFixture.IDToken] returns.
func (f *LinkFixture) SignInPath(subject, email string) string {
	return "/auth/id?id_token=" + f.IDToken(subject, email)
}
