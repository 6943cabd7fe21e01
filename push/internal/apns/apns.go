package apns

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/push/provider"
)

// Values of a notifier's environment property.
const (
	production  = "production"
	development = "development"
	mock        = "mock"
)

// Provider implements provider.Provider for the Apple Push Notification service. It is safe for
// concurrent use.
type Provider struct {
	cfg     provider.Config
	signers signerCache
}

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

// ValidToken always returns nil, because APNs device tokens are opaque.
func (p *Provider) ValidToken(json.RawMessage) error { return nil }

// Open returns a sender for the notifier.
func (p *Provider) Open(n provider.Notifier) (provider.Sender, error) {
	s := &sender{cfg: p.cfg, life: provider.NewLifecycle(), topic: n.Text("bundleId")}
	base := p.cfg.APNSProduction
	switch n.Text("environment") {
	case mock:
		return &mockSender{life: s.life}, nil
	case development:
		base = p.cfg.APNSDevelopment
	}
	s.url = strings.TrimSuffix(base, "/") + "/3/device/"
	opt := egress.ClientOptions{HTTP2: true, Connections: 1}
	if text := n.Secrets["authKey"]; text != "" {
		key, err := parseKey(text)
		if err != nil {
			return nil, fmt.Errorf("open Apple notifier: %w", err)
		}
		s.signer, s.release = p.signers.get(n.Text("teamId"), n.Text("keyId"), key, p.cfg.Now)
	} else {
		pair, err := openStored(n.Secrets)
		if err != nil {
			return nil, fmt.Errorf("open Apple notifier: %w", err)
		}
		opt.Certificate = &tls.Certificate{Certificate: pair.chain, PrivateKey: pair.key} // A parsed Leaf can be large.
		s.certificate = true
	}
	s.client = egress.NewClient(p.cfg.Egress(), opt)
	return s, nil
}
