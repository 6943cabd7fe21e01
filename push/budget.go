package push

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// A read holds whole entities, whose size is not known in advance, so reads are limited in
	// number instead of bytes.
	maxNodeReads = 4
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

// tenant identifies the application that is charged for a resource. Applications whose organization
// is unknown share the zero organization.
type tenant struct {
	organization entity.ID
	app          entity.AppID
}

// budget divides a resource of the node among organizations and their applications. An application
// may take more only while its own amount, plus half of the amount held by the rest of its
// organization, is less than remains free. An application therefore gets about half at most, and an
// organization about two thirds. A budget is safe for concurrent use.
type budget struct {
	limit int

	mu             sync.Mutex
	free           int
	byOrganization map[entity.ID]int
	byTenant       map[tenant]int
	waiters        []*budgetWaiter // oldest first; none of them has room
}

// budgetWaiter is a blocked call of [budget.acquire].
type budgetWaiter struct {
	tenant  tenant
	granted chan struct{}
}

func newBudget(limit int) *budget {
	return &budget{limit: limit, free: limit, byOrganization: map[entity.ID]int{}, byTenant: map[tenant]int{}}
}

// used returns the amount that all tenants hold.
func (b *budget) used() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.limit - b.free
}

// room returns the amount by which the tenant is below its current share.
func (b *budget) room(t tenant) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.roomLocked(t)
}

func (b *budget) roomLocked(t tenant) int {
	// Round up, so that an organization that holds anything cannot take the last unit.
	return b.free - (b.byOrganization[t.organization]+b.byTenant[t]+1)/2
}

// add charges n to the tenant regardless of its room, or refunds it if n is negative.
func (b *budget) add(t tenant, n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(t, n)
	b.waiters = slices.DeleteFunc(b.waiters, func(w *budgetWaiter) bool {
		if b.roomLocked(w.tenant) <= 0 {
			return false
		}
		b.addLocked(w.tenant, 1)
		close(w.granted)
		return true
	})
}

func (b *budget) addLocked(t tenant, n int) {
	b.free -= n
	if b.byOrganization[t.organization] += n; b.byOrganization[t.organization] == 0 {
		delete(b.byOrganization, t.organization)
	}
	if b.byTenant[t] += n; b.byTenant[t] == 0 {
		delete(b.byTenant, t)
	}
}

// take charges n to the tenant if it has any room, and reports whether it did. The charge may
// exceed the room, so that no delivery is too large to be sent.
func (b *budget) take(t tenant, n int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.roomLocked(t) <= 0 {
		return false
	}
	b.addLocked(t, n)
	return true
}

// acquire charges one unit to the tenant. It waits until the tenant has room or ctx is canceled.
func (b *budget) acquire(ctx context.Context, t tenant) error {
	b.mu.Lock()
	if b.roomLocked(t) > 0 {
		b.addLocked(t, 1)
		b.mu.Unlock()
		return nil
	}
	w := &budgetWaiter{t, make(chan struct{})}
	b.waiters = append(b.waiters, w)
	b.mu.Unlock()
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.waiters, w)
	if i < 0 {
		return nil // The unit was granted concurrently with the cancellation.
	}
	b.waiters = slices.Delete(b.waiters, i, i+1)
	return ctx.Err()
}

// hasMemory reports whether the pool may claim another delivery. The pool must hold less than its
// application has left, so that an unresponsive notifier leaves memory for the others.
func (p *pool) hasMemory() bool { return p.bytes < p.e.memory.room(p.tenant) }

// awaitMemory reports whether the pool must postpone claims until p.memoryRetry. The delay is
// random and also applies to the pool that took the last bytes, so that every waiting pool has the
// same chance of getting the memory that is released next.
func (p *pool) awaitMemory(now time.Time) bool {
	if !now.Before(p.memoryRetry) && !p.hasMemory() {
		p.memoryRetry = now.Add(time.Millisecond + rand.N(memoryRetryDelay))
	}
	return now.Before(p.memoryRetry)
}

// charge records a claim and reserves memory for the item and its receipt until releaseClaims. It
// returns false if another pool has taken the remaining memory since hasMemory was called.
func (p *pool) charge(it *item, n *preparedNotification) bool {
	text := len(it.registration.token.Display)
	if it.route != nil {
		text += len(it.route.name)
	}
	size := itemBytes + n.bytes + len(it.registration.token.Text) + (1+maxEscapeGrowth)*text
	if !p.e.memory.take(p.tenant, size) {
		return false
	}
	p.claimed[it.deliveryKey] = size
	p.load[it.notification]++
	p.bytes += size
	return true
}

// sendPermit records the limits of the node that a send counts against.
type sendPermit struct{ slot, web bool }

// acquireSend reports whether the limits of the node allow another send. If so, the caller must
// pass the permit to releaseSend.
func (p *pool) acquireSend() (sendPermit, bool) {
	if !p.e.cfg.LowMemory() {
		p.e.sends.add(p.tenant, 1)
	} else if !p.e.sends.take(p.tenant, 1) {
		return sendPermit{}, false
	}
	var permit sendPermit
	ok := true
	if p.route.kind == provider.WebPush {
		ok = p.inFlight < p.e.webSends.room(p.tenant) && p.e.webSends.take(p.tenant, 1)
		permit.web = ok
	}
	if ok && p.inFlight >= reservedInFlight {
		ok = p.e.slots.take(p.tenant, 1)
		permit.slot = ok
	}
	if !ok {
		p.releaseSend(permit)
	}
	return permit, ok
}

func (p *pool) releaseSend(permit sendPermit) {
	p.e.sends.add(p.tenant, -1)
	if permit.slot {
		p.e.slots.add(p.tenant, -1)
	}
	if permit.web {
		p.e.webSends.add(p.tenant, -1)
	}
}

// setAccepted remembers how many parts of a message have been accepted, if the application has room
// for another entry. A count of 0 removes the entry.
func (p *pool) setAccepted(at deliveryKey, parts int) {
	before := len(p.accepted)
	if parts == 0 {
		delete(p.accepted, at)
	} else if p.accepted[at] > 0 || p.e.partials.room(p.tenant) > 0 {
		p.accepted[at] = parts
	}
	if n := len(p.accepted) - before; n != 0 {
		p.e.partials.add(p.tenant, n)
	}
}

// limitRead calls read within the limits on concurrent reads. The function must not wait for Raft
// or the network, and must not retain the entities that it reads.
func (l *appQueue) limitRead(ctx context.Context, read func() error) error {
	t := l.tenant()
	if err := l.e.reads.acquire(ctx, t); err != nil {
		return err
	}
	defer l.e.reads.add(t, -1)
	return panics.Catch(l.e.log, "push scan", read)
}
