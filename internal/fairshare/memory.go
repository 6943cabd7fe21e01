package fairshare

import (
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
)

// These are the shares of the memory pool. Each is larger than the previous one, so that started
// work can grow after new work has had to wait, and can finish after all of it has had to wait.
var (
	admitShare  = weights{5, 5, 5} // 35% for one client, 62% for one tenant
	growShare   = weights{4, 4, 4} // 40% and 67%
	finishShare = weights{3, 2, 1} // 57% for one client; only one budget of each tenant may use it
)

const (
	// lowMemoryDivisor determines the part of the pool that counts as free while the heap is full.
	lowMemoryDivisor = 16
	// starvationTime is the wait after which the new work of a light client may use finishShare.
	starvationTime = 3 * time.Second
	// dispatchDelay is the time for which releases are collected before the waiters are checked.
	dispatchDelay = 4 * time.Millisecond
	// dispatchInterval is the longest time between two checks. The heap can shrink without a release.
	dispatchInterval = 100 * time.Millisecond
)

// ErrNoMemory is the error of a charge that has stopped waiting for memory.
var ErrNoMemory error = fault.New(fault.Overloaded, "not enough memory for the request; retry later")

// A claim is a budget's request for more memory.
type claim struct {
	budget *ResourceBudget
	bytes  int64
	isNew  bool      // whether the work has yet to be admitted
	queued time.Time // zero until the claim waits
	done   chan bool // receives whether a waiting claim was granted; has a buffer of one
}

func (c *claim) isOverdue() bool { return !c.queued.IsZero() && time.Since(c.queued) > starvationTime }

// finisher is a budget that may exceed its share until it has released the additional memory.
type finisher struct {
	budget *ResourceBudget
	base   int64 // bytes that it held before
}

// dispatcher is the state of a [Pool] that budgets charge. The pool's mutex guards it.
type dispatcher struct {
	claims    []*claim            // started work before new work, and otherwise the oldest budget first
	finishers map[tenant]finisher // may use finishShare
	overdraft finisher            // may exceed the pool
	budgets   uint64              // number of budgets that have made a claim
	timer     *time.Timer
	soon      bool // whether the timer is set to dispatchDelay
}

// grant adds a claim to its budget if a share allows it.
func (p *Pool) grant(c *claim, lowMemory bool) bool {
	share := growShare
	if c.isNew {
		share = admitShare
	}
	allowed := p.fits(c.budget.client, c.bytes, share, lowMemory) || p.mayFinish(c)
	if !allowed && !lowMemory {
		allowed = p.mayOverdraw(c)
	}
	if !allowed {
		return false
	}
	p.resize(c.budget, c.bytes)
	return true
}

// mayFinish makes the claim's budget the finisher of its tenant, unless another budget depends on
// that role. It reports whether the claim then fits.
func (p *Pool) mayFinish(c *claim) bool {
	b, large := c.budget, p.size/8
	t := b.client.tenant()
	needed := c.bytes
	if c.isNew {
		// New work gets this share only if it might otherwise never start, and if it can then grow.
		needed = min(c.bytes*3/2, int64(b.Limit()))
		isStarved := (c.bytes > large || c.isOverdue()) && p.usage.heldBy(b.client) <= large
		if (!isStarved && p.usage.byTenant[t] > large/4) || p.usage.group(b.client)+needed > p.size*3/4 {
			return false
		}
	}
	f, taken := p.finishers[t]
	if taken && f.budget != b && !p.fits(f.budget.client, 0, admitShare, p.wasLow) {
		return false
	}
	// Otherwise one tenant's full share would block the large requests of all others indefinitely.
	isAlone := p.usage.group(b.client)-b.used.Load() <= large/4
	mayExceed := isAlone && (c.isOverdue() || f.budget == b) && p.free()-c.bytes >= large/2
	if !mayExceed && !p.fits(b.client, needed, finishShare, false) {
		return false
	}
	if f.budget != b {
		p.finishers[t] = finisher{b, b.used.Load()}
	}
	return true
}

// mayOverdraw lets one budget at a time exceed the pool, if its claim has starved because of other
// networks and tenants. Their memory can be idle for longer than the claim can wait. A budget loses
// this role to the next one once the pool can cover it.
func (p *Pool) mayOverdraw(c *claim) bool {
	b, own := c.budget, c.budget.used.Load()
	isLight := p.usage.bySite[b.client.address().site()]-own <= p.size/32 && p.usage.byTenant[b.client.tenant()]-own <= p.size/2
	isBlocked := p.usage.total-p.usage.byOrigin[b.client.origin()] > p.size/4
	isAvailable := p.overdraft.budget == nil || (p.overdraft.budget != b && p.usage.total <= p.size-p.size/16)
	if isAvailable && isLight && isBlocked && c.isOverdue() {
		p.overdraft = finisher{b, own}
	}
	return p.overdraft.budget == b
}

// free returns the number of available units. The overdraft does not reduce them.
func (p *Pool) free() int64 {
	free := p.size - p.usage.total
	if o := p.overdraft; o.budget != nil {
		free += o.budget.used.Load() - o.base
	}
	return free
}

// Idle reports that the budget's work is about to wait for another system. If the budget is its
// tenant's finisher only because other clients have reduced its share, it gives up that role, so
// that the tenant's other started work does not have to wait as long.
func (b *ResourceBudget) Idle() {
	if b.resources == nil {
		return
	}
	p, _ := b.lock()
	defer p.mu.Unlock()
	t := b.client.tenant()
	held := p.usage.heldBy(b.client)
	fitsAlone := held*(growShare.client+growShare.origin+growShare.group) <= 8*(p.size-held)
	if p.finishers[t].budget == b && fitsAlone && p.fits(b.client, p.size/16, finishShare, false) {
		delete(p.finishers, t)
		p.dispatchSoon()
	}
}

// resize adds n bytes, which may be negative, to a budget.
func (p *Pool) resize(b *ResourceBudget, n int64) {
	p.add(b.client, n)
	used := b.used.Add(n)
	if f := p.finishers[b.client.tenant()]; f.budget == b && used <= f.base {
		delete(p.finishers, b.client.tenant())
	}
	if p.overdraft.budget == b && used <= p.overdraft.base {
		p.overdraft = finisher{}
	}
}

func (p *Pool) enqueue(c *claim) {
	c.queued = time.Now()
	c.done = make(chan bool, 1)
	i := sort.Search(len(p.claims), func(i int) bool {
		other := p.claims[i]
		if other.isNew != c.isNew {
			return other.isNew
		}
		return other.budget.number > c.budget.number
	})
	p.claims = slices.Insert(p.claims, i, c)
	p.dispatchSoon()
}

// reject ends the wait of a claim, unless it has already ended.
func (p *Pool) reject(c *claim) {
	if i := slices.Index(p.claims, c); i >= 0 {
		p.claims = slices.Delete(p.claims, i, i+1)
		c.done <- false
	}
}

func (p *Pool) dispatchSoon() {
	if p.soon || len(p.claims) == 0 {
		return
	}
	p.soon = true
	if p.timer == nil {
		p.timer = time.AfterFunc(dispatchDelay, p.dispatch)
	} else {
		p.timer.Reset(dispatchDelay)
	}
}

// dispatch grants the waiting claims that fit. It runs periodically while any claim waits.
func (p *Pool) dispatch() {
	low := p.lock()
	defer p.mu.Unlock()
	p.claims = slices.DeleteFunc(p.claims, func(c *claim) bool {
		closed := c.budget.closed.Load()
		if !closed && !p.grant(c, low) {
			return false
		}
		c.done <- !closed
		return true
	})
	p.breakDeadlocks()
	p.soon = false
	if len(p.claims) > 0 {
		p.timer.Reset(dispatchInterval)
	}
}

// breakDeadlocks finds each tenant whose waiting work holds so much memory that none of it can
// finish, and rejects the claim of its largest budget other than the one that is next.
func (p *Pool) breakDeadlocks() {
	holders := map[tenant][]*claim{}
	for _, c := range p.claims {
		if t := c.budget.client.tenant(); c.budget.used.Load() > 0 && !c.isNew {
			holders[t] = append(holders[t], c)
		}
	}
	for t, claims := range holders {
		next := 0
		if f, ok := p.finishers[t]; ok {
			next = slices.IndexFunc(claims, func(c *claim) bool { return c.budget == f.budget })
		}
		if next < 0 || len(claims) == 1 {
			continue
		}
		needed := claims[next].bytes
		for _, c := range claims {
			needed += c.budget.used.Load()
		}
		if needed > p.size/2 {
			others := slices.Delete(claims, next, next+1)
			p.reject(slices.MaxFunc(others, func(a, b *claim) int { return cmp.Compare(a.budget.used.Load(), b.budget.used.Load()) }))
		}
	}
}
