package tasks

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestTaskOfRemovedKindFinishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		_, stop := w.run(pollRarely, Removed(entity.TaskUpgradeSearch))
		defer stop()
		id := PeriodicTaskID(entity.TaskUpgradeSearch)
		for range 2 { // A leader of release 0.3 creates the task again.
			put := command.PutTask{Task: command.NewTask{ID: id, Kind: entity.TaskUpgradeSearch, Priority: entity.Idle}}
			if out, err := w.ProposeIn(t.Context(), appPartition, command.Command{Time: time.Now().UnixMilli(), Op: put}); err != nil || out.Fault != nil {
				t.Fatal(err, out.Fault)
			}
			waittest.Pass(time.Hour)
			if task, exists := w.task(appPartition, id); exists {
				t.Errorf("task still exists: %+v", task)
			}
		}
	})
}
