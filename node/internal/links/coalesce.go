package links

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
)

// requestQueue hides a [coalescer], whose methods every package that can reach a [Link] would
// otherwise compile again.
type requestQueue[Q, A any] interface {
	submit(q Q, id any, callback func(A, error))
	do(ctx context.Context, leaderChanged <-chan struct{}, q Q) (A, error)
	close()
}

// coalescer combines requests of type Q for a single remote node into batched RPC calls. Requests
// that arrive while calls are in flight are sent together in the next call. A coalescer is safe for
// concurrent use.
type coalescer[Q, A any] struct {
	call     func(context.Context, []Q) ([]A, error)
	size     func(Q) int   // returns the size of a request; may be nil
	maxCalls int           // maximum number of concurrent calls
	maxBatch int           // maximum number of requests per call
	maxSize  int           // maximum total size of the requests in a call; a larger request is sent in its own call
	timeout  time.Duration // timeout for each call

	running sync.WaitGroup
	mu      struct {
		sync.Mutex
		waiting []pendingRequest[Q, A]
		calling int // number of goroutines that are sending RPCs
		// parked holds one wake-up channel for each idle goroutine. Goroutines are reused because a
		// new goroutine would have to grow its stack again.
		parked []chan struct{}
		closed bool
	}
}

type pendingRequest[Q, A any] struct {
	request  Q
	callback func(A, error) // called once with the response, unless withdrawn; must not block
	id       any            // identifies the request for withdraw; may be nil
}

// maxWaiting is the maximum number of requests that a coalescer queues.
const maxWaiting = 16384

// submit queues the request q. The callback receives the response and may be called before submit
// returns.
func (c *coalescer[Q, A]) submit(q Q, id any, callback func(A, error)) {
	c.mu.Lock()
	var rejection error
	switch {
	case c.mu.closed:
		rejection = replica.Stopping()
	case len(c.mu.waiting) >= maxWaiting:
		rejection = fault.New(fault.Overloaded, "too many requests queued for another node; try again")
	}
	if rejection != nil {
		c.mu.Unlock()
		var none A
		callback(none, rejection)
		return
	}
	c.mu.waiting = append(c.mu.waiting, pendingRequest[Q, A]{q, callback, id})
	c.addCaller()
	c.mu.Unlock()
}

// addCaller wakes an idle goroutine, or starts a new one, to send the queued requests. It does
// nothing if the limit on concurrent RPCs has been reached. c.mu must be held.
func (c *coalescer[Q, A]) addCaller() {
	if c.mu.closed || c.mu.calling >= c.maxCalls {
		return
	}
	c.mu.calling++
	if last := len(c.mu.parked) - 1; last >= 0 {
		c.mu.parked[last] <- struct{}{}
		c.mu.parked = c.mu.parked[:last]
	} else {
		c.running.Go(c.run)
	}
}

// do sends the request q and waits for the response. It returns early with an error if ctx is
// canceled or if leaderChanged is closed, which signals that the target node is no longer the
// leader.
func (c *coalescer[Q, A]) do(ctx context.Context, leaderChanged <-chan struct{}, q Q) (A, error) {
	type result struct {
		response A
		err      error
	}
	done := make(chan result, 1)
	c.submit(q, done, func(a A, err error) { done <- result{a, err} })
	var none A
	select {
	case r := <-done:
		return r.response, r.err
	case <-leaderChanged:
		c.withdraw(done)
		return none, fault.New(fault.NoQuorum, "partition leader changed; try again")
	case <-ctx.Done():
		c.withdraw(done)
		return none, context.Cause(ctx)
	}
}

// withdraw drops a request if it is still queued, because its caller no longer reserves its memory.
func (c *coalescer[Q, A]) withdraw(id any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.waiting = slices.DeleteFunc(c.mu.waiting, func(r pendingRequest[Q, A]) bool { return r.id == id })
}

// run sends batches of queued requests until the coalescer is closed.
func (c *coalescer[Q, A]) run() {
	wake := make(chan struct{}, 1)
	for {
		batch := c.take(wake)
		if batch == nil {
			if _, more := <-wake; !more {
				return
			}
			continue
		}
		requests := make([]Q, len(batch))
		for i := range batch {
			requests[i] = batch[i].request
		}
		ctx, cancel := context.WithTimeout(context.Background(), c.timeout)
		responses, err := c.call(ctx, requests)
		cancel()
		for i := range batch {
			var a A
			if err == nil {
				a = responses[i]
			}
			batch[i].callback(a, err)
		}
	}
}

// take dequeues the requests for the next RPC. If the queue is empty, it returns nil, and the
// caller must wait on the channel that it passed to take. That channel receives a value when a
// request arrives and is closed when the coalescer closes.
func (c *coalescer[Q, A]) take(wake chan struct{}) []pendingRequest[Q, A] {
	c.mu.Lock()
	defer c.mu.Unlock()
	n, size := 0, 0
	for n < len(c.mu.waiting) && n < c.maxBatch {
		if c.size != nil {
			size += c.size(c.mu.waiting[n].request)
			if n > 0 && size > c.maxSize {
				break
			}
		}
		n++
	}
	if n == 0 {
		c.mu.calling--
		if c.mu.closed {
			close(wake)
		} else {
			c.mu.parked = append(c.mu.parked, wake)
		}
		return nil
	}
	batch := append([]pendingRequest[Q, A](nil), c.mu.waiting[:n]...)
	rest := copy(c.mu.waiting, c.mu.waiting[n:])
	clear(c.mu.waiting[rest:])
	c.mu.waiting = c.mu.waiting[:rest]
	return batch
}

// close rejects new requests and waits for in-flight calls to finish.
func (c *coalescer[Q, A]) close() {
	c.mu.Lock()
	c.mu.closed = true
	for _, wake := range c.mu.parked {
		close(wake)
	}
	c.mu.parked = nil
	c.mu.Unlock()
	c.running.Wait()
}
