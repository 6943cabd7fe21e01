package apns

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"

	"github.com/go-jose/go-jose/v4"
)

// These are the credentials that the fake service accepts. A Trellis notifier must be configured
// with them.
const (
	KeyID  = "BENCHKEY01"
	TeamID = "BENCHTEAM1"
	Topic  = "test.example.bench"
)

// probeToken is a dummy device token to which the Trellis server sends a message to test a
// notifier's credentials.
var probeToken = strings.Repeat("0", 64)

// maxPayload is the maximum number of bytes read from a request body.
const maxPayload = 8 << 10

// Device summarizes the requests that the service accepted for one device.
type Device struct {
	Requests int
	IDs      int // number of distinct apns-id values, one per notification
}

// message identifies a message by its device token and its apns-id.
type message struct{ token, id string }

// Service is a fake APNs server. It is safe for concurrent use.
type Service struct {
	server *httptest.Server
	key    *ecdsa.PrivateKey

	mu       sync.Mutex
	requests map[message]int // number of accepted requests for each message
	observe  func(r *http.Request, payload []byte)
	verified map[string]bool // provider tokens that have been verified
	rejected int
}

// Start starts a service on a free loopback port. The caller must call Close.
func Start() (*Service, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate APNs signing key: %w", err)
	}
	s := &Service{key: key, requests: map[message]int{}, verified: map[string]bool{}}
	s.server = httptest.NewUnstartedServer(http.HandlerFunc(s.serve))
	s.server.EnableHTTP2 = true
	s.server.StartTLS()
	return s, nil
}

// Close stops the service and closes its connections.
func (s *Service) Close() {
	s.server.CloseClientConnections()
	s.server.Close()
}

// URL returns the base URL of the service.
func (s *Service) URL() string { return s.server.URL }

// CA returns the PEM-encoded certificate that clients must trust to connect to the service.
func (s *Service) CA() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.server.Certificate().Raw})
}

// AuthKey returns the private key with which provider tokens must be signed, in the format of a .p8
// file.
func (s *Service) AuthKey() (string, error) {
	der, err := x509.MarshalPKCS8PrivateKey(s.key)
	if err != nil {
		return "", fmt.Errorf("encode APNs signing key: %w", err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})), nil
}

// Devices returns a summary of the accepted requests, keyed by device token.
func (s *Service) Devices() map[string]Device {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[string]Device{}
	for m, n := range s.requests {
		d := all[m.token]
		all[m.token] = Device{Requests: d.Requests + n, IDs: d.IDs + 1}
	}
	return all
}

// Observe makes the service pass each accepted request to f instead of recording it. The calls are
// not concurrent.
func (s *Service) Observe(f func(r *http.Request, payload []byte)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.observe = f
}

// Notifier returns the properties of a notifier that sends to the service.
func (s *Service) Notifier(name string) (map[string]string, error) {
	key, err := s.AuthKey()
	return map[string]string{
		"name": name, "provider": "apple", "environment": "production", "authKey": key, "keyId": KeyID, "teamId": TeamID, "bundleId": Topic,
	}, err
}

// Rejected returns the number of rejected requests, not counting credential probes.
func (s *Service) Rejected() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rejected
}

func (s *Service) serve(w http.ResponseWriter, r *http.Request) {
	payload, err := io.ReadAll(io.LimitReader(r.Body, maxPayload))
	if err != nil {
		return // The read fails if the sending node was killed.
	}
	token, isDevice := strings.CutPrefix(r.URL.Path, "/3/device/")
	id := r.Header.Get("apns-id")
	s.mu.Lock()
	status, reason := http.StatusOK, ""
	switch {
	case !isDevice || r.Method != http.MethodPost || r.ProtoMajor != 2:
		status, reason = http.StatusNotFound, "BadPath"
	case !s.verifyToken(r.Header.Get("Authorization")):
		status = http.StatusForbidden
		reason = "InvalidProviderToken"
	case r.Header.Get("apns-topic") != Topic:
		status, reason = http.StatusBadRequest, "BadTopic"
	case token == probeToken:
		status, reason = http.StatusBadRequest, "BadDeviceToken"
	case id == "" || !json.Valid(payload):
		status, reason = http.StatusBadRequest, "BadMessageId"
	}
	switch {
	case status == http.StatusOK && s.observe != nil:
		s.observe(r, payload)
	case status == http.StatusOK:
		s.requests[message{token, id}]++
	case token != probeToken:
		s.rejected++
	}
	s.mu.Unlock()
	w.Header().Set("apns-id", id)
	w.WriteHeader(status)
	if reason != "" {
		_, _ = fmt.Fprintf(w, `{"reason":%q}`, reason) // The write fails if the sending node was killed.
	}
}

// verifyToken reports whether an Authorization header contains a valid provider token, and caches
// successful results. The caller must hold s.mu.
func (s *Service) verifyToken(header string) bool {
	token, found := strings.CutPrefix(header, "bearer ")
	if !found || s.verified[token] {
		return found
	}
	parsed, err := jose.ParseSignedCompact(token, []jose.SignatureAlgorithm{jose.ES256})
	if err != nil {
		return false
	}
	if parsed.Signatures[0].Protected.KeyID != KeyID {
		return false
	}
	claims, err := parsed.Verify(&s.key.PublicKey)
	if err != nil {
		return false
	}
	var decoded struct {
		Issuer string `json:"iss"`
	}
	if err := json.Unmarshal(claims, &decoded); err != nil {
		return false
	}
	if decoded.Issuer != TeamID {
		return false
	}
	s.verified[token] = true
	return true
}
