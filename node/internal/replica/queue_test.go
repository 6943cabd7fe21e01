package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// fakeRaft is an applier whose entries complete under the test's control.
type fakeRaft struct {
	mu       sync.Mutex
	entries  [][]command.Command
	sent     [][]byte      // the entries in encoded form
	gate     chan struct{} // each value received from gate lets one entry complete
	err      error
	perEntry int // if nonzero, the number of commands applied per entry; the remaining commands are deferred
}

type fakeFuture struct {
	raft.ApplyFuture
	wait     <-chan struct{}
	err      error
	outcomes []command.Outcome
}

func (f *fakeFuture) Error() error  { <-f.wait; return f.err }
func (f *fakeFuture) Response() any { return f.outcomes }
func (r *fakeRaft) Apply(entry []byte, _ time.Duration) raft.ApplyFuture {
	cmds, err := command.DecodeEntry(entry)
	if err != nil {
		panic(err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.entries, r.sent = append(r.entries, cmds), append(r.sent, entry)
	outcomes := make([]command.Outcome, len(cmds))
	for i, c := range cmds {
		outcomes[i].Created = c.Time%2 == 1
		if r.perEntry > 0 && i >= r.perEntry {
			outcomes[i] = command.Outcome{Deferred: true}
		}
	}
	return &fakeFuture{wait: r.gate, err: r.err, outcomes: outcomes}
}

func (r *fakeRaft) sizes() []int {
	r.mu.Lock()
	defer r.mu.Unlock()
	var n []int
	for _, e := range r.entries {
		n = append(n, len(e))
	}
	return n
}

func encoded(time int64) []byte {
	return command.AppendCommand(nil, &command.Command{
		Request: command.RequestID(entity.NewID()), Time: time, App: 16,
		Op: command.CreateCollections{Names: []string{"things"}},
	})
}

// last returns the most recently sent entry.
func (r *fakeRaft) last() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sent[len(r.sent)-1]
}

func testQueue(r applier, change func(*Config)) *queue {
	cfg := Config{EntryCommands: 256, EntryBytes: 1 << 20, Metrics: NewMetrics(nil), Permits: NewPermits(1)}
	if change != nil {
		change(&cfg)
	}
	q := newQueue(&cfg, func(*raft.Log, []command.Outcome) bool { return true }, func() time.Duration { return maxBatchDelay })
	q.start(r)
	return q
}

func TestEachCallerGetsItsOwnOutcome(t *testing.T) {
	t.Run("all applied", func(t *testing.T) { testOutcomes(t, &fakeRaft{}) })
	t.Run("most deferred", func(t *testing.T) { testOutcomes(t, &fakeRaft{perEntry: 3}) })
}

func testOutcomes(t *testing.T, r *fakeRaft) {
	r.gate = make(chan struct{})
	close(r.gate)
	q := testQueue(r, nil)
	defer q.close()
	var wg sync.WaitGroup
	for i := range int64(500) {
		wg.Go(func() {
			out, err := q.propose(t.Context(), encoded(i))
			if err != nil || out.Deferred || out.Created != (i%2 == 1) {
				t.Errorf("command %d: outcome %v, error %v", i, out.Created, err)
			}
		})
	}
	wg.Wait()
	if n := q.outstanding.Load(); n != 0 {
		t.Errorf("%d commands still counted as waiting", n)
	}
}

func TestCommandsAreBatchedWhileEntryIsInFlight(t *testing.T) {
	r := &fakeRaft{gate: make(chan struct{})}
	q := testQueue(r, func(c *Config) { c.EntryCommands = 40 })
	defer q.close()
	var wg sync.WaitGroup
	propose := func(n int) {
		for i := range int64(n) {
			wg.Go(func() {
				if _, err := q.propose(t.Context(), encoded(i)); err != nil {
					t.Errorf("propose: %v", err)
				}
			})
		}
	}
	propose(1)
	waittest.Until(t, "the first entry is sent", func() bool { return len(r.sizes()) == 1 })
	propose(50)
	waittest.Until(t, "all commands wait", func() bool { return q.accepted.Load() == 51 })
	close(r.gate)
	wg.Wait()
	if n := r.sizes(); len(n) != 3 || n[0] != 1 || n[1] != 40 || n[2] != 10 {
		t.Errorf("entries of %v commands, want 1, 40 and 10", n)
	}
}

// TestEntrySizeIsLimitedByMemberCount verifies that the number of JSON object members per entry is
// limited. Many small members can be expensive to apply even though they take few bytes.
func TestEntrySizeIsLimitedByMemberCount(t *testing.T) {
	r := &fakeRaft{gate: make(chan struct{})}
	q := testQueue(r, nil)
	defer q.close()
	var wg sync.WaitGroup
	propose := func(members int) {
		op := command.CreateEntities{Items: []command.NewEntity{{ID: entity.NewID(), JSON: []byte(strings.Repeat(`"a":1,`, members))}}}
		data := command.AppendCommand(nil, &command.Command{App: 16, Op: op})
		wg.Go(func() {
			if _, err := q.propose(t.Context(), data); err != nil {
				t.Errorf("propose: %v", err)
			}
		})
	}
	propose(1)
	waittest.Until(t, "the first entry is sent", func() bool { return len(r.sizes()) == 1 })
	for range 6 {
		propose(command.MaxMembers / 3)
	}
	waittest.Until(t, "all commands wait", func() bool { return q.accepted.Load() == 7 })
	close(r.gate)
	wg.Wait()
	if n := r.sizes(); len(n) != 3 || n[1] != 3 || n[2] != 3 {
		t.Errorf("entries of %v commands, want 1, 3 and 3", n)
	}
}

func TestStalledQueueKeepsNoAbandonedCommands(t *testing.T) {
	r := &fakeRaft{gate: make(chan struct{})}
	q := testQueue(r, nil)
	defer q.close()
	defer close(r.gate)
	if _, err := q.enqueue(encoded(0), false, nil); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the first entry is sent", func() bool { return len(r.sizes()) == 1 })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := q.propose(ctx, encoded(1))
	if !fault.Is(err, fault.Timeout) || q.scheduler.len() != 0 || q.outstanding.Load() != 1 {
		t.Errorf("got %v, with %d pending and %d outstanding commands", err, q.scheduler.len(), q.outstanding.Load())
	}
}

func TestRaftErrorsMapToErrorCodes(t *testing.T) {
	for _, tc := range []struct {
		err  error
		want fault.Code
	}{
		{raft.ErrNotLeader, fault.NoQuorum},
		{raft.ErrEnqueueTimeout, fault.Overloaded},
		{raft.ErrLeadershipLost, fault.NoQuorum},
		{raft.ErrRaftShutdown, fault.NoQuorum},
		{errors.New("disk on fire"), fault.NoQuorum},
	} {
		r := &fakeRaft{gate: make(chan struct{}), err: tc.err}
		close(r.gate)
		q := testQueue(r, nil)
		_, err := q.propose(t.Context(), encoded(0))
		if fault.CodeOf(err) != tc.want || !errors.Is(err, tc.err) {
			t.Errorf("%v: got %v, want code %s", tc.err, err, tc.want)
		}
		q.close()
	}
}

func TestCloseRejectsQueuedCommands(t *testing.T) {
	r := &fakeRaft{gate: make(chan struct{})}
	q := testQueue(r, func(c *Config) { c.EntryCommands = 1 })
	var wg sync.WaitGroup
	codes := make(chan fault.Code, 40)
	for i := range int64(40) {
		wg.Go(func() {
			_, err := q.propose(t.Context(), encoded(i))
			codes <- fault.CodeOf(err)
		})
	}
	waittest.Until(t, "as many entries are in flight as may be", func() bool {
		return len(r.sizes()) == maxEntriesInFlight && q.accepted.Load() == 40
	})
	q.close()
	close(r.gate)
	wg.Wait()
	count := map[fault.Code]int{}
	for range 40 {
		count[<-codes]++
	}
	if count[""] != maxEntriesInFlight || count[fault.Stopping] != 40-maxEntriesInFlight {
		t.Errorf("got %v, want %d successful and the others rejected with a Stopping error", count, maxEntriesInFlight)
	}
}

// TestEarlyResponses verifies that, if early responses are allowed, the queue responds and sends
// the next entry as soon as an entry's outcomes are known, before Raft reports the entry as
// applied.
func TestEarlyResponses(t *testing.T) {
	for _, early := range []bool{true, false} {
		t.Run(fmt.Sprint("early ", early), func(t *testing.T) {
			r := &fakeRaft{gate: make(chan struct{})}
			q := testQueue(r, nil)
			defer q.close()
			q.respondEarly = func(e *raft.Log, _ []command.Outcome) bool { return early && e.Index == 7 }
			var wg sync.WaitGroup
			var responded atomic.Int32
			propose := func() {
				wg.Go(func() {
					if out, err := q.propose(t.Context(), encoded(1)); err != nil || !out.Created {
						t.Errorf("outcome %+v, %v", out, err)
					}
					responded.Add(1)
				})
			}
			propose()
			waittest.Until(t, "the first entry is sent", func() bool { return len(r.sizes()) == 1 })
			propose()
			waittest.Until(t, "the second command waits", func() bool { return q.accepted.Load() == 2 })
			first := r.last()
			created := []command.Outcome{{Created: true}}
			// The queue must ignore entries that it did not send. Simulate an entry from another
			// leader by passing a copy of the first entry's data.
			if q.onDecided(&raft.Log{Index: 7, Data: bytes.Clone(first)}, created) {
				t.Error("queue needs the outcomes of an entry that it did not propose")
			}
			q.onDecided(&raft.Log{Index: 7}, nil)
			if len(r.sizes()) != 1 || responded.Load() != 0 {
				t.Error("queue responded to an entry that it did not propose")
			}
			if keep := q.onDecided(&raft.Log{Index: 7, Data: first}, created); keep == early {
				t.Errorf("onDecided returned %t", keep)
			}
			if early {
				waittest.Until(t, "the second entry is sent", func() bool { return len(r.sizes()) == 2 })
				waittest.Until(t, "the first command completes", func() bool { return responded.Load() == 1 })
			} else if len(r.sizes()) != 1 || responded.Load() != 0 {
				t.Error("command completed before it was applied")
			}
			close(r.gate)
			wg.Wait()
		})
	}
}

// blockedFSM is a state machine whose Apply blocks until release is closed.
type blockedFSM struct {
	raft.FSM
	release chan struct{}
}

func (f blockedFSM) Apply(*raft.Log) any { <-f.release; return nil }

// TestUnappliedEntryFailsWhenClosed verifies that failWhenClosed makes the future of an unapplied
// entry fail at shutdown. It uses hashicorp/raft rather than a fake, because failWhenClosed depends
// on the internal structure of that library's futures.
func TestUnappliedEntryFailsWhenClosed(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		cfg := raft.DefaultConfig()
		cfg.LocalID, cfg.LogOutput = "n1", io.Discard
		cfg.HeartbeatTimeout, cfg.ElectionTimeout, cfg.LeaderLeaseTimeout = 20*time.Millisecond, 20*time.Millisecond, 20*time.Millisecond
		addr, trans := raft.NewInmemTransport("")
		fsm, store := blockedFSM{release: make(chan struct{})}, raft.NewInmemStore()
		r, err := raft.NewRaft(cfg, fsm, store, store, raft.NewInmemSnapshotStore(), trans)
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			close(fsm.release)
			if err := r.Shutdown().Error(); err != nil {
				t.Error(err)
			}
		}()
		if err := r.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: cfg.LocalID, Address: addr}}}).Error(); err != nil {
			t.Fatal(err)
		}
		<-r.LeaderCh()

		future, stop := r.Apply([]byte("entry"), 0), make(chan struct{})
		failWhenClosed(future, stop)
		close(stop)
		if err := future.Error(); !errors.Is(err, raft.ErrRaftShutdown) {
			t.Errorf("got error %v, want %v", err, raft.ErrRaftShutdown)
		}
	})
}

func TestOutcomeDoesNotKeepSharedEntry(t *testing.T) {
	entry := make([]byte, 1<<20)
	out := command.Outcome{Entities: []entity.Entity{{JSON: entry[:100]}}}
	detach(&out, 200, len(entry))
	if got := out.Entities[0].JSON; len(got) != 100 || &got[0] == &entry[0] {
		t.Error("the entity was not copied")
	}
}
