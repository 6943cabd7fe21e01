package backup

import (
	"strings"
	"testing"
)

func TestMalformedIndexAffectsOnlyItsBackup(t *testing.T) {
	for _, content := range []string{"", `{"format":1,"by`, "null", `{"format":1}`} {
		f := newFakeArchive(t)
		timeline := f.start(10, 1, 0)
		for i, at := range []int{11, 22, 32, 42} {
			f.segment(timeline, uint64(i+2), at)
		}
		f.backup(20, 21, timeline, 2)
		f.backup(30, 31, timeline, 3)
		f.backup(40, 41, timeline, 4)
		name := indexName(f.open().Backups[1].Name)
		f.must(f.Store.Put(t.Context(), name, []byte(content)))
		f.want(0, "base 4 [5] ", name)
		f.want(35, "base 2 [3 4] ", name)

		// While the backup is the oldest, the part of the log that it needs is unknown.
		err := (&Schedule{Store: f.Store, Keep: 2}).prune(t.Context(), f.Cluster, "")
		if err == nil || !strings.Contains(err.Error(), name) || len(f.open().Backups) != 2 {
			t.Errorf("index %q: pruning left %d backups and returned %v", content, len(f.open().Backups), err)
		}
		f.want(35, "base 1 [2 3 4] ", name)
		f.must((&Schedule{Store: f.Store, Keep: 1}).prune(t.Context(), f.Cluster, ""))
		f.want(35, "before the oldest")
		f.want(0, "base 4 [5] ", "warnings=[]")
	}
}

func TestMalformedTimelineDoesNotBlockARestore(t *testing.T) {
	f := newFakeArchive(t)
	timeline := f.start(10, 1, 0)
	f.segment(timeline, 2, 11, 22)
	f.backup(20, 21, timeline, 2)
	name := f.timelineDir(timeline) + timelineFile
	f.must(f.Store.Put(t.Context(), name, []byte("{")))
	f.prune()
	f.want(0, "base 2 [3] ", name)

	// The older timeline must not pass for the end of the archive.
	f.must(f.Store.Put(t.Context(), f.timelineDir(f.start(30, 9, 22))+timelineFile, nil))
	f.want(0, "snapshot of the last timeline")
}
