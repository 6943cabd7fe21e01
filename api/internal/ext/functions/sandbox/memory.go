package sandbox

import (
	"bytes"
	"context"
	"os"

	"golang.org/x/sys/unix"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// chargeStep is added to each charge, so that most host calls do not lock the memory pool.
	chargeStep = 32 << 10
	// headroomDivisor determines the part of its linear memory for which a waiting run always pays.
	// Otherwise later runs would be admitted to the memory that it needs in order to finish.
	headroomDivisor = 6
)

// runMemory records the memory of a run, in bytes.
type runMemory struct {
	held     fairshare.Reservation
	linear   int // linear memory, or its private part while the run waits
	scratch  int // for the current call of the host
	charged  int // see Run.Charge
	compared int // private memory after the last comparison with the snapshot
}

func (r *Run) retained() int {
	if r.options.Retained == nil {
		return 0
	}
	return r.options.Retained()
}

func (r *Run) neededBytes() int {
	return instanceOverhead + r.memory.linear + r.memory.scratch + r.memory.charged + r.nativeStack + r.retained()
}

// updateCharge makes the budget cover the run's memory. It may block. An error aborts the run.
func (r *Run) updateCharge(ctx context.Context) error {
	switch held, n := &r.memory.held, r.neededBytes(); {
	case r.err != nil:
	case n <= held.Size():
		held.Shrink(n + 2*chargeStep)
	case r.options.Budget.Used() == 0 && r.image != nil:
		r.fail(ctx, held.Admit(ctx, n+chargeStep))
	default: // Started work includes the hook of a mutation, and a load, for which others wait.
		r.fail(ctx, held.Grow(ctx, n+chargeStep))
	}
	return r.err
}

// fail aborts the run if its budget has returned an error.
func (r *Run) fail(ctx context.Context, err error) {
	switch {
	case err == nil || r.err != nil:
	case fault.Is(err, fault.QueryTooCostly):
		r.err = ErrMemory
	default:
		r.err = waitError(ctx)
	}
}

// Charge charges n bytes until [Run.Release] or the end of the run. It waits for them with the
// context of the current or most recent [Run.Call]. An error aborts the run.
func (r *Run) Charge(n int64) error {
	r.memory.charged += int(n)
	err := r.updateCharge(r.ctx)
	if r.parked { // The run continues to wait, for example for the response to a fetch.
		r.options.Budget.Idle()
	}
	return err
}

// Release returns bytes that [Run.Charge] has charged.
func (r *Run) Release(n int64) {
	r.memory.charged = max(0, r.memory.charged-int(n))
	r.memory.held.Shrink(r.neededBytes() + 2*chargeStep)
}

// park releases the memory that a background run does not use until its next call.
func (r *Run) park() {
	memory := r.instance.memory.bytes()
	r.parked = unix.Madvise(memory[:stackBytes], unix.MADV_DONTNEED) == nil
	if !r.parked {
		return
	}
	heap := memory[stackBytes:]
	r.memory.linear = len(heap)
	if r.image.file != nil {
		r.memory.linear = max(r.changedBytes(heap), len(heap)/headroomDivisor)
	}
	r.memory.held.Shrink(r.neededBytes())
	r.options.Budget.Idle()
}

// changedBytes returns the size of the pages that heap does not share with the mapped snapshot.
// Reference counting writes many pages without changing them, so whenever that size has grown by a
// quarter, changedBytes shares such pages again.
func (r *Run) changedBytes(heap []byte) int {
	offsets, err := privatePages(heap)
	if err != nil {
		return len(heap)
	}
	size := len(offsets) * os.Getpagesize()
	if size <= max(r.memory.compared/4*5, len(heap)/headroomDivisor) {
		return size
	}
	original := make([]byte, os.Getpagesize())
	for _, offset := range offsets {
		if _, err := r.image.file.ReadAt(original, int64(offset)); err != nil {
			break // The heap has grown beyond the snapshot.
		}
		if page := heap[offset:][:len(original)]; bytes.Equal(page, original) && unix.Madvise(page, unix.MADV_DONTNEED) == nil {
			size -= len(page)
		}
	}
	r.memory.compared = size
	return size
}
