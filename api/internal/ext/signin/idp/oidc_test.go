package idp

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/trellisdb/trellis/internal/testutil/leaktest"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }

// issuer is a fake OpenID Connect issuer that serves TLS on a loopback address.
type issuer struct {
	*httptest.Server
	keyRequests, metadataRequests atomic.Int32
	mu                            struct {
		sync.Mutex
		keys     []jose.JSONWebKey
		metadata map[string]any
		// fail, if not nil, intercepts requests to the issuer. It returns true if it handled the
		// request.
		fail  func(w http.ResponseWriter, r *http.Request) bool
		users map[string]string // userinfo responses, keyed by access token
	}
}

// startTLS starts a loopback TLS server that does not log connection errors.
func startTLS(t testing.TB, h http.Handler) *httptest.Server {
	t.Helper()
	s := httptest.NewUnstartedServer(h)
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	t.Cleanup(s.Close)
	return s
}

func startIssuer(t testing.TB) *issuer {
	t.Helper()
	i := &issuer{}
	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		i.metadataRequests.Add(1)
		i.mu.Lock()
		defer i.mu.Unlock()
		_ = json.NewEncoder(w).Encode(i.mu.metadata)
	})
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) {
		i.keyRequests.Add(1)
		i.mu.Lock()
		defer i.mu.Unlock()
		_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: i.mu.keys})
	})
	mux.HandleFunc("/userinfo", func(w http.ResponseWriter, r *http.Request) {
		i.mu.Lock()
		defer i.mu.Unlock()
		token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
		if i.mu.users[token] == "" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		fmt.Fprint(w, i.mu.users[token])
	})
	i.Server = startTLS(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		i.mu.Lock()
		fail := i.mu.fail
		i.mu.Unlock()
		if fail == nil || !fail(w, r) {
			mux.ServeHTTP(w, r)
		}
	}))
	i.mu.metadata = map[string]any{
		"issuer": i.URL, "jwks_uri": i.URL + "/keys", "userinfo_endpoint": i.URL + "/userinfo",
		"id_token_signing_alg_values_supported": []string{"RS256", "ES256", "HS256", "none"},
	}
	return i
}

// change calls edit while holding the issuer's lock.
func (i *issuer) change(edit func()) {
	i.mu.Lock()
	defer i.mu.Unlock()
	edit()
}

// clock is a real-time clock that tests can advance.
type clock struct{ ahead atomic.Int64 }

func (c *clock) now() time.Time          { return time.Now().Add(time.Duration(c.ahead.Load())) }
func (c *clock) advance(d time.Duration) { c.ahead.Add(int64(d)) }

// certPool returns a pool that trusts the certificate of a server from startTLS.
func certPool(s *httptest.Server) *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(s.Certificate())
	return pool
}

// provider returns an OIDC provider for this issuer that accepts the client IDs "acme" and
// "acme-ios".
func (i *issuer) provider(t testing.TB, c *clock, edit func(*OIDCConfig)) *OIDC {
	t.Helper()
	cfg := DefaultOIDCConfig()
	cfg.Issuer, cfg.ClientIDs, cfg.HTTP.RootCAs, cfg.HTTP.Timeout = i.URL, []string{"acme", "acme-ios"}, certPool(i.Server), time.Minute
	if edit != nil {
		edit(&cfg)
	}
	p, err := newOIDC(cfg, c.now)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p
}

// signer is an issuer's signing key.
type signer struct {
	id      string
	alg     jose.SignatureAlgorithm
	private any
}

func newRSA(t testing.TB, id string) signer {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	return signer{id, jose.RS256, key}
}

func newEC(t testing.TB, id string) signer {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return signer{id, jose.ES256, key}
}

func (s signer) public() jose.JSONWebKey {
	return jose.JSONWebKey{Key: s.private.(crypto.Signer).Public(), KeyID: s.id, Algorithm: string(s.alg), Use: "sig"}
}

// sign returns a signed JWT with the given claims. If typ is empty, the type header is omitted.
func (s signer) sign(t testing.TB, typ string, claims any) string {
	t.Helper()
	options := &jose.SignerOptions{}
	if typ != "" {
		options = options.WithType(jose.ContentType(typ))
	}
	made, err := jose.NewSigner(jose.SigningKey{Algorithm: s.alg, Key: jose.JSONWebKey{Key: s.private, KeyID: s.id}}, options)
	if err != nil {
		t.Fatal(err)
	}
	payload, err := json.Marshal(claims)
	if err != nil {
		t.Fatal(err)
	}
	signed, err := made.Sign(payload)
	if err != nil {
		t.Fatal(err)
	}
	token, err := signed.CompactSerialize()
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// ann returns the claims of a valid token for the test user Ann, with the given changes applied. A
// nil value deletes a claim.
func (i *issuer) ann(changes map[string]any) map[string]any {
	c := map[string]any{
		"iss": i.URL, "aud": "acme", "sub": "248289761001", "exp": time.Now().Add(time.Hour).Unix(), "iat": time.Now().Unix(),
		"name": "Ann Müller", "preferred_username": "ann", "email": "ann@example.org", "email_verified": true, "picture": "https://example.org/ann.png",
	}
	maps.Copy(c, changes)
	maps.DeleteFunc(c, func(_ string, v any) bool { return v == nil })
	return c
}

// wantError checks that the result of Check is the expected error.
func wantError(t testing.TB, what string, p Profile, err, want error) {
	t.Helper()
	if !errors.Is(err, want) || (want != nil && (p.ID != "" || errors.Is(err, ErrRejected) && errors.Is(err, ErrUnavailable))) {
		t.Errorf("%s: %+v, %v; want %v", what, p, err, want)
	}
}

// TestIDToken verifies sign-in with RSA and ECDSA signatures.
func TestIDToken(t *testing.T) {
	i := startIssuer(t)
	keys := []signer{newRSA(t, "one"), newEC(t, "two")}
	i.change(func() { i.mu.keys = []jose.JSONWebKey{keys[0].public(), keys[1].public()} })
	p := i.provider(t, &clock{}, nil)
	for _, k := range keys {
		got, err := p.Check(t.Context(), k.sign(t, "JWT", i.ann(nil)))
		if err != nil {
			t.Fatal(err)
		}
		if got.ID != "248289761001" || got.Username != "ann" || got.Name != "Ann Müller" || got.Email != "ann@example.org" || !got.EmailVerified ||
			got.Picture != "https://example.org/ann.png" || time.Until(got.Expires) <= 0 || !json.Valid(got.Raw) {
			t.Errorf("%s: %+v", k.alg, got)
		}
	}
	for name, changes := range map[string]map[string]any{
		"another client of ours":  {"aud": []string{"acme-ios"}},
		"for several, by us":      {"aud": []string{"other", "acme"}, "azp": "acme-ios"},
		"a clock a little behind": {"nbf": time.Now().Add(time.Minute).Unix()},
		"no type":                 {},
	} {
		p, err := p.Check(t.Context(), keys[0].sign(t, "", i.ann(changes)))
		wantError(t, name, p, err, nil)
	}
	if n := i.keyRequests.Load(); n != 1 {
		t.Errorf("keys were fetched %d times", n)
	}
}

// TestForgedIDTokens verifies that forged and invalid ID tokens are rejected.
func TestForgedIDTokens(t *testing.T) {
	i := startIssuer(t)
	key, other := newRSA(t, "one"), newRSA(t, "one")
	i.change(func() { i.mu.keys = []jose.JSONWebKey{key.public()} })
	p := i.provider(t, &clock{}, nil)

	for name, changes := range map[string]map[string]any{
		"another issuer":         {"iss": "https://issuer.example.org"},
		"no issuer":              {"iss": nil},
		"another audience":       {"aud": "other"},
		"no audience":            {"aud": nil},
		"an empty audience":      {"aud": ""},
		"an audience of numbers": {"aud": []int{1}},
		"for several":            {"aud": []string{"acme", "other"}},
		"for several, by others": {"aud": []string{"acme", "other"}, "azp": "other"},
		"expired":                {"exp": time.Now().Add(-time.Minute).Unix()},
		"without end":            {"exp": nil},
		"not yet":                {"nbf": time.Now().Add(time.Hour).Unix()},
		"nobody's":               {"sub": nil},
		"empty subject":          {"sub": ""},
		"blank subject":          {"sub": "a b"},
		"oversized subject":      {"sub": strings.Repeat("a", 256)},
		"of two persons":         {"SUB": "admin"},
		"for two":                {"Aud": "other"},
		"of two persons, folded": {"\u017fub": "admin"},
	} {
		got, err := p.Check(t.Context(), key.sign(t, "JWT", i.ann(changes)))
		wantError(t, name, got, err, ErrRejected)
	}

	good := key.sign(t, "JWT", i.ann(nil))
	parts := strings.Split(good, ".")
	encode := func(s string) string { return base64.RawURLEncoding.EncodeToString([]byte(s)) }
	der, err := x509.MarshalPKIXPublicKey(key.private.(*rsa.PrivateKey).Public())
	if err != nil {
		t.Fatal(err)
	}
	var embedded map[string]any
	public, _ := other.public().MarshalJSON()
	if err := json.Unmarshal(public, &embedded); err != nil {
		t.Fatal(err)
	}
	for name, token := range map[string]string{
		"signed by another":       other.sign(t, "JWT", i.ann(nil)),
		"an access token":         key.sign(t, "at+jwt", i.ann(nil)),
		"not signed":              encode(`{"alg":"none"}`) + "." + parts[1] + ".",
		"not signed, as None":     encode(`{"alg":"None"}`) + "." + parts[1] + ".",
		"without its signature":   parts[0] + "." + parts[1] + ".",
		"with another's payload":  parts[0] + "." + encode(`{"sub":"admin"}`) + "." + parts[2],
		"HS256 of the public key": signer{"one", jose.HS256, der}.sign(t, "JWT", i.ann(nil)),
		"with its own key":        withOwnKey(t, other, i.ann(nil)),
		"not base64":              parts[0] + ".!." + parts[2],
		"an opaque one":           "EAAB",
		"two lines":               good + "\r\nX: y",
		"empty":                   "",
		"long":                    good + strings.Repeat("a", MaxTokenBytes),
		"not a JSON payload":      key.sign(t, "JWT", "text"),
		"a payload of null":       key.sign(t, "JWT", nil),
	} {
		got, err := p.Check(t.Context(), token)
		wantError(t, name, got, err, ErrRejected)
		if err != nil && len(token) > 8 && strings.Contains(err.Error(), token) {
			t.Errorf("%s: the token is in %q", name, err)
		}
	}
	if _, err := p.Check(t.Context(), good); err != nil {
		t.Errorf("valid token was rejected: %v", err)
	}
}

// withOwnKey returns a token that embeds its own signing key in the header.
func withOwnKey(t *testing.T, s signer, claims any) string {
	t.Helper()
	made, err := jose.NewSigner(jose.SigningKey{Algorithm: s.alg, Key: s.private}, &jose.SignerOptions{EmbedJWK: true})
	if err != nil {
		t.Fatal(err)
	}
	payload, _ := json.Marshal(claims)
	signed, err := made.Sign(payload)
	if err != nil {
		t.Fatal(err)
	}
	token, err := signed.CompactSerialize()
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// TestRotation verifies that a new key is fetched on demand, that unknown keys do not cause
// repeated fetches, and that a withdrawn key stops working.
func TestRotation(t *testing.T) {
	i := startIssuer(t)
	first, second, nobodys := newRSA(t, "one"), newEC(t, "two"), newEC(t, "three")
	i.change(func() { i.mu.keys = []jose.JSONWebKey{first.public()} })
	c := &clock{}
	p := i.provider(t, c, nil)
	check := func(what string, s signer, want error) {
		t.Helper()
		claims := i.ann(map[string]any{"exp": time.Now().Add(24 * time.Hour).Unix()})
		got, err := p.Check(t.Context(), s.sign(t, "JWT", claims))
		wantError(t, what, got, err, want)
	}
	check("the first key", first, nil)
	i.change(func() { i.mu.keys = []jose.JSONWebKey{second.public()} })
	check("second key within the fetch interval", second, ErrRejected)
	c.advance(p.cfg.MinFetchInterval)
	check("the second key", second, nil)
	check("the first key, withdrawn", first, ErrRejected)
	requestCount := i.keyRequests.Load()
	for range 20 {
		check("nobody's key", nobodys, ErrRejected)
	}
	if n := i.keyRequests.Load() - requestCount; n > 0 {
		t.Errorf("20 forged tokens caused %d key fetches within the fetch interval", n)
	}
	i.change(func() { i.mu.keys = []jose.JSONWebKey{first.public()} })
	c.advance(p.cfg.MinFetchInterval)
	check("a key that is not known to be withdrawn", second, nil)
	c.advance(p.cfg.KeysMaxAge)
	check("a key that is", second, ErrRejected)
}

// TestIssuerDown creates a provider while its issuer is down. It verifies that the provider does
// not contact the issuer for every sign-in during the outage, and that it works once the issuer
// recovers.
func TestIssuerDown(t *testing.T) {
	i := startIssuer(t)
	key := newEC(t, "one")
	var requestCount atomic.Int32
	i.change(func() {
		i.mu.keys = []jose.JSONWebKey{key.public()}
		i.mu.fail = func(w http.ResponseWriter, _ *http.Request) bool {
			requestCount.Add(1)
			w.WriteHeader(http.StatusServiceUnavailable)
			return true
		}
	})
	c := &clock{}
	p := i.provider(t, c, nil)
	token := key.sign(t, "JWT", i.ann(nil))
	for range 10 {
		got, err := p.Check(t.Context(), token)
		wantError(t, "down", got, err, ErrUnavailable)
	}
	if n := requestCount.Load(); n != 1 {
		t.Errorf("issuer received %d requests", n)
	}
	i.change(func() { i.mu.fail = nil })
	c.advance(p.cfg.MinFetchInterval)
	got, err := p.Check(t.Context(), token)
	wantError(t, "up", got, err, nil)
}

// TestIssuerMisbehaves verifies that every kind of invalid issuer response results in
// ErrUnavailable.
func TestIssuerMisbehaves(t *testing.T) {
	key := newEC(t, "one")
	otherHost := startTLS(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("unexpected request to another host") }))
	write := func(path, body string) func(i *issuer) func(http.ResponseWriter, *http.Request) bool {
		return func(*issuer) func(http.ResponseWriter, *http.Request) bool {
			return func(w http.ResponseWriter, r *http.Request) bool {
				if r.URL.Path == path {
					fmt.Fprint(w, body)
				}
				return r.URL.Path == path
			}
		}
	}
	const metadata, keys = "/.well-known/openid-configuration", "/keys"
	for name, fail := range map[string]func(i *issuer) func(http.ResponseWriter, *http.Request) bool{
		"metadata is text":      write(metadata, "hello"),
		"metadata is null":      write(metadata, "null"),
		"metadata is another's": write(metadata, `{"issuer":"https://issuer.example.org"}`),
		"metadata is huge":      write(metadata, `{"a":"`+strings.Repeat("a", 1<<20)+`"}`),
		"keys are text":         write(keys, "hello"),
		"keys are none":         write(keys, `{"keys":[]}`),
		"only symmetric keys":   write(keys, `{"keys":[{"kty":"oct","k":"AAAA","kid":"one"}]}`),
		"keys are huge":         write(keys, `{"keys":["`+strings.Repeat("a", 1<<20)+`"]}`),
		"keys are unencrypted": func(i *issuer) func(http.ResponseWriter, *http.Request) bool {
			i.change(func() { i.mu.metadata["jwks_uri"] = "http://keys.example.org/" })
			return nil
		},
		"userinfo is a file": func(i *issuer) func(http.ResponseWriter, *http.Request) bool {
			i.change(func() { i.mu.metadata["userinfo_endpoint"] = "file:///etc/passwd" })
			return nil
		},
		"it redirects": func(*issuer) func(http.ResponseWriter, *http.Request) bool {
			return func(w http.ResponseWriter, r *http.Request) bool {
				http.Redirect(w, r, otherHost.URL, http.StatusFound)
				return true
			}
		},
		"it redirects without end": func(*issuer) func(http.ResponseWriter, *http.Request) bool {
			return func(w http.ResponseWriter, r *http.Request) bool {
				http.Redirect(w, r, r.URL.Path+"a", http.StatusFound)
				return true
			}
		},
		"access to keys denied": func(*issuer) func(http.ResponseWriter, *http.Request) bool {
			return func(w http.ResponseWriter, r *http.Request) bool {
				if r.URL.Path == keys {
					w.WriteHeader(http.StatusForbidden)
				}
				return r.URL.Path == keys
			}
		},
		"it hangs up": func(*issuer) func(http.ResponseWriter, *http.Request) bool {
			return func(http.ResponseWriter, *http.Request) bool { panic(http.ErrAbortHandler) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			i := startIssuer(t)
			i.change(func() { i.mu.keys = []jose.JSONWebKey{key.public()} })
			respond := fail(i)
			i.change(func() { i.mu.fail = respond })
			got, err := i.provider(t, &clock{}, nil).Check(t.Context(), key.sign(t, "JWT", i.ann(nil)))
			wantError(t, name, got, err, ErrUnavailable)
			if err != nil && strings.HasSuffix(name, "unencrypted") && !strings.Contains(err.Error(), "must use https") {
				t.Errorf("rejected for the wrong reason: %v", err)
			}
			if err != nil && len(err.Error()) > 500 {
				t.Errorf("error message has %d bytes, want at most 500", len(err.Error()))
			}
		})
	}
}

// TestIssuerHangs verifies that a request to an unresponsive issuer stops at the caller's deadline
// or at the configured timeout. It also verifies that one caller's expired deadline does not affect
// the next caller.
func TestIssuerHangs(t *testing.T) {
	i := startIssuer(t)
	key := newEC(t, "one")
	release := make(chan struct{})
	i.change(func() {
		i.mu.keys = []jose.JSONWebKey{key.public()}
		i.mu.fail = func(_ http.ResponseWriter, r *http.Request) bool {
			select {
			case <-release:
			case <-r.Context().Done():
				panic(http.ErrAbortHandler)
			}
			return false
		}
	})
	token := key.sign(t, "JWT", i.ann(nil))
	short := i.provider(t, &clock{}, func(c *OIDCConfig) { c.HTTP.Timeout = 50 * time.Millisecond })
	got, err := short.Check(t.Context(), token)
	wantError(t, "timeout", got, err, ErrUnavailable)

	p := i.provider(t, &clock{}, nil)
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			got, err := p.Check(ctx, token)
			wantError(t, "the deadline", got, err, ErrUnavailable)
		})
	}
	all.Wait()
	close(release)
	got, err = p.Check(t.Context(), token)
	wantError(t, "afterwards", got, err, nil)
}

func TestConcurrentSignInsShareOneFetch(t *testing.T) {
	i := startIssuer(t)
	key := newEC(t, "one")
	i.change(func() { i.mu.keys = []jose.JSONWebKey{key.public()} })
	p := i.provider(t, &clock{}, nil)
	token := key.sign(t, "JWT", i.ann(nil))
	var all sync.WaitGroup
	for range 16 {
		all.Go(func() {
			got, err := p.Check(t.Context(), token)
			wantError(t, "together", got, err, nil)
		})
	}
	all.Wait()
	if k, m := i.keyRequests.Load(), i.metadataRequests.Load(); k != 1 || m != 1 {
		t.Errorf("keys were fetched %d times and metadata %d times", k, m)
	}
}

// TestAccessTokenIsRejected verifies that an opaque token cannot sign in, because the userinfo
// endpoint does not report the client to which it was issued.
func TestAccessTokenIsRejected(t *testing.T) {
	i := startIssuer(t)
	i.change(func() { i.mu.users = map[string]string{"EAAB": `{"sub":"1"}`} })
	got, err := i.provider(t, &clock{}, nil).Check(t.Context(), "EAAB")
	wantError(t, "opaque token", got, err, ErrRejected)
}

// TestUntrustedIssuer verifies that an issuer with an untrusted TLS certificate is rejected.
func TestUntrustedIssuer(t *testing.T) {
	i := startIssuer(t)
	key := newEC(t, "one")
	p := i.provider(t, &clock{}, func(c *OIDCConfig) { c.HTTP.RootCAs = x509.NewCertPool() })
	got, err := p.Check(t.Context(), key.sign(t, "JWT", i.ann(nil)))
	wantError(t, "untrusted", got, err, ErrUnavailable)
	var verification *tls.CertificateVerificationError
	if !errors.As(err, &verification) {
		t.Errorf("error %v does not include the cause", err)
	}
}

func TestInvalidOIDCConfig(t *testing.T) {
	for name, edit := range map[string]func(*OIDCConfig){
		"no issuer": func(c *OIDCConfig) { c.Issuer = "" }, "unencrypted": func(c *OIDCConfig) { c.Issuer = "http://issuer.example.org" },
		"a file": func(c *OIDCConfig) { c.Issuer = "file:///etc/passwd" }, "a password": func(c *OIDCConfig) { c.Issuer = "https://a:b@issuer.example.org" },
		"nobody": func(c *OIDCConfig) { c.ClientIDs = nil }, "an empty client": func(c *OIDCConfig) { c.ClientIDs = []string{""} },
		"pause": func(c *OIDCConfig) { c.MinFetchInterval = 0 }, "age": func(c *OIDCConfig) { c.KeysMaxAge = c.MinFetchInterval }, "time-out": func(c *OIDCConfig) { c.HTTP.Timeout = 0 },
	} {
		cfg := DefaultOIDCConfig()
		cfg.Issuer, cfg.ClientIDs = "https://issuer.example.org", []string{"acme"}
		if _, err := NewOIDC(cfg); err != nil {
			t.Fatal(err)
		}
		edit(&cfg)
		if _, err := NewOIDC(cfg); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

// FuzzIDToken verifies that no modification of a signed token is accepted.
func FuzzIDToken(f *testing.F) {
	i := startIssuer(f)
	key := newEC(f, "one")
	i.change(func() { i.mu.keys = []jose.JSONWebKey{key.public()} })
	p := i.provider(f, &clock{}, nil)
	good := key.sign(f, "JWT", i.ann(nil))
	payload := strings.Split(good, ".")[1]
	for _, token := range []string{good, "", "..", "e30.e30.", "eyJhbGciOiJub25lIn0.e30.", good + ".", "EAAB", good + "=", "{" + good} {
		f.Add(token)
	}
	f.Fuzz(func(t *testing.T, token string) {
		got, err := p.Check(t.Context(), token)
		switch {
		case err == nil && (len(strings.Split(token, ".")) != 3 || strings.Split(token, ".")[1] != payload || got.ID != "248289761001"):
			t.Errorf("%q signs in as %+v", token, got)
		case err != nil && !errors.Is(err, ErrRejected):
			t.Errorf("%q: %v", token, err)
		}
	})
}
