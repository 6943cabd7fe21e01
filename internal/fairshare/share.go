// Package fairshare divides a node's limited resources, such as memory, connections and CPU time,
// among its clients.
//
// There are no quotas to configure. A client may hold at most as much of a resource as is currently
// free: a single client gets half, each of two clients gets a third, and so on. Some capacity
// therefore always remains for a new client, and only the heaviest users are rejected. Network
// switches share their buffers with the same technique (Choudhury and Hahne, "Dynamic Queue Length
// Thresholds for Shared-Memory Packet Switches", 1998).
//
// A client is also limited together with the other clients of its site and of its tenant, so an
// attacker cannot exhaust a resource by using more addresses, applications or accounts.
//
// Each request, stream and background job has a [ResourceBudget], which draws on the node's
// [Resources]. See docs/explanation/resources.md.
package fairshare

import (
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
)

// NumCPU is the number of CPUs available when the process starts. At most this many queries and
// password hashes run concurrently. The "trellis serve" command later raises GOMAXPROCS above this
// value, so that a thread remains free for new requests.
var NumCPU = runtime.GOMAXPROCS(0)

// UUID identifies an account, an organization or another owner of resources.
type UUID = [16]byte

// Client identifies a consumer of resources: an IP address, account, application or organization.
// Clients are comparable with ==. The zero Client represents the node's own work and is exempt from
// the fair-share limit.
type Client struct {
	app     uint32 // application that the client is using; see Client.In
	account UUID   // account that the client is acting as; see Client.As
	org     UUID   // organization that the client is using; see Client.For
	id      [16]byte
	kind    byte
	long    bool // see Client.LongRunning
}

// In returns a Client that represents h when it uses the given application. Pools and queues divide
// a resource among such clients by address and by application. If h is the zero Client, the result
// represents the work that the node itself does for the application.
func (h Client) In(app uint32) Client {
	h.app = app
	return h
}

// As returns a client that represents h acting as the given account. The receiver must be a result
// of [Client.In]. The zero ID represents guests.
func (h Client) As(account UUID) Client {
	h.account = account
	return h
}

// For returns a client that represents h working for the given organization, which may be zero.
func (h Client) For(organization UUID) Client {
	h.org = organization
	return h
}

// LongRunning returns a client that represents h in work that can hold its memory for minutes, such
// as an action. A tenant's long-running work has a share of its own, which its callers divide like
// a pool, and which leaves memory for the tenant's other work. A client that [ID] has returned is
// not a caller: its work counts toward that share, but callers cannot keep it from starting.
func (h Client) LongRunning() Client {
	h.long = true
	return h
}

// isLongRunningCaller reports whether the share for long-running work limits h.
func (h Client) isLongRunningCaller() bool { return h.long && h.kind != byID }

// tenant identifies an organization, or an application whose organization is unknown. Clients with
// neither share the zero tenant.
type tenant struct {
	org UUID
	app uint32
}

func (h Client) tenant() tenant {
	if h.org != (UUID{}) {
		return tenant{org: h.org}
	}
	return tenant{app: h.app}
}

// origin returns the key that groups all clients with h's site and tenant.
func (h Client) origin() Client {
	t := h.tenant()
	return h.address().site().For(t.org).In(t.app)
}

// address returns the key that groups all clients with h's address, across applications.
func (h Client) address() Client { return Client{kind: h.kind, id: h.id} }

// A Client is identified either by IP address or by UUID.
const (
	byAddress byte = iota + 1
	byID
)

// Address returns the client for an IP address. All IPv6 addresses in the same /64 map to one
// client, because a subscriber usually controls the whole prefix. An invalid address maps to the
// zero Client.
func Address(a netip.Addr) Client {
	a = a.Unmap()
	if a.Is6() {
		b := a.As16()
		clear(b[8:])
		return Client{kind: byAddress, id: b}
	}
	if !a.IsValid() {
		return Client{}
	}
	h := Client{kind: byAddress}
	b := a.As4()
	copy(h.id[12:], b[:])
	return h
}

// Site is like [Address], but maps a whole IPv6 /48, the usual limit for one subscriber, to one
// client. Use it for a resource of which every client is guaranteed a part.
func Site(a netip.Addr) Client { return Address(a).site() }

// site returns the key that groups all clients in h's [Site], across applications and accounts. A
// client without an IP address is its own group.
func (h Client) site() Client {
	if h.kind != byAddress {
		return h
	}
	clear(h.id[6:8])
	return h.address()
}

// ID returns the client for the user, application or organization with the given UUID.
func ID(id UUID) Client { return Client{kind: byID, id: id} }

// slotShare gives one account half of a pool of slots, one site two thirds within a tenant, and one
// tenant four fifths.
var slotShare = weights{4, 2, 2}

// Pool is a fixed quantity of a resource that is shared fairly among clients. It is safe for
// concurrent use.
type Pool struct {
	size      int64
	share     weights
	lowMemory func() bool // may be nil
	denials   atomic.Int64

	mu     sync.Mutex
	usage  usage
	wasLow bool // last result of lowMemory
	dispatcher
}

// NewPool returns a pool of size slots. For memory, use [NewResources].
func NewPool(size int64) *Pool { return &Pool{size: size, share: slotShare, usage: newUsage()} }

// lock locks the pool, and reports whether the heap is almost full.
func (p *Pool) lock() (lowMemory bool) {
	lowMemory = p.lowMemory != nil && p.lowMemory()
	p.mu.Lock()
	p.wasLow = lowMemory
	return lowMemory
}

// Take acquires n units for client h and reports whether the client's share allowed it. It does not
// block. If Take returns true, the caller must return the units with [Pool.Release].
func (p *Pool) Take(h Client, n int64) bool {
	low := p.lock()
	defer p.mu.Unlock()
	if !p.fits(h, n, p.share, low) {
		p.denials.Add(1)
		return false
	}
	p.add(h, n)
	return true
}

// fits reports whether the load of h, with n more units, is at most the units that then stay free.
func (p *Pool) fits(h Client, n int64, share weights, lowMemory bool) bool {
	free := p.free() - n
	if lowMemory {
		free = min(free, p.size/lowMemoryDivisor)
	}
	switch {
	case h == Client{}:
		return free >= 0
	case share == slotShare && h.tenant() == tenant{}:
		// Connections have no tenant, so they are not limited as one group.
		return max(p.usage.byClient[h], (p.usage.bySite[h.site()]+n)/4) <= free
	case h.isLongRunningCaller() && !p.fitsLongRunning(h, n, share):
		return false
	}
	return p.usage.load(h, n, share)/8 <= free
}

// fitsLongRunning is like [Pool.fits] for the share of long-running work. New work gets 29% of an
// otherwise empty pool for one client, 35% for one site and 44% for one tenant. The tenant's other
// work counts as free, because a caller could otherwise use it to take the rest of this share.
func (p *Pool) fitsLongRunning(h Client, n int64, share weights) bool {
	t := h.tenant()
	group := p.usage.longRunning[t]
	if group+n <= p.size*9/16 { // The rest of the tenant's share is for its other work.
		group -= p.finisherExcess(h)
	}
	otherWork := p.usage.byTenant[t] - group
	return p.usage.longRunningLoad(h, n, group, share)/8 <= p.free()+otherWork-n
}

// finisherExcess returns the units by which the finisher of h's tenant has grown, if it is
// long-running work from another site. One caller could otherwise exceed the whole share.
func (p *Pool) finisherExcess(h Client) int64 {
	f, ok := p.finishers[h.tenant()]
	if !ok || !f.budget.client.long || f.budget.client.origin() == h.origin() {
		return 0
	}
	return f.budget.used.Load() - f.base
}

// Overdraw acquires n units even if they are not available, for an operation that must not fail.
func (p *Pool) Overdraw(h Client, n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.add(h, n)
}

// Release returns n of client h's units to the pool.
func (p *Pool) Release(h Client, n int64) { p.Overdraw(h, -n) }

func (p *Pool) add(h Client, n int64) {
	p.usage.add(h, n)
	if n < 0 {
		p.dispatchSoon()
	}
}

// UsedBy returns the number of units that client h holds.
func (p *Pool) UsedBy(h Client) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.usage.byClient[h]
}

// Used returns the number of units in use.
func (p *Pool) Used() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.usage.total
}

// Size returns the number of units in the pool.
func (p *Pool) Size() int64 { return p.size }
