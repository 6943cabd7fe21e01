// Package tasks applies the commands that create, advance and cancel background tasks.
package tasks

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// readTask reads a task. It rejects the command if the task does not exist.
func readTask(tx *txn.Tx, id entity.ID) (entity.Task, error) {
	t, ok, err := tables.Tasks.Get(tx.Batch, id)
	if err != nil {
		return t, err
	}
	if !ok {
		return t, command.Reject(fault.EntityNotFound, "task %s not found", id)
	}
	if !tx.IsActive(t.App) {
		return t, command.Reject(fault.Conflict, "task %s belongs to an application that is being moved", id)
	}
	return t, nil
}

// taskAt reads a task. It rejects the command if the task is not at the given revision.
func taskAt(tx *txn.Tx, id entity.ID, revision uint64) (entity.Task, error) {
	t, err := readTask(tx, id)
	if err != nil {
		return t, err
	}
	if t.Revision != revision {
		return t, command.Reject(fault.Conflict, "task %s is at revision %d (expected %d)", id, t.Revision, revision)
	}
	return t, nil
}

// Put applies a [command.PutTask].
func Put(tx *txn.Tx, op *command.PutTask) (txn.Result, error) {
	// Clamp the priority to the valid range, because Tx.eachQueued would not find a task with any
	// other priority.
	priority := min(max(op.Task.Priority, entity.Urgent), entity.Idle)
	t := entity.Task{
		ID: op.Task.ID, Kind: op.Task.Kind, App: tx.App, Priority: priority, State: entity.TaskReady,
		Created: tx.Time, NotBefore: op.Task.NotBefore, Total: op.Task.Total, Body: op.Task.Body,
	}
	if err := txn.CheckTask(&t); err != nil {
		return txn.Result{}, err
	}
	_, known, err := tables.Tasks.Get(tx.Batch, t.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if known {
		return txn.Result{}, nil
	}
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return txn.Result{}, err
	}
	return txn.Result{}, tx.PutTask(&t)
}

// Step applies the operation of one task step and then advances the task. The operation is
// applied first so that the task is unchanged if the operation is rejected.
func Step(tx *txn.Tx, op *command.StepTask) (txn.Result, error) {
	old, err := taskAt(tx, op.ID, op.Revision)
	if err != nil {
		return txn.Result{}, err
	}
	tx.TaskUser = old.User
	next := old
	next.Step++
	next.Revision++
	next.Attempts, next.LastError = 0, ""
	next.NotBefore = op.NotBefore
	next.Done = op.Done
	next.Total = op.Total
	next.Body = op.Body
	switch {
	case old.State != entity.TaskReady:
		return txn.Result{}, command.Reject(fault.Conflict, "task %s is %s", op.ID, old.State)
	case old.App != tx.App:
		return txn.Result{}, command.Reject(fault.IllegalArgument, "task %s belongs to a different application (%d)", op.ID, old.App)
	}
	if err := txn.CheckTask(&next); err != nil {
		return txn.Result{}, err
	}
	if op.Finish && old.Kind == entity.TaskCalls {
		if err := functions.CheckCallsDone(tx, old.App); err != nil {
			return txn.Result{}, err
		}
	}
	var res txn.Result
	if op.Effect != nil {
		if res, err = runEffect(tx, op.Effect); err != nil {
			return txn.Result{}, err
		}
	}
	if op.Finish {
		return res, tx.RemoveTask(op.ID)
	}
	return res, tx.PutTask(&next)
}

// runEffect applies the operation for one step of a background task. A step must be atomic, so the
// operation is rejected if it cannot process all of its items within the work limit. The task
// runner then retries the step with fewer items.
func runEffect(tx *txn.Tx, effect command.Op) (txn.Result, error) {
	tx.MayStop = command.MayStop(effect)
	res, err := tx.Apply(effect)
	if err != nil {
		return res, err
	}
	if tx.MayStop && res.Remaining > 0 {
		return res, txn.ErrOverBudget
	}
	return res, nil
}

// Fail applies a [command.FailTask].
func Fail(tx *txn.Tx, op *command.FailTask) (txn.Result, error) {
	old, err := taskAt(tx, op.ID, op.Revision)
	if err != nil {
		return txn.Result{}, err
	}
	if old.State != entity.TaskReady {
		return txn.Result{}, command.Reject(fault.Conflict, "task %s is %s", op.ID, old.State)
	}
	next := old
	next.Revision++
	next.Attempts++
	next.NotBefore = max(op.NotBefore, 0)
	next.LastError = fault.Truncate(op.Error, entity.MaxTaskError)
	if op.Dead {
		next.State = entity.TaskDead
	}
	return txn.Result{}, tx.PutTask(&next)
}

// Cancel applies a [command.CancelTask].
func Cancel(tx *txn.Tx, op *command.CancelTask) (txn.Result, error) {
	t, err := readTask(tx, op.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if t.Kind == entity.TaskCalls || t.Kind == entity.TaskDeploy { // Their work would stop unnoticed.
		purged, err := tables.Purged.Has(tx.Batch, t.App)
		switch {
		case err != nil || purged:
		case t.Kind == entity.TaskCalls:
			err = functions.CheckCallsDone(tx, t.App)
		default:
			err = command.Reject(fault.Conflict, "task %s runs a deployment; cancel the deployment instead", op.ID)
		}
		if err != nil {
			return txn.Result{}, err
		}
	}
	return txn.Result{}, tx.RemoveTask(op.ID)
}

// Retry applies a [command.RetryTask].
func Retry(tx *txn.Tx, op *command.RetryTask) (txn.Result, error) {
	old, err := readTask(tx, op.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if old.State != entity.TaskDead && old.Attempts == 0 {
		return txn.Result{}, command.Reject(fault.Conflict, "cannot retry task %s because it has not failed", op.ID)
	}
	next := old
	next.Revision++
	next.State = entity.TaskReady
	next.Attempts = 0
	next.NotBefore = max(tx.Time, 0)
	return txn.Result{}, tx.PutTask(&next)
}

// Schedule applies a [command.ScheduleTask].
func Schedule(tx *txn.Tx, op *command.ScheduleTask) (txn.Result, error) {
	old, err := readTask(tx, op.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if old.State != entity.TaskReady {
		return txn.Result{}, command.Reject(fault.Conflict, "task %s is %s", op.ID, old.State)
	}
	next := old
	next.Revision++
	next.NotBefore = max(op.NotBefore, 0)
	return txn.Result{}, tx.PutTask(&next)
}

// ReplaceBody applies a [command.ReplaceTaskBody].
func ReplaceBody(tx *txn.Tx, op *command.ReplaceTaskBody) (txn.Result, error) {
	t, err := taskAt(tx, op.ID, op.Revision)
	if err != nil {
		return txn.Result{}, err
	}
	t.Revision++ // A step that is in progress must not restore the previous body.
	t.Body = op.Body
	if err := txn.CheckTask(&t); err != nil {
		return txn.Result{}, err
	}
	return txn.Result{}, tx.PutTask(&t)
}
