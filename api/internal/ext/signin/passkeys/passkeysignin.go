package passkeys

import (
	"cmp"
	"slices"

	"github.com/go-webauthn/webauthn/protocol"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
)

// servePasskeyChallenge responds with the options for signing in with a passkey.
func servePasskeyChallenge(c *accounts.Call) (*wire.Response, error) {
	rp, err := relyingPartyOf(c, accounts.Destination{})
	if err != nil {
		return nil, err
	}
	options, err := requestOptions(c, rp, accounts.Destination{})
	return optionsResponse("start passkey sign-in", options), err
}

func badAssertion() error {
	return fault.New(fault.InvalidGrant, "passkey is invalid or not registered; sign in with another method and add it again")
}

// signIn signs in with the request's WebAuthn assertion.
func signIn(c *accounts.Call, to accounts.Destination) (*wire.Response, error) {
	rp, err := relyingPartyOf(c, to)
	if err != nil {
		return nil, err
	}
	c.StartAttempt("passkey")
	text, err := credentialJSON(c)
	if err != nil {
		return nil, accounts.OAuthError(fault.New(fault.InvalidGrant, "credential must be a WebAuthn response of at most %d bytes", maxCredential))
	}
	assertion, err := parseAssertion(text)
	if err == nil {
		accounts.AuditAttempt(c.Req.Context(), c.AppNumber(), "passkey", nil)
		err = rp.diagnose(&assertion.Response.CollectedClientData, &assertion.Response.AuthenticatorData)
	}
	if err != nil {
		return nil, accounts.OAuthError(fault.New(fault.InvalidGrant, "invalid credential: %.300s", err.Error()))
	}
	var a *directory.Account
	err = records.Retry(func() (err error) {
		a, err = useAssertion(c, rp, assertion, to)
		return err
	})
	if err != nil {
		return nil, accounts.OAuthError(err)
	}
	if to.MultiFactor, err = replacesCode(c, a, passkeyID(assertion.RawID)); err != nil {
		return nil, err
	}
	return c.CompleteSignIn(a, to)
}

// replacesCode reports whether an account has a second factor that a passkey satisfies. It reads
// the factor first, so that it cannot see a new factor with the passkey index from before the
// setup.
func replacesCode(c *accounts.Call, a *directory.Account, id string) (bool, error) {
	factor, err := c.ReadFactor(a)
	if err != nil {
		return false, err
	}
	if !factor.Exists() {
		return false, nil
	}
	index, err := ReadIndex(c, a.ID.String())
	return slices.Contains(index.Value.Active, id) && !slices.Contains(index.Value.BeforeFactor, id), err
}

// useAssertion verifies an assertion, and atomically uses up its challenge and stores its counter.
// It writes nothing unless the signature is valid.
func useAssertion(c *accounts.Call, rp *relyingParty, r *protocol.ParsedCredentialAssertionData, to accounts.Destination) (*directory.Account, error) {
	ctx := c.Req.Context()
	use, ok, err := c.Accounts.OpenChallenge(ctx, c.AppNumber(), "passkey get "+to.Purpose(), directory.ToBase64URL(r.Response.CollectedClientData.Challenge), new(int))
	if !ok {
		return nil, cmp.Or[error](err, fault.New(fault.InvalidGrant, "challenge is invalid, expired or already used; request new options, and decode their challenge from base64url"))
	}
	record, err := readPasskey(c, passkeyID(r.RawID))
	if err != nil {
		return nil, err
	}
	if !record.Exists() {
		return nil, badAssertion()
	}
	a, err := c.Directory.FindAccount(accounts.Latest(ctx), c.AppNumber(), record.Owner.String())
	if err != nil {
		return nil, err
	}
	if a == nil {
		return nil, badAssertion()
	}
	accounts.AuditAttempt(ctx, a.App, "passkey", a)
	record, err = ownedPasskey(c, a, passkeyID(r.RawID))
	if err != nil && !fault.Is(err, fault.ServiceResourceNotFound) {
		return nil, err
	}
	p := record.Value
	if err != nil || !rp.verifyAssertion(r, &p) {
		return nil, badAssertion()
	}
	if !matchesUserHandle(r.Response.UserHandle, a) {
		return nil, fault.New(fault.InvalidGrant, "response.userHandle must be the user.id of the registration in base64url, or be omitted")
	}
	// A synchronized passkey has legitimate copies, whose counters may lag or be zero. A clone can
	// choose its flags, so the stored state must agree, and the stored counter never decreases.
	data := &r.Response.AuthenticatorData
	isSynchronized := p.BackedUp && data.Flags.HasBackupEligible()
	if !isSynchronized && p.Counter != 0 && data.Counter <= p.Counter {
		return nil, fault.New(fault.InvalidGrant, "signature counter did not increase, so the passkey may have been cloned; delete it and add a new one")
	}
	if err := c.Accounts.CheckCanSignIn(a); err != nil {
		return nil, err
	}
	p.Counter = max(p.Counter, data.Counter)
	p.BackedUp = data.Flags.HasBackupState()
	p.LastUsed = c.Now()
	change, err := accounts.PutOwned(record, a, p)
	if err == nil {
		_, err = c.Accounts.Do(ctx, a.App, records.Change(use, change))
	}
	return a, err
}
