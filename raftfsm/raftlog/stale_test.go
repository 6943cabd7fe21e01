package raftlog_test

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// server is a real Raft instance on a real log store. Its state machine records the commands
// that it applies. Its timeouts never expire, so the test controls all elections.
type server struct {
	t     *testing.T
	id    raft.ServerID
	store *storage.Store
	log   *raftlog.Store
	trans *raft.InmemTransport
	raft  *raft.Raft

	mu struct {
		sync.Mutex
		commands []string
	}
}

// newServer returns a stopped server in term 3 whose log contains the given entries.
func newServer(t *testing.T, id raft.ServerID, list []*raft.Log) *server {
	t.Helper()
	s := &server{t: t, id: id}
	s.store, s.log = open(t, storagetest.NewDisk())
	_, s.trans = raft.NewInmemTransportWithTimeout(raft.ServerAddress(id), time.Minute)
	if err := errors.Join(s.log.StoreLogs(list), s.log.SetUint64([]byte("CurrentTerm"), 3)); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *server) start() {
	s.t.Helper()
	cfg := raft.DefaultConfig()
	cfg.LocalID, cfg.Logger, cfg.NoSnapshotRestoreOnStart = s.id, hclog.NewNullLogger(), true
	cfg.HeartbeatTimeout, cfg.ElectionTimeout, cfg.LeaderLeaseTimeout = time.Hour, time.Hour, time.Hour
	cfg.MaxAppendEntries, cfg.TrailingLogs = 16, 64 // These are the values that a production node uses.
	var err error
	if s.raft, err = raft.NewRaft(cfg, s, s.log, s.log, s.log.Snapshots(), s.trans); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() {
		if err := s.raft.Shutdown().Error(); err != nil {
			s.t.Error(err)
		}
	})
}

// connect lets s send requests to the given servers.
func (s *server) connect(peers ...*server) {
	for _, p := range peers {
		s.trans.Connect(p.trans.LocalAddr(), p.trans)
	}
}

func (s *server) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(s.id), Addr: []byte(s.id)}
}

// elect makes candidate start an election and waits until it has won.
func (s *server) elect(candidate *server) {
	s.t.Helper()
	req := raft.TimeoutNowRequest{RPCHeader: s.header()}
	if err := s.trans.TimeoutNow(candidate.id, candidate.trans.LocalAddr(), &req, new(raft.TimeoutNowResponse)); err != nil {
		s.t.Fatal(err)
	}
	waittest.Until(s.t, "the candidate is the leader", func() bool { return candidate.raft.State() == raft.Leader })
}

// Apply implements [raft.FSM].
func (s *server) Apply(e *raft.Log) any {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.commands = append(s.mu.commands, string(e.Data))
	return nil
}

// Snapshot implements [raft.FSM].
func (s *server) Snapshot() (raft.FSMSnapshot, error) { return nil, errors.ErrUnsupported }

// Restore implements [raft.FSM].
func (s *server) Restore(r io.ReadCloser) error {
	return s.store.State().Restore(s.t.Context(), partition, r)
}

// TestLeaderDoesNotSendEntriesSupersededBySnapshot starts with a former leader whose log ends with
// an uncommitted entry. That server installs a snapshot with a higher index and is then reelected.
// It must not replicate the stale entry, because followers would treat the entry as committed.
func TestLeaderDoesNotSendEntriesSupersededBySnapshot(t *testing.T) {
	const snapshotIndex = 40
	members := raft.Configuration{Servers: []raft.Server{
		{ID: "former", Address: "former"},
		{ID: "current", Address: "current"},
		{ID: "down", Address: "down"},
		{ID: "lagging", Address: "lagging", Suffrage: raft.Nonvoter},
	}}
	committed := entries(1, 31, 1)
	committed[0].Type, committed[0].Data = raft.LogConfiguration, raft.EncodeConfiguration(members)
	uncommitted := &raft.Log{Index: 32, Term: 2, Data: []byte("uncommitted")}

	former := newServer(t, "former", append(committed, uncommitted))
	// The lagging server has entries 1 to 16. The leader sends 16 entries at a time, so its next
	// batch would end with the uncommitted entry at index 32.
	lagging := newServer(t, "lagging", committed[:16])
	current := newServer(t, "current", nil)
	applyTo(t, current.store, snapshotIndex)
	marker := storage.Marker{Index: snapshotIndex, Term: 3, ConfigurationIndex: 1, Configuration: committed[0].Data}
	if _, err := current.store.Log().SetMarker(partition, marker, nil); err != nil {
		t.Fatal(err)
	}
	former.connect(current, lagging)
	current.connect(former)
	for _, s := range []*server{former, current, lagging} {
		s.start()
	}

	former.elect(current)
	waittest.Until(t, "the former leader has caught up", func() bool { return former.raft.CommitIndex() > snapshotIndex })
	current.elect(former)
	waittest.Until(t, "the lagging replica has caught up", func() bool { return lagging.raft.CommitIndex() > snapshotIndex })

	lagging.mu.Lock()
	defer lagging.mu.Unlock()
	if slices.Contains(lagging.mu.commands, "uncommitted") {
		t.Error("the lagging replica applied an entry that was never committed")
	}
}

// TestFollowerAcceptsRepeatedAppendAfterSnapshot verifies that a follower accepts a retry of the
// first append after a snapshot. A leader sends such a retry when the response is lost. If the
// follower rejected it and the leader needed that follower to commit, the leader would resend the
// same snapshot indefinitely.
func TestFollowerAcceptsRepeatedAppendAfterSnapshot(t *testing.T) {
	leader, follower := newServer(t, "leader", nil), newServer(t, "follower", entries(1, 9, 1))
	leader.connect(follower)
	follower.start()

	stream := snapshotAt(t, 40, 3)
	install := raft.InstallSnapshotRequest{
		RPCHeader: leader.header(), SnapshotVersion: raft.SnapshotVersionMax, Term: 3, LastLogIndex: 40, LastLogTerm: 3,
		Configuration: raft.EncodeConfiguration(configuration), ConfigurationIndex: 1, Size: int64(len(stream)),
	}
	var installed raft.InstallSnapshotResponse
	err := leader.trans.InstallSnapshot(follower.id, follower.trans.LocalAddr(), &install, &installed, bytes.NewReader(stream))
	if err != nil || !installed.Success {
		t.Fatalf("install snapshot: %+v, %v", installed, err)
	}
	for attempt := 1; attempt <= 2; attempt++ {
		req := raft.AppendEntriesRequest{RPCHeader: leader.header(), Term: 3, PrevLogEntry: 40, PrevLogTerm: 3, Entries: entries(41, 41, 3)}
		var resp raft.AppendEntriesResponse
		if err := leader.trans.AppendEntries(follower.id, follower.trans.LocalAddr(), &req, &resp); err != nil || !resp.Success {
			t.Errorf("attempt %d: success = %v, error = %v", attempt, resp.Success, err)
		}
	}
}

// TestSupersededMarkerFails verifies that a local snapshot fails if a newer snapshot is received
// from the leader before it finishes. Otherwise, the Raft library would treat the older snapshot as
// the latest one.
func TestSupersededMarkerFails(t *testing.T) {
	store, log := open(t, storagetest.NewDisk())
	snaps := log.Snapshots()
	applyTo(t, store, 39)
	sink, err := snaps.Create(raft.SnapshotVersionMax, 39, 3, configuration, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	restore(t, store, snaps, receive(t, snaps, snapshotAt(t, 40, 3), 40, 3).ID())
	sink.(*raftlog.Sink).MarkLocal()
	var closeErr error
	err = snaps.Mark(func() error {
		closeErr = sink.Close()
		return closeErr
	})
	if closeErr == nil || err != nil {
		t.Errorf("Close returned %v and Mark returned %v, want an error from Close only", closeErr, err)
	}
	if list, err := snaps.List(); err != nil || len(list) != 1 || list[0].Index != 40 {
		t.Errorf("snapshots = %v, error = %v, want one at index 40", list, err)
	}
}

func TestDiscardEntriesBeforeGap(t *testing.T) {
	tests := []struct {
		name        string
		ranges      [][2]uint64 // first and last index of each run of entries
		marker      uint64
		first, last uint64 // expected first and last log index afterward
	}{
		{"empty log", nil, 40, 0, 0},
		{"no marker", [][2]uint64{{1, 20}}, 0, 1, 20},
		{"no gap", [][2]uint64{{10, 50}}, 40, 10, 50},
		{"log ends at the marker", [][2]uint64{{10, 40}}, 40, 10, 40},
		{"log starts after the marker", [][2]uint64{{41, 50}}, 40, 41, 50},
		{"log ends before the marker", [][2]uint64{{10, 20}}, 40, 0, 0},
		{"only the marker's entry is missing", [][2]uint64{{10, 39}, {41, 50}}, 40, 41, 50},
		{"marker has advanced past the gap", [][2]uint64{{10, 20}, {41, 50}}, 45, 41, 50},
		{"two gaps", [][2]uint64{{10, 20}, {26, 30}, {41, 50}}, 45, 41, 50},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			store, log := open(t, storagetest.NewDisk())
			for _, r := range tc.ranges {
				if err := log.StoreLogs(entries(r[0], r[1], 1)); err != nil {
					t.Fatal(err)
				}
			}
			if tc.marker > 0 {
				applyTo(t, store, tc.marker)
				mark(t, log.Snapshots(), tc.marker, 1)
			}
			if err := log.DiscardEntriesBeforeGap(); err != nil {
				t.Fatal(err)
			}
			report, err := raftlog.Verify(store, partition, tc.marker)
			if err != nil || report.First != tc.first || report.Last != tc.last {
				t.Errorf("log = %+v, error = %v, want entries %d to %d", report, err, tc.first, tc.last)
			}
		})
	}
}
