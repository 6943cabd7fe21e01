package backup_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/archive"
	"github.com/trellisdb/trellis/storage/entity"
)

// stream returns the snapshot stream of an empty partition.
func stream(p entity.Partition, applied uint64) []byte {
	head := storage.AppendStreamHeader(nil, &storage.StreamHeader{Partition: p, Applied: applied})
	sum := sha256.Sum256(head)
	return append(head, sum[:]...)
}

func startTimeline(t *testing.T, l backup.Log, applied uint64) backup.Timeline {
	t.Helper()
	timeline, err := l.StartTimeline(t.Context(), bytes.NewReader(stream(l.Partition, applied)), 0, time.Time{}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return timeline
}

func appendEntries(t *testing.T, l backup.Log, timeline string, first, last uint64) *raft.Log {
	t.Helper()
	s := &backup.Segment{Protocol: protocol.Newest}
	for i := first; i <= last; i++ {
		s.Entries = append(s.Entries, &raft.Log{Index: i, Term: 1, AppendedAt: time.Now()})
	}
	if _, err := l.Append(t.Context(), timeline, s); err != nil {
		t.Fatal(err)
	}
	return s.Entries[len(s.Entries)-1]
}

// runBackup stores a backup in which both partitions have the given applied index.
func runBackup(t *testing.T, s backup.Store, cluster entity.ID, applied uint64) {
	t.Helper()
	schedule := backup.Schedule{Store: s, Keep: 1}
	_, err := schedule.Run(t.Context(), cluster, func(context.Context) (io.ReadCloser, error) {
		return archive.NewWriter(archive.Manifest{Cluster: cluster.String(), Partitions: 1}, func(p entity.Partition) (archive.Section, error) {
			b := stream(p, applied)
			return archive.Section{ReadCloser: io.NopCloser(bytes.NewReader(b)), Size: int64(len(b))}, nil
		}), nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestStoreReadsRanges(t *testing.T) {
	for kind, s := range stores(t) {
		for _, content := range []string{"replaced", "0123456789"} {
			if err := s.Put(t.Context(), "a/b/c", []byte(content)); err != nil {
				t.Fatal(err)
			}
		}
		r, err := s.Open(t.Context(), "a/b/c", 2, 3)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(r); errors.Join(err, r.Close()) != nil || string(got) != "234" {
			t.Errorf("%s: got %q and error %v, want 234", kind, got, err)
		}
		if _, err := s.Open(t.Context(), "a/b/d", 0, -1); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: got error %v for a missing file", kind, err)
		}
		if got, err := s.List(t.Context(), "a/"); err != nil || !slices.Equal(got, []string{"a/b/"}) {
			t.Errorf("%s: listed %q, error %v", kind, got, err)
		}
	}
}

func TestTimelineEndsWithItsLastEntry(t *testing.T) {
	for kind, s := range stores(t) {
		l := backup.Log{Store: s, Cluster: entity.NewID(), Partition: 1}
		if err := l.Probe(t.Context()); err != nil {
			t.Fatal(err)
		}
		if _, err := l.StartTimeline(t.Context(), bytes.NewReader(stream(1, 5)[:40]), 0, time.Time{}, nil); err == nil {
			t.Errorf("%s: started a timeline with a truncated snapshot", kind)
		}
		first, second := startTimeline(t, l, 5), startTimeline(t, l, 9)
		if got, err := l.Timelines(t.Context()); err != nil || len(got) != 2 || got[0].Name != first.Name || got[1].Index != 9 {
			t.Errorf("%s: got timelines %v, error %v", kind, got, err)
		}
		last := appendEntries(t, l, first.Name, 6, 9)
		appendEntries(t, l, first.Name, 7, 8)
		if end, err := l.End(t.Context(), first.Name); err != nil || end.Index != 9 || end.Hash != backup.HashEntry(last) {
			t.Errorf("%s: got end %v, error %v", kind, end, err)
		}
		for _, start := range []uint64{0, first.Index + 1, 1000} {
			if end, err := l.EndAfter(t.Context(), first.Name, start); err != nil || end.Index != 9 || end.Hash != backup.HashEntry(last) {
				t.Errorf("end after the segment at index %d = %+v, %v", start, end, err)
			}
		}
		if end, err := l.End(t.Context(), second.Name); err != nil || end.Index != 9 || end.Hash != (backup.Hash{}) {
			t.Errorf("%s: got end %v of an empty timeline, error %v", kind, end, err)
		}
		if _, err := l.End(t.Context(), "20200101T000000.000Z"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: got error %v for a missing timeline", kind, err)
		}
	}
}

func TestBackupPrunesTheLog(t *testing.T) {
	for kind, s := range stores(t) {
		cluster := entity.NewID()
		busy, idle := backup.Log{Store: s, Cluster: cluster, Partition: 1}, backup.Log{Store: s, Cluster: cluster}
		foreign := backup.Log{Store: s, Cluster: entity.NewID(), Partition: 1}
		old := "log-" + cluster.String() + "/1/20200101T000000.000Z/"
		put(t, s, old+"timeline.json", []byte(`{"format": 1, "started": "2020-01-01T00:00:00Z", "index": 1}`))
		put(t, s, old+"00000000000000000001.snapshot", stream(1, 1))
		put(t, s, "log-"+cluster.String()+"/1/20200102T000000.000Z/00000000000000000001.snapshot", stream(1, 1))
		timelines := map[backup.Log]string{}
		for _, l := range []backup.Log{busy, idle, foreign} {
			timelines[l] = startTimeline(t, l, 1).Name
			appendEntries(t, l, timelines[l], 2, 3)
			appendEntries(t, l, timelines[l], 4, 5)
		}
		appendEntries(t, busy, timelines[busy], 6, 8)
		runBackup(t, s, cluster, 8)
		for l, want := range map[backup.Log][]backup.SegmentRange{
			busy: {{First: 6, Last: 8}}, idle: {{First: 4, Last: 5}}, foreign: {{First: 2, Last: 3}, {First: 4, Last: 5}},
		} {
			if got, err := l.Segments(t.Context(), timelines[l]); err != nil || !slices.Equal(got, want) {
				t.Errorf("%s, partition %d: got segments %v and error %v, want %v", kind, l.Partition, got, err, want)
			}
		}
		dirs, err := s.List(t.Context(), "log-"+cluster.String()+"/1/")
		if err != nil || len(dirs) != 1 {
			t.Fatalf("%s: got timelines %q and error %v, want only the current one", kind, dirs, err)
		}
		if files, err := s.List(t.Context(), dirs[0]); err != nil || strings.Contains(strings.Join(files, " "), ".snapshot") {
			t.Errorf("%s: got files %q and error %v, want no snapshot", kind, files, err)
		}
	}
}

// TestBackupOfAnotherHistoryDoesNotPrune covers a node that was rolled back and creates a backup
// before it starts a new timeline.
func TestBackupOfAnotherHistoryDoesNotPrune(t *testing.T) {
	l := backup.Log{Store: backup.Dir(t.TempDir()), Cluster: entity.NewID(), Partition: 1}
	timeline := startTimeline(t, l, 1).Name
	appendEntries(t, l, timeline, 2, 3)
	appendEntries(t, l, timeline, 4, 9)
	runBackup(t, l.Store, l.Cluster, 6)
	if got, err := l.Segments(t.Context(), timeline); err != nil || len(got) != 2 {
		t.Errorf("got segments %v and error %v, want both segments", got, err)
	}
}

func TestBackupDeletesOnlyItsOwnPartialFiles(t *testing.T) {
	dir, cluster := backup.Dir(t.TempDir()+"/[prod]"), entity.NewID() // The path is not a pattern.
	partial := func(id entity.ID) string { return "trellis-" + id.String() + "-20200101T000000Z.tar.partial" }
	own, foreign := partial(cluster), partial(entity.NewID())
	put(t, dir, own, nil)
	put(t, dir, foreign, nil)
	runBackup(t, dir, cluster, 1)
	if names, err := dir.List(t.Context(), ""); err != nil || slices.Contains(names, own) || !slices.Contains(names, foreign) {
		t.Errorf("got files %q and error %v, want only the other cluster's partial backup to remain", names, err)
	}
}

// TestSegmentIsNotWrittenToAnUnmountedDirectory checks that segments cannot disappear under a mount
// point, which would leave a hole in the timeline that only a restore detects.
func TestSegmentIsNotWrittenToAnUnmountedDirectory(t *testing.T) {
	l := backup.Log{Store: backup.Dir(t.TempDir()), Cluster: entity.NewID()}
	timeline := startTimeline(t, l, 1).Name
	l.Store = backup.Dir(t.TempDir())
	if _, err := l.Append(t.Context(), timeline, &backup.Segment{Entries: []*raft.Log{{Index: 2}}}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got error %v, want a missing directory", err)
	}
}

func TestClustersWithoutFilesAreIgnored(t *testing.T) {
	s := backup.Dir(t.TempDir())
	name := func(id entity.ID) string { return "log-" + id.String() + "/1/timeline/file" }
	used, empty := entity.ID{1}, entity.ID{2}
	ctx := t.Context()
	if err := errors.Join(s.Put(ctx, name(used), nil), s.Put(ctx, name(empty), nil), s.Remove(ctx, name(empty))); err != nil {
		t.Fatal(err)
	}
	if got, err := backup.Clusters(ctx, s); !slices.Equal(got, []entity.ID{used}) {
		t.Errorf("got clusters %v (error %v), want only %v", got, err, used)
	}
}
