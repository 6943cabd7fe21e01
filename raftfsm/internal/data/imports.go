package data

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/jobs"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// ImportEntities applies a [command.ImportEntities].
func ImportEntities(tx *Tx, op *command.ImportEntities) (txn.Result, error) {
	if len(op.Items) > command.MaxMany {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "too many entities: %d (maximum %d)", len(op.Items), command.MaxMany)
	}
	c, err := tx.Finder.Open(op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return txn.Result{}, err
	}
	if err := lookup.CheckNotDropping(c); err != nil {
		return txn.Result{}, err
	}
	tx = tx.withPolicy(importPolicy(op))
	tx.Ledger.LimitAccounts(usage.BackgroundCeiling)
	item := func(i int) *command.NewEntity { return &op.Items[i].NewEntity }
	examined, err := tx.Writer.Precheck(tx.policy, c, len(op.Items), item, true)
	if err != nil {
		return txn.Result{}, err
	}

	var res txn.Result
	existing := uint64(0)
	importItem := func(i int) error {
		previous, err := addressBeforeImport(tx, c, op, &op.Items[i])
		if err != nil {
			return err
		}
		written, err := importWithRecords(tx, c, op, &op.Items[i])
		if err != nil {
			return skipItem(tx, &res, i, err)
		}
		if !written {
			existing++
			return nil
		}
		res.Handled++
		return indexImportedAddress(tx, c, &op.Items[i], previous)
	}
	done, err := tx.EachItem(examined, func(i int) error {
		c.DiscardProvisional()
		return tx.WithLargeFirstItem(i, func() error { return importItem(i) })
	})
	if err != nil {
		return txn.Result{}, err
	}
	res.Remaining = len(op.Items) - done
	c.DiscardProvisional()
	if res.Handled > 0 {
		tx.TouchCollection(c.Name) // An item may have changed only the sign-in records of its user.
	}
	lines := func(i int) uint64 { return op.Items[i].Line }
	return res, jobs.RecordProgress(tx.Tx, &op.Note, res, existing, lines, func(f *entity.JobFile) { f.Imported += uint64(res.Handled) })
}

func importPolicy(op *command.ImportEntities) write.Policy {
	switch {
	case op.Restore:
		return write.Restore
	case op.Hooked:
		return write.RowImport
	}
	return write.ExportImport
}

// importEntity creates an entity from item, or replaces the entity that has the item's ID. It
// reports whether it wrote the entity.
func importEntity(tx *Tx, c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem) (written bool, err error) {
	if err := checkImportPermissions(tx, c, item); err != nil {
		return false, err
	}
	if op.Restore && op.Replace {
		if err := makeRoom(tx, c, op, item); err != nil {
			return false, err
		}
	}
	if c.Exists {
		old, found, err := tx.Finder.FindID(c, item.ID)
		if err != nil {
			return false, err
		}
		if found {
			return reimport(tx, c, op, item, &old)
		}
	}
	d, err := prepareImported(tx, c, op, item)
	if err != nil {
		return false, err
	}
	e, err := tx.Writer.Commit(d)
	if err != nil {
		return false, err
	}
	tx.Writer.NoteRoleChange(c, &e) // Unlike other creations, an import specifies the permissions.
	if len(item.Permissions) > 0 {
		access.Grant(tx.Tx, item.ID, item.Permissions)
	}
	return true, nil
}

// prepareImported prepares the creation of an item. If op.Adopt is set, it deletes the entity that
// has the item's name.
func prepareImported(tx *Tx, c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem) (d *write.Draft, err error) {
	created := item.NewEntity
	if op.Restore {
		created.JSON, _, err = restoredFile(tx, op, item.JSON, &entity.Entity{})
		if err != nil {
			return nil, err
		}
	}
	prepare := func() error {
		d, err = tx.Writer.PrepareCreate(tx.policy, c, &op.Rules, &created)
		return err
	}
	duplicate := prepare()
	if f := command.RejectionCause(duplicate); f == nil || f.Code != fault.Duplicate || !op.Adopt {
		return d, duplicate
	}
	evicted, err := evictConflicting(tx, c, &op.Rules, item)
	if err != nil {
		return nil, err
	}
	if !evicted {
		return nil, duplicate
	}
	// The other entity is already deleted, and the first attempt stayed within the limit.
	err = tx.Budget.With(work.Completion, prepare)
	return d, err
}

// checkImportPermissions rejects an item whose permissions are invalid or whose collection does not
// support permissions.
func checkImportPermissions(tx *Tx, c *catalog.Collection, item *command.ImportItem) error {
	if item.ID.IsZero() {
		return command.Reject(fault.IllegalArgument, "missing entity ID")
	}
	if len(item.Permissions) == 0 {
		return nil
	}
	if !txn.HasPermissions(c.Name) {
		return command.Reject(fault.IllegalArgument, "collection %s does not support permissions", command.Excerpt(c.Name))
	}
	if len(item.Permissions) > command.MaxPermissions {
		return command.Reject(fault.IllegalArgument, "too many permissions (maximum %d)", command.MaxPermissions)
	}
	for _, permission := range item.Permissions {
		if permission == "" || len(permission) > command.MaxPermission {
			return command.Reject(fault.IllegalArgument, "invalid permission length: %d bytes", len(permission))
		}
	}
	return nil
}

// hasCredentials reports whether an entity already has all of the given credentials.
func hasCredentials(tx *Tx, owner entity.ID, credentials []command.Credential) (bool, error) {
	for _, c := range credentials {
		stored, _, err := tables.Credentials.In(tx.App).Of(owner).Get(tx.Batch, c.Kind)
		if err != nil {
			return false, err
		}
		if !bytes.Equal(stored.Value, c.Value) {
			return false, nil
		}
	}
	return true, nil
}

// reimport replaces an existing entity with the imported item, provided that op.Replace is set and
// the item differs from the entity.
func reimport(tx *Tx, c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem, old *entity.Entity) (written bool, err error) {
	if !op.Replace {
		return false, nil
	}
	old.JSON = bytes.Clone(old.JSON)
	r := replacement{tx: tx, collection: c, op: op, item: item, old: old, credentials: item.Credentials}
	if op.Restore {
		r.credentials = restoredCredentials(c, op, item)
	}
	d, err := tx.Writer.PrepareReplace(tx.policy, c, &op.Rules, old, &write.Replacement{Item: &item.NewEntity, WithFile: r.withFile, IsStored: r.isStored})
	if err != nil {
		return false, err
	}
	if d == nil {
		return false, nil
	}
	e, err := tx.Writer.Commit(d)
	if err != nil {
		return false, err
	}
	return true, r.replaceAccessData(e.Modified)
}

// replacement is an imported item that replaces the entity old.
type replacement struct {
	tx          *Tx
	collection  *catalog.Collection
	op          *command.ImportEntities
	item        *command.ImportItem
	old         *entity.Entity
	credentials []command.Credential
	regrants    bool // whether the permissions differ; set by isStored
}

// withFile implements [write.Replacement.WithFile].
func (r *replacement) withFile(properties []byte) ([]byte, entity.ID, error) {
	if r.op.Restore {
		return restoredFile(r.tx, r.op, r.item.JSON, r.old)
	}
	properties, err := withFileMetadata(r.tx, properties, r.old)
	return properties, r.old.Blob, err
}

// isStored implements [write.Replacement.IsStored].
func (r *replacement) isStored(next *entity.Entity) (bool, error) {
	held, err := access.Permissions(r.tx.Tx, r.item.ID)
	if err != nil {
		return false, err
	}
	isNew := func(permission string) bool {
		_, isHeld := held[permission]
		return !isHeld
	}
	r.regrants = len(held) != len(r.item.Permissions) || slices.ContainsFunc(r.item.Permissions, isNew)

	old := r.old
	sameTimes := old.Created == next.Created && old.Modified == next.Modified
	sameRecord := sameTimes && old.Blob == next.Blob && bytes.Equal(old.JSON, next.JSON)
	// A restored entity must claim its name before a reindex gives the name to another entity.
	reindexes := r.op.Restore && old.Generation != r.collection.Settings.Plan.Generation
	if !sameRecord || r.regrants || reindexes {
		return false, nil
	}
	return hasCredentials(r.tx, old.ID, r.credentials)
}

// replaceAccessData stores the credentials and the permissions of the item.
func (r *replacement) replaceAccessData(modified int64) error {
	tx, id := r.tx.Tx, r.old.ID
	for _, credential := range r.credentials {
		if !r.op.Restore {
			access.PutCredential(tx, id, credential.Kind, &entity.Credential{Changed: modified, Value: credential.Value})
		} else if err := access.RestoreCredential(tx, id, credential, modified); err != nil {
			return err
		}
	}
	if !r.regrants {
		return nil
	}
	if txn.HasPermissions(r.collection.Name) {
		if err := access.RevokeAll(tx, id); err != nil {
			return err
		}
	}
	access.Grant(tx, id, r.item.Permissions)
	return nil
}

// evictConflicting removes the entity that has the same unique value as item, provided that the
// entity has no connections. It reports whether it removed an entity.
func evictConflicting(tx *Tx, c *catalog.Collection, rules *command.Rules, item *command.ImportItem) (bool, error) {
	if len(rules.Unique) != 1 {
		return false, nil
	}
	// Make sure that enough budget remains to validate the item again after the eviction.
	if err := tx.Afford(tx.Meter.Used()); err != nil {
		return false, err
	}
	value, ok := jsontext.FindText(item.JSON, rules.Unique[0])
	if !ok {
		return false, nil
	}
	e, found, err := tx.Finder.Find(c, &command.Target{Aliases: []command.Alias{{Property: rules.Unique[0], Value: value}}})
	if err != nil {
		return false, err
	}
	hasEdges := e.HasIn || e.HasOut
	if !found || hasEdges {
		return false, nil
	}
	return true, tx.Writer.Delete(tx.policy, c, &e)
}

// ImportEdges applies a [command.ImportEdges].
func ImportEdges(tx *Tx, op *command.ImportEdges) (txn.Result, error) {
	if len(op.Edges) > command.MaxMany {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "too many connections: %d (maximum %d)", len(op.Edges), command.MaxMany)
	}
	var res txn.Result
	done, err := tx.EachItem(len(op.Edges), func(i int) error {
		e := &op.Edges[i]
		if _, err := addConnection(tx, &command.Connect{Source: e.Source, Verb: e.Verb, Target: e.Target, Keep: true}, e); err != nil {
			return skipItem(tx, &res, i, err)
		}
		res.Handled++
		return nil
	})
	if err != nil {
		return txn.Result{}, err
	}
	res.Remaining = len(op.Edges) - done
	lines := func(i int) uint64 { return op.Edges[i].Line }
	return res, jobs.RecordProgress(tx.Tx, &op.Note, res, 0, lines, func(f *entity.JobFile) { f.Linked += uint64(res.Handled) })
}
