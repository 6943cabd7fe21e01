package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"maps"
	"math"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/storage/entity"
)

// readAhead is the number of segments that are read concurrently. Most segments are small, so the
// latency of an object store would otherwise dominate a replay.
const readAhead = 8

// Plan specifies how to restore one partition: load the base, and then replay the log.
type Plan struct {
	Base   Base
	Before *raft.Log // if not nil, the replay stops at this entry

	log      Log
	contents *contents
	history  *history  // nil if no log continues the base
	at       time.Time // if not zero, the replay stops where the log passes this time
	end      uint64    // if not zero, the index of the first entry to omit

	overlapping string   // see [Replayed.Overlapping]
	warnings    []string // see [Replayed.Warnings]
}

// Partition returns the partition that the plan restores.
func (p *Plan) Partition() entity.Partition { return p.log.Partition }

// OpenBase opens the snapshot stream of the base. The caller must close it.
func (p *Plan) OpenBase(ctx context.Context) (io.ReadCloser, error) {
	return p.log.Store.Open(ctx, p.Base.Name, p.Base.offset, p.Base.size)
}

// Replayed is the result of [Plan.Replay].
type Replayed struct {
	Entries uint64    // number of entries that were replayed
	Last    time.Time // time of the last entry replayed, or of the base if there was none
	// Exhausted reports that the replay reached the end of the archive before it reached its target.
	Exhausted bool
	// Overlapping is the directory of another timeline that was written at the same time as the
	// replayed one, if there is one. The time then does not identify a single history.
	Overlapping string
	// Warnings describe how a wrong clock may have made the result differ from the requested state.
	Warnings []string
}

// errStop ends a scan early.
var errStop = errors.New("replay reached its target")

// Replay passes the entries that follow the base to apply, in order and each exactly once. If a
// segment that it needs is missing or corrupt, it returns an error with the segment's name and the
// last time that can be restored.
//
// If the plan has a time, Replay also reads the rest of the archive, because later entries can have
// earlier times. It returns [ErrAmbiguousTime] if the time does not identify one position.
func (p *Plan) Replay(ctx context.Context, apply func([]*raft.Log) error) (Replayed, error) {
	r := replay{Plan: p, apply: apply, valid: p.Base.Time}
	r.done = Replayed{Last: p.Base.Time, Exhausted: true, Overlapping: p.overlapping, Warnings: slices.Clone(p.warnings)}
	if p.history == nil {
		return r.done, nil
	}
	if p.end == p.Base.Applied+1 {
		r.done.Exhausted = false
		return r.done, nil
	}
	if !p.at.IsZero() {
		// Ignore an error, because the base's last entry is only needed for a warning.
		last, _ := p.log.entry(ctx, p.history, p.Base.Applied)
		if last != nil && !p.contents.isFuture(last.AppendedAt) {
			r.step.previous = last.AppendedAt
		}
	}
	next, err := r.applyUntil(ctx, p.end, p.at)
	if err != nil {
		return r.done, err
	}
	if p.at.IsZero() {
		return r.done, nil
	}
	var end stop
	if next != nil {
		end, err = p.findStop(ctx, stop{index: next.Index, previous: r.done.Last, time: next.AppendedAt, earliest: next.AppendedAt})
		if err != nil {
			return r.done, err
		}
		if end.index > next.Index {
			_, err = r.applyUntil(ctx, end.index, time.Time{})
			r.done.Exhausted = end.time.IsZero()
			if err != nil {
				return r.done, err
			}
		}
	}
	if r.step.size > maxSilentStep {
		r.done.Warnings = append(r.done.Warnings, fmt.Sprintf("the clock went back by %v at entry %d; if it was behind afterward, the result may contain writes from after the requested time, which --last-entry can exclude",
			r.step.size.Round(time.Second), r.step.index))
	}
	warnings, err := p.checkOmitted(ctx, end)
	r.done.Warnings = append(r.done.Warnings, warnings...)
	return r.done, err
}

// replay is the state of a call to [Plan.Replay].
type replay struct {
	*Plan
	apply func([]*raft.Log) error
	done  Replayed
	valid time.Time // latest time that has been restored
	step  clockStep
}

// applyUntil continues the replay up to, but excluding, the entry with the index end or the first
// entry after the given time. Each limit applies only if it is not zero. If the time has ended the
// replay, applyUntil returns the first entry after it.
func (r *replay) applyUntil(ctx context.Context, end uint64, at time.Time) (next *raft.Log, err error) {
	err = r.log.scan(ctx, r.history, r.Base.Applied+r.done.Entries+1, func(entries []*raft.Log) error {
		n := slices.IndexFunc(entries, func(e *raft.Log) bool { return e.Index == end || (!at.IsZero() && e.AppendedAt.After(at)) })
		if n >= 0 {
			entries, next = entries[:n], entries[n]
		}
		for _, e := range entries {
			if e.AppendedAt.IsZero() {
				continue
			}
			r.done.Last = e.AppendedAt
			if !r.contents.isFuture(e.AppendedAt) {
				r.valid = later(r.valid, e.AppendedAt)
				r.step.observe(e)
			}
		}
		r.done.Entries += uint64(len(entries))
		if err := r.apply(entries); err != nil {
			return err
		}
		if n >= 0 || r.Base.Applied+r.done.Entries+1 == end {
			return errStop
		}
		return nil
	})
	broken, isBroken := errors.AsType[*segmentError](err)
	switch {
	// The last valid time must be restorable, although the entry after it cannot be read.
	case errors.Is(err, errStop), isBroken && at.Equal(r.valid):
		r.done.Exhausted = false
		return next, nil
	case isBroken:
		return nil, brokenLog(broken, r.valid)
	}
	return nil, err
}

// segmentError reports a segment that is missing or corrupt.
type segmentError struct{ error }

// Unwrap returns the cause.
func (e *segmentError) Unwrap() error { return e.error }

func missingSegment(name string) error { return fmt.Errorf("segment %s is missing", name) }

func brokenLog(cause error, valid time.Time) error {
	return fmt.Errorf("%w; the last valid time is %s", cause, FormatTime(valid))
}

// scan passes the entries of a timeline to visit, starting at index next. It verifies that each
// segment continues the previous one and that repeated entries are identical. It returns a
// segmentError if it cannot reach the end of the timeline.
func (l Log) scan(ctx context.Context, h *history, next uint64, visit func([]*raft.Log) error) error {
	needed := slices.DeleteFunc(slices.Clone(h.segments), func(r SegmentRange) bool { return r.Last < next })
	// hashes contains the visited entries that a later segment may repeat or refer to.
	hashes := make(map[uint64]Hash)
	var unreadable error // a segment's error, as long as no other segment has supplied its entries
	var unreadableUntil uint64
	for i, read := range l.readSegments(ctx, h.Name, needed) {
		r, s := needed[i], read.segment
		switch {
		case r.First > next && unreadableUntil >= next:
			return &segmentError{unreadable}
		case r.First > next:
			return &segmentError{missingSegment(l.segmentName(h.Name, SegmentRange{First: next, Last: r.First - 1}))}
		case fault.Is(read.err, fault.Corrupt), errors.Is(read.err, fs.ErrNotExist):
			if r.Last > unreadableUntil {
				unreadable, unreadableUntil = read.err, r.Last
			}
			continue
		case read.err != nil:
			return read.err
		}
		// The state machine checks each command, because an older segment may have no old commands.
		if err := protocol.Check(s.Protocol); err != nil {
			return fmt.Errorf("segment %s: %w", l.segmentName(h.Name, r), err)
		}
		if index, differs := s.conflict(hashes); differs {
			return &segmentError{fmt.Errorf("segment %s is corrupt: it disagrees with an earlier segment about entry %d", l.segmentName(h.Name, r), index)}
		}
		if i+1 < len(needed) {
			s.recordHashes(hashes, needed[i+1].First-1)
		}
		if r.Last >= next {
			if err := visit(s.Entries[next-r.First:]); err != nil {
				return err
			}
			next = r.Last + 1
		}
	}
	if unreadableUntil >= next {
		return &segmentError{unreadable}
	}
	return nil
}

// conflict returns the index of the first entry about which the segment disagrees with hashes.
func (s *Segment) conflict(hashes map[uint64]Hash) (index uint64, found bool) {
	index = s.Range().First - 1
	if want, known := hashes[index]; known && s.Previous != (Hash{}) && s.Previous != want {
		return index, true
	}
	for _, e := range s.Entries {
		if want, known := hashes[e.Index]; known && HashEntry(e) != want {
			return e.Index, true
		}
	}
	return 0, false
}

// recordHashes adds the segment's entries to hashes, and keeps only those at or after index from.
func (s *Segment) recordHashes(hashes map[uint64]Hash, from uint64) {
	maps.DeleteFunc(hashes, func(index uint64, _ Hash) bool { return index < from })
	for _, e := range s.Entries {
		if e.Index >= from {
			hashes[e.Index] = HashEntry(e)
		}
	}
}

type segmentResult struct {
	segment *Segment
	err     error
}

// readSegments returns an iterator over the given segments that reads ahead of its consumer.
func (l Log) readSegments(ctx context.Context, timeline string, ranges []SegmentRange) iter.Seq2[int, segmentResult] {
	return func(yield func(int, segmentResult) bool) {
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		var pending []chan segmentResult
		for i := range ranges {
			for len(pending) < min(readAhead, len(ranges)-i) {
				r := ranges[i+len(pending)]
				result := make(chan segmentResult, 1)
				pending = append(pending, result)
				wg.Go(func() {
					s, err := l.ReadSegment(ctx, timeline, r)
					result <- segmentResult{segment: s, err: err}
				})
			}
			if !yield(i, <-pending[0]) {
				return
			}
			pending = pending[1:]
		}
	}
}

// EntriesSince passes a partition's archived entries from the given time onward to visit, timeline
// by timeline. It calls gap for each gap that ends after that time.
func (a *Archive) EntriesSince(ctx context.Context, p entity.Partition, since time.Time, gap func(from, to time.Time), visit func(*raft.Log) error) error {
	c, err := a.contents(ctx, p)
	if err != nil {
		return err
	}
	for i := range c.histories {
		h := &c.histories[i]
		if !h.GapSince.IsZero() && h.Started.After(since) {
			gap(h.GapSince, h.Started)
		}
		// An unreadable segment counts as recent, so that the scan reports it if it matters.
		first := sort.Search(len(h.segments), func(k int) bool {
			s, err := c.log.ReadSegment(ctx, h.Name, h.segments[k])
			return err != nil || !s.latest().Before(since)
		})
		next := uint64(math.MaxUint64)
		if first < len(h.segments) {
			next = h.segments[first].First
		}
		next, err := c.firstSince(ctx, h, since, next)
		if err != nil {
			return err
		}
		started := false
		err = c.log.scan(ctx, h, next, func(entries []*raft.Log) error {
			for _, e := range entries {
				started = started || !e.AppendedAt.Before(since)
				if !started {
					continue
				}
				if err := visit(e); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
