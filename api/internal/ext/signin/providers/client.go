package providers

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
)

// NewClient returns a value for [Config.Client] that contacts providers through all.
func NewClient(all *idp.Tenants, log *slog.Logger) Client {
	return &tenants{all, log, fairshare.NewQueue(maxProviderCalls / 2)}
}

// maxProviderCalls limits the concurrent calls of a node to the identity providers of applications.
// Each call can hold a response of the maximum size.
const maxProviderCalls = 64

// tenants implements [Client] for identity providers that are configured per application.
type tenants struct {
	all   *idp.Tenants
	log   *slog.Logger
	calls *fairshare.Queue
}

// enter waits until the request may call a provider. The caller must call leave afterward.
func (t *tenants) enter(ctx context.Context) (leave func(), err error) {
	client := wire.ClientIn(ctx)
	if !t.calls.Enter(ctx, client) {
		return nil, fault.Wrap(ctx.Err(), fault.Overloaded, "too many concurrent sign-ins with identity providers; retry later")
	}
	return func() { t.calls.Leave(client) }, nil
}

// Check implements [Client].
func (t *tenants) Check(ctx context.Context, p *Provider, token string) (ExternalIdentity, error) {
	leave, err := t.enter(ctx)
	if err != nil {
		return ExternalIdentity{}, err
	}
	defer leave()
	if p.Issuer == "" {
		profile, err := t.all.Facebook(ctx, p.AppID, p.AppSecret, token)
		return identityFromProfile(profile, err, "facebook", t.log)
	}
	if p.Type == providerGitHub {
		profile, err := t.all.GitHub(ctx, gitHubApp(p), token)
		return identityFromProfile(profile, err, p.Issuer, t.log)
	}
	profile, err := t.all.OIDC(ctx, p.Issuer, p.ClientIDs, token)
	return identityFromProfile(profile, err, p.Issuer, t.log)
}

// Acceptable implements [Client].
func (t *tenants) Acceptable(ctx context.Context, p *Provider) error {
	if err := t.all.CheckIssuer(ctx, p.Issuer); err != nil {
		return fault.Wrap(err, fault.IllegalArgument, "issuer %s must not be a loopback or private network address", p.Issuer)
	}
	return nil
}

// Address implements [Client].
func (t *tenants) Address(ctx context.Context, p *Provider, redirectURI string, a *pages.AuthRequest) (string, error) {
	if p.Type == providerGitHub {
		return gitHubApp(p).AuthorizationURL(authRequestOf(redirectURI, a)), nil
	}
	leave, err := t.enter(ctx)
	if err != nil {
		return "", err
	}
	defer leave()
	address, err := t.all.AuthorizationURL(ctx, oauthClient(p), authRequestOf(redirectURI, a))
	if err != nil {
		t.log.Warn("failed to build the identity provider's authorization URL", "issuer", p.Issuer, "error", err)
		return "", fault.Wrap(err, fault.InvalidRequest, "")
	}
	return address, nil
}

// Exchange implements [Client].
func (t *tenants) Exchange(ctx context.Context, p *Provider, redirectURI string, a *pages.AuthRequest, code, iss string) (ExternalIdentity, error) {
	leave, err := t.enter(ctx)
	if err != nil {
		return ExternalIdentity{}, err
	}
	defer leave()
	var profile idp.Profile
	if p.Type == providerGitHub {
		profile, err = t.all.GitHubExchange(ctx, gitHubApp(p), authRequestOf(redirectURI, a), code, iss)
	} else {
		profile, err = t.all.Exchange(ctx, oauthClient(p), authRequestOf(redirectURI, a), code, iss)
	}
	if err != nil && !errors.Is(err, idp.ErrRejected) {
		t.log.Warn("failed to exchange authorization code with identity provider", "issuer", p.Issuer, "error", err)
	}
	return identityFromProfile(profile, err, p.Issuer, t.log)
}

// Redeem implements [Client].
func (t *tenants) Redeem(ctx context.Context, p *Provider, token, code string) (ExternalIdentity, error) {
	leave, err := t.enter(ctx)
	if err != nil {
		return ExternalIdentity{}, err
	}
	defer leave()
	profile, err := t.all.RedeemAppleCode(ctx, p.Issuer, p.ClientIDs, appleKey(p), token, code)
	if errors.Is(err, idp.ErrUnavailable) {
		t.log.Warn("failed to exchange authorization code with identity provider", "issuer", p.Issuer, "error", err)
	}
	return identityFromProfile(profile, err, p.Issuer, t.log)
}

// Revoke implements [Client].
func (t *tenants) Revoke(ctx context.Context, p *Provider, grant idp.AppleGrant) error {
	leave, err := t.enter(ctx)
	if err != nil {
		return err
	}
	defer leave()
	return t.all.RevokeAppleGrant(ctx, p.Issuer, appleKey(p), grant)
}

// oauthClient returns the OAuth client settings that an application has configured for the identity
// provider p.
func oauthClient(p *Provider) idp.Client {
	scope := cmp.Or(p.Scope, "openid email profile")
	if p.Type == providerApple {
		scope = "name email"
	}
	return idp.Client{Issuer: p.Issuer, ID: p.ClientIDs[0], Secret: p.ClientSecret, AuthMethod: p.AuthMethod, Scopes: strings.Fields(scope), Apple: appleKey(p)}
}

func gitHubApp(p *Provider) idp.GitHubApp {
	return idp.GitHubApp{URL: p.Issuer, ID: p.ClientIDs[0], Secret: p.ClientSecret}
}

func authRequestOf(redirectURI string, a *pages.AuthRequest) idp.AuthRequest {
	return idp.AuthRequest{RedirectURI: redirectURI, State: a.State, Nonce: a.Nonce, Verifier: a.Verifier}
}

// identityFromProfile converts a provider's response into the identity or error that
// [Service.Check] returns.
func identityFromProfile(profile idp.Profile, err error, service string, log *slog.Logger) (ExternalIdentity, error) {
	if err != nil {
		log.Debug("sign-in with identity provider failed", "service", service, "error", err)
		text := ""
		if errors.Is(err, idp.ErrRejected) {
			text = "invalid access token"
		}
		return ExternalIdentity{}, fault.Wrap(err, fault.InvalidRequest, "%s", text)
	}
	v := ExternalIdentity{ID: profile.ID, Name: profile.Name, Picture: profile.Picture, Profile: profile.Raw, Grant: profile.Grant}
	if profile.EmailVerified && auth.Mailbox(profile.Email) == profile.Email {
		v.Email = profile.Email
	} else {
		v.UnverifiedEmail = profile.Email
	}
	return v, nil
}
