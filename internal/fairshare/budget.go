package fairshare

import (
	"context"
	"math"
	"sync"
	"sync/atomic"

	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// DefaultMemory is the size of the memory pool of a node with 2 GiB, in bytes.
	DefaultMemory = 768 << 20
	// MaxBudget is the limit of a budget in a pool of at least twice this size, in bytes.
	MaxBudget = 384 << 20
)

// Resources is the memory and the CPU time that all work on a node shares.
type Resources struct {
	Memory *Pool // in bytes
	CPU    *Queue
	// Urgent, which may be nil, reports whether long computations should pause for other work. This
	// compensates for Go's lack of goroutine priorities. It must be set before the first use.
	Urgent func() bool
}

// NewResources returns the resources of a node with a memory pool of the given size in bytes.
// lowMemory, which may be nil, reports whether the heap is almost full; the shares are then small.
func NewResources(memory int64, lowMemory func() bool) *Resources {
	pool := NewPool(memory)
	pool.share = growShare
	pool.lowMemory = lowMemory
	pool.finishers = map[tenant]finisher{}
	// A small container can have many CPUs, and the temporary memory of a slot is not charged.
	const memoryPerSlot = 128 << 20
	return &Resources{Memory: pool, CPU: NewQueue(max(2, min(NumCPU, int(memory/memoryPerSlot))))}
}

// A ResourceBudget holds the memory and the CPU slot of one request, stream or background job. A
// charge fails immediately only if it exceeds [ResourceBudget.Limit]. Otherwise it waits until the
// client's share allows it, and gives up the budget's CPU slot in the meantime.
//
// The zero value has no limits. A ResourceBudget is safe for concurrent use and must not be copied.
type ResourceBudget struct {
	resources *Resources
	client    Client

	used   atomic.Int64 // changes only under the pool's mutex
	number uint64       // order of the first claim; guarded by the pool's mutex
	active atomic.Bool  // whether the budget has used the pool
	closed atomic.Bool

	cpu struct {
		sync.Mutex
		depth   int // number of unfinished calls of Begin
		bytes   int // processed since the budget last held a slot
		total   int // bytes processed in all computations, up to longWork
		hasSlot bool
	}
}

// NewBudget returns an empty budget for client h. The caller must close it, or release each charge.
// If r is nil, the budget has no limits.
func (r *Resources) NewBudget(h Client) *ResourceBudget {
	return &ResourceBudget{resources: r, client: h}
}

// Init is like [Resources.NewBudget], for a budget that is part of another value.
func (b *ResourceBudget) Init(r *Resources) { b.resources = r }

// BudgetKey is the context key for a *[ResourceBudget].
type BudgetKey struct{}

// WithBudget returns a context whose views and queries charge b.
func WithBudget(ctx context.Context, b *ResourceBudget) context.Context {
	return context.WithValue(ctx, BudgetKey{}, b)
}

// BudgetOf returns the open budget of ctx, or nil if there is none.
func BudgetOf(ctx context.Context) *ResourceBudget {
	if b, ok := ctx.Value(BudgetKey{}).(*ResourceBudget); ok && !b.closed.Load() {
		return b
	}
	return nil
}

// Client returns the client that pays for the budget.
func (b *ResourceBudget) Client() Client { return b.client }

// SetClient moves the budget and its charges to client h. If the client changes, no other call on
// the budget may be in progress.
func (b *ResourceBudget) SetClient(h Client) {
	if h == b.client {
		return
	}
	if !b.active.Load() {
		b.client = h
		return
	}
	p := b.resources.Memory
	p.mu.Lock()
	defer p.mu.Unlock()
	used := b.used.Load()
	p.resize(b, -used)
	b.client = h
	p.resize(b, used)
}

// Limit returns the maximum number of bytes that the budget can hold.
func (b *ResourceBudget) Limit() int {
	if b.resources == nil {
		return math.MaxInt / 16
	}
	return int(min(b.resources.Memory.size/2, MaxBudget))
}

// Used returns the number of bytes that the budget holds.
func (b *ResourceBudget) Used() int { return int(b.used.Load()) }

// Charge adds n bytes to the budget. Call it before allocating them, because it may block. It
// returns a QueryTooCostly error if the budget would exceed its limit, and [ErrNoMemory] if ctx is
// canceled first, the budget is closed, or the tenant's started work has deadlocked.
func (b *ResourceBudget) Charge(ctx context.Context, n int) error { return b.claim(ctx, n, false) }

// Admit is like [ResourceBudget.Charge], for the first charge of work that will need more. It waits
// longer, so that memory remains for the work that has started.
func (b *ResourceBudget) Admit(ctx context.Context, n int) error { return b.claim(ctx, n, true) }

func (b *ResourceBudget) claim(ctx context.Context, n int, isNew bool) error {
	if n <= 0 || b.resources == nil {
		return nil
	}
	if n > b.Limit()-b.Used() {
		return fault.New(fault.QueryTooCostly, "request needs more than %d bytes of memory; send or request less data", b.Limit())
	}
	p, low := b.lock()
	if !b.closed.Load() && p.grant(&claim{budget: b, bytes: int64(n), isNew: isNew}, low) {
		p.mu.Unlock()
		return nil
	}
	c := &claim{budget: b, bytes: int64(n), isNew: isNew}
	p.denials.Add(1)
	p.enqueue(c)
	p.mu.Unlock()

	var granted bool
	err := b.Pause(ctx, func() {
		select {
		case granted = <-c.done:
		case <-ctx.Done():
			p.mu.Lock()
			p.reject(c)
			p.mu.Unlock()
			granted = <-c.done
		}
	})
	if !granted {
		return ErrNoMemory
	}
	if err != nil {
		b.Release(n)
	}
	return err
}

// lock locks the budget's pool, and reports whether the heap is almost full.
func (b *ResourceBudget) lock() (p *Pool, lowMemory bool) {
	b.active.Store(true)
	p = b.resources.Memory
	lowMemory = p.lock()
	if b.number == 0 {
		p.budgets++
		b.number = p.budgets
	}
	return p, lowMemory
}

// TryCharge is like [ResourceBudget.Charge], but does not block, and reports whether it succeeded.
// It is for memory without which the work can continue.
func (b *ResourceBudget) TryCharge(n int) bool {
	if n <= 0 || b.resources == nil {
		return true
	}
	p, low := b.lock()
	defer p.mu.Unlock()
	if b.closed.Load() || n > b.Limit()-b.Used() || !p.fits(b.client, int64(n), growShare, low) {
		p.denials.Add(1)
		return false
	}
	p.resize(b, int64(n))
	return true
}

// Overdraw adds n bytes regardless of shares and limits, for work that must neither wait nor fail.
// The caller must limit such work.
func (b *ResourceBudget) Overdraw(n int) {
	if n == 0 || b.resources == nil {
		return
	}
	p, _ := b.lock()
	defer p.mu.Unlock()
	if !b.closed.Load() {
		p.resize(b, max(int64(n), -b.used.Load()))
	}
}

// Release returns n bytes to the pool. It does nothing if the budget is closed.
func (b *ResourceBudget) Release(n int) { b.Overdraw(-n) }

// Close releases all of the budget's memory. It may be called repeatedly.
func (b *ResourceBudget) Close() { b.Retain(0) }

// Retain closes the budget, but keeps n bytes for the work's result until [ResourceBudget.Close].
func (b *ResourceBudget) Retain(n int) {
	b.closed.Store(true)
	if b.resources == nil || (n == 0 && !b.active.Load()) {
		return
	}
	p, _ := b.lock()
	defer p.mu.Unlock()
	p.resize(b, int64(n)-b.used.Load())
}

// A Reservation is the part of a [ResourceBudget] that pays for one buffer or structure, whose size
// can change. It is not safe for concurrent use.
type Reservation struct {
	budget    *ResourceBudget
	allowance int
	charged   int
}

// Reservation returns an empty reservation that can grow to allowance bytes without a charge, so
// that small operations neither lock the pool nor wait.
func (b *ResourceBudget) Reservation(allowance int) Reservation {
	return Reservation{budget: b, allowance: allowance}
}

// Size returns the number of bytes that the reservation covers.
func (r *Reservation) Size() int { return r.allowance + r.charged }

// Grow extends the reservation to at least n bytes with [ResourceBudget.Charge].
func (r *Reservation) Grow(ctx context.Context, n int) error {
	return r.extend(n, func(more int) error { return r.budget.Charge(ctx, more) })
}

// Admit extends the reservation to at least n bytes with [ResourceBudget.Admit].
func (r *Reservation) Admit(ctx context.Context, n int) error {
	return r.extend(n, func(more int) error { return r.budget.Admit(ctx, more) })
}

// TryGrow extends the reservation to at least n bytes with [ResourceBudget.TryCharge].
func (r *Reservation) TryGrow(n int) bool {
	if !r.budget.TryCharge(n - r.Size()) {
		return false
	}
	r.charged = max(r.charged, n-r.allowance)
	return true
}

func (r *Reservation) extend(n int, charge func(more int) error) error {
	more := n - r.Size()
	if more <= 0 {
		return nil
	}
	if err := charge(more); err != nil {
		return err
	}
	r.charged += more
	return nil
}

// Shrink reduces the reservation to at most n bytes.
func (r *Reservation) Shrink(n int) {
	if excess := min(r.charged, r.Size()-n); excess > 0 {
		r.budget.Release(excess)
		r.charged -= excess
	}
}

// Release returns all bytes to the pool. The reservation remains usable.
func (r *Reservation) Release() { r.Shrink(0) }
