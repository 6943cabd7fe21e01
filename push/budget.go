package push

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/push/provider"
)

const (
	// maxPartialDeliveries limits the partially sent multipart messages for which a pool remembers
	// how many parts the push service has accepted.
	maxPartialDeliveries = 50_000

	// webSendBytes is the memory for a Web Push request. Tenants choose their servers, each of which
	// can fill the buffers of TLS and HTTP/2.
	webSendBytes = 384 << 10

	poolBytes        = 128 << 10 // estimated size of an idle pool and its connection
	partialBytes     = 64        // size of an entry of pool.accepted
	itemBytes        = 4 << 10   // estimated size of a claimed delivery without its token and payload
	payloadCopies    = 4         // estimated size of a translated payload, relative to its source
	maxEscapeGrowth  = 6         // maximum factor by which JSON encoding enlarges a string
	memoryRetryDelay = 500 * time.Millisecond
)

// maxClaimBytes returns the size of the claims at which the pool stops claiming, so that an
// unresponsive notifier leaves memory for the application's other work.
func (p *pool) maxClaimBytes() int { return min(p.budget.Limit()/8, 16<<20) }

// hasMemory reports whether the pool may try to claim another delivery.
func (p *pool) hasMemory() bool { return p.bytes < p.maxClaimBytes() }

// admit charges a new pool, and reports whether it succeeded. Some memory for claims must also be
// free, because pools that cannot send anything could otherwise fill the application's share.
func (p *pool) admit() bool {
	headroom := p.maxClaimBytes() / 4
	if !p.budget.TryCharge(poolBytes + headroom) {
		return false
	}
	p.budget.Release(headroom)
	return true
}

// charge records a claim, and charges the item and its receipt until releaseClaims. It does not
// wait, because only the pool's goroutine releases claims. If the application's share is exhausted,
// charge returns false and postpones further claims by a random delay, so that each pool has the
// same chance of getting the memory that is released next.
func (p *pool) charge(it *item, n *preparedNotification) bool {
	text := len(it.registration.token.Display)
	if it.route != nil {
		text += len(it.route.name)
		if it.route.kind == provider.WebPush {
			it.sendBytes = webSendBytes
		}
	}
	size := itemBytes + it.sendBytes + n.bytes + len(it.registration.token.Text) + (1+maxEscapeGrowth)*text
	if !p.budget.TryCharge(size) {
		p.memoryRetry = time.Now().Add(time.Millisecond + rand.N(memoryRetryDelay))
		p.queue.noteShortage()
		return false
	}
	p.claimed[it.deliveryKey] = size
	p.load[it.notification]++
	p.bytes += size
	return true
}

// shrinkClaim removes n bytes from a claim, but not from the pool's budget.
func (p *pool) shrinkClaim(at deliveryKey, n int) {
	p.claimed[at] -= n
	p.bytes -= n
}

// releaseSend releases the slot and the buffers of a completed send.
func (p *pool) releaseSend(r sendResult) {
	if r.hasSlot {
		p.engine.slots.Release(p.budget.Client(), 1)
	}
	p.shrinkClaim(r.item.deliveryKey, r.item.sendBytes)
	p.budget.Release(r.item.sendBytes)
	r.item.sendBytes = 0
}

// setAccepted remembers how many parts of a claimed message have been accepted. The entry keeps a
// part of the claim's charge. A count of 0 removes the entry.
func (p *pool) setAccepted(at deliveryKey, parts int) {
	switch known := p.accepted[at] > 0; {
	case known && parts == 0:
		delete(p.accepted, at)
		p.budget.Release(partialBytes)
	case known:
		p.accepted[at] = parts
	case parts > 0 && len(p.accepted) < maxPartialDeliveries:
		p.accepted[at] = parts
		p.shrinkClaim(at, partialBytes)
	}
}

// limitRead calls read in a CPU slot, which limits the entities that are in memory at a time. The
// function must use its context for queries, must not wait for Raft or the network, and must not
// retain the entities that it reads.
func (l *appQueue) limitRead(ctx context.Context, read func(context.Context) error) error {
	budget := l.newBudget()
	defer budget.Close()
	budget.Begin()
	defer budget.End()
	if err := budget.Acquire(ctx); err != nil {
		return err
	}
	return panics.Catch(l.engine.log, "push scan", func() error { return read(fairshare.WithBudget(ctx, budget)) })
}
