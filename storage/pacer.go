package storage

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Write categories. Pebble passes one to the file system when it creates a table, to indicate
// whether the table is the output of a flush or a compaction.
const (
	categoryFlush      vfs.DiskWriteCategory = "pebble-memtable-flush"
	categoryCompaction vfs.DiskWriteCategory = "pebble-compaction"
	categoryRewrite    vfs.DiskWriteCategory = "pebble-blob-file-rewrite"
)

const (
	// workSlice is the minimum time that a throttled flush or compaction runs before it is delayed
	// again.
	workSlice = time.Millisecond
	// delayFactor determines the throttling delay: after working for a time t, a flush or
	// compaction sleeps for up to delayFactor*t.
	delayFactor = 4
	// scanSlice and scanDelayFactor replace workSlice and delayFactor for verification, which can be
	// slower because writes never wait for it.
	scanSlice       = 250 * time.Microsecond
	scanDelayFactor = 9
	// maxDelay is the maximum throttling delay. The cap is needed because the delay is proportional
	// to the measured work time, which may include waiting for the disk or a CPU.
	maxDelay = 20 * time.Millisecond
	// idleThreshold is the time since the last commit after which the store counts as idle and
	// pacing stops.
	idleThreshold = 50 * time.Millisecond
	// healthySublevels is the largest number of sublevels in Pebble's level 0 at which compaction
	// is considered to keep up with writes. Each sublevel above this number lowers the ratio of
	// sleep time to work time by one, so that compactions run faster.
	healthySublevels = 4
	// memtableOverhead is the approximate size of a memtable entry in bytes, excluding its key and
	// value.
	memtableOverhead = 48
)

// pacer throttles flushes and compactions of the state DB so that they leave CPU and disk bandwidth
// for requests. It is a file system wrapper that inserts delays between writes to tables. It does
// not throttle when there are no commits, when the background work falls behind, or when a caller
// is waiting for a flush. See docs/design/storage.md#pacing.
//
// It is safe for concurrent use.
type pacer struct {
	vfs.FS
	memtable uint64 // size of one memtable, in bytes
	start    time.Time

	db        atomic.Value  // holds a *dbHandle; nil while the database is being opened or closed
	committed atomic.Int64  // time of the last commit, in nanoseconds since start
	filled    atomic.Uint64 // bytes committed since the last flush started
	urgent    atomic.Int32  // number of callers waiting for a flush
	read      atomic.Bool   // whether a view was opened since a throttle last checked
	flushing  sync.Mutex    // held while a Pebble flush is running
}

// newPacer wraps opts.FS in a new pacer. The pacer must wrap the disk monitor, or its delays
// would count as slow disk operations.
func newPacer(opts *pebble.Options) *pacer {
	p := &pacer{FS: opts.FS, memtable: opts.MemTableSize, start: time.Now()}
	opts.FS = p
	opts.EventListener.FlushBegin = func(pebble.FlushInfo) {
		p.flushing.Lock()
		p.filled.Store(0)
	}
	opts.EventListener.FlushEnd = func(pebble.FlushInfo) { p.flushing.Unlock() }
	return p
}

// recordWrite records a commit that is about to add the given number of bytes to the memtable.
func (p *pacer) recordWrite(bytes int) {
	p.filled.Add(uint64(bytes))
	p.committed.Store(int64(time.Since(p.start)))
}

// recordRead records that a view is being opened.
func (p *pacer) recordRead() {
	if !p.read.Load() {
		p.read.Store(true)
	}
}

// isWriting reports whether there was a commit within idleThreshold.
func (p *pacer) isWriting() bool {
	return time.Since(p.start)-time.Duration(p.committed.Load()) <= idleThreshold
}

// newThrottle returns a function that a background scan calls frequently. It sleeps like a
// compaction while the store is being read or written, and returns ctx.Err().
func (p *pacer) newThrottle(ctx context.Context) func() error {
	since := time.Now()
	return func() error {
		if worked := time.Since(since); worked >= scanSlice {
			if p.read.Swap(false) || p.isWriting() {
				time.Sleep(min(scanDelayFactor*worked, maxDelay))
			}
			since = time.Now()
		}
		return ctx.Err()
	}
}

// expedite disables the throttling of flushes until the returned function is called.
func (p *pacer) expedite() (done func()) {
	p.urgent.Add(1)
	return func() { p.urgent.Add(-1) }
}

// awaitFlush waits for the running flush, if any, to complete.
func (p *pacer) awaitFlush() {
	p.flushing.Lock()
	defer p.flushing.Unlock()
}

// Unwrap returns the underlying file system.
func (p *pacer) Unwrap() vfs.FS { return p.FS }

// Create creates a file. Writes to it are throttled if it is the output of a flush or compaction.
func (p *pacer) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := p.FS.Create(name, category)
	if err != nil {
		return f, err
	}
	db, _ := p.db.Load().(*dbHandle)
	isThrottled := category == categoryFlush || category == categoryCompaction
	if db == nil || !isThrottled {
		return f, nil
	}
	paced := &pacedFile{File: f, pacer: p, flush: category == categoryFlush, factor: delayFactor, since: time.Now()}
	if !paced.flush {
		paced.factor = compactionFactor(pebbleDB(*db).Metrics().Levels[0].Sublevels)
	}
	return paced, nil
}

// compactionFactor returns the ratio of sleep time to work time for a compaction, given the number
// of sublevels in level 0.
func compactionFactor(sublevels int32) time.Duration {
	return time.Duration(max(0, delayFactor-max(0, sublevels-healthySublevels)))
}

// pacedFile is a table file whose writes are throttled. This also throttles CPU usage, because
// Pebble builds blocks only as fast as they are written.
type pacedFile struct {
	vfs.File
	pacer  *pacer
	flush  bool
	factor time.Duration
	since  time.Time // time when the last delay ended
}

// Write writes b to the file, sleeping first if a pacing delay is due.
func (f *pacedFile) Write(b []byte) (int, error) {
	if worked := time.Since(f.since); worked >= workSlice {
		if f.mayDelay() {
			time.Sleep(min(f.factor*worked, maxDelay))
		}
		f.since = time.Now()
	}
	return f.File.Write(b)
}

func (f *pacedFile) mayDelay() bool {
	p := f.pacer
	if !p.isWriting() {
		return false
	}
	// Stop throttling a flush once the memtable that receives new writes is half full. If that
	// memtable fills up before the flush completes, Pebble stalls all writes.
	return !f.flush || (p.urgent.Load() == 0 && p.filled.Load() < p.memtable/2)
}
