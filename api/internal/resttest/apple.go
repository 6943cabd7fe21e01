package resttest

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/trellisdb/trellis/api/apitest"
)

// AppleTokenPrefix starts every refresh token of a [FakeApple].
const AppleTokenPrefix = "apple-refresh-"

// FakeApple is a fake of Sign in with Apple with the Services ID "web" and the bundle ID "ios". It
// has no authorization endpoint. Instead, a code of the client "web" is the nonce of its request,
// optionally followed by a dot and a subject.
type FakeApple struct {
	*apitest.Issuer
	Down atomic.Bool // whether revocations fail with status 503

	key *ecdsa.PrivateKey
	pem string
	mu  struct {
		sync.Mutex
		used   map[string]bool       // codes that have been redeemed
		grants map[string]appleGrant // by refresh token
	}
}

type appleGrant struct{ client, subject string }

// StartFakeApple starts a [FakeApple] that stops when the test ends.
func StartFakeApple(t *testing.T) *FakeApple {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	a := &FakeApple{Issuer: apitest.StartIssuer(t), key: key, pem: string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))}
	a.mu.used = map[string]bool{}
	a.mu.grants = map[string]appleGrant{}
	mux := http.NewServeMux()
	mux.Handle("/", a.Config.Handler)
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(map[string]any{
			"issuer": a.URL, "jwks_uri": a.URL + "/keys", "id_token_signing_alg_values_supported": []string{"ES256"},
			"authorization_endpoint": a.URL + "/auth/authorize", "token_endpoint": a.URL + "/auth/token", "token_endpoint_auth_methods_supported": []string{"client_secret_post"},
		})
	})
	mux.HandleFunc("POST /auth/token", a.redeem)
	mux.HandleFunc("POST /auth/revoke", a.revoke)
	a.Config.Handler = mux
	return a
}

// Settings returns the settings of a provider that uses the fake.
func (a *FakeApple) Settings() apitest.Object {
	return apitest.Object{
		"type": "apple", "issuer": a.URL, "client_ids": []string{"web", "ios"}, "team_id": "TEAM", "key_id": "KEY", "private_key": a.pem, "button": "Apple",
	}
}

// NativeSignIn returns the ID token and the authorization code that the app "ios" receives.
func (a *FakeApple) NativeSignIn(subject string) (idToken, code string) {
	return a.idToken(appleGrant{"ios", subject}, ""), "native" + rand.Text() + "." + subject
}

// IsAuthorized reports whether a user has a refresh token that has not been revoked.
func (a *FakeApple) IsAuthorized(subject string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, grant := range a.mu.grants {
		if grant.subject == subject {
			return true
		}
	}
	return false
}

// idToken returns an ID token. Apple never includes the user's name.
func (a *FakeApple) idToken(grant appleGrant, nonce string) string {
	mailbox := strings.ToLower(strings.TrimSuffix(grant.subject, "-1"))
	return a.Sign(grant.client, map[string]any{"sub": grant.subject, "nonce": nonce, "name": nil, "email": mailbox + "@relay.example", "email_verified": "true"})
}

// authenticates reports whether a form has a client secret that the team has signed for the client:
// https://developer.apple.com/documentation/signinwithapplerestapi/generate-and-validate-tokens
func (a *FakeApple) authenticates(r *http.Request) bool {
	secret, err := jwt.ParseSigned(r.PostFormValue("client_secret"), []jose.SignatureAlgorithm{jose.ES256})
	if err != nil {
		return false
	}
	var claims jwt.Claims
	if err := secret.Claims(a.key.Public(), &claims); err != nil {
		return false
	}
	client := r.PostFormValue("client_id")
	if err := claims.Validate(jwt.Expected{Issuer: "TEAM", Subject: client, AnyAudience: jwt.Audience{a.URL}, Time: time.Now()}); err != nil {
		return false
	}
	return client != "" && secret.Headers[0].KeyID == "KEY" && claims.Expiry != nil
}

func rejectAsApple(w http.ResponseWriter, code string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusBadRequest)
	_ = json.NewEncoder(w).Encode(map[string]string{"error": code})
}

// redeem accepts a code once, from its client, and with redirect_uri only if the authorization
// request had one:
// https://developer.apple.com/documentation/signinwithapplerestapi/generate-and-validate-tokens
func (a *FakeApple) redeem(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	code := r.PostFormValue("code")
	nonce, subject, _ := strings.Cut(code, ".")
	grant := appleGrant{"web", cmp.Or(subject, "Ann-1")}
	if strings.HasPrefix(code, "native") {
		grant.client = "ios"
	}
	hasRedirect := r.PostForm.Has("redirect_uri")
	switch {
	case !a.authenticates(r):
		rejectAsApple(w, "invalid_client")
	case r.PostFormValue("grant_type") != "authorization_code":
		rejectAsApple(w, "unsupported_grant_type")
	case a.mu.used[code], r.PostFormValue("client_id") != grant.client, hasRedirect != (grant.client == "web"):
		rejectAsApple(w, "invalid_grant")
	default:
		refresh := AppleTokenPrefix + rand.Text()
		a.mu.used[code] = true
		a.mu.grants[refresh] = grant
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]any{"access_token": "at", "token_type": "Bearer", "refresh_token": refresh, "id_token": a.idToken(grant, nonce)})
	}
}

// revoke ends the authorization to which a token belongs. It also responds with 200 if the token is
// invalid, so a test must check [FakeApple.IsAuthorized]:
// https://developer.apple.com/documentation/signinwithapplerestapi/revoke-tokens
func (a *FakeApple) revoke(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	revoked, isValid := a.mu.grants[r.PostFormValue("token")]
	switch {
	case a.Down.Load():
		w.WriteHeader(http.StatusServiceUnavailable)
	case !a.authenticates(r), isValid && revoked.client != r.PostFormValue("client_id"):
		rejectAsApple(w, "invalid_client")
	case r.PostFormValue("token") == "", r.PostFormValue("token_type_hint") != "refresh_token":
		rejectAsApple(w, "invalid_request")
	default:
		for token, grant := range a.mu.grants {
			if grant == revoked {
				delete(a.mu.grants, token)
			}
		}
	}
}
