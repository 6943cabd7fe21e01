package write

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// triggerOf returns the trigger that a write queues, or "" if there is none.
func (w *Writer) triggerOf(p Policy, c *catalog.Collection) (string, error) {
	if p.Trigger == TriggerSkipped || c.Settings.Dropping {
		return "", nil
	}
	bundle, err := w.tx.Bundle(c.App)
	if err != nil {
		return "", err
	}
	return bundle.Bound(c.Name, entity.FunctionAfter), nil
}

// admitTrigger checks that the queue accepts the trigger of a change, and charges for it. Either
// version may be nil.
func (w *Writer) admitTrigger(p Policy, c *catalog.Collection, former, next *entity.Entity) error {
	function, err := w.triggerOf(p, c)
	if err != nil {
		return err
	}
	if function == "" {
		return nil
	}
	if p.Trigger == TriggerQueued {
		if err := functions.AdmitCalls(w.tx); err != nil {
			return err
		}
	}
	size := triggerSize(former) + triggerSize(next)
	return w.tx.Charge(functions.PriceCall + work.Of(size, 2*txn.PriceWriteByte))
}

// queueTrigger queues the trigger that [Writer.admitTrigger] has accepted. It never rejects the
// command. A call that is too deep or does not fit in the queue is stored as failed.
func (w *Writer) queueTrigger(p Policy, c *catalog.Collection, former, next *entity.Entity) error {
	tx := w.tx
	function, err := w.triggerOf(p, c)
	if err != nil {
		return err
	}
	if function == "" {
		return nil
	}
	call := entity.Call{
		ID:       entity.TriggerCallID(c.App, c.ID, cmp.Or(next, former).Rev, next == nil),
		Kind:     entity.CallTrigger,
		State:    entity.CallWaiting,
		Function: function,
		Former:   triggerVersion(former),
		Entity:   triggerVersion(next),
		Cause:    tx.Calls.Cause,
		Created:  tx.Time,
		Due:      max(tx.Time, 0),
	}
	call.Cause.Depth++
	call.LastError, err = w.triggerFailure(p, &call)
	if err != nil {
		return err
	}
	if call.LastError != "" {
		call.State = entity.CallFailed
	}
	return functions.PutCall(tx, &call)
}

// triggerFailure returns the reason why a call cannot run, or "".
func (w *Writer) triggerFailure(p Policy, call *entity.Call) (string, error) {
	if call.Cause.Depth > entity.MaxTriggerDepth {
		return "triggers exceed the maximum depth of 8", nil
	}
	if p.Trigger != TriggerForced {
		return "", nil
	}
	queue, _, err := tables.CallQueue.In(w.tx.App).Get(w.tx.Unmetered)
	if err != nil {
		return "", err
	}
	if functions.IsQueueFull(w.tx, &queue) {
		return "the queue of function calls was full", nil
	}
	return "", nil
}

// triggerSize returns the size of the properties that a trigger gets for a version, which may be
// nil.
func triggerSize(e *entity.Entity) int {
	if e == nil || len(e.JSON) > entity.MaxTriggerVersion {
		return 0
	}
	return len(e.JSON)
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
