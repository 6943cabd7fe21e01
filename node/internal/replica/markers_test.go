package replica

import (
	"errors"
	"testing"

	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestRetainedLogGrowsWithThePartition(t *testing.T) {
	for _, tc := range []struct{ size, free, limit uint64 }{{0, 100, 1}, {20, 100, 20}, {20, 10, 5}, {20, 0, 1}} {
		size, free, limit := tc.size<<30, tc.free<<30, tc.limit<<30
		if !mayRetainLog(limit-1, size, free) || mayRetainLog(limit, size, free) {
			t.Errorf("partition of %d GiB with %d GiB free: the limit is not %d GiB", tc.size, tc.free, tc.limit)
		}
	}
}

// scriptedFollower implements [Peers] for a follower with a fixed progress response.
type scriptedFollower struct {
	Peers
	down, late bool
	held       uint64
	err        error
}

func (f scriptedFollower) Alive(entity.NodeID) bool { return !f.down }

func (f scriptedFollower) Progress(_ entity.Partition, _ entity.Replica, respond func(rpc.ReplicaProgress, error)) {
	if !f.late {
		respond(rpc.ReplicaProgress{Term: 1, Held: f.held}, f.err)
	}
}

func TestLogIsRetainedWhileProgressIsUnknown(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		g := newGroup(t, 1)
		leader := g.replicas[g.leader()]
		for name, tc := range map[string]struct {
			follower     scriptedFollower
			before, want bool
		}{
			"late response":       {scriptedFollower{late: true}, true, true},
			"failed request":      {scriptedFollower{err: errors.New("no response")}, true, true},
			"no commit index yet": {scriptedFollower{}, true, true},
			"was not lagging":     {scriptedFollower{err: errors.New("no response")}, false, false},
			"caught up":           {scriptedFollower{held: 100}, true, false},
			"down":                {scriptedFollower{down: true}, true, false},
		} {
			r := &Replica{cfg: Config{Peers: tc.follower}, raft: leader.raft, snaps: leader.snaps}
			r.followerCatchingUp.Store(tc.before)
			r.fetchHealth(t.Context(), []placement.Server{{ID: self(1).ServerID()}})
			if got := r.followerCatchingUp.Load(); got != tc.want {
				t.Errorf("%s: got %t, want %t", name, got, tc.want)
			}
		}
	})
}
