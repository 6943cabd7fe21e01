package constraints

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// CheckUserSize rejects a user's or guest's write that makes an entity exceed both
// [entity.Model.EntityBytes] and its former properties, which are nil for a new entity.
func (k *Checker) CheckUserSize(c *catalog.Collection, former []byte, e *entity.Entity) error {
	declared := c.Settings.Model.EntityBytes
	limit := cmp.Or(declared, entity.DefaultEntityBytes)
	if !k.tx.FromUser || uint64(len(e.JSON)) <= limit || len(e.JSON) <= len(former) {
		return nil
	}
	if declared == 0 {
		limited, err := k.hasDefaultLimits()
		if err != nil {
			return err
		}
		if !limited {
			return nil
		}
	}
	// The message omits the size, which includes hidden properties.
	return command.Reject(fault.EntityTooLarge,
		"entity exceeds the %d bytes that the setting entityBytes of collection %s allows for users and guests; store large data in a file", limit, c.Name)
}

// CheckGuestSize rejects a guest's write of a user or device that, together with its file, exceeds
// [entity.Model.GuestBytes]. An anonymous user counts as a guest.
func (k *Checker) CheckGuestSize(c *catalog.Collection, e *entity.Entity) error {
	tx := k.tx
	if !k.MayLimitGuest(c.Name) {
		return nil
	}
	if !tx.By.User.IsZero() {
		anonymous, err := storage.IsAnonymous(tx.Batch, tx.App, tx.By.User)
		if err != nil {
			return err
		}
		if !anonymous {
			return nil
		}
	}
	limit, err := k.guestLimit(c)
	if err != nil || limit == 0 {
		return err
	}
	size := uint64(len(e.JSON))
	if !e.Blob.IsZero() {
		blob, _, err := tables.Blobs.In(tx.App).Get(tx.Batch, e.Blob)
		if err != nil {
			return err
		}
		size += blob.Size
	}
	if size > limit {
		return errGuestBytes(c, limit)
	}
	return nil
}

// CheckGuestBytes rejects a guest's file of the given size if no entity could have it without
// exceeding [entity.Model.GuestBytes].
func (k *Checker) CheckGuestBytes(c *catalog.Collection, size uint64) error {
	limit, err := k.guestLimit(c)
	if err != nil {
		return err
	}
	if limit != 0 && size >= limit {
		return errGuestBytes(c, limit)
	}
	return nil
}

// guestLimit returns the effective [entity.Model.GuestBytes] of c, or 0 if there is no limit.
func (k *Checker) guestLimit(c *catalog.Collection) (uint64, error) {
	if declared := c.Settings.Model.GuestBytes; declared != 0 {
		return declared, nil
	}
	limited, err := k.hasDefaultLimits()
	if err != nil || !limited {
		return 0, err
	}
	return entity.DefaultGuestBytes, nil
}

// errGuestBytes omits the entity's size, which includes hidden properties.
func errGuestBytes(c *catalog.Collection, limit uint64) error {
	return command.Reject(fault.EntityTooLarge, "entity and its file exceed the %d bytes that the setting guestBytes of collection %s allows for guests", limit, c.Name)
}

// MayLimitGuest reports whether [Checker.CheckGuestSize] can reject the caller's writes to a
// collection.
func (k *Checker) MayLimitGuest(collection string) bool {
	return k.tx.By.SubjectToRules && entity.HasGuestLimit(collection)
}

// hasDefaultLimits reports whether the application has the access mode owner.
func (k *Checker) hasDefaultLimits() (bool, error) {
	_, found, err := tables.CollectionDefaults.In(k.tx.App).Get(k.tx.Batch)
	return found, err
}

// NoteNewCollection makes [Checker.CheckCollections] charge the caller if the command creates c.
func (k *Checker) NoteNewCollection(c *catalog.Collection) {
	tx := k.tx
	// Only entity.AppModel.NameKeys makes a new collection modeled.
	if c.Live() || !c.Settings.Modeled {
		return
	}
	// No rules apply to a mutation, but it uses the share of its caller.
	if tx.By.SubjectToRules || (tx.FromUser && tx.ShareUser() != nil) {
		k.addsCollection = true
	}
}

// CheckCollections rejects a command that has created so many collections that the application
// could soon no longer be listed or exported, or more than the caller's share. It must be called at
// the end of every command.
func (k *Checker) CheckCollections() error {
	if k.addsCollection {
		if err := k.chargeCollectionShare(); err != nil {
			return err
		}
	}
	full, err := k.tx.Catalog.OverfillsList(k.tx.App)
	if err != nil {
		return txn.OverBudget(err)
	}
	if full {
		return command.Reject(fault.IllegalArgument, "application's collections must take at most %d bytes, counting %d bytes plus the name for each; drop a collection first",
			entity.MaxCollectionListBytes, entity.ListedCollectionBytes)
	}
	return nil
}

// chargeCollectionShare charges the caller for the collections that the command has created.
func (k *Checker) chargeCollectionShare() error {
	tx := k.tx
	added := int64(0)
	for before, after := range tx.Catalog.Opened() {
		if !before.Live() && after.Live() {
			added++
		}
	}
	if added == 0 {
		return nil
	}
	app, err := k.finder.AppModel()
	if err != nil {
		return err
	}
	created, err := tx.Catalog.Created(tx.App)
	if err != nil {
		return err
	}
	level := usage.Level{App: tx.App, Resource: usage.CollectionCount, Used: created - app.Dropped, Limit: entity.MaxUserCollections}
	tx.Ledger.ChargeShare(level, tx.Calls.Cause.User, added)
	if tx.Ledger.ExceedsShare(level, tx.Calls.Cause.User, usage.UserCeiling) {
		return command.Reject(fault.IllegalArgument, "application has more than %d collections, and the caller's share of further ones is used; an administrator can create more", entity.MaxUserCollections)
	}
	return nil
}
