package tasks

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

func TestUnlistedRulesAreUpgraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		_, stop := w.run(pollRarely, UpgradeRules())
		defer stop()
		r, text, err := rule.Parse("owner.isPaid = true", nil)
		if err != nil {
			t.Fatal(err)
		}
		save := command.PutSettings{
			Collection: "posts", Task: entity.NewID(), Stamp: new(`{"owner":"${user}"}`),
			Rules: &entity.RowRules{entity.RuleCreate: {Text: text, Tree: r.Tree()}},
		}
		waittest.Pass(time.Minute)
		for _, app := range []entity.AppID{someApp + 1, someApp} { // Both arrive after a sweep.
			out, err := w.ProposeIn(t.Context(), appPartition, command.Command{App: app, Time: time.Now().UnixMilli(), Op: save})
			if err != nil || out.Fault != nil {
				t.Fatal(err, out.Fault)
			}
			unlistDependent(t, w.Machines, app)
			for _, want := range [][]entity.RulePath{nil, {{Path: "isPaid", Rule: entity.RuleCreate, Single: true}}} {
				view := w.Machines.View(appPartition)
				s, _, err := storage.SettingsByName(view, app, "users")
				err = errors.Join(err, view.Close())
				if err != nil || !slices.Equal(s.Dependents[0].Paths, want) {
					t.Errorf("got %+v, %v; want the paths %v", s.Dependents, err, want)
				}
				waittest.Pass(time.Hour)
			}
		}
	})
}

// unlistDependent gives the dependent of the collection users the form that release 0.3 stored.
func unlistDependent(t *testing.T, m *nodetest.Machines, app entity.AppID) {
	t.Helper()
	synctest.Wait() // The task runner must be idle.
	view := m.View(appPartition)
	c, _, idErr := storage.ReadCollectionID(view, app, "users")
	s, err := storage.ReadSettings(view, app, c)
	if err := errors.Join(idErr, err, view.Close()); err != nil {
		t.Fatal(err)
	}
	s.Dependents[0].Paths = nil
	s.Dependents[0].Listed = false
	m.Edit(appPartition, func(b *storage.Batch) {
		b.Set(keys.AppendSettings(nil, appPartition, app, c), entity.AppendSettings(nil, &s))
	})
}
