package transport

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/simtest"
)

// TestNewVoterWinsVoteFromLaggingVoter tests an election after a leader adds a third voter and dies
// before the second voter learns of the change. The two survivors form a majority. The new voter
// has the complete log and must win, even though the lagging voter does not yet list it as a voter.
func TestNewVoterWinsVoteFromLaggingVoter(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		servers := func(ids ...raft.ServerID) (c raft.Configuration) {
			for _, id := range ids {
				c.Servers = append(c.Servers, raft.Server{ID: id, Address: raft.ServerAddress(id)})
			}
			return c
		}
		configure := func(index uint64, c raft.Configuration) *raft.Log {
			return &raft.Log{Index: index, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)}
		}
		first := configure(1, servers("dead", "old"))
		second := configure(2, servers("dead", "old", "new"))
		d := newDirectory()
		var members []*member
		for _, m := range []struct {
			id  raft.ServerID
			log []*raft.Log
		}{{"old", []*raft.Log{first}}, {"new", []*raft.Log{first, second}}} {
			logs := raft.NewInmemStore()
			if err := logs.StoreLogs(m.log); err != nil {
				t.Fatal(err)
			}
			if err := logs.SetUint64([]byte("CurrentTerm"), 1); err != nil {
				t.Fatal(err)
			}
			started := &member{id: m.id, logs: logs}
			started.start(t, d)
			t.Cleanup(func() { started.stop(t) })
			members = append(members, started)
		}
		propose(t, members, "milk")
		if leader := awaitLeader(t, members); leader.id != "new" {
			t.Errorf("%s became leader without the newest entry", leader.id)
		}
		for _, m := range members {
			m.machine.await("milk")
		}
	})
}
