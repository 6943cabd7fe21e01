package storage

import (
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

func TestPacingDelays(t *testing.T) {
	const ms = time.Millisecond
	for name, tc := range map[string]struct {
		flush, awaited bool
		filled         int // memtable usage, in percent
		sublevels      int32
		worked, pause  time.Duration
	}{
		"flush":                         {flush: true, worked: 2 * ms, pause: 8 * ms},
		"flush that has just paused":    {flush: true, worked: ms / 2},
		"flush that is waited for":      {flush: true, awaited: true, worked: ms},
		"flush that falls behind":       {flush: true, filled: 50, worked: ms},
		"compaction":                    {filled: 50, sublevels: 4, worked: ms, pause: 4 * ms},
		"compaction that falls behind":  {sublevels: 6, worked: ms, pause: 2 * ms},
		"compaction that is far behind": {sublevels: 12, worked: ms},
		"slow disk":                     {worked: 30 * ms, pause: maxDelay},
		"no writes":                     {worked: idleThreshold + ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			file, err := vfs.NewMem().Create("table", categoryFlush)
			if err != nil {
				t.Fatal(err)
			}
			p := &pacer{memtable: 100, start: time.Now()}
			f := pacedFile{File: file, pacer: p, flush: tc.flush, factor: compactionFactor(tc.sublevels), since: p.start}
			if p.recordWrite(tc.filled); tc.awaited {
				defer p.expedite()()
			}
			time.Sleep(tc.worked)
			_, err = f.Write([]byte("block"))
			if pause := time.Since(p.start) - tc.worked; err != nil || pause != tc.pause {
				t.Errorf("%s: paused %v, want %v; error %v", name, pause, tc.pause, err)
			}
		})
	}
}

// tablesFS is a file system that runs a callback whenever the state DB is about to create a table.
type tablesFS struct {
	vfs.FS
	created func(vfs.DiskWriteCategory)
}

func (fs tablesFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.Contains(name, stateName) && strings.HasSuffix(name, ".sst") {
		fs.created(category)
	}
	return fs.FS.Create(name, category)
}

func commitSome(t *testing.T, s *State, n, size int) {
	b := s.NewBatch(1)
	b.Set(keys.AppendEntity(nil, 1, entity.FirstApp, 1, entity.Seq(n%10+1)), make([]byte, size))
	if err := b.Commit(); err != nil {
		t.Error(err)
	}
}

// TestPebbleUsesPacedWriteCategories verifies the category names that Pebble uses for flushes and
// compactions. Pebble does not export the names, and throttling would silently stop working if they
// changed.
func TestPebbleUsesPacedWriteCategories(t *testing.T) {
	var compacted atomic.Bool
	state := openSmall(t, tablesFS{vfs.NewMem(), func(category vfs.DiskWriteCategory) {
		if category == categoryCompaction {
			compacted.Store(true)
		} else if category != categoryFlush {
			t.Errorf("table was written with unexpected category %q", category)
		}
	}}).State()
	for n := 0; !compacted.Load() && !t.Failed(); n++ {
		commitSome(t, state, n, 4<<10)
	}
}

// TestCommitsContinueDuringOverlappingFlushes verifies that a requested flush does not start while
// Pebble is already flushing. Overlapping flushes would need a third memtable, so Pebble would
// stall all commits until the first flush completed.
func TestCommitsContinueDuringOverlappingFlushes(t *testing.T) {
	var hold sync.RWMutex
	hold.Lock()
	state := openSmall(t, tablesFS{vfs.NewMem(), func(vfs.DiskWriteCategory) {
		hold.RLock()
		defer hold.RUnlock()
	}}).State()
	for n := range 80 { // Write enough to fill 1.25 memtables.
		commitSome(t, state, n, 4<<10)
	}
	for state.pacer.flushing.TryLock() {
		state.pacer.flushing.Unlock()
	}
	var work sync.WaitGroup
	defer work.Wait()
	defer hold.Unlock()
	work.Go(func() {
		if err := state.Flush(); err != nil {
			t.Error(err)
		}
	})
	done := make(chan struct{})
	work.Go(func() {
		defer close(done)
		tick := time.Tick(time.Millisecond)
		for n := range 100 {
			<-tick
			commitSome(t, state, n, 1)
		}
		for n := range uint64(maxRangeDeletions + 1) { // The last deletion starts another flush.
			b := state.NewBatch(1)
			b.DeleteRange(keys.DedupRange(1, n, n+1))
			if err := b.Commit(); err != nil {
				t.Error(err)
			}
		}
	})
	select {
	case <-done:
	case <-time.After(time.Minute):
		t.Error("commits wait for a flush")
	}
}

// openSmall opens a store with 256 KiB memtables and closes it when the test finishes.
func openSmall(t *testing.T, fs vfs.FS) *Store {
	t.Helper()
	cfg := DefaultConfig("data")
	cfg.FS, cfg.Log, cfg.StateMemtableBytes = fs, slog.New(slog.DiscardHandler), 256<<10
	store, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := store.Close(); err != nil {
			t.Error(err)
		}
	})
	return store
}
