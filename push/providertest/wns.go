package providertest

import (
	"encoding/xml"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// WNS is a fake implementation of Microsoft's token endpoint and notification channels. Devices are
// identified by the names passed to Channel. To script the token endpoint's responses, pass [OAuth]
// as the device name. It follows this page:
//
//	https://learn.microsoft.com/windows/apps/develop/notifications/push-notifications/push-request-response-headers
type WNS struct {
	service
	clients struct {
		sync.Mutex
		secrets map[string]string // maps each client ID to its secret
		granted map[string]bool
		issued  int
	}
	// ExpiresIn is the reported lifetime of access tokens. Zero means one day. It must be set
	// before the first token is issued.
	ExpiresIn time.Duration
}

// NewWNS starts a fake WNS.
func NewWNS(t testing.TB, options ...Option) *WNS {
	t.Helper()
	s := &WNS{}
	s.clients.secrets = map[string]string{}
	s.clients.granted = map[string]bool{}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /accesstoken.srf", s.token)
	mux.HandleFunc("POST /channel/{device}", s.send)
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		s.reportViolation("WNS: unexpected request %s %s", r.Method, r.URL.Path)
		http.NotFound(w, r)
	})
	s.start(t, mux, options)
	return s
}

// TokenURL returns the URL of the token endpoint.
func (s *WNS) TokenURL() string { return s.URL() + "/accesstoken.srf" }

// Channel returns the channel URL of a device.
func (s *WNS) Channel(device string) string { return s.URL() + "/channel/" + url.PathEscape(device) }

// AddClient registers the credentials of an app package or a Microsoft Entra client.
func (s *WNS) AddClient(id, secret string) {
	s.clients.Lock()
	defer s.clients.Unlock()
	s.clients.secrets[id] = secret
}

// Revoke invalidates all access tokens.
func (s *WNS) Revoke() {
	s.clients.Lock()
	defer s.clients.Unlock()
	clear(s.clients.granted)
}

// parseForm parses a URL-encoded form. It returns an empty form if the body is malformed.
func parseForm(body []byte) url.Values {
	form, err := url.ParseQuery(string(body))
	if err != nil {
		return url.Values{}
	}
	return form
}

func (s *WNS) token(w http.ResponseWriter, r *http.Request) {
	body := s.body(r)
	resp := s.record(r, OAuth, body)
	s.prepareResponse(w, r, resp)
	form := parseForm(body)
	if resp.Status != 0 {
		if resp.Body == "" {
			resp.Body = fmt.Sprintf(`{"error":%q,"error_description":%q}`, resp.Reason, errorDescription(resp, form.Encode()+" "+form.Get("client_secret")))
		}
		w.WriteHeader(resp.Status)
		fmt.Fprint(w, resp.Body)
		return
	}
	if form.Get("grant_type") != "client_credentials" ||
		!slices.Contains([]string{"notify.windows.com", "https://wns.windows.com/.default"}, form.Get("scope")) ||
		r.Header.Get("Content-Type") != "application/x-www-form-urlencoded" {
		s.reportViolation("WNS: invalid token request with grant %q, scope %q and content type %q", form.Get("grant_type"), form.Get("scope"), r.Header.Get("Content-Type"))
	}
	s.clients.Lock()
	defer s.clients.Unlock()
	if secret, ok := s.clients.secrets[form.Get("client_id")]; !ok || secret != form.Get("client_secret") {
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprint(w, `{"error":"invalid_client","error_description":"Invalid client id"}`)
		return
	}
	s.clients.issued++
	token := fmt.Sprintf("EgAcAQMAAAAA-%d", s.clients.issued)
	s.clients.granted[token] = true
	lifetime := s.ExpiresIn
	if lifetime == 0 {
		lifetime = 24 * time.Hour
	}
	fmt.Fprintf(w, `{"token_type":"bearer","access_token":%q,"expires_in":%d}`, token, int(lifetime.Seconds()))
}

func (s *WNS) send(w http.ResponseWriter, r *http.Request) {
	body := s.body(r)
	device := r.PathValue("device")
	resp := s.record(r, device, body)
	s.prepareResponse(w, r, resp)
	if resp.Status == 0 {
		resp.Status = s.validateRequest(r, body)
		if resp.Status == http.StatusOK {
			s.show(r.Header, device, body)
		}
	}
	w.Header().Set("X-WNS-Msg-ID", fmt.Sprintf("%X", s.Total()))
	switch {
	case resp.Reason == "none": // Omit the status header.
	case resp.Reason != "":
		w.Header().Set("X-WNS-Status", resp.Reason)
	case resp.Status == http.StatusOK:
		w.Header().Set("X-WNS-Status", "received")
	}
	if resp.Echo {
		w.Header().Set("X-WNS-Error-Description", echo(r, s.Channel(device)))
	}
	w.WriteHeader(resp.Status)
	fmt.Fprint(w, resp.Body)
}

// validateRequest validates a request and returns the status to send if the test has not scripted a
// status.
func (s *WNS) validateRequest(r *http.Request, body []byte) int {
	token, _ := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	s.clients.Lock()
	known := s.clients.granted[token]
	s.clients.Unlock()
	if !known {
		return http.StatusUnauthorized
	}
	if len(body) > 5000 {
		return http.StatusRequestEntityTooLarge
	}
	kind, ok := strings.CutPrefix(r.Header.Get("X-WNS-Type"), "wns/")
	content := r.Header.Get("Content-Type")
	switch {
	case !ok || !slices.Contains([]string{"toast", "badge", "tile", "raw"}, kind):
		s.reportViolation("WNS: invalid type %q", r.Header.Get("X-WNS-Type"))
	case kind == "raw" && content != "application/octet-stream", kind != "raw" && content != "text/xml":
		s.reportViolation("WNS: %s has invalid content type %q", kind, content)
	case kind != "raw":
		var root struct{ XMLName xml.Name }
		if err := xml.Unmarshal(body, &root); err != nil || root.XMLName.Local != kind {
			s.reportViolation("WNS: invalid %s XML %q", kind, body)
		}
	}
	if ttl := r.Header.Get("X-WNS-TTL"); ttl != "" {
		if _, err := strconv.ParseUint(ttl, 10, 63); err != nil {
			s.reportViolation("WNS: invalid TTL %q", ttl)
		}
	}
	if kind == "raw" && r.Header.Get("X-WNS-Cache-Policy") != "cache" {
		s.reportViolation("WNS: raw notification is dropped if the device is offline")
	}
	if r.ContentLength < 0 {
		s.reportViolation("WNS: request has no Content-Length")
	}
	return http.StatusOK
}
