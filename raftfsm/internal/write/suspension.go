package write

import (
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/blobs"
	"github.com/trellisdb/trellis/raftfsm/internal/sessions"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// suspensionChange is the effect of a write on whether a user can sign in.
type suspensionChange byte

const (
	suspensionUnchanged suspensionChange = iota
	suspensionStarts
	suspensionEnds
)

// planSuspension sets d.suspension. It applies to every policy, so that a restore or an approval
// cannot revive a token either. Sessions are also revoked when a suspension ends, because an
// earlier protocol may have started it. It must follow the check of the account's event.
func (w *Writer) planSuspension(d *Draft) error {
	c := d.collection
	if c.Name != txn.Users || c.App == entity.Management || !w.tx.Has(protocol.SuspensionRevokes) {
		return nil
	}
	isUnchecked := d.policy.SkipAccount && d.policy.Revision != RevisionUnchanged
	if d.account == nil && !isUnchecked {
		return nil
	}
	for _, properties := range [][]byte{d.old.JSON, d.next.JSON} {
		if err := w.tx.ChargeFind(properties, 1); err != nil {
			return err
		}
	}
	couldSignIn := canSignIn(stored.ProfileOf(c.App, d.old.JSON))
	switch {
	case couldSignIn == canSignIn(stored.ProfileOf(c.App, d.next.JSON)):
	case couldSignIn:
		d.suspension = suspensionStarts
	default:
		d.suspension = suspensionEnds
	}
	return nil
}

func canSignIn(p account.Profile) bool { return p.Activated && !p.Disabled }

// commitSuspension applies the revocations of d.suspension. No quota can prevent them.
func (w *Writer) commitSuspension(d *Draft) error {
	if d.suspension == suspensionUnchanged {
		return nil
	}
	tx := w.tx
	user := d.old.ID
	if d.suspension == suspensionStarts {
		if err := blobs.DeleteUploadsOf(tx, user); err != nil {
			return err
		}
	}
	defer tx.Ledger.Suspend(tables.AccountBytes)()
	if _, err := sessions.Revoke(tx, &command.RevokeSessions{Account: user, Others: true}); err != nil {
		return err
	}
	if d.suspension == suspensionEnds {
		return nil // A new user's activation must leave the emailed links valid.
	}
	// Authorization codes and sign-ins in progress have no session yet.
	password, _, err := tables.Credentials.In(tx.App).Of(user).Get(tx.Batch, entity.CredentialPassword)
	if err != nil {
		return err
	}
	password.RevokedBefore = max(password.RevokedBefore, tx.Time)
	access.PutCredential(tx, user, entity.CredentialPassword, &password)
	return nil
}
