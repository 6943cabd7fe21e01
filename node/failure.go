package node

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage/entity"
)

// Failure describes why a replica has stopped.
type Failure = replica.Failure

// maxResumeWait is the time for which the replay of one partition can delay the start of a node.
const maxResumeWait = 5 * time.Second

// resumeApplies calls [Node.resume] for one replica at a time. It must run before the node opens a
// replica or connects to other nodes. A slow replay of an application partition continues in the
// background, so that it does not keep the other partitions from serving.
func (n *Node) resumeApplies(ctx context.Context) error {
	numbers, err := n.store.Replicas()
	if err != nil {
		return err
	}
	for _, p := range slices.Sorted(maps.Keys(numbers)) {
		if err := ctx.Err(); err != nil {
			return err
		}
		done := make(chan error, 1)
		alone, endAlone := context.WithCancel(context.Background())
		n.resuming.Store(p, true)
		n.replaying.Go(func() {
			defer endAlone()
			done <- n.resume(n.workCtx, alone, p, numbers[p])
		})
		var timeout <-chan time.Time
		if p != entity.System {
			timeout = time.After(maxResumeWait)
		}
		select {
		case err := <-done:
			if err != nil {
				return err
			}
		case <-timeout:
			endAlone()
			n.log.Warn("interrupted log entries are slow to apply; starting without their replica", "partition", p)
			n.replaying.Go(func() {
				err := <-done
				if err != nil && n.workCtx.Err() == nil {
					n.halt(err)
				}
			})
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// resume calls [recovery.Survivor.Resume] for a replica whose data is intact. It removes p from
// n.resuming if the replica may then be opened.
func (n *Node) resume(ctx, alone context.Context, p entity.Partition, number uint32) error {
	failure, err := replica.LoadFailure(n.store, p, number)
	if err != nil {
		return err
	}
	if !failure.HasBadData() {
		s := recovery.Survivor{Store: n.store, Partition: p, Log: n.log, BeforeCommand: n.cfg.BeforeCommand}
		err = s.Resume(ctx, alone, number, n.cfg.EntryRetries)
	}
	isCorrupt := n.store.Corrupt()[p] != "" // The integrity guard handles a corrupt file.
	if err != nil && !isCorrupt {
		return fmt.Errorf("partition %d: apply interrupted log entries: %w", p, err)
	}
	n.resuming.Delete(p)
	return nil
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
