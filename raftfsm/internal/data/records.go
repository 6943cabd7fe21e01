package data

import (
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// ChangeRecords applies a [command.ChangeRecords].
func ChangeRecords(tx *Tx, op *command.ChangeRecords) (txn.Result, error) {
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return txn.Result{}, err
	}
	var res txn.Result
	for i := range op.Changes {
		change := &op.Changes[i]
		if err := changeRecord(tx, change); err != nil {
			return txn.Result{}, err
		}
		if !change.Expect.IsZero() {
			res.Handled++
		}
	}
	if op.Invalidate {
		tx.TouchPrincipals()
	}
	return res, nil
}

func changeRecord(tx *Tx, change *command.RecordChange) error {
	if err := tx.CheckBudget(); err != nil {
		return err
	}
	if change.Name == "" || len(change.Name) > entity.MaxRecordName {
		return command.Reject(fault.IllegalArgument, "record name must be 1 to %d bytes long", entity.MaxRecordName)
	}
	stored, found, err := tables.Records.In(tx.App).Get(tx.Batch, change.Name)
	if err != nil {
		return err
	}
	if stored.Expired(tx.Time) {
		stored.Revision = entity.ID{}
	}
	if stored.Revision != change.Expect {
		return command.Reject(fault.Conflict, "record was modified concurrently")
	}
	if change.CheckOnly {
		return nil
	}
	kind, _, _ := strings.Cut(change.Name, "/")
	isCode := kind == "pin" || kind == "email-code"
	isFactor := kind == "mfa" || kind == "mfa-setup"
	// These records count wrong guesses, which no quota may prevent. They are bounded per account.
	if isCode || (found && isFactor) {
		defer tx.Ledger.Suspend(tables.AccountBytes)()
	}
	if found {
		access.DeleteRecord(tx.Tx, stored.Owner, change.Name)
	}
	r := change.Record
	switch {
	case r == nil:
		return nil
	case len(r.Value)+len(r.Sealed) > entity.MaxRecordSize:
		return command.Reject(fault.IllegalArgument, "record exceeds %d bytes", entity.MaxRecordSize)
	case r.Revision.IsZero() || r.Revision == change.Expect || (r.Owner.IsZero() && r.Expires == 0):
		return command.Reject(fault.IllegalArgument, "record must have a new revision, and an owner or an expiration time")
	case !r.Owner.IsZero():
		if err := checkRecordOwner(tx, r.Owner, change.OwnerSeq); err != nil {
			return err
		}
		tables.OwnedRecords.In(tx.App).Of(r.Owner).Put(tx.Batch, change.Name, struct{}{})
	}
	tables.Records.In(tx.App).Put(tx.Batch, change.Name, *r)
	return nil
}

// checkRecordOwner returns a rejection unless owner exists and can have another named record.
func checkRecordOwner(tx *Tx, owner entity.ID, seq entity.Seq) error {
	exists := false
	for _, name := range access.RecordOwners(tx.App) {
		_, e, found, err := tx.Finder.LookUp(name, nil, &command.Target{ID: owner})
		if err != nil {
			return err
		}
		exists = exists || (found && (seq == 0 || e.Seq == seq))
	}
	if !exists {
		return command.Reject(fault.ServiceResourceNotFound, "owner of the record does not exist")
	}
	count, err := tables.OwnedRecords.In(tx.App).Of(owner).Count(tx.Batch)
	if err != nil {
		return err
	}
	if count >= entity.MaxOwnedRecords {
		return command.Reject(fault.IllegalArgument, "owner must have at most %d records", entity.MaxOwnedRecords)
	}
	return nil
}

// ExpireRecords applies a [command.ExpireRecords].
func ExpireRecords(tx *Tx, op *command.ExpireRecords) (txn.Result, error) {
	for _, name := range op.Names {
		stored, _, err := tables.Records.In(tx.App).Get(tx.Batch, name)
		if err != nil {
			return txn.Result{}, err
		}
		if stored.Expired(op.Before) {
			access.DeleteRecord(tx.Tx, stored.Owner, name)
		}
	}
	return txn.Result{}, nil
}
