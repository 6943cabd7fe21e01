package raftfsm

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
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

// unmeteredProtocol is the protocol of release 0.1.0, whose commands have no budget.
const unmeteredProtocol = 9

// protocolOf selects the protocol for one run of a randomized test. Even seeds use the current
// protocol, and odd seeds cycle through the earlier ones.
func protocolOf(seed uint64) uint32 {
	if seed%2 == 0 {
		return entity.Protocol
	}
	return unmeteredProtocol + uint32(seed/2%(entity.Protocol-unmeteredProtocol))
}

// forEachProtocol runs a subtest for every protocol whose commands a log can contain.
func forEachProtocol(t *testing.T, test func(t *testing.T, protocol uint32)) {
	for protocol := uint32(unmeteredProtocol); protocol <= entity.Protocol; protocol++ {
		t.Run(fmt.Sprint("protocol ", protocol), func(t *testing.T) { test(t, protocol) })
	}
}

// entryOf returns a log entry with the commands as a cluster of the current protocol proposes them.
func entryOf(index uint64, cmds ...command.Command) *raft.Log {
	return entryAt(entity.Protocol, index, cmds...)
}

// entryAt is like entryOf for the given protocol.
func entryAt(protocol uint32, index uint64, cmds ...command.Command) *raft.Log {
	return &raft.Log{Index: index, Term: 1, Type: raft.LogCommand, Data: commandtest.EntryAt(protocol, cmds...)}
}

// fixture is a state machine with its own state DB and a record of its log position.
type fixture struct {
	t               testing.TB
	state           *storage.State
	machine         *Machine
	protocol        uint32 // protocol of the commands that apply builds
	initialProtocol uint32 // protocol with which the state was created
	index           uint64
	halted          error
	dumpIndexKeys   bool // whether dump includes every index key
	dumpCounters    bool // whether dump includes counters
}

// newFixture returns a fixture that runs the current protocol.
func newFixture(t testing.TB, p entity.Partition, dedup uint64) *fixture {
	t.Helper()
	return newFixtureAt(t, entity.Protocol, p, dedup)
}

// newFixtureAt returns a fixture that runs the given protocol. If the protocol counts usage,
// counting is enabled for the first application, as it is for every application of a cluster.
func newFixtureAt(t testing.TB, protocol uint32, p entity.Partition, dedup uint64) *fixture {
	t.Helper()
	f := &fixture{t: t, state: newState(t), protocol: protocol, initialProtocol: protocol}
	if p != entity.System && protocol >= 11 {
		// Store the record without a command, so that the test's log starts at index 1.
		b := f.state.NewBatch(p)
		tables.Usage.In(entity.FirstApp).Put(b, entity.Usage{})
		if err := errors.Join(b.Commit(), b.Close()); err != nil {
			t.Fatal(err)
		}
	}
	f.machine = f.open(p, dedup)
	return f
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
	outcomes := f.applyAt(f.protocol, cmds...)
	for i, out := range outcomes {
		if out.Deferred {
			outcomes[i] = f.applyAt(f.protocol, cmds[i])[0]
		}
	}
	return outcomes
}

// applyAt applies exactly one log entry, whose commands it builds for the given protocol.
func (f *fixture) applyAt(protocol uint32, cmds ...command.Command) []command.Outcome {
	f.t.Helper()
	f.index++
	outcomes, ok := f.machine.Apply(entryAt(protocol, f.index, cmds...)).([]command.Outcome)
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
