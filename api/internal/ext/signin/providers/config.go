package providers

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
)

// Config configures sign-in through external identity providers.
type Config struct {
	FacebookURL       string   `key:"facebook-url,noflag" help:"overrides the base URL of the Facebook Graph API"`
	FacebookAppID     string   `key:"facebook-app-id,noflag" help:"the Facebook app ID used by applications that do not configure their own"`
	FacebookAppSecret string   `key:"facebook-app-secret,noflag" help:"the secret of the Facebook app"`
	FoursquareURL     string   `key:"foursquare-url,noflag" help:"the base URL of the Foursquare API; it requires accept-foreign-tokens"`
	PingURL           string   `key:"pingident-url,noflag" help:"the URL of a PingIdentity userinfo endpoint; it requires accept-foreign-tokens"`
	ForeignTokens     bool     `key:"accept-foreign-tokens,noflag" help:"allows sign-in through identity providers whose tokens do not identify the OAuth client for which they were issued"`
	OIDCIssuer        string   `key:"oidc-issuer,noflag" help:"the OpenID Connect issuer used by applications that do not configure their own"`
	OIDCClients       []string `key:"oidc-client-ids,noflag" help:"lists the client IDs accepted in ID tokens from oidc-issuer"`
	OIDCAllowPrivate  bool     `key:"oidc-allow-private,noflag" help:"lets applications use OpenID Connect issuers on private networks"`

	// [Config.Resolve] creates these from the settings above.
	Services []Service // server-wide identity providers; may be empty
	Client   Client    // client for the providers of applications; nil disables those providers

	Revocation Revocation // only tests change it
}

// Revocation holds the delays of the revocation of Apple's grants. Zero selects a default.
type Revocation struct {
	Interval time.Duration // minimum time between two scans of an application's grants
	Grace    time.Duration // time in which a sign-in must link the identity of a new grant
}

// Check returns an error if the settings enable an insecure provider without accepting the risk.
func (c *Config) Check() error {
	switch {
	case c.FoursquareURL != "" && !c.ForeignTokens:
		return errors.New("foursquare-url requires accept-foreign-tokens to be enabled (insecure: other Foursquare apps can impersonate users)")
	case c.PingURL != "" && !c.ForeignTokens:
		return errors.New("pingident-url requires accept-foreign-tokens to be enabled (insecure: other PingIdentity apps can impersonate users)")
	}
	return nil
}

// Resolve sets c.Services and c.Client according to the settings. It contacts no provider.
func (c *Config) Resolve(log *slog.Logger) (err error) {
	c.Services, err = c.services(log)
	if err != nil {
		return err
	}
	c.Client, err = c.newClient(log)
	return err
}

// services returns the server-wide identity providers. A provider that is not configured is still
// included, so that its route exists and rejects requests.
func (c *Config) services(log *slog.Logger) ([]Service, error) {
	facebook, err := newIfConfigured(cmp.Or(c.FacebookAppID, c.FacebookAppSecret), func() (idp.Provider, error) {
		return idp.NewFacebook(idp.FacebookConfig{URL: cmp.Or(c.FacebookURL, idp.DefaultTenantsConfig().Facebook), AppID: c.FacebookAppID, AppSecret: c.FacebookAppSecret, HTTP: idp.DefaultHTTP()})
	})
	if err != nil {
		return nil, err
	}
	foursquare, err := newIfConfigured(c.FoursquareURL, func() (idp.Provider, error) {
		return idp.NewFoursquare(idp.FoursquareConfig{URL: c.FoursquareURL, HTTP: idp.DefaultHTTP()})
	})
	if err != nil {
		return nil, err
	}
	ping, err := newIfConfigured(c.PingURL, func() (idp.Provider, error) {
		return idp.NewUserInfo(idp.UserInfoConfig{URL: c.PingURL, HTTP: idp.DefaultHTTP()})
	})
	if err != nil {
		return nil, err
	}
	oidc, err := newIfConfigured(c.OIDCIssuer, func() (idp.Provider, error) {
		cfg := idp.DefaultOIDCConfig()
		cfg.Issuer, cfg.ClientIDs = c.OIDCIssuer, c.OIDCClients
		return idp.NewOIDC(cfg)
	})
	if err != nil {
		return nil, err
	}
	return []Service{
		{Name: "facebook", Parameter: "fb_access_token", Prefix: "fb_", Check: tokenChecker(facebook, "facebook", log)},
		{Name: "foursquare", Parameter: "fq_access_token", Prefix: "fq_", Check: tokenChecker(foursquare, "foursquare", log)},
		{Name: "pingident", Parameter: "ping_access_token", Prefix: "pinguser_", Check: tokenChecker(ping, "pingident", log)},
		{Name: "oidc", Parameter: "id_token", Prefix: "oidc_", Check: tokenChecker(oidc, "oidc", log)},
	}, nil
}

// newIfConfigured calls create if setting is not empty. Otherwise it returns nil.
func newIfConfigured(setting string, create func() (idp.Provider, error)) (idp.Provider, error) {
	if setting == "" {
		return nil, nil
	}
	return create()
}

// tokenChecker returns a function that verifies tokens with p, or nil if p is nil.
func tokenChecker(p idp.Provider, name string, log *slog.Logger) func(context.Context, string) (ExternalIdentity, error) {
	if p == nil {
		return nil
	}
	return func(ctx context.Context, token string) (ExternalIdentity, error) {
		profile, err := p.Check(ctx, token)
		if err != nil && !errors.Is(err, idp.ErrRejected) {
			log.Warn("failed to contact identity provider", "service", name, "error", err)
		}
		return identityFromProfile(profile, err, name, log)
	}
}

// newClient returns the client used to contact identity providers that are configured per
// application.
func (c *Config) newClient(log *slog.Logger) (Client, error) {
	cfg := idp.DefaultTenantsConfig()
	cfg.Facebook = cmp.Or(c.FacebookURL, cfg.Facebook)
	cfg.AllowPrivate = c.OIDCAllowPrivate
	all, err := idp.NewTenants(cfg)
	return NewClient(all, log), err
}
