package tasks

import (
	"cmp"
	"errors"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// defaultMaxDelay is the default of [Kind.MaxDelay].
const defaultMaxDelay = time.Hour

// hasDeadline reports whether the due time of a task is a deadline before which it must not run,
// such as the end of a grace period. Other tasks are delayed only to retry or to repeat their work.
func hasDeadline(kind string) bool {
	switch kind {
	case entity.TaskPurgeApplication, entity.TaskPurgeOrganization, entity.TaskDropBlob, entity.TaskExpireUploads, entity.TaskPush, entity.TaskImportFile:
		return true
	}
	return false
}

// waitsAfterJump reports whether a task must wait because the clock has recently jumped ahead to
// the given time, which is zero if it has not.
func waitsAfterJump(q queuedTask, to time.Time) bool {
	if to.IsZero() {
		return false
	}
	switch q.kind {
	// These kinds delete data by its age.
	case entity.TaskExpireTokens, entity.TaskExpireResponses, entity.TaskExpireJobs, entity.TaskExpireObjects,
		entity.TaskTrimJournals, entity.TaskBackup:
		return true
	}
	return hasDeadline(q.kind) && q.NotBefore > 0 && q.NotBefore < to.UnixMilli()
}

// CheckSchedules causes the runner to rescan all task queues, and to recover the tasks that a wrong
// clock has delayed. Call it after the clock has changed. It does not block.
func (r *Runner) CheckSchedules() {
	r.checkSchedules.Store(true)
	r.signal()
}

// recoverSchedules makes the tasks due that a clock that was ahead has delayed for longer than
// their kind allows.
func (r *Runner) recoverSchedules(l *partitionState, now time.Time) error {
	late, err := r.findLateTasks(l.partition, now)
	for _, q := range late {
		if err != nil {
			break
		}
		r.log.Info("rescheduling task that a wrong clock has delayed", "partition", l.partition, "task", q.ID, "kind", q.kind)
		_, err = r.host.ProposeIn(l.ctx, l.partition, command.Command{
			Request: requestID("reschedule", q.ID, now.UnixMilli(), uint64(l.partition)),
			App:     q.App,
			Op:      command.ScheduleTask{ID: q.ID, NotBefore: now.UnixMilli()},
		})
	}
	return err
}

func (r *Runner) findLateTasks(p entity.Partition, now time.Time) (late []queuedTask, err error) {
	view, err := r.host.View(p)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	it, err := view.Scan(keys.QueueRange(p, entity.TaskReady))
	if err != nil {
		return nil, err
	}
	for ok := it.First(); ok; ok = it.Next() {
		q, _ := keys.DecodeQueued(it.Key()) // The picker reports a malformed key.
		k := r.kinds[string(it.Value())]
		if k == nil || hasDeadline(k.Name) || q.NotBefore >= entity.NeverDue {
			continue
		}
		maxDelay := max(k.Delay, cmp.Or(k.MaxDelay, defaultMaxDelay), 2*r.cfg.MaxBackoff)
		if q.NotBefore > now.Add(maxDelay+2*entity.MaxClockSkew).UnixMilli() {
			late = append(late, queuedTask{q, k.Name})
		}
	}
	return late, errors.Join(it.Err(), it.Close())
}
