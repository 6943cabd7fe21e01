package manager

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// ReconcileInterval is the interval at which leaders check their Raft configurations.
const ReconcileInterval = 250 * time.Millisecond

// removalGrace is how long a running replica stays in its Raft group after it is removed from the
// placement table. During that time, its node forwards new requests to other nodes and completes
// in-flight requests. In-flight requests must complete locally, because a request that has already
// written data cannot be forwarded.
const removalGrace = 500 * time.Millisecond

// RunReconciler adjusts the Raft configuration of each partition led by this node to match the
// placement table. It runs until ctx is canceled.
func (mg *Manager) RunReconciler(ctx context.Context) {
	tick := time.NewTicker(mg.cfg.Interval(ReconcileInterval))
	defer tick.Stop()
	type observation struct {
		version uint64
		first   time.Time
	}
	seen := map[entity.Partition]observation{}
	for {
		table, err := mg.cfg.Tables.CurrentPlacements(ctx)
		if err != nil && ctx.Err() == nil {
			mg.cfg.Log.Debug("failed to read placement table", "error", err)
		}
		var wg sync.WaitGroup
		for _, pl := range table {
			if seen[pl.Partition].version != pl.Version {
				seen[pl.Partition] = observation{pl.Version, time.Now()}
			}
			if r := mg.cfg.Replicas.Running(pl.Partition); r != nil && r.IsLeader() {
				if time.Since(seen[pl.Partition].first) < removalGrace && mg.removesLiveReplica(r, &pl) {
					continue
				}
				wg.Go(func() {
					if err := r.Reconcile(ctx, &pl); err != nil && ctx.Err() == nil {
						mg.cfg.Log.Info("failed to change Raft configuration; retrying", "partition", pl.Partition, "error", err)
					}
				})
			}
		}
		wg.Wait()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// removesLiveReplica reports whether the Raft group of r includes a replica that runs on a live
// node but is absent from the placement pl.
func (mg *Manager) removesLiveReplica(r *replica.Replica, pl *entity.Placement) bool {
	return slices.ContainsFunc(r.Servers(), func(s raft.Server) bool {
		other, ok := entity.ParseServerID(string(s.ID))
		_, wanted := pl.Replica(other.Node)
		return ok && !wanted && mg.cfg.Members.Alive(other.Node)
	})
}
