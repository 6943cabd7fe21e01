package data

import (
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// importWithRecords is like importEntity, but also stores the sign-in records among the item's
// credentials. It rejects the item if one of the records belongs to another user, unless the item
// is restored with all of its credentials and replaces the stored ones.
func importWithRecords(tx *Tx, c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem) (written bool, err error) {
	isRecord := func(c command.Credential) bool { return c.Kind == entity.ImportedRecord }
	exact := op.Restore && op.Replace && op.WithCredentials
	if c.Name != txn.Users || (!exact && !slices.ContainsFunc(item.Credentials, isRecord)) {
		return importEntity(tx, c, op, item)
	}
	exists := false
	if c.Exists {
		if _, exists, err = tx.Finder.FindID(c, item.ID); err != nil {
			return false, err
		}
	}
	var missing []string
	obsolete := map[string]entity.ID{} // owners of the records to delete, by name
	if exact {
		if obsolete, err = exportedRecords(tx, item.ID); err != nil {
			return false, err
		}
	}
	for _, cr := range item.Credentials {
		name, value, _ := strings.Cut(string(cr.Value), "\x00")
		if !isRecord(cr) {
			continue
		}
		// A user who keeps a later password or identity must not become anonymous, and then expire.
		keepsCredentials := exists && !exact
		if keepsCredentials && (!op.Replace || name == entity.AnonymousRecord(item.ID)) {
			continue
		}
		delete(obsolete, name)
		stored, found, err := tables.Records.In(c.App).Get(tx.Batch, name)
		if err != nil {
			return false, err
		}
		switch {
		case !found:
			missing = append(missing, string(cr.Value))
		case exact && (stored.Owner != item.ID || string(stored.Value) != value):
			obsolete[name], missing = stored.Owner, append(missing, string(cr.Value))
		case stored.Owner != item.ID:
			return false, command.Reject(fault.IdentityInUse, "an identity of user %s is linked to another user", item.ID)
		}
	}
	if exists && !exact {
		if err := checkAddedRecords(tx, item.ID, len(missing)); err != nil {
			return false, err
		}
	}
	plain := *item
	plain.Credentials = slices.DeleteFunc(slices.Clone(item.Credentials), isRecord)
	if written, err = importEntity(tx, c, op, &plain); err != nil {
		return false, err
	}
	for _, name := range slices.Sorted(maps.Keys(obsolete)) {
		access.DeleteRecord(tx.Tx, obsolete[name], name)
	}
	for _, text := range missing {
		name, value, _ := strings.Cut(text, "\x00")
		r := entity.NamedRecord{Revision: entity.HashID([]byte(item.ID.String() + text)), Owner: item.ID, Value: []byte(value)}
		tables.OwnedRecords.In(c.App).Of(item.ID).Put(tx.Batch, name, struct{}{})
		tables.Records.In(c.App).Put(tx.Batch, name, r)
	}
	return written || len(missing)+len(obsolete) > 0, nil
}

// checkAddedRecords returns a rejection if a user cannot have n more records.
func checkAddedRecords(tx *Tx, user entity.ID, n int) error {
	if n == 0 {
		return nil
	}
	count, err := tables.OwnedRecords.In(tx.App).Of(user).Count(tx.Batch)
	if err != nil {
		return err
	}
	if count+n > entity.MaxOwnedRecords {
		return command.Reject(fault.IllegalArgument, "owner must have at most %d records", entity.MaxOwnedRecords)
	}
	return nil
}

// exportedRecords returns the owner, by name, of each record of a user that an export would
// include.
func exportedRecords(tx *Tx, user entity.ID) (map[string]entity.ID, error) {
	owners := map[string]entity.ID{}
	err := tables.Each(tx.Batch, tables.OwnedRecords.In(tx.App).Of(user), func(name string, _ struct{}) {
		if strings.HasPrefix(name, entity.LinkRecordPrefix) || name == entity.AnonymousRecord(user) || name == entity.ManualLinksRecord(user) {
			owners[name] = user
		}
	})
	return owners, err
}
