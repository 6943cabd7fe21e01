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
	resp, err := socialGrant(c, strings.ToLower(service), s)
	if fault.Is(err, fault.InvalidRequest) || fault.Is(err, fault.AccountExists) {
		err = wire.OAuth(err)
	}
	return resp, accounts.OAuthError(err)
}

func socialGrant(c *accounts.Call, name string, s *Service) (*wire.Response, error) {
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
	person, err := s.Check(c.Req.Context(), token)
	if err != nil {
		return nil, err
	}
	if err := identify(c, &person, name, s); err != nil {
		return nil, err
	}
	user, link, err := findOrCreateExternalUser(c, &person)
	if err != nil {
		return nil, err
	}
	if err := c.Accounts.CheckCanSignIn(user); err != nil {
		return nil, err
	}
	return c.CompleteSignIn(user, accounts.Destination{Life: life, Link: link})
}
