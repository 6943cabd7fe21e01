package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage/entity"
)

// Failure describes why a replica has stopped.
type Failure = replica.Failure

// replaceFailedInterval is the minimum time between two replacements of a partition's failed
// replicas, because a replacement can fail for the same reason.
const replaceFailedInterval = 15 * time.Second

// addFailures adds the failed replicas that can be replaced to the planner's input. A replacement
// needs a leader that has applied the entry at which the replica failed.
func (n *Node) addFailures(in *placement.Cluster, reports []Report) {
	applied := map[entity.Partition]uint64{}
	var failed []replica.Status
	for i := range reports {
		for _, s := range reports[i].Partitions {
			if s.Failure != nil {
				failed = append(failed, s)
			} else if s.Role == replica.RoleLeader && s.Ready {
				applied[s.Partition] = s.Applied
			}
		}
	}
	in.Failed = map[entity.Partition][]string{}
	for _, s := range failed {
		index, hasLeader := applied[s.Partition]
		if hasLeader && index >= s.Failure.Index && time.Since(n.replacedFailed[s.Partition]) >= replaceFailedInterval {
			in.Failed[s.Partition] = append(in.Failed[s.Partition], s.Server)
		}
	}
}

// resumeApplies calls [recovery.Survivor.Resume] for one replica at a time. It must run before the
// node opens a replica or connects to other nodes.
func (n *Node) resumeApplies(ctx context.Context) error {
	numbers, err := n.store.Replicas()
	if err != nil {
		return err
	}
	for _, p := range slices.Sorted(maps.Keys(numbers)) {
		failure, err := replica.LoadFailure(n.store, p, numbers[p])
		if err != nil {
			return err
		}
		if failure.HasBadData() {
			continue
		}
		s := recovery.Survivor{Store: n.store, Partition: p, Log: n.log, BeforeCommand: n.cfg.BeforeCommand}
		err = s.Resume(ctx, numbers[p], n.cfg.EntryRetries)
		if n.store.Corrupt()[p] != "" {
			continue // The integrity guard handles a corrupt file.
		}
		if err != nil {
			return fmt.Errorf("partition %d: apply interrupted log entries: %w", p, err)
		}
	}
	return nil
}

// recordSlowApplies calls [replica.Replica.RecordSlowApply] periodically until ctx is canceled.
func (n *Node) recordSlowApplies(ctx context.Context) {
	for backoff.Sleep(ctx, watchdogInterval) {
		for _, r := range n.running() {
			if err := r.RecordSlowApply(); err != nil {
				n.log.Warn("failed to remove the record of applied log entries", "partition", r.Partition(), "error", err)
			}
		}
	}
}
