package throttle

import (
	"context"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
)

// Window is a fixed-window rate limiter for IP addresses. An address that reaches the limit is
// blocked for the length of one window. A Window tracks a bounded number of addresses and is safe
// for concurrent use.
type Window struct {
	limit int
	span  time.Duration
	max   int
	mu    struct {
		sync.Mutex
		counts map[fairshare.Client]windowCount
	}
}

// windowCount is the number of events from one IP address in its current window.
type windowCount struct {
	start time.Time
	count int
}

// NewWindow returns a Window that allows up to limit events from each IP address in each period of
// length span. It tracks at most max addresses.
func NewWindow(limit int, span time.Duration, max int) *Window {
	w := &Window{limit: limit, span: span, max: max}
	w.mu.counts = make(map[fairshare.Client]windowCount)
	return w
}

// Check returns a TooManyRequests error if the client's IP address is blocked.
func (w *Window) Check(ctx context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.mu.counts[fairshare.Site(auth.AddressOf(ctx))]; s.count >= w.limit && time.Since(s.start) < w.span {
		return fault.New(fault.TooManyRequests, "too many requests; try again later")
	}
	return nil
}

// Count records one event for the client's IP address. Internal requests have no address and are
// not counted.
func (w *Window) Count(ctx context.Context) {
	from := fairshare.Site(auth.AddressOf(ctx))
	now := time.Now()
	if from == (fairshare.Client{}) {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	s, known := w.mu.counts[from]
	if !known {
		evictIfFull(w.mu.counts, w.max)
	}
	if now.Sub(s.start) >= w.span {
		s = windowCount{start: now}
	}
	s.count++
	if s.count == w.limit {
		s.start = now // Restart the window so that the block lasts for its full length.
	}
	w.mu.counts[from] = s
}
