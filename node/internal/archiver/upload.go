package archiver

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/internal/replica"
)

const (
	// requestTimeout is the timeout for writing a segment or finding the end of a timeline. It
	// doubles after each timeout, up to maxRequestTimeout, so that a slow store makes progress.
	requestTimeout    = time.Minute
	maxRequestTimeout = 8 * time.Minute
	// minSnapshotRate, in bytes per second, extends requestTimeout for the upload of a snapshot.
	minSnapshotRate = 256 << 10
	// checkInterval is the interval at which a leader verifies that the store still has its timeline.
	checkInterval = time.Hour
	// timelineInterval is the minimum time between two snapshots of a partition by one node.
	timelineInterval = 10 * time.Minute
	// replicaWait is the time that a leader waits for a replica that may have a missing entry. No
	// later entry can be archived in the meantime.
	replicaWait = time.Minute
)

// upload is one attempt of a leader to extend the archive of its partition.
type upload struct {
	*Archiver
	replica *replica.Replica
	term    uint64
	state   *partition
	store   backup.Log
}

// archive writes the next segment of the partition that r leads in the given term, or starts a new
// timeline if necessary. It reports whether more entries are waiting. Calls for one partition must
// not be concurrent.
func (a *Archiver) archive(ctx context.Context, r *replica.Replica, term uint64, recorded position) (more bool, err error) {
	p := a.partition(r.Partition())
	p.mu.Lock()
	last, checked := p.mu.end, p.mu.term == term && time.Now().Before(p.mu.nextCheck)
	p.mu.Unlock()
	if checked {
		backlog, err := p.backlog(r, last.Index)
		if err != nil {
			return false, err
		}
		if backlog.since.IsZero() {
			return false, nil
		}
	}
	u := upload{Archiver: a, replica: r, term: term, state: p, store: backup.Log{Store: a.cfg.Store, Cluster: a.local.Identity().Cluster, Partition: r.Partition()}}
	broken, more, err := u.extend(ctx, checked, last, recorded)
	if broken != nil {
		p.setBroken(term, true)
		more, err = true, u.startTimeline(ctx, broken)
	}
	if err != nil {
		p.mu.Lock()
		p.mu.nextCheck = time.Time{} // A failed write may still have changed the store.
		p.mu.Unlock()
		return false, err
	}
	p.setBroken(term, false)
	return more, nil
}

// interruption describes why a partition needs a new timeline.
type interruption struct {
	reason   string
	gapSince time.Time // last time that can be restored; zero if the store has no earlier timeline
	first    bool      // whether the partition has never been archived
}

// extend appends a segment to the newest timeline, or returns the reason why that is impossible.
// The last position that this node wrote is trusted if checked is set. Otherwise, extend first
// finds the end of the archive in the store.
func (u *upload) extend(ctx context.Context, checked bool, last, recorded position) (broken *interruption, more bool, err error) {
	if err := u.uploads.acquire(ctx); err != nil {
		return nil, false, err
	}
	defer u.uploads.release()
	ctx, cancel := context.WithTimeout(ctx, backoff.Delay(requestTimeout, maxRequestTimeout, u.state.timeouts))
	defer cancel()
	defer func() {
		u.state.timeouts++
		if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
			u.state.timeouts = 0
		}
	}()
	end := last
	if !checked {
		end, broken, err = u.findEnd(ctx, last, recorded)
		if err != nil {
			return nil, false, err
		}
		if broken != nil {
			return broken, false, nil
		}
		u.setEnd(end, true)
	}
	applied := u.replica.Applied()
	backlog, err := u.state.backlog(u.replica, end.Index)
	if err != nil {
		return nil, false, err
	}
	if backlog.since.IsZero() {
		return nil, false, nil
	}
	if err := u.guard.Check(ctx); err != nil {
		return nil, false, err
	}
	entries, err := u.read(ctx, end.Index+1, backup.SegmentBytes)
	if err != nil {
		return nil, false, err
	}
	if len(entries) == 0 {
		stored, err := u.store.EndAfter(ctx, end.Timeline, end.First)
		if err != nil {
			return nil, false, err
		}
		return &interruption{reason: fmt.Sprintf("no replica has log entry %d", end.Index+1), gapSince: u.gapSince(end, stored.Time)}, false, nil
	}
	size, err := u.store.Append(ctx, end.Timeline, &backup.Segment{Protocol: u.tables.Protocol(), Previous: end.Hash, Entries: entries})
	if err != nil {
		return nil, false, err
	}
	u.counters.segments.Inc()
	u.counters.bytes.Add(float64(size))
	newest := entries[len(entries)-1]
	end.First = entries[0].Index
	end.Index = newest.Index
	end.Hash = backup.HashEntry(newest)
	u.setEnd(end, false)
	return nil, end.Index < applied, nil
}

// findEnd returns the end of the newest timeline in the store, if the partition's log continues it.
// The arguments are the last position that this node wrote and the position in the task. The store
// is ahead of both if a leader stopped between an upload and its record, but also if the node was
// rolled back and has reused the indexes; only the entry's hash distinguishes the two cases.
func (u *upload) findEnd(ctx context.Context, last, recorded position) (position, *interruption, error) {
	timelines, err := u.store.Timelines(ctx)
	if err != nil {
		return position{}, nil, err
	}
	if len(timelines) == 0 {
		return position{}, &interruption{reason: "the store has no timeline", first: last.Index == 0 && recorded.Index == 0}, nil
	}
	newest := &timelines[len(timelines)-1]
	var knownSegment uint64
	if recorded.Timeline == newest.Name {
		knownSegment = recorded.First
	}
	stored, err := u.store.EndAfter(ctx, newest.Name, knownSegment)
	if fault.Is(err, fault.Corrupt) {
		reason := err.Error()
		if stored, err = u.store.ValidEnd(ctx, newest); err == nil {
			return position{}, &interruption{reason: reason, gapSince: stored.Time}, nil
		}
	}
	if err != nil {
		return position{}, nil, err
	}
	end := position{Cluster: u.store.Cluster.String(), Timeline: newest.Name, Index: stored.Index, First: stored.First, Hash: stored.Hash}
	if end == recorded || end == last {
		return end, nil, nil
	}
	if end.Hash != (backup.Hash{}) && end.Index <= u.replica.Applied() {
		own, err := u.read(ctx, end.Index, 0)
		if err != nil {
			return end, nil, err
		}
		if len(own) > 0 && backup.HashEntry(own[0]) == end.Hash {
			return end, nil, nil
		}
	}
	broken := &interruption{reason: fmt.Sprintf("the log does not contain entry %d of timeline %s", end.Index, end.Timeline), gapSince: stored.Time}
	if recorded.Timeline < end.Timeline || (recorded.Timeline == end.Timeline && recorded.Index <= end.Index) {
		broken.gapSince = u.gapSince(recorded, stored.Time) // The store has lost nothing.
	}
	return position{}, broken, nil
}

// gapSince returns the last time that the store can restore, given a position in the partition's
// history that is archived and the time at which the archive ends. The state did not change until
// the first entry that follows both, which can be much later if the partition was idle or stopped.
func (u *upload) gapSince(archived position, end time.Time) time.Time {
	for next := archived.Index + 1; ; {
		entries, _ := u.replica.ReadLog(next, backup.SegmentBytes) // An error only widens the gap.
		if len(entries) == 0 {
			break
		}
		for _, e := range entries {
			if e.AppendedAt.After(end) {
				return e.AppendedAt.Add(-time.Nanosecond)
			}
		}
		next += uint64(len(entries))
	}
	if b, err := u.state.backlog(u.replica, archived.Index); err == nil && b.exact && b.since.After(end) {
		return b.since.Add(-time.Nanosecond)
	}
	return end
}

// read returns consecutive applied entries from the local log, or from another node if the local
// log lacks the first one. The result is empty if that entry is lost.
func (u *upload) read(ctx context.Context, from uint64, maxBytes int) ([]*raft.Log, error) {
	entries, err := u.replica.ReadLog(from, maxBytes)
	if err != nil {
		return nil, err
	}
	if len(entries) == 0 {
		entries, err = u.host.FetchLog(ctx, u.replica, from)
	}
	if err == nil {
		u.state.missingSince = time.Time{}
		return entries, nil
	}
	if u.state.missingSince.IsZero() {
		u.state.missingSince = time.Now()
	}
	if time.Since(u.state.missingSince) < replicaWait || ctx.Err() != nil {
		return nil, err
	}
	return nil, nil
}

// startTimeline uploads a snapshot of the partition as the start of a new timeline.
func (u *upload) startTimeline(ctx context.Context, broken *interruption) error {
	if next := u.state.nextTimeline; time.Now().Before(next) {
		return fmt.Errorf("%s; a new timeline can start at %s", broken.reason, next.UTC().Format(time.RFC3339))
	}
	if err := u.snapshots.acquire(ctx); err != nil {
		return err
	}
	defer u.snapshots.release()
	if err := u.uploads.acquire(ctx); err != nil {
		return err
	}
	defer u.uploads.release()
	probe, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := u.guard.Check(probe); err != nil {
		return err
	}
	if err := u.store.Probe(probe); err != nil {
		return err
	}
	started := time.Now()
	u.state.snapshotting.Store(true)
	defer u.state.snapshotting.Store(false)
	u.state.pinned.Store(u.replica.Applied()) // Keep the entries that are written during the upload.
	timeline, err := u.uploadSnapshot(ctx, broken.gapSince)
	if err != nil {
		u.state.pinned.Store(0)
		if ctx.Err() == nil { // Spend at most about a tenth of the time on failing snapshots.
			u.state.nextTimeline = time.Now().Add(min(10*time.Since(started), timelineInterval))
		}
		return fmt.Errorf("start timeline: %w", err)
	}
	if !broken.first {
		u.state.nextTimeline = started.Add(timelineInterval)
	}
	u.state.missingSince = time.Time{}
	u.setEnd(position{Cluster: u.store.Cluster.String(), Timeline: timeline.Name, Index: timeline.Index, Hash: timeline.Hash}, true)
	u.counters.timelines.Inc()
	log := u.log.With("partition", u.store.Partition, "timeline", timeline.Name, "index", timeline.Index, "reason", broken.reason)
	if broken.gapSince.IsZero() {
		log.Info("started archive timeline")
		return nil
	}
	u.counters.gaps.Inc()
	log.Warn("started archive timeline after a gap", "gapSince", broken.gapSince)
	return nil
}

func (u *upload) uploadSnapshot(ctx context.Context, gapSince time.Time) (backup.Timeline, error) {
	snapshot, size, err := u.host.Snapshot(ctx, u.replica)
	if err != nil {
		return backup.Timeline{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout+time.Duration(size/minSnapshotRate)*time.Second)
	defer cancel()
	timeline, err := u.store.StartTimeline(ctx, u.guard.Reader(ctx, snapshot), size, gapSince, func(index uint64) backup.Hash {
		// Ignore errors: without the hash, only the task's body can identify the timeline.
		_ = u.replica.Machine().WaitApplied(ctx, index)
		if entries, _ := u.replica.ReadLog(index, 0); len(entries) > 0 {
			return backup.HashEntry(entries[0])
		}
		return backup.Hash{}
	})
	if err == nil {
		u.counters.bytes.Add(float64(size))
	}
	return timeline, errors.Join(err, snapshot.Close())
}

// setEnd stores the end of the archive. If checked is set, the caller has just verified it against
// the store.
func (u *upload) setEnd(end position, checked bool) {
	p := u.state
	p.pinned.Store(end.Index)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.term, p.mu.end = u.term, end
	if checked {
		p.mu.nextCheck = time.Now().Add(checkInterval)
	}
}
