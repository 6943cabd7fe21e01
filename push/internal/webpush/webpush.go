package webpush

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"strings"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/push/provider"
)

const (
	defaultTTL = 86_400    // one day, in seconds
	maxTTL     = 2_419_200 // four weeks, in seconds
)

// Provider implements provider.Provider for Web Push. It is safe for concurrent use.
type Provider struct{ cfg provider.Config }

// New returns a Provider, or an error if cfg is invalid.
func New(cfg provider.Config) (*Provider, error) {
	if err := cfg.Check(); err != nil {
		return nil, err
	}
	return &Provider{cfg: cfg}, nil
}

// Check validates a Web Push notifier and fills in its derived properties. It generates a VAPID key
// pair if none is submitted or stored. A stored key pair can be replaced only if in.Force is set,
// because existing subscriptions are bound to that key pair.
func (p *Provider) Check(in *provider.Input, n *provider.Notifier) error {
	subject := n.Text("subject")
	if !isSubject(subject) {
		return fault.New(fault.IllegalArgument, "subject must be a mailto: or https: URL")
	}
	n.Set("subject", subject)
	if raw, ok := n.Properties["defaultTtl"]; ok {
		if _, ok := seconds(raw); !ok {
			return fault.New(fault.IllegalArgument, "defaultTtl must be a non-negative whole number of seconds")
		}
	}
	public, private, err := keys(in)
	if err != nil {
		return err
	}
	if in.Stored != nil && !in.Force {
		if stored := in.Stored.Text("vapidPublicKey"); stored != "" && stored != public {
			return fault.New(fault.IllegalArgument, "changing the VAPID keys invalidates all subscriptions and requires force=true")
		}
	}
	clear(n.Secrets)
	n.Set("vapidPublicKey", public)
	n.SetSecret("vapidPrivateKey", private)
	return nil
}

// isSubject reports whether text is a valid VAPID contact: a mailto: or https: URL.
func isSubject(text string) bool {
	if len(text) > 512 || strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r == 0x7f }) {
		return false
	}
	if address, ok := strings.CutPrefix(text, "mailto:"); ok {
		return address != ""
	}
	_, err := egress.ParseURL(text)
	return err == nil
}

// keys returns the submitted key pair, the stored pair, or a newly generated pair, in that order of
// preference. The public key is encoded without padding, as browsers require.
func keys(in *provider.Input) (public, private string, err error) {
	if public, err = in.Text("vapidPublicKey", 256); err != nil {
		return "", "", err
	}
	if private, err = in.Text("vapidPrivateKey", 256); err != nil {
		return "", "", err
	}
	stored := in.Stored
	switch {
	case public == "" && private == "" && (stored == nil || stored.Secrets["vapidPrivateKey"] == ""):
		return generate()
	case private == "" && stored != nil:
		private = stored.Secrets["vapidPrivateKey"]
	}
	key, err := parsePrivate(private)
	if err != nil {
		return "", "", err
	}
	own := encode(publicBytes(key))
	if given, err := provider.DecodeBase64(public); public != "" && (err != nil || encode(given) != own) {
		return "", "", fault.New(fault.IllegalArgument, "vapidPublicKey does not match vapidPrivateKey")
	}
	return own, private, nil
}

func encode(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

func generate() (public, private string, err error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", "", fmt.Errorf("generate VAPID key pair: %w", err)
	}
	scalar, err := key.Bytes()
	if err != nil {
		return "", "", fmt.Errorf("generate VAPID key pair: %w", err)
	}
	return encode(publicBytes(key)), encode(scalar), nil
}

// parsePrivate parses a base64-encoded 32-byte private key.
func parsePrivate(text string) (*ecdsa.PrivateKey, error) {
	raw, err := provider.DecodeBase64(text)
	if err == nil && len(raw) == 32 {
		if key, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), raw); err == nil {
			return key, nil
		}
	}
	return nil, fault.New(fault.IllegalArgument, "vapidPrivateKey must be a base64url-encoded P-256 private key")
}

// publicBytes returns the public key as an uncompressed point.
func publicBytes(key *ecdsa.PrivateKey) []byte {
	b, err := key.PublicKey.Bytes()
	if err != nil { // This cannot happen, because a P-256 public key can always be encoded.
		panic("webpush: " + err.Error())
	}
	return b
}

// seconds parses a time to live, and caps it at maxTTL.
func seconds(raw json.RawMessage) (int64, bool) {
	var n float64
	if err := json.Unmarshal(raw, &n); err != nil {
		return 0, false
	}
	if n < 0 || n != math.Trunc(n) {
		return 0, false
	}
	return int64(min(n, maxTTL)), string(raw) != "null"
}
