package raftfsm

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// entryAt returns a log entry with a command whose header has the given protocol, or none for 0.
func entryAt(version uint32, index uint64, app entity.AppID, op command.Op) *raft.Log {
	cmd := command.Command{Request: requestOf(int(index)), App: app, Protocol: version, Budget: command.DefaultBudget, Op: op}
	return &raft.Log{Index: index, Term: 1, Data: command.AppendEntry(nil, []command.Command{cmd})}
}

func TestOldCommandHalts(t *testing.T) {
	for version, ops := range map[uint32][]command.Op{
		0:  {newItem(1, `{}`), command.SetProtocol{Version: 13}, command.PutMember{Member: entity.Member{State: entity.Active}}},
		12: {newItem(1, `{}`), command.SetProtocol{Version: 12}},
	} {
		for _, op := range ops {
			f := newFixture(t, testPartition, 0)
			before := f.dump()
			f.machine.Apply(entryAt(version, 1, 16, op))
			if !errors.Is(f.halted, protocol.ErrOldData) || !maps.Equal(before, f.dump()) {
				t.Errorf("%T of protocol %d: halted with %v, want a halt without an effect", op, version, f.halted)
			}
		}
	}
}

// TestStartupCommandsOfProtocol12AreApplied covers the commands that a node of release 0.4 proposes
// before it has read the cluster's protocol. That release computed the expected results.
func TestStartupCommandsOfProtocol12AreApplied(t *testing.T) {
	f := newFixture(t, entity.System, 0)
	member := entity.Member{ID: "n1~0a1b2c3d", State: entity.Active}
	place := command.SetPlacements{Placements: []entity.Placement{
		{Partition: 1, Version: 1, Next: 2, Replicas: []entity.Replica{{Node: member.ID, Number: 1, Voter: true}}},
	}}
	var results strings.Builder
	for _, op := range []command.Op{
		command.TermStart{}, command.InitCluster{Cluster: entity.Cluster{ID: idOf(1)}}, command.PutMember{Member: member},
		command.SetProtocol{Version: 13}, place, place, command.OpenPartitions{Partitions: []entity.Partition{1}},
		command.SetMemberDown{ID: member.ID, Since: 1000}, command.SetMemberState{ID: member.ID, State: entity.Removed},
		command.PutMember{Member: member},
	} {
		entry := entryAt(12, f.index+1, entity.Management, op)
		for range 2 { // The second entry is a retry.
			f.index++
			entry.Index = f.index
			outcomes, _ := f.machine.Apply(entry).([]command.Outcome)
			if f.halted != nil {
				t.Fatalf("%T: %v", op, f.halted)
			}
			fmt.Fprintf(&results, "%T: work %d, error %v\n", op, outcomes[0].Work, outcomes[0].Fault)
		}
	}
	fmt.Fprintf(&results, "digest %x\n", f.digest())
	goldentest.Compare(t, "startup12.golden", results.String())
}

func TestStoreWithUnappliedOldCommandIsRejected(t *testing.T) {
	store := storagetest.Open(t, storagetest.NewDisk())
	if err := store.Adopt(testPartition, 1); err != nil {
		t.Fatal(err)
	}
	log := valueOrPanic(raftlog.Open(store, testPartition))
	for _, entry := range []*raft.Log{
		entryAt(0, 1, entity.NoApp, command.TermStart{}),
		entryAt(12, 2, entity.Management, command.SetProtocol{Version: 13}),
		entryAt(12, 3, 16, newItem(1, `{}`)),
	} {
		_, err := CheckStore(store)
		if err := errors.Join(err, log.StoreLog(entry)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := CheckStore(store); !errors.Is(err, protocol.ErrOldData) || !strings.Contains(err.Error(), "Trellis 0.4") {
		t.Errorf("got %v, want an error for the old command", err)
	}

	b := store.State().NewBatch(testPartition)
	b.SetApplied(3)
	if err := errors.Join(b.Commit(), b.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := CheckStore(store); err != nil {
		t.Errorf("after the command was applied: %v", err)
	}
}

func TestOldSearchIndexIsRebuilt(t *testing.T) {
	for _, isRebuilding := range []bool{false, true} { // Release 0.3 leaves the old index in an older plan.
		f := newFixture(t, testPartition, 0)
		f.setSearch("a")
		f.do(newItem(1, `{"a":"tea"}`), "")
		f.do(newItem(2, `{"a":"coffee"}`), "")
		if isRebuilding {
			f.setSearch("a", "b")
		}
		f.editSettings("items", func(s *entity.Settings) {
			plan := &s.Plan
			if isRebuilding {
				plan = &s.Older[0]
			}
			plan.Constraints[0].AllScripts = false
		})
		if err := errors.Join(DropOldSearch(f.state, testPartition), DropOldSearch(f.state, testPartition)); err != nil {
			t.Fatal(err)
		}
		f.editSettings("items", func(*entity.Settings) {}) // This discards the cached settings.
		wantTerms := func(step string, want int) {
			t.Helper()
			terms := 0
			view := f.state.View(testPartition)
			lower, upper := keys.KindRange(testPartition, entity.FirstApp, keys.KindSearch)
			if err := view.While(lower, upper, func(_, _ []byte) (bool, error) { terms++; return true, nil }); err != nil {
				t.Fatal(err)
			}
			report, err := verify.Partition(t.Context(), view)
			if err := errors.Join(err, view.Close()); err != nil || report.Found > 0 || terms != want {
				t.Errorf("%s: got %d terms, want %d; verification: %v %v", step, terms, want, err, report.Problems)
			}
		}
		f.do(patchItem(1, `{"a":"green tea"}`), "")
		f.do(command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(2)}}, "")
		wantTerms("without the index", 0)

		f.do(command.Reindex{Collection: "items", Task: idOf(2000)}, "")
		f.do(command.ReindexStep{Collection: "items", Seqs: []entity.Seq{1}}, "")
		wantTerms("after the reindex", 2)
		if s := f.settings("items"); s.LacksSearch() || s.Plan.LacksSymbols() || len(s.Older) > 0 {
			t.Errorf("settings after the reindex: %+v", s)
		}
	}
}
