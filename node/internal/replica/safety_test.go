package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/internal/transport"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// disableElectionTimeout keeps r from starting an election after it has heard from a leader.
func disableElectionTimeout(t *testing.T, r *Replica) {
	t.Helper()
	cfg := r.raft.ReloadableConfig()
	cfg.HeartbeatTimeout, cfg.ElectionTimeout = time.Hour, time.Hour
	if err := r.raft.ReloadConfig(cfg); err != nil {
		t.Fatal(err)
	}
}

// demote makes r a follower of another replica in the given term.
func demote(t *testing.T, r *Replica, term uint64) {
	t.Helper()
	// Send heartbeats until the replica is a follower. A single heartbeat may not be enough,
	// because an election timeout that has already fired can make the replica a candidate again.
	waittest.Until(t, "the replica is a follower", func() bool {
		resp := r.HandleHeartbeat(t.Context(), &rpc.Heartbeat{From: self(1).ServerID(), Term: term})
		return resp.Success && r.raft.State() == raft.Follower || resp.Term > term
	})
}

// TestOnlyLeaderDefersLogSync verifies that only a leader may continue before its log write is
// synced (docs/design/replication.md#parallel-sync). A follower must always sync first, because the
// leader counts its response as a durable copy of the entry. TestLeaderSyncsInParallelWithFollowers
// and TestStandaloneExecutesDuringSync cover the cases in which the sync is deferred.
//
// The result does not depend on the speed of the disk, because OnDisk reports a deferred write as
// durable only after a caller has waited for it.
func TestOnlyLeaderDefersLogSync(t *testing.T) {
	t.Parallel()
	checkDurable := func(t *testing.T, g *group, index uint64) {
		t.Helper()
		if got := g.replicas[0].store.DurableIndex(index); got != index {
			t.Errorf("entry %d was stored, but the log is only synced up to %d", index, got)
		}
		restarted := storagetest.Open(t, storagetest.CutPower(g.disks[0], 0, nil))
		if got := restarted.Log().Last(partition); got != index {
			t.Errorf("the log ends at %d after a power loss, want %d", got, index)
		}
	}
	storeCommand := func(t *testing.T, r *Replica) uint64 {
		t.Helper()
		entry := raft.Log{Index: r.raft.LastIndex() + 1, Term: r.raft.CurrentTerm(), Data: []byte("command")}
		if err := r.entries.StoreLog(&entry); err != nil {
			t.Fatal(err)
		}
		return entry.Index
	}

	t.Run("follower", func(t *testing.T) {
		simtest.Run(t, func(t *testing.T) {
			g := newStoppedGroup(t, 3)
			g.open(0, g.servers())
			follower := g.replicas[0]

			// Act as the leader by sending Raft messages directly from a transport on the second node.
			cfg := transport.DefaultConfig(raft.ServerID(self(1).ServerID()))
			cfg.Resolve = follower.resolve
			listener, err := g.networks[1].Register(peer.RaftStream(partition, self(1).Number))
			if err != nil {
				t.Fatal(err)
			}
			cfg.Stream = &streamLayer{ctx: t.Context(), Listener: listener, network: g.networks[1], partition: partition}
			leader, err := transport.Start(cfg)
			if err != nil {
				t.Fatal(err)
			}
			defer leader.Close()

			req := raft.AppendEntriesRequest{
				Term: 2, PrevLogEntry: 1, PrevLogTerm: 1, Entries: []*raft.Log{{Index: 2, Term: 2, Data: []byte("command")}},
			}
			var resp raft.AppendEntriesResponse
			if err := leader.AppendEntries(follower.id, raft.ServerAddress(follower.id), &req, &resp); err != nil || !resp.Success {
				t.Fatalf("append: success = %v, error = %v", resp.Success, err)
			}
			checkDurable(t, g, 2)
		})
	})

	t.Run("candidate", func(t *testing.T) {
		simtest.Run(t, func(t *testing.T) {
			g := newStoppedGroup(t, 3)
			g.open(0, g.servers())
			r := g.replicas[0]
			waittest.Until(t, "the replica is a candidate", func() bool { return r.raft.State() == raft.Candidate })
			checkDurable(t, g, storeCommand(t, r))
		})
	})

	t.Run("acknowledged write without followers", func(t *testing.T) {
		simtest.Run(t, func(t *testing.T) {
			g := newGroup(t, 1)
			r := g.replicas[g.leader()]
			if err := g.create(0); err != nil {
				t.Fatal(err)
			}
			checkDurable(t, g, r.raft.LastIndex())
		})
	})
}

// fixedTerms is a [Peers] implementation whose replicas report fixed terms. It responds
// synchronously, and therefore in request order. A replica that is missing from the map is
// unreachable.
type fixedTerms struct {
	Peers
	terms map[entity.NodeID]uint64
}

func (f fixedTerms) Progress(_ entity.Partition, of entity.Replica, respond func(rpc.ReplicaProgress, error)) {
	term, ok := f.terms[of.Node]
	if !ok {
		respond(rpc.ReplicaProgress{}, errors.New("unreachable"))
		return
	}
	respond(rpc.ReplicaProgress{Term: term}, nil)
}

// TestReadIsConfirmedOnlyByVotersInLeaderTerm verifies that confirmTerm counts only voters that are
// in the leader's term (docs/design/replication.md#linearizable-reads). A voter in a later term may
// have elected a new leader, which may have acknowledged writes.
func TestReadIsConfirmedOnlyByVotersInLeaderTerm(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		const term = 7
		type terms = map[entity.NodeID]uint64
		tests := []struct {
			name      string
			voters    int
			terms     terms // term that each voter reports to the leader, n1
			confirmed bool
		}{
			{"all in the same term", 3, terms{"n2": term, "n3": term}, true},
			{"one unreachable", 3, terms{"n3": term}, true},
			{"one in an earlier term", 3, terms{"n2": term - 1, "n3": term}, true},
			{"all unreachable", 3, nil, false},
			{"all in an earlier term", 3, terms{"n2": term - 1, "n3": term - 1}, false},
			{"all in a later term", 3, terms{"n2": term + 1, "n3": term + 1}, false},
			{"one in a later term, one unreachable", 3, terms{"n3": term + 1}, false},
			{"a later term is reported first", 3, terms{"n2": term + 1, "n3": term}, false},
			{"majority of five", 5, terms{"n2": term, "n5": term}, true},
			{"minority of five", 5, terms{"n2": term}, false},
			{"a later term would complete a majority of five", 5, terms{"n2": term, "n3": term + 1}, false},
		}
		// Create one Raft instance per group size and share it between test cases. This is safe because
		// confirmTerm only reads the instance's configuration.
		configured := make(map[int]*raft.Raft)
		for _, voters := range []int{3, 5} {
			g := newStoppedGroup(t, voters)
			g.open(0, g.servers())
			configured[voters] = g.replicas[0].raft
		}
		for _, tc := range tests {
			r := &Replica{
				cfg:  Config{Partition: partition, Peers: fixedTerms{terms: tc.terms}, Metrics: NewMetrics(nil)},
				id:   raft.ServerID(self(0).ServerID()),
				raft: configured[tc.voters],
			}
			err := r.confirmTerm(t.Context(), term)
			if tc.confirmed && err != nil || !tc.confirmed && !fault.Is(err, fault.NoQuorum) {
				t.Errorf("%s: error = %v, want confirmed = %v", tc.name, err, tc.confirmed)
			}
		}
	})
}

// TestLeaderChecksOwnTermAfterConfirmation checks confirmedIndex
// (docs/design/replication.md#linearizable-reads). The leader counts itself in the quorum that
// confirms a read, so it must still be the leader of the same term after the other voters have
// responded.
func TestLeaderChecksOwnTermAfterConfirmation(t *testing.T) {
	tests := []struct {
		name   string
		during func(t *testing.T, r *Replica, term uint64) // runs while the read is being confirmed
		ok     bool
	}{
		{"remains leader", func(*testing.T, *Replica, uint64) {}, true},
		{"learns of a later term", func(t *testing.T, r *Replica, term uint64) { demote(t, r, term+1) }, false},
		{"steps down in the same term", demote, false},
		{"is elected again in a later term", func(t *testing.T, r *Replica, term uint64) {
			demote(t, r, term+1)
			if err := r.trans.Campaign(t.Context()); err != nil {
				t.Fatal(err)
			}
			waittest.Until(t, "the replica is the leader again", func() bool { return r.raft.State() == raft.Leader })
		}, false},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				g := newGroup(t, 1)
				r := g.replicas[g.leader()]
				disableElectionTimeout(t, r)
				called := false
				index, err := r.confirmedIndex(func(term uint64) error {
					called = true
					tc.during(t, r, term)
					return nil
				})
				if !called {
					t.Fatalf("the read failed before its confirmation: %v", err)
				}
				if index.OK != tc.ok || tc.ok && err != nil || !tc.ok && !fault.Is(err, fault.NoQuorum) {
					t.Errorf("read index = %+v, error = %v, want OK = %v", index, err, tc.ok)
				}
			})
		})
	}
}

// TestOpenDiscardsEntriesBeforeLogGap verifies that Open discards old log entries that are
// separated from the latest snapshot by a gap. Release 0.1.0 left such entries behind after
// installing a snapshot.
func TestOpenDiscardsEntriesBeforeLogGap(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 1)
		if err := g.create(g.leader()); err != nil {
			t.Fatal(err)
		}
		term := g.replicas[0].raft.CurrentTerm()
		g.close(0)

		store := g.stores[0]
		marker := storage.Marker{
			Index: store.Log().Last(partition) + 10, Term: term,
			ConfigurationIndex: 1, Configuration: raft.EncodeConfiguration(raft.Configuration{Servers: g.servers()}),
		}
		batch := store.State().NewBatch(partition)
		batch.SetApplied(marker.Index)
		if err := errors.Join(batch.Commit(), batch.Close()); err != nil {
			t.Fatal(err)
		}
		if _, err := store.Log().SetMarker(partition, marker, nil); err != nil {
			t.Fatal(err)
		}

		g.open(0, nil)
		if n := g.count(g.leader()); n != 1 {
			t.Errorf("the replica has %d entities, want 1", n)
		}
		if first := store.Log().First(partition); first != marker.Index+1 {
			t.Errorf("the log starts at %d, want %d", first, marker.Index+1)
		}
	})
}
