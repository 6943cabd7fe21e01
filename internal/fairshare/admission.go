package fairshare

import (
	"container/list"
	"context"
	"sync"
	"time"
)

const (
	// pausedPerSlot is the number of paused requests of all clients for each slot of one client.
	pausedPerSlot = 8
	// lowMemoryRunning is the number of requests that a client may run while memory is low.
	lowMemoryRunning = 4
	// lowMemoryClients is the number of clients that may run requests while memory is low.
	lowMemoryClients = 64
)

// Admission limits the number of running requests, and thereby the memory that no pool accounts
// for. Each client has its own slots, because a shared limit would let the slow requests of one
// client delay another. Further requests wait in order of arrival. While memory is low, each client
// keeps only its oldest requests. An Admission is safe for concurrent use.
type Admission struct {
	slots     int
	lowMemory func() bool
	paused    *Pool

	mu       sync.Mutex
	clients  map[Client]*admitted
	stats    AdmissionStats
	low      bool // last result of lowMemory
	watching bool // whether a call of watch is scheduled
}

// AdmissionStats describes the requests of an [Admission].
type AdmissionStats struct {
	Running, Waiting int
	Shed             uint64 // requests that were rejected or expired because memory was low
}

// admitted holds the permits of one client, oldest first.
type admitted struct{ running, waiting list.List }

// A Job is the context of a request that an [Admission] can stop.
type Job interface {
	context.Context
	// Expire makes the context's deadline pass. It must not block.
	Expire()
}

// A Permit represents one request in an [Admission]. The zero value holds no slot. A Permit must
// not be copied or used concurrently.
type Permit struct {
	admission *Admission // nil if the request neither runs nor waits
	client    Client

	// The admission's mutex guards the following fields.
	job     Job           // nil once the job has been expired
	ready   chan struct{} // closed when the request may run; nil while it runs
	element *list.Element
}

// NewAdmission returns an Admission with the given number of slots for each client. It calls
// lowMemory for each request, and periodically while a client runs many requests.
func NewAdmission(slots int, lowMemory func() bool) *Admission {
	return &Admission{slots: slots, lowMemory: lowMemory, paused: NewPool(int64(pausedPerSlot * slots)), clients: map[Client]*admitted{}}
}

// Enter blocks until client h may run a request, and stores its slot in p. The caller must then
// call [Permit.Leave]. Enter returns false if the job ends first, or if memory is low and many
// other clients are running requests.
func (a *Admission) Enter(job Job, h Client, p *Permit) bool {
	low := a.lowMemory()
	a.mu.Lock()
	if a.low = low; low && len(a.clients) >= lowMemoryClients && a.clients[h] == nil {
		a.stats.Shed++
		a.mu.Unlock()
		return false
	}
	*p = Permit{admission: a, client: h, job: job}
	ready := a.enqueue(p, (*list.List).PushBack)
	a.mu.Unlock()
	return p.await(job, ready)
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
	if a.wake(c); c.running.Len() < a.share() {
		a.start(c, p)
		return nil
	}
	p.ready, p.element = make(chan struct{}), push(&c.waiting, p)
	a.stats.Waiting++
	a.scheduleWatch(c)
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
		c.running.Remove(p.element)
		a.stats.Running--
	} else {
		c.waiting.Remove(p.element)
		a.stats.Waiting--
	}
	if a.wake(c); c.running.Len() == 0 {
		delete(a.clients, p.client)
	}
	p.admission = nil
}

// share returns the number of running requests below which a client may start another one.
func (a *Admission) share() int {
	if a.low {
		return lowMemoryRunning
	}
	return a.slots
}

func (a *Admission) start(c *admitted, p *Permit) {
	p.ready, p.element = nil, c.running.PushBack(p)
	a.stats.Running++
	a.scheduleWatch(c)
}

// wake starts as many of a client's waiting requests as its share allows.
func (a *Admission) wake(c *admitted) {
	for c.waiting.Len() > 0 && c.running.Len() < a.share() {
		p := c.waiting.Remove(c.waiting.Front()).(*Permit)
		a.stats.Waiting--
		close(p.ready)
		a.start(c, p)
	}
}

// scheduleWatch schedules a call of watch if a change of the shares could affect the client.
func (a *Admission) scheduleWatch(c *admitted) {
	if !a.watching && c.running.Len()+c.waiting.Len() > lowMemoryRunning {
		a.watching = true
		time.AfterFunc(pressureInterval, a.watch)
	}
}

// watch applies the current shares to all clients. It is needed because requests can fill the heap
// while none starts or ends.
func (a *Admission) watch() {
	low := a.lowMemory()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.low, a.watching = low, false
	for _, c := range a.clients {
		for e, n := c.running.Back(), c.running.Len(); low && n > lowMemoryRunning; e, n = e.Prev(), n-1 {
			if p := e.Value.(*Permit); p.job != nil {
				p.job.Expire()
				p.job = nil
				a.stats.Shed++
			}
		}
		a.wake(c)
		a.scheduleWatch(c)
	}
}

// Stats returns the current counts.
func (a *Admission) Stats() AdmissionStats {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.stats
}
