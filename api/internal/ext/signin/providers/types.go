package providers

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/storage/entity"
)

// Provider is an identity provider that an application has configured for its users. Its JSON
// encoding omits the secrets, because it is returned to the members of the organization.
type Provider struct {
	// Active reports whether the provider's settings are sufficient to verify tokens. An active
	// provider overrides the server-wide provider of the same name. Settings in Usergrid's format
	// lack a token audience, so a provider that has only such settings is stored but inactive.
	Active bool `json:"active"`

	Type      string   `json:"type,omitempty" doc:"github, apple or empty"`
	Issuer    string   `json:"issuer,omitempty" doc:"OpenID Connect issuer URL, or GitHub's base URL"`
	ClientIDs []string `json:"client_ids,omitempty" doc:"accepted token audiences"`

	// Browser sign-in uses the first entry of ClientIDs, with the optional ClientSecret.
	Button       string `json:"button,omitempty" doc:"label on the sign-in page; if empty, the page omits the provider"`
	Scope        string `json:"scope,omitempty" doc:"scopes to request; defaults to openid, email and profile"`
	ClientSecret string `json:"-"`
	AuthMethod   string `json:"token_endpoint_auth_method,omitempty" doc:"client_secret_basic or client_secret_post; if empty, the methods that the issuer lists are tried in that order"`
	RedirectURI  string `json:"redirect_uri,omitempty" doc:"callback URL, which must be registered with the provider"`

	AppID     string `json:"app_id,omitempty" doc:"Facebook app ID"`
	AppSecret string `json:"-"`

	BaseURL string `json:"base_url,omitempty" doc:"URL of a GitHub Enterprise host"`

	// These settings identify the key that signs the client secrets for Apple.
	TeamID     string `json:"team_id,omitempty"`
	KeyID      string `json:"key_id,omitempty"`
	PrivateKey string `json:"-"`
}

// Service is an identity provider whose tokens can be exchanged for access tokens at
// /{org}/{app}/auth/{name}.
type Service struct {
	Name      string // path segment, and the user property that stores the profile
	Parameter string // request parameter that contains the provider's token
	Prefix    string // prefix added to the provider's user ID to form the username

	// Check verifies a token with the provider and returns the identity of its owner. It returns an
	// InvalidRequest error if the token is invalid or the provider is unavailable. Check is nil if
	// the operator has not configured the provider.
	Check func(ctx context.Context, token string) (ExternalIdentity, error)

	// Redeem is like Check, but also exchanges the authorization code that came with the token. It
	// is nil unless the provider has the type apple.
	Redeem func(ctx context.Context, token, code string) (ExternalIdentity, error)

	Issuer string // issuer of an application's own provider; empty for a server-wide provider
}

// ExternalIdentity describes a user whom an identity provider has authenticated.
type ExternalIdentity struct {
	Service  string // user property that stores the profile, such as "facebook"
	ID       string // provider's permanent ID for the user
	Username string // local username, derived from ID
	Name     string
	Email    string // set only if the provider has verified the address
	Picture  string
	Profile  []byte // provider's profile, as a JSON object

	// UnverifiedEmail is the address that the provider reported if Email is empty. Anyone may have
	// entered it, so it must never be used to find or link an account.
	UnverifiedEmail string

	Grant *idp.AppleGrant // set only after the exchange of an authorization code with Apple

	Issuer string              // copied from Service.Issuer
	Link   entity.IdentityLink // set by identify
}

// Client communicates with the identity providers that applications have configured. It
// accepts only tokens issued for one of the application's client IDs. Unless noted otherwise, its
// methods return the same errors as [Service.Check].
type Client interface {
	// Check verifies a token with the provider and returns the identity of its owner.
	Check(ctx context.Context, p *Provider, token string) (ExternalIdentity, error)
	// Acceptable returns an IllegalArgument error if the server is not allowed to connect to the
	// provider's address.
	Acceptable(ctx context.Context, p *Provider) error
	// Address returns the provider's authorization URL. After sign-in, the provider redirects the
	// browser to redirectURI.
	Address(ctx context.Context, p *Provider, redirectURI string, a *pages.AuthRequest) (string, error)
	// Exchange exchanges an authorization code for the identity of the user who signed in. code and
	// iss are the callback parameters; iss is empty if the provider did not send it.
	Exchange(ctx context.Context, p *Provider, redirectURI string, a *pages.AuthRequest, code, iss string) (ExternalIdentity, error)
	// Redeem implements [Service.Redeem] for a provider of type apple.
	Redeem(ctx context.Context, p *Provider, token, code string) (ExternalIdentity, error)
	// Revoke revokes a grant at a provider of type apple. Its errors are intended for the log.
	Revoke(ctx context.Context, p *Provider, grant idp.AppleGrant) error
}
