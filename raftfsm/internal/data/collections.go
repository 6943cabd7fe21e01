package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Open looks up a collection without writing to storage. If the collection does not exist, the
// result's Exists field is false. The last argument lists the properties whose values must be
// unique, and replaces the list from any earlier call for the same collection.
func Open(tx *Tx, name string, unique []string) (*catalog.Collection, error) {
	if name == "" || len(name) > catalog.MaxName {
		return nil, command.Reject(fault.IllegalArgument, "invalid collection name length: %d bytes", len(name))
	}
	c := tx.Catalog.Cached(tx.App, name)
	if c == nil {
		// Purging an application evicts its collections from the cache, so only a cache miss
		// requires checking for a purge.
		err := tx.CheckNotPurged(tx.App)
		if err == nil {
			c, err = tx.Catalog.Read(tx.App, name)
		}
		if err != nil {
			return nil, err
		}
	}
	for _, name := range unique {
		if name == "" || len(name) > catalog.MaxName {
			return nil, command.Reject(fault.IllegalArgument, "invalid unique property name length: %d bytes", len(name))
		}
	}
	if err := c.Prepare(unique); err != nil || c.Live() || !tx.caller.subjectToRules {
		return c, err
	}
	return c, checkKnown(tx, c)
}

// buildStoredEntries rebuilds the index entries of a stored entity in tx.before.
func buildStoredEntries(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	plan, err := c.Plan(e)
	if err != nil {
		return err
	}
	err = tx.before.Build(&c.Collection, plan, e)
	if fault.Is(err, fault.IllegalArgument) {
		// The stored JSON is malformed. Ignore the error, because the index entries that were built
		// in tx.before still match the entries that are stored for the entity.
		return nil
	}
	return txn.OverBudget(err)
}

// buildError converts an indexing error into a rejection if the error was caused by invalid entity
// data. Storage errors are returned unchanged.
func buildError(err error) error {
	if fault.Is(err, fault.IllegalArgument) {
		return command.RejectWith(err)
	}
	return txn.OverBudget(err)
}

// CreateCollections applies a [command.CreateCollections].
func CreateCollections(tx *Tx, op *command.CreateCollections) (txn.Result, error) {
	for i, name := range op.Names {
		c, err := Open(tx, name, nil)
		if err != nil {
			return txn.Result{}, err
		}
		noteNewCollection(tx, c)
		// Check in advance that the work budget also covers the loop below, which writes the
		// collections.
		if err := tx.Afford(work.Of(i+1, txn.PriceNewCollection)); err != nil {
			return txn.Result{}, err
		}
	}
	for _, name := range op.Names {
		c, err := Open(tx, name, nil)
		if err != nil {
			return txn.Result{}, err
		}
		tx.Meter.Add(txn.PriceNewCollection / 2)
		if err := c.Register(); err != nil {
			return txn.Result{}, err
		}
	}
	return txn.Result{}, nil
}

// checkKnown rejects a user's command for a collection that does not exist, if the application
// forbids users to create collections.
func checkKnown(tx *Tx, c *catalog.Collection) error {
	a, err := appModel(tx)
	if err == nil && a.NoAutoCreate && !c.Settings.Model.IsBuiltIn(c.Name) {
		err = command.Reject(fault.CollectionNotFound, "collection %s not found", command.Excerpt(c.Name))
	}
	return err
}

// noteNewCollection makes [CheckCollectionList] charge the caller if the command creates c.
func noteNewCollection(tx *Tx, c *catalog.Collection) {
	// No rules apply to a mutation, but it uses the share of its caller.
	limited := tx.caller.subjectToRules || tx.FromUser && tx.ShareUser() != nil
	// Only entity.AppModel.NameKeys makes a new collection modeled.
	if limited && !c.Live() && c.Settings.Modeled {
		tx.addsCollection = true
	}
}

// checkCollectionShare charges the caller for the collections that the command has created.
func checkCollectionShare(tx *Tx) error {
	added := int64(0)
	for before, after := range tx.Catalog.Opened() {
		if !before.Live() && after.Live() {
			added++
		}
	}
	a, err := appModel(tx)
	if err != nil || added == 0 {
		return err
	}
	created, err := tx.Catalog.Created(tx.App)
	level := usage.Level{App: tx.App, Resource: usage.CollectionCount, Used: created - a.Dropped, Limit: entity.MaxUserCollections}
	tx.Ledger.ChargeShare(level, tx.Calls.Cause.User, added)
	if err == nil && tx.Ledger.ExceedsShare(level, tx.Calls.Cause.User, usage.UserCeiling) {
		err = command.Reject(fault.IllegalArgument, "application has more than %d collections, and the caller's share of further ones is used; an administrator can create more", entity.MaxUserCollections)
	}
	return err
}

// CheckCollectionList rejects a command that has created so many collections that the application
// could soon no longer be listed or exported, or more than the caller's share. It must be called at
// the end of every command.
func CheckCollectionList(tx *Tx) error {
	if tx.addsCollection {
		if err := checkCollectionShare(tx); err != nil {
			return err
		}
	}
	full, err := tx.Catalog.OverfillsList(tx.App)
	if err == nil && full {
		return command.Reject(fault.IllegalArgument, "application's collections must take at most %d bytes, counting %d bytes plus the name for each; drop a collection first",
			entity.MaxCollectionListBytes, entity.ListedCollectionBytes)
	}
	return txn.OverBudget(err)
}

// touch invalidates an application's cached account data after the given collection has changed. It
// does so only if the collection holds users, groups or roles, or if the application is the
// management application.
func touch(tx *Tx, collection string) {
	if tx.App == entity.Management || hasPermissions(collection) {
		tx.TouchPrincipals()
	}
	// A role entity holds the inactivity timeout after which its permissions expire, so changing
	// the role also invalidates cached permissions.
	if collection == "roles" {
		tx.TouchGrants()
	}
}
