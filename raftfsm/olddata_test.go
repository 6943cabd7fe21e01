package raftfsm

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// entryAt returns a log entry with a command whose header has the given protocol, or none for 0.
func entryAt(protocol uint32, index uint64, app entity.AppID, op command.Op) *raft.Log {
	cmd := command.Command{Request: requestOf(int(index)), App: app, Protocol: protocol, Budget: command.DefaultBudget, Op: op}
	return &raft.Log{Index: index, Term: 1, Data: command.AppendEntry(nil, []command.Command{cmd})}
}

func TestOldCommandHalts(t *testing.T) {
	for protocol, ops := range map[uint32][]command.Op{
		0:  {newItem(1, `{}`), command.SetProtocol{Version: 13}, command.PutMember{Member: entity.Member{State: entity.Active}}},
		12: {newItem(1, `{}`), command.SetProtocol{Version: 12}},
	} {
		for _, op := range ops {
			f := newFixture(t, testPartition, 0)
			before := f.dump()
			f.machine.Apply(entryAt(protocol, 1, 16, op))
			if !errors.Is(f.halted, entity.ErrOldData) || !maps.Equal(before, f.dump()) {
				t.Errorf("%T of protocol %d: halted with %v, want a halt without an effect", op, protocol, f.halted)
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
		err := errors.Join(CheckStore(store), log.StoreLog(entry))
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := CheckStore(store); !errors.Is(err, entity.ErrOldData) || !strings.Contains(err.Error(), "log entry 3") || !strings.Contains(err.Error(), "Trellis 0.4") {
		t.Errorf("got %v, want an error for the old command", err)
	}

	b := store.State().NewBatch(testPartition)
	b.SetApplied(3)
	if err := errors.Join(b.Commit(), b.Close(), CheckStore(store)); err != nil {
		t.Errorf("after the command was applied: %v", err)
	}
}

// TestOldSearchIndexIsDetected covers the check at startup, and an index that arrives later.
func TestOldSearchIndexIsDetected(t *testing.T) {
	upgrade := command.Reindex{Collection: "items"}
	deletion := command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}}
	for name, test := range map[string]struct {
		op         command.Op
		rebuilding bool // whether only an older plan has the old index
	}{
		"create":                  {op: newItem(2, `{"a":"tea"}`)},
		"update":                  {op: patchItem(1, `{"n":1}`)},
		"delete":                  {op: deletion},
		"upgrade":                 {op: upgrade},
		"delete during a reindex": {deletion, true},
		"reindex":                 {command.ReindexStep{Collection: "items", Seqs: []entity.Seq{1}}, true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, testPartition, 0)
			f.setSearch("a")
			f.do(newItem(1, `{"a":"tea"}`), "")
			if test.rebuilding {
				f.setSearch("a", "b")
			}
			before := f.settings("items")
			f.do(upgrade, "")
			if err := CheckSearchIndexes(f.state, testPartition); err != nil || f.settings("items").Job != before.Job {
				t.Fatalf("current index was rejected or rebuilt: %v", err)
			}

			f.editSettings("items", func(s *entity.Settings) {
				plan := &s.Plan
				if test.rebuilding {
					plan = &s.Older[0]
				}
				plan.Constraints[0].AllScripts = false
			})
			if err := CheckSearchIndexes(f.state, testPartition); !errors.Is(err, index.ErrOldSearch) || !strings.Contains(err.Error(), `collection "items"`) {
				t.Errorf("got %v, want an error that names the collection", err)
			}
			f.machine.Apply(entryOf(f.index+1, command.Command{App: 16, Op: test.op}))
			if !errors.Is(f.halted, index.ErrOldSearch) {
				t.Errorf("halted with %v, want an error for the old index", f.halted)
			}
		})
	}
}
