package links

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// doubler is a fake RPC that responds to each request with twice the request's value. Calls block
// until the test releases them.
type doubler struct {
	gate  chan struct{}
	mu    sync.Mutex
	sizes []int
	most  atomic.Int32
	now   atomic.Int32
}

func (d *doubler) call(ctx context.Context, qs []int) ([]int, error) {
	d.most.Store(max(d.most.Load(), d.now.Add(1)))
	defer d.now.Add(-1)
	d.mu.Lock()
	d.sizes = append(d.sizes, len(qs))
	d.mu.Unlock()
	select {
	case <-d.gate:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	out := make([]int, len(qs))
	for i, q := range qs {
		if q < 0 {
			return nil, errors.New("negative")
		}
		out[i] = 2 * q
	}
	return out, nil
}

func (d *doubler) coalescer(calls, count int) *coalescer[int, int] {
	return &coalescer[int, int]{call: d.call, maxCalls: calls, maxBatch: count, timeout: time.Minute}
}

// TestCoalescerBatchesRequests verifies that each caller receives its own response, and that
// requests queued during a call share the next call, up to the batch limit.
func TestCoalescerBatchesRequests(t *testing.T) {
	d := &doubler{gate: make(chan struct{})}
	c := d.coalescer(2, 10)
	defer c.close()
	var wg sync.WaitGroup
	for q := range 42 {
		wg.Go(func() {
			a, err := c.do(t.Context(), nil, q)
			if err != nil || a != 2*q {
				t.Errorf("response to request %d = %d, %v", q, a, err)
			}
		})
	}
	waittest.Until(t, "all are in the first two calls or wait", func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		submitted := 0
		for _, n := range d.sizes {
			submitted += n
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		return submitted+len(c.mu.waiting) == 42
	})
	close(d.gate)
	wg.Wait()
	if d.most.Load() > 2 {
		t.Errorf("%d calls at a time, want 2 at most", d.most.Load())
	}
	for _, n := range d.sizes {
		if n > 10 {
			t.Errorf("call contains %d requests, want at most 10", n)
		}
	}
	if len(d.sizes) > 2+4 { // The first two requests take one call each, and the other 40 fit in four batches.
		t.Errorf("got %d calls for 42 requests", len(d.sizes))
	}
}

func TestCoalescerLimitsBatchSize(t *testing.T) {
	d := &doubler{gate: make(chan struct{})}
	close(d.gate)
	c := d.coalescer(1, 10)
	c.size, c.maxSize = func(q int) int { return q }, 100
	defer c.close()
	c.mu.waiting = []pendingRequest[int, int]{{request: 500}, {request: 60}, {request: 40}, {request: 1}}
	for i := range c.mu.waiting {
		c.mu.waiting[i].callback = func(int, error) {}
	}
	c.mu.calling = 1
	c.mu.closed = true // Make c.run return after it has sent the queued requests.
	c.run()
	if got := d.sizes; len(got) != 3 || got[0] != 1 || got[1] != 2 || got[2] != 1 {
		t.Errorf("batch sizes = %v, want 1 (oversized request), 2 and 1", got)
	}
}

// TestCoalescerErrors verifies that a failed call fails every request in its batch, that a canceled
// caller returns without waiting, and that a closed coalescer rejects requests.
func TestCoalescerErrors(t *testing.T) {
	d := &doubler{gate: make(chan struct{})}
	c := d.coalescer(1, 10)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.do(ctx, nil, 1); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled request: %v", err)
	}
	useless := make(chan struct{})
	close(useless)
	if _, err := c.do(t.Context(), useless, 1); !fault.Is(err, fault.NoQuorum) {
		t.Errorf("abandoned request: got %v, want NoQuorum", err)
	}
	close(d.gate)
	if _, err := c.do(t.Context(), nil, -1); err == nil {
		t.Error("error from the call was not propagated")
	}
	c.close()
	if _, err := c.do(t.Context(), nil, 1); !fault.Is(err, fault.Stopping) {
		t.Errorf("closed: %v", err)
	}
}

func TestCoalescerDropsAbandonedRequests(t *testing.T) {
	c := new(doubler).coalescer(0, 10) // It never sends a request.
	c.submit(1, nil, func(int, error) {})
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.do(ctx, nil, 2); err == nil || len(c.mu.waiting) != 1 || c.mu.waiting[0].request != 1 {
		t.Errorf("got error %v and %d queued requests, want only the first request", err, len(c.mu.waiting))
	}
}
