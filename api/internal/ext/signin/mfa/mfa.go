package mfa

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// serveShowMFA responds with the state of an account's second factor.
func serveShowMFA(c *accounts.Call) (*wire.Response, error) {
	a, err := c.CredentialOwner(true)
	if err != nil {
		return nil, err
	}
	factor, err := c.ReadFactor(a)
	if err != nil {
		return nil, err
	}
	required, err := c.RequiresMFA(a)
	return wire.Management("get second factor").Field("data", mfaStatus{Enabled: factor.Exists(), Required: required, RecoveryCodesLeft: len(factor.Value.Recovery)}), err
}

// enrollee returns the account that sets up a second factor: the account of the request's
// mfa_token if there is one, and otherwise the caller.
func enrollee(c *accounts.Call) (a *directory.Account, signingIn bool, err error) {
	token, err := c.Req.Param(accounts.MFATokenParam)
	if err != nil {
		return nil, false, err
	}
	if token == "" {
		a, err = c.CredentialOwner(false)
		return a, false, err
	}
	// Enabling a factor revokes the account's tokens, which also invalidates this mfa_token.
	p, err := c.OpenPending(token, accounts.Destination{})
	switch {
	case err != nil:
	case p.Step != accounts.StepEnroll:
		err = accounts.BadPending()
	case c.Who != "me":
		err = accounts.BadRequest("mfa_token must be sent to /users/me/_mfa")
	}
	return p.Account, true, err
}

// serveStartMFA starts to set up an authenticator app, and responds with its secret.
func serveStartMFA(c *accounts.Call) (*wire.Response, error) {
	a, signingIn, err := enrollee(c)
	if err != nil {
		return nil, err
	}
	if !signingIn {
		if err := c.RequireRecentAuth(a); err != nil {
			return nil, err
		}
	}
	setup, err := startSetup(c, a)
	if err != nil {
		return nil, err
	}
	data := mfaSetup{Secret: setup.Secret, URI: setup.URI, QRCode: qrImage(setup)}
	return wire.Management("set up second factor").Field("data", data).Header("Cache-Control", "no-store"), nil
}

// serveConfirmMFA enables the authenticator app that [serveStartMFA] set up. It revokes all
// sessions, and responds with a new token and the recovery codes.
func serveConfirmMFA(c *accounts.Call) (*wire.Response, error) {
	a, signingIn, err := enrollee(c)
	if err != nil {
		return nil, err
	}
	if signingIn {
		c.AuditUser(a)
	}
	args := wire.Args{Req: c.Req}
	code := args.Get(accounts.MFACodeParam)
	ttl := args.Get("ttl")
	if args.Err != nil {
		return nil, args.Err
	}
	if code == "" {
		return nil, accounts.BadRequest("missing parameter mfa_code")
	}
	life, err := c.UserTokenLifetime(ttl)
	if err != nil {
		return nil, err
	}
	devices, err := c.SessionDevices(a)
	if err != nil {
		return nil, err
	}
	a, codes, err := confirmSetup(c, a, code)
	if err != nil {
		return nil, err
	}
	resp, err := c.FinishSignIn(a, accounts.Destination{Life: life, Devices: devices})
	if err != nil {
		return nil, err
	}
	return resp.Field("recovery_codes", codes).Header("Cache-Control", "no-store"), nil
}

// serveRemoveMFA removes an account's second factor. The owner must send a code, and cannot remove
// a factor that is required. A reset by an administrator also revokes the account's tokens, because
// a lost device may hold one of them.
func serveRemoveMFA(c *accounts.Call) (*wire.Response, error) {
	a, err := c.CredentialOwner(true)
	if err != nil {
		return nil, err
	}
	if _, err := enabledFactor(c, a); err != nil {
		return nil, err
	}
	if c.IsOwner(a) {
		if required, err := c.RequiresMFA(a); err != nil {
			return nil, err
		} else if required {
			return nil, fault.New(fault.ForbiddenOperation, "cannot remove the second factor, because the application or an organization requires it")
		}
		if err := c.RequireRecentAuth(a); err != nil {
			return nil, err
		}
	}
	err = records.Retry(func() error {
		factor, err := enabledFactor(c, a)
		if err == nil {
			remove := command.ChangeRecords{Changes: []command.RecordChange{factor.Remove()}, Invalidate: true}
			err = c.ChangeCredential(a, account.Remove, account.Factor, pages.AuthenticatorRemoved.String(), remove)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("remove second factor"), nil
}

// enabledFactor is like ReadFactor, but returns an error if the account has no second factor.
func enabledFactor(c *accounts.Call, a *directory.Account) (records.Record[accounts.FactorState], error) {
	factor, err := c.ReadFactor(a)
	if err != nil {
		return factor, err
	}
	if !factor.Exists() {
		return factor, accounts.BadRequest("account has no second factor")
	}
	return factor, nil
}

// serveReplaceRecoveryCodes replaces the caller's recovery codes, and responds with the new ones.
func serveReplaceRecoveryCodes(c *accounts.Call) (*wire.Response, error) {
	a, err := c.CredentialOwner(false)
	if err != nil {
		return nil, err
	}
	if _, err := enabledFactor(c, a); err != nil {
		return nil, err
	}
	if err := c.RequireRecentAuth(a); err != nil {
		return nil, err
	}
	codes, hashes := accounts.NewRecoveryCodes(a.ID)
	err = records.Retry(func() error {
		factor, err := enabledFactor(c, a)
		if err != nil {
			return err
		}
		factor.Value.Recovery = hashes
		change, err := accounts.PutOwned(factor, a, factor.Value)
		if err == nil {
			err = c.ChangeCredential(a, account.Add, account.RecoveryCodes, pages.RecoveryCodesReplaced.String(), records.Change(change))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("replace recovery codes").Field("recovery_codes", codes).Header("Cache-Control", "no-store"), nil
}

// serveShowMFAPolicy reports whether an organization requires a second factor of its
// administrators.
func serveShowMFAPolicy(c *accounts.Call) (*wire.Response, error) {
	policy, err := directory.MFAPolicies.Get(c.SignInRecords(), entity.Management, c.Org.ID.String())
	return wire.Management("get second factor policy").Field("data", mfaPolicy{Required: policy.Exists()}), err
}

// serveSetMFAPolicy sets whether an organization requires a second factor of its administrators.
// The caller must be the superuser or have a second factor, so that callers cannot lock themselves
// out and a client secret cannot lift the requirement.
func serveSetMFAPolicy(c *accounts.Call) (*wire.Response, error) {
	ctx, p := c.Req.Context(), c.Req.Principal
	if !p.IsAdmin() {
		return nil, route.NoAdminAccess()
	}
	body, err := c.Req.Object()
	if err != nil {
		return nil, err
	}
	required, ok := body.Get("required").Bool()
	for name := range body.Members() {
		ok = ok && (name == "required" || name == "access_token")
	}
	if !ok {
		return nil, accounts.BadRequest(`body must be {"required": true} or {"required": false}`)
	}
	if own, err := accounts.FactorRecords.Get(c.SignInRecords(), entity.Management, p.ID.String()); err != nil {
		return nil, err
	} else if !own.Exists() && p.Kind != auth.Superuser {
		return nil, fault.New(fault.MFAEnrollmentRequired, "set up your own second factor before you change this setting")
	}
	err = records.Retry(func() error {
		policy, err := directory.MFAPolicies.Get(c.SignInRecords(), entity.Management, c.Org.ID.String())
		if err != nil {
			return err
		}
		change := policy.Remove()
		if required {
			policy.Owner = c.Org.ID
			if change, err = policy.Put(); err != nil {
				return err
			}
		}
		_, err = c.Accounts.Do(ctx, entity.Management, command.ChangeRecords{Changes: []command.RecordChange{change}, Invalidate: true})
		return err
	})
	if err != nil {
		return nil, err
	}
	c.Req.Audit.Detail = "optional"
	if required {
		c.Req.Audit.Detail = "required"
	}
	return wire.Management("set second factor policy").Field("data", mfaPolicy{Required: required}), nil
}
