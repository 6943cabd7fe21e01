package raftfsm

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

func residenceOp(state entity.ResidenceState, attempt uint32) command.SetResidence {
	return command.SetResidence{App: entity.FirstApp, State: state, Attempt: attempt, Sequence: 1, Index: 1000 * uint64(attempt)}
}

func loadOp(attempt uint32, changes ...command.KeyChange) command.LoadKeys {
	var chunk command.KeyChunk
	for _, c := range changes {
		chunk.Add(c)
	}
	return command.LoadKeys{Attempt: attempt, Sequence: 1, Data: chunk.Compress()}
}

func TestMoveIsIndependentOfBatchBoundaries(t *testing.T) {
	const app = entity.FirstApp
	source := newFixture(t, testPartition+1, 0)
	for _, op := range []command.Op{newItem(1, `{"a":1}`), command.KeepChanges{Collection: "items", Until: 5000}, newItem(2, `{"b":1}`)} {
		source.mustApply(app, op)
	}
	var copied []command.KeyChange
	for _, s := range storage.MovingSpans(testPartition+1, app) {
		source.view().Each(s.Lower, s.Upper, func(key, value []byte) error {
			copied = append(copied, command.KeyChange{Op: command.KeySet, Key: slices.Clone(key), Value: slices.Clone(value)})
			return nil
		})
	}
	var entries []*raft.Log
	for attempt := uint32(1); attempt < 6; attempt += 2 {
		for _, op := range []command.Op{
			residenceOp(entity.ResidenceFenced, attempt), residenceOp(entity.ResidenceGone, attempt),
			residenceOp(entity.ResidenceIncoming, attempt+1), loadOp(attempt+1, copied...), residenceOp(entity.ResidenceActive, attempt+1), command.TermStart{},
		} {
			n := 10 + 2*len(entries)
			var cmds []command.Command
			for _, op := range []command.Op{newItem(n, `{"c":1}`), op, newItem(n+1, `{"d":1}`)} {
				cmds = append(cmds, command.Command{App: app, Protocol: protocol.Newest, Budget: command.DefaultBudget, Op: op})
			}
			entries = append(entries, entryOf(uint64(len(entries)+1), cmds...))
		}
	}
	var want storage.Digest
	for _, most := range []int{1, 3, 5, 8, 1000} {
		f := newFixture(t, testPartition, 0)
		for rest := entries; len(rest) > 0; {
			n := min(len(rest), 1+rand.N(most))
			f.machine.ApplyBatch(rest[:n])
			rest = rest[n:]
		}
		if f.mustVerify(); most == 1 {
			want = f.digest()
		}
		if index, _ := storage.AppIndex(f.view(), app); f.digest() != want || f.count("items") != 4 || index != 6001 {
			t.Errorf("batches of up to %d entries: %d items, application index %d, digest %v; want 4, 6001 and %v", most, f.count("items"), index, f.digest(), want)
		}
	}
}

func TestDelayedMoveCommandsAreRejected(t *testing.T) {
	const app = entity.FirstApp
	f := newFixture(t, testPartition, 0)
	own, end := keys.AppRange(testPartition, app)
	f.mustApply(app, newItem(1, `{}`))
	f.mustApply(app, command.PutTask{Task: command.NewTask{ID: idOf(7), Kind: "k"}})
	f.wantRejected(app, fault.Conflict, residenceOp(entity.ResidenceIncoming, 1))
	f.mustApply(app, residenceOp(entity.ResidenceFenced, 1))
	f.wantRejected(entity.NoApp, fault.Conflict, command.CancelTask{ID: idOf(7)})
	f.mustApply(app, residenceOp(entity.ResidenceActive, 1))
	for _, op := range []command.Op{residenceOp(entity.ResidenceFenced, 1), residenceOp(entity.ResidenceGone, 1), residenceOp(entity.ResidenceIncoming, 2), loadOp(1)} {
		f.wantRejected(app, fault.Conflict, op)
	}
	f.mustApply(app, residenceOp(entity.ResidenceFenced, 2))
	f.mustApply(app, residenceOp(entity.ResidenceIncoming, 3))
	for _, op := range []command.Op{residenceOp(entity.ResidenceActive, 3), residenceOp(entity.ResidenceGone, 2), loadOp(2), command.LoadKeys{Attempt: 3, Sequence: 2}} {
		f.wantRejected(app, fault.Conflict, op)
	}
	for _, c := range []command.KeyChange{
		{Op: command.KeySet, Key: end},
		{Op: command.KeyDelete, Key: keys.AppendApplied(nil, testPartition)},
		{Op: command.KeyDeleteRange, Key: own, Value: append(end, 1)},
		{Op: command.KeySet, Key: keys.AppendQueued(nil, testPartition, keys.Queued{State: entity.TaskReady, Priority: entity.Idle, App: app})},
		{Op: command.KeySet},
	} {
		f.wantRejected(app, fault.IllegalArgument, loadOp(3, command.KeyChange{Op: command.KeySet, Key: append(own, 1)}, c))
	}
	f.mustApply(entity.NoApp, command.CountUsage{App: app})
	if size := f.sizeOf(own, end) + f.sizeOf(tables.Tasks.Range(testPartition)); size != 0 {
		t.Errorf("the incoming copy has %d bytes, want none", size)
	}
}

func TestRepairReconcilesResidences(t *testing.T) {
	const app, here, other = entity.FirstApp, testPartition, testPartition + 1
	for name, tc := range map[string]struct {
		move  entity.Move
		state entity.ResidenceState
		keeps bool
	}{
		"source lost its fence":      {entity.Move{From: here, To: other, State: entity.MoveMoved}, entity.ResidenceFenced, true},
		"source lost its cleanup":    {entity.Move{From: here, To: other, State: entity.MoveDone}, entity.ResidenceGone, false},
		"target lost its activation": {entity.Move{From: other, To: here, State: entity.MoveMoved}, entity.ResidenceGone, false},
		"target lost all replicas":   {entity.Move{From: other, To: here, State: entity.MoveDone}, entity.ResidenceActive, false},
	} {
		f := newFixture(t, here, 0)
		f.mustApply(app, newItem(1, `{}`))
		route := tables.Route{Partition: tc.move.To, Attempt: 4}
		tc.move.Attempt = 4
		if err := ReconcileResidences(f.machine.cfg.State, here, Locations{map[entity.AppID]tables.Route{app: route}, map[entity.AppID]entity.Move{app: tc.move}, map[entity.AppID]bool{app: true}}); err != nil {
			t.Fatal(err)
		}
		r, _, _ := tables.Residences.Get(f.view(), app)
		if keeps := f.sizeOf(keys.AppRange(here, app)) > 0; r.State != tc.state || keeps != tc.keeps || route.IsServedBy(r) != r.IsActive() {
			t.Errorf("%s: residence %+v, data kept: %t", name, r, keeps)
		}
	}
}

func FuzzLoadKeys(f *testing.F) {
	lower, upper := keys.AppRange(1, entity.FirstApp)
	f.Add(loadOp(1, command.KeyChange{Op: command.KeyDeleteRange, Key: lower, Value: upper}).Data)
	f.Fuzz(func(t *testing.T, data []byte) {
		target := newFixture(t, testPartition, 0)
		target.mustApply(entity.FirstApp, residenceOp(entity.ResidenceFenced, 1))
		target.mustApply(entity.FirstApp, residenceOp(entity.ResidenceIncoming, 2))
		target.applyOp(entity.FirstApp, command.LoadKeys{Attempt: 2, Sequence: 1, Data: data})
		target.mustApply(entity.FirstApp, residenceOp(entity.ResidenceGone, 2))
		target.mustVerify()
	})
}

func TestObserversAreIndependent(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	var running, stopped int
	defer f.machine.Observe(func(*storage.Batch) { running++ })()
	stop := f.machine.Observe(func(*storage.Batch) { stopped++ })
	stop()
	f.mustApply(entity.FirstApp, newItem(1, `{}`))
	if running == 0 || stopped != 0 {
		t.Errorf("the running observer got %d batches and the stopped one %d, want some and none", running, stopped)
	}
}

func TestFailedSyncRevealsNothing(t *testing.T) {
	const app = entity.FirstApp
	for _, op := range []command.Op{newItem(1, `{}`), residenceOp(entity.ResidenceFenced, 1)} {
		f := newFixture(t, testPartition, 0)
		m, before, failure := f.machine, f.digest(), errors.New("sync failed")
		m.cfg.AwaitDurable = func() error { return failure }
		m.cfg.OnOutcomes = func(*raft.Log, []command.Outcome) bool {
			t.Errorf("%T: OnOutcomes was called", op)
			return true
		}
		if response := m.Apply(entryOf(1, command.Command{App: app, Op: op})); response != nil || !errors.Is(f.halted, failure) {
			t.Errorf("%T: got response %v and halt error %v, want none and %v", op, response, f.halted, failure)
		}
		if m.Applied() != 0 || f.digest() != before || len(m.Residences()) != 0 {
			t.Errorf("%T: applied index %d, residences %v, digest %v; want 0, none and %v", op, m.Applied(), m.Residences(), f.digest(), before)
		}
	}
}
