package backup

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/protocol"
)

// second returns the time that is n seconds into the test's history. Zero is the zero time.
func second(n int) time.Time {
	if n == 0 {
		return time.Time{}
	}
	return time.Date(2027, 1, 5, 0, 0, n, 0, time.UTC)
}

// fakeArchive builds the archive of a cluster that has only partition 0.
type fakeArchive struct {
	t *testing.T
	Log
	appended int      // time of the last entry in the backups that are added
	warnings []string // warnings of the archive that was opened last
}

func newFakeArchive(t *testing.T) *fakeArchive {
	return &fakeArchive{t: t, Log: Log{Store: Dir(t.TempDir()), Cluster: sampleCluster}}
}

func (f *fakeArchive) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fakeArchive) start(at int, index uint64, gapSince int) string {
	t := Timeline{Name: second(at).Format(timelineFormat), Format: metadataFormat, Started: second(at), Index: index, GapSince: second(gapSince)}
	f.must(f.Store.Put(f.t.Context(), f.snapshotName(&t), nil))
	f.must(putJSON(f.t.Context(), f.Store, f.timelineDir(t.Name)+timelineFile, &t))
	return t.Name
}

// segment appends one entry for each of the given times, and returns the segment's name.
func (f *fakeArchive) segment(timeline string, first uint64, times ...int) string {
	s := &Segment{Protocol: protocol.Newest}
	for i, at := range times {
		s.Entries = append(s.Entries, &raft.Log{Index: first + uint64(i), AppendedAt: second(at)})
	}
	_, err := f.Append(f.t.Context(), timeline, s)
	f.must(err)
	return f.segmentName(timeline, s.Range())
}

func (f *fakeArchive) backup(started, read int, timeline string, applied uint64) {
	name := backupPrefix + f.Cluster.String() + "-" + second(started).Format(timeFormat) + backupSuffix
	f.must(f.Store.Put(f.t.Context(), name, nil))
	index := Index{Format: metadataFormat, Partitions: []Section{{Timeline: timeline, Applied: applied, Appended: second(f.appended), Read: second(read)}}}
	f.must(putJSON(f.t.Context(), f.Store, indexName(name), &index))
}

func (f *fakeArchive) open() *Archive {
	f.warnings = nil
	a, err := OpenArchive(f.t.Context(), f.Store, f.Cluster, func(err error) { f.warnings = append(f.warnings, err.Error()) })
	f.must(err)
	a.now = second(2 * 3600)
	return a
}

// prune applies the retention rules without deleting a backup.
func (f *fakeArchive) prune() {
	f.must((&Schedule{Store: f.Store, Keep: 100}).prune(f.t.Context(), f.Cluster, ""))
}

// replay returns the index of the plan's base and the replayed indexes, or the error.
func (f *fakeArchive) replay(plan *Plan, err error) string {
	if err != nil {
		return err.Error()
	}
	var indexes []uint64
	done, err := plan.Replay(f.t.Context(), func(entries []*raft.Log) error {
		for _, e := range entries {
			indexes = append(indexes, e.Index)
		}
		return nil
	})
	if err != nil {
		return err.Error()
	}
	return fmt.Sprintf("base %d %v exhausted=%v overlapping=%q warnings=%v",
		plan.Base.Applied, indexes, done.Exhausted, done.Overlapping, slices.Concat(f.warnings, done.Warnings))
}

// want checks that the result of a restore to the given time contains all of the given strings.
func (f *fakeArchive) want(at int, parts ...string) {
	f.t.Helper()
	got := f.replay(f.open().Plan(f.t.Context(), 0, second(at)))
	if slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(got, part) }) {
		f.t.Errorf("restore to second %d: got %q, want %q", at, got, parts)
	}
}

func TestReplayStopsAtTheFirstLaterEntry(t *testing.T) {
	f := newFakeArchive(t)
	timeline := f.start(10, 1, 0)
	f.segment(timeline, 2, 11, 0, 15)
	f.segment(timeline, 3, 0, 15, 12, 20) // This segment overlaps, and the clock was set back.
	f.segment(timeline, 7, 30, 40)
	f.backup(21, 35, timeline, 7)
	f.want(9, "before the oldest", "nearest later valid time is 2027-01-05T00:00:10Z")
	f.want(10, "base 1 [] exhausted=false")
	f.want(11, "base 1 [2 3] ")
	f.want(13, "time is ambiguous")
	f.want(15, "base 1 [2 3 4 5] ")
	f.want(25, "base 1 [2 3 4 5 6] ") // The backup had started, but had not been read.
	f.want(35, "base 7 [] exhausted=false")
	f.want(50, "base 7 [8] exhausted=true")
	f.want(0, "base 7 [8] exhausted=true")
	plan, at, err := f.open().PlanBefore(t.Context(), 0, 7)
	if got := f.replay(plan, err); !strings.HasPrefix(got, "base 1 [2 3 4 5 6] exhausted=false") || !at.Equal(second(30)) {
		t.Errorf("before entry 7: got %q at %v", got, at)
	}
	var listed []uint64
	f.must(f.open().EntriesSince(t.Context(), 0, second(15), nil, func(e *raft.Log) error {
		listed = append(listed, e.Index)
		return nil
	}))
	if !slices.Equal(listed, []uint64{4, 5, 6, 7, 8}) {
		t.Errorf("listed entries %v since second 15", listed)
	}
}

func TestTimeInGapIsRejected(t *testing.T) {
	f := newFakeArchive(t)
	f.segment(f.start(10, 1, 0), 2, 11, 12)
	f.segment(f.start(20, 2, 12), 3, 21) // The node was rolled back and reuses index 3.
	f.start(30, 3, 0)
	f.want(12, "base 1 [2 3] ")
	f.want(15, "gap", "earlier valid time is 2027-01-05T00:00:12Z", "later valid time is 2027-01-05T00:00:20Z", "--last-entry 0:3")
	f.want(25, "base 2 [3] ")
	f.want(0, "base 3 [] ")
	if _, _, err := f.open().PlanBefore(t.Context(), 0, 3); err == nil || !strings.Contains(err.Error(), "several timelines") {
		t.Errorf("got error %v for an ambiguous index", err)
	}
	if _, _, err := f.open().PlanBefore(t.Context(), 0, 9); err == nil || !strings.HasSuffix(err.Error(), "it has entries 2 to 3 and 3 to 3") {
		t.Errorf("got error %v for an index after the end", err)
	}
	for from, want := range map[int]int{12: 1, 20: 0} {
		if got, err := f.open().Lacking(t.Context(), Range{From: second(from), To: second(from + 8)}); err != nil || len(got) != want {
			t.Errorf("partitions %v lack the range from second %d (error %v), want %d partitions", got, from, err, want)
		}
	}
	for since, want := range map[int]int{11: 3, 15: 2} {
		if got, err := f.open().PlansSince(t.Context(), 0, second(since)); err != nil || len(got) != want {
			t.Errorf("got %d plans since second %d and error %v, want %d", len(got), since, err, want)
		}
	}
	want := []Range{{From: second(10), To: second(12)}, {From: second(20), To: second(30), Open: true}}
	equal := func(a, b Range) bool { return a.From.Equal(b.From) && a.To.Equal(b.To) && a.Open == b.Open }
	if got, err := f.open().Ranges(t.Context()); err != nil || !slices.EqualFunc(got, want, equal) {
		t.Errorf("got ranges %v and error %v, want %v", got, err, want)
	}
}

func TestUnusedTimelineIsIgnored(t *testing.T) {
	f := newFakeArchive(t)
	f.segment(f.start(10, 1, 0), 2, 11, 20, 30)
	f.start(12, 2, 0) // A deposed leader finished its upload late.
	f.want(25, "base 1 [2 3] ")
	f.want(0, "base 1 [2 3 4] ")
}

func TestBackupsWithoutLogAreRestorable(t *testing.T) {
	f := newFakeArchive(t)
	f.backup(10, 11, "", 5)
	f.backup(20, 21, "", 9)
	f.want(15, "base 5 [] exhausted=true")
	f.want(0, "base 9 [] ")
	f.start(30, 12, 0)
	f.want(25, "before the oldest", "later valid time is 2027-01-05T00:00:30Z")
}

func TestBrokenLogNamesTheSegmentAndTheLastValidTime(t *testing.T) {
	for problem, inject := range map[string]func(f *fakeArchive, timeline, name string){
		"is missing":        func(f *fakeArchive, _, name string) { f.must(f.Store.Remove(f.t.Context(), name)) },
		"file is truncated": func(f *fakeArchive, _, name string) { f.must(f.Store.Put(f.t.Context(), name, []byte("x"))) },
		"about entry 3": func(f *fakeArchive, timeline, _ string) {
			_, err := f.Append(f.t.Context(), timeline, &Segment{Previous: Hash{1}, Entries: []*raft.Log{{Index: 4, AppendedAt: second(14)}}})
			f.must(err)
		},
	} {
		f := newFakeArchive(t)
		timeline := f.start(10, 1, 0)
		f.segment(timeline, 2, 11, 12)
		name := f.segment(timeline, 4, 14)
		f.segment(timeline, 5, 16)
		inject(f, timeline, name)
		for _, at := range []int{13, 20, 0} {
			f.want(at, name, problem, "last valid time is 2027-01-05T00:00:12Z")
		}
		f.want(12, "base 1 [2 3] ")
		f.backup(17, 18, timeline, 5)
		f.want(20, "base 5 [] ")
	}
}

func TestOverlappingSegments(t *testing.T) {
	f := newFakeArchive(t)
	timeline := f.start(10, 1, 0)
	f.must(f.Store.Put(t.Context(), f.segment(timeline, 2, 11), nil))
	f.segment(timeline, 2, 11, 12)
	f.want(0, "base 1 [2 3] ") // The corrupt segment is redundant.
	name := f.segment(timeline, 3, 13, 14)
	f.want(0, name, "about entry 3")
}

func TestSegmentOfNewerProtocolIsRejected(t *testing.T) {
	f := newFakeArchive(t)
	_, err := f.Append(t.Context(), f.start(10, 1, 0), &Segment{Protocol: protocol.Newest + 1, Entries: []*raft.Log{{Index: 2}}})
	f.must(err)
	f.want(0, "upgrade")
}

// TestBackupOfAbandonedEntriesIsNotABase covers a node that is rolled back to a copy that has all
// archived entries, but not all entries of the last backup. The copy continues the timeline.
func TestBackupOfAbandonedEntriesIsNotABase(t *testing.T) {
	f := newFakeArchive(t)
	timeline := f.start(10, 1, 0)
	f.segment(timeline, 2, 11, 12)
	f.appended = 14
	f.backup(20, 21, timeline, 5)
	f.want(0, "base 5 [] ")
	f.segment(timeline, 4, 30)
	f.want(0, "base 1 [2 3 4] ")
	f.segment(timeline, 5, 31, 32)
	f.prune()
	f.want(0, "base 1 [2 3 4 5 6] ")
	f.appended = 32
	f.backup(40, 41, timeline, 6)
	f.want(0, "base 6 [] ")
}

func TestTimelineThatEndsInTheFutureIsReplaced(t *testing.T) {
	f := newFakeArchive(t)
	f.segment(f.start(10, 1, 0), 2, 11, 5000) // The clock was wrong for one entry.
	f.segment(f.start(20, 7, 5000), 8, 21)
	f.want(0, "base 7 [8] ", `overlapping="log-`)
	f.want(25, "base 7 [8] ")
	f.want(15, "base 1 [2] ", `overlapping=""`)
}

// TestConcurrentTimelinesAreReported covers a copy of a data directory that runs concurrently with
// the original and uses the same store.
func TestConcurrentTimelinesAreReported(t *testing.T) {
	f := newFakeArchive(t)
	f.segment(f.start(10, 1, 0), 2, 11, 12, 25, 40)
	f.segment(f.start(20, 2, 12), 3, 21, 30)
	f.want(12, `overlapping=""`)
	f.want(26, `overlapping="log-`)
	f.want(0, "base 1 [2 3 4 5] ", `overlapping="log-`)
}

// TestTimelineSurvivesTheLossOfItsMetadata covers a lifecycle rule that expires old objects. The
// metadata is the only old file that a retained backup can depend on.
func TestTimelineSurvivesTheLossOfItsMetadata(t *testing.T) {
	f := newFakeArchive(t)
	timeline := f.start(10, 1, 0)
	f.segment(timeline, 2, 11, 12)
	f.backup(20, 21, timeline, 3)
	f.segment(timeline, 4, 22, 23)
	f.must(f.Store.Remove(t.Context(), f.timelineDir(timeline)+timelineFile))
	f.want(0, "base 3 [4 5] ")
	f.start(30, 9, 0) // The leader found no timeline, so it recorded no gap.
	f.prune()
	f.want(22, "base 3 [4] ")
	f.want(25, "gap")
}

func TestUnrelatedDirectoryIsNotAPartition(t *testing.T) {
	f := newFakeArchive(t)
	f.must(f.Store.Put(t.Context(), clusterDir(f.Cluster)+"20270105/notes", nil))
	if got := f.open().Partitions; got != 0 {
		t.Errorf("archive has %d application partitions, want 0", got)
	}
}

func TestBackupsWithoutLogAreNotMixed(t *testing.T) {
	a := newFakeArchive(t).open()
	for _, at := range []int{10, 20} {
		sections := []Section{{Partition: 1, Read: second(at)}, {Read: second(at + 2)}}
		a.Backups = append(a.Backups, Indexed{Stored{Name: fmt.Sprint(at)}, &Index{Partitions: sections}})
	}
	for at, want := range map[int]string{21: "10", 22: "20"} {
		if plan, err := a.Plan(t.Context(), 1, second(at)); err != nil || plan.Base.Name != want {
			t.Errorf("second %d: got plan %+v and error %v, want backup %s", at, plan, err, want)
		}
	}
}

func TestPartitionWithoutFilesLimitsTheRanges(t *testing.T) {
	for _, archived := range []bool{false, true} {
		f, timeline := newFakeArchive(t), ""
		if archived {
			timeline = f.start(10, 1, 0)
			f.segment(timeline, 2, 11, 30)
		}
		f.backup(20, 21, timeline, 2)
		a := f.open()
		a.Partitions = 1
		if r, err := a.Ranges(t.Context()); err != nil || len(r) != 1 || r[0].Open == archived || !r[0].To.Equal(second(21)) {
			t.Errorf("archived=%v: got ranges %v and error %v", archived, r, err)
		}
	}
}
