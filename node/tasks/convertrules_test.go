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

func TestUpgradeRulesMarksKeysOfNegatedSubqueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		r, text, err := rule.Parse("room not in (select room from bans)", nil)
		if err != nil {
			t.Fatal(err)
		}
		save := command.Configure{Collections: []command.CollectionChange{
			{Settings: command.PutSettings{Collection: "bans"}, Model: entity.Model{Keys: [][]string{{"room"}, {"code"}}}, Changed: command.ModelKeys},
			{Settings: command.PutSettings{Collection: "posts", Rules: &entity.RowRules{entity.RuleCreate: {Text: text, Tree: r.Tree()}}}},
		}}
		out, err := w.ProposeIn(t.Context(), appPartition, command.Command{App: someApp, Time: time.Now().UnixMilli(), Op: save})
		if err != nil || out.Fault != nil {
			t.Fatal(err, out.Fault)
		}
		read := func() (entity.CollectionID, entity.Settings) {
			view := w.Machines.View(appPartition)
			c, _, idErr := storage.ReadCollectionID(view, someApp, "bans")
			s, err := storage.ReadSettings(view, someApp, c)
			if err := errors.Join(idErr, err, view.Close()); err != nil {
				t.Fatal(err)
			}
			return c, s
		}
		c, s := read()
		s.Plan.Constraints = slices.Clone(s.Plan.Constraints)
		for i := range s.Plan.Constraints {
			s.Plan.Constraints[i].ListsExempt = false // Protocol 13 stores this form.
		}
		w.Machines.Edit(appPartition, func(b *storage.Batch) {
			b.Set(keys.AppendSettings(nil, appPartition, someApp, c), entity.AppendSettings(nil, &s))
		})

		_, stop := w.run(pollRarely, UpgradeRules())
		defer stop()
		waittest.Pass(time.Hour)
		_, s = read()
		for _, k := range s.Plan.Constraints {
			if want := k.Properties[0] == "room"; k.ListsExempt != want {
				t.Errorf("key %v lists exempt entities = %v, want %v", k.Properties, k.ListsExempt, want)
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
