package fairshare

import (
	"container/list"
	"context"
	"runtime"
	"sync"
)

const (
	// pausedPerSlot is the number of paused requests of all clients for each slot of one client.
	pausedPerSlot = 8
	// lowMemoryRunning is the number of requests that a client may run while memory is low.
	lowMemoryRunning = 16
)

// Admission limits the number of running requests, and thereby the memory that no pool accounts
// for. Each client has its own slots, because a shared limit would let the slow requests of one
// client delay another. Further requests wait in order of arrival. While memory is low, each client
// starts only a few requests. An Admission is safe for concurrent use.
type Admission struct {
	slots     int
	lowMemory func() bool
	paused    *Pool

	mu      sync.Mutex
	clients map[Client]*admitted
	stats   AdmissionStats
	low     bool // last result of lowMemory
}

// AdmissionStats describes the requests of an [Admission].
type AdmissionStats struct {
	Running, Waiting int
}

// admitted holds the requests of one client.
type admitted struct {
	running int
	waiting list.List // of *Permit, oldest first
}

// A Permit represents one request in an [Admission]. The zero value holds no slot. A Permit must
// not be copied or used concurrently.
type Permit struct {
	admission *Admission // nil if the request neither runs nor waits
	client    Client

	// The admission's mutex guards the following fields.
	ready   chan struct{} // closed when the request may run; nil while it runs
	element *list.Element
}

// NewAdmission returns an Admission with the given number of slots for each client. It calls
// lowMemory for each request.
func NewAdmission(slots int, lowMemory func() bool) *Admission {
	return &Admission{slots: slots, lowMemory: lowMemory, paused: NewPool(int64(pausedPerSlot * slots)), clients: map[Client]*admitted{}}
}

// Enter blocks until client h may run a request, and stores its slot in p. The caller must then
// call [Permit.Leave]. Enter returns false if ctx is canceled first.
func (a *Admission) Enter(ctx context.Context, h Client, p *Permit) bool {
	low := a.lowMemory()
	a.mu.Lock()
	a.low = low
	*p = Permit{admission: a, client: h}
	ready := a.enqueue(p, (*list.List).PushBack)
	overtakes := ready == nil && a.stats.Running > 1
	a.mu.Unlock()
	if overtakes {
		// An idle Go processor polls the network before it steals goroutines, so a new request would
		// overtake those that wait on another processor. The global run queue keeps them in order.
		runtime.Gosched()
	}
	return p.await(ctx, ready)
}

// Pause releases the permit's slot, if it has one, while it calls f. It then waits for a slot ahead
// of the client's new requests, and returns false if ctx is canceled first. Paused requests still
// hold memory, so the permit keeps its slot if the client has too many of them.
func (p *Permit) Pause(ctx context.Context, f func()) bool {
	a := p.admission
	if a == nil || !a.paused.Take(p.client, 1) {
		f()
		return true
	}
	defer a.paused.Release(p.client, 1)
	p.Leave()
	f()
	a.mu.Lock()
	p.admission = a
	ready := a.enqueue(p, (*list.List).PushFront)
	a.mu.Unlock()
	return p.await(ctx, ready)
}

// enqueue starts a request and returns nil, or makes it wait and returns its channel.
func (a *Admission) enqueue(p *Permit, push func(*list.List, any) *list.Element) <-chan struct{} {
	c := a.clients[p.client]
	if c == nil {
		c = new(admitted)
		a.clients[p.client] = c
	}
	a.wake(c)
	if c.running < a.share() {
		a.start(c, p)
		return nil
	}
	p.ready, p.element = make(chan struct{}), push(&c.waiting, p)
	a.stats.Waiting++
	return p.ready
}

func (p *Permit) await(ctx context.Context, ready <-chan struct{}) bool {
	if ready == nil {
		return true
	}
	select {
	case <-ready:
		return true
	case <-ctx.Done():
		p.Leave()
		return false
	}
}

// Leave releases the permit's slot, if it has one.
func (p *Permit) Leave() {
	a := p.admission
	if a == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.clients[p.client]
	if p.ready == nil {
		c.running--
		a.stats.Running--
	} else {
		c.waiting.Remove(p.element)
		a.stats.Waiting--
	}
	a.wake(c)
	if c.running == 0 {
		delete(a.clients, p.client)
	}
	p.admission = nil
}

// share returns the number of running requests below which a client may start another one.
func (a *Admission) share() int {
	if a.low {
		return min(lowMemoryRunning, a.slots)
	}
	return a.slots
}

func (a *Admission) start(c *admitted, p *Permit) {
	p.ready = nil
	c.running++
	a.stats.Running++
}

// wake starts as many of a client's waiting requests as its share allows.
func (a *Admission) wake(c *admitted) {
	for c.waiting.Len() > 0 && c.running < a.share() {
		p := c.waiting.Remove(c.waiting.Front()).(*Permit)
		a.stats.Waiting--
		close(p.ready)
		a.start(c, p)
	}
}

// Stats returns the current counts.
func (a *Admission) Stats() AdmissionStats {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.stats
}
