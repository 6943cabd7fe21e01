package providers

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
)

// serveSocial handles /{org}/{app}/auth/{service}, which exchanges an identity provider's token for
// an access token.
func (h *handlers) serveSocial(c *accounts.Call) (*wire.Response, error) {
	service := c.Segment("service")
	c.StartAttempt("provider")
	s, err := h.findService(c, strings.ToLower(service))
	if err != nil {
		return nil, err
	}
	if s == nil {
		return nil, wire.NoRoute(false)
	}
	resp, err := h.socialGrant(c, strings.ToLower(service), s)
	if fault.Is(err, fault.InvalidRequest) || fault.Is(err, fault.AccountExists) {
		err = wire.OAuth(err)
	}
	return resp, accounts.OAuthError(err)
}

func (h *handlers) socialGrant(c *accounts.Call, name string, s *Service) (*wire.Response, error) {
	a := wire.Args{Req: c.Req}
	token := a.Get(s.Parameter)
	ttl := a.Get("ttl")
	if a.Err != nil {
		return nil, a.Err
	}
	life, err := c.UserTokenLifetime(ttl)
	if err != nil {
		return nil, err
	}
	if token == "" {
		return nil, fault.New(fault.InvalidRequest, "missing access token")
	}
	if s.Check == nil {
		return nil, fault.New(fault.InvalidRequest, "sign-in with %s is not configured for this application or for the server", s.Name)
	}
	person, err := h.checkToken(c, name, s, token)
	if err != nil {
		return nil, err
	}
	user, link, err := findOrCreateExternalUser(c, person)
	if err != nil {
		return nil, err
	}
	if err := c.Accounts.CheckCanSignIn(user); err != nil {
		return nil, err
	}
	return c.CompleteSignIn(user, accounts.Destination{Life: life, Link: link})
}

// checkToken returns the owner of a token of the provider with the given name. If the request has
// the authorization code of a native Apple app, checkToken exchanges it and stores the grant.
func (h *handlers) checkToken(c *accounts.Call, name string, s *Service, token string) (*ExternalIdentity, error) {
	a := wire.Args{Req: c.Req}
	code := a.Get("authorization_code")
	if a.Err != nil {
		return nil, a.Err
	}
	var person ExternalIdentity
	var err error
	switch {
	case code == "":
		person, err = s.Check(c.Req.Context(), token)
	case s.Redeem == nil:
		err = fault.New(fault.InvalidRequest, "authorization_code is allowed only for a provider of type apple")
	default:
		c.Req.AddExternalEffect() // The provider accepts a code only once.
		person, err = s.Redeem(c.Req.Context(), token, code)
	}
	if err != nil {
		return nil, err
	}
	if err := identify(c, &person, name, s); err != nil {
		return nil, err
	}
	return &person, h.storeGrant(c, &person)
}
