package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	logPrefix      = "log-"
	timelineFormat = "20060102T150405.000Z"
	timelineFile   = "timeline.json"
	segmentSuffix  = ".log"
	// maxPartition is the highest partition number that a backup can contain. A directory with a
	// higher number was not created by Trellis.
	maxPartition = 1 << 14
)

// Log is the archived Raft log of one partition. It consists of timelines.
type Log struct {
	Store     Store
	Cluster   entity.ID
	Partition entity.Partition
}

// Timeline describes an unbroken history of one partition, which consists of a snapshot and the
// segments that follow it.
type Timeline struct {
	Name    string    `json:"-"`       // name of the directory; names sort in the order of creation
	Format  int       `json:"format"`  // version of the metadata format
	Started time.Time `json:"started"` // time by which the snapshot had been captured
	Index   uint64    `json:"index"`   // applied index of the snapshot
	// Hash is the hash of the entry at Index, or zero if it is unknown. It lets a leader recognize a
	// timeline of its own history that has no segment yet.
	Hash Hash `json:"hash,omitzero"`
	// GapSince is set if entries were lost before this timeline. The partition cannot be restored
	// to a time after GapSince and before Started.
	GapSince time.Time `json:"gapSince,omitzero"`
}

// SegmentRange identifies a segment of a timeline by the indexes of its first and last entries.
type SegmentRange struct{ First, Last uint64 }

// End describes the end of a timeline.
type End struct {
	Index uint64    // index of the last entry, or of the snapshot if there is no segment
	First uint64    // index of the first entry of the last segment; 0 if there is no segment
	Hash  Hash      // hash of the entry at Index; may be zero if there is no segment
	Time  time.Time // latest time in the last segment, but not before the start of the timeline
}

func clusterDir(cluster entity.ID) string { return logPrefix + cluster.String() + "/" }

func (l Log) dir() string { return fmt.Sprintf("%s%d/", clusterDir(l.Cluster), l.Partition) }

func (l Log) timelineDir(timeline string) string { return l.dir() + timeline + "/" }

func (l Log) snapshotName(t *Timeline) string {
	return fmt.Sprintf("%s%020d.snapshot", l.timelineDir(t.Name), t.Index)
}

func (l Log) segmentName(timeline string, r SegmentRange) string {
	return fmt.Sprintf("%s%020d-%020d%s", l.timelineDir(timeline), r.First, r.Last, segmentSuffix)
}

// parseSegmentName parses the last element of a segment's name.
func parseSegmentName(base string) (r SegmentRange, ok bool) {
	indexes, ok := strings.CutSuffix(base, segmentSuffix)
	if !ok || len(indexes) != 41 || indexes[20] != '-' {
		return r, false
	}
	first, errFirst := strconv.ParseUint(indexes[:20], 10, 64)
	last, errLast := strconv.ParseUint(indexes[21:], 10, 64)
	return SegmentRange{First: first, Last: last}, errFirst == nil && errLast == nil && first > 0 && first <= last
}

// listLogs returns the archived logs of a cluster's partitions.
func listLogs(ctx context.Context, s Store, cluster entity.ID) ([]Log, error) {
	names, err := s.List(ctx, clusterDir(cluster))
	if err != nil {
		return nil, fmt.Errorf("list archived logs: %w", err)
	}
	var logs []Log
	for _, name := range names {
		if p, err := strconv.ParseUint(path.Base(name), 10, 32); err == nil && p <= maxPartition {
			logs = append(logs, Log{Store: s, Cluster: cluster, Partition: entity.Partition(p)})
		}
	}
	return logs, nil
}

// Probe checks that the store accepts writes, by writing and deleting a small file.
func (l Log) Probe(ctx context.Context) error {
	name := l.dir() + "probe"
	if err := l.Store.Put(ctx, name, []byte("trellis\n")); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return l.Store.Remove(ctx, name)
}

// StartTimeline verifies and stores a snapshot stream as the start of a new timeline. The snapshot
// must have been captured before the call. If entries were lost, gapSince is the time of the last
// archived entry; otherwise it is zero. The timeline exists only after its snapshot is complete.
// If hashAt is not nil, it supplies [Timeline.Hash] for the snapshot's index. The size of the
// snapshot is in bytes, and may be an estimate; see [Store.Write].
func (l Log) StartTimeline(ctx context.Context, snapshot io.Reader, size int64, gapSince time.Time, hashAt func(index uint64) Hash) (Timeline, error) {
	t := Timeline{Format: metadataFormat, Started: time.Now().UTC(), GapSince: gapSince.UTC()}
	names, err := l.timelineNames(ctx)
	if err != nil {
		return Timeline{}, err
	}
	t.Name = t.Started.Format(timelineFormat)
	if n := len(names); n > 0 && names[n-1] >= t.Name {
		// Keep the names unique and in order, even if the clock was set back.
		last, _ := time.Parse(timelineFormat, names[n-1]) // timelineNames has validated the name.
		t.Name = last.Add(time.Millisecond).Format(timelineFormat)
	}
	var head bytes.Buffer
	h, err := storage.ReadStreamHeader(io.TeeReader(snapshot, &head))
	if err != nil {
		return Timeline{}, err
	}
	if h.Partition != l.Partition {
		return Timeline{}, fmt.Errorf("snapshot belongs to partition %d, not partition %d", h.Partition, l.Partition)
	}
	t.Index = h.Applied
	if hashAt != nil {
		t.Hash = hashAt(t.Index)
	}
	err = l.Store.Write(ctx, l.snapshotName(&t), size, func(w io.Writer) error {
		_, err := storage.VerifyStream(ctx, io.TeeReader(io.MultiReader(&head, snapshot), w), discardTable)
		return err
	})
	if err != nil {
		return Timeline{}, fmt.Errorf("write %s: %w", l.snapshotName(&t), err)
	}
	if err := putJSON(ctx, l.Store, l.timelineDir(t.Name)+timelineFile, &t); err != nil {
		return Timeline{}, err
	}
	return t, nil
}

// timelineNames returns the sorted names of the timeline directories, including incomplete ones.
func (l Log) timelineNames(ctx context.Context) ([]string, error) {
	listed, err := l.Store.List(ctx, l.dir())
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", l.dir(), err)
	}
	var names []string
	for _, name := range listed {
		if _, err := time.Parse(timelineFormat, path.Base(name)); err == nil {
			names = append(names, path.Base(name))
		}
	}
	return names, nil
}

func (l Log) timeline(ctx context.Context, name string) (Timeline, error) {
	t := Timeline{Name: name}
	err := readJSON(ctx, l.Store, l.timelineDir(name)+timelineFile, &t, &t.Format)
	return t, err
}

// Timelines returns the partition's timelines, oldest first.
func (l Log) Timelines(ctx context.Context) ([]Timeline, error) {
	names, err := l.timelineNames(ctx)
	if err != nil {
		return nil, err
	}
	var timelines []Timeline
	for _, name := range names {
		t, err := l.timeline(ctx, name)
		if errors.Is(err, fs.ErrNotExist) {
			continue // The timeline is incomplete: its metadata file has not been written.
		}
		if err != nil {
			return nil, err
		}
		timelines = append(timelines, t)
	}
	return timelines, nil
}

// Append atomically adds a segment to a timeline and returns the size of its file in bytes. The
// segment may repeat entries that the timeline already contains.
func (l Log) Append(ctx context.Context, timeline string, s *Segment) (int, error) {
	file, err := encodeSegment(l.Cluster, l.Partition, s)
	if err != nil {
		return 0, err
	}
	name := l.segmentName(timeline, s.Range())
	if err := l.Store.Put(ctx, name, file); err != nil {
		return 0, fmt.Errorf("write %s: %w", name, err)
	}
	return len(file), nil
}

// Segments returns the segments of a timeline, ordered by their first and then their last index.
func (l Log) Segments(ctx context.Context, timeline string) ([]SegmentRange, error) {
	segments, _, err := l.listTimeline(ctx, timeline)
	return segments, err
}

// listTimeline returns the segments of a timeline and the names of its other files.
func (l Log) listTimeline(ctx context.Context, timeline string) (segments []SegmentRange, others []string, err error) {
	names, err := l.Store.List(ctx, l.timelineDir(timeline))
	if err != nil {
		return nil, nil, fmt.Errorf("list %s: %w", l.timelineDir(timeline), err)
	}
	for _, name := range names {
		if r, ok := parseSegmentName(path.Base(name)); ok {
			segments = append(segments, r)
		} else {
			others = append(others, name)
		}
	}
	return segments, others, nil
}

// ReadSegment reads and verifies a segment. It returns a Corrupt error if the file is malformed.
func (l Log) ReadSegment(ctx context.Context, timeline string, r SegmentRange) (*Segment, error) {
	name := l.segmentName(timeline, r)
	file, err := readFile(ctx, l.Store, name, maxSegmentBytes+1<<20)
	if err != nil {
		return nil, err
	}
	s, err := decodeSegment(l.Cluster, l.Partition, file)
	if err == nil && s.Range() != r {
		err = fault.New(fault.Corrupt, "file contains entries %d to %d", s.Range().First, s.Range().Last)
	}
	if err != nil {
		return nil, fmt.Errorf("segment %s is corrupt: %w", name, err)
	}
	return s, nil
}

// End returns the end of a timeline. The error matches [fs.ErrNotExist] if the timeline does not
// exist, and has the code Corrupt if its metadata or its last segment is malformed.
func (l Log) End(ctx context.Context, timeline string) (End, error) {
	t, err := l.timeline(ctx, timeline)
	if err != nil {
		return End{}, err
	}
	segments, err := l.Segments(ctx, timeline)
	if err != nil {
		return End{}, err
	}
	return l.end(ctx, &t, segments)
}

// maxFollowed is the number of segments after which [Log.EndAfter] lists the whole timeline.
const maxFollowed = 16

// EndAfter is like [Log.End], but starts its search at a recent segment, identified by its first
// index. It avoids listing the whole timeline, which takes one request per 1,000 segments in an
// object store. If first is 0 or no such segment exists, it is equivalent to End.
func (l Log) EndAfter(ctx context.Context, timeline string, first uint64) (End, error) {
	if first == 0 {
		return l.End(ctx, timeline)
	}
	var segments []SegmentRange
	// Find the successors of a segment by listing the files that start at the index after its last
	// entry. Segments can overlap, so several can start at one index, and each may have successors.
	starts := []uint64{first} // first indexes to list; the loop appends to it
	for i := 0; i < len(starts); i++ {
		if i == maxFollowed {
			return l.End(ctx, timeline)
		}
		names, err := l.Store.List(ctx, fmt.Sprintf("%s%020d-", l.timelineDir(timeline), starts[i]))
		if err != nil {
			return End{}, fmt.Errorf("list %s: %w", l.timelineDir(timeline), err)
		}
		for _, name := range names {
			if r, ok := parseSegmentName(path.Base(name)); ok {
				segments = append(segments, r)
				if !slices.Contains(starts, r.Last+1) {
					starts = append(starts, r.Last+1)
				}
			}
		}
	}
	if len(segments) == 0 {
		return l.End(ctx, timeline)
	}
	t, err := l.timeline(ctx, timeline)
	if err != nil {
		return End{}, err
	}
	return l.end(ctx, &t, segments)
}

// ValidEnd is like [Log.End], but ignores corrupt segments at the end of the timeline.
func (l Log) ValidEnd(ctx context.Context, t *Timeline) (End, error) {
	segments, err := l.Segments(ctx, t.Name)
	if err != nil {
		return End{}, err
	}
	return l.validEnd(ctx, t, segments)
}

// end returns the end of a timeline that consists of the given segments.
func (l Log) end(ctx context.Context, t *Timeline, segments []SegmentRange) (End, error) {
	if len(segments) == 0 {
		return End{Index: t.Index, Hash: t.Hash, Time: t.Started}, nil
	}
	last := slices.MaxFunc(segments, compareLast)
	s, err := l.ReadSegment(ctx, t.Name, last)
	if err != nil {
		return End{}, err
	}
	return End{Index: last.Last, First: last.First, Hash: HashEntry(s.Entries[len(s.Entries)-1]), Time: later(t.Started, s.latest())}, nil
}
