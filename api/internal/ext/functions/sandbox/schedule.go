package sandbox

import (
	"fmt"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

const (
	timeSlice = 5 * time.Millisecond
	maxDepth  = 2000 // nested WebAssembly calls
	// The native stack is charged in steps of depthStep calls, at frameBytes per call. The first
	// step is part of instanceOverhead.
	depthStep  = 50
	frameBytes = 10 << 10
	// maxKeptStack is the charge up to which an instance keeps its native stacks for the next run.
	// Ordinary code exceeds the first step, and growing the stacks again would slow down each run.
	maxKeptStack = depthStep * frameBytes
)

// threadCPU returns the CPU time of the current thread. Unlike elapsed time, it does not advance
// while the machine is busy with other work.
func threadCPU() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t); err != nil {
		panic(fmt.Errorf("read the thread's CPU clock: %w", err))
	}
	return time.Duration(t.Nano())
}

// startClock locks the goroutine to its thread, so that the thread's clock measures only this run.
// The run must have a CPU slot.
func (r *Run) startClock() {
	runtime.LockOSThread()
	r.hasSlot, r.sliceStart = true, time.Now()
	r.cpuMark = threadCPU()
}

func (r *Run) stopClock() {
	if !r.hasSlot {
		return
	}
	r.cpu, r.hasSlot = r.CPU(), false
	runtime.UnlockOSThread()
}

// CPU returns the CPU time that the run has used.
func (r *Run) CPU() time.Duration {
	if !r.hasSlot {
		return r.cpu
	}
	return r.cpu + threadCPU() - r.cpuMark
}

// Check enforces the run's limits, charges its memory, and passes the CPU slot on after each time
// slice. A [Host] should call it regularly during long computations. An error aborts the run.
func (r *Run) Check() error {
	switch {
	case r.err != nil || !r.hasSlot:
	case r.program.engine.closed.Load(), r.image == nil && r.program.closed.Load():
		r.err = ErrClosed
	case r.ctx.Err() != nil:
		r.err = fmt.Errorf("%w: %w", ErrCanceled, r.ctx.Err())
	case r.updateCharge(r.ctx) != nil:
	case r.cpu+time.Since(r.sliceStart) < r.options.CPU && time.Since(r.sliceStart) < timeSlice:
		// CPU time cannot exceed elapsed time, so the system call is unnecessary.
	case r.CPU() >= r.options.CPU:
		r.err = fmt.Errorf("%w of %v", ErrCPU, r.options.CPU)
	default:
		return r.Block(func() {})
	}
	return r.err
}

// Block runs f without a CPU slot. The time that f takes does not count against the run. A [Host]
// calls it on the goroutine on which the Host was called. An error aborts the run.
func (r *Run) Block(f func()) error {
	held := r.hasSlot
	r.stopClock()
	r.fail(r.ctx, r.options.Budget.Pause(r.ctx, f))
	if held && r.err == nil {
		r.startClock()
	}
	return r.err
}

// BlockCounted is like [Run.Block], but the CPU time that f uses on the calling goroutine counts
// against the run. It is for work that also waits for other resources.
func (r *Run) BlockCounted(f func()) error {
	return r.Block(func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		start := threadCPU()
		f()
		r.cpu += threadCPU() - start
	})
}

// mustDropStacks reports whether the native stacks are too large to keep after a call. A background
// run keeps only the first step, because it may wait for a long time.
func (r *Run) mustDropStacks() bool {
	return r.nativeStack > maxKeptStack || (r.nativeStack > 0 && r.options.Background)
}

// tick is called by the metered module.
func (r *Run) tick() {
	if limit := uint32(r.instance.depthLimit.Get()); uint32(r.instance.depth.Get()) > limit {
		if limit >= maxDepth {
			abortOn(ErrStack)
		}
		r.nativeStack += depthStep * frameBytes
		r.instance.depthLimit.Set(uint64(limit + depthStep))
	}
	abortOn(r.Check())
}
