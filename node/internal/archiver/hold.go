package archiver

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// lowSpaceHoldBytes replaces a higher [Config.HoldBytes] while the disk is low on space. It is
	// not zero, because dropping a few entries would cause a gap without freeing useful space.
	lowSpaceHoldBytes = 4 << 20
	// maxBookkeepingBytes is the size above which bookkeeping entries are archived by themselves.
	maxBookkeepingBytes = 64 << 10
)

// KeepFrom returns the index of the first entry of partition id that truncation must keep. That is
// the last archived entry, whose hash a new leader may have to verify.
func (a *Archiver) KeepFrom(id entity.Partition) uint64 {
	recorded, err := a.recorded(id)
	if err != nil {
		return 0 // The state is being replaced by a snapshot. Run truncates the log later.
	}
	return min(cmp.Or(recorded.Index, math.MaxUint64), cmp.Or(a.partition(id).pinned.Load(), math.MaxUint64))
}

// Run truncates the logs as they are archived, limits their size and measures the backlog, once per
// interval until ctx is canceled.
func (a *Archiver) Run(ctx context.Context, interval time.Duration) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		replicas := a.host.Replicas()
		for _, r := range replicas {
			if err := a.observe(r); err != nil {
				a.log.Debug("failed to measure archive backlog; retrying", "partition", r.Partition(), "error", err)
			}
		}
		a.limitHeld(replicas)
	}
}

// observe updates the backlog of a replica.
func (a *Archiver) observe(r *replica.Replica) error {
	p, term := a.partition(r.Partition()), r.LeaderTerm()
	if term == 0 {
		p.pinned.Store(0)
	}
	recorded, err := a.recorded(r.Partition())
	if err != nil || a.host.Protocol() < protocol {
		return err
	}
	_, err = p.backlog(r, p.end(term, recorded).Index)
	return err
}

// limitHeld truncates the logs as far as they are archived. While the remaining entries exceed the
// limit, it also drops the unarchived entries of the longest log.
func (a *Archiver) limitHeld(replicas []*replica.Replica) {
	type heldLog struct {
		replica *replica.Replica
		bytes   uint64
	}
	var logs []heldLog
	var total uint64
	for _, r := range replicas {
		size, err := r.TrimHeldLog()
		if err != nil {
			a.log.Warn("failed to truncate archived log; retrying", "partition", r.Partition(), "error", err)
		}
		logs, total = append(logs, heldLog{r, size}), total+size
	}
	limit, low := a.cfg.HoldBytes, a.guard.Low()
	if low {
		limit = min(limit, lowSpaceHoldBytes)
	}
	slices.SortFunc(logs, func(x, y heldLog) int { return cmp.Compare(y.bytes, x.bytes) })
	for _, held := range logs {
		id := held.replica.Partition()
		if total > limit {
			if err := held.replica.DropHeldLog(); err != nil {
				a.log.Warn("failed to drop unarchived log; retrying", "partition", id, "error", err)
			} else {
				a.log.Error("dropped unarchived log entries; the archive will have a gap unless another replica has them",
					"partition", id, "bytes", held.bytes, "limit", limit, "lowDiskSpace", low)
				a.counters.dropped.Add(float64(held.bytes))
				total, held.bytes = total-held.bytes, 0
			}
		}
		p := a.partition(id)
		p.mu.Lock()
		p.mu.heldBytes = held.bytes
		p.mu.Unlock()
	}
}

// backlog describes the applied entries that follow the end of the archive.
type backlog struct {
	after, applied uint64 // last archived and last applied index at the time of the measurement
	// since is the time of the oldest entry that must be archived, or zero if there is none.
	since time.Time
	exact bool // whether since is the time of an entry, as opposed to the time of the measurement
}

// backlog returns the backlog after the given index, which is 0 if nothing is archived. It reads
// the log only if the previous result is out of date, so the time of the oldest entry remains known
// after the entry has been dropped.
func (p *partition) backlog(r *replica.Replica, after uint64) (backlog, error) {
	p.mu.Lock()
	b := p.mu.backlog
	p.mu.Unlock()
	applied := r.Applied()
	if b.after == after && (b.applied == applied || !b.since.IsZero()) {
		return b, nil
	}
	var entries []*raft.Log
	if after > 0 { // The first snapshot makes up for all earlier entries, so their age is irrelevant.
		var err error
		if entries, err = r.ReadLog(after+1, maxBookkeepingBytes); err != nil {
			return backlog{}, err
		}
	}
	b = backlog{after: after, applied: applied}
	if i := slices.IndexFunc(entries, func(e *raft.Log) bool { return !isBookkeeping(e) }); i >= 0 && !entries[i].AppendedAt.IsZero() {
		b.since, b.exact = entries[i].AppendedAt, true
	} else if i >= 0 || after+uint64(len(entries)) < applied {
		b.since = time.Now()
	}
	p.mu.Lock()
	p.mu.backlog = b
	p.mu.Unlock()
	return b, nil
}

// isBookkeeping reports whether an entry only advances the partition's own periodic tasks, without
// changing other data. Such entries are archived with the next write. Otherwise, recording one
// upload would cause the next, and the archive of an idle cluster would grow constantly.
func isBookkeeping(e *raft.Log) bool {
	if e.Type != raft.LogCommand || len(e.Data) > maxBookkeepingBytes {
		return false
	}
	commands, err := command.DecodeEntry(e.Data)
	return err == nil && !slices.ContainsFunc(commands, func(c command.Command) bool {
		step, ok := c.Op.(command.StepTask)
		return !ok || c.App != entity.NoApp || step.Effect != nil || step.Finish
	})
}
