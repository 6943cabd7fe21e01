package raftlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/storage"
)

// Prefixes of snapshot IDs.
const (
	localPrefix = "local-" // prefix of a marker, a snapshot that refers to this node's own state
	// receivedPrefix starts the ID of a snapshot received from the leader. The ID is also the name
	// of the snapshot's file in the spool directory.
	receivedPrefix = "received-"
)

// Snapshots implements [raft.SnapshotStore] for one partition. It lists at most one snapshot, which
// is the current marker. It is safe for concurrent use.
type Snapshots struct {
	store   *Store
	created atomic.Uint64 // counter for generating unique names for received snapshots and spools
	sending atomic.Int64
	// marking prevents a snapshot transfer from starting while a marker is being created. It is not a
	// mutex, because its holder waits for Raft, and waiting for a mutex stops a simulated clock.
	marking chan struct{}

	superseded atomic.Bool // whether creating a marker failed because a newer snapshot had been received

	// spooling is stored here because [raft.SnapshotStore] has no context parameters.
	spooling     context.Context
	stopSpooling context.CancelFunc
}

// Snapshots returns the snapshot store of the partition.
func (s *Store) Snapshots() *Snapshots {
	snaps := &Snapshots{store: s, marking: make(chan struct{}, 1)}
	snaps.spooling, snaps.stopSpooling = context.WithCancel(context.Background())
	return snaps
}

// StopSpooling makes current and future attempts to open a snapshot of the local state fail. Raft's
// shutdown would otherwise wait for them, which takes minutes for a large partition.
func (s *Snapshots) StopSpooling() { s.stopSpooling() }

// Sending returns the number of snapshots that are being sent to followers. While it is nonzero,
// the caller should not create a marker, because that would truncate log entries that the followers
// need next.
func (s *Snapshots) Sending() int { return int(s.sending.Load()) }

// Mark calls the given function and prevents snapshot transfers to followers from starting until
// the function returns. The function must create a snapshot marker and truncate the log. Mark
// returns the function's error, unless the marker failed because a newer snapshot was received from
// the leader, in which case it returns nil.
func (s *Snapshots) Mark(take func() error) error {
	s.marking <- struct{}{}
	defer func() { <-s.marking }()
	err := take()
	// Ignore the error if a snapshot received from the leader has superseded this one. errors.Is
	// cannot detect that case, because the Raft library does not wrap the sink's error.
	if s.superseded.Swap(false) {
		return nil
	}
	return err
}

// Create implements [raft.SnapshotStore]. If [Sink.MarkLocal] is called on the returned sink, it
// records only a marker for the local state. Otherwise it stores the data written to it.
func (s *Snapshots) Create(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if version != raft.SnapshotVersionMax {
		return nil, fmt.Errorf("partition %d: snapshot version %d is not supported", s.store.partition, version)
	}
	name := fmt.Sprintf("%s%d-%d-%d-%d", receivedPrefix, s.store.partition, term, index, s.created.Add(1))
	return &Sink{snaps: s, name: name, marker: storage.Marker{
		Index: index, Term: term, ConfigurationIndex: configurationIndex,
		Configuration: raft.EncodeConfiguration(configuration),
	}}, nil
}

// List implements [raft.SnapshotStore].
func (s *Snapshots) List() ([]*raft.SnapshotMeta, error) {
	m, ok, err := s.store.log.Marker(s.store.partition)
	if err != nil || !ok {
		return nil, err
	}
	return []*raft.SnapshotMeta{meta(&m)}, nil
}

func meta(m *storage.Marker) *raft.SnapshotMeta {
	return &raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, ID: fmt.Sprintf("%s%d-%d", localPrefix, m.Term, m.Index),
		Index: m.Index, Term: m.Term,
		Configuration: raft.DecodeConfiguration(m.Configuration), ConfigurationIndex: m.ConfigurationIndex,
	}
}

// Open implements [raft.SnapshotStore]. For a marker, it writes the partition's current state to a
// spool that is removed when the stream is closed. The returned metadata carries the applied index
// of that state, so the receiver needs only later log entries. A received snapshot is removed when
// its stream is closed, provided that the state has reached the snapshot's index.
func (s *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m, ok, err := s.store.log.Marker(s.store.partition)
	if err != nil {
		return nil, nil, err
	}
	if !ok {
		return nil, nil, fmt.Errorf("partition %d: no snapshot is available", s.store.partition)
	}
	if strings.HasPrefix(id, receivedPrefix) {
		return s.openReceived(&m, id)
	}
	return s.openLocal()
}

func (s *Snapshots) openReceived(m *storage.Marker, name string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	f, size, err := s.store.store.OpenReceived(name)
	if err != nil {
		return nil, nil, fmt.Errorf("open snapshot of partition %d: %w", s.store.partition, err)
	}
	info := meta(m)
	info.ID, info.Size = name, size
	return info, &stream{ReadCloser: f, close: func() error { return s.dropReceived(name, m.Index) }}, nil
}

// dropReceived removes a received snapshot if the state has reached its index.
func (s *Snapshots) dropReceived(name string, index uint64) error {
	applied, err := s.store.store.State().Applied(s.store.partition)
	if err != nil {
		return err
	}
	if applied < index {
		return nil
	}
	return s.store.store.DropReceived(name)
}

func (s *Snapshots) openLocal() (*raft.SnapshotMeta, io.ReadCloser, error) {
	st := s.store.store
	dir := st.FS().PathJoin(st.SpoolDir(), fmt.Sprintf("send-%d-%d", s.store.partition, s.created.Add(1)))
	// If a snapshot marker is being created, wait for it to complete, because creating a marker
	// could truncate log entries that the snapshot being opened needs.
	s.marking <- struct{}{}
	s.sending.Add(1)
	<-s.marking
	spool, err := st.State().Spool(s.spooling, s.store.partition, dir)
	if err != nil {
		s.sending.Add(-1)
		return nil, nil, err
	}
	done := func() error {
		s.sending.Add(-1)
		return spool.Remove()
	}
	m, err := s.store.markerAt(spool.Applied)
	if err != nil {
		return nil, nil, errors.Join(err, done())
	}
	r, err := spool.Open()
	if err != nil {
		return nil, nil, errors.Join(err, done())
	}
	info := meta(&m)
	info.Size = spool.Size()
	return info, &stream{ReadCloser: r, close: done}, nil
}

// markerAt returns a snapshot marker for a log index that this replica has applied. The marker
// holds the term and the Raft configuration that were in effect at that index. markerAt finds them
// by starting from the stored marker and scanning the subsequent log entries, as Raft does after a
// restart.
func (s *Store) markerAt(index uint64) (storage.Marker, error) {
	m, _, err := s.log.Marker(s.partition)
	if err != nil {
		return m, err
	}
	if m.Index > index {
		return m, fmt.Errorf("partition %d: snapshot at index %d is older than the current snapshot marker at index %d", s.partition, index, m.Index)
	}
	if m.Index == index {
		return m, nil
	}
	err = s.log.Scan(s.partition, m.Index+1, index, func(at uint64, data []byte) error {
		var e raft.Log
		if err := decodeEntry(data, &e); err != nil {
			return fmt.Errorf("decode log entry %d of partition %d: %w", at, s.partition, err)
		}
		if at != m.Index+1 {
			return fmt.Errorf("partition %d: log entries %d to %d are missing", s.partition, m.Index+1, at-1)
		}
		m.Index, m.Term = at, e.Term
		if e.Type == raft.LogConfiguration {
			m.ConfigurationIndex, m.Configuration = at, bytes.Clone(e.Data)
		}
		return nil
	})
	if err != nil {
		return m, err
	}
	if m.Index != index {
		return m, fmt.Errorf("partition %d: applied index is %d, but the log ends at %d", s.partition, index, m.Index)
	}
	return m, nil
}

// stream is an io.ReadCloser that runs a cleanup function the first time it is closed.
type stream struct {
	io.ReadCloser
	close  func() error
	closed bool
}

// Close implements [io.Closer].
func (s *stream) Close() error {
	if s.closed {
		return nil
	}
	s.closed = true
	return errors.Join(s.ReadCloser.Close(), s.close())
}

// Sink implements [raft.SnapshotSink]. It stores either a marker for the local state or a snapshot
// received from the leader. It is not safe for concurrent use.
type Sink struct {
	snaps    *Snapshots
	name     string
	marker   storage.Marker
	local    bool
	incoming *storage.Incoming
	closed   bool
}

// ID implements [raft.SnapshotSink].
func (s *Sink) ID() string {
	if s.local {
		return meta(&s.marker).ID
	}
	return s.name
}

// MarkLocal turns the snapshot into a marker for the local state, which has no payload.
func (s *Sink) MarkLocal() { s.local = true }

// Write implements [io.Writer].
func (s *Sink) Write(b []byte) (int, error) {
	if s.local || s.closed {
		return 0, errors.New("cannot write to a snapshot sink that is closed or marked as local")
	}
	if s.incoming == nil {
		var err error
		if s.incoming, err = s.snaps.store.store.Receive(s.snaps.store.partition, s.name); err != nil {
			return 0, err
		}
	}
	return s.incoming.Write(b)
}

// Cancel implements [raft.SnapshotSink].
func (s *Sink) Cancel() error {
	if s.closed {
		return nil
	}
	s.closed = true
	if s.incoming != nil {
		return s.incoming.Abort()
	}
	return nil
}

// Close implements [raft.SnapshotSink]. It durably stores the snapshot's marker together with its
// data, which is either the received stream or the local state. Closing a local snapshot fails if a
// newer snapshot was received in the meantime, because the Raft library would otherwise treat the
// older snapshot as its latest.
func (s *Sink) Close() error {
	if s.closed {
		return nil
	}
	s.closed = true
	p, log := s.snaps.store.partition, s.snaps.store.log
	if s.local {
		set, err := log.SetMarker(p, s.marker, nil)
		if err != nil {
			return err
		}
		if !set {
			s.snaps.superseded.Store(true)
			return fmt.Errorf("partition %d: snapshot marker at index %d is superseded by a later snapshot", p, s.marker.Index)
		}
		return nil
	}
	if s.incoming == nil {
		return fmt.Errorf("partition %d: received an empty snapshot", p)
	}
	if err := s.incoming.Commit(context.Background()); err != nil {
		return err
	}
	replacement, err := s.replacement()
	if err != nil {
		return err
	}
	s.marker.Spool = s.name
	_, err = log.SetMarker(p, s.marker, replacement)
	return err
}

// replacement returns an encoded no-op entry that must replace all log entries up to the received
// snapshot's index. It returns nil if the log already has an entry with the snapshot's index and
// term.
//
// Only such a matching entry proves that the earlier entries were committed. If there is no match,
// the earlier entries may come from a deposed leader, even if the log ends before the snapshot's
// index. The Raft library would keep those entries and, if this replica became the leader,
// replicate them as committed.
//
// The no-op entry has the snapshot's term, so that the Raft library accepts the leader's next
// append even if the log has entries beyond the snapshot. The no-op entry is never replicated: to
// send it, a leader would need the term of the preceding entry, which has been deleted, so the
// leader sends a snapshot instead. The entry has no time, which is how [Store.ReadApplied]
// recognizes it.
func (s *Sink) replacement() ([]byte, error) {
	var e raft.Log
	err := s.snaps.store.GetLog(s.marker.Index, &e)
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		return nil, err
	}
	if err == nil && e.Term == s.marker.Term {
		return nil, nil
	}
	return appendEntry(nil, &raft.Log{Type: raft.LogNoop, Term: s.marker.Term}), nil
}
