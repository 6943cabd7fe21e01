package providertest

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/trellisdb/trellis/storage/entity"
)

// unknownToken is a device token that the fake APNs always rejects.
var unknownToken = strings.Repeat("0", 64)

// APNs is a fake Apple Push Notification service. Devices are identified by their hexadecimal
// token. It follows "Sending notification requests to APNs" and "Handling notification responses
// from APNs" at https://developer.apple.com/documentation/usernotifications.
type APNs struct {
	service
	keys struct {
		sync.Mutex
		byID   map[string]apnsKey   // signing keys by key ID
		certs  map[string]bool      // accepted certificates, keyed by their DER encoding
		seen   map[string]time.Time // verified provider tokens and their issue times
		topics []string             // allowed topics; empty allows all
	}
	clock func() time.Time
}

type apnsKey struct {
	team   string
	public *ecdsa.PublicKey
}

// NewAPNs starts a fake APNs. It rejects all credentials until AddKey or AddCertificate is called.
func NewAPNs(t testing.TB, options ...Option) *APNs {
	t.Helper()
	a := &APNs{clock: time.Now}
	a.keys.byID = map[string]apnsKey{}
	a.keys.certs = map[string]bool{}
	a.keys.seen = map[string]time.Time{}
	a.start(t, http.HandlerFunc(a.serve), append(options, func(s *httptest.Server) {
		s.TLS = &tls.Config{ClientAuth: tls.RequestClientCert, MinVersion: tls.VersionTLS12}
	}))
	return a
}

// AddKey makes the service accept provider tokens signed by the given key.
func (a *APNs) AddKey(team, keyID string, public *ecdsa.PublicKey) {
	a.keys.Lock()
	defer a.keys.Unlock()
	a.keys.byID[keyID] = apnsKey{team, public}
}

// AddCertificate makes the service accept the given client certificate.
func (a *APNs) AddCertificate(c *x509.Certificate) {
	a.keys.Lock()
	defer a.keys.Unlock()
	a.keys.certs[string(c.Raw)] = true
}

// SetTopics restricts the topics that the service accepts. With no arguments, all topics are
// accepted.
func (a *APNs) SetTopics(topics ...string) {
	a.keys.Lock()
	defer a.keys.Unlock()
	a.keys.topics = topics
}

// SetClock sets the clock used to check the expiration of provider tokens.
func (a *APNs) SetClock(now func() time.Time) {
	a.keys.Lock()
	defer a.keys.Unlock()
	a.clock = now
}

// Tokens returns the number of distinct valid provider tokens received.
func (a *APNs) Tokens() int {
	a.keys.Lock()
	defer a.keys.Unlock()
	return len(a.keys.seen)
}

func (a *APNs) serve(w http.ResponseWriter, r *http.Request) {
	device, ok := strings.CutPrefix(r.URL.Path, "/3/device/")
	body := a.body(r)
	if r.ProtoMajor != 2 {
		a.reportViolation("APNs: request used %s instead of HTTP/2", r.Proto)
	}
	resp := a.record(r, device, body)
	id := r.Header.Get("apns-id")
	if id == "" {
		id = entity.NewID().String()
	}
	w.Header().Set("apns-id", id)
	a.prepareResponse(w, r, resp)
	switch {
	case resp.Status != 0 && resp.Status != http.StatusOK:
	case r.Method != http.MethodPost:
		resp = Response{Status: http.StatusMethodNotAllowed, Reason: "MethodNotAllowed"}
	case !ok:
		resp = Response{Status: http.StatusNotFound, Reason: "BadPath"}
	default:
		resp.Status, resp.Reason = a.validateRequest(r, device, body)
	}
	if resp.Status == http.StatusOK {
		a.show(r.Header, device, body)
		return
	}
	if resp.Body == "" {
		fields := map[string]any{"reason": resp.Reason}
		if resp.Timestamp != 0 {
			fields["timestamp"] = resp.Timestamp
		}
		if resp.Echo {
			fields["echo"] = echo(r, device)
			fields["reason"] = r.Header.Get("Authorization")
		}
		text, _ := json.Marshal(fields)
		resp.Body = string(text)
	}
	w.WriteHeader(resp.Status)
	fmt.Fprint(w, resp.Body)
}

// validateRequest validates a request and returns the status and reason to send if the test has not
// scripted a response.
func (a *APNs) validateRequest(r *http.Request, device string, body []byte) (int, string) {
	if status, reason := a.authorize(r); status != 0 {
		return status, reason
	}
	if status, reason := a.validateTopic(r); status != 0 {
		return status, reason
	}
	a.checkHeaders(r)
	limit := 4096
	if r.Header.Get("apns-push-type") == "voip" {
		limit = 5120
	}
	switch {
	case len(body) == 0:
		return http.StatusBadRequest, "PayloadEmpty"
	case len(body) > limit:
		return http.StatusRequestEntityTooLarge, "PayloadTooLarge"
	case !json.Valid(body) || body[0] != '{':
		a.reportViolation("APNs: payload %q is not a JSON object", body)
	case bytes.Contains(body, []byte(`"_apns"`)):
		a.reportViolation("APNs: payload %q contains _apns", body)
	}
	switch {
	case device == "":
		return http.StatusBadRequest, "MissingDeviceToken"
	case device == unknownToken || len(device)%2 == 1 || strings.ContainsFunc(device, func(c rune) bool { return !strings.ContainsRune("0123456789abcdef", c) }):
		return http.StatusBadRequest, "BadDeviceToken"
	}
	return http.StatusOK, ""
}

// authorize checks the request's provider token or client certificate.
func (a *APNs) authorize(r *http.Request) (int, string) {
	a.keys.Lock()
	defer a.keys.Unlock()
	if len(r.TLS.PeerCertificates) > 0 {
		switch {
		case r.Header.Get("Authorization") != "":
			return http.StatusForbidden, "Forbidden"
		case !a.keys.certs[string(r.TLS.PeerCertificates[0].Raw)]:
			return http.StatusForbidden, "BadCertificate"
		}
		return 0, ""
	}
	token, ok := strings.CutPrefix(r.Header.Get("Authorization"), "bearer ")
	if !ok {
		return http.StatusForbidden, "MissingProviderToken"
	}
	signed, ok := a.keys.seen[token]
	if !ok {
		if signed, ok = a.verify(token); !ok {
			return http.StatusForbidden, "InvalidProviderToken"
		}
		a.keys.seen[token] = signed
	}
	if age := a.clock().Sub(signed); age > time.Hour || age < -time.Hour {
		return http.StatusForbidden, "ExpiredProviderToken"
	}
	return 0, ""
}

// verify checks a provider token's signature and claims, and returns its issue time. The caller
// must hold a.keys.
func (a *APNs) verify(token string) (time.Time, bool) {
	parsed, err := jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{jose.ES256})
	if err != nil {
		return time.Time{}, false
	}
	key, ok := a.keys.byID[parsed.Signatures[0].Protected.KeyID]
	if !ok {
		return time.Time{}, false
	}
	payload, err := parsed.Verify(key.public)
	if err != nil {
		return time.Time{}, false
	}
	var claims struct {
		Issuer string `json:"iss"`
		Issued int64  `json:"iat"`
	}
	if err := json.Unmarshal(payload, &claims); err != nil {
		return time.Time{}, false
	}
	if claims.Issuer != key.team || claims.Issued == 0 {
		return time.Time{}, false
	}
	return time.Unix(claims.Issued, 0), true
}

// topicSuffixes maps each push type to its required topic suffix.
var topicSuffixes = map[string]string{
	"alert": "", "background": "", "mdm": "", "voip": ".voip", "complication": ".complication", "fileprovider": ".pushkit.fileprovider",
	"location": ".location-query", "liveactivity": ".push-type.liveactivity", "pushtotalk": ".voip-ptt",
	"controls": ".push-type.controls", "widgets": ".push-type.widgets",
}

func (a *APNs) validateTopic(r *http.Request) (int, string) {
	topic := r.Header.Get("apns-topic")
	kind := r.Header.Get("apns-push-type")
	suffix, known := topicSuffixes[kind]
	a.keys.Lock()
	allowed := a.keys.topics
	a.keys.Unlock()
	switch {
	case !known:
		return http.StatusBadRequest, "InvalidPushType"
	case topic == "":
		return http.StatusBadRequest, "MissingTopic"
	case !strings.HasSuffix(topic, suffix):
		return http.StatusBadRequest, "BadTopic"
	case len(allowed) > 0 && !slices.Contains(allowed, strings.TrimSuffix(topic, suffix)):
		return http.StatusBadRequest, "TopicDisallowed"
	}
	return 0, ""
}

// checkHeaders records a violation for each invalid APNs header.
func (a *APNs) checkHeaders(r *http.Request) {
	priority := r.Header.Get("apns-priority")
	if !slices.Contains([]string{"", "1", "5", "10"}, priority) {
		a.reportViolation("APNs: invalid priority %q", priority)
	}
	if r.Header.Get("apns-push-type") == "background" && priority != "5" {
		a.reportViolation("APNs: background notification has priority %q, want 5", priority)
	}
	a.checkExpiration(r.Header)
	if id := r.Header.Get("apns-id"); id != "" {
		if parsed, ok := entity.ParseID(id); !ok || parsed.String() != id {
			a.reportViolation("APNs: invalid ID %q", id)
		}
	}
	if len(r.Header.Get("apns-collapse-id")) > 64 {
		a.reportViolation("APNs: collapse ID exceeds 64 bytes")
	}
	for name, values := range r.Header {
		if strings.HasPrefix(strings.ToLower(name), "apns-") && len(values) > 1 {
			a.reportViolation("APNs: duplicate header %s", name)
		}
	}
}

// checkExpiration records a violation if an offline device would never get a message, or would ring
// for a call that has ended.
func (a *APNs) checkExpiration(h http.Header) {
	expiration := h.Get("apns-expiration")
	isCall := slices.Contains([]string{"voip", "pushtotalk"}, h.Get("apns-push-type"))
	_, err := strconv.ParseUint(expiration, 10, 63)
	switch {
	case expiration == "" && isCall:
		a.reportViolation("APNs: call has no expiration, so it would be stored")
	case expiration == "0" && !isCall:
		a.reportViolation("APNs: expiration 0 discards the message if the device is offline")
	case expiration != "" && err != nil:
		a.reportViolation("APNs: invalid expiration %q", expiration)
	}
}
