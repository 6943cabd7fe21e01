package accounts

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// checkUnchanged returns a ReauthRequired error if an account's [credentialState] has changed since
// a was read.
func (s *Accounts) checkUnchanged(ctx context.Context, a *directory.Account) error {
	current, err := s.dir.FindAccount(latest(ctx), a.App, a.ID.String())
	if err == nil && (current == nil || credentialState(current) != credentialState(a)) {
		err = fault.New(fault.ReauthRequired, "credentials of the account have changed; sign in again")
	}
	return err
}

// expectPassword returns a command that changes nothing, and is rejected with Conflict if the
// password has changed since a was read. It must be the first operation of a [command.Together],
// because a rejected follow-up is only skipped.
func expectPassword(a *directory.Account) command.SetCredential {
	op := setSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialPassword})
	op.Expect = append([]byte{}, a.Password.Value...)
	return op
}

// addCredential atomically runs commands that give the caller a new way to sign in to an account.
// It returns a ReauthRequired or Conflict error if the password has changed since a was read. To
// also conflict with the claim of an account that has no password, the commands must rewrite the
// passkey index.
func (c *Call) addCredential(a *directory.Account, ops ...command.Op) error {
	if err := c.accounts.checkUnchanged(c.Req.Context(), a); err != nil {
		return err
	}
	_, err := c.accounts.do(c.Req.Context(), a.App, followedBy(expectPassword(a), ops))
	return err
}

// revokeAllSessions returns the operation that must accompany every revocation of an account's
// tokens. That revocation compares timestamps, so it misses a token that has a later timestamp but
// was committed first.
func revokeAllSessions(account entity.ID) command.Op {
	return command.RevokeSessions{Account: account, Others: true}
}

// recheckBasicAuth verifies the request's Basic credentials again. A handler that issues a token
// for them must call it after reading the account, which may already have a new password.
func (c *Call) recheckBasicAuth() error {
	_, err := c.Directory.Authenticate(latest(c.Req.Context()), directory.Credentials{Authorization: c.Req.Header("Authorization")})
	return err
}
