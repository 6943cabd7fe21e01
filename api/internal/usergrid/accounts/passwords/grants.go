package passwords

import (
	"cmp"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/storage/entity"
)

// signIn handles the password and pin grants.
func signIn(c *accounts.Call, to accounts.Destination) (*wire.Response, error) {
	args := wire.Args{Req: c.Req} // The token endpoint has validated these parameters.
	kind, secret := entity.CredentialPassword, args.Exact("password")
	c.StartAttempt("password")
	if args.Get("grant_type") == "pin" {
		c.StartAttempt("pin")
		kind, secret = entity.CredentialPin, args.Get("pin")
	}
	a, err := c.Accounts.SignIn(c.Req.Context(), c.AppNumber(), cmp.Or(args.Get("username"), args.Get("email")), kind, secret)
	if err != nil {
		return nil, accounts.OAuthError(err)
	}
	return c.CompleteSignIn(a, to)
}

// GrantTypes returns the grant types for passwords and PINs.
func GrantTypes() []accounts.GrantType {
	return []accounts.GrantType{{Name: "password", SignIn: signIn}, {Name: "pin", UsersOnly: true, SignIn: signIn}}
}
