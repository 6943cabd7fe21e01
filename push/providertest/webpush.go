package providertest

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// WebPush is a fake Web Push service. It also simulates the subscribed browsers by decrypting the
// messages that it receives. Devices are identified by the names passed to Subscribe. It follows
// RFC 8030, RFC 8291 and RFC 8292.
type WebPush struct {
	service
	browsers struct {
		sync.Mutex
		byDevice map[string]browser
		tokens   map[string]bool // distinct VAPID tokens received
	}
}

type browser struct {
	key    *ecdh.PrivateKey
	auth   []byte
	server string // VAPID key to which the subscription is bound; empty allows any key
}

// NewWebPush starts a fake Web Push service.
func NewWebPush(t testing.TB, options ...Option) *WebPush {
	t.Helper()
	s := &WebPush{}
	s.browsers.byDevice = map[string]browser{}
	s.browsers.tokens = map[string]bool{}
	s.start(t, http.HandlerFunc(s.serve), options)
	return s
}

// Subscribe creates a browser subscription and returns its JSON, as a web page would store it. If
// vapidPublicKey is not empty, the subscription accepts only messages signed with that key.
func (s *WebPush) Subscribe(device, vapidPublicKey string) string {
	key, err := ecdh.P256().GenerateKey(rand.Reader)
	if err != nil {
		s.t.Fatal(err)
	}
	auth := make([]byte, 16)
	_, _ = rand.Read(auth) // rand.Read never returns an error.
	s.browsers.Lock()
	s.browsers.byDevice[device] = browser{key, auth, vapidPublicKey}
	s.browsers.Unlock()
	b64 := base64.RawURLEncoding
	text, _ := json.Marshal(map[string]any{
		"endpoint":       s.Endpoint(device),
		"expirationTime": nil,
		"keys":           map[string]string{"p256dh": b64.EncodeToString(key.PublicKey().Bytes()), "auth": b64.EncodeToString(auth)},
	})
	return string(text)
}

// Endpoint returns the subscription endpoint URL of a device.
func (s *WebPush) Endpoint(device string) string { return s.URL() + "/push/" + url.PathEscape(device) }

// Tokens returns the number of distinct valid VAPID tokens received.
func (s *WebPush) Tokens() int {
	s.browsers.Lock()
	defer s.browsers.Unlock()
	return len(s.browsers.tokens)
}

func (s *WebPush) serve(w http.ResponseWriter, r *http.Request) {
	device, ok := strings.CutPrefix(r.URL.Path, "/push/")
	body := s.body(r)
	s.browsers.Lock()
	b, known := s.browsers.byDevice[device]
	s.browsers.Unlock()
	var plain []byte
	if known {
		var err error
		if plain, err = decrypt(b, body); err != nil {
			s.reportViolation("web push: decrypt message for %s: %v", device, err)
		}
	}
	resp := s.record(r, device, plain)
	s.prepareResponse(w, r, resp)
	switch {
	case resp.Status != 0:
	case !ok || r.Method != http.MethodPost:
		s.reportViolation("web push: unexpected request %s %s", r.Method, r.URL.Path)
		resp.Status = http.StatusNotFound
	case !known:
		resp.Status = http.StatusNotFound
	case len(body) > 4096:
		resp.Status = http.StatusRequestEntityTooLarge
	default:
		s.checkHeaders(r)
		resp.Status = s.authorize(r, b)
	}
	if resp.Status == http.StatusCreated {
		s.show(device, plain)
		w.Header().Set("Location", s.URL()+"/message/"+strconv.Itoa(s.Total()))
	}
	if resp.Echo {
		resp.Body = echo(r, s.Endpoint(device))
	}
	w.WriteHeader(resp.Status)
	fmt.Fprint(w, resp.Body)
}

// checkHeaders records a violation for each invalid Web Push header.
func (s *WebPush) checkHeaders(r *http.Request) {
	if _, err := strconv.ParseUint(r.Header.Get("TTL"), 10, 32); err != nil {
		s.reportViolation("web push: invalid TTL %q", r.Header.Get("TTL"))
	}
	if !slices.Contains([]string{"very-low", "low", "normal", "high"}, r.Header.Get("Urgency")) {
		s.reportViolation("web push: invalid urgency %q", r.Header.Get("Urgency"))
	}
	if r.Header.Get("Content-Encoding") != "aes128gcm" {
		s.reportViolation("web push: invalid content encoding %q", r.Header.Get("Content-Encoding"))
	}
	// RFC 8030, section 5.4, limits the length. Apple also decodes the topic.
	_, err := base64.RawURLEncoding.DecodeString(r.Header.Get("Topic"))
	if err != nil {
		s.reportViolation("web push: topic %q is not base64url", r.Header.Get("Topic"))
	}
	if len(r.Header.Get("Topic")) > 32 {
		s.reportViolation("web push: invalid topic %q", r.Header.Get("Topic"))
	}
}

// authorize verifies the VAPID Authorization header (RFC 8292) and returns the response status.
func (s *WebPush) authorize(r *http.Request, b browser) int {
	rest, ok := strings.CutPrefix(r.Header.Get("Authorization"), "vapid t=")
	token, key, ok2 := strings.Cut(rest, ", k=")
	if !ok || !ok2 {
		return http.StatusUnauthorized
	}
	point, err := base64.RawURLEncoding.DecodeString(key)
	if err != nil {
		return http.StatusUnauthorized
	}
	public, err := ecdsa.ParseUncompressedPublicKey(elliptic.P256(), point)
	if err != nil {
		return http.StatusUnauthorized
	}
	parsed, err := jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{jose.ES256})
	if err != nil {
		return http.StatusUnauthorized
	}
	payload, err := parsed.Verify(public)
	if err != nil {
		return http.StatusUnauthorized
	}
	var claims struct {
		Audience string `json:"aud"`
		Expires  int64  `json:"exp"`
		Subject  string `json:"sub"`
	}
	if err := json.Unmarshal(payload, &claims); err != nil {
		return http.StatusUnauthorized
	}
	left := time.Until(time.Unix(claims.Expires, 0))
	switch {
	case claims.Audience != s.URL():
		s.reportViolation("web push: invalid audience %q", claims.Audience)
		return http.StatusForbidden
	case left <= 0 || left > 24*time.Hour:
		return http.StatusForbidden
	case !strings.HasPrefix(claims.Subject, "mailto:") && !strings.HasPrefix(claims.Subject, "https:"):
		s.reportViolation("web push: invalid subject %q", claims.Subject)
	case b.server != "" && b.server != key:
		return http.StatusForbidden
	}
	s.browsers.Lock()
	s.browsers.tokens[token] = true
	s.browsers.Unlock()
	return http.StatusCreated
}

// decrypt decrypts a message as a browser would (RFC 8188, RFC 8291).
func decrypt(b browser, body []byte) ([]byte, error) {
	if len(body) < 21 {
		return nil, errors.New("message is too short")
	}
	salt := body[:16]
	size := binary.BigEndian.Uint32(body[16:20])
	idLength := int(body[20])
	if len(body) < 21+idLength || len(body)-21-idLength > int(size) {
		return nil, fmt.Errorf("message length %d is inconsistent with record size %d", len(body), size)
	}
	sender := body[21 : 21+idLength]
	record := body[21+idLength:]
	public, err := ecdh.P256().NewPublicKey(sender)
	if err != nil {
		return nil, err
	}
	shared, err := b.key.ECDH(public)
	if err != nil {
		return nil, err
	}
	extracted, err := hkdf.Extract(sha256.New, shared, b.auth)
	if err != nil {
		return nil, err
	}
	info := "WebPush: info\x00" + string(b.key.PublicKey().Bytes()) + string(sender)
	material, err := hkdf.Expand(sha256.New, extracted, info, 32)
	if err != nil {
		return nil, err
	}
	random, err := hkdf.Extract(sha256.New, material, salt)
	if err != nil {
		return nil, err
	}
	key, err := hkdf.Expand(sha256.New, random, "Content-Encoding: aes128gcm\x00", 16)
	if err != nil {
		return nil, err
	}
	nonce, err := hkdf.Expand(sha256.New, random, "Content-Encoding: nonce\x00", 12)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		return nil, err
	}
	padded, err := aead.Open(nil, nonce, record, nil)
	if err != nil {
		return nil, err
	}
	end := strings.TrimRight(string(padded), "\x00")
	if plain, ok := strings.CutSuffix(end, "\x02"); ok {
		return []byte(plain), nil
	}
	return nil, errors.New("missing final record delimiter")
}
