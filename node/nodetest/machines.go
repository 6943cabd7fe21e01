package nodetest

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// Machines runs the state machines of several partitions without a node. It provides a store on an
// in-memory disk, and a real state machine and a log for each partition. The test simulates the
// rest of the node.
type Machines struct {
	t        testing.TB
	cfg      MachinesConfig
	disk     *storagetest.Disk
	store    *storage.Store
	machines map[entity.Partition]*raftfsm.Machine
	logs     map[entity.Partition][]*raft.Log
	apps     map[entity.AppID]bool // applications that have received a command
}

// MachinesConfig configures [StartMachines].
type MachinesConfig struct {
	Partitions    []entity.Partition
	DedupEntries  uint64                 // size of the deduplication window; see raftfsm.Config
	MemtableBytes uint64                 // size of the state database's memtable and of the block cache, in bytes
	Tasked        func(entity.Partition) // if not nil, notifies the test that a partition's tasks have changed
}

// StartMachines starts a state machine for each configured partition. The caller must call
// [Machines.Close].
func StartMachines(t testing.TB, cfg MachinesConfig) *Machines {
	t.Helper()
	m := &Machines{t: t, cfg: cfg, disk: storagetest.NewDisk(), logs: map[entity.Partition][]*raft.Log{}, apps: map[entity.AppID]bool{}}
	if err := m.disk.MkdirAll(storagetest.Dir, 0o700); err != nil {
		t.Fatal(err)
	}
	root, err := m.disk.OpenDir("/")
	if err != nil {
		t.Fatal(err)
	}
	if err := root.Sync(); err != nil { // Sync the parent so that the directory survives a simulated crash.
		t.Fatal(err)
	}
	if err := root.Close(); err != nil {
		t.Fatal(err)
	}
	m.open()
	return m
}

// open opens the store and the state machines and replays their logs.
func (m *Machines) open() {
	m.t.Helper()
	cfg := storage.DefaultConfig(storagetest.Dir)
	cfg.FS = m.disk
	cfg.CacheBytes = int64(m.cfg.MemtableBytes)
	cfg.StateMemtableBytes = m.cfg.MemtableBytes
	cfg.LogMemtableBytes = 256 << 10
	cfg.Log = slog.New(slog.DiscardHandler)
	cfg.Halt = func(err error) { m.t.Errorf("storage halted: %v", err) }
	var err error
	if m.store, err = storage.Open(cfg); err != nil {
		m.t.Fatal(err)
	}
	m.machines = map[entity.Partition]*raftfsm.Machine{}
	for _, p := range m.cfg.Partitions {
		machine, err := raftfsm.Open(raftfsm.Config{
			Partition: p, State: m.store.State(), DedupEntries: m.cfg.DedupEntries,
			Halt: func(err error) { m.t.Errorf("halted: %v", err) },
			OnTasksChanged: func() {
				if m.cfg.Tasked != nil {
					m.cfg.Tasked(p)
				}
			},
		})
		if err != nil {
			m.t.Fatal(err)
		}
		for _, entry := range m.logs[p] {
			machine.ApplyBatch([]*raft.Log{entry})
		}
		m.machines[p] = machine
	}
}

// Close verifies the consistency of all partitions and closes the store.
func (m *Machines) Close() {
	m.t.Helper()
	for _, p := range m.cfg.Partitions {
		v := m.View(p)
		report, err := verify.Partition(context.Background(), v)
		if err != nil {
			m.t.Error(err)
		}
		if err := v.Close(); err != nil {
			m.t.Error(err)
		}
		for _, problem := range report.Problems {
			m.t.Error(problem)
		}
	}
	if err := m.store.Close(); err != nil {
		m.t.Error(err)
	}
}

// Crash simulates a power loss and a restart. Unflushed state is lost and is rebuilt from the logs,
// which survive.
func (m *Machines) Crash(rng *rand.Rand) {
	m.t.Helper()
	after := storagetest.CutPower(m.disk, rng.IntN(101), rng)
	if err := m.store.Close(); err != nil {
		m.t.Error(err)
	}
	m.disk = after
	m.open()
}

// State returns the state database shared by all partitions.
func (m *Machines) State() *storage.State { return m.store.State() }

// View returns a view of partition p. The caller must close it.
func (m *Machines) View(p entity.Partition) *storage.View { return m.store.State().View(p) }

// Edit changes the state of partition p without a command, to store data that only an earlier
// release could write. It then reopens the store, so no other goroutine may be using it.
func (m *Machines) Edit(p entity.Partition, edit func(*storage.Batch)) {
	m.t.Helper()
	b := m.store.State().NewBatch(p)
	edit(b)
	if err := errors.Join(b.Commit(), b.Close(), m.store.State().Flush(), m.store.Close()); err != nil {
		m.t.Fatal(err)
	}
	m.open()
}

// Entries returns the number of entries in the log of partition p.
func (m *Machines) Entries(p entity.Partition) int { return len(m.logs[p]) }

// Apply appends cmd to the log of partition p in the form of the current protocol, applies it and
// returns its outcome. If cmd.Time is zero, the current time is used. The first entry of an
// application also enables the counting of its usage. Entries, Apply, Crash and Close must not be
// called concurrently.
func (m *Machines) Apply(p entity.Partition, cmd command.Command) command.Outcome {
	if cmd.Time == 0 {
		cmd.Time = time.Now().UnixMilli()
	}
	cmds := []command.Command{cmd}
	if cmd.App >= entity.FirstApp && !m.apps[cmd.App] {
		cmds = []command.Command{commandtest.NewApplication(cmd.App), cmd}
		m.apps[cmd.App] = true
	}
	entry := &raft.Log{Index: uint64(len(m.logs[p]) + 1), Term: 1, Type: raft.LogCommand, Data: commandtest.Entry(cmds...)}
	m.logs[p] = append(m.logs[p], entry)
	return m.machines[p].Apply(entry).([]command.Outcome)[len(cmds)-1]
}
