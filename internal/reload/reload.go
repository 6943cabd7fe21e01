// Package reload caches a value loaded from files, such as a TLS certificate, and reloads it
// without a restart when the files change.
//
// The package starts no goroutines. [Files.Get] checks the files for changes at most once per
// second.
package reload

import (
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// checkInterval is the minimum time between checks for file changes.
const checkInterval = time.Second

// Files caches a value that is loaded from a set of files. It is safe for concurrent use.
type Files[T any] struct {
	paths   []string
	read    func() (*T, error)
	log     *slog.Logger
	current atomic.Pointer[T]

	checkMu   sync.Mutex // held while checking the files; concurrent callers skip the check
	lastCheck time.Time
	version   string // sizes and modification times of the files when the cached value was loaded
	lastError string // most recently logged error, used to suppress duplicates
}

// Read returns a [Files] that caches the result of the given function. The function is called
// immediately to load the initial value, and again whenever [Files.Get] detects a change to one of
// the named files.
func Read[T any](log *slog.Logger, read func() (*T, error), paths ...string) (*Files[T], error) {
	f := &Files[T]{paths: paths, read: read, log: log, lastCheck: time.Now(), version: versionOf(paths)}
	first, err := read()
	if err != nil {
		return nil, err
	}
	f.current.Store(first)
	return f, nil
}

// Get returns the current value, reloading it first if the files have changed. If the reload fails,
// for example because only one of the files has been replaced so far, Get returns the previous
// value.
func (f *Files[T]) Get() *T {
	if f.checkMu.TryLock() {
		defer f.checkMu.Unlock()
		if time.Since(f.lastCheck) >= checkInterval {
			f.reloadIfChanged()
		}
	}
	return f.current.Load()
}

func (f *Files[T]) reloadIfChanged() {
	f.lastCheck = time.Now()
	// Record the files' sizes and modification times before reading the files, so that the next
	// check detects any change made during the read.
	version := versionOf(f.paths)
	if version == f.version {
		return
	}
	next, err := f.read()
	if err != nil {
		if f.lastError != err.Error() {
			f.lastError = err.Error()
			f.log.Warn("failed to reload files; keeping previous contents", "files", f.paths, "error", err)
		}
		return
	}
	f.current.Store(next)
	f.version, f.lastError = version, ""
	f.log.Info("reloaded files", "files", f.paths)
}

// versionOf returns a string that changes whenever the size or modification time of one of the
// files changes.
func versionOf(paths []string) (version string) {
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil { // Ignore the error, because reading the file reports it.
			version += fmt.Sprintln(info.ModTime().UnixNano(), info.Size())
		}
	}
	return version
}
