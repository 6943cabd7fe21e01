package data

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/tables"
)

// journal appends the previous version of an entity to the collection's change journal, if the
// collection has one. For a new entity, the previous version is nil. This method must be called for
// every deletion and for every change that increments the entity's revision.
func journal(tx *Tx, c *catalog.Collection, seq entity.Seq, former *entity.Entity) {
	if !c.Journaled {
		return
	}
	r := entity.JournalEntry{Time: tx.Time, Seq: seq}
	if former != nil {
		tx.former = entity.AppendRecord(tx.former[:0], former)
		r.Former = tx.former
	}
	tx.Key = keys.AppendChange(tx.Key[:0], c.Partition, c.App, c.ID, tx.NextChange())
	tx.Value = record.Append(tx.Value[:0], &r)
	// Bypass the work meter, because the caller has already charged the budget for this write.
	tx.Unmetered.Set(tx.Key, tx.Value)
	if cap(tx.Value) > txn.MaxBuffer {
		tx.Value, tx.former = nil, nil
	}
	tx.Notify(c.ID)
}

// KeepChanges applies a [command.KeepChanges].
func KeepChanges(tx *Tx, op *command.KeepChanges) (txn.Result, error) {
	c, err := Open(tx, op.Collection, nil)
	if err != nil || !c.Exists {
		return txn.Result{}, err
	}
	head, known, err := tables.Journals.Of(c.App).Get(tx.Batch, c.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if !known {
		head.Floor = tx.Index
		c.SetJournaled(true)
	}
	if !known || op.Until > head.Until {
		head.Until = op.Until
		putJournal(tx, c, &head)
	}
	return txn.Result{}, nil
}

// CutChanges applies a [command.CutChanges].
func CutChanges(tx *Tx, op *command.CutChanges) (txn.Result, error) {
	c, err := Open(tx, op.Collection, nil)
	if err != nil || !c.Exists {
		return txn.Result{}, err
	}
	head, known, err := tables.Journals.Of(c.App).Get(tx.Batch, c.ID)
	if err != nil || !known {
		return txn.Result{}, err
	}
	lower, upper := keys.ChangeRange(c.Partition, c.App, c.ID)
	switch {
	case op.Until != 0 && op.Until == head.Until:
		tx.Batch.DeleteRange(lower, upper)
		tables.Journals.Of(c.App).Delete(tx.Batch, c.ID)
		c.SetJournaled(false)
	case op.Until == 0 && op.Before > head.Floor+1:
		before := min(op.Before, tx.Index) // Never delete the journal records that the current log entry has written.
		tx.Batch.DeleteRange(lower, keys.AppendChange(nil, c.Partition, c.App, c.ID, keys.Change{Index: before}))
		head.Floor = max(head.Floor, before-1)
		putJournal(tx, c, &head)
	}
	return txn.Result{}, nil
}

func putJournal(tx *Tx, c *catalog.Collection, head *entity.Journal) {
	tables.Journals.Of(c.App).Put(tx.Batch, c.ID, *head)
}
