package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/storage"
)

// slowBatch is the time after which [Replica.RecordSlowApply] records a batch of entries.
const slowBatch = 250 * time.Millisecond

// applyWatch stores a [storage.ApplyRecord] for the batches of entries that are replayed after a
// restart or are slow. Other batches cost only an atomic store. See
// docs/design/repair.md#entries-that-end-the-process.
type applyWatch struct {
	replayEnd uint64        // last index of the log when the replica was opened
	batchEnd  atomic.Uint64 // last index of the latest batch

	mu struct {
		sync.Mutex
		recorded  uint64 // last index in the stored record, or 0 if there is no record
		synced    uint64 // last index in the latest record that was synced
		isReplay  bool   // whether a replayed batch has been recorded since the last removal
		hasWarned bool
	}
}

// beforeApply must be called before the state machine applies the entries from first to last.
func (r *Replica) beforeApply(first, last uint64) {
	w := &r.watch
	w.batchEnd.Store(last)
	if first > w.replayEnd {
		return
	}
	applied := r.machine.Applied()
	if last <= applied {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.isReplay = true
	r.recordBatch(applied+1, last, false)
}

// recordBatch stores a record. It only logs an error, because the replica can run without one. The
// caller must hold r.watch.mu.
func (r *Replica) recordBatch(first, last uint64, sync bool) {
	w := &r.watch
	w.mu.recorded = last
	record := storage.ApplyRecord{Replica: r.Number(), First: first, Last: last, Crashes: 1}
	err := r.cfg.Store.SetApplyRecord(r.cfg.Partition, record, sync)
	if err != nil && !w.mu.hasWarned {
		w.mu.hasWarned = true
		r.log.Warn("failed to record the log entries that are being applied", "error", err)
	}
}

// RecordSlowApply records the current batch of entries if it is slow, and removes the record of a
// batch that has been applied. One goroutine must call it periodically.
func (r *Replica) RecordSlowApply() error {
	w := &r.watch
	w.mu.Lock()
	last := w.batchEnd.Load()
	applied := r.machine.Applied()
	if last > applied && last != w.mu.synced && r.ApplyElapsed() >= slowBatch {
		w.mu.synced = last
		r.recordBatch(applied+1, last, true)
	}
	recorded, isReplay := w.mu.recorded, w.mu.isReplay
	w.mu.Unlock()
	if recorded == 0 || applied < recorded {
		return nil
	}
	if isReplay {
		if applied < w.replayEnd {
			return nil
		}
		// The record must outlast the flush, which can also run out of memory.
		if err := r.cfg.Store.State().FlushTo(r.cfg.Partition, recorded); err != nil {
			return err
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.recorded, w.mu.isReplay = 0, false
	return r.cfg.Store.RemoveApplyRecord(r.cfg.Partition)
}
