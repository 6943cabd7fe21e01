package fcm

import (
	"encoding/json"
	"fmt"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/push/provider"
)

// Provider implements provider.Provider for Firebase Cloud Messaging. It is safe for concurrent
// use.
type Provider struct{ cfg provider.Config }

// New returns a Provider, or an error if cfg is invalid.
func New(cfg provider.Config) (*Provider, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	return &Provider{cfg: cfg}, nil
}

// Token parses a device token, which must be a JSON string.
func (p *Provider) Token(value json.RawMessage) (provider.Token, bool) {
	return provider.TextToken(value)
}

// ValidToken always returns nil, because FCM device tokens are opaque.
func (p *Provider) ValidToken(json.RawMessage) error { return nil }

// Check validates a Google notifier and fills in its derived properties. It sets the projectId
// property only if the notifier has a service account.
func (p *Provider) Check(in *provider.Input, n *provider.Notifier) error {
	as, err := in.Text("stringPayloadAs", 32)
	if err != nil {
		return err
	}
	if as != "" && as != "data" && as != "notification" {
		return fault.New(fault.IllegalArgument, "stringPayloadAs must be data or notification (got %.40q)", as)
	}
	key, err := in.Secret("apiKey")
	if err != nil {
		return err
	}
	if !validAPIKey(key) {
		return fault.New(fault.IllegalArgument, "apiKey must be at most 4096 printable ASCII characters")
	}
	text, err := accountText(in)
	if err != nil {
		return err
	}
	clear(n.Secrets)
	delete(n.Properties, "projectId")
	if key == "" && text == "" {
		return fault.New(fault.RequiredProperty, "google notifier is missing apiKey or serviceAccount")
	}
	if text != "" {
		account, err := parseAccount(text, p.cfg.FCMToken)
		if err != nil {
			return err
		}
		n.Set("projectId", account.project)
	}
	n.SetSecret("apiKey", key)
	n.SetSecret("serviceAccount", text)
	return nil
}

// validAPIKey reports whether key can be sent in an HTTP header.
func validAPIKey(key string) bool {
	for i := range len(key) {
		if key[i] < ' ' || key[i] > '~' {
			return false
		}
	}
	return len(key) <= 4096
}

// accountText returns the service account as JSON. The client may submit it as an object, a string
// or a file.
func accountText(in *provider.Input) (string, error) {
	if value := in.Members["serviceAccount"]; provider.IsObject(value) {
		if len(value) > provider.MaxSecretBytes {
			return "", fault.New(fault.IllegalArgument, "serviceAccount must not be longer than %d bytes (got %d)", provider.MaxSecretBytes, len(value))
		}
		return string(value), nil
	}
	return in.Secret("serviceAccount")
}

// Open returns a sender for the notifier. If the notifier has no service account, the sender fails
// every message.
func (p *Provider) Open(n provider.Notifier) (provider.Sender, error) {
	text := n.Secrets["serviceAccount"]
	if text == "" {
		return legacySender{}, nil
	}
	account, err := parseAccount(text, p.cfg.FCMToken)
	if err != nil {
		return nil, fmt.Errorf("open Google notifier: %w", err)
	}
	return openV1(p.cfg, account), nil
}
