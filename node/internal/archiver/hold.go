package archiver

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// lowSpaceHoldBytes limits the entries of stalled archives while the disk is low on space. It is
	// not zero, because dropping a few entries would cause a gap without freeing useful space.
	lowSpaceHoldBytes = 4 << 20
	// defaultStallTimeout is the default of [Config.StallTimeout].
	defaultStallTimeout = time.Minute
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
	pinned := a.partition(id).pinned.Load()
	if pinned != 0 && a.guard.Low() {
		return pinned // A full disk may reject the command that records the leader's position.
	}
	return min(cmp.Or(recorded.Index, math.MaxUint64), cmp.Or(pinned, math.MaxUint64))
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
		low := a.guard.Low()
		var logs []heldLog
		for _, r := range a.replicas.AllRunning() {
			held := heldLog{replica: r}
			var err error
			if held.stalled, err = a.observe(r, low); err != nil {
				a.log.Debug("failed to measure archive backlog; retrying", "partition", r.Partition(), "error", err)
			}
			if held.bytes, err = r.TrimHeldLog(); err != nil {
				a.log.Warn("failed to truncate archived log; retrying", "partition", r.Partition(), "error", err)
			}
			logs = append(logs, held)
		}
		a.limitHeld(logs, low)
	}
}

// heldLog describes the entries that a replica keeps only for the archive.
type heldLog struct {
	replica *replica.Replica
	bytes   uint64
	stalled bool // see [Archiver.observe]
}

// observe updates the backlog of a replica, and reports whether its archive is stalled. That is the
// case if entries have waited for [Config.StallTimeout] without any progress, while uploads were
// failing or disk space was low. In other periods, entries may just be waiting for the next
// interval.
func (a *Archiver) observe(r *replica.Replica, low bool) (stalled bool, err error) {
	p := a.partition(r.Partition())
	term := r.LeaderTerm()
	if term == 0 {
		p.pinned.Store(0)
	}
	// Dropping the entries that follow a snapshot would break the new timeline immediately. Read the
	// flag before the end of the archive, because a snapshot updates them in the opposite order.
	snapshotting := p.snapshotting.Load()
	recorded, err := a.recorded(r.Partition())
	if err != nil {
		return false, err
	}
	end := p.end(term, recorded).Index
	b, err := p.backlog(r, end)
	if err != nil {
		return false, err
	}
	p.mu.Lock()
	failing := term != 0 && term == p.mu.attemptTerm && p.mu.err != nil
	p.mu.Unlock()
	if b.since.IsZero() || (!low && !failing) {
		p.stallSince = time.Time{}
		return false, nil
	}
	if p.stallSince.IsZero() || end != p.stallIndex {
		p.stallIndex, p.stallSince = end, time.Now()
	}
	return !snapshotting && time.Since(p.stallSince) >= cmp.Or(a.cfg.StallTimeout, defaultStallTimeout), nil
}

// limitHeld limits the size of the held entries. If the disk is low on space or the entries
// approach [Config.HoldBytes], it requests immediate uploads. It drops entries, longest log first,
// only while they exceed that limit, or if space is low and their archive is stalled.
func (a *Archiver) limitHeld(logs []heldLog, low bool) {
	var total, stalled uint64
	for _, held := range logs {
		total += held.bytes
		if held.stalled {
			stalled += held.bytes
		}
	}
	urgent := low || total > a.cfg.HoldBytes/2
	slices.SortFunc(logs, func(x, y heldLog) int { return cmp.Compare(y.bytes, x.bytes) })
	for _, held := range logs {
		id := held.replica.Partition()
		p := a.partition(id)
		if urgent && held.bytes > 0 && held.replica.IsLeader() {
			p.urgent.Store(true)
			a.host.WakeTask(id, tasks.PeriodicTaskID(entity.TaskArchiveLog))
		}
		mustFreeSpace := low && held.stalled && stalled > lowSpaceHoldBytes
		if total > a.cfg.HoldBytes || mustFreeSpace {
			if err := held.replica.DropHeldLog(); err != nil {
				a.log.Warn("failed to drop unarchived log; retrying", "partition", id, "error", err)
			} else {
				a.log.Error("dropped unarchived log entries; the archive will have a gap unless another replica has them",
					"partition", id, "bytes", held.bytes, "limit", a.cfg.HoldBytes, "lowDiskSpace", low, "stalled", held.stalled)
				a.counters.dropped.Add(float64(held.bytes))
				if held.stalled {
					stalled -= held.bytes
				}
				total, held.bytes = total-held.bytes, 0
			}
		}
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
	if i := slices.IndexFunc(entries, func(e *raft.Log) bool { return !IsBookkeeping(e) }); i >= 0 && !entries[i].AppendedAt.IsZero() {
		b.since = entries[i].AppendedAt
		b.exact = true
	} else if i >= 0 || after+uint64(len(entries)) < applied {
		b.since = time.Now()
	}
	p.mu.Lock()
	p.mu.backlog = b
	p.mu.Unlock()
	return b, nil
}

// IsBookkeeping reports whether an entry only advances the partition's own periodic tasks, without
// changing other data. Such entries are archived with the next write. Otherwise, recording one
// upload would cause the next, and the archive of an idle cluster would grow constantly.
func IsBookkeeping(e *raft.Log) bool {
	if e.Type != raft.LogCommand || len(e.Data) > maxBookkeepingBytes {
		return false
	}
	commands, err := command.DecodeEntry(e.Data)
	return err == nil && !slices.ContainsFunc(commands, func(c command.Command) bool {
		step, ok := c.Op.(command.StepTask)
		return !ok || c.App != entity.NoApp || step.Effect != nil || step.Finish
	})
}
