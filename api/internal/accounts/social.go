package accounts

import (
	"context"
	"strings"

	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/fault"
)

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

	issuer string // issuer of an application's own provider; empty for a server-wide provider
}

// serveSocial handles /{org}/{app}/auth/{service}, which exchanges an identity provider's token for
// an access token.
func serveSocial(c *Call) (*wire.Response, error) {
	service := c.Segment("service")
	c.startAttempt("provider")
	s, err := c.service(strings.ToLower(service))
	if err != nil {
		return nil, err
	}
	if s == nil {
		return nil, wire.NoRoute(false)
	}
	resp, err := c.socialGrant(strings.ToLower(service), s)
	if fault.Is(err, fault.InvalidRequest) || fault.Is(err, fault.AccountExists) {
		err = wire.OAuth(err)
	}
	return resp, oauth(err)
}

func (c *Call) socialGrant(name string, s *Service) (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	token, ttl := a.Get(s.Parameter), a.Get("ttl")
	if a.Err != nil {
		return nil, a.Err
	}
	life, err := c.userTokenLifetime(ttl)
	if err != nil {
		return nil, err
	}
	if token == "" {
		return nil, fault.New(fault.InvalidRequest, "missing access token")
	}
	if s.Check == nil {
		return nil, fault.New(fault.InvalidRequest, "sign-in with %s is not configured for this application or for the server", s.Name)
	}
	person, err := s.Check(c.Req.Context(), token)
	if err != nil {
		return nil, err
	}
	if err := c.identify(&person, name, s); err != nil {
		return nil, err
	}
	user, link, err := c.findOrCreateExternalUser(&person)
	if err != nil {
		return nil, err
	}
	if err := c.accounts.checkCanSignIn(user); err != nil {
		return nil, err
	}
	return c.completeSignIn(user, destination{life: life, link: link})
}
