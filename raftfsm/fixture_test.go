package raftfsm

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Names and limits that the replication protocol fixes.
const (
	users, groups, activities = "users", "groups", "activities"

	maxDropped      = 2000 // edges that one command removes
	maxInlineFanOut = 256  // feed entries that a command writes without a task
	maxPointDeletes = 128  // chunks that are deleted without a range deletion
	maxVerb         = 256  // bytes
)

// idOf returns the n-th test ID.
func idOf(n int) entity.ID {
	var id entity.ID
	binary.BigEndian.PutUint64(id[8:], uint64(n))
	return id
}

func requestOf(n int) command.RequestID {
	r := command.RequestID{0: 0xaa}
	binary.BigEndian.PutUint64(r[8:], uint64(n))
	return r
}

// entryOf returns a log entry with the commands as a cluster of the current protocol proposes them.
func entryOf(index uint64, cmds ...command.Command) *raft.Log {
	return &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: commandtest.Entry(cmds...)}
}

// fixture is a state machine with its own state DB and a record of its log position.
type fixture struct {
	t             testing.TB
	state         *storage.State
	machine       *Machine
	index         uint64
	protocol      uint32 // protocol of the commands, or 0 for the newest
	halted        error
	countsUsage   bool // whether the initial state counts the usage of the first application
	dumpIndexKeys bool // whether dump includes every index key
	dumpCounters  bool // whether dump includes counters
}

// newFixture returns a fixture in which usage is counted for the first application, as it is for
// every application of a cluster.
func newFixture(t testing.TB, p entity.Partition, dedup uint64) *fixture {
	t.Helper()
	f := &fixture{t: t, state: newState(t)}
	if p != entity.System {
		f.enableUsage(p)
	}
	f.machine = f.open(p, dedup)
	return f
}

// enableUsage stores a usage record without a command, so that the test's log starts at index 1.
func (f *fixture) enableUsage(p entity.Partition) {
	f.t.Helper()
	f.countsUsage = true
	b := f.state.NewBatch(p)
	tables.Usage.In(entity.FirstApp).Put(b, entity.Usage{})
	if err := errors.Join(b.Commit(), b.Close()); err != nil {
		f.t.Fatal(err)
	}
}

// editSettings changes a collection's stored settings directly, to create a state that only an
// older release could write.
func (f *fixture) editSettings(collection string, edit func(*entity.Settings)) {
	f.t.Helper()
	s := f.settings(collection)
	edit(&s)
	c, _, err := storage.ReadCollectionID(f.view(), entity.FirstApp, collection)
	if err != nil {
		f.t.Fatal(err)
	}
	f.editState(func(b *storage.Batch) {
		b.Set(keys.AppendSettings(nil, testPartition, entity.FirstApp, c), entity.AppendSettings(nil, &s))
	})
}

// editState is like editSettings for any stored data.
func (f *fixture) editState(edit func(*storage.Batch)) {
	f.t.Helper()
	b := f.state.NewBatch(testPartition)
	edit(b)
	if err := errors.Join(b.Commit(), b.Close()); err != nil {
		f.t.Fatal(err)
	}
	f.machine = f.open(testPartition, 0)
}

func (f *fixture) open(p entity.Partition, dedup uint64) *Machine {
	f.t.Helper()
	m, err := Open(Config{Partition: p, State: f.state, Halt: func(err error) { f.halted = err }, DedupEntries: dedup})
	if err != nil {
		f.t.Fatal(err)
	}
	return m
}

// ignoreWork compares outcomes without their cost, which differs between a command and its retry.
var ignoreWork = cmp.FilterPath(func(p cmp.Path) bool { return p.String() == "Work" }, cmp.Ignore())

// apply applies the commands as one log entry and returns their outcomes. Like a leader, it
// proposes deferred commands again in further entries.
func (f *fixture) apply(cmds ...command.Command) []command.Outcome {
	f.t.Helper()
	outcomes := f.applyEntry(cmds...)
	for i, out := range outcomes {
		if out.Deferred {
			outcomes[i] = f.applyEntry(cmds[i])[0]
		}
	}
	return outcomes
}

// applyEntry applies exactly one log entry.
func (f *fixture) applyEntry(cmds ...command.Command) []command.Outcome {
	f.t.Helper()
	f.index++
	entry := entryOf(f.index, cmds...)
	if f.protocol != 0 {
		entry.Data = commandtest.EntryAt(f.protocol, cmds...)
	}
	outcomes, ok := f.machine.Apply(entry).([]command.Outcome)
	if !ok {
		f.t.Fatalf("entry %d has no outcomes; halted: %v", f.index, f.halted)
	}
	return outcomes
}

// peek returns a collection of the first application from the machine's catalog.
func (f *fixture) peek(collection string) *catalog.Collection {
	f.machine.tx.App = entity.FirstApp
	return valueOrPanic(f.machine.tx.Peek(collection))
}

// digest returns a digest of the partition's state.
func (f *fixture) digest() storage.Digest {
	f.t.Helper()
	return digestOf(f.t, f.state, f.machine.cfg.Partition)
}

func digestOf(t testing.TB, s *storage.State, p entity.Partition) storage.Digest {
	t.Helper()
	d, err := s.Digest(context.Background(), p)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// mustVerify verifies the partition, fails the test on any problem, and returns the report.
func (f *fixture) mustVerify() verify.Report {
	f.t.Helper()
	return mustVerify(f.t, f.state, f.machine.cfg.Partition)
}

func mustVerify(t testing.TB, s *storage.State, p entity.Partition) verify.Report {
	t.Helper()
	report := verifyReport(t, s, p)
	for _, problem := range report.Problems {
		t.Error(problem)
	}
	return report
}

func verifyReport(t testing.TB, s *storage.State, p entity.Partition) verify.Report {
	t.Helper()
	v := s.View(p)
	report, err := verify.Partition(context.Background(), v)
	if err := errors.Join(err, v.Close()); err != nil {
		t.Fatal(err)
	}
	return report
}

// wantProblem corrupts a consistent partition and checks that verification reports a problem
// containing the given substring.
func (f *fixture) wantProblem(what string, corrupt func(*storage.Batch)) {
	f.t.Helper()
	f.mustVerify()
	p := f.machine.cfg.Partition
	b := f.state.NewBatch(p)
	corrupt(b)
	if err := errors.Join(b.Commit(), b.Close()); err != nil {
		f.t.Fatal(err)
	}
	report := verifyReport(f.t, f.state, p)
	if !slices.ContainsFunc(report.Problems, func(p verify.Problem) bool { return strings.Contains(p.String(), what) }) {
		f.t.Errorf("no problem contains %q: %v", what, report.Problems)
	}
}
