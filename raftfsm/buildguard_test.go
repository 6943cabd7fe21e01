package raftfsm

import (
	"cmp"
	"errors"
	"testing"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/storage/entity"
)

// costlyItems is the number of entities in [newBuildingFixture]. Their copies cost more than twice
// the limit of one command.
const costlyItems = 20

// newBuildingFixture returns a fixture with a pending build, whose copy has 10,000 index entries
// for each of the items 1 to costlyItems.
func newBuildingFixture(t *testing.T) *fixture {
	f := newFixture(t, testPartition, 0)
	for id := 1; id <= costlyItems; id++ {
		f.createItem(id, `{"a":[1,2,3,4,5],"b":[1,2,3,4,5],"c":[1,2,3,4,5],"d":[1,2,3,4,5]}`)
	}
	settings := compositeSettings()
	settings.Collection = "items"
	settings.Task = idOf(900)
	configure := command.Configure{Collections: []command.CollectionChange{{Settings: settings}}}
	f.must(command.SubmitDeployment{Ops: []command.Op{configure}, Migrated: []string{"items"}})
	collection := f.peek("items").ID
	for seq := entity.Seq(1); seq <= costlyItems; seq++ {
		f.must(command.BuildStep{Deployment: 1, Collection: collection, Scans: true, After: seq - 1, Items: []command.BuildItem{{Seq: seq, Rev: seq}}})
	}
	return f
}

// admit returns the guard's decision about a log entry, and checks that it has changed nothing.
func (f *fixture) admit(cmds ...command.Command) Admission {
	f.t.Helper()
	var encoded [][]byte
	for _, cmd := range cmds {
		cmd = commandtest.At(cmp.Or(f.protocol, entity.Protocol), cmd)
		encoded = append(encoded, command.AppendCommand(nil, &cmd))
	}
	digest, requests := f.digest(), f.machine.window.Len()
	held := 0
	guard := NewBuildGuard(f.machine, func() func() {
		held++
		return func() { held-- }
	})
	admission := guard.Admit(encoded)
	if f.digest() != digest || f.machine.window.Len() != requests || held != 0 {
		f.t.Fatal("the guard has changed the machine, or has not released its memory")
	}
	return admission
}

// deleteItems returns a request that applies the given operations, and then deletes a range of
// items.
func deleteItems(request, first, last int, before ...command.Op) command.Command {
	batch := command.Batch{Ops: before}
	for id := first; id <= last; id++ {
		batch.Ops = append(batch.Ops, command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(id)}})
	}
	return command.Command{Request: requestOf(request), Time: 5000, App: entity.FirstApp, Op: batch}
}

func TestBuildGuard(t *testing.T) {
	t.Parallel()
	f := newBuildingFixture(t)
	if got := f.admit(deleteItems(101, 1, costlyItems)); got.Admitted != 1 || got.Uncharged != nil {
		t.Errorf("got %+v under the current protocol, want the batch admitted without a check", got)
	}
	f.protocol = 13

	t.Run("ends an entry of single writes early", func(t *testing.T) {
		var cmds []command.Command
		for id := 1; id <= costlyItems; id++ {
			cmds = append(cmds, deleteItems(id, id, id))
		}
		got := f.admit(cmds...)
		if got.Admitted < 1 || got.Admitted > 3 || got.Rejection != nil {
			t.Errorf("got %+v, want 1 to 3 admitted commands and no rejection", got)
		}
	})

	t.Run("rejects a batch that an earlier command enables", func(t *testing.T) {
		create := command.Command{Request: requestOf(100), Time: 5000, App: entity.FirstApp, Op: creationIn("notes", 100, "{}")}
		batch := deleteItems(101, 1, costlyItems, command.DeleteEntity{Collection: "notes", Target: command.Target{ID: idOf(100)}})
		if got := f.admit(batch); got.Admitted != 1 {
			t.Errorf("got %+v for a batch whose first operation fails, want it admitted", got)
		}
		got := f.admit(create, batch, create)
		if got.Admitted != 1 || !errors.Is(got.Rejection, command.ErrBuildLimit) || got.Uncharged[1] < maxCopyWork {
			t.Errorf("got %+v, want the batch rejected and charged", got)
		}
	})

	t.Run("admits the retry of an applied batch", func(t *testing.T) {
		applied := command.Command{Request: requestOf(102), Time: 5000, App: entity.FirstApp, Op: creationIn("notes", 102, "{}")}
		f.apply(applied)
		if got := f.admit(deleteItems(102, 1, costlyItems)); got.Admitted != 1 {
			t.Errorf("got %+v, want the retry admitted", got)
		}
	})

	t.Run("does not limit an entry that is already in the log", func(t *testing.T) {
		if out := f.apply(deleteItems(101, 1, costlyItems))[0]; out.Fault != nil {
			t.Error(out.Fault)
		}
		f.mustVerify()
	})
}
