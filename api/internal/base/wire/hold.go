package wire

import (
	"context"
	"sync"

	"github.com/trellisdb/trellis/internal/fairshare"
)

// heldValues records the shared values that requests keep in memory.
type heldValues struct {
	mu      sync.Mutex
	charges map[any]*heldCharge
}

type heldCharge struct {
	client fairshare.Client
	size   int64
	refs   int
}

// Hold charges a value of the given size, identified by a pointer, until the request of ctx
// finishes. Use it for a cached value, which a request can keep after the cache has dropped it.
// Concurrent requests share one charge, which the first one pays. Hold does nothing if ctx has no
// request, and returns an Overloaded error if the memory is not available.
func Hold(ctx context.Context, value any, size int) error {
	r := RequestIn(ctx)
	if r == nil {
		return nil
	}
	held := &r.limits.held
	held.mu.Lock()
	defer held.mu.Unlock()
	charge := held.charges[value]
	if charge == nil {
		charge = &heldCharge{client: r.client(), size: int64(size)}
		if !r.limits.Bodies.Take(charge.client, charge.size) {
			r.limits.Stats.Denied.Add(1)
			return overloaded("the working memory of the request")
		}
		if held.charges == nil {
			held.charges = map[any]*heldCharge{}
		}
		held.charges[value] = charge
	}
	charge.refs++
	r.budget.held = append(r.budget.held, value)
	return nil
}

// releaseHeld ends the request's part in the charges of [Hold].
func (r *Request) releaseHeld() {
	if len(r.budget.held) == 0 {
		return
	}
	held := &r.limits.held
	held.mu.Lock()
	defer held.mu.Unlock()
	for _, value := range r.budget.held {
		charge := held.charges[value]
		if charge.refs--; charge.refs == 0 {
			r.limits.Bodies.Release(charge.client, charge.size)
			delete(held.charges, value)
		}
	}
	r.budget.held = nil
}
