package fairshare

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// Locks is a table of exclusive locks, each identified by a key. A lock exists only while a caller
// holds it or waits for it. Clients are served round-robin, and the requests of one client in the
// order of their arrival. The zero value is an empty table. It is safe for concurrent use.
type Locks[K comparable] struct {
	count atomic.Int64 // mirrors len(mu.locks), so that Len does not need the mutex

	mu struct {
		sync.Mutex
		locks    map[K]*keyLock[K]
		sequence uint64 // sequence number of the most recent ticket
	}
}

// keyLock is the lock and wait queue for one key. It is guarded by Locks.mu.
type keyLock[K comparable] struct {
	owner   *Ticket[K]
	waiting []*Ticket[K]   // sorted by compareTickets
	round   int            // round that is being served; a new waiter is placed in a later round
	last    map[Client]int // latest round in which each client has a waiting ticket
	uses    int            // see Ticket.CountUse
}

// Ticket is one request for a set of locks. It waits in the queues of all these locks
// simultaneously and acquires the locks atomically.
//
// Each ticket has a round number, which is greater than that of any waiting ticket from the same
// client. Every queue orders tickets by round number and then by sequence number. This common order
// prevents deadlock and starvation.
type Ticket[K comparable] struct {
	table    *Locks[K]
	keys     []K
	client   Client
	round    int
	sequence uint64
	granted  chan struct{}
}

func compareTickets[K comparable](a, b *Ticket[K]) int {
	return cmp.Or(cmp.Compare(a.round, b.round), cmp.Compare(a.sequence, b.sequence))
}

// Len returns the number of locks that callers hold or wait for. It does not block.
func (l *Locks[K]) Len() int { return int(l.count.Load()) }

// InUse reports whether any caller holds or waits for the lock of a key.
func (l *Locks[K]) InUse(key K) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.locks[key] != nil
}

// Acquire waits for the locks of all keys, and returns a ticket that the caller must release. It
// returns nil if ctx is canceled first. The keys must be distinct and must not be modified
// afterward. A caller that already holds a ticket of the table can deadlock.
func (l *Locks[K]) Acquire(ctx context.Context, client Client, keys []K) *Ticket[K] {
	return l.acquire(ctx, &Ticket[K]{keys: keys, client: client})
}

// AcquireInOrder is like [Locks.Acquire], but serves the waiting requests in ascending order of
// position. A caller that needs further locks can therefore release its ticket and acquire another
// without losing its place. The positions of concurrent callers must be distinct and positive, and
// a table must not be used with both methods.
func (l *Locks[K]) AcquireInOrder(ctx context.Context, position uint64, keys []K) *Ticket[K] {
	return l.acquire(ctx, &Ticket[K]{keys: keys, sequence: position})
}

func (l *Locks[K]) acquire(ctx context.Context, t *Ticket[K]) *Ticket[K] {
	t.table, t.granted = l, make(chan struct{})
	l.enqueue(t)
	select {
	case <-t.granted:
		return t
	case <-ctx.Done():
		t.Release()
		return nil
	}
}

func (l *Locks[K]) enqueue(t *Ticket[K]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.locks == nil {
		l.mu.locks = map[K]*keyLock[K]{}
	}
	current := 0
	for _, key := range t.keys {
		lock := l.mu.locks[key]
		if lock == nil {
			lock = &keyLock[K]{last: map[Client]int{}}
			l.mu.locks[key] = lock
		}
		current = max(current, lock.round)
		t.round = max(t.round, lock.round+1, lock.last[t.client]+1)
	}
	l.count.Store(int64(len(l.mu.locks)))
	if t.sequence == 0 {
		l.mu.sequence++
		t.sequence = l.mu.sequence
	} else {
		t.round = 0 // Only the position determines the order.
	}
	for _, key := range t.keys {
		lock := l.mu.locks[key]
		// Advance every lock that the ticket needs to the same round-robin round. A new lock starts
		// at round 0, so without this adjustment, tickets that arrive later would get lower round
		// numbers and keep overtaking this one.
		lock.round, lock.last[t.client] = current, t.round
		i, _ := slices.BinarySearchFunc(lock.waiting, t, compareTickets)
		lock.waiting = slices.Insert(lock.waiting, i, t)
	}
	l.grantIfFirst(t)
}

// grantIfFirst gives a waiting ticket its locks if they are free and the ticket is first in every
// queue. The caller must hold l.mu.
func (l *Locks[K]) grantIfFirst(t *Ticket[K]) {
	for _, key := range t.keys {
		if lock := l.mu.locks[key]; lock.owner != nil || lock.waiting[0] != t {
			return
		}
	}
	for _, key := range t.keys {
		lock := l.mu.locks[key]
		lock.dequeue(t)
		lock.owner = t
		lock.round = max(lock.round, t.round)
	}
	close(t.granted)
}

// dequeue removes a ticket from the lock's queue, if it is waiting.
func (lock *keyLock[K]) dequeue(t *Ticket[K]) {
	i, found := slices.BinarySearchFunc(lock.waiting, t, compareTickets)
	if !found {
		return
	}
	lock.waiting = slices.Delete(lock.waiting, i, i+1)
	if lock.last[t.client] != t.round {
		return
	}
	// The client's next ticket must not overtake those that were ahead of a canceled one.
	for _, earlier := range slices.Backward(lock.waiting[:i]) {
		if earlier.client == t.client {
			lock.last[t.client] = earlier.round
			return
		}
	}
	delete(lock.last, t.client)
}

// Release releases the ticket's locks. Further calls do nothing.
func (t *Ticket[K]) Release() {
	l := t.table
	l.mu.Lock()
	defer l.mu.Unlock()
	next := map[*Ticket[K]]bool{}
	for _, key := range t.keys {
		lock := l.mu.locks[key]
		lock.dequeue(t)
		if lock.owner == t {
			lock.owner = nil
		}
		switch {
		case lock.owner != nil:
		case len(lock.waiting) > 0:
			next[lock.waiting[0]] = true
		default:
			delete(l.mu.locks, key)
		}
	}
	t.keys = nil
	l.count.Store(int64(len(l.mu.locks)))
	for first := range next {
		l.grantIfFirst(first)
	}
}

// CountUse counts one use of each lock that the ticket holds. If any of them has now been used n
// times without becoming idle, CountUse resets their counts and returns true.
func (t *Ticket[K]) CountUse(n int) (reached bool) {
	l := t.table
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range t.keys {
		l.mu.locks[key].uses++
		reached = reached || l.mu.locks[key].uses >= n
	}
	if reached {
		for _, key := range t.keys {
			l.mu.locks[key].uses = 0
		}
	}
	return reached
}
