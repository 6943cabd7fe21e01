package replica

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/storage/keys"
)

// baseRetainedLogBytes is the amount of log that every partition may retain for followers that are
// catching up. See [mayRetainLog].
const baseRetainedLogBytes = 1 << 30

// Mark creates a marker, which is a checkpoint at the applied index that allows Raft to truncate
// the log. It does nothing if no entries have been applied since the last marker. The marker is
// postponed while a follower is receiving a snapshot or catching up afterward, because truncation
// would force the follower to fetch another snapshot. It is also postponed while a committed
// membership change has not been applied, and during a leadership transfer.
func (r *Replica) Mark() error { return r.snaps.Mark(r.markNow) }

func (r *Replica) markNow() error {
	index := r.machine.Applied()
	appended := r.entries.appended.Load()
	if index == r.markedIndex.Load() {
		return nil
	}
	needed := r.snaps.Sending() > 0 || (r.IsLeader() && r.followerCatchingUp.Load())
	if needed {
		size, err := r.Size()
		if err != nil {
			return err
		}
		free := uint64(math.MaxUint64)
		if r.cfg.Space != nil {
			free, _ = r.cfg.Space.Local()
		}
		if mayRetainLog(appended-r.markedBytes.Load(), size, free) {
			return nil
		}
	}
	err := r.raft.Snapshot().Error()
	if err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		// hashicorp/raft has no sentinel error for the second case.
		isTemporary := errors.Is(err, raft.ErrLeadershipTransferInProgress) || strings.HasPrefix(err.Error(), "cannot take snapshot now")
		if isTemporary {
			return nil
		}
		return fmt.Errorf("partition %d: create snapshot marker at index %d: %w", r.cfg.Partition, index, err)
	}
	r.markedIndex.Store(index)
	r.markedBytes.Store(appended)
	r.markedAt.Store(time.Now().UnixNano())
	return nil
}

// Size returns the approximate disk usage of the replica's state, in bytes. Until the state is
// first flushed, which can take minutes, it returns the size of the appended log entries instead.
func (r *Replica) Size() (uint64, error) {
	view := r.cfg.Store.State().View(r.cfg.Partition)
	size, err := view.Estimate(keys.PartitionRange(r.cfg.Partition))
	if size == 0 {
		size = r.entries.appended.Load()
	}
	return size, errors.Join(err, view.Close())
}

// mayRetainLog reports whether a partition may keep the given amount of log for its followers. All
// arguments are in bytes. The limit grows with the partition, because so does the duration of a
// snapshot transfer. With a fixed limit, each transfer of a busy partition would require another.
func mayRetainLog(retained, partitionSize, freeSpace uint64) bool {
	return retained < max(baseRetainedLogBytes, min(partitionSize, freeSpace/2))
}

// MarkerDue reports whether [Replica.Mark] should be called, based on the log growth and the time
// since the last checkpoint.
func (r *Replica) MarkerDue(now time.Time) bool {
	if r.machine.Applied() == r.markedIndex.Load() {
		return false
	}
	return r.entries.appended.Load()-r.markedBytes.Load() >= r.cfg.MarkerLogBytes ||
		now.UnixNano()-r.markedAt.Load() >= int64(r.cfg.MarkerMaxAge)
}
