package idp

import (
	"context"
	"fmt"
	"strings"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/trellisdb/trellis/internal/egress"
)

// TenantsConfig configures access to the identity providers that tenants choose. Use
// [DefaultTenantsConfig] for the defaults.
type TenantsConfig struct {
	Facebook       string   // base URL of the Graph API
	AllowPrivate   bool     // allows issuers on loopback and private network addresses
	Issuers        int      // maximum number of issuers whose keys and metadata are cached
	MicrosoftHosts []string // see [OIDCConfig]
	HTTP           HTTP
}

// DefaultTenantsConfig returns the default configuration.
func DefaultTenantsConfig() TenantsConfig {
	return TenantsConfig{Facebook: "https://" + graphHost + "/v26.0", Issuers: 256, MicrosoftHosts: microsoftHosts(), HTTP: DefaultHTTP()}
}

// Tenants verifies tokens on behalf of tenants that have registered their own clients with identity
// providers. It accepts only tokens issued to those clients. It is safe for concurrent use, and its
// methods return the same errors as [Provider.Check].
type Tenants struct {
	facebook *Facebook // has no app of its own
	// issuers is the HTTP client that all cached OpenID Connect providers share. The providers have
	// no connections of their own, so they need not be closed when they are evicted from the cache.
	issuers *client
	cache   *lru.Cache[string, *OIDC] // providers by issuer URL; they hold no tenant data, so all tenants share them
	guarded bool
	timeout time.Duration

	microsoftHosts []string
}

// NewTenants validates cfg and returns a Tenants. It sends no requests.
func NewTenants(cfg TenantsConfig) (*Tenants, error) {
	facebook, err := NewFacebook(FacebookConfig{URL: cfg.Facebook, HTTP: cfg.HTTP})
	if err != nil {
		return nil, err
	}
	guarded := cfg.HTTP
	guarded.Guarded = !cfg.AllowPrivate
	issuers, err := newClient(guarded)
	if err != nil {
		return nil, err
	}
	cache, err := lru.New[string, *OIDC](cfg.Issuers)
	if err != nil {
		return nil, fmt.Errorf("idp: create issuer cache: %w", err)
	}
	return &Tenants{facebook: facebook, issuers: issuers, cache: cache, guarded: guarded.Guarded, timeout: guarded.Timeout, microsoftHosts: cfg.MicrosoftHosts}, nil
}

// CheckIssuer returns an error if the issuer URL is invalid or its host has a loopback or private
// address. A host name that currently cannot be resolved is accepted, because every connection is
// checked as well.
func (t *Tenants) CheckIssuer(ctx context.Context, issuer string) error {
	at, err := parseURL(issuer)
	if err != nil {
		return err
	}
	if !t.guarded {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	return egress.GuardHost(ctx, at.Hostname())
}

// Close closes idle connections. No other method may be called afterward.
func (t *Tenants) Close() {
	t.facebook.Close()
	t.issuers.close()
}

// OIDC verifies an ID token and returns its owner's profile. The token must come from the given
// issuer and must have been issued to one of the given clients.
func (t *Tenants) OIDC(ctx context.Context, issuer string, clients []string, token string) (Profile, error) {
	if !validClientIDs(clients) {
		return Profile{}, rejected("no valid client IDs are configured")
	}
	p, err := t.issuer(issuer)
	if err != nil {
		return Profile{}, unavailable(err)
	}
	return p.checkFor(ctx, token, clients)
}

// issuer returns the cached provider for an issuer URL, creating it if necessary.
func (t *Tenants) issuer(name string) (*OIDC, error) {
	if cached, ok := t.cache.Get(name); ok {
		return cached, nil
	}
	if _, err := parseURL(name); err != nil {
		return nil, err
	}
	if !strings.HasPrefix(name, "https://") {
		return nil, fmt.Errorf("idp: tenant issuer URL must use https")
	}
	cfg := DefaultOIDCConfig()
	cfg.Issuer = name
	cfg.MicrosoftHosts = t.microsoftHosts
	created := newOIDCWithClient(cfg, t.issuers, time.Now)
	if cached, ok, _ := t.cache.PeekOrAdd(name, created); ok {
		return cached, nil // A concurrent request added the issuer first.
	}
	return created, nil
}

// Facebook verifies a token issued to the Facebook app with the given ID and secret, and returns
// its owner's profile.
func (t *Tenants) Facebook(ctx context.Context, id, secret, token string) (Profile, error) {
	if id == "" || secret == "" {
		return Profile{}, rejected("cannot verify the token's audience without an app ID and app secret")
	}
	return t.facebook.forApp(id, secret).Check(ctx, token)
}
