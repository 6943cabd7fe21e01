package provider

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/setting"
)

// Endpoints specifies the addresses of the push services. DefaultConfig supplies the public
// endpoints. All URLs must use https, but may refer to a private network because the operator is
// trusted.
type Endpoints struct {
	APNSProduction  string `key:"push-apns-production,noflag" default:"https://api.push.apple.com" help:"the base URL of the APNs production environment"`
	APNSDevelopment string `key:"push-apns-development,noflag" default:"https://api.sandbox.push.apple.com" help:"the base URL of the APNs development environment"`
	FCM             string `key:"push-fcm-endpoint,noflag" default:"https://fcm.googleapis.com" help:"the base URL of FCM"`
	// If FCMToken is empty, each service account's token_uri is used, provided that it belongs to
	// Google.
	FCMToken     string   `key:"push-fcm-token-endpoint,noflag" help:"overrides the token URL of FCM service accounts"`
	WNSToken     string   `key:"push-wns-token-endpoint,noflag" help:"overrides the token URL of WNS"`
	WNSHosts     []string `key:"push-wns-hosts,noflag" default:".notify.windows.com" help:"lists the hosts allowed in WNS channel URIs; a leading dot matches subdomains"`
	AllowPrivate bool     `key:"push-webpush-allow-private,noflag" help:"allows Web Push subscriptions and WNS channels on private networks"`

	// RootCAs contains the certificate authorities trusted for push services. If it is nil, the
	// system roots are used.
	RootCAs *x509.CertPool
}

// Config configures the push providers. Use DefaultConfig to obtain the default values.
type Config struct {
	Endpoints

	Timeout time.Duration // timeout for each HTTP request

	// VoIP payloads may exceed APNSMaxPayload by 25%.
	APNSMaxPayload int `key:"push-apns-max-payload,noflag" default:"4096" range:"1,4096" help:"the maximum size of an APNs payload, in bytes"`
	// Use APNSClearBadTokens with care: a notifier that is configured for the wrong APNs environment
	// gets BadDeviceToken for every device.
	APNSClearBadTokens bool `key:"push-apns-clear-bad-tokens,noflag" help:"removes a push token from every device that has it when APNs rejects the token with BadDeviceToken"`

	// Now returns the current time. Providers use it to determine when certificates, access tokens
	// and messages expire.
	Now  func() time.Time
	Dial egress.DialFunc // see [egress.Config.Dial]
}

// DefaultConfig returns a configuration that uses the public push services.
func DefaultConfig() Config {
	return setting.WithDefaults(Config{Timeout: 10 * time.Second, Now: time.Now})
}

// Check returns an error if the configuration is invalid.
func (c *Config) Check() error {
	if c.Timeout <= 0 || c.Timeout > 10*time.Minute {
		return fmt.Errorf("push: request timeout must be positive and at most 10 minutes (got %s)", c.Timeout)
	}
	if err := setting.Of(c).Check(); err != nil {
		return fmt.Errorf("push: %w", err)
	}
	if c.Now == nil {
		return fmt.Errorf("push: Config.Now must not be nil")
	}
	for _, at := range []struct {
		name, url string
		required  bool
	}{
		{"APNs production endpoint", c.APNSProduction, true},
		{"APNs development endpoint", c.APNSDevelopment, true},
		{"FCM endpoint", c.FCM, true},
		{"FCM token endpoint", c.FCMToken, false},
		{"WNS token endpoint", c.WNSToken, false},
	} {
		if at.url == "" && !at.required {
			continue
		}
		if _, err := egress.ParseURL(at.url); err != nil {
			return fmt.Errorf("push: invalid %s %q: %w", at.name, at.url, err)
		}
	}
	if slices.ContainsFunc(c.WNSHosts, func(h string) bool { return strings.Trim(h, ".") == "" }) {
		return fmt.Errorf("push: WNS channel hosts must not be empty")
	}
	return nil
}

// Egress returns the settings for the providers' HTTP clients.
func (c Config) Egress() egress.Config {
	return egress.Config{Timeout: c.Timeout, RootCAs: c.RootCAs, AllowPrivate: c.AllowPrivate, Dial: c.Dial}
}
