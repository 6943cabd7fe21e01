package sessions

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// serveRevokeTokens revokes all tokens of an account.
func serveRevokeTokens(c *accounts.Call) (*wire.Response, error) {
	a, err := revocable(c, &accounts.AccessToken{})
	if err != nil {
		return nil, err
	}
	by := command.Unrestricted()
	// Apply row-level rules: a caller that cannot update a user must not be able to sign that user
	// out.
	if c.Req.App != nil {
		by = entities.CallerOf(c.Req)
	}
	_, err = c.Run(by, command.Command{App: a.App, Op: accounts.FollowedBy(accounts.RevokeAll(a.App, a.ID), []command.Op{accounts.RevokeAllSessions(a.ID)})})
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
func serveRevokeToken(c *accounts.Call) (*wire.Response, error) {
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
	token, err := c.Accounts.ReadAccessToken(c.Req.Context(), text)
	if err != nil {
		return nil, err
	}
	a, err := revocable(c, &token)
	switch {
	case err != nil:
		return nil, err
	case text == "":
		return nil, accounts.BadRequest("token is required")
	case token.Known && !token.BelongsTo(a):
		return nil, accounts.BadRequest("token does not belong to this user")
	case token.App != 0: // token.app is 0 if the token is malformed, in which case there is nothing to revoke.
		if _, err := c.Accounts.Do(c.Req.Context(), token.App, command.RevokeToken{Hash: token.Hash}); err != nil {
			return nil, err
		}
	}
	if a.App == entity.Management {
		return wire.Management("revoked user tokens"), nil
	}
	return wire.Management("revoked user token"), nil
}

// revocable returns the account named in the path, provided that the caller may revoke the
// account's tokens or has presented one of those tokens. Admin users and application users may
// revoke their own tokens. Revoking another application user's tokens requires permission for the
// request path.
func revocable(c *accounts.Call, token *accounts.AccessToken) (*directory.Account, error) {
	if c.Req.App == nil {
		if !token.BelongsTo(c.Admin) && !c.IsSelf() {
			return nil, route.NoAdminAccess()
		}
		return c.Admin, nil
	}
	who := c.PathUser()
	user, err := c.Directory.Account(c.Req.Context(), c.AppNumber(), who)
	if err != nil && !fault.Is(err, fault.ServiceResourceNotFound) {
		return nil, err
	}
	path := func(name string) []string { return []string{"users", name, strings.ToLower(c.Req.Segments()[2])} }
	spellings := [][]string{path(who)}
	if user != nil {
		if c.IsOwner(user) || token.BelongsTo(user) {
			return user, nil
		}
		spellings = append(spellings, path(user.ID.String()), path(user.Username))
	}
	if denied := c.Req.Access.Check(auth.OpOf(c.Req.Method()), spellings...); denied != nil {
		return nil, denied
	}
	return user, err
}
