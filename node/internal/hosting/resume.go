package hosting

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxResumeWait is the time for which the replay of one partition can delay the start of a node.
const maxResumeWait = 5 * time.Second

// ResumeApplies calls [Supervisor.resume] for one replica at a time. It must run before the node
// opens a replica or connects to other nodes. A slow or postponed replay of an application
// partition continues in the background, so that it does not keep the other partitions from
// serving.
func (sv *Supervisor) ResumeApplies(ctx context.Context) error {
	numbers, err := sv.cfg.Store.Replicas()
	if err != nil {
		return err
	}
	for _, p := range slices.Sorted(maps.Keys(numbers)) {
		if err := ctx.Err(); err != nil {
			return err
		}
		done := make(chan error, 1)
		alone, endAlone := context.WithCancel(context.Background())
		delayed := make(chan struct{})
		sv.resuming.Store(p, true)
		sv.replaying.Go(func() {
			defer endAlone()
			done <- sv.resume(sv.cfg.WorkCtx, alone, p, numbers[p], func() { close(delayed) })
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
			continue
		case <-delayed:
		case <-timeout:
			sv.cfg.Log.Warn("interrupted log entries are slow to apply; starting without their replica", "partition", p)
		case <-ctx.Done():
			return ctx.Err()
		}
		endAlone()
		sv.replaying.Go(func() {
			err := <-done
			if err != nil && sv.cfg.WorkCtx.Err() == nil {
				sv.cfg.Halt(err)
			}
		})
	}
	return nil
}

// resume calls [recovery.Survivor.Resume] for a replica whose data is intact. It removes p from
// sv.resuming if the replica may then be opened.
func (sv *Supervisor) resume(ctx, alone context.Context, p entity.Partition, number uint32, onDelay func()) error {
	failure, err := replica.LoadFailure(sv.cfg.Store, p, number)
	if err != nil {
		return err
	}
	if !failure.HasBadData() {
		s := recovery.Survivor{Store: sv.cfg.Store, Partition: p, Log: sv.cfg.Log, BeforeCommand: sv.cfg.BeforeCommand, OnDelay: onDelay}
		err = s.Resume(ctx, alone, number, sv.cfg.EntryRetries)
	}
	isCorrupt := sv.cfg.Store.Corrupt()[p] != "" // The integrity guard handles a corrupt file.
	if err != nil && !isCorrupt {
		return fmt.Errorf("partition %d: apply interrupted log entries: %w", p, err)
	}
	sv.resuming.Delete(p)
	return nil
}

// Wait blocks until the replays of [Supervisor.ResumeApplies] have ended. An entry cannot be
// interrupted, so a node calls Wait last.
func (sv *Supervisor) Wait() { sv.replaying.Wait() }
