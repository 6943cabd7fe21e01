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
	"github.com/trellisdb/trellis/query"
)

const (
	// freeBytes is the amount of memory, in bytes, that a feed may use without a charge.
	// A feed gets this allowance once for its query conditions and once for its current
	// message. The total is bounded because the number of streams and connections is limited.
	freeBytes = 4 << 10
	// buildBytes is the memory for the stack, the view and the iterators of a stream that builds its
	// own message. It limits the number of streams that catch up concurrently.
	buildBytes = 128 << 10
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
	// errNoMemory indicates that the client's share of memory is exhausted. The required
	// amount is recorded in worker.needed.
	errNoMemory = errors.New("not enough memory for live query message")
	// errTooCostly indicates that a tailer's round has exceeded its limit on time slices.
	errTooCostly = errors.New("live query conditions exceed the CPU time limit")
	// errTooLarge means that a single change exceeds maxMessage.
	errTooLarge = errors.New("change exceeds the maximum message size")
)

// A worker charges the CPU time and memory used to build messages to one budget. It runs in short
// time slices. It implements query.EvaluationMeter and is not safe for concurrent use.
type worker struct {
	ctx    context.Context // stored because the methods of query.EvaluationMeter take no context
	budget *fairshare.ResourceBudget
	shared bool // true if the work is done on behalf of all streams of an application

	clockScans prometheus.Counter

	started    time.Time     // start of the current slice; zero if the worker has no slot
	busy       time.Duration // total duration of the finished slices
	pauses     int           // number of calls to Pause
	pauseLimit int           // maximum number of calls to Pause in the current scan; applies only if shared is true
	read       int           // total bytes read
	slice      int           // bytes read in the current slice

	// The next charge covers the sum of base and inUse, in bytes.
	memory *fairshare.Reservation
	base   int // memory for everything except the message, such as conditions and new results
	inUse  int // memory for the message
	needed int // size of the most recently denied reservation, in bytes
}

// enter blocks until the worker has a slot. It does nothing if the worker already has one.
func (w *worker) enter() error {
	if !w.started.IsZero() {
		return nil
	}
	w.budget.Begin()
	if err := w.budget.Acquire(w.ctx); err != nil {
		w.budget.End()
		return err
	}
	w.started, w.slice = time.Now(), 0
	return nil
}

// leave releases the worker's slot, if it has one.
func (w *worker) leave() {
	if w.started.IsZero() {
		return
	}
	w.started, w.busy = time.Time{}, w.busy+time.Since(w.started)
	w.budget.End()
}

// Pause implements query.EvaluationMeter.
func (w *worker) Pause(int) error {
	w.pauses++
	if w.shared && w.pauses > w.pauseLimit {
		return errTooCostly
	}
	return w.yield()
}

// probeMeter is the [query.EvaluationMeter] for subqueries. Its time slices do not count toward the
// limit of a message, because probes also read hidden entities.
type probeMeter struct{ *worker }

// Pause implements [query.EvaluationMeter].
func (m probeMeter) Pause(int) error { return m.yield() }

// yield releases the CPU slot and waits for the next time slice.
func (w *worker) yield() error {
	if err := w.enter(); err != nil {
		return err
	}
	w.busy += time.Since(w.started)
	err := w.budget.Yield(w.ctx)
	runtime.Gosched()
	w.started, w.slice = time.Now(), 0
	if err != nil {
		w.leave()
		return fault.Wrap(w.ctx.Err(), fault.Timeout, "timed out while building the live query message")
	}
	return nil
}

// Scratch implements [query.EvaluationMeter]. It charges the worker's memory and the given number
// of further bytes, or returns errNoMemory. It never waits, because thousands of streams could each
// hold a view and a large entity in the meantime. Instead, the message ends early, or [feed.next]
// waits.
func (w *worker) Scratch(bytes int) error {
	if total := w.base + w.inUse + bytes; !w.memory.TryGrow(total) {
		w.needed = total
		return errNoMemory
	}
	return nil
}

// count charges the memory for processing data of the given size, and yields if the current time
// slice is used up. The data may already have been read, because the worker holds a CPU slot.
func (w *worker) count(bytes int) error {
	if err := w.Scratch(query.EntityCopies * bytes); err != nil {
		return err
	}
	w.read += bytes
	return w.skip(bytes)
}

// skip is like count, but records only CPU time. It is used for data that the client cannot read,
// which must not affect where a message ends.
func (w *worker) skip(bytes int) error {
	w.slice += bytes
	if w.slice < sliceBytes {
		return nil
	}
	return w.yield()
}

// spend is like skip, but counts each time slice like one that is spent on matching.
func (w *worker) spend(bytes int) error {
	w.slice += bytes
	if w.slice < sliceBytes {
		return nil
	}
	return w.Pause(0)
}

// exhausted reports whether the worker has reached the work limit for one message.
func (w *worker) exhausted() bool {
	return (!w.shared && w.pauses > maxPauses) || w.read > maxReadBytes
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

// keep moves memory that a worker has charged to a budget that outlives the message, so that this
// budget holds the given total. The caller must then release the worker's charge.
func keep(b *fairshare.ResourceBudget, bytes int) { b.Overdraw(max(0, bytes) - b.Used()) }

// entityOverhead returns an upper bound for the bytes that [wire.AppendEntity] adds to the stored
// JSON of an entity.
func entityOverhead(shape *wire.Shape) int { return 256 + 6*(len(shape.Type)+len(shape.Path)) }
