package thumbnail

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// spaceInterval is the interval between checks for low disk space.
	spaceInterval = 2 * time.Second
	// batchFiles is the number of directory entries that are read and checked together.
	batchFiles = 256
	// maxCandidates is the number of files that one pass over a directory can evict. It bounds the
	// memory for an eviction to about 12 MiB.
	maxCandidates = 1 << 15
)

// blobFilter returns those of the given blobs whose thumbnails are kept.
type blobFilter func(blobs []blobRef) (map[blobRef]bool, error)

// keepAll is a blobFilter for scans that only measure and evict.
func keepAll(blobs []blobRef) (map[blobRef]bool, error) {
	kept := map[blobRef]bool{}
	for _, b := range blobs {
		kept[b] = true
	}
	return kept, nil
}

// keepNone is a blobFilter that empties the cache.
func keepNone([]blobRef) (map[blobRef]bool, error) { return nil, nil }

// keepAttached returns a blobFilter for the blobs that are attached in a replica on this node.
func keepAttached(node ext.Cluster) blobFilter {
	return func(blobs []blobRef) (map[blobRef]bool, error) {
		kept := map[blobRef]bool{}
		for p := entity.System; uint32(p) <= node.Cluster().Partitions; p++ {
			view, err := node.LocalView(p)
			if fault.Is(err, fault.NoReplica) {
				continue
			}
			if err == nil {
				err = cluster.WithView(view, func(v *storage.View) error { return addAttached(v, blobs, kept) })
			}
			if err != nil {
				return nil, fmt.Errorf("read the blobs of partition %d: %w", p, err)
			}
		}
		return kept, nil
	}
}

func addAttached(v *storage.View, blobs []blobRef, kept map[blobRef]bool) error {
	for _, ref := range blobs {
		if kept[ref] {
			continue
		}
		b, found, err := tables.Blobs.In(ref.app).Get(v, ref.id)
		if err != nil {
			return err
		}
		kept[ref] = found && b.State == entity.BlobAttached
	}
	return nil
}

// maintain measures the cache, keeps it within its limit, and empties it when disk space is low.
// At every interval, it removes the thumbnails that attached does not keep. It returns when ctx is
// canceled.
func (d *diskCache) maintain(ctx context.Context, interval time.Duration, attached blobFilter) {
	// The first sweep waits for the replicas to start, but not for a whole interval, because a node
	// that restarts often would never sweep.
	sweep := time.NewTimer(interval / 6)
	defer sweep.Stop()
	space := time.NewTicker(min(spaceInterval, interval))
	defer space.Stop()
	d.scan(ctx, keepAll)
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.needScan:
			if d.used.Load() > d.highMark() {
				d.scan(ctx, keepAll)
			}
		case <-sweep.C:
			d.scan(ctx, attached)
			sweep.Reset(interval)
		case <-space.C:
			if d.isLow() && d.used.Load() > 0 {
				d.log.Warn("disk space is low; emptying the thumbnail cache", "bytes", d.used.Load())
				d.scan(ctx, keepNone)
			}
		}
	}
}

// scan removes the files that keep rejects and those of other revisions, and corrects d.used. If
// the remainder exceeds the high mark, it evicts files of the organizations that use the most
// space, so that one organization cannot displace the thumbnails of those that use less.
func (d *diskCache) scan(ctx context.Context, keep blobFilter) {
	counted := d.used.Load()
	entries, err := os.ReadDir(d.dir)
	d.report(err)
	usage := map[string]int64{} // keyed by directory
	var total int64
	for _, entry := range entries {
		if !entry.IsDir() || entry.Name() == tempName {
			continue
		}
		dir := filepath.Join(d.dir, entry.Name())
		usage[dir] = d.sweep(ctx, dir, keep)
		total += usage[dir]
	}
	d.used.Add(total - counted) // Keep what requests have added during the scan.
	if total <= d.highMark() {
		return
	}
	share := fairShare(slices.Collect(maps.Values(usage)), d.lowMark())
	for dir, used := range usage {
		d.evict(ctx, dir, used-share)
	}
}

// fairShare returns the largest size to which the given sizes can be capped, so that their sum is
// at most total. It sorts sizes.
func fairShare(sizes []int64, total int64) int64 {
	slices.Sort(sizes)
	remaining := total
	for i, size := range sizes {
		share := remaining / int64(len(sizes)-i)
		if size > share {
			return share
		}
		remaining -= size
	}
	return total
}

// sweep removes files from one directory as described at [diskCache.scan], and returns the disk
// space of the others. If keep fails, the files that it was checking remain.
func (d *diskCache) sweep(ctx context.Context, dir string, keep blobFilter) (used int64) {
	d.eachBatch(ctx, dir, func(files []cachedFile) {
		var blobs []blobRef
		for _, f := range files {
			if blob, ok := parseFileName(f.name); ok {
				blobs = append(blobs, blob)
			}
		}
		kept, err := keep(blobs)
		d.report(err)
		for _, f := range files {
			blob, isCurrent := parseFileName(f.name)
			isNeeded := isCurrent && (err != nil || kept[blob])
			if !isNeeded && d.remove(dir, f) {
				continue
			}
			used += f.bytes
		}
	})
	return used
}

// evict removes the least recently used files of a directory until it has freed excess bytes.
func (d *diskCache) evict(ctx context.Context, dir string, excess int64) {
	for excess > 0 && ctx.Err() == nil {
		before := excess
		for _, f := range d.oldest(ctx, dir) {
			if excess <= 0 || ctx.Err() != nil {
				return
			}
			if d.remove(dir, f) {
				excess -= f.bytes
				d.used.Add(-f.bytes)
			}
		}
		if excess == before {
			return
		}
	}
}

// oldest returns up to maxCandidates files of a directory, starting with the least recently used.
func (d *diskCache) oldest(ctx context.Context, dir string) []cachedFile {
	var candidates []cachedFile
	trim := func() {
		slices.SortFunc(candidates, func(a, b cachedFile) int { return a.lastUse.Compare(b.lastUse) })
		candidates = candidates[:min(len(candidates), maxCandidates)]
	}
	d.eachBatch(ctx, dir, func(files []cachedFile) {
		candidates = append(candidates, files...)
		if len(candidates) >= 2*maxCandidates {
			trim()
		}
	})
	trim()
	return candidates
}

// remove deletes a file, and reports whether it no longer exists.
func (d *diskCache) remove(dir string, f cachedFile) bool {
	err := os.Remove(filepath.Join(dir, f.name))
	d.report(err)
	return err == nil || errors.Is(err, fs.ErrNotExist)
}

// cachedFile describes a file in the directory of an organization.
type cachedFile struct {
	name    string
	bytes   int64 // disk space
	lastUse time.Time
}

// eachBatch calls visit for the files of a directory, until ctx is canceled or reading fails.
func (d *diskCache) eachBatch(ctx context.Context, dir string, visit func([]cachedFile)) {
	f, err := os.Open(dir) // #nosec G304 -- a subdirectory of the cache
	if err != nil {
		d.report(err)
		return
	}
	defer f.Close()
	for ctx.Err() == nil {
		infos, err := f.Readdir(batchFiles)
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			d.report(err)
			return
		}
		files := make([]cachedFile, len(infos))
		for i, info := range infos {
			files[i] = cachedFile{name: info.Name(), bytes: diskBytes(info.Size()), lastUse: info.ModTime()}
		}
		visit(files)
	}
}
