package data

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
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
	tx.Ledger.Charge(c.App, tables.JournalBytes, int64(len(tx.Key)+len(tx.Value)))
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
		// Never delete the journal records that the current log entry has written.
		cutJournal(tx, c.ID, head, min(op.Before, tx.Index))
	}
	return txn.Result{}, nil
}

func putJournal(tx *Tx, c *catalog.Collection, head *entity.Journal) {
	tables.Journals.Of(c.App).Put(tx.Batch, c.ID, *head)
}

// cutJournal deletes the entries of a collection's journal that precede a log index.
func cutJournal(tx *Tx, c entity.CollectionID, head entity.Journal, before uint64) {
	lower, _ := keys.ChangeRange(tx.Partition, tx.App, c)
	tx.Batch.DeleteRange(lower, keys.AppendChange(nil, tx.Partition, tx.App, c, keys.Change{Index: before}))
	head.Floor = max(head.Floor, before-1)
	tables.Journals.Of(tx.App).Put(tx.Batch, c, head)
}

// LimitJournals keeps the journals of an application with a quota within their allowance. It must
// be called after each successful command, and never rejects it.
//
// The entries form two generations. When the newer one reaches half of the allowance, the older one
// is deleted. A journal without older entries is unchanged, so that its subscribers can resume.
func LimitJournals(tx *Tx) error {
	const a = tables.JournalBytes
	if !tx.Ledger.HasGrown(a) || tx.Ledger.Used(tx.App, a) <= a.Limit(tx.Ledger.Quota(tx.App))/2 {
		return nil
	}
	start, _, err := tables.JournalStart.In(tx.App).Get(tx.Batch)
	if err != nil || start > tx.Index {
		return err
	}
	var journals []storage.CollectionJournal
	err = tables.Each(tx.Batch, tables.Journals.Of(tx.App), func(c entity.CollectionID, head entity.Journal) {
		journals = append(journals, storage.CollectionJournal{Collection: c, Journal: head})
	})
	if err != nil {
		return err
	}
	for _, j := range journals {
		lower, _ := keys.ChangeRange(tx.Partition, tx.App, j.Collection)
		upper, hasOlder := keys.AppendChange(nil, tx.Partition, tx.App, j.Collection, keys.Change{Index: start}), false
		if err := tx.Batch.Scan(lower, upper, func(_, _ []byte) bool { hasOlder = true; return false }); err != nil {
			return err
		}
		if hasOlder {
			cutJournal(tx, j.Collection, j.Journal, start)
		}
	}
	tables.JournalStart.In(tx.App).Put(tx.Batch, tx.Index+1)
	tx.Ledger.ResetAllowance(tx.App, a)
	return nil
}
