package txn

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// RestartTask stores t as a new task that is ready. Any step in progress of a task with the same ID
// will be rejected.
func (tx *Tx) RestartTask(t *entity.Task) error {
	old, known, err := tables.Tasks.Get(tx.Batch, t.ID)
	if err != nil {
		return err
	}
	t.State, t.Created = entity.TaskReady, tx.Time
	if known {
		t.Revision = old.Revision + 1
	}
	return tx.PutTask(t)
}

// maxTaskCounts is the maximum number of applications whose task count is cached.
const maxTaskCounts = 4096

// reservedTasks is the part of [entity.MaxTasks] that only administrators and the server can use.
const reservedTasks = 1000

// commonTasks is the number of tasks above which each user has only a share. The reserve for those
// shares ends where reservedTasks starts.
const commonTasks = 6000

// userTasks lists the kinds that count toward the shares of the user who causes them.
var userTasks = []string{entity.TaskFanOut, entity.TaskFollow, entity.TaskPush}

// unlimitedTasks lists the kinds that are exempt from the task limit. They clean up after a
// deletion or a recovery, or exist once per application.
var unlimitedTasks = []string{
	entity.TaskDropEdges, entity.TaskUnlinkDevices, entity.TaskDropBlob, entity.TaskDropCollection, entity.TaskCascade, entity.TaskCalls,
	entity.TaskDropEndedLinks, entity.TaskDeploy, entity.TaskExpireUploads, entity.TaskCleanUpload,
}

// TaskCount is the number of an application's tasks. Emails have their own limit, because accounts
// cannot be changed or recovered without them.
type TaskCount struct {
	Emails, Others int
	Unlimited      int // number of the other tasks that are exempt from the task limit
}

func (n *TaskCount) add(kind string, change int) {
	if kind == entity.TaskEmail {
		n.Emails += change
		return
	}
	n.Others += change
	if slices.Contains(unlimitedTasks, kind) {
		n.Unlimited += change
	}
}

// limitedTasks returns the number of tasks that count toward the task limit. Since protocol 14,
// exempt tasks do not, because one user can cause any number of them.
func (tx *Tx) limitedTasks(count TaskCount) int {
	if !tx.Has(protocol.ExemptTasks) {
		return count.Others
	}
	return count.Others - count.Unlimited
}

// PutTask writes a task, replacing any task with the same ID. It rejects a new task if the
// application has too many.
//
// Only PutTask and RemoveTask modify tasks, and both check whether the task is already stored
// before they adjust the cached task count. The cached count therefore always equals the count that
// a restarted replica would compute, so all replicas enforce the task limit identically.
func (tx *Tx) PutTask(t *entity.Task) error {
	replaced, err := tx.removeTask(t.ID)
	switch {
	case err != nil, replaced, slices.Contains(unlimitedTasks, t.Kind):
	case t.Kind == entity.TaskEmail:
		err = tx.admitEmail(t.Priority)
	default:
		if user := tx.ShareUser(); user != nil && slices.Contains(userTasks, t.Kind) {
			t.User = new(*user)
		}
		err = tx.admitTask(t)
	}
	if err != nil {
		return err
	}
	tables.Tasks.Put(tx.Batch, t.ID, *t)
	tx.Key = keys.AppendQueued(tx.Key[:0], tx.Partition, keys.QueuedOf(t))
	tx.Batch.Set(tx.Key, []byte(t.Kind))
	return tx.chargeTask(t, 1)
}

// chargeTask counts a task that has been stored (sign 1) or removed (sign -1).
func (tx *Tx) chargeTask(t *entity.Task, sign int) error {
	tx.Ledger.ChargeTask(t, int64(sign))
	tx.adjustTaskCount(taskChange{t.App, t.Kind, sign})
	if t.User == nil || t.App != tx.App {
		return nil
	}
	count, err := tx.countTasks()
	tx.Ledger.ChargeShare(tx.taskLevel(count), *t.User, int64(sign))
	return err
}

func (tx *Tx) taskLevel(count TaskCount) usage.Level {
	return usage.Level{App: tx.App, Resource: usage.TaskCount, Used: uint64(max(tx.limitedTasks(count), 0)), Limit: commonTasks}
}

// admitTask applies the task limit to a new task, unless the task removes the roles of deleted
// groups or the receipts of a deleted notification.
func (tx *Tx) admitTask(t *entity.Task) error {
	rejection := tx.CheckTaskLimit()
	if command.RejectionCause(rejection) == nil {
		return rejection
	}
	switch {
	case t.Kind == entity.TaskClear:
		if walk, err := entity.DecodeWalk(t.Body); err == nil && walk.Orphans() {
			return nil
		}
	case t.Kind == entity.TaskPush && len(t.Body) == len(entity.ID{}):
		_, exists, err := tx.Get(keys.AppendUUID(nil, tx.Partition, tx.App, entity.ID(t.Body)))
		if err != nil || !exists {
			return err
		}
	}
	return rejection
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
	return true, tx.chargeTask(&t, -1)
}

// adjustTaskCount applies a change to an application's cached task count.
func (tx *Tx) adjustTaskCount(c taskChange) {
	if n, known := tx.TaskCounts[c.app]; known {
		n.add(c.kind, c.delta)
		tx.TaskCounts[c.app] = n
	}
	if tx.savepoint.open {
		tx.savepoint.tasks = append(tx.savepoint.tasks, c)
	}
	tx.Changed.Tasks = true
}

// countTasks returns the task count of the command's application.
func (tx *Tx) countTasks() (TaskCount, error) {
	n, known := tx.TaskCounts[tx.App]
	if known {
		return n, nil
	}
	err := tx.eachQueued(func(_ entity.ID, kind string) bool { n.add(kind, 1); return true }, entity.TaskDead, entity.TaskReady)
	if err != nil {
		return n, err
	}
	if tx.TaskCounts == nil || len(tx.TaskCounts) >= maxTaskCounts {
		tx.TaskCounts = make(map[entity.AppID]TaskCount)
	}
	tx.TaskCounts[tx.App] = n
	return n, nil
}

// CheckTaskLimit rejects a new task if the application already has too many pending tasks. A
// handler calls it only if it must reject before its first write.
func (tx *Tx) CheckTaskLimit() error {
	if tx.App < entity.FirstApp {
		return nil
	}
	count, err := tx.countTasks()
	if err != nil {
		return err
	}
	n, limit := tx.limitedTasks(count), entity.MaxTasks
	if tx.ceiling() != usage.AdminCeiling {
		limit -= reservedTasks
	}
	if n >= limit || (tx.ShareUser() == nil && tx.Ledger.ExceedsCeiling(tx.App, tables.TaskBytes, tx.ceiling())) {
		return command.Reject(fault.TooManyRequests, "application has reached the limit of %d background tasks", n)
	}
	if tx.ExceedsShare(tx.taskLevel(count)) || tx.ExceedsShare(tx.Ledger.Level(tx.App, tables.TaskBytes)) {
		return command.Reject(fault.TooManyRequests, "caller has used its share of the application's background tasks; retry later")
	}
	return nil
}

// maxEvictedEmails is the number of failed emails that are deleted at a time. It spreads the cost
// of finding them over many commands, and is part of the replication protocol.
const maxEvictedEmails = 64

// admitEmail rejects a new email if too many are waiting to be sent. At the limit, it first deletes
// the oldest emails that have failed permanently, because any guest can cause such failures.
// Half of the queue is reserved for urgent emails.
func (tx *Tx) admitEmail(priority entity.Priority) error {
	limit := entity.MaxTasks / 2
	ceiling := usage.UserCeiling
	if priority == entity.Urgent {
		limit, ceiling = 2*limit, 2*ceiling
	}
	n, err := tx.countTasks()
	if err != nil {
		return err
	}
	if n.Emails < limit && !tx.Ledger.ExceedsCeiling(tx.App, tables.EmailBytes, ceiling) {
		return nil
	}
	var failed []entity.ID
	err = tx.eachQueued(func(id entity.ID, kind string) bool {
		if kind == entity.TaskEmail {
			failed = append(failed, id)
		}
		return len(failed) < maxEvictedEmails
	}, entity.TaskDead)
	if err != nil {
		return err
	}
	if len(failed) == 0 {
		return command.Reject(fault.TooManyRequests, "too many emails are waiting to be sent; retry later")
	}
	return tx.Budget.With(work.Deletion, func() error { return tx.removeTasks(failed) })
}

// maxRemovedTasks limits the memory of [Tx.RemoveTasks], because cleanup tasks have no maximum
// number. It is part of the replication protocol.
const maxRemovedTasks = 2 * entity.MaxTasks

// RemoveTasks removes at most maxRemovedTasks tasks of the command's application, starting with the
// failed ones. The task runner removes any others when they are due.
func (tx *Tx) RemoveTasks() error {
	var ids []entity.ID
	err := tx.eachQueued(func(id entity.ID, _ string) bool {
		ids = append(ids, id)
		return len(ids) < maxRemovedTasks
	}, entity.TaskDead, entity.TaskReady)
	if err != nil {
		return err
	}
	return tx.removeTasks(ids)
}

func (tx *Tx) removeTasks(ids []entity.ID) error {
	for _, id := range ids {
		if err := tx.RemoveTask(id); err != nil {
			return err
		}
	}
	return nil
}

// eachQueued calls visit for each of the application's tasks in the given states, in queue order,
// until visit returns false.
func (tx *Tx) eachQueued(visit func(id entity.ID, kind string) bool, states ...entity.TaskState) error {
	more := true
	for _, state := range states {
		for priority := entity.Urgent; priority <= entity.Idle; priority++ {
			lower, upper := keys.QueuedRange(tx.Partition, state, priority, tx.App)
			err := tx.Unmetered.Scan(lower, upper, func(key, kind []byte) bool {
				more = visit(entity.ID(key[len(key)-len(entity.ID{}):]), string(kind))
				return more
			})
			if err != nil || !more {
				return err
			}
		}
	}
	return nil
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
