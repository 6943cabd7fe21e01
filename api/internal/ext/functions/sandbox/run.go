package sandbox

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
)

// Limits of a run.
const (
	MaxMemoryBytes  = 64 << 20 // linear memory
	MaxPayloadBytes = 16 << 20 // one string that the guest passes to the host
	MaxConsoleBytes = 16 << 10
)

// Host serves the guest's calls of host(op, payload). Both strings are hostile, but valid UTF-8. A
// [ThrowError] is thrown in the guest; any other error aborts the run and is returned by
// [Run.Call]. The host's CPU time counts against the run. It must wrap blocking work in
// [Run.Block].
type Host func(ctx context.Context, run *Run, op, payload string) (string, error)

// Options configures a run.
type Options struct {
	Budget *fairshare.ResourceBudget // pays for the run; nil means no limits
	CPU    time.Duration             // limit on the total CPU time of all calls; required
	Host   Host
	// Console receives console output. The level is "debug", "log", "info", "warn" or "error", or
	// "unhandled" for a rejected promise that has no handler at the end of a call. It may be nil.
	Console func(level, text string)
	// Retained, which may be nil, returns the bytes that the run's owner currently keeps for it. They
	// are charged in each [Run.Check], and so after each call of the host. It must be fast.
	Retained func() int
	// Background marks a run that may wait for a long time. Between calls, it is not charged for its
	// stack or for the pages that it shares with the snapshot.
	Background bool
}

// Run is one execution of a program, from fresh state. It is not safe for concurrent use.
type Run struct {
	program   *Program
	options   Options
	image     *image // nil in the run that loads the bundle
	sourceMap *sourceMap
	instance  *instance
	err       error // reason why the run has stopped
	memory    runMemory
	created   time.Time
	started   bool
	parked    bool // the memory of the stack has been returned
	loading   bool
	gated     bool   // the bundle may import gateModule
	code      string // the bundle, while it is loading
	logged    int    // bytes of console output
	rejected  []rejection
	unhandled bool // whether a call has returned with an unhandled rejection

	cpu      time.Duration // CPU time used before cpuMark
	setupCPU time.Duration // see [Run.SetupCPU]

	// The following fields describe the current or most recent entry.
	ctx         context.Context
	entered     bool
	hasSlot     bool
	inHost      bool
	cpuMark     time.Duration // reading of the thread's CPU clock
	sliceStart  time.Time
	nativeStack int // bytes charged for the native stack; see maxKeptStack
}

// Start returns a new run, which the caller must close. A background run waits for memory here,
// until ctx is canceled. Other runs wait for it in their first call. An error in loading the bundle
// is an [*Exception] or an exceeded limit.
func (p *Program) Start(ctx context.Context, options Options) (*Run, error) {
	r := p.newRun(options)
	img, err := p.cachedImage()
	if img == nil && err == nil {
		r.fail(ctx, r.options.Budget.Pause(ctx, func() {
			img, err = p.load(ctx)
			if errors.As(err, new(*randomnessError)) { // The next load defers the top-level code.
				img, err = p.load(ctx)
			}
		}))
	}
	if err != nil {
		return nil, err
	}
	r.image, r.sourceMap = img, img.sourceMap
	if options.Background {
		if err := r.restore(ctx); err != nil {
			r.Close()
			return nil, err
		}
	}
	return r, nil
}

// restore gives the run an instance in the state of the snapshot. A foreground run calls it with a
// CPU slot, so that waiting runs hold no instances, and the most recently used instance is still in
// the CPU cache.
func (r *Run) restore(ctx context.Context) error {
	img := r.image
	if err := r.instantiate(ctx, stackBytes+img.size); err != nil {
		return err
	}
	if err := img.copyTo(r.instance.memory.bytes()[stackBytes:]); err != nil {
		r.err = fmt.Errorf("%w: map the snapshot: %w", ErrInternal, err)
		return r.err
	}
	r.instance.handles = img.handles
	return nil
}

var zeroPage [4 << 10]byte

// clearSparse clears memory that is mostly zero. Pages that were never written share one physical
// page, so reading them is much faster than writing them.
func clearSparse(memory []byte) {
	for page := range slices.Chunk(memory, len(zeroPage)) {
		if !bytes.Equal(page, zeroPage[:]) {
			clear(page)
		}
	}
}

func (p *Program) newRun(options Options) *Run {
	if options.Budget == nil {
		options.Budget = new(fairshare.ResourceBudget)
	}
	return &Run{program: p, options: options, memory: runMemory{held: options.Budget.Reservation(0)}, created: time.Now()}
}

// Call calls the default export of "trellis:main" with op and payload, and then runs all pending
// jobs. The guest delivers results through the [Host]. If the function throws, or a promise that it
// has returned is rejected, the error is an [*Exception]. Every error is final: later calls return
// the same error. A Host must not use Call.
func (r *Run) Call(ctx context.Context, op, payload string) error {
	return r.enter(ctx, func() {
		mode := "call"
		if !r.started {
			mode, r.started = "start", true
			if r.image.deferredBy != nil {
				r.evaluateDeferred()
			}
		}
		r.invoke(mode, op, payload)
		r.reportRejections()
	})
}

// enter runs f, which may call the guest, with a CPU slot. It converts panics to errors.
func (r *Run) enter(ctx context.Context, f func()) (err error) {
	if r.entered {
		return fmt.Errorf("%w: the run was entered recursively", ErrInternal)
	}
	if r.err != nil {
		return r.err
	}
	r.ctx, r.entered = ctx, true
	r.options.Budget.Begin()
	defer func() {
		if p := recover(); p != nil {
			r.err = r.classify(p)
		}
		if r.mustDropStacks() {
			clear(r.instance.functions) // Each function retains the native stack that it has grown.
			r.nativeStack = 0
		}
		if r.options.Background && r.err == nil {
			r.park()
		}
		r.stopClock()
		r.options.Budget.End()
		r.entered, err = false, r.err
	}()
	r.fail(ctx, r.options.Budget.Acquire(ctx))
	abortOn(r.err)
	if r.instance == nil {
		abortOn(r.restore(ctx))
	}
	r.parked, r.memory.linear = false, r.instance.memory.size
	r.startClock()
	abortOn(r.Check())
	r.instance.depthLimit.Set(uint64(depthStep + r.nativeStack/frameBytes))
	f()
	abortOn(r.err)
	return nil
}

// classify returns the error for a panic that has aborted a call into the guest.
func (r *Run) classify(p any) error {
	var abort abortError
	if err, ok := p.(error); ok && errors.As(err, &abort) {
		return abort.cause
	}
	// The stack is at the start of linear memory and grows downward, so an overflow traps.
	if r.instance != nil {
		if sp := uint32(r.instance.stackPointer.Get()); sp < 1024 || sp > stackBytes {
			return ErrStack
		}
	}
	return fmt.Errorf("%w: %v", ErrInternal, p)
}

// SetCPULimit replaces [Options.CPU].
func (r *Run) SetCPULimit(limit time.Duration) { r.options.CPU = limit }

// MapStack maps the stack frames in text to the original source and removes trusted frames. It
// truncates text to [MaxConsoleBytes].
func (r *Run) MapStack(text string) string {
	return r.sourceMap.rewrite(truncate(text, MaxConsoleBytes), r.Check)
}

// Close stops the run and releases its memory. It must not be called during [Run.Call].
func (r *Run) Close() {
	r.freeInstance()
	r.memory.held.Release()
}

// Stop is like [Run.Close], but [Options.Retained] stays charged until the run is closed.
func (r *Run) Stop() {
	r.freeInstance()
	r.memory.held.Shrink(r.retained())
}

func (r *Run) freeInstance() {
	p, e := r.program, r.program.engine
	// An instance that has not trapped has its initial stack pointer and call depth.
	reusable := r.err == nil && r.instance != nil && r.image != nil && r.instance.memory.size == stackBytes+r.image.size
	r.err = ErrClosed
	e.mu.Lock()
	if reusable && p.image == r.image && len(p.idle) < 4*fairshare.NumCPU {
		r.instance.keptStack = r.nativeStack
		e.idleBytes += r.instance.footprint()
		// Only Linux guarantees that returned pages read as zero.
		r.instance.run = nil
		r.instance.stackIsZero = r.parked && runtime.GOOS == "linux"
		p.idle = append(p.idle, r.instance)
		r.instance = nil
		e.trimCache()
	}
	if r.image != nil {
		p.unref(r.image)
	}
	e.mu.Unlock()
	if r.instance != nil {
		r.instance.close()
		r.instance = nil
	}
	r.image, r.sourceMap = nil, nil // The owner may keep the run after the image is evicted.
}
