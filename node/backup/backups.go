// Package backup stores cluster backups and archived Raft logs in a directory or an object store
// bucket. The layout is described in docs/format/archive.md.
//
// A backup appears under its final name only after it is complete and all of its checksums have
// been verified. Old backups are deleted only after a new backup has been stored, and backups of
// other clusters are never deleted.
package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/archive"
	"github.com/trellisdb/trellis/storage/entity"
)

// Schedule specifies where backups are stored, how often they are created and how many are
// retained.
type Schedule struct {
	Store    Store
	Interval time.Duration // time between the starts of consecutive backups
	Keep     int           // number of backups to retain; must be at least 1
	// ExpectedBytes is the estimated size of the next backup; see [Store.Write].
	ExpectedBytes int64
	// EntryTime returns the time at which an applied log entry was appended, or the zero time if
	// that is unknown. It may be nil.
	EntryTime func(ctx context.Context, p entity.Partition, index uint64) time.Time
}

// Backup describes a backup in a Store.
type Backup struct {
	Name string `json:"name"`
	// Started is the start time of the backup, in Unix milliseconds. The backup contains all writes
	// acknowledged before that time.
	Started  int64 `json:"began"`
	Finished int64 `json:"ended"` // completion time, in Unix milliseconds
	Bytes    int64 `json:"bytes"`
}

// A backup is named backupPrefix, the cluster ID, a hyphen, the start time and backupSuffix.
const (
	backupPrefix = "trellis-"
	backupSuffix = ".tar"
	timeFormat   = "20060102T150405Z"
)

// Run stores a new backup of the cluster and its [Index], calling open to obtain the archive. It
// then deletes the oldest backups until at most s.Keep remain, and the archived log that precedes
// them. If the backup is stored but a later step fails, Run returns both the backup and the error.
func (s *Schedule) Run(ctx context.Context, cluster entity.ID, open func(context.Context) (io.ReadCloser, error)) (*Backup, error) {
	// An unreadable log must not prevent a backup, so this error is reported at the end.
	heads, headsErr := readHeads(ctx, s.Store, cluster)
	start := time.Now()
	b := &Backup{Name: backupPrefix + cluster.String() + "-" + start.UTC().Format(timeFormat) + backupSuffix, Started: start.UnixMilli()}
	from, err := open(ctx)
	if err != nil {
		return nil, err
	}
	index := Index{Format: metadataFormat}
	err = s.Store.Write(ctx, b.Name, s.ExpectedBytes, func(w io.Writer) error {
		count := &countingWriter{writer: w}
		var section Section
		_, err := verify(ctx, io.TeeReader(from, count), func() {
			// A partition's tar header contains its size, so its state has been captured by now.
			section = Section{Read: time.Now().UTC(), Offset: count.written}
		}, func(h storage.StreamHeader) {
			section.Partition = h.Partition
			section.Applied = h.Applied
			section.Size = count.written - section.Offset
			// A backup contains every entry that was archived before it started. If this one does
			// not, the node was rolled back and the timeline describes a different history.
			if head, ok := heads[h.Partition]; ok && head.end.Index <= h.Applied {
				section.Timeline = head.Name
				if s.EntryTime != nil && head.end.Index < h.Applied {
					section.Appended = s.EntryTime(ctx, h.Partition, h.Applied).UTC()
				}
			}
			index.Partitions = append(index.Partitions, section)
		})
		b.Bytes = count.written
		return err
	})
	if err = errors.Join(err, from.Close()); err != nil {
		return nil, fmt.Errorf("back up to %s: %w", b.Name, err)
	}
	b.Finished = time.Now().UnixMilli()
	index.Bytes = b.Bytes
	if err := putJSON(ctx, s.Store, indexName(b.Name), &index); err != nil {
		return b, errors.Join(headsErr, err)
	}
	return b, errors.Join(headsErr, s.prune(ctx, cluster, b.Name))
}

// Stored identifies a scheduled backup in a [Store].
type Stored struct {
	Name    string
	Cluster entity.ID
	Started time.Time // start of the backup, rounded down to a second
}

// List returns the scheduled backups of all clusters in a store, oldest first. It ignores files
// that Trellis did not create.
func List(ctx context.Context, s Store) ([]Stored, error) {
	names, err := s.List(ctx, backupPrefix)
	if err != nil {
		return nil, fmt.Errorf("list backups: %w", err)
	}
	var backups []Stored
	for _, name := range names {
		rest, isTar := strings.CutSuffix(strings.TrimPrefix(name, backupPrefix), backupSuffix)
		dash := strings.LastIndexByte(rest, '-')
		cluster, isID := entity.ParseID(rest[:max(dash, 0)])
		if started, err := time.Parse(timeFormat, rest[dash+1:]); isTar && isID && err == nil {
			backups = append(backups, Stored{Name: name, Cluster: cluster, Started: started})
		}
	}
	slices.SortStableFunc(backups, func(a, b Stored) int { return a.Started.Compare(b.Started) })
	return backups, nil
}

// listCluster is like [List], but returns only the backups of one cluster.
func listCluster(ctx context.Context, s Store, cluster entity.ID) ([]Stored, error) {
	backups, err := List(ctx, s)
	return slices.DeleteFunc(backups, func(b Stored) bool { return b.Cluster != cluster }), err
}

// countingWriter counts the bytes written to w.
type countingWriter struct {
	writer  io.Writer
	written int64
}

// Write implements io.Writer.
func (c *countingWriter) Write(b []byte) (int, error) {
	n, err := c.writer.Write(b)
	c.written += int64(n)
	return n, err
}

// Verify reads a backup archive to the end, verifies all of its checksums and returns its manifest.
func Verify(ctx context.Context, r io.Reader) (archive.Manifest, error) {
	return verify(ctx, r, func() {}, func(storage.StreamHeader) {})
}

// verify implements [Verify]. It calls before when r is positioned at the start of a partition's
// snapshot stream, and after when r is positioned at its end.
func verify(ctx context.Context, r io.Reader, before func(), after func(storage.StreamHeader)) (archive.Manifest, error) {
	in, err := archive.NewReader(r)
	if err != nil {
		return archive.Manifest{}, err
	}
	for {
		p, err := in.Next()
		if errors.Is(err, io.EOF) {
			return in.Manifest, nil
		}
		if err != nil {
			return in.Manifest, err
		}
		before()
		h, err := verifySection(ctx, in, p)
		if err != nil {
			return in.Manifest, fmt.Errorf("verify backup of partition %d: %w", p, err)
		}
		after(h)
	}
}

// verifySection verifies the current section of an archive, which must contain partition p.
func verifySection(ctx context.Context, in *archive.Reader, p entity.Partition) (storage.StreamHeader, error) {
	h, err := storage.VerifyStream(ctx, in, discardTable)
	if err != nil {
		return h, err
	}
	if h.Partition != p {
		return h, fault.New(fault.Corrupt, "archive section contains partition %d, want partition %d", h.Partition, p)
	}
	return h, nil
}

func discardTable(_ int, _ int64, table io.Reader) error {
	_, err := io.Copy(io.Discard, table)
	return err
}
