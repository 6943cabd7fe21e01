package accounts

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/go-webauthn/webauthn/protocol"

	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/fault"
)

// servePasskeyChallenge responds with the options for signing in with a passkey.
func servePasskeyChallenge(c *Call) (*wire.Response, error) {
	rp, err := c.relyingParty(destination{})
	if err != nil {
		return nil, err
	}
	options, err := c.requestOptions(rp, destination{})
	return optionsResponse("start passkey sign-in", options), err
}

func badAssertion() error {
	return fault.New(fault.InvalidGrant, "invalid passkey, or expired challenge")
}

// passkeySignIn signs in with the request's WebAuthn assertion.
func (c *Call) passkeySignIn(to destination) (*wire.Response, error) {
	rp, err := c.relyingParty(to)
	if err != nil {
		return nil, err
	}
	c.startAttempt("passkey")
	text, err := c.credentialJSON()
	if err != nil {
		return nil, oauth(badAssertion())
	}
	assertion, err := protocol.ParseCredentialRequestResponseBytes(text)
	if err != nil {
		return nil, oauth(badAssertion())
	}
	auditAttempt(c.Req.Context(), c.app(), "passkey", nil)
	var a *directory.Account
	err = records.Retry(func() (err error) {
		a, err = c.useAssertion(rp, assertion, to)
		return err
	})
	if err != nil {
		return nil, oauth(err)
	}
	if to.multiFactor, err = c.replacesCode(a, passkeyID(assertion.RawID)); err != nil {
		return nil, err
	}
	return c.completeSignIn(a, to)
}

// replacesCode reports whether an account has a second factor that a passkey satisfies. It reads
// the factor first, so that it cannot see a new factor with the passkey index from before the
// setup.
func (c *Call) replacesCode(a *directory.Account, id string) (bool, error) {
	factor, err := c.readFactor(a)
	if err != nil || !factor.Exists() {
		return false, err
	}
	index, err := c.readPasskeyIndex(a.ID.String())
	return slices.Contains(index.Value.Active, id) && !slices.Contains(index.Value.BeforeFactor, id), err
}

// useAssertion verifies an assertion, and atomically uses up its challenge and stores its counter.
// It writes nothing unless the signature is valid.
func (c *Call) useAssertion(rp *relyingParty, r *protocol.ParsedCredentialAssertionData, to destination) (*directory.Account, error) {
	ctx := c.Req.Context()
	use, ok, err := c.accounts.openChallenge(ctx, c.app(), "passkey get "+to.purpose(), r.Response.CollectedClientData.Challenge, new(int))
	if !ok {
		return nil, cmp.Or(err, badAssertion())
	}
	record, err := c.readPasskey(passkeyID(r.RawID))
	if err != nil || !record.Exists() {
		return nil, cmp.Or(err, badAssertion())
	}
	a, err := c.Directory.FindAccount(latest(ctx), c.app(), record.Owner.String())
	if err != nil || a == nil {
		return nil, cmp.Or(err, badAssertion())
	}
	auditAttempt(ctx, a.App, "passkey", a)
	record, err = c.ownedPasskey(a, passkeyID(r.RawID))
	if err != nil && !fault.Is(err, fault.ServiceResourceNotFound) {
		return nil, err
	}
	p := record.Value
	if err != nil || !bytes.Equal(r.Response.UserHandle, userHandle(a)) || !rp.verifyAssertion(r, &p) {
		return nil, badAssertion()
	}
	if err := c.accounts.checkCanSignIn(a); err != nil {
		return nil, err
	}
	data := &r.Response.AuthenticatorData
	p.Counter, p.BackedUp, p.LastUsed = data.Counter, data.Flags.HasBackupState(), c.Now()
	change, err := putOwned(record, a, p)
	if err == nil {
		_, err = c.accounts.do(ctx, a.App, records.Change(use, change))
	}
	return a, err
}
