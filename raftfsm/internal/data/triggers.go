package data

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// skipsTriggers reports whether op imports, migrates, reindexes or clears a collection.
func skipsTriggers(op command.Op) bool {
	switch op := command.Main(op).(type) {
	case command.Commit:
		return op.Progress != nil
	case command.ImportEntities, command.ImportEdges, command.ImportData, command.ImportModel, command.ClearStep, command.ReindexStep:
		return true
	}
	return false
}

// triggerOf returns the trigger that the current command queues for a change to a collection, or ""
// if there is none.
func triggerOf(tx *Tx, c *catalog.Collection) (string, error) {
	if tx.noTriggers || c.Settings.Dropping {
		return "", nil
	}
	d, err := tx.Bundle(c.App)
	if err != nil {
		return "", err
	}
	return d.Bound(c.Name, entity.FunctionAfter), nil
}

// ignoresFullQueue reports whether the current write must not fail because other callers have
// filled the queue; see [queueTrigger]. That is true for cascades and for changes of an account's
// state.
func ignoresFullQueue(tx *Tx) bool { return tx.cascading || tx.accounts.patching }

// chargeTrigger charges for the trigger of a change and checks that the queue accepts it. It must
// be called before the change's first write. Either version may be nil.
func chargeTrigger(tx *Tx, c *catalog.Collection, former, next *entity.Entity) error {
	if function, err := triggerOf(tx, c); err != nil || function == "" {
		return err
	}
	if !ignoresFullQueue(tx) {
		if err := functions.AdmitCalls(tx.Tx); err != nil {
			return err
		}
	}
	size := 0
	for _, e := range []*entity.Entity{former, next} {
		if e != nil && len(e.JSON) <= entity.MaxTriggerVersion {
			size += len(e.JSON)
		}
	}
	return tx.Charge(functions.PriceCall + work.Of(size, 2*txn.PriceWriteByte))
}

// queueTrigger queues the trigger of a change that [chargeTrigger] has accepted. It never
// rejects the command. A call that is too deep or does not fit in the queue is stored as failed.
func queueTrigger(tx *Tx, c *catalog.Collection, former, next *entity.Entity) error {
	function, err := triggerOf(tx, c)
	if err != nil || function == "" {
		return err
	}
	call := entity.Call{
		ID: entity.TriggerCallID(c.App, c.ID, cmp.Or(next, former).Rev, next == nil), Kind: entity.CallTrigger, State: entity.CallWaiting,
		Function: function, Former: triggerVersion(former), Entity: triggerVersion(next), Cause: tx.Calls.Cause, Created: tx.Time, Due: max(tx.Time, 0),
	}
	if call.Cause.Depth++; call.Cause.Depth > entity.MaxTriggerDepth {
		call.State, call.LastError = entity.CallFailed, "triggers exceed the maximum depth of 8"
	} else if ignoresFullQueue(tx) {
		q, _, err := tables.CallQueue.In(c.App).Get(tx.Unmetered)
		if err != nil {
			return err
		}
		if functions.IsQueueFull(tx.Tx, &q) {
			call.State, call.LastError = entity.CallFailed, "the queue of function calls was full"
		}
	}
	return functions.PutCall(tx.Tx, &call)
}

// triggerVersion returns the record of an entity version for a trigger, or nil if e is nil.
func triggerVersion(e *entity.Entity) []byte {
	if e == nil {
		return nil
	}
	version := *e
	if len(version.JSON) > entity.MaxTriggerVersion {
		version.JSON = nil
	}
	return entity.AppendRecord(nil, &version)
}
