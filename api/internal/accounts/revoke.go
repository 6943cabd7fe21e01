package accounts

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/entities"
	"github.com/trellisdb/trellis/api/internal/route"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// serveRevokeTokens revokes all tokens of an account.
func serveRevokeTokens(c *Call) (*wire.Response, error) {
	a, err := c.revocable(&accessToken{})
	if err != nil {
		return nil, err
	}
	by := command.Unrestricted()
	// Apply row-level rules: a caller that cannot update a user must not be able to sign that user
	// out.
	if c.Req.App != nil {
		by = entities.CallerOf(c.Req)
	}
	_, err = c.Run(by, command.Command{App: a.App, Op: followedBy(revokeAll(a.App, a.ID), []command.Op{revokeAllSessions(a.ID)})})
	if fault.Is(err, fault.ServiceResourceNotFound) {
		err = entities.NotFound() // Respond as if the user did not exist.
	}
	if err != nil {
		return nil, err
	}
	return wire.Management("revoked user tokens"), nil
}

// serveRevokeToken revokes one token of an account. The caller must either possess the token or be
// allowed to revoke all of the account's tokens.
func serveRevokeToken(c *Call) (*wire.Response, error) {
	args := wire.Args{Req: c.Req}
	text := args.Get("token")
	if args.Err != nil {
		return nil, args.Err
	}
	// When the portal signs out, it cannot pass its token as a parameter, so take the token from
	// the session cookie.
	if text == "" && c.Req.InSession() {
		text = c.Req.Principal.Token
		c.Req.ClearSessionToken()
	}
	token, err := c.accounts.readAccessToken(c.Req.Context(), text)
	if err != nil {
		return nil, err
	}
	a, err := c.revocable(&token)
	switch {
	case err != nil:
		return nil, err
	case text == "":
		return nil, bad("token is required")
	case token.known && !token.belongsTo(a):
		return nil, bad("token does not belong to this user")
	case token.app != 0: // token.app is 0 if the token is malformed, in which case there is nothing to revoke.
		if _, err := c.accounts.do(c.Req.Context(), token.app, command.RevokeToken{Hash: token.hash}); err != nil {
			return nil, err
		}
	}
	if a.App == entity.Management {
		return wire.Management("revoked user tokens"), nil
	}
	return wire.Management("revoked user token"), nil
}

// belongsTo reports whether p is a valid access token of account a.
func (p *accessToken) belongsTo(a *directory.Account) bool {
	return p.known && a != nil && p.is(a.App, realmOf(a.App).principal, a.ID, p.Purpose)
}

// revocable returns the account named in the path, provided that the caller may revoke the
// account's tokens or has presented one of those tokens. Admin users and application users may
// revoke their own tokens. Revoking another application user's tokens requires permission for the
// request path.
func (c *Call) revocable(token *accessToken) (*directory.Account, error) {
	if c.Req.App == nil {
		if !token.belongsTo(c.Admin) && !c.IsSelf() {
			return nil, route.NoAdminAccess()
		}
		return c.Admin, nil
	}
	who := c.pathUser()
	user, err := c.Directory.Account(c.Req.Context(), c.app(), who)
	if err != nil && !fault.Is(err, fault.ServiceResourceNotFound) {
		return nil, err
	}
	path := func(name string) []string { return []string{"users", name, strings.ToLower(c.Req.Segments()[2])} }
	spellings := [][]string{path(who)}
	if user != nil {
		if c.isOwner(user) || token.belongsTo(user) {
			return user, nil
		}
		spellings = append(spellings, path(user.ID.String()), path(user.Username))
	}
	if denied := c.Req.Access.Check(auth.OpOf(c.Req.Method()), spellings...); denied != nil {
		return nil, denied
	}
	return user, err
}

// revokeAllSessions returns the operation that must accompany every revocation of an account's
// tokens. That revocation compares timestamps, so it misses a token that has a later timestamp but
// was committed first.
func revokeAllSessions(id entity.ID) command.Op {
	return command.RevokeSessions{Account: id, Others: true}
}
