package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
)

// IdentityConfig configures sign-in through external identity providers.
type IdentityConfig struct {
	FacebookURL       string   `key:"facebook-url,noflag" help:"overrides the base URL of the Facebook Graph API"`
	FacebookAppID     string   `key:"facebook-app-id,noflag" help:"the Facebook app ID used by applications that do not configure their own"`
	FacebookAppSecret string   `key:"facebook-app-secret,noflag" help:"the secret of the Facebook app"`
	FoursquareURL     string   `key:"foursquare-url,noflag" help:"the base URL of the Foursquare API; it requires accept-foreign-tokens"`
	PingURL           string   `key:"pingident-url,noflag" help:"the URL of a PingIdentity userinfo endpoint; it requires accept-foreign-tokens"`
	ForeignTokens     bool     `key:"accept-foreign-tokens,noflag" help:"allows sign-in through identity providers whose tokens do not identify the OAuth client for which they were issued"`
	OIDCIssuer        string   `key:"oidc-issuer,noflag" help:"the OpenID Connect issuer used by applications that do not configure their own"`
	OIDCClients       []string `key:"oidc-client-ids,noflag" help:"lists the client IDs accepted in ID tokens from oidc-issuer"`
	OIDCAllowPrivate  bool     `key:"oidc-allow-private,noflag" help:"lets applications use OpenID Connect issuers on private networks"`
}

// services returns the server-wide identity providers. A provider that is not configured is still
// included, so that its route exists and rejects requests.
func (c *IdentityConfig) services(log *slog.Logger) ([]accounts.Service, error) {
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
	return []accounts.Service{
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
func tokenChecker(p idp.Provider, name string, log *slog.Logger) func(context.Context, string) (accounts.ExternalIdentity, error) {
	if p == nil {
		return nil
	}
	return func(ctx context.Context, token string) (accounts.ExternalIdentity, error) {
		profile, err := p.Check(ctx, token)
		if err != nil && !errors.Is(err, idp.ErrRejected) {
			log.Warn("failed to contact identity provider", "service", name, "error", err)
		}
		return identityFromProfile(profile, err, name, log)
	}
}

// tenantProviders returns the client used to contact identity providers that are configured per
// application.
func (c *IdentityConfig) tenantProviders(log *slog.Logger) (accounts.IdentityProviders, error) {
	cfg := idp.DefaultTenantsConfig()
	cfg.Facebook, cfg.AllowPrivate = cmp.Or(c.FacebookURL, cfg.Facebook), c.OIDCAllowPrivate
	all, err := idp.NewTenants(cfg)
	return NewIdentityProviders(all, log), err
}

// NewIdentityProviders returns a value for [Config.IdentityProviders] that uses the given client.
func NewIdentityProviders(all *idp.Tenants, log *slog.Logger) accounts.IdentityProviders {
	calls := fairshare.NewQueue(maxProviderCalls, maxProviderWaiters)
	calls.SetStrictLimits(maxProviderCalls/4, maxProviderCalls/4)
	calls.SetOrganizationLimit(maxProviderCalls / 2) // An organization chooses its providers, which can be slow.
	return &tenants{all, log, calls}
}

// Limits on the concurrent calls of a node to the identity providers of applications. Each call can
// hold a response of the maximum size.
const (
	maxProviderCalls   = 64
	maxProviderWaiters = 4096
)

// tenants implements [accounts.IdentityProviders] for identity providers that are configured per
// application.
type tenants struct {
	all   *idp.Tenants
	log   *slog.Logger
	calls *fairshare.Queue
}

// enter waits until the request may call a provider. The caller must call leave afterward.
func (t *tenants) enter(ctx context.Context) (leave func(), err error) {
	client := wire.ClientIn(ctx)
	if !t.calls.Enter(ctx, client, 1) {
		return nil, fault.Wrap(ctx.Err(), fault.Overloaded, "too many concurrent sign-ins with identity providers; retry later")
	}
	return func() { t.calls.Leave(client, 1) }, nil
}

// Check implements [accounts.IdentityProviders].
func (t *tenants) Check(ctx context.Context, p *accounts.Provider, token string) (accounts.ExternalIdentity, error) {
	leave, err := t.enter(ctx)
	if err != nil {
		return accounts.ExternalIdentity{}, err
	}
	defer leave()
	if p.Issuer == "" {
		profile, err := t.all.Facebook(ctx, p.AppID, p.AppSecret, token)
		return identityFromProfile(profile, err, "facebook", t.log)
	}
	if p.Type == providers.ProviderGitHub {
		profile, err := t.all.GitHub(ctx, gitHubApp(p), token)
		return identityFromProfile(profile, err, p.Issuer, t.log)
	}
	profile, err := t.all.OIDC(ctx, p.Issuer, p.ClientIDs, token)
	return identityFromProfile(profile, err, p.Issuer, t.log)
}

// Acceptable implements [accounts.IdentityProviders].
func (t *tenants) Acceptable(ctx context.Context, p *accounts.Provider) error {
	if err := t.all.CheckIssuer(ctx, p.Issuer); err != nil {
		return fault.Wrap(err, fault.IllegalArgument, "issuer %s must not be a loopback or private network address", p.Issuer)
	}
	return nil
}

// Address implements [accounts.IdentityProviders].
func (t *tenants) Address(ctx context.Context, p *accounts.Provider, redirectURI string, a *pages.AuthRequest) (string, error) {
	if p.Type == providers.ProviderGitHub {
		return gitHubApp(p).AuthorizationURL(signInState(redirectURI, a)), nil
	}
	leave, err := t.enter(ctx)
	if err != nil {
		return "", err
	}
	defer leave()
	address, err := t.all.AuthorizationURL(ctx, oauthClient(p), signInState(redirectURI, a))
	if err != nil {
		t.log.Warn("failed to build the identity provider's authorization URL", "issuer", p.Issuer, "error", err)
		return "", fault.Wrap(err, fault.InvalidRequest, "")
	}
	return address, nil
}

// Exchange implements [accounts.IdentityProviders].
func (t *tenants) Exchange(ctx context.Context, p *accounts.Provider, redirectURI string, a *pages.AuthRequest, code, iss string) (accounts.ExternalIdentity, error) {
	leave, err := t.enter(ctx)
	if err != nil {
		return accounts.ExternalIdentity{}, err
	}
	defer leave()
	var profile idp.Profile
	if p.Type == providers.ProviderGitHub {
		profile, err = t.all.GitHubExchange(ctx, gitHubApp(p), signInState(redirectURI, a), code, iss)
	} else {
		profile, err = t.all.Exchange(ctx, oauthClient(p), signInState(redirectURI, a), code, iss)
	}
	if err != nil && !errors.Is(err, idp.ErrRejected) {
		t.log.Warn("failed to exchange authorization code with identity provider", "issuer", p.Issuer, "error", err)
	}
	return identityFromProfile(profile, err, p.Issuer, t.log)
}

// oauthClient returns the OAuth client settings that an application has configured for the identity
// provider p.
func oauthClient(p *accounts.Provider) idp.Client {
	scope := cmp.Or(p.Scope, "openid email profile")
	if p.Type == providers.ProviderApple {
		scope = "name email"
	}
	return idp.Client{Issuer: p.Issuer, ID: p.ClientIDs[0], Secret: p.ClientSecret, Scopes: strings.Fields(scope), Apple: providers.AppleKey(p)}
}

func gitHubApp(p *accounts.Provider) idp.GitHubApp {
	return idp.GitHubApp{URL: p.Issuer, ID: p.ClientIDs[0], Secret: p.ClientSecret}
}

func signInState(redirectURI string, a *pages.AuthRequest) idp.AuthRequest {
	return idp.AuthRequest{RedirectURI: redirectURI, State: a.State, Nonce: a.Nonce, Verifier: a.Verifier}
}

// identityFromProfile converts a provider's response into the identity or error that package
// accounts expects.
func identityFromProfile(profile idp.Profile, err error, service string, log *slog.Logger) (accounts.ExternalIdentity, error) {
	if err != nil {
		log.Debug("sign-in with identity provider failed", "service", service, "error", err)
		text := ""
		if errors.Is(err, idp.ErrRejected) {
			text = "invalid access token"
		}
		return accounts.ExternalIdentity{}, fault.Wrap(err, fault.InvalidRequest, "%s", text)
	}
	v := accounts.ExternalIdentity{ID: profile.ID, Name: profile.Name, Picture: profile.Picture, Profile: profile.Raw}
	if profile.EmailVerified && auth.Mailbox(profile.Email) == profile.Email {
		v.Email = profile.Email
	} else {
		v.UnverifiedEmail = profile.Email
	}
	return v, nil
}
