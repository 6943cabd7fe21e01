package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// The times in an archive come from the clocks of successive leaders, so they need not increase
// with the log index. If the times go back, the archive does not reveal whether the earlier clock
// was ahead or the later one was behind. The only certainty is that a time in the future is wrong.

const (
	// maxSilentStep is the amount by which the times in a log may go back without a warning.
	maxSilentStep = time.Second
	// maxListedStops limits the number of choices in an error for an ambiguous time.
	maxListedStops = 10
)

// ErrAmbiguousTime reports that a log passes the requested time more than once.
var ErrAmbiguousTime = errors.New("time is ambiguous because a clock was wrong")

// isFuture reports whether t had not been reached when the archive was opened.
func (c *contents) isFuture(t time.Time) bool { return t.After(c.now.Add(entity.MaxClockSkew)) }

// mayBeAfter reports whether the base of s may contain writes after the given time, although its
// own time is earlier. That is the case if its last entry, or a base that it follows, is later.
func (c *contents) mayBeAfter(ctx context.Context, s *span, at time.Time) (bool, error) {
	isLater := func(t time.Time) bool { return t.After(at) && !c.isFuture(t) }
	if isLater(s.appended) || slices.ContainsFunc(c.spans, func(other span) bool {
		return other.history == s.history && other.base.Applied < s.base.Applied && isLater(other.base.Time)
	}) {
		return true, nil
	}
	if s.history == nil {
		return false, nil
	}
	e, err := c.log.entry(ctx, s.history, s.base.Applied)
	if isUnreadable(err) {
		return false, nil // The replay does not need this entry.
	}
	return e != nil && isLater(e.AppendedAt), err
}

// isUnreadable reports whether err is the error for a corrupt or missing file.
func isUnreadable(err error) bool {
	return fault.Is(err, fault.Corrupt) || errors.Is(err, fs.ErrNotExist)
}

// trustedBase returns the newest span of a timeline whose base certainly precedes the given time,
// or nil if there is none.
func (c *contents) trustedBase(ctx context.Context, h *history, at time.Time) (*span, error) {
	for i := len(c.spans) - 1; i >= 0; i-- {
		s := &c.spans[i]
		if s.history != h || s.base.Time.After(at) {
			continue
		}
		suspect, err := c.mayBeAfter(ctx, s, at)
		if err != nil {
			return s, err
		}
		if !suspect {
			return s, nil
		}
	}
	return nil, nil
}

// checkedPlan is like [contents.plan], but avoids or reports a base whose time is wrong.
func (c *contents) checkedPlan(ctx context.Context, s *span, at time.Time) (*Plan, error) {
	suspect := false
	if !at.IsZero() {
		var err error
		suspect, err = c.mayBeAfter(ctx, s, at)
		if err != nil {
			return nil, err
		}
	}
	if suspect && s.history != nil {
		older, err := c.trustedBase(ctx, s.history, at)
		if err != nil {
			return nil, err
		}
		if older != nil && (older.missing == "" || !at.After(older.until)) {
			s, suspect = older, false
		}
	}
	p := c.plan(s, at)
	if suspect {
		p.warnings = append(p.warnings, fmt.Sprintf("a clock was wrong, so %s may contain later writes than its time suggests", s.base.Name))
	}
	// Nothing but its time relates a backup without a timeline to the other bases.
	for _, other := range slices.Backward(c.spans) {
		reached := other.base.Applied
		if other.history != nil {
			reached = max(reached, other.history.end.Index)
		}
		isEligible := at.IsZero() || !other.base.Time.After(at) || c.isFuture(other.base.Time)
		if s.history == nil && isEligible && reached > s.base.Applied {
			p.warnings = append(p.warnings, fmt.Sprintf("%s ends at index %d, but the history of %s reaches index %d; unless the node was rolled back, a clock was wrong and writes may be missing",
				s.base.Name, s.base.Applied, other.base.Name, reached))
			break
		}
	}
	return p, nil
}

// visitReadable passes the entries of a timeline to visit, starting at index next. Unlike
// [Log.scan], it skips corrupt and missing segments. It stops when visit returns false.
func (l Log) visitReadable(ctx context.Context, h *history, next uint64, visit func(*raft.Log) bool) error {
	needed := slices.DeleteFunc(slices.Clone(h.segments), func(r SegmentRange) bool { return r.Last < next })
	for _, read := range l.readSegments(ctx, h.Name, needed) {
		if isUnreadable(read.err) {
			continue
		}
		if read.err != nil {
			return read.err
		}
		for _, e := range read.segment.Entries {
			if e.Index < next {
				continue
			}
			next = e.Index + 1
			if !visit(e) {
				return nil
			}
		}
	}
	return nil
}

// stop is a position at which a log passes the requested time.
type stop struct {
	index    uint64    // index of the first entry to omit
	previous time.Time // time of the preceding entry
	time     time.Time // time of the entry at index; zero at the end of the timeline
	earliest time.Time // earliest time of the following entries that are after the requested time
}

// findStop reads the rest of the timeline after first, which is the first entry after the requested
// time, and returns the position at which the replay must stop. It skips entries from the future if
// the log then returns to the requested time or before. If it returns there after other entries,
// findStop returns [ErrAmbiguousTime].
func (p *Plan) findStop(ctx context.Context, first stop) (stop, error) {
	var rejected []stop
	current, previous := first, first.previous
	isAfter := true // whether the last entry was after the requested time
	err := p.log.visitReadable(ctx, p.history, first.index+1, func(e *raft.Log) bool {
		switch t := e.AppendedAt; {
		case t.IsZero():
			return true
		case !t.After(p.at):
			if isAfter && !p.contents.isFuture(current.earliest) && len(rejected) < maxListedStops-1 {
				rejected = append(rejected, current)
			}
			isAfter = false
		case !isAfter:
			current = stop{index: e.Index, previous: previous, time: t, earliest: t}
			isAfter = true
		case t.Before(current.earliest):
			current.earliest = t
		}
		previous = e.AppendedAt
		return true
	})
	if !isAfter {
		current = stop{index: p.history.end.Index + 1, previous: previous}
	}
	if err != nil {
		return current, err
	}
	if len(rejected) == 0 {
		return current, nil
	}
	var choices strings.Builder
	for _, s := range append(rejected, current) {
		next := "the timeline ends there"
		if !s.time.IsZero() {
			next = "the next entry has the time " + FormatTime(s.time)
		}
		fmt.Fprintf(&choices, "\n  --last-entry %d:%d  (%s; %s)", p.Partition(), s.index-1, FormatTime(s.previous), next)
	}
	return current, fmt.Errorf(`%w: the log of partition %d passes %s more than once; compare the entries in "trellis backup log", and add one of:%s`,
		ErrAmbiguousTime, p.Partition(), FormatTime(p.at), choices.String())
}

// checkOmitted returns warnings about the omitted entries and timelines that may precede the
// requested time. The stop is zero if the replay has reached the end of its timeline.
func (p *Plan) checkOmitted(ctx context.Context, s stop) (warnings []string, err error) {
	c := p.contents
	if c.isFuture(s.time) || s.time.Sub(s.earliest) > maxSilentStep {
		warnings = append(warnings, fmt.Sprintf("the result omits the entries from %d onward, but that entry's time %s may be from a clock that was ahead; if it precedes the requested time, use --last-entry",
			s.index, FormatTime(s.time)))
	}
	for i := range c.histories {
		h := &c.histories[i]
		if h.Name <= p.history.Name || h.unused {
			continue
		}
		suspect := c.isFuture(h.Started)
		err := p.log.visitReadable(ctx, h, 0, func(e *raft.Log) bool {
			suspect = suspect || (!e.AppendedAt.IsZero() && !e.AppendedAt.After(p.at))
			return !suspect
		})
		if err != nil {
			return nil, err
		}
		if suspect {
			warnings = append(warnings, fmt.Sprintf("the result omits the timeline %s, but a clock was wrong, so that timeline may have writes from before the requested time; to restore them, use --last-entry",
				p.log.timelineDir(h.Name)))
		}
	}
	return warnings, nil
}

// clockStep tracks the largest amount by which the times of consecutive entries go back.
type clockStep struct {
	previous time.Time
	size     time.Duration
	index    uint64 // index of the entry after the step
}

func (s *clockStep) observe(e *raft.Log) {
	if back := s.previous.Sub(e.AppendedAt); back > s.size {
		s.size, s.index = back, e.Index
	}
	s.previous = e.AppendedAt
}

// planThrough returns the plan for restoring a partition up to and including the given entry. If
// several timelines have that index, it uses the preferred one, which may be nil.
func (c *contents) planThrough(last uint64, preferred *history) (*Plan, error) {
	bases := map[*history]*span{}
	var chosen *span
	for i := range c.spans {
		s := &c.spans[i]
		if s.history == nil || last < s.base.Applied || last > max(s.base.Applied, s.history.end.Index) {
			continue
		}
		if best := bases[s.history]; best == nil || s.base.Applied > best.base.Applied {
			bases[s.history], chosen = s, s
		}
	}
	switch {
	case bases[preferred] != nil:
		chosen = bases[preferred]
	case chosen == nil:
		return nil, fmt.Errorf("--last-entry: the archive of partition %d cannot restore entry %d; %s", c.log.Partition, last, c.describeEntries())
	case len(bases) > 1:
		return nil, fmt.Errorf("--last-entry: several timelines of partition %d have an entry %d; select one with --at", c.log.Partition, last)
	}
	return &Plan{Base: chosen.base, log: c.log, contents: c, history: chosen.history, end: last + 1}, nil
}

// firstSince returns the index of the first entry of a timeline at or after the given time, or
// limit if that is lower. A binary search can miss that entry if a clock was behind later, so
// firstSince reads the log that follows the last base before the time.
func (c *contents) firstSince(ctx context.Context, h *history, since time.Time, limit uint64) (uint64, error) {
	s, err := c.trustedBase(ctx, h, since)
	if err != nil {
		return 0, err
	}
	var from uint64
	if s != nil {
		from = s.base.Applied + 1
	}
	err = c.log.visitReadable(ctx, h, from, func(e *raft.Log) bool {
		if !e.AppendedAt.Before(since) {
			limit = min(limit, e.Index)
		}
		return e.Index < limit
	})
	return limit, err
}
