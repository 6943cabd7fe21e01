package storage_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

const largeValue = 40 << 10

func randomBytes(seed, size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(b)
	return b
}

func appKey(n int) []byte {
	lower, _ := keys.AppRange(1, entity.FirstApp)
	return fmt.Appendf(lower, "~%04d", n)
}

// commit commits one batch to partition 1 and flushes it.
func commit(t *testing.T, store *storage.Store, fill func(*storage.Batch)) {
	t.Helper()
	b := store.State().NewBatch(1)
	fill(b)
	if err := errors.Join(b.Commit(), b.Close(), store.State().Flush()); err != nil {
		t.Fatal(err)
	}
}

// sizeOf returns the total size of the files in a database's directory that have one of the given
// suffixes. It ignores files that are deleted concurrently.
func sizeOf(d *storagetest.Disk, dir string, suffixes ...string) (size int64) {
	dir = d.PathJoin(storagetest.Dir, dir)
	names, _ := d.List(dir)
	for _, name := range names {
		for _, suffix := range suffixes {
			if info, err := d.Stat(d.PathJoin(dir, name)); err == nil && strings.HasSuffix(name, suffix) {
				size += info.Size()
			}
		}
	}
	return size
}

// TestLargeValuesAreWrittenOnce writes values whose key ranges overlap, which forces compactions.
func TestLargeValuesAreWrittenOnce(t *testing.T) {
	store := storagetest.Open(t, storagetest.NewDisk())
	const count = 40
	for n := range count {
		commit(t, store, func(b *storage.Batch) {
			b.Set(appKey(n), randomBytes(n, largeValue))
			b.SetApplied(uint64(n + 1))
		})
	}
	waittest.Until(t, "a compaction has run", func() bool { return store.Metrics().Compactions > 0 })
	if got := float64(store.Metrics().WrittenBytes) / (count * largeValue); got < 1 || got > 1.3 {
		t.Errorf("flushes and compactions wrote %.2f times the size of the values, want about 1", got)
	}
}

func TestReclaimFreesDeletedData(t *testing.T) {
	const count, kept = 24, 2
	for name, c := range map[string]struct {
		size   int
		delete func(b *storage.Batch, n int)
	}{
		"files": {largeValue, func(b *storage.Batch, n int) { b.DeleteRange(appKey(n), append(appKey(n), 0)) }},
		"entities": {20 << 10, func(b *storage.Batch, n int) {
			b.Delete(appKey(n))
			b.NoteDeletedEntity(entity.FirstApp, 20<<10)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			disk := storagetest.NewDisk()
			store := storagetest.Open(t, disk)
			for n := 0; n < count; n += 2 {
				commit(t, store, func(b *storage.Batch) {
					b.Set(appKey(n), randomBytes(n, c.size))
					b.Set(appKey(n+1), randomBytes(n+1, c.size))
				})
			}
			b := store.State().NewBatch(1)
			for n := kept; n < count; n++ {
				c.delete(b, n)
			}
			if err := errors.Join(b.Commit(), b.Close(), store.Reclaim(t.Context(), false)); err != nil {
				t.Fatal(err)
			}
			// Poll, because one measurement can miss the files that a compaction is replacing.
			waittest.Until(t, "the deleted data still occupies its space", func() bool {
				return sizeOf(disk, "state", ".sst", ".blob") >= int64(count*c.size)
			})
			if err := store.Reclaim(t.Context(), true); err != nil {
				t.Fatal(err)
			}
			waittest.Until(t, "the space is freed", func() bool { return sizeOf(disk, "state", ".sst", ".blob") < int64((kept+1)*c.size) })
			reader := store.State().NewBatch(1)
			for n := range count {
				if got, ok, err := reader.Get(nil, appKey(n)); err != nil || ok != (n < kept) || ok && !bytes.Equal(got, randomBytes(n, c.size)) {
					t.Errorf("value %d: got %d bytes, found %v, error %v", n, len(got), ok, err)
				}
			}
		})
	}
}

func TestReclaimFreesBlobFilesFromBeforeARestart(t *testing.T) {
	t.Parallel()
	const files, chunks, chunkSize = 2, 17, 1 << 20 // A file exceeds the threshold for a compaction.
	disk := storagetest.NewDisk()
	store := storagetest.Open(t, disk)
	for file := range files {
		commit(t, store, func(b *storage.Batch) {
			for n := file * chunks; n < (file+1)*chunks; n++ {
				b.Set(appKey(n), randomBytes(n, chunkSize))
			}
		})
	}
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}

	store = storagetest.Open(t, disk)
	if got := store.Metrics().StateDiskBytes; got < files*chunks*chunkSize {
		t.Errorf("got a disk usage of %d bytes after the restart, want at least %d", got, files*chunks*chunkSize)
	}
	for file := range files {
		commit(t, store, func(b *storage.Batch) { b.DeleteRange(appKey(file*chunks), appKey((file+1)*chunks)) })
		if err := store.Reclaim(t.Context(), false); err != nil {
			t.Fatal(err)
		}
		limit := int64((files-file-1)*chunks+1) * chunkSize
		waittest.Until(t, "the file's space is freed", func() bool { return sizeOf(disk, "state", ".sst", ".blob") < limit })
	}
	if m := store.Metrics(); max(m.DiskBytes, m.StateDiskBytes) > 1<<30 {
		t.Errorf("the disk usage has wrapped around: %+v", m)
	}
}

// TestReclaimFreesDataThatWasDeletedBeforeARestart deletes too few keys for Pebble to compact them.
func TestReclaimFreesDataThatWasDeletedBeforeARestart(t *testing.T) {
	t.Parallel()
	const count, size = 200, 20 << 10
	disk := storagetest.NewDisk()
	store := storagetest.Open(t, disk)
	commit(t, store, func(b *storage.Batch) {
		for n := range count {
			b.Set(appKey(n), randomBytes(n, size))
		}
		b.NoteDeletedKeys(appKey(0), appKey(count), 1) // Move the values to the lowest level.
	})
	if err := store.Reclaim(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	commit(t, store, func(b *storage.Batch) {
		for n := range count / 20 {
			b.Delete(appKey(n))
			b.NoteDeletedEntity(entity.FirstApp, size)
		}
	})
	waittest.Until(t, "the flush has saved the deletions", func() bool {
		f, err := disk.Open(disk.PathJoin(storagetest.Dir, "deleted"))
		if err != nil {
			return false
		}
		defer f.Close()
		saved, _ := io.ReadAll(f)
		return bytes.Contains(saved, []byte(`"app"`))
	})
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}

	store = storagetest.Open(t, disk)
	if err := store.Reclaim(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the space is freed", func() bool { return sizeOf(disk, "state", ".sst") < (count-count/40)*size })
}

// TestReclaimFreesDataThatASnapshotKept lets Pebble compact a deletion while a view can see the
// value.
func TestReclaimFreesDataThatASnapshotKept(t *testing.T) {
	t.Parallel()
	disk := storagetest.NewDisk()
	store := storagetest.Open(t, disk)
	fill := func(b *storage.Batch) {
		for n := 0; n < 200; n += 2 {
			b.Set(appKey(n), []byte("small"))
		}
	}
	commit(t, store, func(b *storage.Batch) { fill(b); b.Set(appKey(51), randomBytes(1, largeValue)) })
	view := store.State().View(1)
	commit(t, store, func(b *storage.Batch) {
		b.Delete(appKey(51))
		b.NoteDeletedKeys(appKey(51), appKey(52), largeValue)
	})
	for range 8 {
		commit(t, store, fill)
	}
	if err := view.Close(); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the space is freed", func() bool {
		return store.Reclaim(t.Context(), true) == nil && sizeOf(disk, "state", ".blob") == 0
	})
}

// TestReclaimRewritesPartlyDeletedFile deletes too little for a rewrite under normal conditions,
// and does so before the blob file is old enough.
func TestReclaimRewritesPartlyDeletedFile(t *testing.T) {
	t.Parallel()
	disk := storagetest.NewDisk()
	cfg, _ := storagetest.Config(disk)
	cfg.StateMemtableBytes, cfg.BlobRewriteAge = 8<<20, 2*time.Second
	store, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = store.Close() }()
	const count = 8
	commit(t, store, func(b *storage.Batch) {
		for n := range count {
			b.Set(appKey(n), randomBytes(n, largeValue))
		}
	})
	commit(t, store, func(b *storage.Batch) { b.DeleteRange(appKey(3), appKey(4)) })
	waittest.Until(t, "the space is freed", func() bool {
		return store.Reclaim(t.Context(), true) == nil && sizeOf(disk, "state", ".blob") < count*largeValue
	})
	if got, _, err := store.State().NewBatch(1).Get(nil, appKey(4)); err != nil || !bytes.Equal(got, randomBytes(4, largeValue)) {
		t.Errorf("after the rewrite: got %d bytes and error %v", len(got), err)
	}
}

func TestReclaimFreesTruncatedLog(t *testing.T) {
	disk := storagetest.NewDisk()
	store := storagetest.Open(t, disk)
	const count = 12
	for n := 1; n <= count; n++ {
		if err := store.Log().Append(1, []storage.LogEntry{{Index: uint64(n), Data: randomBytes(n, largeValue)}}); err != nil {
			t.Fatal(err)
		}
	}
	waittest.Until(t, "entries are in blob files", func() bool { return sizeOf(disk, "log", ".blob") > count/2*largeValue })
	commit(t, store, func(b *storage.Batch) { b.SetApplied(count) })
	if err := errors.Join(setMarker(store.Log(), 1, count, ""), store.Log().DeletePrefix(1, count), store.Reclaim(t.Context(), true)); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the space is freed", func() bool { return sizeOf(disk, "log", ".sst", ".blob") < largeValue })
}

// TestCorruptBlobFileFailsReads verifies that a value that cannot be read is never returned as an
// empty value.
func TestCorruptBlobFileFailsReads(t *testing.T) {
	disk := storagetest.NewDisk()
	cfg, halts := storagetest.Config(disk)
	store, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = store.Close() }()
	commit(t, store, func(b *storage.Batch) {
		b.Set(appKey(1), randomBytes(1, largeValue))
		b.Set(appKey(2), []byte("small"))
	})
	for _, f := range storagetest.Files(t, disk) {
		if strings.HasSuffix(f.Path, ".blob") {
			storagetest.Flip(t, disk, f.Path, 10, 0)
		}
	}
	if _, ok, err := store.State().NewBatch(1).Get(nil, appKey(1)); ok || !fault.Is(err, fault.Corrupt) {
		t.Errorf("Get: found %v, error %v; want a Corrupt error", ok, err)
	}
	view := store.State().View(1)
	defer func() { _ = view.Close() }()
	err = view.While(appKey(1), appKey(2), func(_, value []byte) (bool, error) {
		t.Errorf("While visited a value of %d bytes", len(value))
		return false, nil
	})
	if !fault.Is(err, fault.Corrupt) {
		t.Errorf("While: got %v, want a Corrupt error", err)
	}
	it, err := view.Scan(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	it.SeekGE(appKey(1))
	it.Value()
	it.SeekGE(appKey(2))
	if err := it.Close(); !fault.Is(err, fault.Corrupt) {
		t.Errorf("Close after a seek: got %v, want a Corrupt error", err)
	}
	if !fault.Is(halts.Err(), fault.Corrupt) {
		t.Errorf("the store halted with %v, want a Corrupt error", halts.Err())
	}
}

func TestOpenRejectsMissingBlobFile(t *testing.T) {
	disk := storagetest.NewDisk()
	store := storagetest.Open(t, disk)
	commit(t, store, func(b *storage.Batch) { b.Set(appKey(1), randomBytes(1, largeValue)) })
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}
	for _, f := range storagetest.Files(t, disk) {
		if strings.HasSuffix(f.Path, ".blob") {
			if err := disk.Remove(f.Path); err != nil {
				t.Fatal(err)
			}
		}
	}
	cfg, _ := storagetest.Config(disk)
	if _, err := storage.Open(cfg); !fault.Is(err, fault.Corrupt) {
		t.Errorf("got %v, want a Corrupt error", err)
	}
}

func TestSpoolDoesNotFillTheDisk(t *testing.T) {
	var free atomic.Uint64
	disk := storagetest.NewDisk()
	cfg, _ := storagetest.Config(storagetest.WithFreeSpace(disk, &free))
	cfg.SpoolFloor = 1 << 20
	store, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = store.Close() }()
	commit(t, store, func(b *storage.Batch) { b.SetApplied(1) })
	if _, err := store.State().Spool(t.Context(), 1, disk.PathJoin(store.SpoolDir(), "out")); !fault.Is(err, fault.DiskFull) {
		t.Errorf("got %v, want a DiskFull error", err)
	}
	if names, _ := disk.List(store.SpoolDir()); len(names) > 0 {
		t.Errorf("the spool directory still contains %v", names)
	}
	free.Store(cfg.SpoolFloor)
	spoolOf(t, store, 1)
}
