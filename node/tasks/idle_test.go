package tasks

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestIdleTasks verifies that an idle task causes no writes, and does not run again until it is
// woken or modified, or the leader changes.
func TestIdleTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		var runs atomic.Int64
		var runner atomic.Pointer[Runner]
		idler := Kind{Name: "idler", Run: func(_ context.Context, job *Job) (Step, error) {
			if runs.Add(1) == 1 {
				runner.Load().WakeTask(job.Partition, job.Task.ID) // Simulate new work arriving during the step.
			}
			return Step{Idle: true, NotBefore: job.Now.Add(time.Hour)}, nil
		}}
		ran := func(want int64) {
			t.Helper()
			waittest.Until(t, "the task has run", func() bool { return runs.Load() >= want })
			w.put(someApp, "count", entity.Idle) // Creating another task wakes the runner.
			waittest.Until(t, "another task is done", func() bool { return len(w.tasks(appPartition, entity.TaskReady)) == 1 })
			if n := runs.Load(); n != want {
				t.Errorf("the task ran %d times, want %d", n, want)
			}
		}
		r, stop := w.run(nil, idler, countingKind(1))
		runner.Store(r)
		id := w.put(someApp, "idler", entity.Normal)
		ran(2)
		r.WakeTask(appPartition, id)
		ran(3)
		before, _ := w.task(appPartition, id)
		if before.Revision != 0 || before.Step != 0 {
			t.Errorf("the task was changed: %+v", before)
		}
		w.do(appPartition, someApp, command.StepTask{ID: id, NotBefore: 1})
		ran(4)
		stop()
		_, stop = w.run(nil, idler, countingKind(1))
		ran(5)
		stop()
	})
}

func TestPeriodicTaskInTheFarFutureIsRescheduled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		kind := ExpireTokens()
		id := PeriodicTaskID(kind.Name)
		w.do(appPartition, entity.NoApp, command.PutTask{Task: command.NewTask{
			ID: id, Kind: kind.Name, Priority: entity.Idle, NotBefore: time.Now().AddDate(1, 0, 0).UnixMilli(),
		}})
		_, stop := w.run(pollRarely, kind)
		defer stop()
		waittest.Pass(time.Minute)
		if task, _ := w.task(appPartition, id); task.NotBefore > time.Now().Add(defaultMaxDelay).UnixMilli() {
			t.Errorf("the task was not rescheduled: %+v", task)
		}
	})
}
