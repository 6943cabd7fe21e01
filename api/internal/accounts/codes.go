package accounts

import (
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// badCode returns the error for every rejected authorization code, regardless of the reason.
func badCode() error {
	return fault.New(fault.InvalidGrant, "invalid or expired authorization code")
}

// codeGrant exchanges an authorization code for an access token. All validation failures return the
// same error, so an attacker with an intercepted code learns nothing from the response.
func (c *Call) codeGrant(g *grantRequest, life int64) (*wire.Response, error) {
	auditAttempt(c.Req.Context(), c.app(), "authorization_code", nil)
	client, err := c.clientOfCode(g)
	if err != nil {
		return nil, err
	}
	if client == SetupClient && g.redirectURI == "" {
		if done, err := c.Directory.HasHadOrganization(c.Req.Context()); err != nil {
			return nil, err
		} else if done {
			return nil, oauth(badCode())
		}
	}
	code := auth.Code{Text: g.code, Client: client, RedirectURI: g.redirectURI, Challenge: auth.CodeChallenge(g.verifier)}
	stored, known, err := c.accounts.readToken(c.Req.Context(), auth.Token{App: c.app(), Hash: code.Key()})
	if err != nil {
		return nil, err
	}
	if !known || stored.Purpose != entity.TokenCode {
		return nil, oauth(badCode())
	}
	a, err := c.Directory.FindAccount(c.Req.Context(), stored.app, stored.Principal.String())
	if err != nil {
		return nil, err
	}
	// Reject the code if its user has since been deleted, even if a new user now has the same UUID.
	if a == nil || (a.App != entity.Management && stored.Seq != a.Seq) {
		return nil, oauth(badCode())
	}
	if err := c.accounts.checkCanSignIn(a); err != nil {
		return nil, oauth(err)
	}
	token, _, granted, err := c.accounts.mint(a.App, life)
	if err != nil {
		return nil, err
	}
	out, err := c.accounts.do(c.Req.Context(), a.App, command.TakeCode{Code: stored.hash, Token: token.Hash, Expires: token.Expires})
	if err != nil {
		return nil, err
	}
	if !out.Created {
		return nil, oauth(badCode())
	}
	if _, err := c.accounts.do(c.Req.Context(), a.App, recordSession(c.Req.Context(), token.Hash)); err != nil {
		return nil, err
	}
	auditGrant(c.Req.Context(), "authorization_code", a)
	return c.tokenResponse(a, granted)
}

// clientOfCode returns the ID of the client that is redeeming an authorization code. The client
// must present its secret, a PKCE code verifier, or both.
func (c *Call) clientOfCode(g *grantRequest) (string, error) {
	p := c.Req.Principal
	if g.clientSecret != "" {
		var err error
		if p, err = c.Directory.Client(c.Req.Context(), g.clientID, g.clientSecret); fault.Is(err, fault.InvalidGrant) {
			c.Req.Audit.SignIn = c.Directory.ClientSignIn(c.Req.Context(), g.clientID)
			err = badCode()
		}
		if err != nil {
			return "", oauth(err)
		}
	}
	switch {
	case p.Kind == auth.AppClient:
		return auth.ClientID(auth.OwnerApplication, p.ID), nil
	case p.Kind == auth.OrgClient:
		return auth.ClientID(auth.OwnerOrganization, p.ID), nil
	case g.verifier == "":
		return "", oauth(badCode())
	}
	return g.clientID, nil
}
