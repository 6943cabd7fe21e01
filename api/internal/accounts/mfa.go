package accounts

import (
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/api/internal/route"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// requiresMFA reports whether an account's application, or one of its organizations, requires a
// second factor.
func (c *Call) requiresMFA(a *directory.Account) (bool, error) {
	if a.App == entity.Management {
		required, err := c.Directory.RequiresMFA(c.Req.Context(), a.ID)
		return required && !a.Superuser(), err
	}
	app, err := c.Directory.ApplicationByID(c.Req.Context(), c.Req.App.ID)
	return err == nil && app.SignIn.RequireMFA, err
}

// serveShowMFA responds with the state of an account's second factor.
func serveShowMFA(c *Call) (*wire.Response, error) {
	a, err := c.credentialOwner(true)
	if err != nil {
		return nil, err
	}
	factor, err := c.readFactor(a)
	if err != nil {
		return nil, err
	}
	required, err := c.requiresMFA(a)
	return wire.Management("get second factor").Field("data", mfaStatus{Enabled: factor.Exists(), Required: required, RecoveryCodesLeft: len(factor.Value.Recovery)}), err
}

// enrollee returns the account that sets up a second factor: the account of the request's
// mfa_token if there is one, and otherwise the caller.
func (c *Call) enrollee() (a *directory.Account, signingIn bool, err error) {
	token, err := c.Req.Param(mfaTokenParam)
	if err != nil {
		return nil, false, err
	}
	if token == "" {
		a, err = c.credentialOwner(false)
		return a, false, err
	}
	// Enabling a factor revokes the account's tokens, which also invalidates this mfa_token.
	p, err := c.openPending(token, destination{})
	switch {
	case err != nil:
	case p.step != stepEnroll:
		err = badPending()
	case c.Who != "me":
		err = bad("mfa_token must be sent to /users/me/_mfa")
	}
	return p.account, true, err
}

// serveStartMFA starts to set up an authenticator app, and responds with its secret.
func serveStartMFA(c *Call) (*wire.Response, error) {
	a, signingIn, err := c.enrollee()
	if err == nil && !signingIn {
		err = c.requireRecentAuth(a)
	}
	if err != nil {
		return nil, err
	}
	setup, err := c.startSetup(a)
	if err != nil {
		return nil, err
	}
	data := mfaSetup{Secret: setup.Secret, URI: setup.URI, QRCode: qrImage(setup)}
	return wire.Management("set up second factor").Field("data", data).Header("Cache-Control", "no-store"), nil
}

// serveConfirmMFA enables the authenticator app that [serveStartMFA] set up. It revokes all
// sessions, and responds with a new token and the recovery codes.
func serveConfirmMFA(c *Call) (*wire.Response, error) {
	a, signingIn, err := c.enrollee()
	if err != nil {
		return nil, err
	}
	if signingIn {
		c.auditUser(a)
	}
	args := wire.Args{Req: c.Req}
	code, ttl := args.Get(mfaCodeParam), args.Get("ttl")
	if args.Err != nil {
		return nil, args.Err
	}
	if code == "" {
		return nil, bad("missing parameter mfa_code")
	}
	life, err := c.userTokenLifetime(ttl)
	if err != nil {
		return nil, err
	}
	a, codes, err := c.confirmSetup(a, code)
	if err != nil {
		return nil, err
	}
	resp, err := c.finishSignIn(a, destination{life: life})
	if err != nil {
		return nil, err
	}
	return resp.Field("recovery_codes", codes).Header("Cache-Control", "no-store"), nil
}

// serveRemoveMFA removes an account's second factor. The owner must send a code, and cannot remove
// a factor that is required. A reset by an administrator also revokes the account's tokens, because
// a lost device may hold one of them.
func serveRemoveMFA(c *Call) (*wire.Response, error) {
	a, err := c.credentialOwner(true)
	if err != nil {
		return nil, err
	}
	if _, err := c.enabledFactor(a); err != nil {
		return nil, err
	}
	if c.isOwner(a) {
		if required, err := c.requiresMFA(a); err != nil {
			return nil, err
		} else if required {
			return nil, fault.New(fault.ForbiddenOperation, "cannot remove the second factor, because the application or an organization requires it")
		}
		if err := c.requireRecentAuth(a); err != nil {
			return nil, err
		}
	}
	err = records.Retry(func() error {
		factor, err := c.enabledFactor(a)
		if err == nil {
			remove := command.ChangeRecords{Changes: []command.RecordChange{factor.Remove()}, Invalidate: true}
			err = c.changeCredential(a, account.Remove, account.Factor, "the authenticator app was removed", remove)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return wire.Management("remove second factor"), nil
}

// enabledFactor is like readFactor, but returns an error if the account has no second factor.
func (c *Call) enabledFactor(a *directory.Account) (records.Record[factorState], error) {
	factor, err := c.readFactor(a)
	if err == nil && !factor.Exists() {
		err = bad("account has no second factor")
	}
	return factor, err
}

// serveReplaceRecoveryCodes replaces the caller's recovery codes, and responds with the new ones.
func serveReplaceRecoveryCodes(c *Call) (*wire.Response, error) {
	a, err := c.credentialOwner(false)
	if err != nil {
		return nil, err
	}
	if _, err := c.enabledFactor(a); err != nil {
		return nil, err
	}
	if err := c.requireRecentAuth(a); err != nil {
		return nil, err
	}
	codes, hashes := newRecoveryCodes(a.ID)
	err = records.Retry(func() error {
		factor, err := c.enabledFactor(a)
		if err != nil {
			return err
		}
		factor.Value.Recovery = hashes
		change, err := putOwned(factor, a, factor.Value)
		if err == nil {
			err = c.changeCredential(a, account.Add, account.RecoveryCodes, "the recovery codes were replaced", records.Change(change))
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
func serveShowMFAPolicy(c *Call) (*wire.Response, error) {
	policy, err := directory.MFAPolicies.Get(c.signInRecords(), entity.Management, c.Org.ID.String())
	return wire.Management("get second factor policy").Field("data", mfaPolicy{Required: policy.Exists()}), err
}

// serveSetMFAPolicy sets whether an organization requires a second factor of its administrators.
// The caller must be the superuser or have a second factor, so that callers cannot lock themselves
// out and a client secret cannot lift the requirement.
func serveSetMFAPolicy(c *Call) (*wire.Response, error) {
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
		return nil, bad(`body must be {"required": true} or {"required": false}`)
	}
	if own, err := factorRecords.Get(c.signInRecords(), entity.Management, p.ID.String()); err != nil {
		return nil, err
	} else if !own.Exists() && p.Kind != auth.Superuser {
		return nil, fault.New(fault.MFAEnrollmentRequired, "set up your own second factor before you change this setting")
	}
	err = records.Retry(func() error {
		policy, err := directory.MFAPolicies.Get(c.signInRecords(), entity.Management, c.Org.ID.String())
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
		_, err = c.accounts.do(ctx, entity.Management, command.ChangeRecords{Changes: []command.RecordChange{change}, Invalidate: true})
		return err
	})
	if err != nil {
		return nil, err
	}
	if c.Req.Audit.Detail = "optional"; required {
		c.Req.Audit.Detail = "required"
	}
	return wire.Management("set second factor policy").Field("data", mfaPolicy{Required: required}), nil
}
