package fairshare

import (
	"context"
	"math"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// FreeCompute is the number of bytes that a budget may process without a CPU slot.
	FreeCompute = 128 << 10
	// longWork is the number of processed bytes from which a budget pauses for urgent work. A pause
	// can last hundreds of times as long as a shorter computation, such as an ordinary page. Each
	// yield counts as FreeCompute bytes.
	longWork = 8 * FreeCompute
	// urgentInterval is the interval at which paused work checks whether urgent work has finished.
	urgentInterval = 10 * time.Millisecond
	// maxUrgentPause is the part of each second in which work pauses. It runs in the remainder,
	// because one tenant can cause urgent work continuously.
	maxUrgentPause = 850 * time.Millisecond
)

// ErrNoCPU is the error of work that has stopped waiting for a CPU slot.
var ErrNoCPU error = fault.New(fault.Overloaded, "not enough CPU time for the request; retry later")

// Compute calls f, which does CPU-bound work on size bytes, between [ResourceBudget.Begin] and
// [ResourceBudget.End]. Once the budget has processed [FreeCompute] bytes, it first waits for a CPU
// slot. It returns the error from f, or [ErrNoCPU] if ctx is canceled first.
func (b *ResourceBudget) Compute(ctx context.Context, size int, f func() error) error {
	isLong := b.recordWork(size)
	b.cpu.Lock()
	b.cpu.depth++
	b.cpu.bytes += min(size, FreeCompute+1)
	needsSlot := b.cpu.bytes > FreeCompute && !b.cpu.hasSlot
	b.cpu.Unlock()
	defer b.End()
	if needsSlot {
		if isLong {
			b.awaitUrgent(ctx)
		}
		if err := b.Acquire(ctx); err != nil {
			return err
		}
	}
	return f()
}

// recordWork counts size processed bytes, and reports whether the budget has reached longWork.
func (b *ResourceBudget) recordWork(size int) (isLong bool) {
	b.cpu.Lock()
	defer b.cpu.Unlock()
	b.cpu.total += min(size, longWork-b.cpu.total)
	return b.cpu.total == longWork
}

// Begin starts a computation, which lasts until [ResourceBudget.End]. The computation has no CPU
// slot until it calls [ResourceBudget.Yield] or [ResourceBudget.Acquire], so a short one never
// waits. It must not block, except in a charge or in [ResourceBudget.Pause]. Nested computations
// share one slot.
func (b *ResourceBudget) Begin() {
	b.cpu.Lock()
	defer b.cpu.Unlock()
	b.cpu.depth++
}

// End finishes a computation.
func (b *ResourceBudget) End() {
	b.cpu.Lock()
	defer b.cpu.Unlock()
	b.cpu.depth--
	if b.cpu.depth == 0 {
		b.releaseSlot()
	}
}

// Acquire blocks until the current computation has a CPU slot. It returns [ErrNoCPU] if ctx is
// canceled first.
func (b *ResourceBudget) Acquire(ctx context.Context) error { return b.acquire(ctx, math.MaxInt) }

func (b *ResourceBudget) acquire(ctx context.Context, position int) error {
	b.cpu.Lock()
	hasSlot := b.cpu.hasSlot
	b.cpu.Unlock()
	if hasSlot || b.resources == nil {
		return nil
	}
	if !b.resources.CPU.enter(ctx, b.client, position) {
		return ErrNoCPU
	}
	b.cpu.Lock()
	defer b.cpu.Unlock()
	if b.cpu.hasSlot || b.cpu.depth == 0 {
		b.resources.CPU.Leave(b.client)
	} else {
		b.cpu.hasSlot = true
	}
	return nil
}

// releaseSlot reports whether the budget had a slot. The caller must hold the mutex.
func (b *ResourceBudget) releaseSlot() bool {
	if !b.cpu.hasSlot {
		return false
	}
	b.cpu.hasSlot, b.cpu.bytes = false, 0
	b.resources.CPU.Leave(b.client)
	return true
}

// Yield lets waiting clients run, and then continues with a CPU slot. Except in its first few
// calls, it also pauses for urgent work. A long computation must call it every few milliseconds. It
// returns [ErrNoCPU] if ctx is canceled.
func (b *ResourceBudget) Yield(ctx context.Context) error {
	isLong := b.recordWork(FreeCompute)
	var err error
	switch {
	case isLong && b.hasUrgentWork():
		err = b.Pause(ctx, func() { b.awaitUrgent(ctx) })
	case b.resources != nil && b.resources.CPU.hasWaiters():
		err = b.Pause(ctx, func() {})
	}
	if err != nil {
		return ErrNoCPU
	}
	if ctx.Err() != nil {
		return ErrNoCPU
	}
	return b.Acquire(ctx)
}

// hasUrgentWork reports whether urgent work is waiting for the CPU.
func (b *ResourceBudget) hasUrgentWork() bool {
	r := b.resources
	return r != nil && r.Urgent != nil && r.Urgent()
}

// Pause calls f, which may block, without the budget's CPU slot. If the budget had a slot, Pause
// then waits for one again, and returns [ErrNoCPU] if ctx is canceled first.
func (b *ResourceBudget) Pause(ctx context.Context, f func()) error {
	b.cpu.Lock()
	hadSlot := b.releaseSlot()
	depth := b.cpu.depth
	b.cpu.depth = 0 // A computation in f must release its slot when it ends.
	b.cpu.Unlock()
	func() {
		defer func() {
			b.cpu.Lock()
			defer b.cpu.Unlock()
			b.cpu.depth += depth
			if b.cpu.depth == 0 {
				b.releaseSlot()
			}
		}()
		f()
	}()
	if !hadSlot {
		return nil
	}
	return b.acquire(ctx, maxInterleaved-1)
}

func (b *ResourceBudget) awaitUrgent(ctx context.Context) {
	for time.Duration(time.Now().Nanosecond()) < maxUrgentPause && b.hasUrgentWork() {
		if !backoff.Sleep(ctx, urgentInterval) {
			return
		}
	}
}
