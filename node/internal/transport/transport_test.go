package transport

import (
	"errors"
	"io"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/simtest"
)

// appendsInForeignTerm starts a single-node leader, sends it a heartbeat from the next term over
// TCP, and immediately proposes a command. It reports whether the log then contains an entry from a
// term that the node never won.
func appendsInForeignTerm(t *testing.T, wrapped bool) bool {
	t.Helper()
	d := newDirectory()
	layer := d.listen(t)
	d.set("old", layer.Addr().String())

	logs := raft.NewInmemStore()
	conf := raftConfig("old")
	conf.HeartbeatTimeout, conf.ElectionTimeout = 50*time.Millisecond, 50*time.Millisecond
	conf.LeaderLeaseTimeout = 50 * time.Millisecond
	peers := d.listen(t)
	d.set("new", peers.Addr().String())
	var transport, peer raft.Transport
	if wrapped {
		transport, peer = startTransport(t, "old", layer, d), startTransport(t, "new", peers, d)
	} else {
		transport, peer = libraryTransport(layer), libraryTransport(peers)
	}
	standalone := raft.Configuration{Servers: []raft.Server{{ID: "old", Address: transport.LocalAddr()}}}
	if err := raft.BootstrapCluster(conf, logs, logs, raft.NewDiscardSnapshotStore(), transport, standalone); err != nil {
		t.Fatal(err)
	}
	r, err := raft.NewRaft(conf, newMachine(), logs, logs, raft.NewDiscardSnapshotStore(), transport)
	if err != nil {
		t.Fatal(err)
	}
	if w, ok := transport.(*Transport); ok {
		w.Attach(r)
	}
	awaitLeader(t, []*member{{raft: r}})

	won := r.CurrentTerm()
	heartbeat := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("new"), Addr: []byte("new")},
		Term:      won + 1,
	}
	var response raft.AppendEntriesResponse
	if err := peer.AppendEntries("old", transport.LocalAddr(), heartbeat, &response); err != nil {
		t.Fatal(err)
	}
	proposed := r.Apply([]byte("entry"), time.Second)
	_ = proposed.Error() // The proposal may fail, or succeed after the node is reelected.

	// A legitimate leader starts its term with a no-op entry. If a term starts with a command
	// instead, the node appended that command without winning the term.
	started := map[uint64]bool{}
	violated := false
	last, err := logs.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	for i := uint64(1); i <= last; i++ {
		var l raft.Log
		if err := logs.GetLog(i, &l); err != nil {
			t.Fatal(err)
		}
		if l.Type == raft.LogCommand && !started[l.Term] {
			violated = true
		}
		started[l.Term] = true
	}

	if err := r.Shutdown().Error(); err != nil {
		t.Error(err)
	}
	if err := peer.(raft.WithClose).Close(); err != nil {
		t.Error(err)
	}
	layer.setDisconnected(true) // Close the inbound connections, which the hashicorp/raft transport leaves open.
	peers.setDisconnected(true)
	return violated
}

// libraryTransport returns the hashicorp/raft transport that this package replaces.
func libraryTransport(s raft.StreamLayer) raft.Transport {
	return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{Stream: s, Timeout: time.Second, Logger: hclog.NewNullLogger()})
}

// TestDeposedLeaderAppendsNothing is a regression test for hashicorp/raft issue 695. An idle leader
// learns from a heartbeat that a new leader has been elected. The old leader must not append its
// next proposal to the log under the new leader's term.
func TestDeposedLeaderAppendsNothing(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		for range 20 {
			if appendsInForeignTerm(t, true) {
				t.Fatal("deposed leader appended an entry in a term that it never won")
			}
		}
	})
}

// TestLibraryTransportReproducesIssue695 verifies that the scenario in
// TestDeposedLeaderAppendsNothing triggers issue 695 when the built-in transport of hashicorp/raft
// is used. If this test fails after an upgrade of hashicorp/raft, the bug may have been fixed.
func TestLibraryTransportReproducesIssue695(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		for range 20 {
			if appendsInForeignTerm(t, false) {
				return
			}
		}
		t.Fatal("the library's transport never let a deposed leader append an entry")
	})
}

// fakeRaft is a fake implementation of RaftState.
type fakeRaft struct {
	state atomic.Uint32
	term  atomic.Uint64
	last  atomic.Uint64
}

func (s *fakeRaft) LastIndex() uint64     { return s.last.Load() }
func (s *fakeRaft) State() raft.RaftState { return raft.RaftState(s.state.Load()) }
func (s *fakeRaft) CurrentTerm() uint64   { return s.term.Load() }

// GetConfiguration always panics. The transport calls it only to handle incoming pre-vote requests,
// which tests that use a fakeRaft never deliver.
func (s *fakeRaft) GetConfiguration() raft.ConfigurationFuture {
	panic("unexpected call to GetConfiguration")
}

// TestFastPath verifies the states and terms in which a heartbeat for term 7 may take the fast
// path.
func TestFastPath(t *testing.T) {
	for _, tc := range []struct {
		name     string
		attached bool
		state    raft.RaftState
		term     uint64
		shut     bool
		fast     bool
	}{
		{name: "follower at the term", attached: true, state: raft.Follower, term: 7, fast: true},
		{name: "follower at an older term", attached: true, state: raft.Follower, term: 6},
		{name: "follower at a newer term", attached: true, state: raft.Follower, term: 8},
		{name: "candidate at the term", attached: true, state: raft.Candidate, term: 7},
		{name: "leader at an older term", attached: true, state: raft.Leader, term: 6},
		{name: "before Attach", state: raft.Follower, term: 7},
		{name: "while a TimeoutNow is with Raft", attached: true, state: raft.Follower, term: 7, shut: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			tr, err := Start(withStream(DefaultConfig("a"), NewStandalone("a")))
			if err != nil {
				t.Fatal(err)
			}
			defer tr.Close()
			fast := make(chan raft.RPC, 1)
			tr.SetHeartbeatHandler(func(rpc raft.RPC) {
				fast <- rpc
				rpc.Respond(&raft.AppendEntriesResponse{}, nil)
			})
			if tc.attached {
				s := &fakeRaft{}
				s.state.Store(uint32(tc.state))
				s.term.Store(tc.term)
				tr.Attach(s)
			}
			tr.setGateClosed(tc.shut)

			go tr.receive(&raft.AppendEntriesRequest{Term: 7}, nil)
			select {
			case <-fast:
				if !tc.fast {
					t.Error("took the fast path")
				}
			case <-tr.Consumer():
				if tc.fast {
					t.Error("went to the main loop")
				}
			}
		})
	}
}

func withStream(cfg Config, s raft.StreamLayer) Config {
	cfg.Stream = s
	return cfg
}

// TestCandidateWaitsForFastHeartbeats blocks a heartbeat on the fast path and verifies that no
// pre-vote request is sent until the heartbeat finishes.
func TestCandidateWaitsForFastHeartbeats(t *testing.T) {
	tr, err := Start(withStream(DefaultConfig("a"), NewStandalone("a")))
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	s := &fakeRaft{}
	s.term.Store(7)
	tr.Attach(s)

	entered, leave := make(chan struct{}), make(chan struct{})
	var left atomic.Bool
	tr.SetHeartbeatHandler(func(raft.RPC) {
		close(entered)
		<-leave
		left.Store(true)
	})
	go tr.receive(&raft.AppendEntriesRequest{Term: 7}, nil)
	<-entered

	requested := make(chan bool)
	go func() {
		// The node has no peers, so the request fails with errStandalone once the heartbeat has
		// finished.
		err := tr.RequestPreVote("b", "b", &raft.RequestPreVoteRequest{}, &raft.RequestPreVoteResponse{})
		requested <- left.Load() && errors.Is(err, errStandalone)
	}()
	select {
	case <-requested:
		t.Fatal("pre-vote was requested while a heartbeat was on the fast path")
	// Give the pre-vote request time to be sent prematurely. If this wait is too short, the test
	// may miss a bug, but it cannot fail spuriously.
	case <-time.After(50 * time.Millisecond):
	}
	close(leave)
	if !<-requested {
		t.Fatal("the request did not come after the heartbeat, or did not fail as expected")
	}
}

// TestLeadershipTransfer verifies that a TimeoutNow request temporarily disables the heartbeat fast
// path.
func TestLeadershipTransfer(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		members, _ := startCluster(t, 3)
		propose(t, members, "before")
		to := members[1]
		if err := members[0].raft.LeadershipTransferToServer(to.id, raft.ServerAddress(to.id)).Error(); err != nil {
			t.Fatal(err)
		}
		awaitLeader(t, members[1:])
		propose(t, members, "after")
		for _, m := range members {
			m.machine.await("after")
		}
	})
}

// TestShutdownWhileHeld verifies that a leader shuts down promptly even while the transport is
// withholding the error of a failed append (see Config.Hold).
func TestShutdownWhileHeld(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		members, _ := startCluster(t, 3)
		follower := members[2]
		follower.faultyLayer.setDisconnected(true)
		defer follower.faultyLayer.setDisconnected(false)
		propose(t, members[:2], "while the follower is away")
		leader := awaitLeader(t, members[:2])
		awaitHeld(t, leader.transport, follower.id)

		start := time.Now()
		leader.stop(t)
		if took := time.Since(start); took > leader.transport.cfg.Hold/2 {
			t.Errorf("shutting down took %v", took)
		}
	})
}

// awaitHeld blocks until an append to server id has failed and is waiting to return its error.
func awaitHeld(t *testing.T, tr *Transport, id raft.ServerID) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for poll := time.NewTicker(time.Millisecond); ; <-poll.C {
		tr.heartbeatWaiters.mu.Lock()
		_, held := tr.heartbeatWaiters.mu.waiting[id]
		tr.heartbeatWaiters.mu.Unlock()
		if held {
			poll.Stop()
			return
		}
		if time.Now().After(deadline) {
			t.Fatal("timed out waiting for an append to block")
		}
	}
}

// TestWithheldErrorIsReleased verifies that a failed append stops waiting and returns its error
// when a heartbeat succeeds, leadership is lost, the term changes or the transport is closed.
func TestWithheldErrorIsReleased(t *testing.T) {
	for _, tc := range []struct {
		name string
		end  func(*Transport, *fakeRaft)
	}{
		{"a heartbeat succeeds", func(tr *Transport, _ *fakeRaft) { tr.heartbeatWaiters.notify("b") }},
		{"leadership is lost", func(_ *Transport, s *fakeRaft) { s.state.Store(uint32(raft.Follower)) }},
		{"another term is led", func(_ *Transport, s *fakeRaft) { s.term.Store(8) }},
		{"the transport is closed", func(tr *Transport, _ *fakeRaft) { _ = tr.Close() }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			cfg := withStream(DefaultConfig("a"), NewStandalone("a"))
			cfg.Hold = time.Hour
			tr, err := Start(cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer tr.Close()
			s := &fakeRaft{}
			s.state.Store(uint32(raft.Leader))
			s.term.Store(7)
			tr.Attach(s)

			reported := make(chan error, 1)
			go func() {
				reported <- tr.AppendEntries("b", "b", &raft.AppendEntriesRequest{Term: 7, PrevLogEntry: 1, PrevLogTerm: 1},
					&raft.AppendEntriesResponse{})
			}()
			awaitHeld(t, tr, "b")
			select {
			case <-reported:
				t.Fatal("reported before anything happened")
			default:
			}
			tc.end(tr, s)
			if err := <-reported; err == nil {
				t.Error("the append succeeded")
			}
		})
	}
}

// TestRejectedSnapshotIsHeld verifies that Raft cannot spool another snapshot until the follower
// has space for one.
func TestRejectedSnapshotIsHeld(t *testing.T) {
	checks := 0
	cfg := withStream(DefaultConfig("a"), NewStandalone("a"))
	cfg.Hold = time.Millisecond
	cfg.Rejecting = func(_ raft.ServerID, snapshotBytes int64) bool {
		checks++
		return snapshotBytes == 1000 && checks < 3
	}
	tr, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	err = tr.InstallSnapshot("b", "b", &raft.InstallSnapshotRequest{Term: 7, Size: 1000}, &raft.InstallSnapshotResponse{}, nil)
	if err == nil || checks != 3 {
		t.Errorf("got error %v after %d checks of the follower's space, want an error after 3", err, checks)
	}
}

// TestHeartbeatIsNotHeld verifies that a failed heartbeat returns its error immediately. Delaying
// the error would postpone the next heartbeat, and therefore also the failed appends that are
// waiting for a heartbeat to succeed.
func TestHeartbeatIsNotHeld(t *testing.T) {
	cfg := withStream(DefaultConfig("a"), NewStandalone("a"))
	cfg.Hold = time.Hour
	tr, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	err = tr.AppendEntries("b", "b", &raft.AppendEntriesRequest{Term: 7}, &raft.AppendEntriesResponse{})
	if !errors.Is(err, errStandalone) {
		t.Errorf("heartbeat to an unreachable peer: %v", err)
	}
}

// TestStaleRejectionIsDropped verifies that the transport drops a peer's rejection if the local
// replica has already reached the term in that rejection. Passing such a stale rejection to Raft
// could depose a leader that has since been reelected.
func TestStaleRejectionIsDropped(t *testing.T) {
	cfg := withStream(DefaultConfig("a"), NewStandalone("a"))
	cfg.Heartbeat = func(raft.ServerID, uint64) (uint64, bool, error) { return 8, false, nil }
	tr, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()
	s := &fakeRaft{}
	tr.Attach(s)
	for term, news := range map[uint64]bool{7: true, 8: false, 9: false} {
		s.term.Store(term)
		if err := tr.AppendEntries("b", "b", &raft.AppendEntriesRequest{Term: 7}, &raft.AppendEntriesResponse{}); (err == nil) != news {
			t.Errorf("in term %d: %v", term, err)
		}
	}
}

// TestPeerChangesAddress verifies that a follower can restart on a different port without a
// configuration change.
func TestPeerChangesAddress(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		members, d := startCluster(t, 3)
		follower := members[1]
		propose(t, members, "before")
		follower.machine.await("before")
		old := follower.faultyLayer.Addr().String()

		follower.stop(t)
		other, err := d.host.Listen(t.Context(), "tcp", old) // Occupy the old address with an unrelated listener.
		if err != nil {
			t.Fatal(err)
		}
		defer other.Close()
		follower.start(t, d)
		propose(t, members, "after the move")
		follower.machine.await("after the move")
	})
}

func TestStandaloneNodeElectsItself(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		tr, err := Start(withStream(DefaultConfig("a"), NewStandalone("a")))
		if err != nil {
			t.Fatal(err)
		}
		conf, logs, m := raftConfig("a"), raft.NewInmemStore(), newMachine()
		servers := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: tr.LocalAddr()}}}
		if err := raft.BootstrapCluster(conf, logs, logs, raft.NewDiscardSnapshotStore(), tr, servers); err != nil {
			t.Fatal(err)
		}
		r, err := raft.NewRaft(conf, m, logs, logs, raft.NewDiscardSnapshotStore(), tr)
		if err != nil {
			t.Fatal(err)
		}
		tr.Attach(r)
		self := &member{id: "a", raft: r}
		propose(t, []*member{self}, "alone")
		m.await("alone")
		self.stop(t)
	})
}

func TestStartRejectsInvalidConfig(t *testing.T) {
	layer := NewStandalone("a")
	for _, cfg := range []Config{
		withStream(DefaultConfig(""), layer),
		DefaultConfig("a"),
		withStream(Config{ID: "a"}, layer),
	} {
		if tr, err := Start(cfg); err == nil {
			_ = tr.Close()
			t.Errorf("%+v is accepted", cfg)
		}
	}
}

// TestStalledSnapshotTimesOut verifies that a sender that stalls in the middle of a snapshot cannot
// block the receiver's Raft loop forever.
func TestStalledSnapshotTimesOut(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		d := newDirectory()
		cfg := DefaultConfig("b")
		layer := d.listen(t)
		cfg.Stream = layer
		receiver, err := Start(cfg)
		if err != nil {
			t.Fatal(err)
		}
		d.set("b", layer.Addr().String())
		sender := startTransport(t, "a", d.listen(t), d)
		defer closeAll(t, sender, receiver)
		l, err := sender.conns.dial("b")
		if err != nil {
			t.Fatal(err)
		}
		message := encodeMessage(nil, &messageHeader{kindSnapshot, "a"}, &snapshotRequest{Term: 1, Size: 100})
		if err := l.write(append(message, "the beginning"...)); err != nil {
			t.Fatal(err)
		}
		rpc := <-receiver.Consumer()
		read, err := io.ReadAll(rpc.Reader)
		if !errors.Is(err, os.ErrDeadlineExceeded) || string(read) != "the beginning" {
			t.Errorf("read %q, %v", read, err)
		}
		rpc.Respond(&raft.InstallSnapshotResponse{}, err)
	})
}

// TestFollowerCatchesUpAfterDisconnect disconnects a follower for three seconds and verifies that
// it catches up promptly after reconnecting. If the transport let hashicorp/raft back off, the
// follower would be delayed by more than two seconds.
func TestFollowerCatchesUpAfterDisconnect(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		members, _ := startCluster(t, 3)
		follower := members[2]
		propose(t, members, "before")
		follower.machine.await("before")
		pace := time.NewTicker(10 * time.Millisecond)
		defer pace.Stop()
		follower.faultyLayer.setDisconnected(true)
		for range 300 {
			propose(t, members[:2], "during")
			<-pace.C
		}
		const last = "last"
		propose(t, members[:2], last)
		follower.faultyLayer.setDisconnected(false)

		back := time.Now()
		follower.machine.await(last)
		if took := time.Since(back); took > 1500*time.Millisecond {
			t.Fatalf("the follower waited %v", took)
		}
	})
}
