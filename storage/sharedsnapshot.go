package storage

import (
	"sync"
	"time"
)

// snapshotInterval is the maximum time for which a Pebble snapshot is offered to new views. After
// that, the snapshot is closed as soon as no view uses it.
const snapshotInterval = 250 * time.Millisecond

// sharedSnapshot is a Pebble snapshot that the views of one partition share until the partition's
// next commit. Sharing matters because closing a snapshot makes Pebble check for compactions, which
// costs more than all reads of a small request.
type sharedSnapshot struct {
	snap      snapshotHandle
	commits   uint64 // the partition's commit count when the snapshot was taken
	quiescent bool   // whether no commit was in progress when the snapshot was taken
	epoch     uint64
	switches  uint64   // see statePart.switches; odd if it was changing while the snapshot was taken
	gaps      spanList // gaps that were known just after the snapshot was taken
	views     int      // number of open views; guarded by snapshotCache.Mutex
	current   bool     // whether new views may share the snapshot; guarded by snapshotCache.Mutex
}

// snapshotCache holds the snapshot that new views of one partition share.
type snapshotCache struct {
	sync.Mutex
	current *sharedSnapshot // nil if the next view must take a new snapshot
}

// acquireSnapshot returns a snapshot that includes everything committed before the call.
func (s *State) acquireSnapshot(part *statePart) *sharedSnapshot {
	part.snapshots.Lock()
	defer part.snapshots.Unlock()
	// Read the partition's commit count and epoch before taking the snapshot, so that the snapshot
	// includes at least the changes that these counters have recorded.
	commits := part.commits.Load()
	epoch := part.epoch.Load()
	quiescent := part.started.Load() == commits
	cur := part.snapshots.current
	if cur == nil || cur.commits != commits || cur.epoch != epoch {
		part.retire()
		switches := part.switches.Load()
		cur = &sharedSnapshot{snap: pebbleDB(s.db).NewSnapshot(), commits: commits, quiescent: quiescent, epoch: epoch, current: true}
		cur.switches = part.switchesSince(switches)
		cur.gaps = part.gaps.load().gaps
		part.snapshots.current = cur
	}
	cur.views++
	return cur
}

// isCommitted reports whether the snapshot equals the latest committed state, which is the case if
// no commit was in progress when it was taken and none has started since.
func (part *statePart) isCommitted(snap *sharedSnapshot) bool {
	return snap.quiescent && part.started.Load() == snap.commits
}

// retire stops offering the current snapshot to new views, and closes it if no view is using it.
// The caller must hold part.snapshots.Mutex.
func (part *statePart) retire() {
	cur := part.snapshots.current
	if cur == nil {
		return
	}
	part.snapshots.current, cur.current = nil, false
	if cur.views == 0 {
		part.mustClose(cur.snap.Close())
	}
}

// mustClose panics if closing a snapshot failed. That can happen only if the snapshot is closed
// twice, which reference counting prevents.
func (part *statePart) mustClose(err error) {
	if err != nil {
		panic(err)
	}
}

// releaseSnapshot releases a view's reference to a snapshot, and closes the snapshot if it is
// retired and no longer used.
func (part *statePart) releaseSnapshot(snap *sharedSnapshot) error {
	part.snapshots.Lock()
	defer part.snapshots.Unlock()
	snap.views--
	if snap.views > 0 || snap.current {
		return nil
	}
	return snap.snap.Close()
}

// retireAll retires the shared snapshots of all partitions.
func (s *State) retireAll() {
	for _, part := range s.allParts() {
		part.snapshots.Lock()
		part.retire()
		part.snapshots.Unlock()
	}
}

// maintenanceLoop periodically retires shared snapshots, so that they do not delay compaction for
// long, and adjusts the block cache limit for blob reads. It exits when stopMaintenance is closed.
func (s *State) maintenanceLoop() {
	defer close(s.maintenanceDone)
	tick := time.NewTicker(snapshotInterval)
	defer tick.Stop()
	for {
		select {
		case <-s.stopMaintenance:
			s.retireAll()
			return
		case <-tick.C:
			s.retireAll()
			s.reads.adjustLimit()
		}
	}
}

// switchesSince returns the value of sharedSnapshot.switches for a snapshot that has just been
// taken, given the value of part.switches before that.
func (part *statePart) switchesSince(before uint64) uint64 {
	if part.switches.Load() != before {
		return 1
	}
	return before
}
