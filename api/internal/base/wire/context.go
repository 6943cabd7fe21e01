package wire

import (
	"context"
	"errors"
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
		cancel   context.CancelCauseFunc
		timer    *time.Timer // cancels timed at the deadline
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
// goroutine.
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
	if c.mu.timed != nil {
		return c.mu.timed
	}
	timed, cancel := context.WithCancelCause(c.Context)
	c.mu.timed, c.mu.cancel = timed, cancel
	switch remaining := time.Until(c.deadline); {
	case c.mu.finished:
		cancel(context.Canceled)
	case remaining <= 0:
		cancel(context.DeadlineExceeded)
	default:
		c.mu.timer = time.AfterFunc(remaining, func() { cancel(context.DeadlineExceeded) })
	}
	return timed
}

// moveDeadline changes the deadline, and revives an expired context. The caller must hold c.mu. It
// leaves the channel of a live context open, because package context panics if a parent is done
// but has no error.
func (c *deadlineContext) moveDeadline(deadline time.Time) {
	c.deadline = deadline
	if c.mu.timer != nil && c.mu.timer.Stop() {
		c.mu.timer.Reset(time.Until(deadline))
		return
	}
	c.mu.timed = nil
	c.mu.cancel = nil
	c.mu.timer = nil
}

// Err implements [context.Context] without starting the deadline timer.
func (c *deadlineContext) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.mu.timed != nil:
		err := c.mu.timed.Err()
		if err != nil && errors.Is(context.Cause(c.mu.timed), context.DeadlineExceeded) {
			return context.DeadlineExceeded
		}
		return err
	case c.mu.finished:
		return context.Canceled
	case !time.Now().Before(c.deadline):
		return context.DeadlineExceeded
	}
	return c.Context.Err()
}

// reset restarts the context as if the request had begun at the given time. The deadline becomes
// now.Add(timeout), and later reads that use the context must observe every write acknowledged
// before the new start time.
func (c *deadlineContext) reset(now time.Time, timeout time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.moveDeadline(now.Add(timeout))
	c.fresh.Since = now
	c.locality.outdated.Store(true)
}

// extend postpones the deadline.
func (c *deadlineContext) extend(by time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.moveDeadline(c.deadline.Add(by))
}

// finish cancels the context, stops its timer and ends the charges for its reads.
func (c *deadlineContext) finish() {
	c.reads.Release()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.finished, c.mu.req = true, nil
	if c.mu.cancel != nil {
		c.mu.cancel(context.Canceled)
	}
	if c.mu.timer != nil {
		c.mu.timer.Stop()
	}
}

type slotKey struct{}

// SlotOf returns a variable that lives as long as the request to which ctx belongs, or nil if ctx
// does not belong to a request. Package validation stores the state of the request's hooks in it.
func SlotOf(ctx context.Context) *atomic.Value {
	slot, _ := ctx.Value(slotKey{}).(*atomic.Value)
	return slot
}
