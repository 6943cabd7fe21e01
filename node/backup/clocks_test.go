package backup

import (
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/storage/entity"
)

// future is a time in seconds that is after the present of [fakeArchive.open].
const future = 8 * 3600

func TestEntryFromTheFutureDoesNotEndTheReplay(t *testing.T) {
	f := newFakeArchive(t)
	timeline := f.start(10, 1, 0)
	f.segment(timeline, 2, 11, future, 0)
	f.segment(timeline, 5, future+1, 13, 14, 20)
	f.segment(timeline, 9, future+10, 30)
	f.want(15, "base 1 [2 3 4 5 6 7] exhausted=false", "warnings=[]")
	f.want(25, "base 1 [2 3 4 5 6 7 8] ", "omits the entries from 9")
	f.want(35, "base 1 [2 3 4 5 6 7 8 9 10] exhausted=true", "warnings=[]")
}

func TestTimeThatOccursTwiceIsRejected(t *testing.T) {
	f := newFakeArchive(t)
	timeline := f.start(10, 1, 0)
	f.segment(timeline, 2, 11, 500) // The clock was ahead.
	f.segment(timeline, 4, 13, 14, 20)
	f.segment(timeline, 7, 2, 21) // The clock was behind.
	f.want(15, "--last-entry 0:2 ", "--last-entry 0:5 ", "--last-entry 0:7 ")
	f.want(0, "base 1 [2 3 4 5 6 7 8] ", "warnings=[]")
	for last, want := range map[uint64]string{1: "base 1 [] ", 5: "base 1 [2 3 4 5] ", 8: "base 1 [2 3 4 5 6 7 8] ", 9: "it has entries 2 to 8"} {
		a := f.open()
		a.LastEntries = map[entity.Partition]uint64{0: last}
		if got := f.replay(a.Plan(t.Context(), 0, second(15))); !strings.Contains(got, want) {
			t.Errorf("restore through entry %d: got %q, want %q", last, got, want)
		}
	}
}

func TestClockThatWentBackIsReported(t *testing.T) {
	f := newFakeArchive(t)
	f.segment(f.start(10, 1, 0), 2, 11, 12, 3, 20, 500, 30)
	f.want(15, "base 1 [2 3 4] ", "went back by 9s at entry 4") // Entry 4 may be from after second 15.
	f.want(25, "base 1 [2 3 4 5] ", "omits the entries from 6") // Entry 6 may be from before second 25.
}

func TestBackupWithAnEarlyTimeIsNotABase(t *testing.T) {
	f := newFakeArchive(t)
	timeline := f.start(10, 1, 0)
	f.segment(timeline, 2, 11, 20, 30)
	f.backup(12, 13, timeline, 3) // The clock of the system partition's leader was behind.
	f.want(15, "base 1 [2] ", "warnings=[]")
	f.prune()
	f.want(15, "base 3 [] ", "may contain later writes")

	f = newFakeArchive(t)
	timeline = f.start(10, 1, 0)
	f.segment(timeline, 2, 11, 20, 12, 30)
	f.backup(21, 22, timeline, 3)
	f.backup(12, 13, timeline, 4) // The clock was also behind for the last entry.
	f.want(15, "--last-entry 0:2 ")
}

func TestBackupWithALateTimeIsReported(t *testing.T) {
	f := newFakeArchive(t)
	f.backup(500, 501, "", 5)
	f.backup(20, 21, "", 9)
	f.want(0, "base 5 [] ", "reaches index 9")
}

func TestTimelineWithALateTimeIsReported(t *testing.T) {
	f := newFakeArchive(t)
	f.segment(f.start(10, 1, 0), 2, 11)
	f.segment(f.start(500, 5, 499), 6, 21, 30)
	f.want(25, "base 1 [2] ", "omits the timeline")
}

func TestListingIncludesEntriesBeforeAClockWentBack(t *testing.T) {
	f := newFakeArchive(t)
	timeline := f.start(10, 1, 0)
	for i, at := range []int{11, 20, 2, 3, 21} {
		f.segment(timeline, uint64(i+2), at)
	}
	var listed []uint64
	f.must(f.open().EntriesSince(t.Context(), 0, second(15), nil, func(e *raft.Log) error {
		listed = append(listed, e.Index)
		return nil
	}))
	if !slices.Equal(listed, []uint64{3, 4, 5, 6}) {
		t.Errorf("listed entries %v since second 15", listed)
	}
}

func TestPruneKeepsTheLogOfEveryBackup(t *testing.T) {
	f := newFakeArchive(t)
	timeline := f.start(10, 1, 0)
	for i, at := range []int{11, 30, 40, 50} {
		f.segment(timeline, uint64(i+2), at)
	}
	f.backup(20, 21, timeline, 2)
	f.backup(5, 6, timeline, 5) // The clock was behind.
	f.prune()
	f.want(35, "base 2 [3] ")

	f = newFakeArchive(t)
	timeline = f.start(10, 1, 0)
	f.backup(500, 501, timeline, 1) // The clock was ahead.
	f.segment(f.start(20, 5, 10), 6, 21, 30)
	f.start(40, 9, 30)
	f.prune()
	f.want(25, "base 5 [6] ")
}
