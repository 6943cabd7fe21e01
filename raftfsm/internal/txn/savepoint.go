package txn

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// savepoint records the changes to the cached task counts that a rollback must revert.
type savepoint struct {
	open  bool
	tasks []taskChange // task count changes since the savepoint
}

type taskChange struct {
	app     entity.AppID
	isEmail bool
	delta   int
}

// Atomically runs an operation that may fail after it has started writing. On failure, it reverts
// the operation's writes, cache updates and notifications. Only the outermost call opens a
// savepoint, so it must return the error of a nested call. [IsIrreversible] must be false for the
// operation.
func (tx *Tx) Atomically(run func() (Result, error)) (Result, error) {
	if tx.savepoint.open {
		return run()
	}
	journaled, changed := tx.journaled, tx.Changed
	tx.savepoint = savepoint{open: true, tasks: tx.savepoint.tasks[:0]}
	tx.Batch.Save()
	tx.Catalog.Save()
	tx.Counters.Save()
	res, err := run()
	tx.savepoint.open = false
	if err == nil {
		tx.Counters.Keep()
		tx.Catalog.Keep()
		tx.Batch.Keep()
		return res, nil
	}
	tx.Counters.Rollback()
	tx.Catalog.Rollback()
	tx.Batch.Rollback()
	tx.Ledger.Forget(tx.App)
	tx.ForgetDeployment()
	for _, t := range tx.savepoint.tasks {
		t.delta = -t.delta
		tx.adjustTaskCount(t)
	}
	tx.journaled, tx.Changed = journaled, changed
	return Result{}, err
}

// IsIrreversible reports whether op purges or moves an application or removes idempotency records,
// which a savepoint cannot revert. These operations are never rejected after their first write.
func IsIrreversible(op command.Op) bool {
	switch command.Main(op).(type) {
	case command.PurgeApplication, command.ForgetAnswers, command.SetResidence, command.LoadKeys:
		return true
	}
	return false
}
