// Package dedup records the requests that a partition has applied, so that retries are not applied
// twice. The deduplication window is measured in log entries, not in time. It is part of the
// replicated state, so all replicas forget the same requests.
package dedup

import (
	"fmt"
	"math"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	// Epochs is the number of equal ranges of log indexes (epochs) into which the deduplication
	// window is divided.
	Epochs = 16
	// maxRequests is the maximum number of request IDs in a window. It bounds memory usage: if the
	// limit is exceeded, the oldest epoch is evicted early.
	maxRequests = 1 << 18
)

// Window is the deduplication window. It tracks the request IDs of recent log entries, grouped into
// epochs by log index. The IDs in memory always match the state DB plus the writes of the current
// batch, so the point at which an ID is evicted depends only on the log.
type Window struct {
	partition entity.Partition
	epochLen  uint64 // number of log entries per epoch
	keep      uint64 // number of complete epochs retained before the current epoch
	// MaxRequests is the maximum number of request IDs to retain. Load sets it. It must be the same
	// on all replicas and must never change.
	MaxRequests int

	epoch  uint64          // epoch of the log entry being applied
	count  int             // total number of requests in all epochs
	epochs []epochRequests // ordered from oldest to newest
	// The epochs in [evictFrom, evictTo) have been evicted and must be deleted by the next flush.
	evictFrom, evictTo uint64

	pending []pendingRecord // records added by the current batch
	arena   []byte          // encoded contents of the pending records
	key     []byte
}

// epochRequests holds the request IDs of one epoch. Each epoch has its own set, so that an ID is
// stored only once and eviction frees its memory; a Go map does not shrink when keys are deleted.
type epochRequests struct {
	epoch    uint64
	requests map[command.RequestID]struct{}
}

type pendingRecord struct {
	epoch      uint64
	request    command.RequestID
	start, end int // byte range in Window.arena
}

// Load initializes the window from a view. entries is the window's size in log entries.
func (w *Window) Load(view *storage.View, entries uint64) error {
	epochLen := (entries + Epochs - 1) / Epochs
	*w = Window{
		partition:   view.Partition(),
		epochLen:    epochLen,
		keep:        (entries + epochLen - 1) / epochLen,
		MaxRequests: maxRequests,
	}
	it, err := view.Scan(keys.DedupRange(w.partition, 0, math.MaxUint64))
	if err != nil {
		return err
	}
	for ok := it.First(); ok; ok = it.Next() {
		epoch, request, ok := keys.DecodeDedup(it.Key())
		if !ok {
			continue
		}
		w.note(epoch, request)
	}
	if err := it.Err(); err != nil {
		_ = it.Close()
		return err
	}
	return it.Close()
}

// Shift moves the stored requests as if the log index from had been the much higher index to, so
// that skipping the indexes in between does not evict them. It commits b whenever b is large, and
// can be repeated after a crash. The window must be loaded again afterward.
func (w *Window) Shift(view *storage.View, b *storage.Batch, from, to uint64) error {
	lower, upper := keys.DedupRange(w.partition, 0, from/w.epochLen+1)
	return view.Each(lower, upper, func(key, value []byte) error {
		if epoch, request, ok := keys.DecodeDedup(key); ok {
			w.key = keys.AppendDedup(w.key[:0], w.partition, epoch+to/w.epochLen-from/w.epochLen, request)
			b.Set(w.key, value)
			b.Delete(key)
		}
		if b.Size() < maxArena {
			return nil
		}
		defer b.Reset()
		return b.Commit()
	})
}

// Len returns the number of requests in the window.
func (w *Window) Len() int { return w.count }

func (w *Window) note(epoch uint64, request command.RequestID) {
	if n := len(w.epochs); n == 0 || w.epochs[n-1].epoch != epoch {
		w.epochs = append(w.epochs, epochRequests{epoch: epoch, requests: map[command.RequestID]struct{}{}})
	}
	w.epochs[len(w.epochs)-1].requests[request] = struct{}{}
	w.count++
}

// find returns the epoch in which a request was applied, or false if it is not in the window.
func (w *Window) find(request command.RequestID) (epoch uint64, ok bool) {
	for _, e := range w.epochs {
		if _, ok := e.requests[request]; ok {
			return e.epoch, true
		}
	}
	return 0, false
}

// Advance moves the window forward to a log index and evicts requests that are too old.
func (w *Window) Advance(index uint64) {
	w.epoch = index / w.epochLen
	for len(w.epochs) > 0 {
		oldest := &w.epochs[0]
		expired := oldest.epoch+w.keep < w.epoch
		overfull := w.count > w.MaxRequests && oldest.epoch < w.epoch
		if !expired && !overfull {
			return
		}
		w.count -= len(oldest.requests)
		if w.evictFrom == w.evictTo {
			w.evictFrom = oldest.epoch
		}
		w.evictTo = oldest.epoch + 1
		w.epochs = slices.Delete(w.epochs, 0, 1)
	}
}

// Contains reports whether a request has been applied and is still in the window.
func (w *Window) Contains(request command.RequestID) bool {
	_, ok := w.find(request)
	return ok
}

// Remember adds the outcome of a request to the window. The next Flush writes it to the batch.
// The request must not be in the window yet.
func (w *Window) Remember(request command.RequestID, rec *command.Record) {
	start := len(w.arena)
	w.arena = command.AppendRecord(w.arena, rec)
	w.pending = append(w.pending, pendingRecord{epoch: w.epoch, request: request, start: start, end: len(w.arena)})
	w.note(w.epoch, request)
}

// Lookup returns the recorded outcome of a request that is in the window. It returns a Corrupt
// error if the record is missing or malformed.
func (w *Window) Lookup(b *storage.Batch, request command.RequestID) (command.Record, error) {
	raw, ok, err := w.record(b, request)
	if err != nil {
		return command.Record{}, err
	}
	if !ok {
		return command.Record{}, fault.New(fault.Corrupt, "recorded outcome of request %x is missing", request)
	}
	rec, err := command.DecodeRecord(raw)
	if err != nil {
		return command.Record{}, fmt.Errorf("decode recorded outcome of request %x: %w", request, err)
	}
	return reload(b, request, &rec)
}

// record returns a copy of a request's encoded record.
func (w *Window) record(b *storage.Batch, request command.RequestID) ([]byte, bool, error) {
	for i := range w.pending {
		if p := &w.pending[i]; p.request == request {
			return append([]byte(nil), w.arena[p.start:p.end]...), true, nil
		}
	}
	epoch, _ := w.find(request)
	w.key = keys.AppendDedup(w.key[:0], w.partition, epoch, request)
	return b.Get(nil, w.key)
}

// Flush writes the pending changes to the batch. It skips pending records that have already been
// evicted from the window. The range deletion for evicted epochs would not remove them, because a
// batch applies range deletions before it sets keys.
func (w *Window) Flush(b *storage.Batch) {
	if w.evictFrom < w.evictTo {
		b.DeleteRange(keys.DedupRange(w.partition, w.evictFrom, w.evictTo))
	}
	for i := range w.pending {
		p := &w.pending[i]
		if p.epoch >= w.evictTo || w.evictFrom == w.evictTo {
			w.key = keys.AppendDedup(w.key[:0], w.partition, p.epoch, p.request)
			b.Set(w.key, w.arena[p.start:p.end])
		}
	}
	w.evictFrom, w.evictTo = 0, 0
	w.pending = w.pending[:0]
	w.arena = w.arena[:0]
	if cap(w.arena) > maxArena {
		w.arena = nil
	}
}

// maxArena is the maximum size, in bytes, of a buffer that is retained for reuse.
const maxArena = 1 << 20
