package emailcode

import (
	"crypto/rand"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// claim gives an account with an unproven address to the recipient of a code, which the command use
// marks as used. It returns the updated account.
func claim(c *accounts.Call, a *directory.Account, use command.Op) (*directory.Account, error) {
	ctx := c.Req.Context()
	keepsPassword, err := hasAssignedPassword(c, a)
	if err != nil {
		return nil, err
	}
	removesPassword := len(a.Password.Value) > 0 && !keepsPassword
	e := account.Event{Kind: account.Recover, Evidence: account.Mailbox, Address: a.DeliveryEmail}
	if keepsPassword { // The administrator has declared that the credential belongs to this mailbox.
		e.Kind = account.Prove
		e.Evidence |= account.Credential
	}
	ops := []command.Op{use}
	// Store a random password, because a recent session could otherwise take the password's place.
	if removesPassword {
		hash, err := c.Accounts.Passwords.Hash(ctx, rand.Text())
		if err != nil {
			return nil, err
		}
		ops = append(ops, accounts.SetSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialPassword, Value: hash}))
	}
	ch := c.NewChange(a, e)
	ch.Ops = ops
	if removesPassword {
		ch.NotifyOfRemovedPassword()
	}
	if err := ch.Commit(); err != nil {
		return nil, err
	}
	claimed, err := c.Directory.FindAccount(accounts.Latest(ctx), a.App, a.ID.String())
	if err != nil {
		return nil, err
	}
	if claimed == nil || claimed.Seq != a.Seq || !claimed.Proves(a.DeliveryEmail) {
		return nil, badEmailCode()
	}
	if removesPassword {
		sendResetLink(c, claimed)
	}
	return claimed, nil
}

// hasAssignedPassword reports whether an account has a password, and still has the address with
// which an administrator created it. Only an administrator or a holder of the previous password can
// have set that password, because a reset would have proven the address.
func hasAssignedPassword(c *accounts.Call, a *directory.Account) (assigned bool, err error) {
	if len(a.Password.Value) == 0 {
		return false, nil
	}
	err = c.Directory.ReadProfile(c.Req.Context(), a, func(v *storage.View, e *entity.Entity) error {
		state, err := stored.Load(v, a.App, e)
		if err != nil {
			return err
		}
		assigned, err = state.KeepsAssignedAddress(v, e)
		return err
	})
	return assigned, err
}

// sendResetLink emails the link with which the owner replaces a removed password. A failure does
// not fail the sign-in, because the code is already used and the owner can request another link.
func sendResetLink(c *accounts.Call, a *directory.Account) {
	c.Recovery = true
	o := c.Outbox()
	o.Now = max(time.Now().UnixMilli(), a.Password.Changed) // An earlier link would be invalid.
	o.ResetMail(c.MailSubject(a, c.Workflow()))
	if err := o.Flush(); err != nil {
		c.Accounts.Log.Warn("failed to send reset link after removing a password", "app", a.App, "user", a.ID, "request", c.Req.ID(), "error", err)
	}
}
