package fairshare

import (
	"context"
	"math"
	"slices"
	"sort"
	"sync"
)

// queueShare gives one client half of a queue's slots, and one tenant two thirds.
var queueShare = weights{origin: 4, group: 4}

// maxInterleaved is the number of a client's jobs that take turns. Its further jobs do not start
// until one of these has ended, because all of them would otherwise miss their deadlines.
const maxInterleaved = 8

// Queue limits concurrent work to a fixed number of slots. A client may take a slot while it holds
// fewer than are free, so work that does not yield cannot block other tenants.
//
// Waiting clients are served round-robin. If n waiting clients have the same site or tenant, each
// is served every n rounds. The number of waiters is limited by the callers.
//
// A Queue is safe for concurrent use.
type Queue struct {
	size int64

	mu        sync.Mutex
	running   usage
	waiting   usage          // counts each waiting client once
	scheduled []*clientQueue // in the order in which the clients will be served
	queues    map[Client]*clientQueue
	round     int64 // round in which a slot was last granted
	denials   int64
}

// clientQueue is the FIFO queue of one client's waiters. Closing a channel wakes its waiter.
type clientQueue struct {
	client  Client
	round   int64 // round in which the client will next be served
	waiters []chan struct{}
}

// NewQueue returns a queue in which a single client can hold the given number of slots, and all
// clients together twice as many.
func NewQueue(perClient int) *Queue {
	return &Queue{size: 2 * int64(perClient), running: newUsage(), waiting: newUsage(), queues: map[Client]*clientQueue{}}
}

// PerClient returns the number of slots that a single client can hold.
func (q *Queue) PerClient() int { return int(q.size / 2) }

// Enter blocks until client h has a slot, which the caller must release with [Queue.Leave]. It
// returns false if ctx is canceled first.
func (q *Queue) Enter(ctx context.Context, h Client) bool { return q.enter(ctx, h, math.MaxInt) }

// enter is like Enter, but waits behind at most position other jobs of the client.
func (q *Queue) enter(ctx context.Context, h Client, position int) bool {
	h = h.origin() // More accounts or applications must not give more turns.
	q.mu.Lock()
	if q.allows(h) { // This overtakes no waiter, because a slot stays free only if none may take it.
		q.running.add(h, 1)
		q.mu.Unlock()
		return true
	}
	l := q.queues[h]
	if l == nil {
		l = &clientQueue{client: h}
		q.queues[h] = l
		q.schedule(l)
	}
	ready := make(chan struct{})
	l.waiters = slices.Insert(l.waiters, min(position, len(l.waiters)), ready)
	q.mu.Unlock()

	select {
	case <-ready:
		return true
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := slices.Index(l.waiters, ready); i >= 0 {
		l.waiters = slices.Delete(l.waiters, i, i+1)
	} else {
		q.leave(h) // The slot was granted concurrently with the cancellation.
	}
	q.denials++
	return false
}

// Leave releases a slot of client h.
func (q *Queue) Leave(h Client) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.leave(h.origin())
}

func (q *Queue) leave(h Client) {
	q.running.add(h, -1)
	for q.grantNext() {
	}
}

func (q *Queue) hasWaiters() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.scheduled) > 0
}

func (q *Queue) allows(h Client) bool {
	return q.running.load(h, 0, queueShare) < 8*(q.size-q.running.total)
}

// schedule chooses the round in which l will next be served, and inserts l into q.scheduled.
func (q *Queue) schedule(l *clientQueue) {
	q.waiting.add(l.client, 1)
	l.round = q.round + max(q.waiting.byTenant[l.client.tenant()], q.waiting.bySite[l.client.address().site()])
	i := sort.Search(len(q.scheduled), func(i int) bool { return q.scheduled[i].round > l.round })
	q.scheduled = slices.Insert(q.scheduled, i, l)
}

// grantNext grants a slot to the first waiting client that is below its share, and reports whether
// there was one.
func (q *Queue) grantNext() bool {
	// Thousands of streams can wait, so skip the other clients of a tenant that is over its share.
	var full *tenant
	i := slices.IndexFunc(q.scheduled, func(l *clientQueue) bool {
		t := l.client.tenant()
		if full != nil && t == *full {
			return false
		}
		if q.running.byTenant[t]*queueShare.group >= 8*(q.size-q.running.total) {
			full = new(t)
		}
		return q.allows(l.client)
	})
	if i < 0 {
		return false
	}
	l := q.scheduled[i]
	q.scheduled = slices.Delete(q.scheduled, i, i+1)
	q.waiting.add(l.client, -1)
	if len(l.waiters) > 0 { // The list is empty if all of the client's waiters were canceled.
		q.round = max(q.round, l.round)
		q.running.add(l.client, 1)
		close(l.waiters[0])
		l.waiters = l.waiters[1:]
	}
	if len(l.waiters) > 0 {
		q.schedule(l)
	} else {
		delete(q.queues, l.client)
	}
	return true
}
