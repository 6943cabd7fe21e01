package tasks

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func TestJobsOnS3AreFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, entity.System, appPartition)
		defer w.Close()
		type storedJob struct {
			p           entity.Partition
			app         entity.AppID
			kind        entity.JobKind
			task        string
			state, want entity.JobState
		}
		jobs := map[entity.ID]storedJob{
			entity.NewID(): {appPartition, someApp, entity.JobImport, entity.TaskImport, entity.JobStarted, entity.JobFailed},
			entity.NewID(): {appPartition, someApp, entity.JobImport, entity.TaskImport, entity.JobFinished, entity.JobFinished},
			entity.NewID(): {appPartition, someApp, entity.JobImport, entity.TaskImportFile, entity.JobStarted, entity.JobStarted},
			entity.NewID(): {entity.System, entity.Management, entity.JobExport, entity.TaskExport, entity.JobCreated, entity.JobFailed},
			entity.NewID(): {entity.System, entity.Management, entity.JobExport, "", entity.JobStarted, entity.JobFailed},
		}
		for id, j := range jobs {
			w.do(j.p, j.app, command.PutJob{Job: entity.Job{ID: id, Kind: j.kind, State: j.state}})
			if j.task != "" {
				w.do(j.p, j.app, command.PutTask{Task: command.NewTask{ID: id, Kind: j.task, Priority: entity.Idle, Body: []byte("key")}})
			}
		}
		ofApplication := w.put(someApp, entity.TaskExport, entity.Idle)
		_, stop := w.run(pollRarely, FailStoreJobs())
		defer stop()
		waittest.Pass(time.Minute)

		if _, exists := w.task(appPartition, ofApplication); exists {
			t.Error("the export of one application has kept its task")
		}
		for id, j := range jobs {
			view := w.Machines.View(j.p)
			got, _, err := tables.Jobs.In(j.app).Get(view, id)
			_, hasTask := w.task(j.p, id)
			if err := errors.Join(err, view.Close()); err != nil || got.State != j.want || hasTask != (j.task == entity.TaskImportFile) {
				t.Errorf("%+v: got the state %s, a task: %t, %v", j, got.State, hasTask, err)
			}
		}
	})
}
