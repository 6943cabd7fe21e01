package data

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/blobs"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/jobs"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// ImportEntities applies a [command.ImportEntities].
func ImportEntities(tx *Tx, op *command.ImportEntities) (txn.Result, error) {
	if len(op.Items) > command.MaxMany {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "too many entities: %d (maximum %d)", len(op.Items), command.MaxMany)
	}
	c, err := Open(tx, op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return txn.Result{}, err
	}
	if err := checkNotDropping(c); err != nil {
		return txn.Result{}, err
	}
	tx.Ledger.AccountCeiling = usage.BackgroundCeiling
	tx.restoring = op.Restore
	tx.imported = op
	defer func() { tx.restoring, tx.imported = false, nil }()
	validated := len(op.Items)
	if c.Settings.Schema != "" && !op.Restore || op.Hooked {
		items := make([]command.NewEntity, len(op.Items))
		for i := range op.Items {
			items[i] = op.Items[i].NewEntity
		}
		if validated, err = precheckSchema(tx, c, items, true); err != nil {
			return txn.Result{}, err
		}
	}

	var res txn.Result
	existing := uint64(0)
	done, err := tx.EachItem(validated, func(i int) error {
		c.DiscardProvisional()
		tx.ExtendForFirstItem(i)
		previous, err := addressBeforeImport(tx, c, op, &op.Items[i])
		if err != nil {
			return err
		}
		written, err := importWithRecords(tx, c, op, &op.Items[i])
		switch {
		case err != nil:
			return skipItem(tx, &res, i, err)
		case written:
			res.Handled++
			return indexImportedAddress(tx, c, &op.Items[i], previous)
		default:
			existing++
		}
		return nil
	})
	if err != nil {
		return txn.Result{}, err
	}
	res.Remaining = len(op.Items) - done
	c.DiscardProvisional()
	if res.Handled > 0 {
		touch(tx, c.Name)
	}
	lines := func(i int) uint64 { return op.Items[i].Line }
	return res, jobs.RecordProgress(tx.Tx, &op.Note, res, existing, lines, func(f *entity.JobFile) { f.Imported += uint64(res.Handled) })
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
		old, found, err := findID(tx, c, item.ID)
		if err != nil {
			return false, err
		}
		if found {
			return reimport(tx, c, op, item, &old)
		}
	}
	d, created := draftAt(tx, 0), item.NewEntity
	if op.Restore {
		if created.JSON, _, err = restoredFile(tx, op, item.JSON, &entity.Entity{}); err != nil {
			return false, err
		}
	}
	err = checkNew(tx, d, c, &op.Rules, &created, c.Next)
	if f := command.RejectionCause(err); f != nil && f.Code == fault.Duplicate && op.Adopt {
		if evicted, failed := evictConflicting(tx, c, &op.Rules, item); failed != nil || evicted {
			if failed != nil {
				return false, failed
			}
			// Validate the item again, this time without a work limit. The conflicting entity has
			// already been deleted, so the item must not be rejected now for exceeding the budget.
			// The extra work is bounded, because the first validation stayed within the limit.
			limit := tx.Meter.Limit
			tx.Meter.Limit = 0
			err = checkNew(tx, d, c, &op.Rules, &created, c.Next)
			tx.Meter.Limit = limit
		}
	}
	if err == nil {
		err = write(tx, d, c)
	}
	if err != nil {
		return false, err
	}
	if len(item.Permissions) > 0 {
		grant(tx, item.ID, item.Permissions)
	}
	return true, nil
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
	if !hasPermissions(c.Name) {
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
		if err != nil || !bytes.Equal(stored.Value, c.Value) {
			return false, err
		}
	}
	return true, nil
}

// reimport replaces an existing entity with the imported item, provided that op.Replace is set and
// the item differs from the entity.
func reimport(tx *Tx, c *catalog.Collection, op *command.ImportEntities, item *command.ImportItem, old *entity.Entity) (bool, error) {
	if !op.Replace {
		return false, nil
	}
	old.JSON = bytes.Clone(old.JSON) // Copy the JSON because the next call to Find overwrites its buffer.
	var imported []byte
	modified := max(item.Created, item.Modified)
	replacement := entity.Entity{ID: item.ID, Created: item.Created, Modified: modified, JSON: item.JSON}
	tx.validation.hooks.numbers.replaced = old
	err := completeNew(tx, c, &replacement)
	tx.validation.hooks.numbers.replaced = nil
	if err == nil && !tx.restoring {
		err = checkReplacement(tx, c, old, &replacement)
	}
	if err != nil {
		return false, err
	}
	blob, credentials := old.Blob, item.Credentials
	if op.Restore {
		imported, blob, err = restoredFile(tx, op, item.JSON, old)
		credentials = restoredCredentials(c, op, item)
	} else {
		imported, err = withFileMetadata(tx, replacement.JSON, old)
	}
	if err == nil {
		err = revision.CheckSize(imported)
	}
	if err != nil {
		return false, err
	}
	held, err := grantsOf(tx, item.ID)
	if err != nil {
		return false, err
	}
	regrants := len(held) != len(item.Permissions) || slices.ContainsFunc(item.Permissions, func(permission string) bool { _, has := held[permission]; return !has })
	// A restored entity must claim its name before a reindex gives the name to another entity.
	reindexes := op.Restore && old.Generation != c.Settings.Plan.Generation
	if bytes.Equal(old.JSON, imported) && old.Created == item.Created && old.Modified == modified && blob == old.Blob && !regrants && !reindexes {
		if same, err := hasCredentials(tx, old.ID, credentials); same || err != nil {
			return false, err
		}
	}
	d := draftAt(tx, 0)
	d.entity = *old
	d.entity.Blob = blob
	d.entity.JSON, d.entity.Created, d.entity.Modified, d.entity.Rev = imported, item.Created, modified, c.Next
	if err := rebuild(tx, d, c, old); err != nil {
		return false, err
	}
	if err := checkKeys(tx, d, c, &op.Rules, &tx.before); err != nil {
		return false, err
	}
	if err := checkUnique(tx, c, &op.Rules, &d.entries, &tx.before, old); err != nil {
		return false, err
	}
	for _, cr := range item.Credentials {
		if err := CheckCredentialKind(cr.Kind); err != nil {
			return false, err
		}
	}
	if !tx.restoring {
		if err := cmp.Or(checkRuleIndexed(tx, d, c), stepWrite(tx, c, old, &d.entity)); err != nil {
			return false, err
		}
	}
	if err := replace(tx, c, old, d); err != nil {
		return false, err
	}
	if blob != old.Blob {
		if err := blobs.Remove(tx.Tx, old.Blob); err != nil {
			return false, err
		}
	}
	for _, cr := range credentials {
		if !op.Restore {
			PutCredential(tx, old.ID, cr.Kind, &entity.Credential{Changed: modified, Value: cr.Value})
		} else if err := restoreCredential(tx, old.ID, cr, modified); err != nil {
			return false, err
		}
	}
	if regrants {
		if err := removeGrants(tx, c, old.ID); err != nil {
			return false, err
		}
		grant(tx, old.ID, item.Permissions)
	}
	return true, nil
}

// checkReplacement checks the references and sequences of an imported entity that replaces old. The
// entity keeps the numbers that it omits, so that repeating an import changes nothing.
func checkReplacement(tx *Tx, c *catalog.Collection, old, e *entity.Entity) error {
	for i := range c.Model().Sequences {
		s := &c.Model().Sequences[i]
		before, oldErr := numberingOf(tx, old, s)
		after, err := numberingOf(tx, e, s)
		if err := cmp.Or(oldErr, err); err != nil {
			return err
		}
		if after.value == nil && before.value != nil && after.per == before.per {
			e.JSON = model.With(e.JSON, s.Name, before.value)
		}
	}
	if err := assignNumbers(tx, c, e); err != nil {
		return err
	}
	return checkRevision(tx, c, old, e)
}

// evictConflicting removes the entity that has the same unique value as item, provided that the
// entity has no connections. It reports whether it removed an entity.
func evictConflicting(tx *Tx, c *catalog.Collection, rules *command.Rules, item *command.ImportItem) (bool, error) {
	if len(rules.Unique) != 1 {
		return false, nil
	}
	// Make sure that enough budget remains to validate the item again after the eviction.
	if err := tx.Afford(tx.Meter.Used); err != nil {
		return false, err
	}
	value, ok := jsontext.FindText(item.JSON, rules.Unique[0])
	if !ok {
		return false, nil
	}
	e, found, err := Find(tx, c, &command.Target{Aliases: []command.Alias{{Property: rules.Unique[0], Value: value}}})
	if err != nil || !found || e.HasIn || e.HasOut {
		return false, err
	}
	e.JSON = bytes.Clone(e.JSON)
	if err := Remove(tx, c, &e); err != nil {
		return false, err
	}
	return true, RemoveAccessData(tx, c, e.ID)
}

// ImportEdges applies a [command.ImportEdges].
func ImportEdges(tx *Tx, op *command.ImportEdges) (txn.Result, error) {
	if len(op.Edges) > command.MaxMany {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "too many connections: %d (maximum %d)", len(op.Edges), command.MaxMany)
	}
	var res txn.Result
	done, err := tx.EachItem(len(op.Edges), func(i int) error {
		e := &op.Edges[i]
		if _, err := addConnection(tx, &command.Connect{Source: e.Source, Verb: e.Verb, Target: e.Target, Keep: true}, false); err != nil {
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
