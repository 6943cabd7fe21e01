package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// removeWorkers is the number of files that are deleted concurrently. A partition can write 8,640
// segments per day at the default interval, and an object store needs one request for each.
const removeWorkers = 8

// prune deletes the cluster's oldest backups until at most s.Keep remain, and then the parts of its
// archived logs that precede the oldest remaining backup. The backup named created counts as the
// newest. Backups to which a wrong clock has given later names count as the oldest.
//
// A malformed index is reported in the error. It postpones the pruning of the logs only while its
// backup is the oldest, because the log that a backup needs includes the log of all later ones.
func (s *Schedule) prune(ctx context.Context, cluster entity.ID, created string) error {
	backups, err := listCluster(ctx, s.Store, cluster)
	if err != nil {
		return err
	}
	if len(backups) == 0 {
		return nil
	}
	if i := slices.IndexFunc(backups, func(b Stored) bool { return b.Name == created }); i >= 0 {
		backups = slices.Concat(backups[i+1:], backups[:i+1])
	}
	for ; len(backups) > max(s.Keep, 1); backups = backups[1:] {
		// Delete the index first, so that an index never refers to a missing backup.
		for _, name := range []string{indexName(backups[0].Name), backups[0].Name} {
			if err := s.Store.Remove(ctx, name); err != nil {
				return fmt.Errorf("remove old backup %s: %w", name, err)
			}
		}
	}
	indexes := make([]*Index, len(backups))
	var malformed error
	for i, b := range backups {
		indexes[i], err = readIndex(ctx, s.Store, b.Name)
		if err != nil && (i == 0 || !fault.Is(err, fault.Corrupt)) {
			return fmt.Errorf("keeping the archived log until the index is readable or its backup has expired: %w", err)
		}
		malformed = errors.Join(malformed, err)
	}
	logs, err := listLogs(ctx, s.Store, cluster)
	for _, l := range logs {
		sections := make([]Section, len(indexes))
		for i, index := range indexes {
			sections[i], _ = index.section(l.Partition)
		}
		err = errors.Join(err, l.prune(ctx, backups[0].Started, sections))
	}
	return errors.Join(err, malformed)
}

// prune deletes the files that precede the oldest backup, which started at the given time. The
// sections belong to the retained backups, oldest first, and are zero for a backup without an
// index. Because a wrong clock can reorder backups, prune keeps the log that follows any of them.
// The partition's last segment is never deleted, because a new leader compares it with its own log.
func (l Log) prune(ctx context.Context, started time.Time, sections []Section) error {
	all, err := l.histories(ctx)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return nil
	}
	oldest := sections[0]
	first := oldest // the earliest position in the log at which a backup starts
	for _, s := range sections {
		if s.Timeline != "" && (first.Timeline == "" || cmp.Or(cmp.Compare(s.Timeline, first.Timeline), cmp.Compare(s.Applied, first.Applied)) < 0) {
			first = s
		}
	}
	var obsolete []string
	for i := range all {
		h := &all[i]
		continues, readErr := l.continues(ctx, h, oldest)
		if readErr != nil {
			err = errors.Join(err, readErr)
			continue
		}
		if continues && h.Name == first.Timeline {
			err = errors.Join(err, removeAll(ctx, l.Store, l.superseded(h, first.Applied)))
			continue
		}
		if first.Timeline != "" && h.Name >= first.Timeline {
			continue
		}
		if h != head(all) && i < len(all)-1 && h.end.Time.Before(started) {
			obsolete = append(obsolete, h.Name)
		}
	}
	names, listErr := l.timelineNames(ctx)
	for _, name := range names {
		// An incomplete timeline is abandoned once a later one is complete.
		complete := slices.ContainsFunc(all, func(h history) bool { return h.Name == name })
		if !complete && name < all[len(all)-1].Name && name < started.UTC().Format(timelineFormat) {
			obsolete = append(obsolete, name)
		}
	}
	for _, name := range obsolete {
		err = errors.Join(err, l.removeTimeline(ctx, name))
	}
	return errors.Join(err, listErr)
}

// superseded returns the files of a timeline that a backup with the given applied index replaces.
func (l Log) superseded(h *history, applied uint64) []string {
	var names []string
	for _, name := range h.others {
		base := path.Base(name)
		r, ok := parseSegmentName(base[:strings.Index(base+".", ".")] + segmentSuffix)
		isOldPartial := ok && r.Last < applied && strings.HasSuffix(name, PartialSuffix)
		if name == l.snapshotName(&h.Timeline) || isOldPartial {
			names = append(names, name)
		}
	}
	for _, r := range h.segments {
		if r.Last < min(applied, h.end.Index) {
			names = append(names, l.segmentName(h.Name, r))
		}
	}
	return names
}

// removeTimeline deletes a timeline. It deletes the metadata first, so that an interrupted call
// leaves an incomplete timeline, which restores ignore and the next prune deletes.
func (l Log) removeTimeline(ctx context.Context, name string) error {
	dir := l.timelineDir(name)
	if err := l.Store.Remove(ctx, dir+timelineFile); err != nil {
		return fmt.Errorf("remove %s: %w", dir, err)
	}
	files, err := l.Store.List(ctx, dir)
	if err != nil {
		return fmt.Errorf("remove %s: %w", dir, err)
	}
	if err := removeAll(ctx, l.Store, files); err != nil {
		return err
	}
	return l.Store.Remove(ctx, dir)
}

// removeAll deletes the named files concurrently.
func removeAll(ctx context.Context, s Store, names []string) error {
	var wg sync.WaitGroup
	errs := make([]error, min(removeWorkers, len(names)))
	for w := range errs {
		wg.Go(func() {
			for i := w; i < len(names) && errs[w] == nil; i += len(errs) {
				if err := s.Remove(ctx, names[i]); err != nil {
					errs[w] = fmt.Errorf("remove %s: %w", names[i], err)
				}
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
