package write

import (
	"cmp"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file stores and removes the entities of a deployment's copy.

// Store checks an entity against the settings of a copy, and stores it there. It gets new
// properties unless migrated is empty. active is the entity's collection. If Store returns a
// rejection, it has written nothing.
//
// The proposer has already validated the entity against the new schema. No rule, hook or trigger
// applies.
func (b *Build) Store(cp *entity.Copy, active *catalog.Collection, original *entity.Entity, migrated []byte) error {
	w := b.writer
	c, err := b.prepareCollection(cp, active)
	if err != nil {
		return err
	}
	d := w.newDraft(Policy{}, c, original)
	defer w.release(d)
	d.next = *original
	d.next.Generation = c.Settings.Plan.Generation
	if len(migrated) > 0 {
		if err := w.migrate(d, cp, active, migrated); err != nil {
			return err
		}
	}
	if err := buildError(d.after.Build(&c.Collection, &c.Settings.Plan, &d.next)); err != nil {
		return err
	}
	d.constraints, err = w.constraints.PlanCopy(c, active, constraints.Version{Entity: &d.next, Entries: &d.after})
	if err != nil {
		return err
	}
	if err := w.tx.Charge(recordCost(&d.next) + entriesCost(&d.after)); err != nil {
		return err
	}
	if cp.IsAhead(original.Seq) { // Only the scan counts, so that no entity counts twice.
		if err := b.growComposites(d, active); err != nil {
			return err
		}
	}
	if len(migrated) > 0 {
		active.Revised()
		cp.Changed++
	}
	return b.commit(d)
}

// prepareCollection returns a copy as a collection that has the unique properties of active.
func (b *Build) prepareCollection(cp *entity.Copy, active *catalog.Collection) (*catalog.Collection, error) {
	c, err := b.Collection(cp)
	if err != nil {
		return nil, err
	}
	var unique []string
	for _, property := range active.Settings.Unique {
		unique = append(unique, property.Name)
	}
	return c, c.Prepare(unique)
}

// migrate makes d.next a new version with the result of a migration, and checks that result.
func (w *Writer) migrate(d *Draft, cp *entity.Copy, active *catalog.Collection, properties []byte) error {
	d.next.JSON = properties
	d.next.Rev = active.Next
	d.next.Modified = max(w.tx.Time, d.old.Modified+1)
	// Protocol 13 charges for the vectors even if the first check fails.
	fixedErr := w.constraints.CheckMigrated(d.old, &d.next, cp.Fixed)
	vectorErr := model.CheckVectors(w.tx.Meter, &d.collection.Settings, d.old.JSON, properties)
	return cmp.Or(fixedErr, txn.RejectInvalid(vectorErr))
}

// growComposites estimates the growth of the composite indexes, which matters only under a quota.
func (b *Build) growComposites(d *Draft, active *catalog.Collection) error {
	tx := b.writer.tx
	mayHaveEntries := len(active.Settings.Plan.Composites) > 0 || len(active.Settings.Older) > 0
	if tx.Ledger.Quota(tx.App) == 0 || (d.after.CompositeBytes() == 0 && !mayHaveEntries) {
		return nil
	}
	if err := buildStoredEntries(&d.before, active, d.old); err != nil {
		return err
	}
	b.CompositeGrowth += usage.CompositeGrowth(d.before.CompositeBytes(), d.after.CompositeBytes())
	return nil
}

// commit stores a draft in a copy.
func (b *Build) commit(d *Draft) error {
	w := b.writer
	c := d.collection
	e := &d.next
	if err := c.Register(); err != nil {
		return err
	}
	w.applyPlan(&d.constraints)
	w.putRecord(c, e)
	for _, entry := range d.after.Entries() {
		if isCopied(entry.Key) {
			w.tx.Unmetered.Set(entry.Key, entry.Value)
		}
	}
	c.UpdateUses(e.Seq, nil, d.after.Uses())
	c.UpdatePartiallyIndexed(false, d.after.HasOmissions())
	growth := e.Usage() - d.old.Usage()
	if growth == 0 {
		return nil
	}
	creator, err := b.creatorOf(entity.End{Collection: c.ID, Seq: e.Seq})
	if err != nil {
		return err
	}
	return b.grow(creator, growth)
}

// isCopied reports whether a copy has its own version of an index entry. A UUID maps to the
// collection, not to one of its storages.
func isCopied(key []byte) bool { return keys.KindOf(key) != keys.KindUUID }

// ListStale returns at most limit entities whose versions in the copies are stale. It is free if
// there are none, because protocol 13 fixes the price of the commands that call it.
func (b *Build) ListStale(limit int) ([]entity.End, error) {
	tx := b.writer.tx
	table := tables.StaleCopies.In(tx.App)
	found, err := tx.Batch.PeekKeys(table.Range(tx.Partition))
	if err != nil || !found {
		return nil, err
	}
	var list []entity.End
	err = tables.Scan(tx.Batch, table, entity.End{}, func(at entity.End, _ entity.StaleCopy) (bool, error) {
		list = append(list, at)
		return len(list) < limit, nil
	})
	return list, err
}

// RemoveStale removes the stale version of an entity from its copy. If it returns a rejection, it
// has written nothing.
func (b *Build) RemoveStale(at entity.End) error {
	tx := b.writer.tx
	table := tables.StaleCopies.In(tx.App)
	original, _, err := table.Get(tx.Batch, at)
	if err != nil {
		return err
	}
	if err := b.remove(at, &original); err != nil {
		return err
	}
	table.Delete(tx.Batch, at)
	return nil
}

// remove removes an entity from a copy, if it is there. original describes the version from which
// it was copied.
func (b *Build) remove(at entity.End, original *entity.StaleCopy) error {
	tx, cp := b.writer.tx, b.Copy(at.Collection)
	e, copied, err := b.entityAt(cp, at.Seq)
	if err != nil {
		return err
	}
	if !copied {
		return nil
	}
	c, err := b.Collection(cp)
	if err != nil {
		return err
	}
	entries := &b.writer.copied
	if err := entries.Build(&c.Collection, &c.Settings.Plan, &e); err != nil {
		return txn.OverBudget(err)
	}
	if err := tx.Charge(entriesCost(entries)); err != nil {
		return err
	}
	tx.Batch.Delete(keys.AppendEntity(nil, tx.Partition, tx.App, cp.Storage, at.Seq))
	for _, entry := range entries.Entries() {
		if isCopied(entry.Key) {
			tx.Unmetered.Delete(entry.Key)
		}
	}
	c.UpdateUses(at.Seq, entries.Uses(), nil)
	c.UpdatePartiallyIndexed(entries.HasOmissions(), false)
	if e.Rev != original.Rev {
		cp.Changed--
	}
	return b.grow(original.Creator, original.Usage-e.Usage())
}

// entityAt reads an entity from a copy.
func (b *Build) entityAt(cp *entity.Copy, seq entity.Seq) (entity.Entity, bool, error) {
	tx := b.writer.tx
	raw, found, err := tx.Batch.Get(nil, keys.AppendEntity(nil, tx.Partition, tx.App, cp.Storage, seq))
	if err != nil || !found {
		return entity.Entity{}, false, err
	}
	e, err := entity.DecodeRecord(raw)
	return e, err == nil, err
}

// creatorOf returns the user who is charged for an entity, or zero.
func (b *Build) creatorOf(at entity.End) (entity.ID, error) {
	tx := b.writer.tx
	counted, _ := tx.Ledger.Get(tx.App)
	if counted.Creators == 0 {
		return entity.ID{}, nil
	}
	creator, _, err := tables.Creators.In(tx.App).Get(tx.Batch, at)
	return creator, err
}

// grow adds to the bytes with which the application and an entity's creator, if any, will be
// charged.
func (b *Build) grow(creator entity.ID, delta int64) error {
	tx := b.writer.tx
	b.Growth += delta
	if delta == 0 || creator.IsZero() {
		return nil
	}
	sum, _, err := tables.UserGrowth.In(tx.App).Get(tx.Batch, creator)
	if err != nil {
		return err
	}
	tables.UserGrowth.In(tx.App).Put(tx.Batch, creator, sum+delta)
	return nil
}

// Flush writes the names and statistics of all copies, which must precede a switch to one.
func (b *Build) Flush() error { return b.copies.Flush() }
