package write

import (
	"cmp"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/blobs"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/raftfsm/internal/writepause"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
)

// Commit stores a draft with all of its effects, and returns the stored entity. The draft must not
// be used afterward. Commit runs no checks. If it returns an error, the caller must fail the
// command.
func (w *Writer) Commit(d *Draft) (entity.Entity, error) {
	defer w.release(d)
	var err error
	commit := func() { err = w.commit(d) }
	switch d.policy.Quota {
	case QuotaCharged:
		commit()
	case QuotaWaivedForDerived:
		w.tx.Ledger.WaiveDerived(commit)
	case QuotaWaivedForAccount:
		w.tx.Ledger.WaiveAccount(commit)
	}
	return d.next, err
}

func (w *Writer) commit(d *Draft) error {
	if err := d.collection.Register(); err != nil {
		return err
	}
	w.trackPlan(d)
	if d.old == nil {
		return w.commitNew(d)
	}
	return w.commitChange(d)
}

// commitNew lists the effects of a creation.
func (w *Writer) commitNew(d *Draft) error {
	tx := w.tx
	c := d.collection
	e := &d.next
	if err := fixCollectionID(d); err != nil {
		return err
	}
	if err := tx.Counters.AddEntities(c.App, c.Name, tx.Time, 1); err != nil {
		return err
	}
	if c.Next == 1 {
		tx.Notify(0) // Wake live queries that subscribed before the collection existed.
	}
	c.Created()
	if err := w.announce(d, nil, e); err != nil {
		return err
	}
	w.putRecord(c, e)
	w.countUsage(c, nil, e)
	w.replaceEntries(c, e.Seq, &noEntries, &d.after)
	w.applyPlan(&d.constraints)
	for _, credential := range d.credentials {
		access.PutCredential(tx, e.ID, credential.Kind, &entity.Credential{Changed: e.Modified, Value: credential.Value})
	}
	return nil
}

// commitChange lists the effects of an update or a replacement.
func (w *Writer) commitChange(d *Draft) error {
	c := d.collection
	old := d.old
	e := &d.next
	if isReindex := e.Rev == old.Rev; !isReindex {
		c.Revised()
		if err := w.announce(d, old, e); err != nil {
			return err
		}
	}
	w.putRecord(c, e)
	w.countUsage(c, old, e)
	w.replaceEntries(c, e.Seq, &d.before, &d.after)
	w.applyPlan(&d.constraints)
	w.constraints.ForgetTarget(e.ID)
	c.LeaveGeneration(old.Generation)
	if d.account != nil {
		if err := access.WriteAccount(w.tx, e.ID, d.account); err != nil {
			return err
		}
	}
	if err := w.commitSuspension(d); err != nil {
		return err
	}
	if e.Blob == old.Blob {
		return nil
	}
	return w.removeBlob(old)
}

// announce passes a change on to everything that follows the entity: caches of accounts, a mutation
// that has paused writes, the journal, the trigger, and the roles and copies of a deployment. old
// is nil for a creation, and next is nil for a deletion. It must precede the change of the record.
func (w *Writer) announce(d *Draft, old, next *entity.Entity) error {
	c := d.collection
	w.tx.TouchCollection(c.Name)
	w.pause.NoteWrite(writepause.Subject{Collection: c.Name})
	if old != nil {
		w.pause.NoteWrite(writepause.Subject{Collection: c.Name, ID: old.ID})
	}
	w.journal(c, cmp.Or(old, next).Seq, old)
	if err := w.queueTrigger(d.policy, c, old, next); err != nil {
		return err
	}
	w.trackRole(c, old, next)
	return w.trackChange(d, old, next)
}

// journal appends the previous version of an entity, or nil, to its collection's change journal, if
// there is one. The write has already been charged.
func (w *Writer) journal(c *catalog.Collection, seq entity.Seq, former *entity.Entity) {
	if !c.Journaled {
		return
	}
	tx := w.tx
	entry := entity.JournalEntry{Time: tx.Time, Seq: seq}
	if former != nil {
		w.former = entity.AppendRecord(w.former[:0], former)
		entry.Former = w.former
	}
	tx.Key = keys.AppendChange(tx.Key[:0], c.Partition, c.App, c.ID, tx.NextChange())
	tx.Value = record.Append(tx.Value[:0], &entry)
	tx.Unmetered.Set(tx.Key, tx.Value)
	tx.Ledger.ChargeJournal(c.App, c.ID, len(tx.Key)+len(tx.Value))
	tx.Notify(c.ID)
	if cap(tx.Value) > txn.MaxBuffer {
		tx.Value = nil
		w.former = nil
	}
}

// fixCollectionID rebuilds the entries of a new entity if they have a provisional collection ID
// that another collection has taken in the meantime.
func fixCollectionID(d *Draft) error {
	c := d.collection
	if d.indexing.collection == c.ID {
		return nil
	}
	unmetered := c.Collection
	unmetered.Meter = nil
	return d.after.Build(&unmetered, &c.Settings.Plan, &d.next)
}

// putRecord writes an entity's record, whose [recordCost] has already been charged.
func (w *Writer) putRecord(c *catalog.Collection, e *entity.Entity) {
	tx := w.tx
	tx.Key = keys.AppendEntity(tx.Key[:0], c.Partition, c.App, c.Storage, e.Seq)
	tx.Value = entity.AppendRecord(tx.Value[:0], e)
	tx.Unmetered.Set(tx.Key, tx.Value)
	tx.Volume.Written += len(tx.Value)
	tx.ReleaseLargeValue()
}

// noEntries is the empty set of index entries. It must not be modified.
var noEntries index.Set

// replaceEntries replaces the index entries of an entity, and updates the statistics of its
// collection. The writes have already been charged.
func (w *Writer) replaceEntries(c *catalog.Collection, seq entity.Seq, before, after *index.Set) {
	tx := w.tx
	switch {
	case before == &noEntries:
		for _, entry := range after.Entries() {
			tx.Unmetered.Set(entry.Key, entry.Value)
		}
	case after == &noEntries:
		for _, entry := range before.Entries() {
			tx.Unmetered.Delete(entry.Key)
		}
	default:
		index.Difference(before, after, tx.Unmetered.Delete, tx.Unmetered.Set)
	}
	tx.Volume.Entries += len(before.Entries()) + len(after.Entries())
	tx.Ledger.ChargeComposites(c.App, before.CompositeBytes(), after.CompositeBytes())
	c.UpdateUses(seq, before.Uses(), after.Uses())
	c.UpdatePartiallyIndexed(before.HasOmissions(), after.HasOmissions())
}

// applyPlan stores the sequence counters and the duplicate markers of a write.
func (w *Writer) applyPlan(plan *constraints.Plan) {
	for _, write := range plan.Writes {
		w.tx.Ledger.ChangeKey(write.Key, write.Value, write.Remove)
		if write.Remove {
			w.tx.Unmetered.Delete(write.Key)
		} else {
			w.tx.Unmetered.Set(write.Key, write.Value)
		}
	}
}

// countUsage reports a change of an entity to the usage counters. old is nil for a creation, and
// next is nil for a deletion.
func (w *Writer) countUsage(c *catalog.Collection, old, next *entity.Entity) {
	tx := w.tx
	change := usage.EntityChange{
		App:     c.App,
		BuiltIn: c.Settings.Model.BuiltInName(c.Name),
		Storage: c.Storage,
		Seq:     cmp.Or(old, next).Seq,
		Old:     old,
		New:     next,
		Writer:  tx.Writer(),

		ChargesAccounts: tx.Has(protocol.UserUsage),
	}
	tx.Ledger.ChangeEntity(&change)
}

// removeBlob removes the file of an entity, if it has one.
func (w *Writer) removeBlob(e *entity.Entity) error {
	if e.Blob.IsZero() {
		return nil
	}
	return blobs.Remove(w.tx, e.Blob)
}

// SetBlob replaces the file of an entity that the current operation has just committed, and updates
// e. A zero blob leaves the entity without a file.
func (w *Writer) SetBlob(collection entity.CollectionID, e *entity.Entity, blob entity.ID) error {
	if err := w.removeBlob(e); err != nil {
		return err
	}
	e.Blob = blob
	key, err := w.keyForRewrite(entity.End{Collection: collection, Seq: e.Seq})
	if err != nil {
		return err
	}
	tx := w.tx
	tx.Value = entity.AppendRecord(tx.Value[:0], e)
	tx.Batch.Set(key, tx.Value)
	tx.ReleaseLargeValue()
	return nil
}

// SetEdgeFlag implements [edges.Records]. The entity keeps its revision.
func (w *Writer) SetEdgeFlag(end entity.End, direction byte, has bool) (written int, err error) {
	key, err := w.keyForRewrite(end)
	if err != nil {
		return 0, err
	}
	raw, found, err := w.tx.Get(key)
	if err != nil || !found {
		return 0, err
	}
	if !entity.SetEdgeFlag(raw, direction == keys.Outbound, has) {
		return 0, nil
	}
	w.tx.Batch.Set(key, raw)
	w.tx.ReleaseLargeValue()
	return len(raw), nil
}

// keyForRewrite returns the key of a record that is about to change without a new revision.
func (w *Writer) keyForRewrite(end entity.End) ([]byte, error) {
	if err := w.trackWrite(end); err != nil {
		return nil, err
	}
	return w.finder.RecordKey(end)
}
