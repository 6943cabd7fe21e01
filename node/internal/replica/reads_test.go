package replica

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/metrics/metricstest"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/simtest"
)

// voter is a server in a simulated Raft group. A leader keeps acting as the leader until it
// observes a later term, like a real leader that was paused or partitioned.
type voter struct {
	term      uint64
	last      [2]uint64 // term and index of the last log entry
	leads     bool
	committed uint64 // commit index; valid only on a leader
}

// sentRequest is a read index request in transit between two voters.
type sentRequest struct {
	to           int
	request      rpc.ReadIndexRequest
	acknowledged uint64 // index of the latest write that had been acknowledged when the read arrived
}

// staleReads simulates a Raft group that elects leaders, commits entries and serves read index
// requests using formsQuorum. It returns the number of read indexes that missed a write
// acknowledged before the read arrived, and the total number served.
func staleReads(seed uint64, change func(q *rpc.ReadIndexRequest, leader, before uint64)) (stale, served int) {
	const size = 3
	rng := rand.New(rand.NewPCG(seed, 1))
	group := make([]voter, size)
	servers := make([]raft.Server, size)
	for i := range servers {
		servers[i].ID = raft.ServerID(fmt.Sprint(i))
	}
	// Remember an earlier term of each voter, to simulate a faulty replica that reads its term
	// before the reads are queued.
	before := make([]uint64, size)
	var acknowledged uint64
	var requests []sentRequest
	// commit appends an entry to the logs of a quorum that follows the leader.
	commit := func(leader int) {
		l := &group[leader]
		l.last = [2]uint64{l.term, l.last[1] + 1}
		held := 1
		for _, i := range rng.Perm(size) {
			if f := &group[i]; i != leader && f.term <= l.term && held <= size/2 {
				*f = voter{term: l.term, last: l.last}
				held++
			}
		}
		if held > size/2 {
			l.committed = l.last[1]
			acknowledged = max(acknowledged, l.committed)
		}
	}
	for range 2000 {
		i := rng.IntN(size)
		v := &group[i]
		switch rng.IntN(8) {
		case 0: // Start an election.
			next := *v
			next.term++
			votes := []int{i}
			for j, other := range group {
				behind := other.last[0] < v.last[0] || (other.last[0] == v.last[0] && other.last[1] <= v.last[1])
				if j != i && other.term < next.term && behind && len(votes) <= size/2 {
					votes = append(votes, j)
				}
			}
			if len(votes) <= size/2 {
				continue
			}
			for _, j := range votes {
				group[j].term, group[j].leads = next.term, false
			}
			commit(i) // Commit the new leader's first command of the term.
			v.leads = true
		case 1, 2:
			if v.leads {
				commit(i)
			}
		case 3:
			for j := range group {
				before[j] = group[j].term
			}
		case 4, 5:
			q := sentRequest{to: rng.IntN(size), acknowledged: acknowledged}
			q.request = rpc.ReadIndexRequest{Server: fmt.Sprint(i), Term: v.term}
			if change != nil {
				change(&q.request, group[q.to].term, before[i])
			}
			requests = append(requests, q)
		default:
			if len(requests) == 0 {
				continue
			}
			k := rng.IntN(len(requests))
			q := requests[k]
			requests[k] = requests[len(requests)-1]
			requests = requests[:len(requests)-1]
			l := &group[q.to]
			if l.leads && formsQuorum(servers, servers[q.to].ID, l.term, &q.request) {
				served++
				if l.committed < q.acknowledged {
					stale++
				}
			}
		}
	}
	return stale, served
}

// TestQuorumCheckPreventsStaleReads verifies that a read index confirmed by only the leader and the
// requesting replica is never stale, provided that the replica loads its term after the reads are
// queued. As a check on the simulation itself, it also verifies that stale reads do occur if the
// term is ignored or loaded too early.
func TestQuorumCheckPreventsStaleReads(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name   string
		change func(q *rpc.ReadIndexRequest, leader, before uint64)
		stale  bool
	}{
		{name: "as it is"},
		{"the term is not compared", func(q *rpc.ReadIndexRequest, leader, _ uint64) { q.Term = leader }, true},
		{"the term was read before the reads came", func(q *rpc.ReadIndexRequest, _, before uint64) { q.Term = before }, true},
	} {
		stale, served := 0, 0
		for seed := range uint64(200) {
			s, a := staleReads(seed, tc.change)
			stale, served = stale+s, served+a
		}
		if (stale > 0) != tc.stale || served < 1000 {
			t.Errorf("%s: %d of %d read indexes were stale", tc.name, stale, served)
		}
	}
}

// TestFormsQuorum verifies that the leader and the requesting replica do not form a quorum if the
// group has five voters or the requesting replica is a nonvoter.
func TestFormsQuorum(t *testing.T) {
	servers := func(voters, nonvoters int) (list []raft.Server) {
		for i := range voters + nonvoters {
			s := raft.Server{ID: raft.ServerID(fmt.Sprint(i))}
			if i >= voters {
				s.Suffrage = raft.Nonvoter
			}
			list = append(list, s)
		}
		return list
	}
	for _, tc := range []struct {
		voters, nonvoters int
		server            string
		term              uint64
		want              bool
	}{
		{3, 0, "1", 7, true},
		{3, 0, "1", 6, false},
		{3, 0, "1", 8, false},
		{3, 0, "0", 7, false}, // A request from the leader to itself does not count as a second vote.
		{3, 0, "unknown", 7, false},
		{2, 1, "2", 7, false},
		{1, 1, "1", 7, true}, // The leader is a quorum by itself.
		{4, 0, "1", 7, false},
		{5, 0, "1", 7, false},
	} {
		q := rpc.ReadIndexRequest{Server: tc.server, Term: tc.term}
		if got := formsQuorum(servers(tc.voters, tc.nonvoters), "0", 7, &q); got != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
}

// TestReadContactsOnePeer verifies that a read on a follower contacts only the leader, and that a
// read on the leader contacts the second follower only if the first does not respond.
func TestReadContactsOnePeer(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 3)
		if err := g.create(g.leader()); err != nil {
			t.Fatal(err)
		}
		const reads = 20
		leader := g.leader()
		l := g.replicas[leader]
		confirmed, progressRequests := metricstest.Count(l.cfg.Metrics.QuorumChecks), g.progressRequests.Load()
		for range reads {
			g.count((leader + 1) % 3)
		}
		byFollower := metricstest.Count(l.cfg.Metrics.QuorumChecks) - confirmed
		for range reads {
			g.count(leader)
		}
		if byFollower != 0 {
			t.Errorf("leader sent %d progress requests for %d follower reads", byFollower, reads)
		}
		if n := g.progressRequests.Load() - progressRequests; n < reads {
			t.Errorf("leader sent %d progress requests for %d local reads", n, reads)
		}
		g.close((leader + 1) % 3)
		for first := range uint32(2) {
			leader = g.leader()
			g.replicas[leader].reads.first.Store(first)
			if n := g.count(leader); n != 1 {
				t.Errorf("got %d entities, want 1", n)
			}
		}
	})
}

// TestHeartbeatFastPathRequiresCurrentTerm verifies that a heartbeat bypasses Raft's main loop only
// if it is from the follower's current term.
func TestHeartbeatFastPathRequiresCurrentTerm(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 3)
		leader := g.leader()
		r := g.replicas[(leader+1)%3]
		h := rpc.Heartbeat{Partition: partition, To: string(r.id), From: string(g.replicas[leader].id), Term: r.raft.CurrentTerm()}
		now, fast := r.TryHeartbeat(&h)
		older := h
		older.Term--
		_, olderFast := r.TryHeartbeat(&older)
		rejected := r.HandleHeartbeat(t.Context(), &older)
		newer := h
		newer.Term++
		_, newerFast := r.TryHeartbeat(&newer)
		if want := (rpc.HeartbeatResponse{Term: h.Term, Success: true}); !fast || now != want {
			t.Errorf("heartbeat for the current term: got %+v, %v; want success on the fast path", now, fast)
		}
		if want := (rpc.HeartbeatResponse{Term: h.Term}); olderFast || newerFast || rejected != want {
			t.Errorf("heartbeats of other terms: %v, %v, %+v", olderFast, newerFast, rejected)
		}
		h.To = "another replica"
		if p, ok := r.TryHeartbeat(&h); !ok || p != (rpc.HeartbeatResponse{}) {
			t.Errorf("heartbeat for another replica: got %+v, %v; want an empty response", p, ok)
		}
	})
}
