package accounts

import (
	"context"
	"crypto/rand"

	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// revokePasskeys returns the change that revokes all passkeys of an account.
func (s *Accounts) revokePasskeys(ctx context.Context, a *directory.Account) (command.AuthChange, error) {
	var index passkeyIndex
	record, err := s.readRecord(ctx, a.App, passkeyIndexRecord(a.ID.String()))
	if err == nil && record.exists() {
		err = record.decode(&index)
	}
	if err != nil {
		return command.AuthChange{}, err
	}
	return record.put(a, passkeyIndex{Revoked: append(index.Revoked, index.Active...)})
}

// claimWithoutPassword is like claimOps, but includes the password change. An existing password is
// replaced by a random one, because a stored password cannot be removed.
func (c *Call) claimWithoutPassword(a *directory.Account) (ops []command.Op, err error) {
	hash := command.Credential{Kind: entity.CredentialPassword}
	if len(a.Password.Value) > 0 {
		if hash.Value, err = c.passwords.Hash(c.Req.Context(), rand.Text()); err != nil {
			return nil, err
		}
	}
	set, ops, err := c.setPassword(a.App, a.ID, hash, mailbox)
	if err != nil {
		return nil, err
	}
	claim, err := c.claimOps(a, a.DeliveryEmail)
	return append(append(ops, set), claim...), err
}

// claimOps returns the commands with which the owner of an address takes an account from anyone who
// registered it or broke into it: they verify the address, revoke all passkeys and remove unproven
// links. They must follow a password change by the mailbox actor in the same command, which revokes
// the tokens and the PIN. That command is rejected with Conflict if a passkey or a link is added
// concurrently, because both rewrite the passkey index; see [Call.addCredential].
//
// The second factor stays, because access to the mailbox would otherwise bypass it.
func (c *Call) claimOps(a *directory.Account, address string) ([]command.Op, error) {
	// Also replace an address that was verified after a was read, because it may be the attacker's.
	verify := setVerifiedAddress(a, address)
	verify.Expect = nil
	ops := []command.Op{verify}
	if !c.supportsLinks() { // Passkeys cannot exist yet, and a removed identity could not be linked again.
		return ops, nil
	}
	revoke, err := c.revokePasskeys(c.Req.Context(), a) // This must be read before the links.
	if err != nil {
		return nil, err
	}
	unlink, err := c.dropUnprovenLinks(a, address)
	return append(append(ops, changeRecords(revoke)), unlink...), err
}
