package raftfsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// failingBatch returns a batch whose last operation is always rejected.
func failingBatch(rng *rand.Rand, now int64) command.Command {
	batch := randomBatch(rng, now)
	batch.Ops = append(batch.Ops, command.DeleteEntity{Collection: "nowhere", Target: command.Target{ID: idOf(1000)}})
	return command.Command{Time: now, App: entity.AppID(16 + rng.IntN(2)), Op: batch}
}

// TestRejectedBatchesHaveNoEffect generates random logs and, for one replica only, inserts Batch
// commands that are certain to be rejected. After each log entry, that replica must have the same
// state as the replicas that never received those commands, regardless of how Raft groups the
// entries.
func TestRejectedBatchesHaveNoEffect(t *testing.T) {
	undone := 0
	for seed := range uint64(max(3, *manyLogs/8)) {
		rng := rand.New(rand.NewPCG(seed, 35))
		log := randomLog(rng, 20+rng.IntN(60), testWindow)
		with := make([]*raft.Log, len(log))
		positions := map[uint64][]int{} // positions of the original commands within each entry
		for i, entry := range log {
			with[i] = entry
			if entry.Type != raft.LogCommand {
				continue
			}
			cmds, err := command.DecodeEntry(entry.Data)
			if err != nil {
				t.Fatal(err)
			}
			var all []command.Command
			for _, cmd := range cmds {
				for range rng.IntN(3) {
					all = append(all, failingBatch(rng, cmd.Time))
					undone++
				}
				positions[entry.Index] = append(positions[entry.Index], len(all))
				all = append(all, cmd)
			}
			with[i] = entryOf(entry.Index, append(all, failingBatch(rng, cmds[0].Time))...)
		}
		plain, other, cut := newReplica(t), newReplica(t), newReplica(t)
		want, all, ignored := map[uint64][]command.Outcome{}, map[uint64][]command.Outcome{}, map[uint64][]command.Outcome{}
		for from := 0; from < len(log); {
			to := min(from+1+rng.IntN(12), len(log))
			plain.apply(log[from:to], rng, 1, want)
			other.apply(with[from:to], rng, 12, all)
			if plain.digest() != other.digest() {
				t.Fatalf("seed %d: digests differ at entry %d", seed, log[to-1].Index)
			}
			from = to
		}
		cut.apply(with, rng, 40, ignored)
		if plain.digest() != cut.digest() {
			t.Errorf("seed %d: digests differ when the log is batched differently", seed)
		}
		got := map[uint64][]command.Outcome{}
		for index, positions := range positions {
			for _, at := range positions {
				got[index] = append(got[index], all[index][at])
			}
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("seed %d: outcomes (-without +with rejected batches):\n%s", seed, d)
		}
		other.clean()
		plain.stop()
		other.stop()
		cut.stop()
		if t.Failed() {
			return
		}
	}
	t.Logf("%d batches were taken back", undone)
}

var items = command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}

// newItem returns an operation that creates item n.
func newItem(n int, json string) command.CreateEntities {
	return command.CreateEntities{Rules: items, Items: []command.NewEntity{{ID: idOf(n), Created: 5, JSON: []byte(json)}}}
}

// changeItem returns an operation that patches the item with the given name.
func changeItem(name, patch string) command.UpdateEntity {
	return command.UpdateEntity{Rules: items, Target: command.Target{Aliases: []command.Alias{{Property: "name", Value: name}}}, Patch: []byte(patch)}
}

// run applies an operation to the test application (ID 16) and returns its outcome.
func (f *fixture) run(op command.Op) command.Outcome {
	f.t.Helper()
	return f.apply(command.Command{Time: 1000, App: 16, Op: op})[0]
}

func wantFault(t *testing.T, out command.Outcome, code fault.Code, message string) {
	t.Helper()
	if out.Fault == nil || out.Fault.Code != code || out.Fault.Message != message {
		t.Errorf("the outcome is %v, want %s: %s", out.Fault, code, message)
	}
}

// TestOneOfTwoWritersSucceeds verifies that only one of two conditional writes based on the same
// version succeeds.
func TestOneOfTwoWritersSucceeds(t *testing.T) {
	f := newFixture(t, 3, 0)
	read := f.run(newItem(1, `{"name":"milk","stock":2}`)).Entities[0].ETag()
	change := func(patch string) command.Op {
		return command.When{Versions: []entity.ETag{{}, read}, Op: changeItem("milk", patch)}
	}
	first := f.run(change(`{"price":3}`))
	if first.Fault != nil || string(first.Entities[0].JSON) != `{"name":"milk","stock":2,"price":3}` {
		t.Fatalf("first writer: unexpected outcome %+v", first)
	}
	wantFault(t, f.run(change(`{"price":4}`)), fault.PreconditionFailed, "item milk is at version "+first.Entities[0].ETag().String())
	create := command.UpdateEntity{Rules: items, Target: command.Target{ID: idOf(1)}, Create: &command.NewEntity{ID: idOf(1), JSON: []byte(`{}`)}}
	wantFault(t, f.run(command.When{Absent: true, Op: create}), fault.PreconditionFailed, "item "+idOf(1).String()+" exists")
	sold := atLeast(3)
	wantFault(t, f.run(command.When{If: sold.tree, Op: command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}}}),
		fault.PreconditionFailed, "entity "+idOf(1).String()+": stock >= 3 does not hold")
	create.Target.ID, create.Create.ID = idOf(2), idOf(2)
	wantFault(t, f.run(command.When{If: sold.tree, Op: create}), fault.ServiceResourceNotFound, "no such entity in collection items")
	if out := f.run(command.When{Absent: true, Op: create}); !out.Created {
		t.Errorf("create-if-absent did not create the entity: %+v", out)
	}
	wantFault(t, f.run(command.When{If: "rubbish", Op: create}), fault.IllegalArgument, "malformed condition")
	f.mustVerify()
}

// TestBatchReportsItsSteps verifies the per-operation results of a batch, and that a retry returns
// the same results even after the entities have changed.
func TestBatchReportsItsSteps(t *testing.T) {
	f := newFixture(t, 3, 0)
	f.run(newItem(1, `{"name":"milk","stock":2}`))
	target := func(n int) command.Ref { return command.Ref{Collection: "items", Target: command.Target{ID: idOf(n)}} }
	cmd := command.Command{Request: requestOf(1), Time: 1000, App: 16, Op: command.Batch{Ops: []command.Op{
		newItem(2, `{"name":"tea"}`),
		command.When{If: atLeast(1).tree, Add: []command.Addend{{Property: "stock", By: entity.Int(-1)}}, Op: changeItem("milk", `{}`)},
		command.When{Op: command.UpdateEntity{Rules: items, Target: command.Target{ID: idOf(1)}}},
		command.Connect{Source: target(1), Verb: "likes", Target: target(2)},
		command.Disconnect{Source: target(1), Verb: "likes", Targets: []command.Ref{target(2)}},
		command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(2)}},
		newItem(3, `{"name":"tea"}`), // An earlier operation deleted the entity named "tea", so the name can be reused.
	}}}
	want := command.Outcome{Handled: 7, Steps: []command.Step{
		{Action: command.Created, ID: idOf(2), ETag: entity.ETag{Rev: 2, Modified: 5}},
		{Action: command.Changed, ID: idOf(1), ETag: entity.ETag{Rev: 3, Modified: 1000}, Added: []string{"1"}},
		{Action: command.Checked, ID: idOf(1), ETag: entity.ETag{Rev: 3, Modified: 1000}},
		{Action: command.Connected, ID: idOf(2)},
		{Action: command.Disconnected, ID: idOf(2)},
		{Action: command.Deleted, ID: idOf(2)},
		{Action: command.Created, ID: idOf(3), ETag: entity.ETag{Rev: 4, Modified: 5}},
	}}
	if d := cmp.Diff(want, f.apply(cmd)[0], ignoreWork); d != "" {
		t.Errorf("first attempt (-want +got):\n%s", d)
	}
	f.run(changeItem("milk", `{"stock":7}`))
	if d := cmp.Diff(want, f.apply(cmd)[0], ignoreWork); d != "" {
		t.Errorf("second attempt (-want +got):\n%s", d)
	}
	f.mustVerify()
}

func TestBatchesAreLimited(t *testing.T) {
	f := newFixture(t, 3, 0)
	var ops []command.Op
	for n := range command.MaxBatch + 1 {
		ops = append(ops, newItem(n+1, `{}`))
	}
	wantFault(t, f.run(command.Batch{}), fault.IllegalArgument, "batch must contain 1 to 500 operations (got 0)")
	wantFault(t, f.run(command.Batch{Ops: ops}), fault.IllegalArgument, "batch must contain 1 to 500 operations (got 501)")
	if out := f.run(command.Batch{Ops: ops[1:]}); out.Fault != nil || len(out.Steps) != command.MaxBatch {
		t.Errorf("500 operations: %v", out.Fault)
	}
	two := newItem(1001, `{}`)
	two.Items = append(two.Items, command.NewEntity{ID: idOf(1002), JSON: []byte(`{}`)})
	for name, op := range map[string]command.Op{"two entities": two, "no target": command.Disconnect{}} {
		if out := f.run(command.Batch{Ops: []command.Op{ops[0], op}}); out.Fault == nil || out.Fault.Code != fault.IllegalArgument || out.Handled != 2 {
			t.Errorf("%s: %+v", name, out)
		}
	}
	before := f.digest()
	const tooLarge = "batch is too large: its entities must total at most 100000 index entries and 8388608 bytes"
	numbers := make([]string, 8000)
	for i := range numbers {
		numbers[i] = fmt.Sprint(i)
	}
	many, long := `{"a":[`+strings.Join(numbers, ",")+`]}`, `{"a":"`+strings.Repeat("x", 4_900_000)+`"}`
	var indexed []command.Op
	for n := range 13 {
		indexed = append(indexed, newItem(2001+n, many))
	}
	for _, ops := range [][]command.Op{indexed, {newItem(2001, long), newItem(2002, long)}} {
		out := f.run(command.Batch{Ops: ops})
		if wantFault(t, out, fault.RequestTooLarge, tooLarge); out.Handled != 0 {
			t.Errorf("error was attributed to operation %d, want 0", out.Handled)
		}
		if out := f.run(command.Batch{Ops: ops[:1]}); out.Fault != nil {
			t.Errorf("single operation: %v", out.Fault)
		}
		f.run(command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(2001)}})
	}
	if f.mustVerify(); before == f.digest() {
		t.Error("nothing was written")
	}
}

// TestBatchSharesEdgeCleanupQuota verifies that a batch removes no more edges of deleted entities
// than a single command may, and that tasks remove the remainder.
func TestBatchSharesEdgeCleanupQuota(t *testing.T) {
	f := newFixture(t, 3, 0)
	ref := func(n int) command.Ref { return command.Ref{Collection: "items", Target: command.Target{ID: idOf(n)}} }
	const each = 700
	for n := range each + 4 {
		f.run(newItem(n+1, `{}`))
	}
	var deletions []command.Op
	for hub := 1; hub <= 4; hub++ {
		for n := range each {
			f.run(command.Connect{Source: ref(hub), Verb: "likes", Target: ref(5 + n)})
		}
		deletions = append(deletions, command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(hub)}})
	}
	if out := f.run(command.Batch{Ops: deletions}); out.Fault != nil {
		t.Fatal(out.Fault)
	}
	edges, tasks := 0, 0
	v := f.state.View(3)
	it, err := v.Scan(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		if direction, _, _, _, _, ok := keys.DecodeEdge(it.Key()); ok && direction == keys.Outbound {
			edges++
		}
		if _, ok := keys.DecodeQueued(it.Key()); ok {
			tasks++
		}
	}
	if err := errors.Join(it.Err(), it.Close(), v.Close()); err != nil {
		t.Fatal(err)
	}
	if left := 4*each - maxDropped; edges != left || tasks != 2 {
		t.Errorf("%d connections and %d tasks are left, want %d and 2", edges, tasks, left)
	}
}
