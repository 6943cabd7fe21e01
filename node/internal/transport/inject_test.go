package transport

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/simtest"
)

// TestCampaignSkipsElectionTimeout uses a very long election timeout, so that only Campaign can
// make the node leader.
func TestCampaignSkipsElectionTimeout(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		id := raft.ServerID("alone")
		layer := NewStandalone(id)
		cfg := DefaultConfig(id)
		cfg.Stream = layer
		tr, err := Start(cfg)
		if err != nil {
			t.Fatal(err)
		}
		rc := raftConfig(id)
		rc.HeartbeatTimeout, rc.ElectionTimeout = time.Hour, time.Hour
		logs := raft.NewInmemStore()
		conf := raft.Configuration{Servers: []raft.Server{{ID: id, Address: raft.ServerAddress(id)}}}
		if err := raft.BootstrapCluster(rc, logs, logs, raft.NewDiscardSnapshotStore(), bootstrapTransport{id: id}, conf); err != nil {
			t.Fatal(err)
		}
		m := &member{id: id, transport: tr, machine: newMachine()}
		if m.raft, err = raft.NewRaft(rc, m.machine, logs, logs, raft.NewDiscardSnapshotStore(), tr); err != nil {
			t.Fatal(err)
		}
		defer m.stop(t)
		tr.Attach(m.raft)
		if err := tr.Campaign(t.Context()); err != nil {
			t.Fatal(err)
		}
		propose(t, []*member{m}, "milk")
		m.machine.await("milk")
	})
}

// TestLearnCommitAppliesOnlyMatchingEntries verifies that a follower immediately applies an entry
// reported as committed, but only if its log has an entry with the same index and term.
func TestLearnCommitAppliesOnlyMatchingEntries(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		members, _ := startCluster(t, 3)
		propose(t, members, "milk")
		leader := awaitLeader(t, members)
		var follower *member
		for _, m := range members {
			m.machine.await("milk")
			if m != leader {
				follower = m
			}
		}
		term, last := leader.raft.CurrentTerm(), leader.raft.LastIndex()

		// Give the follower an entry without telling it that the entry is committed.
		follower.faultyLayer.setDisconnected(true)
		entry := &raft.Log{Index: last + 1, Term: term, Type: raft.LogCommand, Data: []byte("bread")}
		response := make(chan raft.RPCResponse, 1)
		follower.transport.consume <- raft.RPC{RespChan: response, Command: &raft.AppendEntriesRequest{
			RPCHeader: header(string(leader.id)), Term: term, PrevLogEntry: last, PrevLogTerm: term,
			Entries: []*raft.Log{entry}, LeaderCommitIndex: last,
		}}
		if a := <-response; a.Error != nil {
			t.Fatal(a.Error)
		}
		learn := func(index, indexTerm uint64) {
			t.Helper()
			if err := follower.transport.LearnCommit(t.Context(), Commit{Leader: leader.id, Term: term, Index: index, IndexTerm: indexTerm}); err != nil {
				t.Fatal(err)
			}
		}
		learn(last+1, term+7) // The term does not match the follower's entry.
		if got := follower.raft.CommitIndex(); got != last {
			t.Errorf("commit index = %d, want %d because the term does not match", got, last)
		}
		learn(last+2, term) // The index is beyond the end of the follower's log.
		if got := follower.raft.CommitIndex(); got != last {
			t.Errorf("commit index = %d, want %d because the index is beyond the log", got, last)
		}
		learn(last+1, term)
		follower.machine.await("bread")

		// Report an entry as committed before the follower has received it. When the entry arrives, the
		// follower must commit it even though the append request carries an older commit index.
		learn(last+2, term)
		_, err := follower.transport.receive(&raft.AppendEntriesRequest{
			RPCHeader: header(string(leader.id)), Term: term, PrevLogEntry: last + 1, PrevLogTerm: term,
			Entries: []*raft.Log{{Index: last + 2, Term: term}, {Index: last + 3, Term: term}}, LeaderCommitIndex: last,
		}, nil)
		if got := follower.raft.CommitIndex(); err != nil || got != last+2 {
			t.Errorf("commit index %d, want %d: %v", got, last+2, err)
		}
	})
}

func TestCloseUnblocksInject(t *testing.T) {
	cfg := DefaultConfig("no consumer")
	cfg.Stream = NewStandalone(cfg.ID)
	tr, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	canceled := make(chan error, 1)
	go func() { canceled <- tr.Campaign(t.Context()) }()
	if err := tr.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-canceled; err == nil {
		t.Error("inject succeeded without a consumer")
	}
}
