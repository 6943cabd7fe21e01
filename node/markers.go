package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// scheduleMarkers periodically creates a marker (a checkpoint that allows log truncation) for each
// partition that needs one. The markers are created concurrently so that they share one flush of
// the state database.
func (n *Node) scheduleMarkers(ctx context.Context) {
	tick := time.NewTicker(n.cfg.MarkerInterval)
	defer tick.Stop()
	var flushed uint64 // version of the management application's data at the last flush to disk
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			if version := n.replicas.System().Machine().Version(entity.Management).Principals; version != flushed {
				if err := n.flushRegistry(); err != nil {
					n.log.Warn("failed to flush the registry; retrying", "error", err)
				} else {
					flushed = version
				}
			}
			var due []*replica.Replica
			for _, r := range n.replicas.AllRunning() {
				if r.MarkerDue(now) || n.DiskFull() { // On a nearly full disk, keep the logs short.
					due = append(due, r)
				}
			}
			if err := markAll(due); err != nil {
				n.log.Warn("failed to create marker; retrying", "error", err)
			}
			n.discardOldEntries()
		}
	}
}

// discardOldEntries calls [replica.Replica.DiscardOldEntries] for all replicas.
func (n *Node) discardOldEntries() {
	for _, r := range n.replicas.AllRunning() {
		if err := r.DiscardOldEntries(); err != nil {
			n.log.Warn("failed to discard log entries of older protocols; retrying", "error", err)
		}
	}
}

// FlushRegistry writes the applied state of the system partition to disk, so that member and
// account records can be read for diagnostics after a crash. Unflushed records would be unavailable
// until the restarted node replays its log, which requires a quorum. FlushRegistry does nothing on
// a standalone node, which can always replay its log.
func (n *Node) FlushRegistry() error {
	defer n.store.State().Expedite()()
	return n.flushRegistry()
}

// flushRegistry is like [Node.FlushRegistry], but lets the store throttle the flush.
func (n *Node) flushRegistry() error {
	system := n.replicas.System()
	if system.Standalone() {
		return nil
	}
	return n.store.State().FlushTo(entity.System, system.Machine().Applied())
}

func markAll(list []*replica.Replica) error { return replica.ForEach(list, (*replica.Replica).Mark) }
