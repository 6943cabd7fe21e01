package rpc

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestMessagesRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text := func(label string) string { return rapid.String().Draw(t, label) }
		partition := func() entity.Partition { return entity.Partition(rapid.Uint32().Draw(t, "partition")) }
		count := func(label string) int { return rapid.IntRange(0, 5).Draw(t, label) }

		proposals := make([]Proposal, count("proposals"))
		for i := range proposals {
			proposals[i] = Proposal{Partition: partition(), Data: rapid.SliceOf(rapid.Byte()).Draw(t, "data")}
		}
		checkRoundTrip(t, proposals, AppendProposals(nil, proposals), DecodeProposals)

		results := make([]ProposalResult, count("verdicts"))
		for i := range results {
			switch rapid.IntRange(0, 2).Draw(t, "kind") {
			case 0:
				results[i] = ProposalResult{NotLeader: true, Leader: entity.NodeID(text("leader"))}
			case 1:
				results[i] = ProposalResult{Fault: fault.New(fault.Code(text("code")), "%s", text("message"))}
			default:
				results[i].Outcome = command.Outcome{Created: rapid.Bool().Draw(t, "created"), Deployment: rapid.Uint64().Draw(t, "deployment")}
				for range count("entities") {
					results[i].Outcome.Entities = append(results[i].Outcome.Entities, entity.Entity{
						Created: 5, Modified: 7, Seq: 3, Rev: 9, JSON: []byte(`{"name":"milk"}`),
					})
				}
			}
		}
		checkRoundTrip(t, results, AppendProposalResults(nil, results), DecodeProposalResults)

		requests := make([]ReadIndexRequest, count("questions"))
		for i := range requests {
			requests[i] = ReadIndexRequest{Partition: partition(), Server: text("server"), Term: uint64(i)}
		}
		checkRoundTrip(t, requests, AppendReadIndexRequests(nil, requests), DecodeReadIndexRequests)

		heartbeats := make([]Heartbeat, count("heartbeats"))
		for i := range heartbeats {
			heartbeats[i] = Heartbeat{Partition: partition(), To: text("to"), From: text("from"), Term: uint64(i)}
		}
		checkRoundTrip(t, heartbeats, AppendHeartbeats(nil, heartbeats), DecodeHeartbeats)

		responses := make([]HeartbeatResponse, count("pulses"))
		for i := range responses {
			responses[i] = HeartbeatResponse{Term: uint64(i), Success: i%2 == 0}
		}
		checkRoundTrip(t, responses, AppendHeartbeatResponses(nil, responses), DecodeHeartbeatResponses)

		indexes := make([]Index, count("indexes"))
		for i := range indexes {
			if indexes[i] = (Index{Leader: entity.NodeID(text("leader"))}); rapid.Bool().Draw(t, "ok") {
				indexes[i] = Index{OK: true, Server: text("server"), Term: rapid.Uint64().Draw(t, "term"), Index: rapid.Uint64().Draw(t, "index"), IndexTerm: 3}
			}
		}
		checkRoundTrip(t, indexes, AppendIndexes(nil, indexes), DecodeIndexes)

		replicas := make([]Replica, count("replicas"))
		progress := make([]ReplicaProgress, len(replicas))
		for i := range replicas {
			replicas[i] = Replica{Partition: partition(), Server: text("server")}
			progress[i] = ReplicaProgress{Term: rapid.Uint64().Draw(t, "term"), Held: rapid.Uint64().Draw(t, "held")}
		}
		checkRoundTrip(t, replicas, AppendReplicas(nil, replicas), DecodeReplicas)
		checkRoundTrip(t, progress, AppendProgress(nil, progress), DecodeProgress)
	})
}

// checkRoundTrip verifies that decoding the given bytes yields the expected messages, and that
// decoding fails if the bytes are truncated.
func checkRoundTrip[M any](t *rapid.T, want []M, encoded []byte, decode func([]byte) ([]M, error)) {
	got, err := decode(encoded)
	if diff := cmp.Diff(want, got, cmp.Comparer(bytes.Equal)); err != nil || diff != "" {
		t.Errorf("%v %s", err, diff)
	}
	if len(encoded) > 1 {
		if _, err := decode(encoded[:len(encoded)-1]); err == nil {
			t.Errorf("truncated %T was decoded without error", want)
		}
	}
}

// FuzzMessages verifies that no input makes a decoder panic or allocate memory out of proportion to
// the input size.
func FuzzMessages(f *testing.F) {
	f.Add(AppendProposals(nil, []Proposal{{Partition: 3, Data: []byte("data")}}))
	f.Add(AppendProposalResults(nil, []ProposalResult{{NotLeader: true, Leader: "n1~0a1b2c3d"}, {Fault: fault.New(fault.Overloaded, "full")}, {}}))
	f.Add(AppendIndexes(nil, []Index{{OK: true, Server: "n1~0a1b2c3d#1", Term: 2, Index: 9, IndexTerm: 2}, {}}))
	f.Add(AppendReplicas(nil, []Replica{{Partition: 1, Server: "n1~0a1b2c3d#1"}}))
	f.Add(AppendProgress(nil, []ReplicaProgress{{Term: 1, Held: 2}}))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, b []byte) {
		checkReencode(t, b, DecodeProposals, AppendProposals)
		checkReencode(t, b, DecodeReadIndexRequests, AppendReadIndexRequests)
		checkReencode(t, b, DecodeIndexes, AppendIndexes)
		checkReencode(t, b, DecodeReplicas, AppendReplicas)
		checkReencode(t, b, DecodeHeartbeats, AppendHeartbeats)
		checkReencode(t, b, DecodeHeartbeatResponses, AppendHeartbeatResponses)
		checkReencode(t, b, DecodeProgress, AppendProgress)
		if v, err := DecodeProposalResults(b); err == nil {
			_ = AppendProposalResults(nil, v)
		}
	})
}

func checkReencode[M any](t *testing.T, b []byte, decode func([]byte) ([]M, error), encode func([]byte, []M) []byte) {
	m, err := decode(b)
	if err != nil {
		return
	}
	n, err := decode(encode(nil, m))
	if diff := cmp.Diff(m, n); err != nil || diff != "" {
		t.Error(err, diff)
	}
}

// connect starts a server on a simulated network and returns a client connected to it.
func connect(t *testing.T, services Services) *Client {
	t.Helper()
	host := simtest.NewNetwork(0).Host("127.0.0.1")
	ln, err := host.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := NewServer(services, slog.New(slog.NewTextHandler(io.Discard, nil)))
	served := make(chan error, 1)
	go func() { served <- s.Serve(ln) }()
	c := NewClient(func(ctx context.Context) (net.Conn, error) {
		return host.DialContext(ctx, "tcp", ln.Addr().String())
	}, time.Minute)
	t.Cleanup(func() {
		c.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := s.Close(ctx); err != nil {
			t.Error(err)
		}
		<-served
	})
	return c
}

func TestCalls(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		c := connect(t, Services{
			Propose: func(_ context.Context, list []Proposal) []ProposalResult {
				v := make([]ProposalResult, len(list))
				for i, p := range list {
					v[i].Outcome.Created = string(p.Data) == "yes"
				}
				return v
			},
			Progress: func([]Replica) []ReplicaProgress { return nil },
			Join: func(_ context.Context, j Join) (JoinResponse, error) {
				if j.Member.ID == "" {
					return JoinResponse{}, fault.New(fault.Conflict, "no name")
				}
				return JoinResponse{System: entity.Replica{Node: j.Member.ID, Number: 4}}, nil
			},
			HasReplica: func(context.Context, Replica) (bool, error) { return false, errors.New("a secret of the disk") },
		})
		v, err := c.Propose(t.Context(), []Proposal{{Partition: 1, Data: []byte("yes")}, {Partition: 2, Data: []byte("no")}})
		if err != nil || len(v) != 2 || !v[0].Outcome.Created || v[1].Outcome.Created {
			t.Errorf("propose: %+v %v", v, err)
		}
		if _, err := c.Progress(t.Context(), []Replica{{1, "n#1"}}); fault.CodeOf(err) != fault.Corrupt {
			t.Errorf("call with too few responses returned error %v", err)
		}
		if j, err := c.Join(t.Context(), Join{Member: entity.Member{ID: "n1~0a1b2c3d"}}); err != nil || j.System.Number != 4 {
			t.Errorf("join: %+v %v", j, err)
		}
		if _, err := c.Join(t.Context(), Join{}); fault.CodeOf(err) != fault.Conflict {
			t.Errorf("rejected call returned error %v", err)
		}
		if _, err := c.HasReplica(t.Context(), Replica{}); fault.CodeOf(err) != fault.Uncaught {
			t.Errorf("remote error = %v, want Uncaught", err)
		}
	})
}

// TestCallDeadlineAndCancellation verifies that a call returns at its deadline even if the server
// hangs, and that closing the server cancels running handlers.
func TestCallDeadlineAndCancellation(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		var canceled atomic.Bool
		t.Cleanup(func() {
			waittest.Until(t, "closing the server cancels the handler", canceled.Load)
		})
		c := connect(t, Services{ReadIndex: func(ctx context.Context, _ []ReadIndexRequest) []Index {
			<-ctx.Done()
			canceled.Store(true)
			return nil
		}})
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		start := time.Now()
		if _, err := c.ReadIndex(ctx, []ReadIndexRequest{{Partition: 1}}); err == nil {
			t.Error("call to a closed server succeeded")
		}
		if took := time.Since(start); took != 50*time.Millisecond {
			t.Errorf("the call took %v", took)
		}
	})
}

// TestCallIsRetriedAfterServerRestart verifies that a call on a connection to a previous server
// process is retried on a new connection.
func TestCallIsRetriedAfterServerRestart(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	services := Services{ReadIndex: func(_ context.Context, list []ReadIndexRequest) []Index { return make([]Index, len(list)) }}
	var addr atomic.Value
	serve := func() func() {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		addr.Store(ln.Addr().String())
		s, served := NewServer(services, log), make(chan error, 1)
		go func() { served <- s.Serve(ln) }()
		return func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			if err := s.Close(ctx); err != nil {
				t.Error(err)
			}
			<-served
		}
	}
	c := NewClient(func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr.Load().(string))
	}, time.Minute)
	defer c.Close()
	for range 10 {
		stop := serve()
		var calls sync.WaitGroup
		for range 4 {
			calls.Go(func() {
				if _, err := c.ReadIndex(t.Context(), []ReadIndexRequest{{Partition: 1}}); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		stop()
	}
}
