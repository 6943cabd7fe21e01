package fairshare

import (
	"context"
	"math"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"
)

// Queue limits concurrent work to a fixed number of slots. It serves waiting clients in round-robin
// order, so a client's delay does not depend on how much work other clients have queued. A large
// job can occupy several slots.
//
// Clients share their throughput with other clients that have the same [Site] or application. The
// queue counts the waiting clients with the same site and, separately, those with the same
// application. If the larger count is n, the client is served once every n rounds.
//
// A Queue is safe for concurrent use.
type Queue struct {
	waiting *Pool
	urgent  func() bool  // set by GiveWayTo; may be nil
	denials atomic.Int64 // calls of Enter that returned false

	mu          sync.Mutex
	size        int // total number of slots
	clientLimit int // maximum number of slots per client, which a single large job may exceed
	free        int // number of free slots; negative if the last job took more than were free, or if spare slots are in use
	inUse       map[Client]int
	paused      map[Client]int64 // number of jobs in Pause
	scheduled   []*clientQueue   // queues of the waiting clients, in the order in which they will be served
	queues      map[Client]*clientQueue
	round       int64 // round-robin round in which a slot was last granted

	siteLimit int              // maximum number of slots per site, set by SetStrictLimits; 0 if limits are not strict
	siteInUse map[Client]int64 // slots in use by each site; tracked only with strict limits

	orgLimit int            // maximum number of slots per organization; 0 if there is no limit
	orgInUse map[UUID]int64 // slots in use by each organization; tracked only with a limit

	// These fields are set by AddShortSlots.
	shortSlots, longSlots int
	long                  map[Client]bool // clients that took one of their current slots while they had long jobs

	overruns overruns // see AddSpareSlots

	// bySite and byApp hold the number of waiting clients per site and per application.
	bySite map[Client]int64
	byApp  map[uint32]int64
}

// clientQueue is the FIFO queue of one client's waiters.
type clientQueue struct {
	client  Client
	round   int64 // round-robin round in which the client will next be served
	waiters []waiter
	yielded bool // whether one of the waiters has yielded
}

// waiter is a goroutine that is waiting for slots. Closing its channel wakes it.
type waiter struct {
	ready chan struct{}
	slots int
}

// NewQueue returns a queue with the given number of slots and the given maximum number of waiters.
func NewQueue(size, waiting int) *Queue {
	return &Queue{
		waiting: NewPool(int64(waiting)), size: size, clientLimit: size, free: size, inUse: map[Client]int{}, queues: map[Client]*clientQueue{},
		paused: map[Client]int64{}, bySite: map[Client]int64{}, byApp: map[uint32]int64{},
	}
}

// SetClientLimit limits each client to the given number of slots. Use it for work that cannot be
// preempted, so that one client cannot block the others.
func (q *Queue) SetClientLimit(most int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.clientLimit = most
	q.grant()
}

// SetStrictLimits limits the number of slots per client and per [Site]. Unlike with
// [Queue.SetClientLimit], a job waits if it would exceed a limit. A single oversized job is still
// admitted if its client or site holds no slots. SetStrictLimits must be called before the queue
// is used.
func (q *Queue) SetStrictLimits(client, site int) {
	q.clientLimit, q.siteLimit, q.siteInUse = client, site, map[Client]int64{}
}

// SetOrganizationLimit adds a limit for all clients of one organization; see [Client.For]. Use it
// if an organization can prolong the jobs of its clients, for example with a slow server. The last
// job may exceed the limit, because a strict limit would let the small jobs of one client starve
// the large job of another. The method must be called after [Queue.SetStrictLimits] and before the
// queue is used.
func (q *Queue) SetOrganizationLimit(most int) { q.orgLimit, q.orgInUse = most, map[UUID]int64{} }

// AddShortSlots adds slots that only clients without long jobs can use. A job is long once it has
// yielded. On overloaded CPUs, its time slices last so long that short jobs would fall behind. Call
// AddShortSlots before the queue is used.
func (q *Queue) AddShortSlots(n int) {
	q.shortSlots, q.longSlots, q.long = n, q.free, map[Client]bool{}
	q.size, q.free = q.size+n, q.free+n
}

func (q *Queue) hasLongJobs(h Client) bool {
	return q.shortSlots > 0 && (q.paused[h] > 0 || q.queues[h] != nil && q.queues[h].yielded)
}

// hasLongSlot reports whether a client with long jobs may take a free slot.
func (q *Queue) hasLongSlot() bool {
	held := 0
	for h := range q.long {
		held += q.inUse[h]
	}
	return held < q.longSlots
}

// hasSlotFor reports whether a regular, short or spare slot is available to client h.
func (q *Queue) hasSlotFor(h Client) bool {
	long := q.hasLongJobs(h)
	if spare := q.overruns.spare(); spare > 0 {
		switch held := q.overruns.holders[h.site()]; {
		case held.overrunning:
			return false
		case held.slots == 0:
			// Count long clients instead of their slots, because an overrunning address may also
			// hold the short slots.
			return q.free+spare > 0 && (!long || len(q.long) < q.longSlots+spare)
		}
	}
	return q.free > 0 && (!long || q.hasLongSlot())
}

// allows reports whether client h may take more slots now.
func (q *Queue) allows(h Client, slots int) bool {
	if q.paused[h] >= maxInterleaved || !q.hasSlotFor(h) {
		return false
	}
	if q.siteLimit == 0 {
		return q.inUse[h] < q.clientLimit
	}
	within := func(held, limit int) bool { return held == 0 || held+slots <= limit }
	return within(q.inUse[h], q.clientLimit) && within(int(q.siteInUse[h.address().site()]), q.siteLimit) &&
		(q.orgLimit == 0 || int(q.orgInUse[h.org]) < q.orgLimit)
}

// Enter blocks until client h is granted the given number of slots. It returns false if ctx is
// canceled first. It returns false immediately if h already has more than its fair share of
// waiters. If Enter returns true, the caller must call [Queue.Leave] with the same number of slots.
// A job that requests more slots than the queue has occupies all of them.
func (q *Queue) Enter(ctx context.Context, h Client, slots int) bool {
	q.mu.Lock()
	// Fast path: admit the caller without queuing. This does not overtake any eligible waiter,
	// because a slot remains free only if no waiter is allowed to take it.
	if q.queues[h] == nil && q.allows(h, slots) {
		q.take(h, slots)
		q.mu.Unlock()
		return true
	}
	if !q.waiting.Take(h, 1) {
		q.mu.Unlock()
		q.denials.Add(1)
		return false
	}
	defer q.waiting.Release(h, 1)
	l, ready := q.wait(h, slots, math.MaxInt)
	q.mu.Unlock()

	select {
	case <-ready:
		return true
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if !l.cancel(ready) {
		q.leave(h, slots) // The slots were granted concurrently with the cancellation.
	}
	q.grant() // The canceled waiter may have been blocking a smaller request from the same client.
	q.denials.Add(1)
	return false
}

// Delays reports whether releasing the slots of h could admit a waiter whose site holds none. It
// requires [Queue.SetStrictLimits].
func (q *Queue) Delays(h Client) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return slices.ContainsFunc(q.scheduled, func(l *clientQueue) bool {
		blockedByOrg := q.orgLimit > 0 && int(q.orgInUse[l.client.org]) >= q.orgLimit
		return len(l.waiters) > 0 && q.siteInUse[l.client.address().site()] == 0 && (!blockedByOrg || l.client.org == h.org)
	})
}

// cancel removes a waiter from the queue. It returns false if the waiter has already been granted
// its slots.
func (l *clientQueue) cancel(ready chan struct{}) bool {
	i := slices.IndexFunc(l.waiters, func(o waiter) bool { return o.ready == ready })
	if i >= 0 {
		l.waiters = slices.Delete(l.waiters, i, i+1)
	}
	return i >= 0
}

// take marks slots as in use by h. A negative number releases slots.
func (q *Queue) take(h Client, slots int) {
	q.free -= slots
	q.overruns.take(h, slots)
	if q.inUse[h] += slots; q.inUse[h] == 0 {
		delete(q.inUse, h)
		delete(q.long, h)
	} else if slots > 0 && q.hasLongJobs(h) {
		q.long[h] = true
	}
	if q.siteLimit > 0 {
		addTo(q.siteInUse, h.address().site(), int64(slots))
	}
	if q.orgLimit > 0 && h.org != (UUID{}) {
		addTo(q.orgInUse, h.org, int64(slots))
	}
}

// wait inserts a waiter into the queue of client h, behind at most position others. The returned
// channel is closed when the slots are granted.
func (q *Queue) wait(h Client, slots, position int) (*clientQueue, chan struct{}) {
	l := q.queues[h]
	if l == nil {
		l = &clientQueue{client: h}
		q.queues[h] = l
		q.schedule(l)
	}
	q.watchOverruns()
	l.yielded = l.yielded || position < maxInterleaved
	ready := make(chan struct{})
	l.waiters = slices.Insert(l.waiters, min(position, len(l.waiters)), waiter{ready, slots})
	return l, ready
}

// schedule chooses the round-robin round in which the client queue l will next be served, and
// inserts l into q.scheduled.
func (q *Queue) schedule(l *clientQueue) {
	l.round = q.round + q.count(l.client, 1)
	i := sort.Search(len(q.scheduled), func(i int) bool { return q.scheduled[i].round > l.round })
	q.scheduled = slices.Insert(q.scheduled, i, l)
}

// count adds delta to the number of waiting clients that share h's site, and to the number that
// share h's application. It returns the larger of the two numbers, and at least 1.
func (q *Queue) count(h Client, delta int64) int64 {
	n := int64(1)
	if h.app != noApp {
		n = max(n, addTo(q.byApp, h.app, delta))
	}
	if h.kind != 0 {
		n = max(n, addTo(q.bySite, h.address().site(), delta))
	}
	return n
}

// GiveWayTo registers a function that reports whether urgent work is pending. While it returns
// true, long-running work pauses in [Queue.Yield] and [Queue.GiveWay]. This compensates for Go's
// lack of goroutine priorities. The function must be fast and safe for concurrent use. Call
// GiveWayTo before the queue is used.
func (q *Queue) GiveWayTo(urgent func() bool) { q.urgent = urgent }

// giveWayInterval is the interval at which paused work checks whether urgent work has finished.
const giveWayInterval = 10 * time.Millisecond

// GiveWay blocks until there is no urgent work or ctx is canceled. The caller must not hold a slot.
func (q *Queue) GiveWay(ctx context.Context) {
	for q.urgent != nil && q.urgent() {
		select {
		case <-time.After(giveWayInterval):
		case <-ctx.Done():
			return
		}
	}
}

// maxInterleaved is the number of a client's jobs that take turns. A job keeps its memory while it
// yields, so further jobs do not start until one of these has ended.
const maxInterleaved = 8

// Yield passes the caller's slot to a waiter, if there is one, and blocks until the caller is
// granted a slot again. Long-running work that holds one slot should call it regularly between
// [Queue.Enter] and [Queue.Leave]. If ctx is canceled, Yield returns early; the caller must then
// stop working and still call Leave.
func (q *Queue) Yield(ctx context.Context, h Client) {
	if q.urgent != nil && q.urgent() {
		q.Pause(ctx, h, func() {
			q.Leave(h, 1)
			q.GiveWay(ctx)
		})
		return
	}
	q.mu.Lock()
	if len(q.scheduled) == 0 && q.free >= q.shortSlots {
		q.mu.Unlock()
		return
	}
	l, ready := q.wait(h, 1, maxInterleaved-1)
	q.leave(h, 1)
	q.mu.Unlock()
	q.resume(ctx, l, ready)
}

// Pause is like [Queue.Yield], but calls f, which must release the caller's slot and may block.
func (q *Queue) Pause(ctx context.Context, h Client, f func()) {
	q.mu.Lock()
	addTo(q.paused, h, 1)
	q.mu.Unlock()
	f()
	q.mu.Lock()
	others := int(addTo(q.paused, h, -1))
	l, ready := q.wait(h, 1, max(0, maxInterleaved-1-others))
	q.leave(h, 0)
	q.mu.Unlock()
	q.resume(ctx, l, ready)
}

// resume waits until a job that has yielded has a slot again.
func (q *Queue) resume(ctx context.Context, l *clientQueue, ready chan struct{}) {
	select {
	case <-ready:
	case <-ctx.Done():
		q.mu.Lock()
		defer q.mu.Unlock()
		if l.cancel(ready) {
			q.take(l.client, 1) // Take a slot anyway, even above the limit, because the caller will release one in Leave.
		}
	}
}

// Leave releases slots that were acquired with [Queue.Enter] and grants them to waiting clients.
func (q *Queue) Leave(h Client, slots int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.leave(h, slots)
}

func (q *Queue) leave(h Client, slots int) {
	q.take(h, -slots)
	q.grant()
}

// grant passes the free slots to waiting clients.
func (q *Queue) grant() {
	for q.free+q.overruns.spare() > 0 && q.next() {
	}
}

// next grants slots to the first waiting client that is below its limit, and reschedules that
// client if it has more waiters. It returns false if there is no such client.
func (q *Queue) next() bool {
	i := slices.IndexFunc(q.scheduled, func(l *clientQueue) bool { return len(l.waiters) == 0 || q.allows(l.client, l.waiters[0].slots) })
	if i < 0 {
		return false
	}
	l := q.scheduled[i]
	q.scheduled = slices.Delete(q.scheduled, i, i+1)
	q.count(l.client, -1)
	if len(l.waiters) > 0 { // The list is empty if all of the client's waiters were canceled.
		q.round = max(q.round, l.round)
		q.take(l.client, l.waiters[0].slots)
		close(l.waiters[0].ready)
		l.waiters = l.waiters[1:]
	}
	if len(l.waiters) > 0 {
		q.schedule(l)
	} else {
		delete(q.queues, l.client)
	}
	return true
}
