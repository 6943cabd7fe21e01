package wire

import (
	"context"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/readbudget"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage/entity"
)

// deadlineContext is a context with a deadline that starts its timer lazily, on the first call to
// Done. Most reads never call Done.
type deadlineContext struct {
	context.Context // the server's context
	deadline        time.Time
	fresh           entity.Freshness   // consistency required of reads that use this context
	slot            atomic.Value       // see [SlotOf]
	address         netip.Addr         // IP address of the client
	reads           readbudget.Account // stored data that the request has read
	budget          fairshare.ResourceBudget
	locality        Locality

	mu struct {
		sync.Mutex
		timed    context.Context
		cancel   context.CancelFunc
		finished bool
		req      *Request // nil after the request has finished
	}
}

func newDeadlineContext(parent context.Context, start, deadline time.Time) *deadlineContext {
	return &deadlineContext{Context: parent, deadline: deadline, fresh: entity.Freshness{Since: start}}
}

// requestKey is the context key for the *Request.
type requestKey struct{}

// RequestIn returns the unfinished request to which ctx belongs, or nil if there is none.
func RequestIn(ctx context.Context) *Request {
	r, _ := ctx.Value(requestKey{}).(*Request)
	return r
}

// Value implements [context.Context]. It provides the required read freshness, the client's
// address, the budget, the account for reads and the request.
func (c *deadlineContext) Value(key any) any {
	switch key {
	case slotKey{}:
		return &c.slot
	case entity.FreshnessKey{}:
		return &c.fresh
	case auth.AddressKey{}:
		return c.address
	case readbudget.AccountKey{}:
		return &c.reads
	case fairshare.BudgetKey{}:
		return c.reads.Budget
	case localityKey{}:
		if c.locality.ctx != nil {
			return &c.locality
		}
	case requestKey{}:
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.mu.req
	}
	return c.Context.Value(key)
}

// Deadline returns the request's deadline.
func (c *deadlineContext) Deadline() (time.Time, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.deadline, true
}

// Done implements [context.Context]. The first call starts the deadline timer.
func (c *deadlineContext) Done() <-chan struct{} { return c.timed().Done() }

// AfterFunc is used by package context to cancel derived contexts. Without it, each would need a
// goroutine, which panics if it observes a channel that reset or extend has closed.
func (c *deadlineContext) AfterFunc(f func()) (stop func() bool) {
	return context.AfterFunc(c.timed(), func() {
		if c.Err() != nil {
			f()
		}
	})
}

// timed returns a context that ends at the current deadline.
func (c *deadlineContext) timed() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.timed == nil {
		c.mu.timed, c.mu.cancel = context.WithDeadline(c.Context, c.deadline)
		if c.mu.finished {
			c.mu.cancel()
		}
	}
	return c.mu.timed
}

// Err implements [context.Context] without starting the deadline timer.
func (c *deadlineContext) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.mu.timed != nil:
		return c.mu.timed.Err()
	case c.mu.finished:
		return context.Canceled
	case !time.Now().Before(c.deadline):
		return context.DeadlineExceeded
	}
	return c.Context.Err()
}

// reset restarts the context as if the request had begun at the given time. The deadline becomes
// now.Add(timeout), and later reads that use the context must observe every write acknowledged
// before the new start time. Any channel previously returned by Done is closed.
func (c *deadlineContext) reset(now time.Time, timeout time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = now.Add(timeout)
	c.fresh.Since = now
	c.locality.outdated.Store(true)
	if c.mu.cancel != nil {
		c.mu.cancel()
		c.mu.timed, c.mu.cancel = nil, nil
	}
}

// extend postpones the deadline. It closes any channel previously returned by Done.
func (c *deadlineContext) extend(by time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = c.deadline.Add(by)
	if c.mu.cancel != nil {
		c.mu.cancel()
		c.mu.timed, c.mu.cancel = nil, nil
	}
}

// finish cancels the context, stops its timer and ends the charges for its reads.
func (c *deadlineContext) finish() {
	c.reads.Release()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.finished, c.mu.req = true, nil
	if c.mu.cancel != nil {
		c.mu.cancel()
	}
}

type slotKey struct{}

// SlotOf returns a variable that lives as long as the request to which ctx belongs, or nil if ctx
// does not belong to a request. Package validation stores the state of the request's hooks in it.
func SlotOf(ctx context.Context) *atomic.Value {
	slot, _ := ctx.Value(slotKey{}).(*atomic.Value)
	return slot
}
