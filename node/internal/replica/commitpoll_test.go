package replica

import (
	"testing"

	"github.com/trellisdb/trellis/internal/metrics/metricstest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/simtest"
)

// TestFollowerPollsOnlyWhileEnabled verifies that a follower polls the leader's commit index after
// each write only while PollCommitIndex is active.
func TestFollowerPollsOnlyWhileEnabled(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 3)
		leader := g.leader()
		follower := g.replicas[(leader+1)%3]
		requestCount := func() uint64 { return metricstest.Count(follower.cfg.Metrics.ReadIndexRequests) }
		write := func() {
			t.Helper()
			if err := g.create(leader); err != nil {
				t.Fatal(err)
			}
			index := g.replicas[leader].machine.Applied()
			if err := follower.machine.WaitApplied(t.Context(), index); err != nil {
				t.Fatal(err)
			}
		}
		before := requestCount()
		if write(); requestCount() != before {
			t.Errorf("got %d read index requests while polling was disabled", requestCount()-before)
		}
		first, second := follower.PollCommitIndex(), follower.PollCommitIndex()
		first()
		first() // Calling the stop function a second time must have no effect.
		before = requestCount()
		waittest.Until(t, "the follower polls the leader", func() bool {
			write()
			return requestCount() > before
		})
		second()
		waittest.Until(t, "the follower is silent", func() bool {
			before = requestCount()
			write()
			return requestCount() == before
		})
	})
}
