package node

import (
	"context"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/node/internal/replica"
)

// Failure describes why a replica has stopped.
type Failure = replica.Failure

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
