package replica

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestLargeEntriesArePadded(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 3)
		leader := g.leader()
		r := g.replicas[leader]
		before := r.raft.LastIndex()
		cmd := command.Command{Request: command.RequestID(entity.NewID()), Time: 1, Op: command.TermStart{Node: strings.Repeat("x", 2*bytesPerIndex)}}
		_, err := r.Propose(t.Context(), command.AppendCommand(nil, &cmd))
		if err := errors.Join(err, g.create(leader)); err != nil {
			t.Fatal(err)
		}
		if got := r.raft.LastIndex() - before; got != 4 || g.count((leader+1)%3) != 1 {
			t.Errorf("got %d entries, want 2 commands and 2 for padding", got)
		}
	})
}

func TestBusyFollowerLimitsItsBacklog(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		g := newStoppedGroup(t, 3)
		g.open(0, g.servers())
		r := g.replicas[0]
		req := &raft.AppendEntriesRequest{Entries: []*raft.Log{{Data: make([]byte, maxBacklog/2+1)}}}
		for range 2 {
			for i, want := range []error{nil, nil, errBacklog} {
				r.fsm.busy.Store(i > 0)
				if err := r.admitAppend(req); !errors.Is(err, want) {
					t.Fatalf("append %d: got %v, want %v", i, err, want)
				}
			}
		}
	})
}

func TestOnlyLargeAppendsNeedASlot(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 1)
		r := g.replicas[g.leader()]
		r.cfg.LargeAppends <- struct{}{}
		if err := g.create(0); err != nil {
			t.Fatal(err)
		}
		before := r.entries.appended.Load()
		cmd := command.Command{Time: 1, Op: command.TermStart{Node: strings.Repeat("x", largeAppend)}}
		p, err := r.Enqueue(command.AppendCommand(nil, &cmd), false, nil)
		if err != nil {
			t.Fatal(err)
		}
		if synctest.Wait(); r.entries.appended.Load() != before {
			t.Error("the entry was appended without a slot")
		}
		<-r.cfg.LargeAppends
		if _, err := p.Wait(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestUnacceptedOutcomeIsDropped(t *testing.T) {
	r := &fakeRaft{gate: make(chan struct{})}
	close(r.gate)
	q := testQueue(r, nil)
	defer q.close()
	full := errors.New("full")
	p, err := q.enqueue(encoded(1), false, func(command.Outcome) error { return full })
	if err != nil {
		t.Fatal(err)
	}
	if got := <-p.done; got.outcome.Created || !errors.Is(got.err, full) {
		t.Errorf("got %+v", got)
	}
}

func TestReplayLoadsALimitedPartOfTheLog(t *testing.T) {
	if testing.Short() {
		t.Skip("writes a log that exceeds the replay limit")
	}
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 2)
		r := g.replicas[g.leader()]
		cmd := command.Command{Time: 1, Op: command.TermStart{Node: strings.Repeat("x", 1_000_000)}}
		for range maxReplay>>20 + 2*appendEntries {
			cmd.Request = command.RequestID(entity.NewID())
			if _, err := r.Propose(t.Context(), command.AppendCommand(nil, &cmd)); err != nil {
				t.Fatal(err)
			}
		}
		last := r.raft.LastIndex()
		g.closeAll()

		g.open(0, nil)
		r = g.replicas[0]
		resume := make(chan struct{})
		r.fsm.watchSync = func(uint64) func() error {
			// On a busy machine, the state machine can still appear idle long after Raft has queued a
			// batch. The simulated clock advances only when Raft blocks.
			r.fsm.busy.Store(false)
			time.Sleep(time.Nanosecond)
			r.fsm.busy.Store(true)
			return func() error { <-resume; return nil }
		}
		g.open(1, nil)
		waittest.Until(t, "the log is committed", func() bool { return r.raft.CommitIndex() >= last })
		if waittest.Pass(10 * time.Millisecond); r.raft.AppliedIndex() >= last {
			t.Error("the whole log was queued for a busy state machine")
		}
		close(resume)
		waittest.Until(t, "the log is replayed", func() bool { return r.raft.AppliedIndex() >= last })
	})
}
