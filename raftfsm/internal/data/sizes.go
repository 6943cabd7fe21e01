package data

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// checkUserSize rejects a user's or guest's write that makes an entity exceed both
// [entity.Model.EntityBytes] and its former properties, which are nil for a new entity.
func checkUserSize(tx *Tx, c *catalog.Collection, former []byte, e *entity.Entity) error {
	limit := cmp.Or(c.Settings.Model.EntityBytes, entity.DefaultEntityBytes)
	if !tx.FromUser || uint64(len(e.JSON)) <= limit || len(e.JSON) <= len(former) {
		return nil
	}
	if c.Settings.Model.EntityBytes == 0 {
		if _, owned, err := tables.CollectionDefaults.In(tx.App).Get(tx.Batch); err != nil || !owned {
			return err
		}
	}
	// The message omits the size, which includes hidden properties.
	return command.Reject(fault.EntityTooLarge,
		"entity exceeds the %d bytes that the setting entityBytes of collection %s allows for users and guests; store large data in a file", limit, c.Name)
}

// checkGuestSize rejects a guest's write of a user or device that, together with its file, exceeds
// [entity.Model.GuestBytes]. An anonymous user counts as a guest.
func checkGuestSize(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	if !mayLimitGuest(tx, c.Name) {
		return nil
	}
	if !tx.By.User.IsZero() {
		if anonymous, err := storage.IsAnonymous(tx.Batch, tx.App, tx.By.User); err != nil || !anonymous {
			return err
		}
	}
	limit, size := c.Settings.Model.GuestBytes, uint64(len(e.JSON))
	if limit == 0 {
		if _, owned, err := tables.CollectionDefaults.In(tx.App).Get(tx.Batch); err != nil || !owned {
			return err
		}
		limit = entity.DefaultGuestBytes
	}
	if !e.Blob.IsZero() {
		b, _, err := tables.Blobs.In(tx.App).Get(tx.Batch, e.Blob)
		if err != nil {
			return err
		}
		size += b.Size
	}
	if size > limit { // The message omits the size, which includes hidden properties.
		return command.Reject(fault.EntityTooLarge, "entity and its file exceed the %d bytes that the setting guestBytes of collection %s allows for guests", limit, c.Name)
	}
	return nil
}

// mayLimitGuest reports whether [checkGuestSize] can reject the caller's writes to a collection.
func mayLimitGuest(tx *Tx, collection string) bool {
	return tx.By.SubjectToRules && entity.HasGuestLimit(collection)
}
