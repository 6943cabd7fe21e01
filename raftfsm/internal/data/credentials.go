package data

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/sessions"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// CheckCredentialKind rejects an unknown kind of credential.
func CheckCredentialKind(kind byte) error {
	if kind == 0 || kind > entity.LastCredential {
		return command.Reject(fault.IllegalArgument, "unknown credential kind %d", kind)
	}
	return nil
}

// PutCredential writes one of an entity's credentials.
func PutCredential(tx *Tx, owner entity.ID, kind byte, c *entity.Credential) {
	tables.Credentials.In(tx.App).Of(owner).Put(tx.Batch, kind, *c)
}

// RemoveAccessData removes the credentials and permissions of a deleted entity.
func RemoveAccessData(tx *Tx, c *catalog.Collection, owner entity.ID) error {
	if c.Name == users {
		tx.Ledger.RemoveShares(c.App, owner)
	}
	credentials := tables.Credentials.In(c.App).Of(owner)
	for kind := byte(1); kind <= entity.LastCredential; kind++ {
		if ok, err := credentials.Has(tx.Batch, kind); err != nil {
			return err
		} else if ok {
			credentials.Delete(tx.Batch, kind)
		}
	}
	if err := sessions.RemoveSessionsAndKeys(tx.Tx, c, owner); err != nil {
		return err
	}
	if err := removeRecords(tx, c, owner); err != nil {
		return err
	}
	return removeGrants(tx, c, owner)
}

// SetCredential applies a [command.SetCredential].
func SetCredential(tx *Tx, op *command.SetCredential) (txn.Result, error) {
	if err := CheckCredentialKind(op.Credential.Kind); err != nil {
		return txn.Result{}, err
	}
	c, owner, err := findExisting(tx, op.Collection, nil, op.Owner)
	if err != nil {
		return txn.Result{}, err
	}
	// Users may always change their own credentials, regardless of the row-level rules for their
	// account.
	if c.Name != users || op.Owner != tx.caller.identity.User {
		if err := checkUpdate(tx, c, &owner); err != nil {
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
	PutCredential(tx, op.Owner, op.Credential.Kind, &stored)
	tx.TouchPrincipals()
	return txn.Result{}, nil
}
