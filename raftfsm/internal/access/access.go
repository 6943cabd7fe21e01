// Package access stores the data with which an entity signs in or is authorized: its credentials,
// its named records and its permissions. Its functions check no caller.
package access

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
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

// CheckCredentialKinds calls [CheckCredentialKind] for each credential.
func CheckCredentialKinds(credentials []command.Credential) error {
	for _, credential := range credentials {
		if err := CheckCredentialKind(credential.Kind); err != nil {
			return err
		}
	}
	return nil
}

// PutCredential writes one of an entity's credentials.
func PutCredential(tx *txn.Tx, owner entity.ID, kind byte, c *entity.Credential) {
	tables.Credentials.In(tx.App).Of(owner).Put(tx.Batch, kind, *c)
}

// RestoreCredential sets or clears the value of a credential. Revoked tokens remain revoked.
func RestoreCredential(tx *txn.Tx, owner entity.ID, credential command.Credential, changed int64) error {
	credentials := tables.Credentials.In(tx.App).Of(owner)
	current, _, err := credentials.Get(tx.Batch, credential.Kind)
	if err != nil {
		return err
	}
	if bytes.Equal(current.Value, credential.Value) {
		return nil
	}
	if len(credential.Value) == 0 && current.RevokedBefore == 0 {
		credentials.Delete(tx.Batch, credential.Kind)
		return nil
	}
	current.Changed = changed
	current.Value = credential.Value
	credentials.Put(tx.Batch, credential.Kind, current)
	return nil
}

// WriteAccount applies writes that were computed from an account's current state. It never rejects.
func WriteAccount(tx *txn.Tx, id entity.ID, w *stored.Writes) error {
	for _, credential := range w.Credentials {
		if err := RestoreCredential(tx, id, credential, tx.Time); err != nil {
			return err
		}
		tx.TouchPrincipals()
	}
	for _, change := range w.Records {
		old, found, err := tables.Records.In(tx.App).Get(tx.Batch, change.Name)
		if err != nil {
			return err
		}
		if found {
			DeleteRecord(tx, old.Owner, change.Name)
		}
		if change.Record != nil {
			tables.OwnedRecords.In(tx.App).Of(id).Put(tx.Batch, change.Name, struct{}{})
			tables.Records.In(tx.App).Put(tx.Batch, change.Name, *change.Record)
		}
	}
	return nil
}

// RecordOwners returns the collections whose entities can own named records. A deleted application
// keeps its records until it is purged, because it can be restored.
func RecordOwners(app entity.AppID) []string {
	if app != entity.Management {
		return []string{txn.Users}
	}
	return []string{
		command.Admins().Collection,
		command.Organizations().Collection,
		command.Applications().Collection,
		command.DeletedApplications().Collection,
	}
}

// DeleteRecord deletes a named record. owner is zero if it has none.
func DeleteRecord(tx *txn.Tx, owner entity.ID, name string) {
	tables.Records.In(tx.App).Delete(tx.Batch, name)
	if !owner.IsZero() {
		tables.OwnedRecords.In(tx.App).Of(owner).Delete(tx.Batch, name)
	}
}

// Grant adds permissions to an entity.
func Grant(tx *txn.Tx, owner entity.ID, permissions []string) {
	for _, permission := range permissions {
		tables.Grants.In(tx.App).Of(owner).Put(tx.Batch, permission, struct{}{})
	}
	tx.TouchGrants()
}

// Permissions returns the set of an entity's permissions.
func Permissions(tx *txn.Tx, owner entity.ID) (map[string]struct{}, error) {
	held := make(map[string]struct{})
	err := tables.Each(tx.Batch, tables.Grants.In(tx.App).Of(owner), func(permission string, _ struct{}) {
		held[permission] = struct{}{}
	})
	return held, err
}

// RevokeAll removes all permissions of an entity.
func RevokeAll(tx *txn.Tx, owner entity.ID) error {
	grants := tables.Grants.In(tx.App).Of(owner)
	revoked, err := tables.Keys(tx.Batch, grants)
	if err != nil {
		return err
	}
	for _, permission := range revoked {
		grants.Delete(tx.Batch, permission)
	}
	tx.TouchGrants()
	return nil
}

// RemoveAll removes the shares, credentials, sessions, records and permissions of a deleted entity.
func RemoveAll(tx *txn.Tx, c *catalog.Collection, owner entity.ID) error {
	if c.Name == txn.Users {
		tx.Ledger.RemoveShares(c.App, owner)
	}
	if err := removeCredentials(tx, owner); err != nil {
		return err
	}
	if err := sessions.RemoveSessionsAndKeys(tx, c, owner); err != nil {
		return err
	}
	if slices.Contains(RecordOwners(c.App), c.Name) {
		if err := removeRecords(tx, owner); err != nil {
			return err
		}
	}
	if !txn.HasPermissions(c.Name) {
		return nil
	}
	return RevokeAll(tx, owner)
}

func removeCredentials(tx *txn.Tx, owner entity.ID) error {
	credentials := tables.Credentials.In(tx.App).Of(owner)
	for kind := byte(1); kind <= entity.LastCredential; kind++ {
		found, err := credentials.Has(tx.Batch, kind)
		if err != nil {
			return err
		}
		if found {
			credentials.Delete(tx.Batch, kind)
		}
	}
	return nil
}

// removeRecords removes the named records of an entity. The scan bypasses the meter, because
// released protocols fix the price of deleting an entity that has none.
func removeRecords(tx *txn.Tx, owner entity.ID) error {
	var names []string
	lower, upper := tables.OwnedRecords.In(tx.App).Of(owner).Range(tx.Partition)
	err := tx.Unmetered.Scan(lower, upper, func(key, _ []byte) bool {
		names = append(names, string(key[len(lower):]))
		return true
	})
	if err != nil {
		return err
	}
	for _, name := range names {
		DeleteRecord(tx, owner, name)
	}
	return nil
}
