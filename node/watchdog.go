package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// watchdogInterval is the interval at which the node checks for a hung disk and for slow state
	// machine commands.
	watchdogInterval = 500 * time.Millisecond
	// slowApplyLogInterval is the minimum interval between log messages about the same slow
	// command.
	slowApplyLogInterval = 30 * time.Second
)

// watchDisk halts the node if its disk hangs for [Config.StallLimit], so that other nodes take
// over. Raft cannot detect this, because heartbeats do not use the disk. If none of the node's
// partitions has another replica, watchDisk only reports the problem. See
// docs/design/storage.md#hung-disks.
func (n *Node) watchDisk(ctx context.Context) {
	tick := time.NewTicker(watchdogInterval)
	defer tick.Stop()
	limit := max(1, int(n.cfg.StallLimit/watchdogInterval))
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		hung := n.store.CheckDisk() >= limit
		if hung && slices.ContainsFunc(n.replicas.AllRunning(), func(r *replica.Replica) bool { return !r.Standalone() }) {
			n.halt(fmt.Errorf("disk write has been blocked for %s; halting so that other nodes can take over", n.cfg.StallLimit))
			return
		}
		wasHung := n.diskHung.Swap(hung)
		if hung && !wasHung {
			n.log.Error("disk is not responding", "limit", n.cfg.StallLimit)
		} else if wasHung && !hung {
			n.log.Info("disk is responding again")
		}
	}
}

// logSlowApplies logs a warning when the state machine takes longer than [Config.StallLimit] to
// apply an entry. It never halts the node or transfers leadership. Neither would help, because
// every replica must apply the same committed entry, even after a restart.
func (n *Node) logSlowApplies(ctx context.Context) {
	tick := time.NewTicker(watchdogInterval)
	defer tick.Stop()
	lastLogged := map[entity.Partition]time.Time{}
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		for _, r := range n.replicas.AllRunning() {
			p, elapsed := r.Partition(), r.SlowApply()
			last, logged := lastLogged[p]
			switch {
			case elapsed > 0 && (!logged || time.Since(last) >= slowApplyLogInterval):
				lastLogged[p] = time.Now()
				n.log.Warn("slow apply is blocking a partition", "partition", p, "applied", r.Machine().Applied(), "elapsed", elapsed)
			case elapsed == 0 && logged:
				delete(lastLogged, p)
				n.log.Info("slow apply finished", "partition", p, "applied", r.Machine().Applied())
			}
		}
	}
}

// checkStalls returns a NoQuorum error if the disk is hung, or if this is the cluster's only node
// and a slow command is blocking one of its partitions. In a larger cluster, a slow command does
// not count as a failure of this node, because it delays all replicas of the partition equally.
func (n *Node) checkStalls() error {
	if n.diskHung.Load() {
		return fault.New(fault.NoQuorum, "disk is not responding")
	}
	if !n.replicas.System().Standalone() {
		return nil
	}
	for _, r := range n.replicas.AllRunning() {
		if r.SlowApply() > 0 {
			return fault.New(fault.NoQuorum, "partition %d is stalled while applying a log entry", r.Partition())
		}
	}
	return nil
}

// A log entry counts as long-running while the time spent applying it is between minLongApply and
// maxLongApply. Queries in other partitions pause to leave the CPU to a long-running entry, so
// maxLongApply limits how long those queries are delayed.
const (
	minLongApply = 40 * time.Millisecond
	maxLongApply = 2 * time.Second
)

// LongApplyRunning reports whether any replica is currently applying a long-running log entry. Such
// an entry blocks all reads and writes in its partition, so other CPU-intensive work should yield
// to it.
func (n *Node) LongApplyRunning() bool {
	return n.replicas.AnyRunning(func(r *replica.Replica) bool {
		elapsed := r.ApplyElapsed()
		return elapsed > minLongApply && elapsed < maxLongApply
	})
}

// recordSlowApplies calls [replica.Replica.RecordSlowApply] periodically until ctx is canceled.
func (n *Node) recordSlowApplies(ctx context.Context) {
	for backoff.Sleep(ctx, watchdogInterval) {
		for _, r := range n.replicas.AllRunning() {
			if err := r.RecordSlowApply(); err != nil {
				n.log.Warn("failed to remove the record of applied log entries", "partition", r.Partition(), "error", err)
			}
		}
	}
}
