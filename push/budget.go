package push

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/panics"
)

const (
	// A read holds whole entities, whose size is not known in advance, so reads are limited in
	// number instead of bytes.
	maxNodeReads = 4
	maxAppReads  = 2
	// maxPartialDeliveries limits the partially sent multipart messages for which a node remembers
	// how many parts the push service has accepted.
	maxPartialDeliveries = 100_000
	// maxWebSends limits the Web Push requests of a node. Tenants choose their servers, each of which
	// can fill several hundred kilobytes of TLS and HTTP/2 buffers.
	maxWebSends    = 256
	lowMemorySends = 2 // limit on the sends of a node while memory is low

	itemBytes        = 4 << 10 // estimated size of a claimed delivery without its token and payload
	payloadCopies    = 4       // estimated size of a translated payload, relative to its source
	maxEscapeGrowth  = 6       // maximum factor by which JSON encoding enlarges a string
	memoryRetryDelay = 100 * time.Millisecond
)

// budget divides a resource of the node among applications. An application may take more only while
// it holds less than remains free. It therefore gets about half at most, and competing applications
// converge on equal shares. A budget is safe for concurrent use.
type budget struct {
	mu   sync.Mutex
	free int
	held map[entity.AppID]int
}

func newBudget(limit int) *budget { return &budget{free: limit, held: map[entity.AppID]int{}} }

// room returns the amount by which the application is below its current share.
func (b *budget) room(app entity.AppID) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.free - b.held[app]
}

// add charges n to the application, or refunds it if n is negative. The caller checks room first.
// The charge may exceed the room, so that no delivery is too large to be sent.
func (b *budget) add(app entity.AppID, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.free -= n
	if b.held[app] += n; b.held[app] == 0 {
		delete(b.held, app)
	}
}

// hasMemory reports whether the pool may claim another delivery. The pool must hold less than its
// application has left, so that an unresponsive notifier leaves memory for the others.
func (p *pool) hasMemory() bool { return p.bytes < p.e.memory.room(p.queue.app) }

// awaitMemory reports whether the pool must postpone claims until p.memoryRetry. The delay is
// random and also applies to the pool that took the last bytes, so that every waiting pool has the
// same chance of getting the memory that is released next.
func (p *pool) awaitMemory(now time.Time) bool {
	if !now.Before(p.memoryRetry) && !p.hasMemory() {
		p.memoryRetry = now.Add(time.Millisecond + rand.N(memoryRetryDelay))
	}
	return now.Before(p.memoryRetry)
}

// charge records a claim and reserves memory for the item and its receipt until releaseClaims.
func (p *pool) charge(it *item, n *preparedNotification) {
	text := len(it.registration.token.Display)
	if it.route != nil {
		text += len(it.route.name)
	}
	size := itemBytes + n.bytes + len(it.registration.token.Text) + (1+maxEscapeGrowth)*text
	p.claimed[it.deliveryKey] = size
	p.load[it.notification]++
	p.bytes += size
	p.e.memory.add(p.queue.app, size)
}

// sendPermit records the limits of the node that a send counts against.
type sendPermit struct{ slot, web bool }

// acquireSend reports whether the limits of the node allow another send. If so, the caller must
// pass the permit to releaseSend.
func (p *pool) acquireSend() (sendPermit, bool) {
	permit := sendPermit{slot: p.inFlight >= reservedInFlight, web: p.route.kind == provider.WebPush}
	if permit.web && p.inFlight >= p.e.webSends.room(p.queue.app) {
		return permit, false
	}
	if permit.slot {
		select {
		case p.e.slots <- struct{}{}:
		default:
			return permit, false
		}
	}
	if permit.web {
		p.e.webSends.add(p.queue.app, 1)
	}
	if low := p.e.cfg.LowMemory(); p.e.sends.Add(1) > lowMemorySends && low {
		p.releaseSend(permit)
		return permit, false
	}
	return permit, true
}

func (p *pool) releaseSend(permit sendPermit) {
	p.e.sends.Add(-1)
	if permit.slot {
		<-p.e.slots
	}
	if permit.web {
		p.e.webSends.add(p.queue.app, -1)
	}
}

// setAccepted remembers how many parts of a message have been accepted, if the application has room
// for another entry. A count of 0 removes the entry.
func (p *pool) setAccepted(at deliveryKey, parts int) {
	before := len(p.accepted)
	if parts == 0 {
		delete(p.accepted, at)
	} else if p.accepted[at] > 0 || p.e.partials.room(p.queue.app) > 0 {
		p.accepted[at] = parts
	}
	if n := len(p.accepted) - before; n != 0 {
		p.e.partials.add(p.queue.app, n)
	}
}

// limitRead calls read within the limits on concurrent reads. The function must not wait for Raft
// or the network, and must not retain the entities that it reads.
func (l *appQueue) limitRead(ctx context.Context, read func() error) error {
	return panics.Catch(l.e.log, "push scan", func() error {
		return withSlot(ctx, l.reads, func() error { return withSlot(ctx, l.e.reads, read) })
	})
}

func withSlot(ctx context.Context, slots chan struct{}, f func() error) error {
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
		return f()
	case <-ctx.Done():
		return ctx.Err()
	}
}
