package raftfsm

import "github.com/trellisdb/trellis/storage/entity"

// undo records the changes to the machine's in-memory state that a rollback must revert.
type undo struct {
	open  bool
	tasks []taskCount // task count changes since the savepoint
}

type taskCount struct {
	app    entity.AppID
	change int
}

// atomically runs an operation that may fail after it has started writing. On failure, it reverts
// the operation's writes and cache updates. Calls may be nested if the outer call returns the error
// of the inner call. The operation must not purge an application or remove idempotency records,
// because those changes cannot be reverted.
func (m *Machine) atomically(run func() (result, error)) (result, error) {
	if m.undo.open {
		return run()
	}
	changes := m.changes
	m.undo = undo{open: true, tasks: m.undo.tasks[:0]}
	m.batch.Save()
	m.catalog.Save()
	m.counters.Save()
	res, err := run()
	m.undo.open = false
	if err == nil {
		m.counters.Keep()
		m.catalog.Keep()
		m.batch.Keep()
		return res, nil
	}
	m.counters.Rollback()
	m.catalog.Rollback()
	m.batch.Rollback()
	m.ledger.Forget(m.caller.app)
	m.changes = changes
	for _, t := range m.undo.tasks {
		m.adjustTaskCount(t.app, -t.change)
	}
	return result{}, err
}
