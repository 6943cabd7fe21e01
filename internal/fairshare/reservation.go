package fairshare

import "context"

// A Reservation is a portion of a [Pool] that one operation holds and resizes as it proceeds. It is
// not safe for concurrent use.
type Reservation struct {
	pool      *Pool
	client    Client
	allowance int64
	taken     int64
}

// Reserve returns an empty reservation for client h. The allowance argument is the number of units
// to which the reservation can grow without drawing on the pool, so small operations never take the
// pool's lock and never fail. Because the pool does not count those units, the caller must limit
// the number of concurrent operations.
func (p *Pool) Reserve(h Client, allowance int) Reservation {
	return Reservation{pool: p, client: h, allowance: int64(allowance)}
}

// Size returns the number of units that the operation may use.
func (r *Reservation) Size() int { return int(r.allowance + r.taken) }

// Grow extends the reservation to at least n units and reports whether the client's share allowed
// it. Grow does not block.
func (r *Reservation) Grow(n int) bool {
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
func (r *Reservation) Wait(ctx context.Context, n int) bool {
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
func (r *Reservation) Shrink(n int) {
	if excess := min(r.taken, int64(r.Size()-n)); excess > 0 {
		r.pool.Release(r.client, excess)
		r.taken -= excess
	}
}

// Move transfers the reserved units to the returned reservation and leaves r empty.
func (r *Reservation) Move() Reservation {
	moved := *r
	r.taken = 0
	return moved
}

// Release returns all units to the pool. The reservation remains usable.
func (r *Reservation) Release() { r.Shrink(0) }
