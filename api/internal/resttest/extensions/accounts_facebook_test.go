package extensions_test

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// fakeFacebook serves the Graph API and the keys of Limited Login for the app 4711, which has the
// setting "Require App Secret". The access token "ann" belongs to that app, and "foreign" to
// another one. It serves only the current version of the API.
type fakeFacebook struct {
	*httptest.Server
	key *rsa.PrivateKey
}

func startFakeFacebook(t *testing.T) *fakeFacebook {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	reject := func(w http.ResponseWriter, code int) {
		w.WriteHeader(http.StatusBadRequest)
		_, _ = fmt.Fprintf(w, `{"error":{"code":%d}}`, code)
	}
	mux := http.NewServeMux()
	// Every call needs the HMAC-SHA256 of its access token:
	// https://developers.facebook.com/docs/graph-api/securing-requests
	graph := func(path string, serve http.HandlerFunc) {
		mux.HandleFunc("GET /v26.0/"+path, func(w http.ResponseWriter, r *http.Request) {
			mac := hmac.New(sha256.New, []byte("s3same"))
			mac.Write([]byte(r.FormValue("access_token")))
			if r.FormValue("appsecret_proof") != hex.EncodeToString(mac.Sum(nil)) {
				reject(w, 100)
				return
			}
			serve(w, r)
		})
	}
	// The Graph API does not accept the tokens of Limited Login:
	// https://github.com/facebook/facebook-ios-sdk/issues/2365
	apps := map[string]string{"ann": "4711", "foreign": "815"}
	graph("debug_token", func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("access_token") != "4711|s3same" {
			reject(w, 190)
			return
		}
		app, valid := apps[r.FormValue("input_token")]
		_, _ = fmt.Fprintf(w, `{"data":{"app_id":%q,"is_valid":%t}}`, app, valid)
	})
	graph("me", func(w http.ResponseWriter, r *http.Request) {
		if apps[r.FormValue("access_token")] == "" {
			reject(w, 190)
			return
		}
		_, _ = io.WriteString(w, `{"id":"1000","name":"Ann","email":"ann@example.test","picture":{"data":{"url":"https://example.test/ann.png"}}}`)
	})
	// https://developers.facebook.com/documentation/facebook-login/ios/limited-login/token
	mux.HandleFunc("GET /.well-known/oauth/openid/jwks/{$}", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: key.Public(), KeyID: "k", Algorithm: "RS256", Use: "sig"}}})
	})
	s := httptest.NewTLSServer(mux)
	t.Cleanup(s.Close)
	return &fakeFacebook{s, key}
}

// limitedToken returns Ann's token of Limited Login. Entries in more override its claims.
func (f *fakeFacebook) limitedToken(t *testing.T, more map[string]any) string {
	t.Helper()
	claims := map[string]any{
		"iss": "https://www.facebook.com", "aud": "4711", "sub": "1000", "exp": time.Now().Add(time.Hour).Unix(), "nonce": "n",
		"name": "Ann", "email": "ann@example.test", "picture": "https://example.test/ann.png",
	}
	maps.Copy(claims, more)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.RS256, Key: jose.JSONWebKey{Key: f.key, KeyID: "k"}}, new(jose.SignerOptions).WithType("JWT"))
	if err != nil {
		t.Fatal(err)
	}
	token, err := jwt.Signed(signer).Claims(claims).Serialize()
	if err != nil {
		t.Fatal(err)
	}
	return token
}

func TestFacebookAcceptsBothKindsOfToken(t *testing.T) {
	t.Parallel()
	fake := startFakeFacebook(t)
	f := resttest.NewProviderFixtureWith(t, fake.Certificate(), func(cfg *idp.TenantsConfig, _ *providers.Config) {
		cfg.Facebook = strings.Replace(cfg.Facebook, "https://graph.facebook.com", fake.URL, 1)
	})
	f.Manage("POST", "/sia-provider?provider_key=facebook", map[string]any{"app_id": "4711", "app_secret": "s3same"}, 200)
	const path = "/auth/facebook?fb_access_token="
	valid := fake.limitedToken(t, nil)

	// Each token signs in the same user, with the same profile and without a verified address.
	const want = "fb_1000 <nil> map[email:ann@example.test id:1000 name:Ann picture:map[data:map[url:https://example.test/ann.png]]]"
	for _, token := range []string{valid, "ann", fake.limitedToken(t, map[string]any{"iss": "https://facebook.com"})} {
		a := f.Request("GET", path+token, "")
		user, _ := a.Fields["user"].(map[string]any)
		if got := fmt.Sprintf("%v %v %v", user["username"], user["email"], user["facebook"]); got != want {
			t.Errorf("%.20s: got %d %s, want the user %s", token, a.Status, a.Body, want)
		}
	}
	other := fake.limitedToken(t, map[string]any{"sub": "2000"})
	for name, token := range map[string]string{
		"access token of another app": "foreign",
		"ID token of another app":     fake.limitedToken(t, map[string]any{"aud": "815"}),
		"other issuer":                fake.limitedToken(t, map[string]any{"iss": "https://www.facebook.com.example.test"}),
		"expired":                     fake.limitedToken(t, map[string]any{"exp": 1}),
		"wrong signature":             other[:strings.LastIndex(other, ".")] + valid[strings.LastIndex(valid, "."):],
	} {
		a := f.Request("GET", path+url.QueryEscape(token), "")
		if a.Status != 400 || !strings.Contains(a.Body, "invalid access token") {
			t.Errorf("%s: got %d %s, want a rejection", name, a.Status, a.Body)
		}
	}
}
