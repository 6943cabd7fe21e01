package data

import (
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// authOwners returns the collections whose entities can own sign-in records.
func authOwners(app entity.AppID) []string {
	if app == entity.Management {
		return []string{command.Admins().Collection, command.Organizations().Collection}
	}
	return []string{users}
}

// ChangeAuthRecords applies a [command.ChangeAuthRecords].
func ChangeAuthRecords(tx *Tx, op *command.ChangeAuthRecords) (txn.Result, error) {
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return txn.Result{}, err
	}
	for i := range op.Changes {
		if err := changeAuthRecord(tx, &op.Changes[i]); err != nil {
			return txn.Result{}, err
		}
	}
	if op.Invalidate {
		tx.TouchPrincipals()
	}
	return txn.Result{}, nil
}

func changeAuthRecord(tx *Tx, change *command.AuthChange) error {
	if err := tx.Charge(0); err != nil {
		return err
	}
	if change.Name == "" || len(change.Name) > entity.MaxAuthRecordName {
		return command.Reject(fault.IllegalArgument, "name of a sign-in record must be 1 to %d bytes long", entity.MaxAuthRecordName)
	}
	stored, found, err := storage.ReadAuthRecord(tx.Batch, tx.App, change.Name)
	if err != nil {
		return err
	}
	if stored.Expired(tx.Time) {
		stored.Revision = entity.ID{}
	}
	if stored.Revision != change.Expect {
		return command.Reject(fault.Conflict, "sign-in record was modified concurrently")
	}
	if change.CheckOnly {
		return nil
	}
	if found {
		deleteAuthRecord(tx, stored.Owner, change.Name)
	}
	r := change.Record
	switch {
	case r == nil:
		return nil
	case len(r.Value)+len(r.Sealed) > entity.MaxAuthRecordSize:
		return command.Reject(fault.IllegalArgument, "sign-in record exceeds %d bytes", entity.MaxAuthRecordSize)
	case r.Revision.IsZero() || r.Revision == change.Expect || r.Owner.IsZero() && r.Expires == 0:
		return command.Reject(fault.IllegalArgument, "sign-in record must have a new revision, and an owner or an expiration time")
	case !r.Owner.IsZero():
		if err := checkAuthOwner(tx, r.Owner, change.OwnerSeq); err != nil {
			return err
		}
		tx.Batch.Set(keys.AppendAuthOwner(nil, tx.Partition, tx.App, r.Owner, change.Name), nil)
	}
	tx.Batch.Set(keys.AppendAuthRecord(nil, tx.Partition, tx.App, change.Name), entity.AppendAuthRecord(nil, r))
	return nil
}

// checkAuthOwner returns a rejection unless owner exists and can have another sign-in record.
func checkAuthOwner(tx *Tx, owner entity.ID, seq entity.Seq) error {
	exists := false
	for _, name := range authOwners(tx.App) {
		_, e, found, err := LookUp(tx, name, nil, &command.Target{ID: owner})
		if err != nil {
			return err
		}
		exists = exists || found && (seq == 0 || e.Seq == seq)
	}
	if !exists {
		return command.Reject(fault.ServiceResourceNotFound, "owner of the sign-in record does not exist")
	}
	count := 0
	lower, upper := keys.AuthOwnerRange(tx.Partition, tx.App, owner, "")
	if err := tx.Batch.Scan(lower, upper, func(_, _ []byte) bool { count++; return true }); err != nil {
		return err
	}
	if count >= entity.MaxAuthRecords {
		return command.Reject(fault.IllegalArgument, "account must have at most %d sign-in records", entity.MaxAuthRecords)
	}
	return nil
}

func deleteAuthRecord(tx *Tx, owner entity.ID, name string) {
	tx.Batch.Delete(keys.AppendAuthRecord(nil, tx.Partition, tx.App, name))
	if !owner.IsZero() {
		tx.Batch.Delete(keys.AppendAuthOwner(nil, tx.Partition, tx.App, owner, name))
	}
}

// removeAuthRecords removes the sign-in records of a deleted entity. The scan bypasses the meter,
// because the price of deleting an entity without such records is fixed by released protocols.
func removeAuthRecords(tx *Tx, c *catalog.Collection, owner entity.ID) error {
	if !slices.Contains(authOwners(c.App), c.Name) {
		return nil
	}
	var names []string
	lower, upper := keys.AuthOwnerRange(tx.Partition, c.App, owner, "")
	err := tx.Unmetered.Scan(lower, upper, func(key, _ []byte) bool {
		_, name, _ := keys.DecodeAuthOwner(key)
		names = append(names, name)
		return true
	})
	for _, name := range names {
		deleteAuthRecord(tx, owner, name)
	}
	return err
}

// ExpireAuthRecords applies a [command.ExpireAuthRecords].
func ExpireAuthRecords(tx *Tx, op *command.ExpireAuthRecords) (txn.Result, error) {
	for _, name := range op.Names {
		stored, _, err := storage.ReadAuthRecord(tx.Batch, tx.App, name)
		if err != nil {
			return txn.Result{}, err
		}
		if stored.Expired(op.Before) {
			deleteAuthRecord(tx, stored.Owner, name)
		}
	}
	return txn.Result{}, nil
}
