package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/storage"
)

// localSink is a snapshot sink that can store a marker, which is a snapshot with no payload that
// refers to the state on this node's disk.
type localSink interface {
	raft.SnapshotSink
	MarkLocal()
}

// marker is a Raft snapshot without a payload. Persisting it flushes the state to disk instead of
// copying the state.
type marker struct{ state *storage.State }

// Snapshot implements [raft.FSM]. It returns immediately, because all of the work is done by the
// returned snapshot's Persist method.
func (m *Machine) Snapshot() (raft.FSMSnapshot, error) {
	if m.halted {
		return nil, errors.New("state machine is halted")
	}
	return marker{state: m.cfg.State}, nil
}

// Persist flushes the applied state to disk and records in the sink that the snapshot refers to
// that local state. The flushed state may include entries that were applied after the call to
// Snapshot.
func (s marker) Persist(sink raft.SnapshotSink) error {
	local, ok := sink.(localSink)
	if !ok {
		return errors.Join(fmt.Errorf("snapshot sink of type %T does not support snapshot markers", sink), sink.Cancel())
	}
	if err := s.state.Flush(); err != nil {
		return errors.Join(fmt.Errorf("flush state: %w", err), sink.Cancel())
	}
	local.MarkLocal()
	return sink.Close()
}

// Release implements [raft.FSMSnapshot]. A marker has no resources to release.
func (s marker) Release() {}

// Restore implements [raft.FSM]. It verifies the snapshot stream, atomically replaces the
// partition's state with its contents, and discards all cached data.
func (m *Machine) Restore(stream io.ReadCloser) (err error) {
	defer func() { err = errors.Join(err, stream.Close()) }()
	if m.halted {
		return errors.New("state machine is halted")
	}
	start := time.Now()
	m.restoring.Store(true)
	if err := m.cfg.State.Restore(context.Background(), m.cfg.Partition, stream); err != nil {
		return fmt.Errorf("partition %d: restore snapshot: %w", m.cfg.Partition, err)
	}
	if err := m.load(); err != nil {
		m.halt(0, fmt.Errorf("partition %d: reload state after restoring snapshot: %w", m.cfg.Partition, err))
		return fmt.Errorf("partition %d: reload state after restoring snapshot: %w", m.cfg.Partition, err)
	}
	if m.cfg.OnChange != nil {
		m.cfg.OnChange(ChangeScope{})
	}
	m.log.Info("partition restored", "partition", m.cfg.Partition, "applied", m.Applied(), "took", time.Since(start))
	return nil
}
