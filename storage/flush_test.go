package storage_test

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// slowTables is a file system that blocks the creation of tables until the test releases it.
type slowTables struct {
	vfs.FS
	started, release chan struct{}
	once             sync.Once
}

func (s *slowTables) Create(name string, of vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasSuffix(name, ".sst") {
		s.once.Do(func() { close(s.started) })
		<-s.release
	}
	return s.FS.Create(name, of)
}

// TestWritesContinueDuringFlushes verifies that writes do not stall when all partitions request a
// flush concurrently, as they do when setting markers.
func TestWritesContinueDuringFlushes(t *testing.T) {
	const p, partitions, writes = 1, 16, 2000
	cfg, _ := storagetest.Config(storagetest.NewDisk())
	disk := &slowTables{FS: cfg.FS, started: make(chan struct{}), release: make(chan struct{})}
	cfg.FS, cfg.StateMemtableBytes = disk, 1<<20
	store, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	batch := store.State().NewBatch(p)
	var applied atomic.Uint64
	write := func() {
		batch.SetApplied(applied.Load() + 1)
		if err := batch.Commit(); err != nil {
			t.Error(err)
		}
		batch.Reset()
		applied.Add(1)
	}
	write()
	var flushes, writing sync.WaitGroup
	flush := func() {
		if err := store.State().Flush(); err != nil {
			t.Error(err)
		}
	}
	flushes.Go(flush)
	<-disk.started
	for range partitions {
		flushes.Go(flush)
	}
	writing.Go(func() {
		for range writes {
			write()
		}
	})
	defer func() {
		close(disk.release)
		flushes.Wait()
		writing.Wait()
		if err := batch.Close(); err != nil {
			t.Error(err)
		}
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	}()
	waittest.Until(t, "writes have continued", func() bool { return applied.Load() > writes })
}
