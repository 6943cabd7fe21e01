package txn

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// savepoint records the cached state that a rollback must restore.
type savepoint struct {
	open      bool
	tasks     []taskChange // task count changes since the savepoint
	journaled uint32
	changed   Changes
	// changedDeployed reports whether [Tx.ForgetDeployed] has been called since the savepoint.
	changedDeployed bool
}

type taskChange struct {
	app   entity.AppID
	kind  string
	delta int
}

// Atomically runs an operation that may fail after it has started writing. On failure, it reverts
// the operation's writes, cache updates and notifications. Only the outermost call opens a
// savepoint, so it must return the error of a nested call. [IsIrreversible] must be false for the
// operation.
func (tx *Tx) Atomically(run func() (Result, error)) (Result, error) {
	if tx.savepoint.open {
		return run()
	}
	tx.save()
	res, err := run()
	if err != nil {
		tx.rollback()
		return Result{}, err
	}
	tx.savepoint.open = false
	tx.Counters.Keep()
	tx.Catalog.Keep()
	tx.Batch.Keep()
	return res, nil
}

// Revert reverts everything that the command has done so far, and lets it continue. The work stays
// charged. Only the command's top-level operation may call it.
func (tx *Tx) Revert() {
	tx.rollback()
	tx.Ledger.StartCommand(tx.App)
	tx.save()
}

func (tx *Tx) save() {
	tx.savepoint = savepoint{open: true, tasks: tx.savepoint.tasks[:0], journaled: tx.journaled, changed: tx.Changed}
	tx.Batch.Save()
	tx.Catalog.Save()
	tx.Counters.Save()
}

func (tx *Tx) rollback() {
	tx.savepoint.open = false
	tx.Counters.Rollback()
	tx.Catalog.Rollback()
	tx.Batch.Rollback()
	tx.Ledger.Forget(tx.App)
	if tx.savepoint.changedDeployed { // Loading the records again is not metered.
		tx.ForgetDeployed()
	}
	for _, t := range tx.savepoint.tasks {
		t.delta = -t.delta
		tx.adjustTaskCount(t)
	}
	tx.journaled = tx.savepoint.journaled
	tx.Changed = tx.savepoint.changed
}

// IsIrreversible reports whether op purges or moves an application or removes idempotency records,
// which a savepoint cannot revert. These operations are never rejected after their first write, so
// their size bounds their work instead of the meter.
func IsIrreversible(op command.Op) bool {
	switch command.Main(op).(type) {
	case command.PurgeApplication, command.ForgetAnswers, command.SetResidence, command.LoadKeys:
		return true
	}
	return false
}
