package txn

import (
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// RestartTask stores t as a task that is due now. Any step in progress of a task with the same ID
// will be rejected.
func (tx *Tx) RestartTask(t *entity.Task) error {
	old, known, err := tables.Tasks.Get(tx.Batch, t.ID)
	if err != nil {
		return err
	}
	if t.State, t.Created = entity.TaskReady, tx.Time; known {
		t.Revision = old.Revision + 1
	}
	return tx.PutTask(t)
}

// maxTaskCounts is the maximum number of applications whose task count is cached.
const maxTaskCounts = 4096

// reservedTasks is the part of [entity.MaxTasks] that only administrators and the server can use.
const reservedTasks = 1000

// unlimitedTasks lists the kinds that are exempt from the task limit. They clean up after a
// deletion, or exist once per application.
var unlimitedTasks = []string{entity.TaskDropEdges, entity.TaskDropBlob, entity.TaskDropCollection, entity.TaskCascade, entity.TaskCalls}

// PutTask writes a task, replacing any task with the same ID. Since protocol 12, it applies
// [Tx.CheckTaskLimit] to a new task.
//
// Only PutTask and RemoveTask modify tasks, and both check whether the task is already stored
// before they adjust the cached task count. The cached count therefore always equals the count that
// a restarted replica would compute, so all replicas enforce the task limit identically.
func (tx *Tx) PutTask(t *entity.Task) error {
	replaced, err := tx.removeTask(t.ID)
	if err == nil && !replaced && tx.Protocol >= 12 && !slices.Contains(unlimitedTasks, t.Kind) {
		err = tx.CheckTaskLimit()
	}
	if err != nil {
		return err
	}
	tables.Tasks.Put(tx.Batch, t.ID, *t)
	tx.Key = keys.AppendQueued(tx.Key[:0], tx.Partition, keys.QueuedOf(t))
	tx.Batch.Set(tx.Key, []byte(t.Kind))
	tx.Ledger.ChargeTask(t, 1)
	tx.adjustTaskCount(t.App, 1)
	return nil
}

// RemoveTask removes a task if it exists.
func (tx *Tx) RemoveTask(id entity.ID) error {
	_, err := tx.removeTask(id)
	return err
}

func (tx *Tx) removeTask(id entity.ID) (existed bool, err error) {
	t, known, err := tables.Tasks.Get(tx.Batch, id)
	if err != nil || !known {
		return false, err
	}
	tx.Key = keys.AppendQueued(tx.Key[:0], tx.Partition, keys.QueuedOf(&t))
	tx.Batch.Delete(tx.Key)
	tables.Tasks.Delete(tx.Batch, id)
	tx.Ledger.ChargeTask(&t, -1)
	tx.adjustTaskCount(t.App, -1)
	return true, nil
}

// adjustTaskCount adds change to an application's cached task count.
func (tx *Tx) adjustTaskCount(app entity.AppID, change int) {
	if n, known := tx.TaskCounts[app]; known {
		tx.TaskCounts[app] = n + change
	}
	if tx.savepoint.open {
		tx.savepoint.tasks = append(tx.savepoint.tasks, taskCount{app, change})
	}
	tx.Changed.Tasks = true
}

// CheckTaskLimit rejects a new task if the application already has too many pending tasks. A
// handler calls it only if it must reject before its first write, as protocols before 12 require.
func (tx *Tx) CheckTaskLimit() error {
	if tx.App < entity.FirstApp {
		return nil
	}
	n, known := tx.TaskCounts[tx.App]
	if !known {
		if err := tx.eachQueued(func([]byte) bool { n++; return true }); err != nil {
			return err
		}
		if tx.TaskCounts == nil || len(tx.TaskCounts) >= maxTaskCounts {
			tx.TaskCounts = make(map[entity.AppID]int)
		}
		tx.TaskCounts[tx.App] = n
	}
	limit := entity.MaxTasks
	if tx.Protocol >= 12 && tx.ceiling() != usage.AdminCeiling {
		limit -= reservedTasks
	}
	if n >= limit || tx.Ledger.ExceedsCeiling(tx.App, tables.TaskBytes, tx.ceiling()) {
		return command.Reject(fault.TooManyRequests, "application has reached the limit of %d background tasks", n)
	}
	return nil
}

// maxRemovedTasks limits the memory of [Tx.RemoveTasks], because cleanup tasks have no maximum
// number. It is part of the replication protocol.
const maxRemovedTasks = 2 * entity.MaxTasks

// RemoveTasks removes at most maxRemovedTasks tasks of the command's application, starting with the
// failed ones. The task runner removes any others when they are due.
func (tx *Tx) RemoveTasks() error {
	var ids []entity.ID
	err := tx.eachQueued(func(key []byte) bool {
		ids = append(ids, entity.ID(key[len(key)-len(entity.ID{}):]))
		return len(ids) < maxRemovedTasks
	})
	for i := 0; i < len(ids) && err == nil; i++ {
		err = tx.RemoveTask(ids[i])
	}
	return err
}

// eachQueued calls visit with the queue key of each of the application's tasks, until visit returns
// false.
func (tx *Tx) eachQueued(visit func(key []byte) bool) (err error) {
	more := true
	for _, state := range []entity.TaskState{entity.TaskDead, entity.TaskReady} {
		for priority := entity.Urgent; priority <= entity.Idle && more && err == nil; priority++ {
			lower, upper := keys.QueuedRange(tx.Partition, state, priority, tx.App)
			err = tx.Unmetered.Scan(lower, upper, func(key, _ []byte) bool { more = visit(key); return more })
		}
	}
	return err
}

// CheckTask rejects a task with an invalid ID, kind, body or due time.
func CheckTask(t *entity.Task) error {
	switch {
	case t.ID.IsZero():
		return command.Reject(fault.IllegalArgument, "missing task ID")
	case !entity.ValidTaskKind(t.Kind):
		return command.Reject(fault.IllegalArgument, "invalid task kind %q", command.Excerpt(t.Kind))
	case len(t.Body) > entity.MaxTaskBody:
		return command.Reject(fault.IllegalArgument, "task body is too large: %d bytes (maximum %d)", len(t.Body), entity.MaxTaskBody)
	case t.NotBefore < 0:
		return command.Reject(fault.IllegalArgument, "task due time must not be negative (got %d)", t.NotBefore)
	}
	return nil
}
