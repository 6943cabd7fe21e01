// Package storagetest opens stores on in-memory disks that can simulate power loss, I/O errors and
// corruption.
package storagetest

import (
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/trellisdb/trellis/storage"
)

// Dir is the data directory of the stores that this package opens.
const Dir = "data"

// Disk is an in-memory file system that tracks which data has been synced.
type Disk struct {
	*vfs.MemFS
	// linking keeps CutPower from running during a call to Link, which could deadlock. MemFS.Link
	// acquires the file system's read lock twice, and CutPower, by calling MemFS.CrashClone, could
	// request the write lock in between.
	linking sync.RWMutex
}

// NewDisk returns an empty disk.
func NewDisk() *Disk { return &Disk{MemFS: vfs.NewCrashableMem()} }

// Link implements vfs.FS.
func (d *Disk) Link(from, to string) error {
	d.linking.RLock()
	defer d.linking.RUnlock()
	return d.MemFS.Link(from, to)
}

// CutPower returns a copy of d as it might be after a power loss. The percent argument is the
// probability that each unsynced block survives. A value of 100 keeps all data, which simulates a
// killed process.
func CutPower(d *Disk, percent int, rng *rand.Rand) *Disk {
	d.linking.Lock()
	defer d.linking.Unlock()
	return &Disk{MemFS: d.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng})}
}

// Config returns the configuration of a small store on fs, and a [Halts] that records whether the
// store halts.
func Config(fs storage.FS) (storage.Config, *Halts) {
	h := &Halts{first: make(chan struct{})}
	cfg := storage.DefaultConfig(Dir)
	cfg.FS = fs
	cfg.NodeName = "test"
	cfg.CacheBytes = 1 << 20
	cfg.StateMemtableBytes = 128 << 10
	cfg.LogMemtableBytes = 128 << 10
	cfg.Log = slog.New(slog.DiscardHandler)
	cfg.Halt = h.halt
	return cfg, h
}

// Open opens a store on fs and closes it when the test finishes. The test fails if the store has
// halted.
func Open(t testing.TB, fs storage.FS) *storage.Store {
	t.Helper()
	cfg, halts := Config(fs)
	s, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := halts.Err(); err != nil {
			t.Errorf("store halted: %v", err)
			return
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// Halts records the error that halted a store. A halted store must not be used or closed, because
// in production its process would have exited.
type Halts struct {
	mu    sync.Mutex
	err   error
	first chan struct{}
}

func (h *Halts) halt(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err == nil {
		h.err = err
		close(h.first)
	}
}

// Err returns the error that halted the store, or nil if it has not halted.
func (h *Halts) Err() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err
}

// Done returns a channel that is closed when the store halts.
func (h *Halts) Done() <-chan struct{} { return h.first }

// ErrInjected is the error returned by injected disk failures.
var ErrInjected = errors.New("injected disk error")

// Failing returns a file system on which the operation with the given zero-based index fails. If
// all is true, every later write also fails. With a negative index, no operation fails. The
// returned counter holds the number of operations performed.
//
// Pebble panics if it cannot sync its directory, which would crash the test binary. Instead of
// failing such a sync, the file system records [ErrInjected] in halts and blocks the calling
// goroutine forever.
func Failing(d *Disk, index int64, all bool, halts *Halts) (fs storage.FS, operations *atomic.Int64) {
	operations = new(atomic.Int64)
	return errorfs.Wrap(d, errorfs.InjectorFunc(func(op errorfs.Op) error {
		n := operations.Add(1) - 1
		fails := n == index || (all && index >= 0 && n > index && op.Kind.ReadOrWrite() == errorfs.OpIsWrite)
		if !fails {
			return nil
		}
		if base := d.PathBase(op.Path); op.Kind == errorfs.OpFileSync && (base == "state" || base == "log") {
			halts.halt(ErrInjected)
			select {}
		}
		return ErrInjected
	})), operations
}

// Watched returns a file system that calls the given hook before each operation on d.
func Watched(d *Disk, before func()) storage.FS {
	return errorfs.Wrap(d, errorfs.InjectorFunc(func(errorfs.Op) error {
		before()
		return nil
	}))
}

// LogHeld returns a file system on which syncs of the log DB block while the given mutex is locked.
func LogHeld(d *Disk, hold *sync.RWMutex) storage.FS {
	return logSyncs(d, func() error {
		hold.RLock()
		defer hold.RUnlock()
		return nil
	})
}

// LogFailing returns a file system on which syncs of the log DB fail while the given flag is true.
func LogFailing(d *Disk, broken *atomic.Bool) storage.FS {
	return logSyncs(d, func() error {
		if broken.Load() {
			return ErrInjected
		}
		return nil
	})
}

// logSyncs returns a file system that calls the given hook before each sync of a log DB file. If
// the hook returns an error, the sync fails with that error.
func logSyncs(d *Disk, before func() error) storage.FS {
	return errorfs.Wrap(d, errorfs.InjectorFunc(func(op errorfs.Op) error {
		switch op.Kind {
		case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo:
			if filepath.Base(filepath.Dir(op.Path)) == "log" {
				return before()
			}
		}
		return nil
	}))
}

// WithFreeSpace returns a wrapper around fs whose available space, in bytes, is read from the given
// variable.
func WithFreeSpace(fs storage.FS, free *atomic.Uint64) storage.FS { return freeSpaceFS{fs, free} }

type freeSpaceFS struct {
	storage.FS
	free *atomic.Uint64
}

// GetDiskUsage implements vfs.FS.
func (f freeSpaceFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: f.free.Load()}, nil
}

// File holds the path and size of a file on a [Disk].
type File struct {
	Path string
	Size int64
}

// Files returns all files in the data directory and its subdirectories.
func Files(t testing.TB, d *Disk) []File {
	t.Helper()
	var list []File
	var walk func(dir string)
	walk = func(dir string) {
		names, err := d.List(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			path := d.PathJoin(dir, name)
			info, err := d.Stat(path)
			if errors.Is(err, os.ErrNotExist) {
				continue // An open store deletes obsolete files in the background.
			}
			if err != nil {
				t.Fatal(err)
			}
			if info.IsDir() {
				walk(path)
			} else {
				list = append(list, File{path, info.Size()})
			}
		}
	}
	walk(Dir)
	return list
}

// Flip inverts one bit of the byte at the given offset in a file.
func Flip(t testing.TB, d *Disk, path string, at int64, bit uint) {
	t.Helper()
	f, err := d.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	var b [1]byte
	if _, err := f.ReadAt(b[:], at); err != nil && !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	b[0] ^= 1 << bit
	if _, err := f.WriteAt(b[:], at); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		t.Fatal(err)
	}
}
