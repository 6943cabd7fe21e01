package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Clusters returns the IDs of the clusters that have backups or archived logs in a store.
func Clusters(ctx context.Context, s Store) ([]entity.ID, error) {
	backups, err := List(ctx, s)
	if err != nil {
		return nil, err
	}
	names, err := s.List(ctx, logPrefix)
	if err != nil {
		return nil, fmt.Errorf("list archived logs: %w", err)
	}
	var ids []entity.ID
	for _, b := range backups {
		ids = append(ids, b.Cluster)
	}
	for _, name := range names {
		id, ok := entity.ParseID(strings.TrimPrefix(path.Base(name), logPrefix))
		if !ok || slices.Contains(ids, id) {
			continue
		}
		if found, err := hasFiles(ctx, s, name); err != nil {
			return nil, fmt.Errorf("list archived logs: %w", err)
		} else if found {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, func(a, b entity.ID) int { return slices.Compare(a[:], b[:]) })
	return slices.Compact(ids), nil
}

// hasFiles reports whether name is a file, or a directory with a file at any depth.
func hasFiles(ctx context.Context, s Store, name string) (bool, error) {
	if !strings.HasSuffix(name, "/") {
		return true, nil
	}
	children, err := s.List(ctx, name)
	for _, child := range children {
		if child == name {
			continue // Some S3 tools store an object for each directory.
		}
		found, err := hasFiles(ctx, s, child)
		if err != nil {
			return false, err
		}
		if found {
			return true, nil
		}
	}
	return false, err
}

// Archive reads the backups and archived logs of one cluster. It never writes to the store. It is
// not safe for concurrent use.
type Archive struct {
	Cluster entity.ID
	Backups []Indexed // oldest first
	// Partitions is the highest partition number that appears in the store.
	Partitions entity.Partition
	// LastEntries holds, for some partitions, the index of the last entry that [Archive.Plan]
	// restores, regardless of its time.
	LastEntries map[entity.Partition]uint64

	warn   func(error)
	now    time.Time // time at which the archive was opened
	store  Store
	listed map[entity.Partition]*contents
}

// Indexed is a scheduled backup together with its index.
type Indexed struct {
	Stored
	Index *Index // nil if the backup has no valid index; it can then only be restored as a file
}

// OpenArchive reads the list of a cluster's backups and partitions from a store. It and the
// archive's methods call warn once for each malformed metadata file that they ignore.
func OpenArchive(ctx context.Context, s Store, cluster entity.ID, warn func(error)) (*Archive, error) {
	a := &Archive{Cluster: cluster, warn: warn, now: time.Now(), store: s, listed: make(map[entity.Partition]*contents)}
	backups, err := listCluster(ctx, s, cluster)
	if err != nil {
		return nil, err
	}
	for _, b := range backups {
		index, err := readIndex(ctx, s, b.Name)
		if fault.Is(err, fault.Corrupt) {
			warn(fmt.Errorf("%w; ignoring the backup %s, so a restore that needs it uses an older backup and lacks the later writes that are not in the archived log; to restore that backup, pass its file to --from", err, b.Name))
		} else if err != nil {
			return nil, err
		}
		a.Backups = append(a.Backups, Indexed{Stored: b, Index: index})
		if index != nil && len(index.Partitions) > 0 {
			a.Partitions = max(a.Partitions, entity.Partition(len(index.Partitions)-1))
		}
	}
	logs, err := listLogs(ctx, s, cluster)
	for _, l := range logs {
		a.Partitions = max(a.Partitions, l.Partition)
	}
	return a, err
}

// Base is a snapshot stream from which a replay can start.
type Base struct {
	Name    string    // name of the backup or of the timeline's snapshot
	Time    time.Time // time by which the snapshot had been captured
	Applied uint64

	offset, size int64 // position of the stream in the file; the size is -1 for the whole file
}

// span is the range of times to which a partition can be restored from one base.
type span struct {
	base     Base
	history  *history // timeline that continues the base; nil if there is none
	until    time.Time
	captured time.Time // if the base is a backup, the time by which all its partitions were captured
	appended time.Time // see [Section.Appended]
	// open reports that the span extends to the end of the archive. It is then also used for later
	// times, because an idle partition writes no segments.
	open    bool
	missing string // name of the missing segment that ends the span, if any
}

// contents describes the archive of one partition.
type contents struct {
	log       Log
	now       time.Time // time at which the archive was opened
	histories []history
	spans     []span // ordered by the time of their bases
	// absent is the time of the last backup that lacks the partition, if any. The partition had no
	// applications before its first base, or those times are restored from backups without them.
	absent time.Time
	// backupsOnly reports that no log continues the newest backup of the system partition.
	backupsOnly bool
}

// contents lists the files of a partition when it is first called for that partition.
func (a *Archive) contents(ctx context.Context, p entity.Partition) (_ *contents, err error) {
	if c := a.listed[p]; c != nil {
		return c, nil
	}
	c := &contents{log: Log{Store: a.store, Cluster: a.Cluster, Partition: p}, now: a.now}
	if c.histories, err = c.log.histories(ctx); err != nil {
		return nil, err
	}
	for i := range c.histories {
		h := &c.histories[i]
		if h.malformed != nil {
			a.warn(fmt.Errorf("%w; ignoring the snapshot of that timeline, whose segments can only continue a backup", h.malformed))
		}
		if name := c.log.snapshotName(&h.Timeline); slices.Contains(h.others, name) {
			c.spans = append(c.spans, span{base: Base{Name: name, Time: h.Started, Applied: h.Index, size: -1}, history: h})
		}
	}
	for _, b := range a.Backups {
		if s, ok := b.Index.section(p); ok {
			backupSpan := span{base: Base{Name: b.Name, Time: s.Read, Applied: s.Applied, offset: s.Offset, size: s.Size}, captured: b.Index.captured(), appended: s.Appended}
			for i := range c.histories {
				if ok, err := c.log.continues(ctx, &c.histories[i], s); err != nil {
					return nil, err
				} else if ok {
					backupSpan.history = &c.histories[i]
				}
			}
			c.spans = append(c.spans, backupSpan)
		} else if b.Index != nil {
			c.absent = b.Index.captured()
		}
	}
	for i := range c.spans {
		s := &c.spans[i]
		if err := c.measure(ctx, s); err != nil {
			return nil, err
		}
		// Without logs, all partitions must come from the same backup. A mix of two backups can lack
		// an application that was moved between them.
		if s.history == nil {
			s.base.Time, s.until = s.captured, s.captured
		}
	}
	slices.SortStableFunc(c.spans, func(a, b span) int { return a.base.Time.Compare(b.base.Time) })
	if p != entity.System && !c.absent.IsZero() {
		system, err := a.contents(ctx, entity.System)
		if err != nil {
			return nil, err
		}
		n := len(system.spans)
		c.backupsOnly = n > 0 && system.spans[n-1].history == nil
	}
	// A backup that no timeline continues is valid for a single instant, which differs between
	// partitions. Unless it is newer than the log, it is useful only as a file.
	c.spans = slices.DeleteFunc(c.spans, func(s span) bool { return s.history == nil && !s.open })
	a.listed[p] = c
	return c, nil
}

// measure determines where a span ends.
func (c *contents) measure(ctx context.Context, s *span) error {
	h, last := s.history, head(c.histories)
	if h == nil {
		s.until, s.open = s.base.Time, last == nil || s.base.Time.After(last.end.Time)
		return nil
	}
	next := s.base.Applied + 1
	for i, r := range h.segments {
		if r.First > next {
			end, err := c.log.validEnd(ctx, &h.Timeline, h.segments[:i])
			s.until, s.missing = later(s.base.Time, end.Time), c.log.segmentName(h.Name, SegmentRange{First: next, Last: r.First - 1})
			return err
		}
		next = max(next, r.Last+1)
	}
	s.until = later(s.base.Time, h.end.Time)
	s.open = h == last
	for i := 1; i < len(c.histories); i++ {
		if head(c.histories[:i]) != h {
			continue
		}
		// The successor of a timeline records how long the timeline's last state was current. A
		// successor whose leader did not see the timeline records no gap, although there may be one.
		successor := &c.histories[i]
		s.until = later(s.until, successor.GapSince)
		if successor.GapSince.IsZero() && successor.Index == h.end.Index {
			s.until = later(s.until, successor.Started)
		}
		// An entry with a time in the future must not extend a timeline that has been replaced.
		if !successor.unused && successor.Started.After(s.base.Time) && s.until.After(successor.Started) {
			s.until = successor.Started
		}
	}
	return nil
}

// plan returns the plan for restoring a span to the given time, or to its end if the time is zero.
func (c *contents) plan(s *span, at time.Time) *Plan {
	p := &Plan{Base: s.base, log: c.log, contents: c, history: s.history, at: at}
	for i := 0; i < len(c.histories) && s.history != nil; i++ {
		older, newer := s.history, &c.histories[i]
		if newer.Name < older.Name {
			older, newer = newer, older
		}
		if older == newer {
			continue
		}
		newerIsUsed := len(newer.segments) > 0 || newer == s.history
		newerHasStarted := at.IsZero() || !at.Before(newer.Started)
		if newerIsUsed && newerHasStarted && older.end.Time.After(newer.Started) {
			p.overlapping = c.log.timelineDir(c.histories[i].Name)
		}
	}
	return p
}

// Range is a range of times, including both ends.
type Range struct {
	From, To time.Time
	// Open reports that To is the end of the archive. A later time restores the newest state that
	// the archive has for that time.
	Open bool
}

// limit returns the last time that the range accepts.
func (r Range) limit() time.Time {
	if r.Open {
		return time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)
	}
	return r.To
}

// Ranges returns the times to which all partitions can be restored, in order. It detects missing
// segments, but reads only a few files, so it does not detect corrupt ones.
func (a *Archive) Ranges(ctx context.Context) ([]Range, error) {
	var common []Range
	var end time.Time // time of the last archived entry of any partition
	for p := range a.Partitions + 1 {
		c, err := a.contents(ctx, p)
		if err != nil {
			return nil, err
		}
		if h := head(c.histories); h != nil {
			end = later(end, h.end.Time)
		}
		if p == 0 {
			common = c.ranges()
		} else {
			common = intersect(common, c.ranges())
		}
	}
	if n := len(common); n > 0 && common[n-1].Open {
		common[n-1].To = later(common[n-1].From, end)
	}
	return common, nil
}

// Lacking returns the partitions that cannot be restored to every time in r.
func (a *Archive) Lacking(ctx context.Context, r Range) (list []entity.Partition, err error) {
	for p := range a.Partitions + 1 {
		c, err := a.contents(ctx, p)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(c.ranges(), func(own Range) bool { return !own.From.After(r.From) && !own.limit().Before(r.limit()) }) {
			list = append(list, p)
		}
	}
	return list, nil
}

// ranges merges the partition's spans.
func (c *contents) ranges() []Range {
	var merged []Range
	if added := !c.absent.IsZero(); added && len(c.histories)+len(c.spans) == 0 {
		return []Range{{To: c.absent, Open: c.backupsOnly}} // The partition may have applications by now.
	} else if added {
		merged = []Range{{To: c.started()}}
	}
	for _, s := range c.spans {
		if n := len(merged); n > 0 && !s.base.Time.After(merged[n-1].limit()) {
			merged[n-1].To, merged[n-1].Open = later(merged[n-1].To, s.until), merged[n-1].Open || s.open
		} else {
			merged = append(merged, Range{From: s.base.Time, To: s.until, Open: s.open})
		}
	}
	return merged
}

// started returns the time of the first base or timeline, or the zero time if there is neither.
func (c *contents) started() (first time.Time) {
	if len(c.spans) > 0 {
		first = c.spans[0].base.Time
	}
	if len(c.histories) > 0 && (first.IsZero() || c.histories[0].Started.Before(first)) {
		first = c.histories[0].Started
	}
	return first
}

func intersect(a, b []Range) []Range {
	var both []Range
	for _, x := range a {
		for _, y := range b {
			r := x
			if y.limit().Before(x.limit()) {
				r = y
			}
			r.From = later(x.From, y.From)
			if !r.From.After(r.limit()) {
				both = append(both, r)
			}
		}
	}
	return both
}

// FormatTime formats a time with its full precision, so that it can be passed back to a command.
func FormatTime(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// Plan returns the plan for restoring a partition to the given time, or to the end of the archive
// if the time is zero. If that is impossible, the error names the nearest valid times.
func (a *Archive) Plan(ctx context.Context, p entity.Partition, at time.Time) (_ *Plan, err error) {
	c, err := a.contents(ctx, p)
	if err != nil {
		return nil, err
	}
	var covering, open, preceding *span
	for i := range c.spans {
		s := &c.spans[i]
		if !at.IsZero() && s.base.Time.After(at) {
			break
		}
		if !at.IsZero() && !at.After(s.until) {
			covering = s
		}
		if s.open {
			open = s
		}
		if preceding == nil || !s.until.Before(preceding.until) {
			preceding = s
		}
	}
	chosen := cmp.Or(covering, open)
	if last, ok := a.LastEntries[p]; ok {
		var preferred *history
		if chosen != nil {
			preferred = chosen.history
		}
		return c.planThrough(last, preferred)
	}
	if started := c.started(); started.IsZero() || (!at.IsZero() && at.Before(started)) {
		defer func() { err = beforeFirstBase{err} }()
	}
	switch {
	case chosen != nil:
		return c.checkedPlan(ctx, chosen, at)
	case len(c.spans) == 0:
		return nil, fmt.Errorf("the store has neither a snapshot nor an indexed backup of partition %d; to use a backup without an index, pass its file to --from", p)
	case preceding == nil:
		return nil, a.invalidTime(ctx, at, fmt.Sprintf("is before the oldest restorable time of partition %d", p))
	case preceding.missing != "":
		return nil, brokenLog(missingSegment(preceding.missing), preceding.until)
	case at.IsZero():
		return nil, brokenLog(fmt.Errorf("the snapshot of the last timeline in %s is missing", c.log.dir()), preceding.until)
	}
	err = a.invalidTime(ctx, at, fmt.Sprintf("is in a gap in the archive of partition %d", p))
	if h := preceding.history; h != nil { // The partition may only have been idle.
		err = fmt.Errorf("%w; to keep the time and use this partition's state of %s, add --last-entry %d:%d",
			err, FormatTime(preceding.until), p, max(preceding.base.Applied, h.end.Index))
	}
	return nil, err
}

type beforeFirstBase struct{ error }

// IsBeforeFirstBase reports whether [Archive.Plan] failed because the store has no trace of the
// partition up to the requested time, which is normal for a partition that was added later.
func IsBeforeFirstBase(err error) bool { return errors.As(err, new(beforeFirstBase)) }

// PlansSince returns one plan for each of a partition's timelines that reach the given time, oldest
// first. Together, they pass through all archived states from that time onward.
func (a *Archive) PlansSince(ctx context.Context, p entity.Partition, since time.Time) ([]*Plan, error) {
	c, err := a.contents(ctx, p)
	if err != nil {
		return nil, err
	}
	var plans []*Plan
	for i := range c.spans {
		s := &c.spans[i]
		if !s.open && s.until.Before(since) {
			continue
		}
		if k := slices.IndexFunc(plans, func(plan *Plan) bool { return plan.history == s.history }); k < 0 {
			plans = append(plans, c.plan(s, time.Time{}))
		} else if !s.base.Time.After(since) {
			plans[k] = c.plan(s, time.Time{})
		} else if s.history == nil || (s.missing == "" && c.spans[i-1].missing != "") {
			plans = append(plans, c.plan(s, time.Time{})) // No replay leads to this base.
		}
	}
	return plans, nil
}

// invalidTime returns an error that states a problem with a time and the nearest valid times.
func (a *Archive) invalidTime(ctx context.Context, at time.Time, problem string) error {
	text := FormatTime(at) + " " + problem
	ranges, err := a.Ranges(ctx)
	if err != nil {
		return fmt.Errorf("%s; failed to find the nearest valid times: %w", text, err)
	}
	after := slices.IndexFunc(ranges, func(r Range) bool { return r.From.After(at) })
	if after < 0 {
		after = len(ranges)
	}
	if after > 0 {
		text += "; the nearest earlier valid time is " + FormatTime(ranges[after-1].To)
	}
	if after < len(ranges) {
		text += "; the nearest later valid time is " + FormatTime(ranges[after].From)
	}
	return errors.New(text)
}

// PlanBefore returns the plan for restoring a partition to the state just before the entry with the
// given index. It also returns the time of that entry.
func (a *Archive) PlanBefore(ctx context.Context, p entity.Partition, index uint64) (*Plan, time.Time, error) {
	c, err := a.contents(ctx, p)
	if err != nil {
		return nil, time.Time{}, err
	}
	var found *history
	var next *raft.Log
	var times []string
	var at time.Time
	for i := range c.histories {
		e, err := c.log.entry(ctx, &c.histories[i], index)
		if err != nil {
			return nil, time.Time{}, err
		}
		if e != nil {
			found = &c.histories[i]
			next = e
			at = e.AppendedAt
			times = append(times, FormatTime(at))
		}
	}
	switch {
	case found == nil:
		return nil, at, fmt.Errorf("the archive of partition %d does not contain entry %d; %s", p, index, c.describeEntries())
	case len(times) > 1:
		return nil, at, fmt.Errorf("several timelines of partition %d have an entry %d, at %s; use --at instead", p, index, strings.Join(times, " and "))
	}
	for _, s := range slices.Backward(c.spans) {
		if s.history == found && s.base.Applied < index {
			if at.IsZero() {
				at = s.base.Time
			}
			return &Plan{Base: s.base, Before: next, log: c.log, contents: c, history: found, end: index}, at, nil
		}
	}
	return nil, at, fmt.Errorf("entry %d is before the oldest restorable time of partition %d", index, p)
}

// describeEntries lists the archived indexes of each timeline, for an error message.
func (c *contents) describeEntries() string {
	var ranges []string
	for i := range c.histories {
		if h := &c.histories[i]; len(h.segments) > 0 {
			ranges = append(ranges, fmt.Sprintf("%d to %d", h.segments[0].First, h.end.Index))
		}
	}
	if len(ranges) == 0 {
		return "it has no entries"
	}
	return "it has entries " + strings.Join(ranges, " and ")
}
