package mfa

import (
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
)

// secondFactorGrant handles the mfa grant, which is the second step of a sign-in.
func secondFactorGrant(c *accounts.Call, to accounts.Destination) (*wire.Response, error) {
	args := wire.Args{Req: c.Req}
	token := args.Get(accounts.MFATokenParam)
	code := args.Get(accounts.MFACodeParam)
	if args.Err != nil {
		return nil, args.Err
	}
	if token == "" || code == "" {
		return nil, wire.OAuth(fault.New(fault.InvalidRequest, "mfa_token and mfa_code are required"))
	}
	a, err := c.PassSecondStep(token, code, to)
	if err != nil {
		return nil, accounts.OAuthMFAError(err)
	}
	return c.FinishSignIn(a, to)
}
