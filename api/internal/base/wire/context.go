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

// requestScope holds the values that all contexts of a request share. A request needs a new context
// when it gets a new deadline after the old one has expired, because a context must remain done:
// package context panics if a parent has closed its channel but reports no error.
type requestScope struct {
	parent   context.Context    // the server's context
	fresh    entity.Freshness   // consistency required of the request's reads
	slot     atomic.Value       // see [SlotOf]
	address  netip.Addr         // IP address of the client
	reads    readbudget.Account // stored data that the request has read
	budget   fairshare.ResourceBudget
	locality Locality

	current atomic.Pointer[deadlineContext] // replaced while holding mu
	first   deadlineContext                 // saves an allocation

	// mu is acquired before the mutex of a context.
	mu struct {
		sync.Mutex
		finished bool
		req      *Request // nil after the request has finished
	}
}

func newRequestScope(parent context.Context, start, deadline time.Time) *requestScope {
	s := &requestScope{parent: parent, fresh: entity.Freshness{Since: start}}
	s.start(&s.first, deadline)
	return s
}

// start initializes c, and makes it the request's current context.
func (s *requestScope) start(c *deadlineContext, deadline time.Time) {
	c.scope = s
	c.mu.deadline = deadline
	s.current.Store(c)
}

// reset restarts the request as if it had started at the given time. The deadline becomes
// now.Add(timeout), and later reads must observe every write acknowledged before that time.
func (s *requestScope) reset(now time.Time, timeout time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setDeadline(now.Add(timeout))
	s.fresh.Since = now
	s.locality.outdated.Store(true)
}

// extend postpones the deadline.
func (s *requestScope) extend(by time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	deadline, _ := s.current.Load().Deadline()
	s.setDeadline(deadline.Add(by))
}

// setDeadline moves the deadline of the current context, or replaces that context if it has
// expired. The caller must hold s.mu.
func (s *requestScope) setDeadline(deadline time.Time) {
	if s.mu.finished {
		return
	}
	if !s.current.Load().moveDeadline(deadline) {
		s.start(new(deadlineContext), deadline)
	}
}

// finish cancels the current context, and ends the charges for the request's reads.
func (s *requestScope) finish() {
	s.reads.Release()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.finished = true
	s.mu.req = nil
	s.current.Load().cancel()
}

// deadlineContext is a request's context. Its deadline can move until it has expired. It starts its
// timer on the first call to Done, because most reads never call Done.
type deadlineContext struct {
	scope *requestScope

	mu struct {
		sync.Mutex
		deadline time.Time
		timed    context.Context
		cancel   context.CancelCauseFunc
		timer    *time.Timer // cancels timed at the deadline
		err      error       // set if the context has ended before timed was created
	}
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
	s := c.scope
	switch key {
	case slotKey{}:
		return &s.slot
	case entity.FreshnessKey{}:
		return &s.fresh
	case auth.AddressKey{}:
		return s.address
	case readbudget.AccountKey{}:
		return &s.reads
	case fairshare.BudgetKey{}:
		return s.reads.Budget
	case localityKey{}:
		if s.locality.scope != nil {
			return &s.locality
		}
	case requestKey{}:
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.mu.req
	}
	return s.parent.Value(key)
}

// Deadline implements [context.Context].
func (c *deadlineContext) Deadline() (time.Time, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.deadline, true
}

// Done implements [context.Context]. The first call starts the deadline timer.
func (c *deadlineContext) Done() <-chan struct{} { return c.timed().Done() }

// AfterFunc is used by package context to cancel derived contexts. Without it, each would need a
// goroutine.
func (c *deadlineContext) AfterFunc(f func()) (stop func() bool) {
	return context.AfterFunc(c.timed(), f)
}

// Err implements [context.Context] without starting the deadline timer.
func (c *deadlineContext) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.errLocked()
}

// errLocked is like Err, but the caller must hold c.mu.
func (c *deadlineContext) errLocked() error {
	switch {
	case c.mu.err != nil:
	case c.mu.timed != nil:
		err := c.mu.timed.Err()
		if err != nil && errors.Is(context.Cause(c.mu.timed), context.DeadlineExceeded) {
			return context.DeadlineExceeded
		}
		return err
	case !time.Now().Before(c.mu.deadline):
		c.mu.err = context.DeadlineExceeded
	default:
		c.mu.err = c.scope.parent.Err()
	}
	return c.mu.err
}

// timed returns a context that ends when c does.
func (c *deadlineContext) timed() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.timed != nil {
		return c.mu.timed
	}
	err := c.errLocked()
	timed, cancel := context.WithCancelCause(c.scope.parent)
	c.mu.timed = timed
	c.mu.cancel = cancel
	if err != nil {
		cancel(err)
		return timed
	}
	c.mu.timer = time.AfterFunc(time.Until(c.mu.deadline), func() { cancel(context.DeadlineExceeded) })
	return timed
}

// moveDeadline changes the deadline. It reports false, and changes nothing, if the context is done
// or its timer has fired.
func (c *deadlineContext) moveDeadline(deadline time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.errLocked() != nil {
		return false
	}
	if c.mu.timer != nil {
		if !c.mu.timer.Stop() {
			return false
		}
		c.mu.timer.Reset(time.Until(deadline))
	}
	c.mu.deadline = deadline
	return true
}

// cancel ends the context, and stops its timer.
func (c *deadlineContext) cancel() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.timer != nil {
		c.mu.timer.Stop()
	}
	if c.mu.timed != nil {
		c.mu.cancel(context.Canceled)
	} else if c.mu.err == nil {
		c.mu.err = context.Canceled
	}
}

type slotKey struct{}

// SlotOf returns a variable that lives as long as the request to which ctx belongs, or nil if ctx
// does not belong to a request. Package validation stores the state of the request's hooks in it.
func SlotOf(ctx context.Context) *atomic.Value {
	slot, _ := ctx.Value(slotKey{}).(*atomic.Value)
	return slot
}
