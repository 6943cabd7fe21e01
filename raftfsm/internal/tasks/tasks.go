package raftfsm

import (
	"encoding/binary"
	"fmt"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

// maxQueued is the maximum number of applications whose task count is cached.
const maxQueued = 4096

// recordTask writes a task, replacing any task with the same ID.
//
// Only recordTask and removeTask modify tasks, and both check whether the task is already stored
// before they adjust the cached task count. The cached count therefore always equals the count that
// a restarted replica would compute, so all replicas enforce the task limit identically.
func (m *Machine) recordTask(t *entity.Task) error {
	if err := m.removeTask(t.ID); err != nil {
		return err
	}
	m.key = keys.AppendTask(m.key[:0], m.cfg.Partition, t.ID)
	m.value = entity.AppendTask(m.value[:0], t)
	m.batch.Set(m.key, m.value)
	m.key = keys.AppendQueued(m.key[:0], m.cfg.Partition, keys.QueuedOf(t))
	m.batch.Set(m.key, []byte(t.Kind))
	m.adjustTaskCount(t.App, 1)
	return nil
}

// removeTask removes a task if it exists.
func (m *Machine) removeTask(id entity.ID) error {
	t, known, err := storage.ReadTask(m.batch, id)
	if err != nil || !known {
		return err
	}
	m.key = keys.AppendQueued(m.key[:0], m.cfg.Partition, keys.QueuedOf(&t))
	m.batch.Delete(m.key)
	m.key = keys.AppendTask(m.key[:0], m.cfg.Partition, id)
	m.batch.Delete(m.key)
	m.adjustTaskCount(t.App, -1)
	return nil
}

// adjustTaskCount adds change to an application's cached task count.
func (m *Machine) adjustTaskCount(app entity.AppID, change int) {
	if n, known := m.queued[app]; known {
		m.queued[app] = n + change
	}
	if m.undo.open {
		m.undo.tasks = append(m.undo.tasks, taskCount{app, change})
	}
	m.tasksChanged = true
}

// checkTaskLimit rejects a new task if the application already has too many pending tasks. Tasks
// that clean up after a deletion bypass this check.
func (m *Machine) checkTaskLimit(app entity.AppID) error {
	if app < entity.FirstApp {
		return nil
	}
	n, known := m.queued[app]
	if !known {
		var err error
		if n, err = m.countTasks(app); err != nil {
			return err
		}
		if m.queued == nil || len(m.queued) >= maxQueued {
			m.queued = make(map[entity.AppID]int)
		}
		m.queued[app] = n
	}
	if n >= entity.MaxTasks {
		return command.Reject(fault.TooManyRequests, "application has reached the limit of %d background tasks", n)
	}
	return nil
}

// countTasks counts the stored tasks of an application.
func (m *Machine) countTasks(app entity.AppID) (n int, err error) {
	for _, state := range []entity.TaskState{entity.TaskReady, entity.TaskDead} {
		for priority := entity.Urgent; priority <= entity.Idle && err == nil; priority++ {
			lower, upper := keys.QueuedRange(m.cfg.Partition, state, priority, app)
			err = m.batch.Batch.Scan(lower, upper, func(_, _ []byte) bool { n++; return true })
		}
	}
	return n, err
}

// task reads a task. It rejects the command if the task does not exist.
func (m *Machine) task(id entity.ID) (entity.Task, error) {
	t, ok, err := storage.ReadTask(m.batch, id)
	if err == nil && !ok {
		err = command.Reject(fault.EntityNotFound, "task %s not found", id)
	}
	return t, err
}

// taskAt reads a task. It rejects the command if the task is not at the given revision.
func (m *Machine) taskAt(id entity.ID, revision uint64) (entity.Task, error) {
	t, err := m.task(id)
	if err == nil && t.Revision != revision {
		err = command.Reject(fault.Conflict, "task %s is at revision %d (expected %d)", id, t.Revision, revision)
	}
	return t, err
}

func checkTask(t *entity.Task) error {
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

func (m *Machine) putTask(cmd *command.Command, op *command.PutTask) (result, error) {
	// Clamp the priority to the valid range, because countTasks would not count a task with any
	// other priority.
	priority := min(max(op.Task.Priority, entity.Urgent), entity.Idle)
	t := entity.Task{
		ID: op.Task.ID, Kind: op.Task.Kind, App: cmd.App, Priority: priority, State: entity.TaskReady,
		Created: cmd.Time, NotBefore: op.Task.NotBefore, Total: op.Task.Total, Body: op.Task.Body,
	}
	if err := checkTask(&t); err != nil {
		return result{}, err
	}
	_, known, err := storage.ReadTask(m.batch, t.ID)
	if err != nil || known {
		return result{}, err
	}
	if err := m.checkNotPurged(cmd.App); err != nil {
		return result{}, err
	}
	if err := m.checkTaskLimit(cmd.App); err != nil {
		return result{}, err
	}
	return result{}, m.recordTask(&t)
}

// stepTask applies the operation of one task step and then advances the task. The operation is
// applied first so that the task is unchanged if the operation is rejected.
func (m *Machine) stepTask(cmd *command.Command, op *command.StepTask) (result, error) {
	old, err := m.taskAt(op.ID, op.Revision)
	if err != nil {
		return result{}, err
	}
	next := old
	next.Step++
	next.Revision++
	next.Attempts, next.LastError = 0, ""
	next.NotBefore, next.Done, next.Total, next.Body = op.NotBefore, op.Done, op.Total, op.Body
	switch {
	case old.State != entity.TaskReady:
		return result{}, command.Reject(fault.Conflict, "task %s is %s", op.ID, old.State)
	case old.App != cmd.App:
		return result{}, command.Reject(fault.IllegalArgument, "task %s belongs to a different application (%d)", op.ID, old.App)
	}
	if err := checkTask(&next); err != nil {
		return result{}, err
	}
	if op.Finish && old.Kind == entity.TaskCalls {
		if err := m.checkCallsDone(old.App); err != nil {
			return result{}, err
		}
	}
	var res result
	if op.Effect != nil {
		effect := command.Command{Time: cmd.Time, App: cmd.App, Op: m.validation.unwrap(op.Effect)}
		if res, err = m.runEffect(&effect); err != nil {
			return result{}, err
		}
	}
	if op.Finish {
		return res, m.removeTask(op.ID)
	}
	return res, m.recordTask(&next)
}

// runEffect applies the operation for one step of a background task. A step must be atomic, so the
// operation is rejected if it cannot process all of its items within the work limit. The task
// runner then retries the step with fewer items.
func (m *Machine) runEffect(effect *command.Command) (result, error) {
	if m.mayStop = m.metered() && command.MayStop(effect.Op); !m.mayStop {
		return m.dispatch(effect)
	}
	return m.atomically(func() (result, error) {
		res, err := m.dispatch(effect)
		if err == nil && res.Remaining > 0 {
			err = errOverBudget
		}
		return res, err
	})
}

func (m *Machine) failTask(op *command.FailTask) (result, error) {
	old, err := m.taskAt(op.ID, op.Revision)
	if err != nil {
		return result{}, err
	}
	if old.State != entity.TaskReady {
		return result{}, command.Reject(fault.Conflict, "task %s is %s", op.ID, old.State)
	}
	next := old
	next.Revision++
	next.Attempts++
	next.NotBefore = max(op.NotBefore, 0)
	next.LastError = fault.Truncate(op.Error, entity.MaxTaskError)
	if op.Dead {
		next.State = entity.TaskDead
	}
	return result{}, m.recordTask(&next)
}

func (m *Machine) cancelTask(op *command.CancelTask) (result, error) {
	t, err := m.task(op.ID)
	if err != nil {
		return result{}, err
	}
	if t.Kind == entity.TaskCalls { // Without its task, a queue would stop unnoticed.
		purged, err := storage.IsPurged(m.batch, t.App)
		if err == nil && !purged {
			err = m.checkCallsDone(t.App)
		}
		if err != nil {
			return result{}, err
		}
	}
	return result{}, m.removeTask(op.ID)
}

func (m *Machine) retryTask(cmd *command.Command, op *command.RetryTask) (result, error) {
	old, err := m.task(op.ID)
	if err != nil {
		return result{}, err
	}
	if old.State != entity.TaskDead && old.Attempts == 0 {
		return result{}, command.Reject(fault.Conflict, "cannot retry task %s because it has not failed", op.ID)
	}
	next := old
	next.Revision++
	next.State, next.Attempts, next.NotBefore = entity.TaskReady, 0, max(cmd.Time, 0)
	return result{}, m.recordTask(&next)
}

// checkNotPurged rejects a command for an application that has been purged from this partition,
// because any data that the command wrote would never be removed.
func (m *Machine) checkNotPurged(app entity.AppID) error {
	if app < entity.FirstApp {
		return nil
	}
	// This read is not charged to the work budget. It happens only on a cache miss, and a command's
	// cost must be the same on all replicas regardless of their caches.
	purged, err := storage.IsPurged(m.batch.Batch, app)
	if err == nil && purged {
		err = command.Reject(fault.NotFound, "application has been deleted")
	}
	return err
}

func (m *Machine) purgeApplication(cmd *command.Command) (result, error) {
	if cmd.App < entity.FirstApp {
		return result{}, command.Reject(fault.IllegalArgument, "cannot purge built-in application %d", cmd.App)
	}
	m.catalog.Forget(cmd.App)
	delete(m.deployments, cmd.App)
	m.counters.Forget(cmd.App)
	m.ledger.Forget(cmd.App)
	m.idempotency.Drop(cmd.App)
	m.batch.DeleteRange(keys.AppRange(m.cfg.Partition, cmd.App))
	m.batch.DeleteRange(keys.AppJournalRange(m.cfg.Partition, cmd.App))
	m.key = keys.AppendPurged(m.key[:0], m.cfg.Partition, cmd.App)
	m.batch.Set(m.key, nil)
	m.touched = append(m.touched, cmd.App)
	return result{}, nil
}

// planPurge returns the task that purges a deleted application. The task replaces any earlier purge
// task for that application.
func (m *Machine) planPurge(cmd *command.Command, op *command.DeleteApplication, e *entity.Entity) (t entity.Task, err error) {
	record, err := command.ApplicationOf(e)
	if err != nil {
		return t, err
	}
	stored, known, err := storage.ReadTask(m.batch, op.Application)
	if err != nil {
		return t, err
	}
	t = entity.Task{
		ID: op.Application, Kind: entity.TaskPurgeApplication, App: entity.Management, Priority: entity.Idle, State: entity.TaskReady,
		Created: cmd.Time, NotBefore: max(op.PurgeAt, 0), Body: binary.AppendUvarint(nil, uint64(record.Number)),
	}
	if known {
		t.Revision = stored.Revision + 1
	}
	return t, nil
}

func (m *Machine) forgetApplication(cmd *command.Command, op *command.ForgetApplication) (result, error) {
	c, err := m.open(entity.Management, command.DeletedApplications().Collection, command.DeletedApplications().Unique)
	if err != nil {
		return result{}, err
	}
	if op.Application.IsZero() {
		return result{}, nil
	}
	e, found, err := m.find(c, &command.Target{ID: op.Application})
	if err != nil || !found {
		return result{}, err
	}
	record, err := command.ApplicationOf(&e)
	if err != nil {
		return result{}, err
	}
	if err := m.remove(c, &e); err != nil {
		return result{}, err
	}
	if err := m.removeAccessData(c, e.ID); err != nil {
		return result{}, err
	}
	m.unlink(keys.LinkDeletedApp, record.Organization, e.ID)
	m.key = keys.AppendRoute(m.key[:0], record.Number)
	m.batch.Delete(m.key)
	m.touch(cmd.App, "")
	return result{}, nil
}

// expireTokens deletes expired tokens. It checks each token again because the token may have
// changed since the command was proposed. Caches need no invalidation, because a cached token is
// rejected once it has expired.
func (m *Machine) expireTokens(op *command.ExpireTokens) (result, error) {
	if err := m.afford(work.Of(len(op.Tokens), priceGet+priceSet)); err != nil {
		return result{}, err
	}
	for i := range op.Tokens {
		ref := &op.Tokens[i]
		if ref.App == entity.NoApp {
			continue
		}
		t, ok, err := storage.ReadToken(m.batch, ref.App, ref.Hash)
		if err != nil {
			return result{}, fmt.Errorf("read token of application %d: %w", ref.App, err)
		}
		if ok && t.Expires != 0 && t.Expires < op.Before {
			m.key = keys.AppendToken(m.key[:0], m.cfg.Partition, ref.App, ref.Hash)
			m.batch.Delete(m.key)
			if err := m.removeSession(ref.App, t.Principal, ref.Hash); err != nil {
				return result{}, err
			}
		}
	}
	return result{}, nil
}
