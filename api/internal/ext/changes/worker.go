package changes

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// freeBytes is the amount of memory, in bytes, that a feed may use without drawing on a shared
	// pool. A feed gets this allowance once for its query conditions and once for its current
	// message. The total is bounded because the number of streams and connections is limited.
	freeBytes = 4 << 10
	// changeBytes is the memory overhead of tracking one change for one query, in bytes.
	changeBytes = 64
	// maxMessage is the size limit, in bytes, for the changes that describe a single entity, which
	// cannot be split across messages. The limit is exceeded only if a large entity matches several
	// queries of one feed, because the message then contains a copy for each query.
	maxMessage = 16 << 20
	// sliceBytes is the number of bytes that a worker reads before it yields its CPU slot.
	sliceBytes = 64 << 10
	// recordBytes is a fixed cost added to the size of each journal record to account for storage
	// lookups.
	recordBytes = 512
	// maxReadBytes is the number of bytes after which a scan of the journals stops early.
	maxReadBytes = 32 << 20
)

// compileCost returns the CPU time for compiling a condition, as a number of bytes read. size is
// the memory of the condition.
func compileCost(size int) int { return size / 8 }

// maxPauses is the number of time slices that a journal scan may spend on matching before it stops
// early. It corresponds to roughly half a second of CPU time.
const maxPauses = 1024

// roundPauses returns the number of CPU time slices after which a tailer abandons a journal scan.
// The number is random to prevent a side channel. The cost of a scan depends on the values of all
// changed entities, including those hidden from a subscriber. With a fixed limit, a subscriber
// could bring the cost close to the limit and then infer hidden values from whether the scan is
// abandoned.
func roundPauses() int { return maxPauses/2 + rand.IntN(maxPauses) }

// maxSkipTime is the maximum time that a scan may spend skipping changes that the client cannot
// read. Such changes do not count toward any other limit.
const maxSkipTime = 5 * time.Second

var (
	// errNoMemory indicates that the client's share of message memory is exhausted. The required
	// amount is recorded in worker.needed.
	errNoMemory = errors.New("not enough memory for live query message")
	// errTooCostly indicates that a tailer's round has exceeded its limit on time slices.
	errTooCostly = errors.New("live query conditions exceed the CPU time limit")
	// errTooLarge means that a single change exceeds maxMessage.
	errTooLarge = errors.New("change exceeds the maximum message size")
)

// A worker charges the CPU time and memory used to build messages to one client. It runs in short
// time slices on a fair queue. It implements query.Meter and is not safe for concurrent use.
type worker struct {
	ctx    context.Context // stored because the methods of query.Meter take no context
	queue  *fairshare.Queue
	client fairshare.Client
	paced  bool // true if the CPU slot is kept idle briefly after each time slice, to leave CPU time for writes
	shared bool // true if the work is done on behalf of all streams of an application

	clockScans prometheus.Counter

	started    time.Time     // start of the current slice; zero if the worker has no slot
	busy       time.Duration // total duration of the finished slices
	pauses     int           // number of calls to Pause
	pauseLimit int           // maximum number of calls to Pause in the current scan; applies only if shared is true
	read       int           // total bytes read
	slice      int           // bytes read in the current slice

	memory *fairshare.Reservation
	inUse  int // size of the current memory reservation, in bytes
	needed int // size of the most recently denied reservation, in bytes
}

// enter blocks until the worker has a slot. It does nothing if the worker already has one.
func (w *worker) enter() error {
	if !w.started.IsZero() {
		return nil
	}
	if !w.queue.Enter(w.ctx, w.client, 1) {
		return fault.Wrap(context.Cause(w.ctx), fault.Overloaded, "too many live queries are waiting for CPU time; retry later")
	}
	w.started, w.slice = time.Now(), 0
	return nil
}

// leave releases the worker's slot, if it has one.
func (w *worker) leave() {
	if w.started.IsZero() {
		return
	}
	took, queue, client := time.Since(w.started), w.queue, w.client
	w.started, w.busy = time.Time{}, w.busy+took
	if w.paced {
		time.AfterFunc(min(delayFactor*took, maxPacingDelay), func() { queue.Leave(client, 1) })
	} else {
		queue.Leave(client, 1)
	}
}

// Pause implements query.Meter.
func (w *worker) Pause(int) error {
	if w.pauses++; w.shared && w.pauses > w.pauseLimit {
		return errTooCostly
	}
	return w.yield()
}

// probeMeter is the [query.Meter] for subqueries. Its time slices do not count toward the limit of
// a message, because probes also read hidden entities.
type probeMeter struct{ *worker }

// Pause implements [query.Meter].
func (m probeMeter) Pause(int) error { return m.yield() }

// yield releases the CPU slot and waits for the next time slice.
func (w *worker) yield() error {
	w.queue.Pause(w.ctx, w.client, func() {
		w.leave()
		runtime.Gosched()
	})
	w.started, w.slice = time.Now(), 0
	if err := w.ctx.Err(); err != nil {
		w.leave()
		return fault.Wrap(err, fault.Timeout, "timed out while building the live query message")
	}
	return nil
}

// Scratch implements [query.Meter].
func (w *worker) Scratch(bytes int) error { return w.grow(w.inUse + bytes) }

// count records that the given number of bytes were processed, and yields if the current time slice
// is used up.
func (w *worker) count(bytes int) error {
	w.read += bytes
	return w.skip(bytes)
}

// skip is like count, but does not add to the total bytes read. It is used for data that the client
// cannot read, which must not affect where a message ends.
func (w *worker) skip(bytes int) error {
	if w.slice += bytes; w.slice < sliceBytes {
		return nil
	}
	return w.yield()
}

// spend is like skip, but counts each time slice like one that is spent on matching.
func (w *worker) spend(bytes int) error {
	if w.slice += bytes; w.slice < sliceBytes {
		return nil
	}
	return w.Pause(0)
}

// exhausted reports whether the worker has reached the work limit for one message.
func (w *worker) exhausted() bool {
	return !w.shared && w.pauses > maxPauses || w.read > maxReadBytes
}

// skipDeadline returns the deadline for skipping changes that the client may not read, for a scan
// that starts now. The deadline leaves enough time to respond before the request times out, so that
// the client always makes progress.
func (w *worker) skipDeadline() time.Time {
	limit := maxSkipTime
	if deadline, ok := w.ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	return time.Now().Add(limit)
}

// reserve grows the worker's memory reservation to the given total number of bytes, or returns
// errNoMemory. It never waits for memory, because workers that each hold some memory while waiting
// for more could deadlock.
func (w *worker) reserve(bytes int) error {
	err := w.grow(bytes)
	if err == nil {
		w.inUse = bytes
	}
	return err
}

func (w *worker) grow(bytes int) error {
	if !w.memory.Grow(bytes) {
		w.needed = bytes
		return errNoMemory
	}
	return nil
}

// entityOverhead returns an upper bound for the bytes that [wire.AppendEntity] adds to the stored
// JSON of an entity.
func entityOverhead(shape *wire.Shape) int { return 256 + 6*(len(shape.Type)+len(shape.Path)) }
