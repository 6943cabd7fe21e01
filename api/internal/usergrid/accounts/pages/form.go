package pages

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
)

// FormField is the name of the form field that contains the CSRF token.
const FormField = "form_token"

// A form token consists of these fields, encoded as unpadded base64url:
//
//   - the expiry in Unix milliseconds (8 bytes)
//   - an HMAC-SHA-256 of the expiry, purpose, cookie and path (32 bytes)
const (
	formTokenBytes = 8 + sha256.Size

	cookieBytes = 16

	// maxCookies is the maximum number of cookies with the same name that are checked in one
	// request. A browser may send several, one for each parent directory of the page's path.
	maxCookies = 8
)

// VerifyForm checks that a form was submitted by the browser that loaded it. token is the value of
// [FormField]; the package documentation describes when it is required. On failure, VerifyForm
// returns an IllegalArgument error with a message for the user. The caller should then render the
// form again, because the token may simply have expired.
func (s *Site) VerifyForm(v Visit, purpose Purpose, token string) error {
	if declaresJSON(v.ContentType) {
		return nil
	}
	if v.isCrossSite() {
		return newMessage("form.crossSite").Err()
	}
	cookies := v.cookies(v.cookieName("form"))
	if v.FetchSite == "" && v.Origin == "" && len(cookies) == 0 {
		return nil
	}
	if len(cookies) == 0 {
		return newMessage("form.needsCookies").Err()
	}
	if !s.isValidToken(v, purpose, token) {
		return newMessage("form.expired").Err()
	}
	return nil
}

// HasValidToken reports whether token belongs to any form that this browser has loaded from the
// request's path. Unlike [Site.VerifyForm], it makes no exception for API clients.
func (s *Site) HasValidToken(v Visit, token string) bool {
	return slices.ContainsFunc(purposes, func(p Purpose) bool { return s.isValidToken(v, p, token) })
}

func (s *Site) isValidToken(v Visit, purpose Purpose, token string) bool {
	expires, mac, ok := readFormToken(token)
	if !ok || s.cfg.Now().UnixMilli() >= expires {
		return false
	}
	for _, cookie := range v.cookies(v.cookieName("form")) {
		for _, key := range s.cfg.Keys {
			if hmac.Equal(mac, formMAC(key, expires, purpose, cookie, v.Path)) {
				return true
			}
		}
	}
	return false
}

func readFormToken(token string) (expires int64, mac []byte, ok bool) {
	if len(token) != base64.RawURLEncoding.EncodedLen(formTokenBytes) {
		return 0, nil, false
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(token)
	if err != nil || len(b) != formTokenBytes {
		return 0, nil, false
	}
	return int64(binary.BigEndian.Uint64(b)), b[8:], true
}

// form returns the CSRF token and the Set-Cookie value for a form.
func (s *Site) form(v Visit, purpose Purpose) (token, cookie string) {
	name := v.cookieName("form")
	var value string
	if existing := v.cookies(name); len(existing) > 0 {
		value = existing[0]
	} else {
		value = randomString(cookieBytes)
	}
	expires := s.cfg.Now().Add(s.cfg.FormLifetime).UnixMilli()
	b := binary.BigEndian.AppendUint64(nil, uint64(expires))
	b = append(b, formMAC(s.cfg.Keys[0], expires, purpose, value, v.Path)...)
	c := http.Cookie{
		Name:  name,
		Value: value,
		// Omit Path so that the browser scopes the cookie to the page's directory. Unlike an
		// explicit path, this also works behind a proxy that strips a path prefix.
		MaxAge:   int(s.cfg.FormLifetime / time.Second),
		HttpOnly: true,
		Secure:   v.secure(),
		// With Strict, a link from webmail would arrive without the cookie. Its page would then
		// replace the cookie, and so invalidate the sign-in form that is open in another tab.
		SameSite: http.SameSiteLaxMode,
	}
	if v.secure() {
		c.Path = "/"
	}
	return base64.RawURLEncoding.EncodeToString(b), c.String()
}

func formMAC(key auth.Key, expires int64, purpose Purpose, cookie, path string) []byte {
	h := hmac.New(sha256.New, key[:])
	part := func(b []byte) { // hash.Write never returns an error.
		_, _ = h.Write(binary.BigEndian.AppendUint32(nil, uint32(len(b))))
		_, _ = h.Write(b)
	}
	part([]byte("form"))
	part(binary.BigEndian.AppendUint64(nil, uint64(expires)))
	part([]byte(purpose))
	part([]byte(cookie))
	part([]byte(path))
	return h.Sum(nil)
}

func randomString(bytes int) string {
	b := make([]byte, bytes)
	_, _ = rand.Read(b) // rand.Read never returns an error.
	return base64.RawURLEncoding.EncodeToString(b)
}

// declaresJSON reports whether a content type is JSON.
func declaresJSON(contentType string) bool {
	kind, _, err := mime.ParseMediaType(contentType)
	return err == nil && (kind == "application/json" || (strings.HasPrefix(kind, "application/") && strings.HasSuffix(kind, "+json")))
}

// isCrossSite reports whether the Sec-Fetch-Site or Origin header indicates a cross-site request.
func (v Visit) isCrossSite() bool {
	if v.FetchSite != "" && v.FetchSite != "same-origin" && v.FetchSite != "none" {
		return true
	}
	if v.Origin == "" || v.Origin == "null" {
		return false
	}
	// Compare only the hosts, because the schemes may differ behind a TLS-terminating proxy.
	host := hostOf(v.Origin)
	return host == "" || host != hostOf(v.BaseURL)
}

// hostOf returns the lowercase host of a URL, including the port unless it is the default. It
// returns "" if the URL has no host.
func hostOf(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return ""
	}
	return redirect.HostOf(u)
}

func (v Visit) secure() bool {
	return len(v.BaseURL) > 8 && strings.EqualFold(v.BaseURL[:8], "https://")
}

// cookieName returns the name of a cookie. Over HTTPS it adds the __Host- prefix, so that browsers
// accept the cookie only over TLS, and not from a site on a related domain. The prefix requires the
// path "/".
func (v Visit) cookieName(what string) string {
	if v.secure() {
		return "__Host-trellis-" + what
	}
	return "trellis-" + what
}

// cookies returns the well-formed values of the named cookie. Browsers send the one with the
// longest path first.
func (v Visit) cookies(name string) []string {
	if v.Cookie == "" {
		return nil
	}
	sent := http.Request{Header: http.Header{"Cookie": {v.Cookie}}}
	var values []string
	for _, c := range sent.CookiesNamed(name) {
		if b, err := base64.RawURLEncoding.Strict().DecodeString(c.Value); err == nil && len(b) == cookieBytes && len(values) < maxCookies {
			values = append(values, c.Value)
		}
	}
	return values
}
