package data

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/tables"
)

// importWithRecords is like importEntity, but also stores the sign-in records among the item's
// credentials. It rejects the item if one of the records belongs to another user.
func importWithRecords(tx *Tx, c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem) (written bool, err error) {
	isRecord := func(c command.Credential) bool { return c.Kind == entity.ImportedRecord }
	if c.Name != users || !slices.ContainsFunc(item.Credentials, isRecord) {
		return importEntity(tx, c, op, item)
	}
	exists := false
	if c.Exists {
		if _, exists, err = findID(tx, c, item.ID); err != nil {
			return false, err
		}
	}
	var missing []string
	for _, cr := range item.Credentials {
		name, _, _ := strings.Cut(string(cr.Value), "\x00")
		// An import never makes an existing user anonymous, because the user could then expire.
		if !isRecord(cr) || exists && (!op.Replace || name == entity.AnonymousRecord(item.ID)) {
			continue
		}
		switch stored, found, err := tables.Records.In(c.App).Get(tx.Batch, name); {
		case err != nil:
			return false, err
		case !found:
			missing = append(missing, string(cr.Value))
		case stored.Owner != item.ID:
			return false, command.Reject(fault.IdentityInUse, "an identity of user %s is linked to another user", item.ID)
		}
	}
	plain := *item
	plain.Credentials = slices.DeleteFunc(slices.Clone(item.Credentials), isRecord)
	if written, err = importEntity(tx, c, op, &plain); err != nil {
		return false, err
	}
	for _, text := range missing {
		name, value, _ := strings.Cut(text, "\x00")
		r := entity.NamedRecord{Revision: entity.HashID([]byte(item.ID.String() + text)), Owner: item.ID, Value: []byte(value)}
		tables.OwnedRecords.In(c.App).Of(item.ID).Put(tx.Batch, name, struct{}{})
		tables.Records.In(c.App).Put(tx.Batch, name, r)
	}
	return written || len(missing) > 0, nil
}
