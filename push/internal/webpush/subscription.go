package webpush

import (
	"crypto/ecdh"
	"encoding/json"
	"net/url"
	"strings"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/push/provider"
)

const (
	maxSubscription = 8 << 10 // maximum size of a subscription's JSON, in bytes
	maxEndpoint     = 2 << 10 // maximum length of an endpoint URL, in bytes
)

// subscription is a browser's PushSubscription.
type subscription struct {
	endpoint *url.URL
	key      *ecdh.PublicKey
	auth     []byte
}

// parseSubscription parses and validates a subscription's JSON object.
func parseSubscription(raw []byte) (*subscription, error) {
	var parsed struct {
		Endpoint string `json:"endpoint"`
		Keys     struct {
			P256DH string `json:"p256dh"`
			Auth   string `json:"auth"`
		} `json:"keys"`
	}
	if len(raw) > maxSubscription {
		return nil, fault.New(fault.IllegalArgument, "push subscription exceeds %d bytes", maxSubscription)
	}
	if err := json.Unmarshal(raw, &parsed); err != nil {
		return nil, fault.New(fault.IllegalArgument, "push subscription must be an object with endpoint and keys")
	}
	endpoint, err := egress.ParseURL(parsed.Endpoint)
	if err != nil || len(parsed.Endpoint) > maxEndpoint {
		return nil, fault.New(fault.IllegalArgument, "push subscription endpoint is missing or is not a valid https URL")
	}
	point, err := provider.DecodeBase64(parsed.Keys.P256DH)
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, "keys.p256dh in push subscription is not valid base64url")
	}
	key, err := ecdh.P256().NewPublicKey(point)
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, "keys.p256dh in push subscription is missing or is not a valid P-256 public key")
	}
	auth, err := provider.DecodeBase64(parsed.Keys.Auth)
	if err != nil || len(auth) != 16 {
		return nil, fault.New(fault.IllegalArgument, "keys.auth in push subscription must be 16 bytes encoded as base64url")
	}
	return &subscription{endpoint: endpoint, key: key, auth: auth}, nil
}

// origin returns the endpoint's origin (RFC 6454), which is the audience of its VAPID token.
func (s *subscription) origin() string {
	host := strings.ToLower(s.endpoint.Host)
	return "https://" + strings.TrimSuffix(host, ":443")
}

// subscriptionJSON returns a device's subscription object, which may be stored directly or inside a
// JSON string.
func subscriptionJSON(value json.RawMessage) []byte {
	if text, ok := provider.JSONString(value); ok {
		return []byte(text)
	}
	return value
}

// Token parses a device's subscription, which is either a JSON object or a string that contains
// such an object. The token's display form is the endpoint URL.
func (p *Provider) Token(value json.RawMessage) (provider.Token, bool) {
	text := string(subscriptionJSON(value))
	if text == "" || text == "null" {
		return provider.Token{}, false
	}
	t := provider.Token{Text: text, Display: text}
	var parsed struct {
		Endpoint string `json:"endpoint"`
	}
	if len(text) > maxSubscription {
		// Truncate an oversized subscription, but keep it one byte over the limit so that
		// parseSubscription still rejects it.
		t.Text = strings.Clone(text[:maxSubscription+1])
		t.Display = ""
	} else if err := json.Unmarshal([]byte(text), &parsed); err == nil {
		t.Display = parsed.Endpoint
	}
	return t, true
}

// ValidToken returns an error unless value is empty, null or a complete subscription.
func (p *Provider) ValidToken(value json.RawMessage) error {
	t, ok := p.Token(value)
	if !ok {
		return nil
	}
	_, err := parseSubscription([]byte(t.Text))
	return err
}
