package tasks

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/waittest"
)

func TestOldSearchIndexesAreRebuilt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		check := func(app entity.AppID, name string, want bool) {
			t.Helper()
			v := w.Machines.View(appPartition)
			defer v.Close()
			if s, _, err := storage.SettingsByName(v, app, name); err != nil || s.HasOldSearch() != want {
				t.Errorf("application %d, %s: got settings %+v and error %v", app, name, s, err)
			}
		}
		declare := func(app entity.AppID, name string) {
			w.ProposeIn(t.Context(), appPartition, command.Command{App: app, Protocol: 11, Budget: command.DefaultBudget, Op: command.Configure{
				Collections: []command.CollectionChange{{
					Settings: command.PutSettings{Collection: name, Task: entity.NewID()}, Changed: command.ModelSearch, Model: entity.Model{Search: []string{"name"}},
				}},
			}})
			check(app, name, true)
		}
		declare(someApp, "items")
		declare(someApp, "empties")
		w.create(0, 300)
		_, stop := w.run(pollRarely, UpgradeSearch(), Reindex())
		defer stop()
		waittest.Pass(time.Minute)
		check(someApp, "items", false)
		check(someApp, "empties", false)

		declare(someApp+1, "items") // A moved application also arrives after the first sweep.
		waittest.Pass(searchSweepInterval)
		check(someApp+1, "items", false)
		entries := w.Entries(appPartition)
		if waittest.Pass(time.Hour); w.Entries(appPartition) != entries {
			t.Error("idle sweeps wrote to the log")
		}
	})
}
