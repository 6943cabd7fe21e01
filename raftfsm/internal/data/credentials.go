package data

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/tables"
)

// SetCredential applies a [command.SetCredential].
func SetCredential(tx *Tx, op *command.SetCredential) (txn.Result, error) {
	if err := access.CheckCredentialKind(op.Credential.Kind); err != nil {
		return txn.Result{}, err
	}
	c, owner, err := tx.Finder.FindExisting(op.Collection, nil, op.Owner)
	if err != nil {
		return txn.Result{}, err
	}
	// Users may always change their own credentials, regardless of the row-level rules for their
	// account.
	if c.Name != txn.Users || op.Owner != tx.By.User {
		if err := tx.rules.CheckUpdate(c, &owner); err != nil {
			return txn.Result{}, err
		}
	}
	stored, _, err := tables.Credentials.In(tx.App).Of(op.Owner).Get(tx.Batch, op.Credential.Kind)
	if err != nil {
		return txn.Result{}, err
	}
	if op.Expect != nil && !bytes.Equal(op.Expect, stored.Value) {
		return txn.Result{}, command.Reject(fault.Conflict, "credential was modified concurrently")
	}
	if len(op.Credential.Value) > 0 {
		stored.Changed, stored.Value = tx.Time, op.Credential.Value
	}
	if op.RevokeTokens {
		stored.RevokedBefore = max(stored.RevokedBefore, tx.Time)
	}
	access.PutCredential(tx.Tx, op.Owner, op.Credential.Kind, &stored)
	tx.TouchPrincipals()
	return txn.Result{}, nil
}
