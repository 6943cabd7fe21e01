package data

import (
	"bytes"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/edges"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file contains the parts of an import that apply only to a restore
// (docs/design/backups.md#restoring-an-export).

// maxRestoredReferrers is the maximum number of references to one collection during a restore. It
// allows for the exported references in addition to those of later collections.
const maxRestoredReferrers = 2 * entity.MaxReferrers

// keepRestoreLock copies the lock of an unfinished restore to a collection's next settings, so that
// the restore still unlocks the collection. A change of the rules releases the lock. The restore
// itself does not call it.
func keepRestoreLock(c *catalog.Collection, next *entity.Settings) {
	if !strings.HasPrefix(c.Settings.UpdatedBy, entity.RestoreLockPrefix) {
		return
	}
	for i := range next.Rules {
		if next.Rules[i].Tree != c.Settings.Rules[i].Tree {
			return
		}
	}
	next.UpdatedBy = c.Settings.UpdatedBy
}

// makeRoom takes the ID and the unique values of a restored item from other entities.
// These changes remain if the item is then rejected or left for a later command.
func makeRoom(tx *Tx, c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem) error {
	end, found, err := tx.Finder.Locate(item.ID)
	if err != nil {
		return err
	}
	if found && end.Collection != c.ID {
		other, err := tx.Finder.OpenByID(end.Collection)
		if err != nil {
			return err
		}
		if _, err := DeleteEntity(tx, &command.DeleteEntity{Collection: other.Name, Target: command.Target{ID: item.ID}}); err != nil {
			return err
		}
	}
	if !c.Exists || c.Settings.Plan.OrdinaryName {
		return releaseOwnedName(tx, c, op, item)
	}
	if err := tx.ChargeFind(item.JSON, len(op.Rules.Unique)); err != nil {
		return err
	}
	if op.Adopt && (!found || end.Collection != c.ID) { // A role without members is deleted instead of renamed.
		if _, err := evictConflicting(tx, c, &op.Rules, item); err != nil {
			return err
		}
	}
	for _, property := range op.Rules.Unique {
		if value, ok := jsontext.FindText(item.JSON, property); ok {
			if err := releaseValue(tx, c, op, item.ID, value); err != nil {
				return err
			}
		}
	}
	return nil
}

// releaseValue renames each entity other than keeper that has a value in a unique property.
func releaseValue(tx *Tx, c *catalog.Collection, op *command.ImportEntities, keeper entity.ID, value string) error {
	for _, property := range op.Rules.Unique {
		old, found, err := tx.Finder.FindAlias(c, []command.Alias{{Property: property, Value: value}})
		if err != nil {
			return err
		}
		if found && old.ID != keeper {
			if err := displace(tx, c, old, property); err != nil {
				return err
			}
		}
	}
	return nil
}

// releaseOwnedName renames a later entity that has the owner and the name of a restored item, if
// names are unique per owner.
func releaseOwnedName(tx *Tx, c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem) error {
	key := c.Settings.Plan.NameKey()
	if key == nil {
		return nil
	}
	hash, state, err := index.KeyOf(tx.Meter, key, item.JSON)
	if err != nil {
		return txn.OverBudget(err)
	}
	if state != index.KeyPresent {
		return nil
	}
	seqs, err := tx.Finder.ListByValue(c, key.Number, hash[:], 0, 2)
	if err != nil {
		return err
	}
	for _, seq := range seqs {
		old, _, err := tx.Finder.ReadIndexed(c, seq)
		if err != nil {
			return err
		}
		if old.ID != item.ID && old.Modified > op.Exported {
			if err := displace(tx, c, old, "name"); err != nil {
				return err
			}
		}
	}
	return nil
}

// displace stores a renamed version of an entity.
func displace(tx *Tx, c *catalog.Collection, old entity.Entity, property string) error {
	patch, err := tx.constraints.RenamePatch(c, &old, property)
	if err != nil {
		return err
	}
	return updateAsServer(tx, write.Rename, c, nil, &old, patch)
}

// restoredFile returns the properties and the blob of a restored entity that replaces old, which is
// zero for a new entity. The metadata always describes the file that the entity actually has. Until
// an exported file is attached, null keeps the position of its metadata among the properties.
func restoredFile(tx *Tx, op *command.ImportEntities, object []byte, old *entity.Entity) ([]byte, entity.ID, error) {
	if err := tx.ChargeFind(object, 3); err != nil {
		return nil, old.Blob, err
	}
	metadata, _ := jsontext.Find(object, command.FileMetadata)
	uploaded, hadFile := jsontext.Find(orEmpty(metadata.Value), "last-modified")
	if !hadFile { // The metadata is missing, or only records a rejected upload.
		return object, entity.ID{}, nil
	}
	if !old.Blob.IsZero() {
		if err := tx.ChargeFind(old.JSON, 2); err != nil {
			return object, old.Blob, err
		}
		stored, _ := jsontext.Find(old.JSON, command.FileMetadata)
		current, _ := jsontext.Find(orEmpty(stored.Value), "last-modified")
		if bytes.Equal(current.Value, uploaded.Value) {
			return object, old.Blob, nil
		}
		updated, err := withFileMetadata(tx, object, old)
		return updated, old.Blob, err
	}
	var b jsontext.Builder
	for m := range jsontext.Members(object) {
		if !m.Is(command.FileMetadata) {
			b.Key(m.Key).Raw(m.Value)
		} else if op.WithFiles {
			b.Key(m.Key).Raw([]byte("null"))
		}
	}
	return b.Finish(), entity.ID{}, nil
}

// restoredCredentials returns the credentials of an item. For a user, it adds an empty value for
// each kind that the export would have contained.
func restoredCredentials(c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem) []command.Credential {
	if c.Name != txn.Users {
		return item.Credentials
	}
	kinds := []byte{entity.CredentialUnverifiedEmail, entity.CredentialVerifiedEmail, stored.OriginKind}
	if op.WithCredentials {
		kinds = append(kinds, entity.CredentialPassword)
	}
	list := slices.Clone(item.Credentials)
	for _, kind := range kinds {
		if !slices.ContainsFunc(list, func(cr command.Credential) bool { return cr.Kind == kind }) {
			list = append(list, command.Credential{Kind: kind})
		}
	}
	return list
}

// comparedRoles returns the team roles that valid rules refer to.
func comparedRoles(rules *entity.RowRules) (all []string) {
	for i := range rules {
		if r, err := rule.Decode(rules[i].Tree); err == nil {
			for _, roles := range r.RoleComparisons() {
				all = append(all, roles...)
			}
			for _, s := range r.Subqueries() {
				for _, roles := range s.Inner.RoleComparisons() {
					all = append(all, roles...)
				}
			}
		}
	}
	return all
}

// DropMemberships applies a [command.DropMemberships].
func DropMemberships(tx *Tx, op *command.DropMemberships) (res txn.Result, err error) {
	if len(op.IDs) > command.MaxMany {
		return res, command.Reject(fault.IllegalArgument, "too many entities: %d (maximum %d)", len(op.IDs), command.MaxMany)
	}
	touchMemberships(tx, entity.VerbGroups)
	quota := new(edges.CleanupQuota())
	err = tx.Budget.With(work.Optional, func() error {
		for ; res.Handled < len(op.IDs) && tx.Meter.Charge(0); res.Handled++ {
			done, err := dropMemberships(tx, op.IDs[res.Handled], quota)
			if err != nil {
				return err
			}
			if !done {
				return nil
			}
		}
		return nil
	})
	return res, err
}

// dropMemberships removes memberships of one entity, and reports whether it removed all of them.
func dropMemberships(tx *Tx, id entity.ID, quota *edges.Quota) (done bool, err error) {
	end, found, err := tx.Finder.Locate(id)
	if err != nil {
		return true, err
	}
	if !found {
		return true, nil
	}
	for _, name := range []string{entity.VerbRoles, entity.VerbGroups, entity.VerbDevices} {
		verb, known, err := tx.Catalog.Verb(tx.App, name)
		if err != nil {
			return false, err
		}
		if !known {
			continue
		}
		drop := tx.edges.DropRange
		if name == entity.VerbDevices && tx.Has(protocol.SessionLinks) {
			drop = tx.edges.DropSessionlessLinks
		}
		for _, direction := range [...]byte{keys.Outbound, keys.Inbound} {
			lower, upper := keys.EdgeRange(tx.Partition, tx.App, direction, end, verb)
			done, err := drop(lower, upper, direction, quota)
			if err != nil {
				return false, err
			}
			if !done {
				return false, nil
			}
		}
	}
	return true, nil
}
