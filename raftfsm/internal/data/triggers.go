package raftfsm

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/work"
)

// callContextOf returns the call context in which a command starts.
func callContextOf(cmd *command.Command) callContext {
	cause := entity.Cause{User: cmd.By.User, Admin: !cmd.By.SubjectToRules && cmd.Kind() != command.KindStepTask}
	return callContext{cause: cause, noTriggers: skipsTriggers(cmd.Op)}
}

func skipsTriggers(op command.Op) bool {
	switch op := op.(type) {
	case command.StepTask:
		return skipsTriggers(op.Effect)
	case command.Validated:
		return skipsTriggers(op.Op)
	case command.Together:
		return skipsTriggers(op.First)
	case command.ImportEntities, command.ImportEdges, command.ImportData, command.ImportModel, command.ClearStep, command.ReindexStep:
		return true
	}
	return false
}

// triggerOf returns the trigger that the current command queues for a change to a collection, or ""
// if there is none.
func (m *Machine) triggerOf(c *catalog.Collection) (string, error) {
	if m.calls.noTriggers || c.Settings.Dropping {
		return "", nil
	}
	d, err := m.deployment(c.App)
	if err != nil {
		return "", err
	}
	return d.Bound(c.Name, entity.FunctionAfter), nil
}

// chargeTrigger charges for the trigger of a change and checks that the queue accepts it. It must
// be called before the change's first write. Either version may be nil.
func (m *Machine) chargeTrigger(c *catalog.Collection, former, next *entity.Entity) error {
	if function, err := m.triggerOf(c); err != nil || function == "" {
		return err
	}
	if !m.cascading { // A cascade must not fail; see queueTrigger.
		if err := m.admitCalls(c.App); err != nil {
			return err
		}
	}
	size := 0
	for _, e := range []*entity.Entity{former, next} {
		if e != nil && len(e.JSON) <= entity.MaxTriggerVersion {
			size += len(e.JSON)
		}
	}
	return m.charge(priceCall + work.Of(size, 2*priceWriteByte))
}

// queueTrigger queues the trigger of a change that [Machine.chargeTrigger] has accepted. It never
// rejects the command. A call that is too deep or does not fit in the queue is stored as failed.
func (m *Machine) queueTrigger(c *catalog.Collection, former, next *entity.Entity) error {
	function, err := m.triggerOf(c)
	if err != nil || function == "" {
		return err
	}
	// A revision is created once and deleted at most once, so it identifies the change.
	label, changed := "trigger-write", next
	if next == nil {
		label, changed = "trigger-delete", former
	}
	unique := binary.BigEndian.AppendUint64(nil, uint64(c.App)<<32|uint64(c.ID))
	call := entity.Call{
		ID: entity.HashID([]byte(label), binary.BigEndian.AppendUint64(unique, uint64(changed.Rev))), Kind: entity.CallTrigger, State: entity.CallWaiting,
		Function: function, Former: triggerVersion(former), Entity: triggerVersion(next), Cause: m.calls.cause, Created: m.time, Due: max(m.time, 0),
	}
	if call.Cause.Depth++; call.Cause.Depth > entity.MaxTriggerDepth {
		call.State, call.LastError = entity.CallFailed, "triggers exceed the maximum depth of 8"
	} else if m.cascading {
		q, err := storage.ReadCallQueue(m.batch.Batch, c.App)
		if err != nil {
			return err
		}
		if isFull(&q) {
			call.State, call.LastError = entity.CallFailed, "the queue of function calls was full"
		}
	}
	return m.putCall(c.App, &call)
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
