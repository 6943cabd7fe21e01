package pages

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"net/http"
	"net/url"
	"path"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
)

// AuthRequest holds the OpenID Connect and PKCE parameters of one sign-in at an external identity
// provider.
type AuthRequest struct {
	State    string // OAuth state parameter; contains the encrypted payload given to StartAuthRequest
	Nonce    string // value that the ID token's nonce claim must have
	Verifier string // PKCE code_verifier
}

const (
	stateLifetime = 15 * time.Minute // time allowed for signing in at the provider

	// maxStatePayload is the maximum size, in bytes, of the data carried in an OAuth state
	// parameter. Identity providers limit the length of that parameter.
	maxStatePayload = 2 << 10
)

// StartAuthRequest returns the parameters and the Set-Cookie header for redirecting a browser to an
// identity provider. The payload is data that the caller needs again when the browser returns to
// callbackURL. [Site.FinishAuthRequest] recovers it, but only for a request from the same browser
// to that URL. StartAuthRequest returns an IllegalArgument error if the payload is too long.
//
// The server stores nothing: the payload is encrypted with the server's key, bound to the cookie
// and sent in the state parameter. The cookie is SameSite=Lax because the callback is a cross-site
// navigation.
func (s *Site) StartAuthRequest(v Visit, callbackURL string, payload []byte) (AuthRequest, Header, error) {
	if len(payload) > maxStatePayload {
		return AuthRequest{}, Header{}, fault.New(fault.IllegalArgument, "redirect_uri and state are too long for sign-in with an identity provider (%d bytes, maximum %d)", len(payload), maxStatePayload)
	}
	name := v.cookieName("signin")
	value := randomString(cookieBytes)
	if existing := v.cookies(name); len(existing) > 0 {
		value = existing[0] // Reuse the cookie, because another tab may have a sign-in in progress.
	}
	plain := binary.BigEndian.AppendUint64(nil, uint64(s.cfg.Now().Add(stateLifetime).UnixMilli()))
	sealed := stateCipher(s.cfg.Keys[0]).Seal(nil, nil, append(plain, payload...), stateAdditionalData(value, callbackURL))
	cookie := http.Cookie{
		Name: name, Value: value, MaxAge: int(stateLifetime / time.Second), HttpOnly: true, Secure: v.secure(), SameSite: http.SameSiteLaxMode,
	}
	if v.secure() {
		cookie.Path = "/"
	} else if at, err := url.Parse(callbackURL); err == nil {
		cookie.Path = path.Dir(at.EscapedPath())
	}
	return authRequest(s.cfg.Keys[0], value, base64.RawURLEncoding.EncodeToString(sealed)), Header{"Set-Cookie", cookie.String()}, nil
}

// FinishAuthRequest decrypts the state parameter received at callbackURL, and returns the payload
// and the original request parameters. It returns false if the state has expired or was not created
// by [Site.StartAuthRequest] for this browser and URL.
func (s *Site) FinishAuthRequest(v Visit, callbackURL, state string) (payload []byte, a AuthRequest, ok bool) {
	sealed, err := base64.RawURLEncoding.Strict().DecodeString(state)
	if err != nil {
		return nil, AuthRequest{}, false
	}
	for _, value := range v.cookies(v.cookieName("signin")) {
		for _, key := range s.cfg.Keys {
			plain, err := stateCipher(key).Open(nil, nil, sealed, stateAdditionalData(value, callbackURL))
			if err == nil && len(plain) >= 8 && s.cfg.Now().UnixMilli() < int64(binary.BigEndian.Uint64(plain)) {
				return plain[8:], authRequest(key, value, state), true
			}
		}
	}
	return nil, AuthRequest{}, false
}

// authRequest derives the nonce and the PKCE verifier from the cookie and the state. They are
// unique per sign-in because the state contains a random value.
func authRequest(key auth.Key, cookie, state string) AuthRequest {
	derived := func(what string) string {
		h := hmac.New(sha256.New, key[:])
		_, _ = h.Write([]byte("away\x00" + what + "\x00" + cookie + "\x00" + state)) // hash.Write never returns an error.
		return base64.RawURLEncoding.EncodeToString(h.Sum(nil))
	}
	return AuthRequest{State: state, Nonce: derived("nonce"), Verifier: derived("verifier")}
}

// stateCipher returns the cipher for state parameters, which uses a random nonce for each message.
func stateCipher(formKey auth.Key) cipher.AEAD {
	key := auth.DeriveKey(formKey, "away")
	block, err := aes.NewCipher(key[:])
	if err != nil {
		panic(err) // This is unreachable, because the key has a valid AES length.
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		panic(err) // This is unreachable, because AES has the block size that GCM requires.
	}
	return aead
}

func stateAdditionalData(cookie, callbackURL string) []byte {
	return []byte(cookie + "\x00" + callbackURL)
}
