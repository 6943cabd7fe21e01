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

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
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

func indexName(backup string) string { return strings.TrimSuffix(backup, backupSuffix) + ".json" }

// readIndex returns the index of a backup. It returns nil if the backup has none, because release
// 0.1.0 created it or the node crashed before it wrote the index.
func readIndex(ctx context.Context, s Store, backup string) (*Index, error) {
	x := new(Index)
	switch err := readJSON(ctx, s, indexName(backup), x, &x.Format); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case err != nil:
		return nil, err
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
}

// histories returns the partition's timelines and their files, oldest first.
func (l Log) histories(ctx context.Context) ([]history, error) {
	timelines, err := l.Timelines(ctx)
	if err != nil {
		return nil, err
	}
	all := make([]history, len(timelines))
	for i, t := range timelines {
		h := &all[i]
		h.Timeline = t
		if h.segments, h.others, err = l.listTimeline(ctx, t.Name); err != nil {
			return nil, err
		}
		if h.end, err = l.validEnd(ctx, &t, h.segments); err != nil {
			return nil, err
		}
	}
	return all, nil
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

// head returns the timeline that ends last, or nil if there is none. This is the newest timeline,
// unless a deposed leader finished creating one that its successor never used.
func head(all []history) *history {
	var best *history
	for i := range all {
		if best == nil || !all[i].end.Time.Before(best.end.Time) {
			best = &all[i]
		}
	}
	return best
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
