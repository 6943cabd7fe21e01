package functions

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// PriceCall is the cost of queuing a call, excluding its bytes. It covers updating the totals,
// checking the task and evicting a failed call.
const PriceCall = 30 * work.Microsecond

// ErrQueueFull rejects a command that would add a call to a full queue.
var ErrQueueFull = command.Rejection{Fault: fault.Replicated(fault.TooManyRequests, "the application's queue of function calls is full; retry later")}

// ErrShareFull rejects a command whose calls exceed its user's share of the queue.
var ErrShareFull = command.Rejection{Fault: fault.Replicated(fault.TooManyRequests,
	"the caller's share of the queue of function calls is full; retry later, or write less in one request")}

// AdmitCalls rejects a command that would add calls to a full queue. It decides once per command,
// so that a bulk command is never rejected after its first write. The work budget bounds the amount
// by which an admitted command can exceed the limit; see also [CheckShare].
func AdmitCalls(tx *txn.Tx) error {
	if tx.Calls.Admitted {
		return nil
	}
	q, _, err := tables.CallQueue.In(tx.App).Get(tx.Batch)
	if err != nil {
		return err
	}
	calls, bytes := queueLevels(tx, &q)
	rejectsRequests := calls.ExceedsReserve(usage.UserCeiling) || bytes.ExceedsReserve(usage.UserCeiling)
	if IsQueueFull(tx, &q) || (!tx.Calls.Background && rejectsRequests) {
		return ErrQueueFull
	}
	tx.Calls.Admitted = true
	return nil
}

// queueLevels compares a queue with half of its limits, above which each user has only a share.
func queueLevels(tx *txn.Tx, q *entity.CallQueue) (calls, bytes usage.Level) {
	return usage.Level{App: tx.App, Resource: usage.CallCount, Used: q.Calls, Limit: entity.MaxCalls / 2},
		usage.Level{App: tx.App, Resource: usage.Resource(tables.CallBytes), Used: q.Bytes, Limit: maxQueueBytes(tx) / 2}
}

// chargeShare charges the user who has caused a call that has entered (sign 1) or left (sign -1) q.
func chargeShare(tx *txn.Tx, q *entity.CallQueue, call *entity.Call, sign int64) {
	if call.Cause.Admin {
		return
	}
	calls, bytes := queueLevels(tx, q)
	tx.Ledger.ChargeShare(calls, call.Cause.User, sign)
	tx.Ledger.ChargeShare(bytes, call.Cause.User, sign*int64(call.Size()))
	if sign > 0 {
		tx.Calls.ExceedsShare = tx.ExceedsShare(calls) || tx.ExceedsShare(bytes)
	}
}

// CheckShare rejects a command whose calls exceed its user's share. It must be called at the end of
// the command, because the calls of one command can be larger than the whole queue.
func CheckShare(tx *txn.Tx) error {
	if tx.Calls.Admitted && tx.Calls.ExceedsShare {
		return ErrShareFull
	}
	return nil
}

// retryError returns the error message to store in a call that stays queued. In a queue that is
// half full, it is no longer than the previous one, so that failures cannot fill the users' shares.
func retryError(tx *txn.Tx, call *entity.Call, message string) (string, error) {
	q, _, err := tables.CallQueue.In(tx.App).Get(tx.Unmetered)
	if q.Bytes > maxQueueBytes(tx)/2 {
		return fault.Truncate(message, len(call.LastError)), err
	}
	return fault.Truncate(message, entity.MaxCallError), err
}

// IsQueueFull reports whether a queue has reached its limit on the number or size of calls.
func IsQueueFull(tx *txn.Tx, q *entity.CallQueue) bool {
	return q.Calls >= entity.MaxCalls || q.Bytes >= maxQueueBytes(tx)
}

func maxQueueBytes(tx *txn.Tx) uint64 { return tables.CallBytes.Limit(tx.Ledger.Quota(tx.App)) }

// QueueCalls applies a [command.QueueCalls].
func QueueCalls(tx *txn.Tx, op *command.QueueCalls) (txn.Result, error) {
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return txn.Result{}, err
	}
	tx.Calls.Cause = op.Cause
	tx.Calls.Background = op.Background
	tx.Calls.Privileged = false
	return txn.Result{}, Enqueue(tx, op.Calls)
}

// Enqueue validates new calls and adds them to the queue.
func Enqueue(tx *txn.Tx, calls []command.NewCall) error {
	if len(calls) > command.MaxBatch {
		return command.Reject(fault.IllegalArgument, "too many calls: %d (maximum %d)", len(calls), command.MaxBatch)
	}
	for i := range calls {
		c := &calls[i]
		if c.ID.IsZero() || len(c.Function) > entity.MaxFunctionName || len(c.Args) > entity.MaxCallArgs {
			return command.Reject(fault.IllegalArgument, "call must have an ID, a valid function name and at most %d bytes of arguments", entity.MaxCallArgs)
		}
		if err := AdmitCalls(tx); err != nil {
			return err
		}
		if _, exists, err := tables.Calls.In(tx.App).Get(tx.Batch, c.ID); err != nil {
			return err
		} else if exists {
			return command.Reject(fault.Conflict, "call %s already exists", c.ID)
		}
		call := entity.Call{
			ID: c.ID, Kind: entity.CallFunction, State: entity.CallWaiting, Function: c.Function, Args: c.Args,
			Cause: tx.Calls.Cause, Created: tx.Time, Due: max(c.Due, tx.Time, 0),
		}
		if c.Function == "" {
			call.Kind = entity.CallEmail
		}
		if err := addCall(tx, &call); err != nil {
			return err
		}
	}
	return nil
}

// addCall charges for a call and stores it.
func addCall(tx *txn.Tx, call *entity.Call) error {
	if err := tx.Charge(PriceCall + work.Of(int(call.Size()), txn.PriceWriteByte)); err != nil {
		return err
	}
	return PutCall(tx, call)
}

// PutCall stores a call that is not in the queue. The caller must already have charged for it. It
// never rejects the command.
func PutCall(tx *txn.Tx, call *entity.Call) error {
	defer tx.Budget.RefundTo(tx.Meter.Used())
	q, _, err := tables.CallQueue.In(tx.App).Get(tx.Batch)
	if err != nil {
		return err
	}
	if call.State == entity.CallFailed {
		q.LastFailure++
		q.Failed++
		call.Failure = q.LastFailure
		for err == nil && (q.Failed > entity.MaxFailedCalls || (q.Failed > 1 && tx.Ledger.Exceeds(tx.App, tables.CallBytes))) {
			err = evictFailed(tx, &q)
		}
	} else {
		q.Calls++
		q.Bytes += call.Size()
		chargeShare(tx, &q, call, 1)
		markQueued(tx, call)
		err = wakeCalls(tx)
	}
	tables.Calls.In(tx.App).Put(tx.Batch, call.ID, *call)
	tables.CallOrder.In(tx.App).Of(call.State).Put(tx.Batch, call.Position(), struct{}{})
	tables.CallQueue.In(tx.App).Put(tx.Batch, q)
	return err
}

// evictFailed removes the oldest failed call.
func evictFailed(tx *txn.Tx, q *entity.CallQueue) error {
	var oldest entity.CallPosition
	failed := tables.CallOrder.In(tx.App).Of(entity.CallFailed)
	// Start after the last eviction, so that the scan does not visit its tombstones.
	err := tables.Scan(tx.Batch, failed, entity.CallPosition{Order: q.Evicted + 1}, func(at entity.CallPosition, _ struct{}) (bool, error) {
		oldest = at
		return false, nil
	})
	failed.Delete(tx.Batch, oldest)
	tables.Calls.In(tx.App).Delete(tx.Batch, oldest.ID)
	q.Failed--
	q.Evicted = oldest.Order
	return err
}

// wakeCalls makes sure that the application has a task that runs its calls, and notifies the node.
func wakeCalls(tx *txn.Tx) error {
	tx.Notify(entity.CallsChanged)
	t := entity.Task{ID: entity.CallsTask(tx.App), Kind: entity.TaskCalls, App: tx.App, Priority: entity.Urgent}
	stored, known, err := tables.Tasks.Get(tx.Batch, t.ID)
	if err != nil {
		return err
	}
	if known && stored.State == entity.TaskReady {
		return nil
	}
	return tx.RestartTask(&t)
}

// CheckCallsDone rejects the removal of the task that runs an application's calls if the task is
// still needed.
func CheckCallsDone(tx *txn.Tx, app entity.AppID) error {
	d, err := tx.Bundle(app)
	if err != nil {
		return err
	}
	q, _, err := tables.CallQueue.In(app).Get(tx.Batch)
	if err != nil {
		return err
	}
	if d.Live || q.Calls > 0 {
		return command.Reject(fault.Conflict, "application still has a deployment or queued calls")
	}
	return nil
}

// readCall reads a call. It rejects the command if the call does not exist.
func readCall(tx *txn.Tx, id entity.ID) (entity.Call, error) {
	call, found, err := tables.Calls.In(tx.App).Get(tx.Batch, id)
	if err != nil {
		return call, err
	}
	if !found {
		return call, command.Reject(fault.EntityNotFound, "call %s not found", id)
	}
	return call, nil
}

func removeCall(tx *txn.Tx, call *entity.Call) error {
	q, _, err := tables.CallQueue.In(tx.App).Get(tx.Batch)
	if call.State == entity.CallFailed {
		q.Failed--
	} else {
		q.Calls--
		q.Bytes -= call.Size()
		chargeShare(tx, &q, call, -1)
	}
	tables.Calls.In(tx.App).Delete(tx.Batch, call.ID)
	tables.CallOrder.In(tx.App).Of(call.State).Delete(tx.Batch, call.Position())
	tables.CallQueue.In(tx.App).Put(tx.Batch, q)
	return err
}

// EndCall removes a call. If it is the queued call of a schedule, EndCall queues the next one.
func EndCall(tx *txn.Tx, call *entity.Call, nextCron int64) error {
	if err := removeCall(tx, call); err != nil {
		return err
	}
	if call.Cron == "" || call.State == entity.CallFailed {
		return nil
	}
	s, _, err := tables.Schedules.In(tx.App).Get(tx.Batch, call.Function)
	if err != nil {
		return err
	}
	return queueCron(tx, call.Function, call.Cron, s.Time, nextCron)
}

// queueCron queues the call of a schedule. It ignores the queue's limits, because a schedule must
// never stop and has only one call.
func queueCron(tx *txn.Tx, function, cron string, previous, due int64) error {
	if due <= previous {
		return command.Reject(fault.Conflict, "next cron time of function %s must be later than %d (got %d)", function, previous, due)
	}
	// The log index distinguishes the call from earlier calls of a schedule that was removed and
	// added again.
	unique := binary.BigEndian.AppendUint32(nil, uint32(tx.App))
	unique = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(unique, tx.AppIndex()), uint64(due))
	call := entity.Call{
		ID: entity.HashID([]byte("cron"), unique, []byte(function)), Kind: entity.CallFunction, State: entity.CallWaiting,
		Function: function, Cron: cron, Created: tx.Time, Due: due,
	}
	if _, exists, err := tables.Calls.In(tx.App).Get(tx.Batch, call.ID); err != nil {
		return err
	} else if exists {
		return command.Reject(fault.Conflict, "call %s already exists", call.ID)
	}
	tables.Schedules.In(tx.App).Put(tx.Batch, function, entity.Schedule{Call: call.ID, Time: due, Previous: previous})
	return addCall(tx, &call)
}

// ChangeCall applies a [command.ChangeCall].
func ChangeCall(tx *txn.Tx, op *command.ChangeCall) (txn.Result, error) {
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return txn.Result{}, err
	}
	call, err := readCall(tx, op.Call.ID)
	if err != nil {
		return txn.Result{}, err
	}
	failed := call.State == entity.CallFailed
	switch {
	case call.Revision != op.Call.Revision, failed && op.Change != command.RetryCall && op.Change != command.DeleteCall:
		return txn.Result{}, command.Reject(fault.Conflict, "call %s was modified concurrently", call.ID)
	case op.Change == command.RetryCall && call.State == entity.CallWaiting:
		return txn.Result{}, command.Reject(fault.Conflict, "cannot retry call %s because it has not failed", call.ID)
	}
	next := call
	next.Revision++
	switch op.Change {
	case command.FinishCall, command.DeleteCall:
		return txn.Result{}, EndCall(tx, &call, op.Call.NextCron)
	case command.FailCall:
		next.State = entity.CallFailed
		next.Attempts = call.Attempts + 1
		next.LastError = fault.Truncate(op.Error, entity.MaxCallError)
		if err := EndCall(tx, &call, op.Call.NextCron); err != nil {
			return txn.Result{}, err
		}
		return txn.Result{}, addCall(tx, &next)
	case command.BackOffCall:
		next.State = entity.CallRetrying
		next.Attempts = call.Attempts + 1
		next.Due = max(op.Due, 0)
		next.LastError, err = retryError(tx, &call, op.Error)
	case command.PostponeCall:
		next.Due = max(op.Due, 0)
	case command.RetryCall:
		next.Due = max(tx.Time, 0)
		if failed {
			// The schedule already has another call, so this one must not queue a successor.
			next.State = entity.CallWaiting
			next.Attempts = 0
			next.Failure = 0
			next.Cron = ""
			err = AdmitCalls(tx)
		}
	default:
		err = command.Reject(fault.IllegalArgument, "unknown call change %d", op.Change)
	}
	if err == nil {
		err = removeCall(tx, &call)
	}
	if err != nil {
		return txn.Result{}, err
	}
	return txn.Result{}, addCall(tx, &next)
}
