package wire

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"net/http"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// SessionPath is the path prefix under which the API is also served with the portal's cookie
	// authentication.
	SessionPath = cookiePath + "api/"

	cookiePath   = "/portal/"
	cookiePrefix = "trellis-portal-"
	keyHeader    = "X-Portal-Key"
	// keyParam is the query parameter that carries the session key in download requests, for which
	// browsers cannot send custom headers.
	keyParam = "portal_key"
	keyBytes = 32
)

// Session represents a browser's portal sign-in for the duration of one request.
//
// The credential is split in two. The cookie holds the encrypted token and is not readable by
// scripts. The portal page holds the decryption key, which other origins cannot read. Without the
// key, the cookie is useless to a malicious page that makes the browser send it, or to a server
// that receives it on another port of the same host.
type Session struct {
	fh     *fasthttp.RequestCtx
	key    cipher.AEAD // cipher for the cookie; nil if the request has no valid key
	token  string      // decrypted access token; empty if no cookie can be decrypted with the key
	origin string      // origin of the page, if the browser sent it
}

// OpenSession rewrites a request under [SessionPath] into an ordinary API request that uses the
// cookie's token as a bearer token, so that handlers, limits and other nodes need no special
// handling. It returns nil for any other request. The caller must call [Session.Admit] before
// running a handler and [Session.Close] after the response is built.
func OpenSession(fh *fasthttp.RequestCtx) *Session {
	h := &fh.Request.Header
	if !bytes.HasPrefix(h.RequestURI(), []byte(SessionPath)) {
		return nil
	}
	target := string(h.RequestURI()[len(SessionPath)-1:])
	key := string(h.Peek(keyHeader))
	if path, query, _ := strings.Cut(target, "?"); fh.IsGet() && strings.HasPrefix(query, keyParam+"=") {
		key, query, _ = strings.Cut(query[len(keyParam)+1:], "&")
		target = path + "?" + query
	}
	s := &Session{fh: fh, key: parseKey(key), origin: string(h.Peek("Origin"))}
	s.token = s.unseal()
	fh.Request.SetRequestURI(target)
	h.DelAllCookies()
	// Remove the Origin header from the request, so that the response never gets CORS headers that
	// allow credentials. Removing the CORS headers afterward, in Session.Close, would not be
	// enough, because that does not work for a streamed response relayed from another node.
	for _, name := range []string{"Authorization", keyHeader, "Origin", "Referer"} {
		h.Del(name)
	}
	if s.token != "" {
		h.Set("Authorization", "Bearer "+s.token)
	}
	return s
}

// parseKey returns the cipher for a hex-encoded key, or nil if the key is invalid.
func parseKey(text string) cipher.AEAD {
	key, err := hex.DecodeString(text)
	if err != nil || len(key) != keyBytes {
		return nil
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil
	}
	return aead
}

// unseal returns the token from the first portal cookie that the session key can decrypt. A request
// can have several portal cookies, because browsers also send the cookies set by servers on other
// ports of the same host.
func (s *Session) unseal() string {
	for name, value := range s.fh.Request.Header.Cookies() {
		if s.key == nil || !bytes.HasPrefix(name, []byte(cookiePrefix)) {
			continue
		}
		sealed, err := base64.RawURLEncoding.AppendDecode(nil, value)
		if err != nil {
			continue
		}
		// Validate the token before using it in a header, because a client can encrypt arbitrary
		// data with its own key.
		if token, err := s.key.Open(nil, nil, sealed, nil); err == nil && !bytes.ContainsFunc(token, func(c rune) bool { return c <= ' ' || c == ',' || c > '~' }) {
			return string(token)
		}
	}
	return ""
}

// Admit associates r with the session, or returns an error if the request is not allowed. Without a
// valid cookie, only sign-in is allowed.
func (s *Session) Admit(r *Request) error {
	jsonp := r.callback != ""
	r.session, r.callback = s, ""
	switch site := r.Header("Sec-Fetch-Site"); {
	case s.key == nil, site == "cross-site", site == "same-site":
		return fault.New(fault.ForbiddenOperation, "%s may be used only by the portal page", SessionPath)
	case jsonp:
		return fault.New(fault.ForbiddenOperation, "requests to %s must not use a JSONP callback", SessionPath)
	case r.HasQuery("access_token"), r.HasQuery("client_secret"):
		return fault.New(fault.ForbiddenOperation, "requests to %s must not use credentials other than the session cookie", SessionPath)
	case s.token == "" && (r.method != "POST" || r.path != "/management/token"):
		return fault.New(fault.BadAccessToken, "not signed in to the portal")
	}
	return nil
}

// Close adjusts the response headers so that other origins cannot read the response, caches do not
// store it, and the browser does not prompt for a password.
func (s *Session) Close() {
	h := &s.fh.Response.Header
	h.Del("Access-Control-Allow-Origin")
	h.Del("WWW-Authenticate")
	h.Set("Cache-Control", "no-store")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
}

// InSession reports whether the request belongs to a portal [Session]. The response to such a
// request must not contain an administrator's token.
func (r *Request) InSession() bool { return r.session != nil }

// SetSessionToken stores a token in the session cookie. The request must belong to a session.
// SetSessionToken does nothing unless the request is a POST or a PUT, because the cookie's name is
// derived from the Origin header, which browsers omit from GET requests.
func (r *Request) SetSessionToken(token string, lifeSeconds int64) {
	if s := r.session; token != s.token && (r.method == "POST" || r.method == "PUT") {
		r.setCookie(base64.RawURLEncoding.EncodeToString(s.key.Seal(nil, nil, []byte(token), nil)), int(lifeSeconds))
	}
}

// ClearSessionToken deletes the session cookie. The request must belong to a session.
func (r *Request) ClearSessionToken() { r.setCookie("", -1) }

func (r *Request) setCookie(value string, maxAge int) {
	origin := r.session.origin
	cookie := http.Cookie{
		// Give each origin its own cookie name, because browsers share cookies between all ports of
		// a host.
		Name:  fmt.Sprintf("%s%08x", cookiePrefix, crc32.ChecksumIEEE([]byte(origin))),
		Value: value, Path: cookiePath, MaxAge: maxAge, HttpOnly: true, SameSite: http.SameSiteStrictMode,
		// If the page's origin uses HTTPS, the client is using TLS even if the proxy in front of
		// this server does not report it.
		Secure: r.secure || strings.HasPrefix(origin, "https://"),
	}
	// If the public base URL includes a path, a proxy serves the API under that path, so the
	// cookie's path must start with it too.
	if basePath, ok := strings.CutPrefix(r.limits.BaseURL, origin+"/"); ok {
		cookie.Path = "/" + basePath + cookiePath
	}
	r.SetResponseHeader("Set-Cookie", cookie.String())
}
