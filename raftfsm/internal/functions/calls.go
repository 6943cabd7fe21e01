package raftfsm

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

// priceCall is the cost of queuing a call, excluding its bytes. It covers updating the totals,
// checking the task and evicting a failed call.
const priceCall = 30 * work.Microsecond

var errQueueFull = command.Rejection{Fault: fault.Replicated(fault.TooManyRequests, "the application's queue of function calls is full; retry later")}

// callContext holds the state of the current command that affects the calls that it queues.
type callContext struct {
	cause      entity.Cause
	background bool // whether the command belongs to a queued call, and may use the whole queue
	noTriggers bool // whether the command is an import or clears a collection
	admitted   bool // whether the command has passed [Machine.admitCalls]
}

// admitCalls rejects a command that would add calls to a full queue. It decides once per command,
// so that a bulk command is never rejected after its first write. The work budget bounds the amount
// by which an admitted command can exceed the limit.
func (m *Machine) admitCalls(app entity.AppID) error {
	if m.calls.admitted {
		return nil
	}
	q, err := storage.ReadCallQueue(m.batch, app)
	if err != nil {
		return err
	}
	if isFull(&q) || !m.calls.background && (q.Calls >= entity.MaxCalls/2 || q.Bytes >= entity.MaxCallBytes/2) {
		return errQueueFull
	}
	m.calls.admitted = true
	return nil
}

func isFull(q *entity.CallQueue) bool {
	return q.Calls >= entity.MaxCalls || q.Bytes >= entity.MaxCallBytes
}

// queueCalls must run inside [Machine.atomically].
func (m *Machine) queueCalls(app entity.AppID, calls []command.NewCall) error {
	if len(calls) > command.MaxBatch {
		return command.Reject(fault.IllegalArgument, "too many calls: %d (maximum %d)", len(calls), command.MaxBatch)
	}
	for i := range calls {
		c := &calls[i]
		if c.ID.IsZero() || len(c.Function) > entity.MaxFunctionName || len(c.Args) > entity.MaxCallArgs {
			return command.Reject(fault.IllegalArgument, "call must have an ID, a valid function name and at most %d bytes of arguments", entity.MaxCallArgs)
		}
		if err := m.admitCalls(app); err != nil {
			return err
		}
		if _, exists, err := storage.ReadCall(m.batch, app, c.ID); err != nil {
			return err
		} else if exists {
			return command.Reject(fault.Conflict, "call %s already exists", c.ID)
		}
		call := entity.Call{
			ID: c.ID, Kind: entity.CallFunction, State: entity.CallWaiting, Function: c.Function, Args: c.Args,
			Cause: m.calls.cause, Created: m.time, Due: max(c.Due, m.time, 0),
		}
		if c.Function == "" {
			call.Kind = entity.CallEmail
		}
		if err := m.addCall(app, &call); err != nil {
			return err
		}
	}
	return nil
}

// addCall charges for a call and stores it.
func (m *Machine) addCall(app entity.AppID, call *entity.Call) error {
	if err := m.charge(priceCall + work.Of(int(call.Size()), priceWriteByte)); err != nil {
		return err
	}
	return m.putCall(app, call)
}

// putCall stores a call that is not in the queue. The caller must already have charged for it. It
// never rejects the command.
func (m *Machine) putCall(app entity.AppID, call *entity.Call) error {
	defer func(charged work.Meter) { m.meter = charged }(m.meter)
	q, err := storage.ReadCallQueue(m.batch, app)
	if err != nil {
		return err
	}
	if call.State == entity.CallFailed {
		q.LastFailure++
		q.Failed++
		call.Failure = q.LastFailure
		err = m.evictFailed(app, &q)
	} else {
		q.Calls++
		q.Bytes += call.Size()
		err = m.wakeCalls(app)
	}
	m.putModel(m.functionKey(app, keys.FunctionCall, call.ID[:]...), call)
	m.batch.Set(keys.CallOrder(m.cfg.Partition, app, call.State, call.Position()), nil)
	m.putModel(m.functionKey(app, keys.FunctionQueue), &q)
	return err
}

// evictFailed removes the oldest failed call if there are too many.
func (m *Machine) evictFailed(app entity.AppID, q *entity.CallQueue) error {
	if q.Failed <= entity.MaxFailedCalls {
		return nil
	}
	var oldest entity.CallPosition
	_, upper := keys.CallOrderRange(m.cfg.Partition, app, entity.CallFailed)
	// Start after the last eviction, so that the scan does not visit its tombstones.
	err := m.batch.Scan(keys.CallOrder(m.cfg.Partition, app, entity.CallFailed, entity.CallPosition{Order: q.Evicted + 1}), upper, func(key, _ []byte) bool {
		_, oldest, _ = keys.DecodeCallOrder(key)
		return false
	})
	m.batch.Delete(keys.CallOrder(m.cfg.Partition, app, entity.CallFailed, oldest))
	m.batch.Delete(m.functionKey(app, keys.FunctionCall, oldest.ID[:]...))
	q.Failed, q.Evicted = q.Failed-1, oldest.Order
	return err
}

// wakeCalls makes sure that the application has a task that runs its calls, and notifies the node.
func (m *Machine) wakeCalls(app entity.AppID) error {
	m.noteChange(app, entity.CallsChanged)
	t := entity.Task{ID: entity.CallsTask(app), Kind: entity.TaskCalls, App: app, Priority: entity.Urgent}
	stored, known, err := storage.ReadTask(m.batch, t.ID)
	if err != nil || known && stored.State == entity.TaskReady {
		return err
	}
	return m.restartTask(&t)
}

// checkCallsDone rejects the removal of the task that runs an application's calls if the task is
// still needed.
func (m *Machine) checkCallsDone(app entity.AppID) error {
	d, err := m.deployment(app)
	if err != nil {
		return err
	}
	q, err := storage.ReadCallQueue(m.batch, app)
	if err == nil && (d.Live || q.Calls > 0) {
		err = command.Reject(fault.Conflict, "application still has a deployment or queued calls")
	}
	return err
}

// call reads a call. It rejects the command if the call does not exist.
func (m *Machine) call(app entity.AppID, id entity.ID) (entity.Call, error) {
	call, found, err := storage.ReadCall(m.batch, app, id)
	if err == nil && !found {
		err = command.Reject(fault.EntityNotFound, "call %s not found", id)
	}
	return call, err
}

func (m *Machine) removeCall(app entity.AppID, call *entity.Call) error {
	q, err := storage.ReadCallQueue(m.batch, app)
	if call.State == entity.CallFailed {
		q.Failed--
	} else {
		q.Calls--
		q.Bytes -= call.Size()
	}
	m.batch.Delete(m.functionKey(app, keys.FunctionCall, call.ID[:]...))
	m.batch.Delete(keys.CallOrder(m.cfg.Partition, app, call.State, call.Position()))
	m.putModel(m.functionKey(app, keys.FunctionQueue), &q)
	return err
}

// endCall removes a call. If it is the queued call of a schedule, endCall queues the next one.
func (m *Machine) endCall(app entity.AppID, call *entity.Call, nextCron int64) error {
	if err := m.removeCall(app, call); err != nil || call.Cron == "" || call.State == entity.CallFailed {
		return err
	}
	s, _, err := storage.ReadSchedule(m.batch, app, call.Function)
	if err != nil {
		return err
	}
	return m.queueCron(app, call.Function, call.Cron, s.Time, nextCron)
}

// queueCron queues the call of a schedule. It ignores the queue's limits, because a schedule must
// never stop and has only one call.
func (m *Machine) queueCron(app entity.AppID, function, cron string, previous, due int64) error {
	if due <= previous {
		return command.Reject(fault.Conflict, "next cron time of function %s must be later than %d (got %d)", function, previous, due)
	}
	// The log index distinguishes the call from earlier calls of a schedule that was removed and
	// added again.
	unique := binary.BigEndian.AppendUint32(nil, uint32(app))
	unique = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(unique, m.last), uint64(due))
	call := entity.Call{
		ID: entity.HashID([]byte("cron"), unique, []byte(function)), Kind: entity.CallFunction, State: entity.CallWaiting,
		Function: function, Cron: cron, Created: m.time, Due: due,
	}
	if _, exists, err := storage.ReadCall(m.batch, app, call.ID); err != nil {
		return err
	} else if exists {
		return command.Reject(fault.Conflict, "call %s already exists", call.ID)
	}
	m.putModel(m.functionKey(app, keys.FunctionSchedule, []byte(function)...), &entity.Schedule{Call: call.ID, Time: due, Previous: previous})
	return m.addCall(app, &call)
}

// changeCall must run inside [Machine.atomically].
func (m *Machine) changeCall(app entity.AppID, op *command.ChangeCall) error {
	call, err := m.call(app, op.Call.ID)
	if err != nil {
		return err
	}
	failed := call.State == entity.CallFailed
	switch {
	case call.Revision != op.Call.Revision, failed && op.Change != command.RetryCall && op.Change != command.DeleteCall:
		return command.Reject(fault.Conflict, "call %s was modified concurrently", call.ID)
	case op.Change == command.RetryCall && call.State == entity.CallWaiting:
		return command.Reject(fault.Conflict, "cannot retry call %s because it has not failed", call.ID)
	}
	next := call
	next.Revision++
	switch op.Change {
	case command.FinishCall, command.DeleteCall:
		return m.endCall(app, &call, op.Call.NextCron)
	case command.FailCall:
		next.State, next.Attempts, next.LastError = entity.CallFailed, call.Attempts+1, fault.Truncate(op.Error, entity.MaxCallError)
		if err := m.endCall(app, &call, op.Call.NextCron); err != nil {
			return err
		}
		return m.addCall(app, &next)
	case command.BackOffCall:
		next.State, next.Attempts, next.LastError = entity.CallRetrying, call.Attempts+1, fault.Truncate(op.Error, entity.MaxCallError)
		next.Due = max(op.Due, 0)
	case command.PostponeCall:
		next.Due = max(op.Due, 0)
	case command.RetryCall:
		if next.Due = max(m.time, 0); failed {
			// The schedule already has another call, so this one must not queue a successor.
			next.State, next.Attempts, next.Failure, next.Cron = entity.CallWaiting, 0, 0, ""
			err = m.admitCalls(app)
		}
	default:
		err = command.Reject(fault.IllegalArgument, "unknown call change %d", op.Change)
	}
	if err == nil {
		err = m.removeCall(app, &call)
	}
	if err != nil {
		return err
	}
	return m.addCall(app, &next)
}
