package limit

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"strconv"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/bench/internal/load"
)

// stateMachine is a Raft FSM that sets one key per entry in a database without a write-ahead log.
type stateMachine struct{ db *pebble.DB }

// Apply implements raft.FSM.
func (m *stateMachine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. Each result is nil or an error.
func (m *stateMachine) ApplyBatch(logs []*raft.Log) []any {
	results := make([]any, len(logs))
	b := m.db.NewBatch()
	defer b.Close() //nolint:errcheck // Close cannot fail after Commit
	var err error
	for _, l := range logs {
		err = errors.Join(err, b.Set(binary.BigEndian.AppendUint64(nil, l.Index), l.Data, nil))
	}
	if err = errors.Join(err, b.Commit(pebble.NoSync)); err != nil {
		for i := range results {
			results[i] = err
		}
	}
	return results
}

// Snapshot implements raft.FSM. It always fails, because the baseline does not use snapshots.
func (m *stateMachine) Snapshot() (raft.FSMSnapshot, error) {
	return nil, errors.New("baseline state machine does not support snapshots")
}

// Restore implements raft.FSM. It always fails, because the baseline does not use snapshots.
func (m *stateMachine) Restore(r io.ReadCloser) error {
	return errors.Join(errors.New("baseline state machine does not support restoring snapshots"), r.Close())
}

// Group is a Raft group whose members all run in this process and communicate over loopback TCP.
// Each member has two Pebble databases, one for its log and one for its state.
type Group struct{ members []*member }

type member struct {
	raft       *raft.Raft
	log, state *pebble.DB
	transport  *raft.NetworkTransport
}

// OpenGroup creates a group with the given number of nodes in dir, which must be empty, and waits
// until a leader is elected. The group uses the same Raft settings as the server.
func OpenGroup(ctx context.Context, dir string, nodes int) (*Group, error) {
	if nodes < 1 {
		return nil, fmt.Errorf("raft group must have at least 1 node (got %d)", nodes)
	}
	g := &Group{}
	if err := g.open(ctx, dir, nodes); err != nil {
		return nil, errors.Join(err, g.Close())
	}
	return g, nil
}

func (g *Group) open(ctx context.Context, dir string, nodes int) error {
	var servers []raft.Server
	for i := range nodes {
		m := &member{}
		g.members = append(g.members, m)
		if err := m.open(filepath.Join(dir, strconv.Itoa(i))); err != nil {
			return fmt.Errorf("open node %d: %w", i, err)
		}
		servers = append(servers, raft.Server{ID: serverID(i), Address: m.transport.LocalAddr()})
	}
	for i, m := range g.members {
		if err := m.start(serverID(i), servers); err != nil {
			return fmt.Errorf("start node %d: %w", i, err)
		}
	}
	return g.waitForLeader(ctx)
}

func serverID(i int) raft.ServerID { return raft.ServerID("node" + strconv.Itoa(i)) }

// waitForLeader waits until a leader is elected and has applied its initial no-op entry.
func (g *Group) waitForLeader(ctx context.Context) error {
	poll := time.NewTicker(5 * time.Millisecond)
	defer poll.Stop()
	for {
		if leader := g.leader(); leader != nil && leader.Barrier(commitTimeout).Error() == nil {
			return nil
		}
		select {
		case <-poll.C:
		case <-ctx.Done():
			return fmt.Errorf("wait for leader election: %w", ctx.Err())
		}
	}
}

// leader returns the current leader, or nil if there is none.
func (g *Group) leader() *raft.Raft {
	for _, m := range g.members {
		if m.raft.State() == raft.Leader {
			return m.raft
		}
	}
	return nil
}

// open creates the member's databases in dir and starts listening.
func (m *member) open(dir string) error {
	var err error
	if m.log, err = pebble.Open(filepath.Join(dir, "log"), &pebble.Options{
		FormatMajorVersion: pebble.FormatNewest, MemTableSize: 64 << 20, Logger: quietLogger{}}); err != nil {
		return fmt.Errorf("open log database: %w", err)
	}
	if m.state, err = pebble.Open(filepath.Join(dir, "state"), &pebble.Options{
		FormatMajorVersion: pebble.FormatNewest, MemTableSize: 64 << 20, DisableWAL: true, Logger: quietLogger{}}); err != nil {
		return fmt.Errorf("open state database: %w", err)
	}
	m.transport, err = raft.NewTCPTransportWithConfig("127.0.0.1:0", nil, &raft.NetworkTransportConfig{
		MaxPool: 3, Timeout: 5 * time.Second, MsgpackUseNewTimeFormat: true, Logger: hclog.NewNullLogger()})
	if err != nil {
		return fmt.Errorf("listen for Raft connections: %w", err)
	}
	return nil
}

// start writes the group's initial configuration and starts Raft.
func (m *member) start(id raft.ServerID, servers []raft.Server) error {
	store := &logStore{raft.NewInmemStore(), m.log}
	cfg := raft.DefaultConfig()
	cfg.LocalID = id
	cfg.HeartbeatTimeout = 450 * time.Millisecond
	cfg.ElectionTimeout = 450 * time.Millisecond
	cfg.LeaderLeaseTimeout = 300 * time.Millisecond
	cfg.CommitTimeout = 20 * time.Millisecond
	cfg.MaxAppendEntries, cfg.BatchApplyCh = 64, true
	cfg.SnapshotThreshold = math.MaxUint64
	cfg.NoSnapshotRestoreOnStart = true
	cfg.LogOutput, cfg.LogLevel = io.Discard, "OFF"
	snapshots := raft.NewDiscardSnapshotStore()
	if err := raft.BootstrapCluster(cfg, store, store, snapshots, m.transport, raft.Configuration{Servers: servers}); err != nil {
		return fmt.Errorf("bootstrap Raft cluster: %w", err)
	}
	var err error
	if m.raft, err = raft.NewRaft(cfg, &stateMachine{db: m.state}, store, store, snapshots, m.transport); err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	return nil
}

// Close stops the group.
func (g *Group) Close() error {
	var err error
	for _, m := range g.members { // Stop all members before closing any database.
		if m.raft != nil {
			err = errors.Join(err, m.raft.Shutdown().Error())
		}
	}
	for _, m := range g.members {
		err = errors.Join(err, m.close())
	}
	return err
}

func (m *member) close() error {
	var err error
	if m.transport != nil {
		err = m.transport.Close() // Closing the transport is harmless if Raft has already closed it.
	}
	if m.log != nil {
		err = errors.Join(err, m.log.Close())
	}
	if m.state != nil {
		err = errors.Join(err, m.state.Close())
	}
	return err
}

// commitTimeout is the maximum time to wait for Raft to accept an entry.
const commitTimeout = 10 * time.Second

// proposer is a load.Worker that commits entries sequentially.
type proposer struct {
	group  *Group
	leader *raft.Raft // last known leader
	data   []byte
}

var errNoLeader = errors.New("raft group has no leader")

// Do implements load.Worker. It returns after an entry has been synced to disk by a majority and
// applied by the leader.
func (p *proposer) Do() load.Outcome {
	if p.leader == nil {
		p.leader = p.group.leader()
		if p.leader == nil {
			time.Sleep(5 * time.Millisecond) // Avoid spinning while an election is in progress.
			return load.Outcome{Err: errNoLeader}
		}
	}
	data := append([]byte(nil), p.data...) // Copy the data, because Raft retains the slice.
	f := p.leader.Apply(data, commitTimeout)
	if err := f.Error(); err != nil {
		p.leader = nil
		return load.Outcome{Err: err}
	}
	if err, failed := f.Response().(error); failed {
		return load.Outcome{Err: err}
	}
	return load.Outcome{Status: 200}
}

// Close implements load.Worker.
func (p *proposer) Close() error { return nil }

// Proposer returns a function that creates workers, each of which commits entries of the given size
// in bytes.
func (g *Group) Proposer(entryBytes int) func(int) (load.Worker, error) {
	data := make([]byte, entryBytes)
	for i := range data {
		data[i] = byte('a' + i%26)
	}
	return func(int) (load.Worker, error) { return &proposer{group: g, data: data}, nil }
}

// quietLogger is a pebble.Logger that discards messages and panics on fatal errors.
type quietLogger struct{}

// Infof implements pebble.Logger.
func (quietLogger) Infof(string, ...any) {}

// Errorf implements pebble.Logger.
func (quietLogger) Errorf(string, ...any) {}

// Fatalf implements pebble.Logger.
func (quietLogger) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
