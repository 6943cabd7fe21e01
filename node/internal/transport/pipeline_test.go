package transport

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/simtest"
)

// TestPipelineSendFailsAfterRejection verifies that a blocked sender gets an error after the
// follower rejects an append. After a rejection, hashicorp/raft stops reading responses, which
// leaves the sender blocked forever if the built-in pipeline of hashicorp/raft is used.
func TestPipelineSendFailsAfterRejection(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		d := newDirectory()
		sender, receiver := startTransport(t, "a", d.listen(t), d), startTransport(t, "b", d.listen(t), d)
		d.set("b", receiver.cfg.Stream.Addr().String())
		defer closeAll(t, sender, receiver)
		stop := make(chan struct{})
		defer close(stop)
		go func() {
			for {
				select {
				case rpc := <-receiver.Consumer():
					rpc.Respond(&raft.AppendEntriesResponse{Term: 1, Success: false}, nil)
				case <-stop:
					return
				}
			}
		}()
		p, err := sender.AppendEntriesPipeline("b", "b")
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			select {
			case <-p.Consumer(): // Read the rejection and then stop reading, as hashicorp/raft does.
			case <-stop:
			}
		}()
		done := make(chan error, 1)
		go func() {
			for i := uint64(1); ; i++ {
				req := &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: i, PrevLogTerm: 1, Entries: []*raft.Log{{Index: i + 1, Term: 1}}}
				if _, err := p.AppendEntries(req, new(raft.AppendEntriesResponse)); err != nil {
					done <- err
					return
				}
			}
		}()
		select {
		case <-done:
		case <-time.After(time.Minute):
			t.Error("sender is still blocked")
		}
		if err := p.Close(); err != nil {
			t.Log(err) // An error is acceptable, because the connection is already closed.
		}
	})
}

func closeAll(t *testing.T, list ...*Transport) {
	t.Helper()
	for _, tr := range list {
		if err := tr.Close(); err != nil {
			t.Error(err)
		}
	}
}

// TestCommitIndexIsThrottled verifies that the commit index sent to a follower advances only at
// intervals or in empty appends, and never exceeds the leader's durable index.
func TestCommitIndexIsThrottled(t *testing.T) {
	interval, disk := time.Hour, uint64(10)
	n := commitThrottle{interval: func(time.Time) time.Duration { return interval }, onDisk: func(index uint64) uint64 { return min(index, disk) }}
	var sent []uint64
	send := func(commit uint64, entries int) {
		req := raft.AppendEntriesRequest{LeaderCommitIndex: commit, Entries: make([]*raft.Log, entries)}
		n.apply(&req)
		sent = append(sent, req.LeaderCommitIndex)
	}
	send(5, 1) // The first append is not throttled.
	send(6, 1)
	send(7, 2)
	send(8, 0)
	send(9, 1)
	interval = 0
	send(10, 1)
	send(11, 1) // Index 11 is not yet durable on the leader.
	send(12, 0)
	disk = 12
	send(12, 0)
	if want := []uint64{5, 5, 5, 8, 8, 10, 10, 10, 12}; !slices.Equal(sent, want) {
		t.Errorf("sent commit indexes %v, want %v", sent, want)
	}
	var a followerState
	now := time.Now()
	if got := a.interval(now); got != commitIntervalIdle {
		t.Errorf("interval for a follower without reads = %v", got)
	}
	a.lastRead.Store(now.UnixNano())
	if got := a.interval(now); got != commitIntervalReading {
		t.Errorf("interval for a follower with a recent read = %v", got)
	}
}

func newLeaderPipeline() (*pipeline, *fakeRaft) {
	tr, s := &Transport{cfg: DefaultConfig("a")}, &fakeRaft{}
	tr.Attach(s)
	return &pipeline{cfg: &tr.cfg, leader: &tr.raftState}, s
}

// TestAppendsAreExtended verifies that the pipeline adds subsequent log entries to an append,
// except for entries written by a later leader.
func TestAppendsAreExtended(t *testing.T) {
	for _, tc := range []struct{ last, replaced, size, want uint64 }{{100, 200, 1, 100}, {100, 40, 1, 39}, {100, 200, targetAppendSize / 4, 5}} {
		p, s := newLeaderPipeline()
		s.last.Store(tc.last)
		p.cfg.Entry = func(index uint64, e *raft.Log) error {
			*e = raft.Log{Index: index, Term: 1 + index/tc.replaced, Data: make([]byte, tc.size)}
			return nil
		}
		req := &raft.AppendEntriesRequest{Term: 1, Entries: []*raft.Log{{Index: 1, Term: 1}}}
		if p.extendBatch(req); uint64(len(req.Entries)) != tc.want || req.Entries[tc.want-1].Index != tc.want {
			t.Errorf("%+v: %d entries", tc, len(req.Entries))
		}
	}
}

func TestOnlyRepeatedEmptyAppendsAreDropped(t *testing.T) {
	p, now := pipeline{follower: &followerState{}}, time.Now()
	req := raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 5, PrevLogTerm: 1, LeaderCommitIndex: 4}
	p.isRepeated(&req, now)
	for name, change := range map[string]func(){
		"a commit":           func() { req.LeaderCommitIndex++ },
		"a new entry":        func() { req.PrevLogEntry++ },
		"a failed heartbeat": func() { p.follower.missedHeartbeat.Store(true) },
		"the interval":       func() { now = now.Add(repeatInterval) },
	} {
		change()
		p.follower.lastHeartbeat.Store(now.UnixNano())
		if p.isRepeated(&req, now) {
			t.Errorf("first append after %s was dropped", name)
		}
		if !p.isRepeated(&req, now) {
			t.Errorf("second append after %s was sent", name)
		}
	}
	if p.isRepeated(&req, now.Add(heartbeatOverdue)) {
		t.Error("append was dropped although a heartbeat is overdue")
	}
	if req.Entries = make([]*raft.Log, 1); p.isRepeated(&req, now) {
		t.Error("append with an entry was dropped")
	}
}
