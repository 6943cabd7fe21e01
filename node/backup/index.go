package backup

import (
	"cmp"
	"context"
	"encoding/json"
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

const (
	metadataFormat   = 1       // format version of index files and timeline metadata
	maxMetadataBytes = 8 << 20 // enough for the index of a backup with the most partitions
)

// Index describes the partitions in a scheduled backup, so that a restore can select a backup and
// read single partitions from it. It is stored next to the backup.
type Index struct {
	Format     int       `json:"format"`
	Bytes      int64     `json:"bytes"` // size of the backup
	Partitions []Section `json:"partitions"`
}

// Section describes the snapshot stream of one partition in a backup.
type Section struct {
	Partition entity.Partition `json:"partition"`
	Timeline  string           `json:"timeline,omitempty"` // timeline that continues the snapshot, if any
	Applied   uint64           `json:"applied"`            // applied index of the snapshot
	Appended  time.Time        `json:"appended,omitzero"`  // time of the entry at Applied; zero if it is unknown
	Read      time.Time        `json:"read"`               // time by which the snapshot had been captured
	Offset    int64            `json:"offset"`             // position of the stream in the tar file
	Size      int64            `json:"size"`               // length of the stream, in bytes
}

// section returns the description of partition p. The index may be nil.
func (x *Index) section(p entity.Partition) (Section, bool) {
	if x != nil {
		if i := slices.IndexFunc(x.Partitions, func(s Section) bool { return s.Partition == p }); i >= 0 {
			return x.Partitions[i], true
		}
	}
	return Section{}, false
}

// captured returns the time by which all partitions had been captured.
func (x *Index) captured() (last time.Time) {
	for _, s := range x.Partitions {
		last = later(last, s.Read)
	}
	return last
}

func indexName(backup string) string { return strings.TrimSuffix(backup, backupSuffix) + ".json" }

// readIndex returns the index of a backup. It returns nil if the backup has none, because release
// 0.1.0 created it or the node crashed before it wrote the index. It returns a Corrupt error if the
// index is malformed.
func readIndex(ctx context.Context, s Store, backup string) (*Index, error) {
	x := new(Index)
	err := readJSON(ctx, s, indexName(backup), x, &x.Format)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if len(x.Partitions) == 0 || slices.ContainsFunc(x.Partitions, func(s Section) bool { return s.Read.IsZero() }) {
		return nil, fault.New(fault.Corrupt, "%s is malformed: the list of partitions is missing or incomplete", indexName(backup))
	}
	return x, nil
}

func putJSON(ctx context.Context, s Store, name string, value any) error {
	text, err := json.MarshalIndent(value, "", "  ")
	if err == nil {
		err = s.Put(ctx, name, append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

// readJSON decodes a metadata file into value, and checks the field of value that format points to.
func readJSON(ctx context.Context, s Store, name string, value any, format *int) error {
	text, err := readFile(ctx, s, name, maxMetadataBytes)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, value); err != nil {
		return fault.New(fault.Corrupt, "%s is malformed: %v", name, err)
	}
	if *format != metadataFormat {
		return fault.New(fault.Corrupt, "%s has format %d, but this release requires format %d", name, *format, metadataFormat)
	}
	return nil
}

func compareLast(a, b SegmentRange) int { return cmp.Compare(a.Last, b.Last) }

// history is a timeline together with its files.
type history struct {
	Timeline
	segments []SegmentRange
	others   []string // names of the files that are not segments
	end      End      // end of the last segment that is not corrupt
	// unused reports that an earlier timeline was continued beyond this one. That happens if a
	// deposed leader finishes creating a timeline that its successor never uses.
	unused    bool
	malformed error // error of the metadata file, if it exists but cannot be decoded
}

// histories returns the partition's timelines and their files, oldest first. It includes timelines
// that have segments but have lost their metadata, because their segments still continue a backup.
// It also includes timelines with malformed metadata, because they were complete.
func (l Log) histories(ctx context.Context) ([]history, error) {
	names, err := l.timelineNames(ctx)
	if err != nil {
		return nil, err
	}
	var all []history
	for _, name := range names {
		var h history
		h.Timeline, err = l.timeline(ctx, name)
		if fault.Is(err, fault.Corrupt) {
			h.Timeline = Timeline{Name: name}
			h.malformed = err
		}
		incomplete := isUnreadable(err)
		if err != nil && !incomplete {
			return nil, err
		}
		if h.segments, h.others, err = l.listTimeline(ctx, name); err != nil {
			return nil, err
		}
		if incomplete {
			if len(h.segments) == 0 && h.malformed == nil {
				continue
			}
			h.Started, _ = time.Parse(timelineFormat, name) // timelineNames has validated the name.
		}
		if h.end, err = l.validEnd(ctx, &h.Timeline, h.segments); err != nil {
			return nil, err
		}
		// Neither condition suffices: a rollback reuses indexes, and a clock can be wrong.
		if previous := head(all); previous != nil {
			h.unused = previous.end.Index > h.end.Index && previous.end.Time.After(h.end.Time)
		}
		all = append(all, h)
	}
	return all, nil
}

// continues reports whether a timeline continues the snapshot that s describes. A backup can be
// ahead of the archive. If the node is then rolled back to a copy that has all archived entries,
// the copy extends the same timeline, and reuses the backup's last indexes at a later time.
func (l Log) continues(ctx context.Context, h *history, s Section) (bool, error) {
	if h.Name != s.Timeline || s.Appended.IsZero() {
		return h.Name == s.Timeline, nil
	}
	index := min(s.Applied, h.end.Index)
	e, err := l.entry(ctx, h, index)
	if fault.Is(err, fault.Corrupt) || errors.Is(err, fs.ErrNotExist) {
		return true, nil // A replay reports the segment if it needs it.
	}
	if err != nil {
		return false, err
	}
	if e == nil {
		return true, nil
	}
	return e.AppendedAt.Equal(s.Appended) || (index < s.Applied && e.AppendedAt.Before(s.Appended)), nil
}

// entry returns the entry of a timeline with the given index, or nil if no segment contains it.
func (l Log) entry(ctx context.Context, h *history, index uint64) (*raft.Log, error) {
	i := slices.IndexFunc(h.segments, func(r SegmentRange) bool { return r.First <= index && index <= r.Last })
	if i < 0 {
		return nil, nil
	}
	s, err := l.ReadSegment(ctx, h.Name, h.segments[i])
	if err != nil {
		return nil, err
	}
	return s.Entries[index-h.segments[i].First], nil
}

// validEnd is like end, but ignores corrupt segments at the end of the timeline, because they must
// not prevent a restore to an earlier time.
func (l Log) validEnd(ctx context.Context, t *Timeline, segments []SegmentRange) (End, error) {
	for n := len(segments); ; n-- {
		if end, err := l.end(ctx, t, segments[:n]); !fault.Is(err, fault.Corrupt) {
			return end, err
		}
	}
}

// head returns the newest timeline that is not unused, or nil if there is none.
func head(all []history) *history {
	for i := len(all) - 1; i >= 0; i-- {
		if !all[i].unused {
			return &all[i]
		}
	}
	return nil
}

// readHeads returns the head of each partition that has a timeline. If it cannot read the logs of
// some partitions, it returns the other heads and an error.
func readHeads(ctx context.Context, s Store, cluster entity.ID) (map[entity.Partition]*history, error) {
	logs, err := listLogs(ctx, s, cluster)
	heads := make(map[entity.Partition]*history)
	for _, l := range logs {
		all, failed := l.histories(ctx)
		if err = errors.Join(err, failed); len(all) > 0 {
			h := head(all)
			heads[l.Partition] = &history{Timeline: h.Timeline, end: h.end} // Do not retain the listing.
		}
	}
	return heads, err
}
