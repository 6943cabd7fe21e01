// Package fairshare divides a node's limited resources, such as memory, connections and CPU time,
// among its clients.
//
// There are no quotas to configure. A client may hold at most as much of a resource as is currently
// free: a single client gets half, each of two clients gets a third, and so on. Some capacity
// therefore always remains for a new client, and only the heaviest users are rejected. Network
// switches share their buffers with the same technique (Choudhury and Hahne, "Dynamic Queue Length
// Thresholds for Shared-Memory Packet Switches", 1998).
//
// A client qualified with [Client.In] is also limited together with the other clients that have the
// same address or application, so an attacker cannot exhaust a resource by using more addresses,
// applications or accounts.
package fairshare

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
)

// NumCPU is the number of CPUs available when the process starts. At most this many queries and
// password hashes run concurrently. The "trellis serve" command later raises GOMAXPROCS above this
// value, so that a thread remains free for new requests.
var NumCPU = runtime.GOMAXPROCS(0)

// UUID identifies an account, an organization or another owner of resources.
type UUID = [16]byte

// noApp is the application number of a client that uses no application.
const noApp = 0

// Client identifies a consumer of resources: an IP address, account, application or organization.
// Clients are comparable with ==. The zero Client represents the node's own work and is exempt from
// the fair-share limit.
type Client struct {
	app     uint32 // application that the client is using; see Client.In
	account UUID   // account that the client is acting as; see Client.As
	org     UUID   // organization that the client is using; see Client.For
	id      [16]byte
	kind    byte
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

// For returns a client that represents h working for the given organization, which may be zero. It
// is intended for queues with [Queue.SetOrganizationLimit].
func (h Client) For(organization UUID) Client {
	h.org = organization
	return h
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
	if a = a.Unmap(); a.Is6() {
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

// Pool is a fixed quantity of a resource that is shared fairly among clients. It is safe for
// concurrent use.
type Pool struct {
	size     int64
	minShare int64 // total usage up to which Take ignores the shares; see NewPoolWithMinShare

	suspended func() bool // set by SuspendWhile; may be nil
	denials   atomic.Int64

	mu     sync.Mutex
	used   int64
	usedBy map[Client]int64
	bySite map[Client]int64 // usage by [Site] or UUID, summed over all applications and accounts

	// The following totals include only clients created with Client.In.
	byAddressAndApp map[Client]int64 // usage by address and application, summed over all accounts
	byApp           map[uint32]int64
}

// NewPool returns a pool of size units.
func NewPool(size int64) *Pool {
	return &Pool{size: size, usedBy: map[Client]int64{}, byAddressAndApp: map[Client]int64{}, bySite: map[Client]int64{}, byApp: map[uint32]int64{}}
}

// NewPoolWithMinShare returns a pool of size units in which [Pool.Take] always succeeds while the
// total usage stays within minShare. One client can therefore run an operation of that size even if
// it needs more than half of the pool. minShare has no effect if it is at most half of size, and is
// ignored if size is below [MinPoolSize], because too little would remain for other clients.
func NewPoolWithMinShare(size, minShare int64) *Pool {
	p := NewPool(size)
	if size >= MinPoolSize(minShare) {
		p.minShare = minShare
	}
	return p
}

// MinPoolSize returns the size of the smallest pool that grants minShare units to one client. The
// rest must exceed a quarter of minShare, because [Pool.load] charges that much to the other
// clients of the same application.
func MinPoolSize(minShare int64) int64 { return minShare + minShare*3/8 }

// Take acquires n units for client h and reports whether the client's share allowed it. If Take
// returns true, the caller must return the units with [Pool.Release].
func (p *Pool) Take(h Client, n int64) bool { return p.take(h, n, 1, p.minShare) }

// TakeSpare is like [Pool.Take], but lets a client use only about an eighth of the free units. It
// is intended for optional allocations, and leaves most of the client's share available for
// required ones.
func (p *Pool) TakeSpare(h Client, n int64) bool { return p.take(h, n, 8, 0) }

// Admit is like [Pool.Take], but lets a client use only about a quarter of the free units. It is
// intended for the first units of an operation, so that admitted operations can still grow. An
// unused pool admits any operation that fits.
func (p *Pool) Admit(h Client, n int64) bool { return p.take(h, n, 4, n) }

// Overdraw acquires n units even if they are not available, for an operation that must not fail.
func (p *Pool) Overdraw(h Client, n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.add(h, n)
}

// SuspendWhile makes the pool act as if it were exhausted while condition returns true. [Pool.Wait]
// then fails immediately, so that its caller frees its memory. Call SuspendWhile before the pool is
// used.
func (p *Pool) SuspendWhile(condition func() bool) { p.suspended = condition }

func (p *Pool) isSuspended() bool { return p.suspended != nil && p.suspended() }

func (p *Pool) take(h Client, n, factor, minShare int64) bool {
	if p.isSuspended() {
		p.denials.Add(1)
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	left := p.size - p.used - n
	if left < 0 || h != (Client{}) && p.used+n > minShare && max(factor*p.load(h, n), p.siteLoad(h, n)) > left {
		p.denials.Add(1)
		return false
	}
	p.add(h, n)
	return true
}

// siteLoad is like [Pool.load], but counts a quarter of all units of h's [Site]. A subscriber can
// therefore use at most 4/5 of the pool, whichever addresses, applications and accounts it
// combines.
func (p *Pool) siteLoad(h Client, n int64) int64 {
	if h.kind != byAddress {
		return 0
	}
	return (p.bySite[h.site()] + n) / 4
}

// load returns the weighted usage that client h would have after taking n more units. The pool
// grants a request only if the number of units left free afterward is at least this weighted usage.
//
// For a client created with [Client.In], the weighted usage is the sum of:
//   - the client's own units
//   - half of the units held by other accounts with the same address and application
//   - a quarter of the remaining units held by the same site or by the same application,
//     whichever holds more
//
// As a result, one account can use at most 1/2 of the pool. One address can use at most 2/3 within
// a single application, and any address or application at most 4/5 in total.
func (p *Pool) load(h Client, n int64) int64 {
	own := p.usedBy[h]
	if h.app == noApp {
		return own
	}
	client := p.byAddressAndApp[h.As(UUID{})]
	related := max(p.bySite[h.address().site()], p.byApp[h.app])
	return own + n + (client-own)/2 + (related-client)/4
}

// add adds n units, which may be negative, to all totals that include h.
func (p *Pool) add(h Client, n int64) {
	p.used += n
	addTo(p.usedBy, h, n)
	if h.kind != 0 {
		addTo(p.bySite, h.address().site(), n)
	}
	if h.app == noApp {
		return
	}
	addTo(p.byAddressAndApp, h.As(UUID{}), n)
	addTo(p.byApp, h.app, n)
}

// addTo adds n to totals[key] and returns the result. It deletes the entry if the result is zero.
func addTo[K comparable](totals map[K]int64, key K, n int64) int64 {
	total := totals[key] + n
	if total == 0 {
		delete(totals, key)
	} else {
		totals[key] = total
	}
	return total
}

// Release returns n of client h's units to the pool.
func (p *Pool) Release(h Client, n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.add(h, -n)
}

const (
	minBackoff = 2 * time.Millisecond
	maxBackoff = time.Second
)

// Wait is like [Pool.Take], but retries with exponential backoff until the client's share allows n
// more units. It returns false if ctx is canceled first. To avoid a deadlock, the caller must not
// hold other units of the pool for the same operation.
//
// Waiters are not queued. The fair-share limit already keeps units free for light users, and a
// queue would force [Pool.Release] to check every waiter.
func (p *Pool) Wait(ctx context.Context, h Client, n int64) bool {
	taken := false
	Retry(ctx, func() bool {
		taken = p.Take(h, n)
		return taken || p.isSuspended()
	})
	return taken
}

// Retry calls take with exponential backoff until it succeeds. It returns false if ctx is canceled
// first.
func Retry(ctx context.Context, take func() bool) bool {
	for retry := 0; !take(); retry++ {
		delay := backoff.Delay(minBackoff, maxBackoff, retry)
		if !backoff.Sleep(ctx, delay/2+rand.N(delay/2)) {
			return false
		}
	}
	return true
}

// UsedBy returns the number of units that client h holds.
func (p *Pool) UsedBy(h Client) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.usedBy[h]
}

// UsedByOthers returns the number of units that clients other than h hold.
func (p *Pool) UsedByOthers(h Client) int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used - p.usedBy[h]
}

// Used returns the number of units in use.
func (p *Pool) Used() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.used
}
