package data

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// KeepChanges applies a [command.KeepChanges].
func KeepChanges(tx *Tx, op *command.KeepChanges) (txn.Result, error) {
	c, err := tx.Finder.Open(op.Collection, nil)
	if err != nil {
		return txn.Result{}, err
	}
	if !c.Exists {
		return txn.Result{}, nil
	}
	head, known, err := tables.Journals.Of(c.App).Get(tx.Batch, c.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if !known {
		head.Floor = tx.AppIndex()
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
	c, err := tx.Finder.Open(op.Collection, nil)
	if err != nil {
		return txn.Result{}, err
	}
	if !c.Exists {
		return txn.Result{}, nil
	}
	head, known, err := tables.Journals.Of(c.App).Get(tx.Batch, c.ID)
	if err != nil || !known {
		return txn.Result{}, err
	}
	// The read bypasses the meter, because released protocols fix the price of this command.
	size, measured, err := tables.JournalSizes.In(c.App).Get(tx.Unmetered, c.ID)
	if err != nil {
		return txn.Result{}, err
	}
	lower, upper := keys.ChangeRange(c.Partition, c.App, c.ID)
	switch {
	case op.Until != 0 && op.Until == head.Until:
		tx.Batch.DeleteRange(lower, upper)
		tables.Journals.Of(c.App).Delete(tx.Batch, c.ID)
		c.SetJournaled(false)
		if measured {
			tables.JournalSizes.In(c.App).Delete(tx.Batch, c.ID)
		}
	case op.Until == 0 && op.Before > head.Floor+1:
		// Never delete the journal records that the current log entry has written.
		cutJournal(tx, c.ID, head, min(op.Before, tx.AppIndex()))
		if measured && min(op.Before, tx.AppIndex()) >= size.Start {
			startGeneration(tx, c.ID, size)
		}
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

// startGeneration records that the older generation of a journal has been deleted.
func startGeneration(tx *Tx, c entity.CollectionID, size tables.JournalSize) {
	tables.JournalSizes.In(tx.App).Put(tx.Batch, c, tables.JournalSize{Start: tx.AppIndex() + 1, Older: size.Newer})
}

// LimitJournals keeps the journals of an application with a quota near their allowance. It must
// be called after each successful command, and never rejects it.
//
// It acts whenever half of the allowance has been written. The smallest journals that together fit
// into the other half are unchanged, and the others lose their older generation.
func LimitJournals(tx *Tx) error {
	const a = tables.JournalBytes
	if !tx.Ledger.HasGrown(a) {
		return nil
	}
	half := a.Limit(tx.Ledger.Quota(tx.App)) / 2
	if tx.Ledger.Used(tx.App, a) <= half {
		return nil
	}
	type sized struct {
		tables.JournalSize
		collection entity.CollectionID
	}
	var journals []sized
	err := tables.Each(tx.Batch, tables.JournalSizes.In(tx.App), func(c entity.CollectionID, size tables.JournalSize) {
		journals = append(journals, sized{size, c})
	})
	if err != nil {
		return err
	}
	// Never delete the journal records that the current log entry has written.
	if slices.ContainsFunc(journals, func(j sized) bool { return j.Start > tx.AppIndex() }) {
		return nil
	}
	slices.SortStableFunc(journals, func(x, y sized) int { return cmp.Compare(x.Older+x.Newer, y.Older+y.Newer) })
	var total uint64
	for _, j := range journals {
		total += j.Older + j.Newer
		if total <= half {
			continue
		}
		head, known, err := tables.Journals.Of(tx.App).Get(tx.Batch, j.collection)
		if err != nil {
			return err
		}
		if known && j.Start > head.Floor+1 {
			cutJournal(tx, j.collection, head, j.Start)
		}
		startGeneration(tx, j.collection, j.JournalSize)
	}
	tx.Ledger.ResetAllowance(tx.App, a)
	return nil
}
