package fairshare

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
)

// A OldReservation is a portion of a [Pool] that one operation holds and resizes as it proceeds. It is
// not safe for concurrent use.
type OldReservation struct {
	pool      *Pool
	client    Client
	allowance int64
	taken     int64
}

// Reserve returns an empty reservation for client h. The allowance argument is the number of units
// to which the reservation can grow without drawing on the pool, so small operations never take the
// pool's lock and never fail. Because the pool does not count those units, the caller must limit
// the number of concurrent operations.
func (p *Pool) Reserve(h Client, allowance int) OldReservation {
	return OldReservation{pool: p, client: h, allowance: int64(allowance)}
}

// Size returns the number of units that the operation may use.
func (r *OldReservation) Size() int { return int(r.allowance + r.taken) }

// Grow extends the reservation to at least n units and reports whether the client's share allowed
// it. Grow does not block.
func (r *OldReservation) Grow(n int) bool {
	more := int64(n - r.Size())
	if more <= 0 {
		return true
	}
	if !r.pool.Take(r.client, more) {
		return false
	}
	r.taken += more
	return true
}

// Wait releases the reservation and then blocks until it can reserve n units. It returns false if
// ctx is canceled first.
func (r *OldReservation) Wait(ctx context.Context, n int) bool {
	r.Release()
	more := int64(n) - r.allowance
	if more <= 0 {
		return true
	}
	if !r.pool.Wait(ctx, r.client, more) {
		return false
	}
	r.taken = more
	return true
}

// Shrink reduces the reservation to at most n units.
func (r *OldReservation) Shrink(n int) {
	if excess := min(r.taken, int64(r.Size()-n)); excess > 0 {
		r.pool.Release(r.client, excess)
		r.taken -= excess
	}
}

// Move transfers the reserved units to the returned reservation and leaves r empty.
func (r *OldReservation) Move() OldReservation {
	moved := *r
	r.taken = 0
	return moved
}

// Release returns all units to the pool. The reservation remains usable.
func (r *OldReservation) Release() { r.Shrink(0) }

const (
	minBackoff = 2 * time.Millisecond
	maxBackoff = time.Second
)

// Wait is like [Pool.Take], but retries with exponential backoff until the client's share allows n
// more units. It returns false if ctx is canceled first. To avoid a deadlock, the caller must not
// hold other units of the pool for the same operation.
//
// Waiters are not queued. The fair-share limit already keeps units free for light users, and a
// queue would force [Pool.Release] to check every waiter.
func (p *Pool) Wait(ctx context.Context, h Client, n int64) bool {
	taken := false
	Retry(ctx, func() bool {
		taken = p.Take(h, n)
		return taken
	})
	return taken
}

// Retry calls take with exponential backoff until it succeeds. It returns false if ctx is canceled
// first.
func Retry(ctx context.Context, take func() bool) bool {
	for retry := 0; !take(); retry++ {
		delay := backoff.Delay(minBackoff, maxBackoff, retry)
		if !backoff.Sleep(ctx, delay/2+rand.N(delay/2)) {
			return false
		}
	}
	return true
}

func NewPoolWithMinShare(size, minShare int64) *Pool { return NewPool(max(size, 2*minShare)) }
func (p *Pool) SuspendWhile(condition func() bool)   { p.lowMemory = condition }
func (p *Pool) UsedByOthers(h Client) int64          { return p.Used() - p.UsedBy(h) }
