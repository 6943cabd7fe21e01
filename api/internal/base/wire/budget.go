package wire

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// MaxParameterBytes is the body size limit of a route that does not opt in to large bodies.
	MaxParameterBytes = 64 << 10
	// MaxResponseBytes is the maximum size of a response that is built in memory.
	MaxResponseBytes = 64 << 20
	// MinBodyShare is the part of Limits.Bodies that one client must be able to reserve, in bytes.
	// It holds the largest body before and after decompression, or the largest API description.
	MinBodyShare = 48 << 20

	// bodyCopies is the number of copies of the request body that a write keeps in memory until its
	// command is applied. The worst case is an upsert, which keeps a patch, a new entity, and a
	// copy of each in the encoded command.
	bodyCopies = 4
	// memberBytes is the memory needed for each property of a parsed JSON document.
	memberBytes = 128

	// freeWork is the number of bytes of working memory that a request may use without reserving
	// them.
	freeWork = 64 << 10
	// queuedWork is the amount of working memory, in bytes, above which a request must wait in the
	// Limits.Processing queue. A request that needs less takes its memory directly from the
	// Limits.Bodies pool, and waits in the queue only if its client already holds a large share of
	// that pool.
	queuedWork = 1 << 20
	// freeCompute is the number of bytes that a request may process before it must acquire a CPU
	// slot.
	freeCompute = 128 << 10
)

// budget tracks the memory and CPU that one request uses. All of its reservations are released when
// the request finishes, except for the memory of a response that the client has yet to read.
type budget struct {
	client     fairshare.Client
	identified bool // whether the client field has been set

	permit     fairshare.Permit // slot in Limits.Running
	body       int64            // bytes taken from Limits.Bodies
	processing int              // number of slots held in Limits.Processing or Limits.Oversized
	queue      *fairshare.Queue // queue that granted the processing slots
	queuedAs   fairshare.Client // client that holds the processing slots
	stopLimit  func()           // see limitHolding; may be nil
	response   int64            // bytes taken from Limits.Responses
	computed   int              // bytes processed since the request last held a CPU slot
	computing  bool             // whether the request holds a CPU slot

	wrote   bool // whether a command was proposed
	results int  // number of entities passed to ReserveResults

	kept  int // bytes of response memory reserved by ReserveLoaded and ReserveIn
	pages int // total size of the query pages passed to KeepPage

	held []any // values charged by Hold
}

// BudgetStats counts how often requests ran out of memory. It is safe for concurrent use.
type BudgetStats struct {
	Denied    atomic.Uint64 // reservations that were denied
	Truncated atomic.Uint64 // entities whose properties were left out of a write's response because memory ran out
}

func overloaded(what string) error {
	return fault.New(fault.Overloaded, "not enough capacity for %s; retry later", what)
}

// Run calls h once the client may run another request. It returns an Overloaded error if that does
// not happen before the deadline. While memory is low, the deadline of a running request can expire
// early. See decision 0129.
func (r *Request) Run(h Handler) (*Response, error) {
	client := fairshare.Site(r.Address())
	if !r.Address().IsValid() { // A scheduled or queued action has no caller.
		client = fairshare.ID(r.ActionOf)
	}
	if !r.limits.Running.Enter(r.ctx, client, &r.budget.permit) {
		r.limits.Stats.Denied.Add(1)
		return nil, overloaded("more concurrent requests")
	}
	defer r.budget.permit.Leave()
	return h(r)
}

// Reserve reserves n bytes of working memory until the request finishes. A handler must call it
// before it allocates memory that neither the body nor the response accounts for. It returns an
// Overloaded error if the memory is not available.
func (r *Request) Reserve(n int) error {
	if !r.limits.Bodies.Take(r.client(), int64(n)) {
		r.limits.Stats.Denied.Add(1)
		return overloaded("large request bodies")
	}
	r.budget.body += int64(n)
	return nil
}

// unreserve releases n bytes that were reserved by Reserve.
func (r *Request) unreserve(n int64) {
	if n > 0 {
		r.limits.Bodies.Release(r.client(), n)
		r.budget.body -= n
	}
}

// admit reserves the working memory that a handler needs to process a body. If the body is large
// and memory is short, the request waits in a round-robin queue instead of failing, because the
// client would otherwise have to upload the body again.
func (r *Request) admit(content []byte) error {
	// Counting all colons gives a cheap upper bound on the number of object members.
	members := bytes.Count(content, []byte{':'})
	if memberBytes*members > freeWork {
		if err := r.Compute(len(content), func() error { members = countMembers(content); return nil }); err != nil {
			return err
		}
	}
	cost := bodyCopies*len(content) + memberBytes*members
	queue, slots := r.limits.Processing, cost
	switch {
	case cost <= freeWork:
		return nil
	case cost <= queuedWork && r.limits.Bodies.TakeSpare(r.client(), int64(cost)):
		r.budget.body += int64(cost)
		return nil
	case cost > r.limits.OversizedFrom:
		queue, slots = r.limits.Oversized, 1
	}
	client := fairshare.Site(r.ctx.address).For(r.organization()) // One turn per site and organization.
	if !queue.Enter(r.ctx, client, slots) {
		r.limits.Stats.Denied.Add(1)
		return overloaded("large request bodies")
	}
	r.budget.queue, r.budget.queuedAs, r.budget.processing = queue, client, slots
	r.ctx.reads.Slots.Add(1)
	if !r.administers() {
		r.budget.stopLimit = limitHolding(r.ctx, queue, client)
	}
	return nil
}

// administers reports whether the caller has full access to the organization that the request works
// for.
func (r *Request) administers() bool {
	if r.App != nil {
		return r.Access.Everything()
	}
	return r.Principal != nil && r.Principal.Kind != auth.Anonymous && r.Principal.Kind != auth.AppUser
}

// maxHolding is the time after which a guest or user must give up its working memory if another
// site waits for it. A client can prolong its request in many ways, such as by queuing other work
// ahead of it, so only a time limit keeps it from blocking the organization's other clients.
const maxHolding = 5 * time.Second

// limitHolding expires ctx once it has held slots for maxHolding and delays another site. The
// caller must call stop when it releases the slots.
func limitHolding(ctx *deadlineContext, queue *fairshare.Queue, client fairshare.Client) (stop func()) {
	released := make(chan struct{})
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for wait := maxHolding; ; wait = maxHolding / 10 {
			select {
			case <-released:
				return
			case <-time.After(wait):
				if queue.Delays(client) {
					ctx.Expire()
					return
				}
			}
		}
	})
	return func() { close(released); watcher.Wait() }
}

// organization returns the organization that the request works for: that of its application, or
// otherwise the caller's first one. It returns zero if there is none.
func (r *Request) organization() entity.ID {
	switch {
	case r.App != nil:
		return r.App.Organization
	case r.Principal != nil && len(r.Principal.Organizations) > 0:
		return r.Principal.Organizations[0]
	}
	return r.Organization
}

// ReserveMembers reserves the memory for parsing the members of a JSON document that is not the
// request's body, such as a part of a form. It returns the same errors as [Request.Reserve].
func (r *Request) ReserveMembers(document []byte) error {
	if cost := MembersCost(document); cost > freeWork {
		return r.Reserve(cost)
	}
	return nil
}

// MembersCost estimates the memory for parsing the members of a JSON document, in bytes.
func MembersCost(document []byte) int { return memberBytes * countMembers(document) }

// countMembers estimates the number of JSON object members by counting the colons outside strings.
// It treats a line break as the end of a string, so that an invalid line in an import cannot hide
// the members on later lines.
func countMembers(content []byte) (n int) {
	inString, escaped := false, false
	for _, c := range content {
		switch {
		case c == '\n':
			inString, escaped = false, false
		case escaped:
			escaped = false
		case c == '"':
			inString = !inString
		case inString:
			escaped = c == '\\'
		case c == ':':
			n++
		}
	}
	return n
}

// SetWorkingMemory creates the queues in which requests with large bodies wait for working memory.
// The total working memory is size bytes. A request keeps its part while it waits for its writes,
// which its tenant can delay. One [fairshare.Site] may therefore use just under half, so that a
// client with both IPv4 and IPv6 cannot close the queue, and one organization three quarters.
//
// A request that needs more than a quarter of the total would block others, so it uses one of two
// dedicated slots instead. Each site and each organization may hold only one of those slots.
func (l *Limits) SetWorkingMemory(size, waiting int) {
	l.Processing, l.Oversized, l.OversizedFrom = fairshare.NewQueue(size, waiting), fairshare.NewQueue(2, waiting), size/4
	l.Processing.SetStrictLimits((size-1)/2, (size-1)/2)
	l.Processing.SetOrganizationLimit(size / 2) // Its last request can add a quarter.
	l.Oversized.SetStrictLimits(1, 1)
	l.Oversized.SetOrganizationLimit(1)
}

// releaseBody releases the memory reserved for the request body and for processing it. It does not
// discard the body itself, which may still be used briefly afterward.
func (r *Request) releaseBody() {
	r.unreserve(r.budget.body)
	if r.budget.stopLimit != nil {
		r.budget.stopLimit()
		r.budget.stopLimit = nil
	}
	if r.budget.processing > 0 {
		r.budget.queue.Leave(r.budget.queuedAs, r.budget.processing)
		r.budget.processing = 0
		r.ctx.reads.Slots.Add(-1)
	}
}

// Compute calls f, which does CPU-bound work on size bytes and must not block. Once a request has
// processed more than a small amount of data, f runs in a slot of Limits.CPU, which serves clients
// in round-robin order. Calls may be nested. Compute returns the error from f, or an Overloaded
// error without calling f if no slot becomes free before the request's deadline.
func (r *Request) Compute(size int, f func() error) error { return r.compute(r.ctx, size, f) }

func (r *Request) compute(ctx context.Context, size int, f func() error) error {
	b := r.budget
	if b.computing {
		return f()
	}
	if b.computed += size; b.computed <= freeCompute {
		return f()
	}
	r.limits.CPU.GiveWay(ctx)
	if !r.limits.CPU.Enter(ctx, r.client(), 1) {
		r.limits.Stats.Denied.Add(1)
		return overloaded("large requests")
	}
	b.computed, b.computing = 0, true
	r.ctx.reads.Slots.Add(1)
	defer func() {
		r.ctx.reads.Slots.Add(-1)
		b.computing = false
		r.limits.CPU.Leave(r.client(), 1)
	}()
	return f()
}

// Yield lets waiting clients use the request's CPU slot, and blocks until the request has a slot
// again. A function that runs for a long time in [Request.Compute] must call it regularly. Yield
// returns an Overloaded error after the request's deadline, and the function must then stop.
func (r *Request) Yield() error {
	if r.budget.computing && r.limits.CPU != nil {
		r.limits.CPU.Yield(r.ctx, r.client())
	}
	if r.ctx.Err() != nil {
		r.limits.Stats.Denied.Add(1)
		return overloaded("large requests")
	}
	return nil
}

// NewCPUQueue returns a queue for Limits.CPU that leaves one CPU free for small requests. It has at
// most maxSlots regular slots, because the temporary memory of their work is not reserved.
func NewCPUQueue(maxSlots, waiting int) *fairshare.Queue {
	return fairshare.NewQueue(max(1, min(maxSlots, fairshare.NumCPU-1)), waiting)
}

// entityExtra is the approximate size of an entity's system properties and metadata.
const entityExtra = 256

// TryReserve reserves memory for a response that contains a list of entities, and reports whether
// it succeeded. The arguments are the number of entities and the total size of their properties in
// bytes. Repeated calls do not add up: the request holds the largest amount reserved so far.
func (r *Request) TryReserve(entities, bytes int) bool {
	return r.ReserveResponse(bytes+entities*entityExtra) == nil
}

// reserveStep is the number of extra bytes reserved whenever a response's memory reservation grows,
// so that most entities can be added to a list without locking the shared memory pool.
const reserveStep = 128 << 10

// ReserveResponse reserves memory for a response of n bytes in total. Repeated calls do not add up:
// the request holds the largest amount reserved so far. ReserveResponse returns a QueryTooCostly
// error if n exceeds [MaxResponseBytes], and an Overloaded error if the memory is not currently
// available.
func (r *Request) ReserveResponse(n int) error {
	switch size := int64(n); {
	case size <= smallResponseBytes || size <= r.budget.response:
		return nil
	case size > MaxResponseBytes:
		r.limits.Stats.Denied.Add(1)
		return errResponseSize()
	case r.resizeReservation(min(size+reserveStep, MaxResponseBytes)) || r.resizeReservation(size):
		return nil
	}
	r.limits.Stats.Denied.Add(1)
	return errResponseMemory()
}

// ReserveResults reserves memory for a write's response before the write is performed. Its
// arguments are the number of entities that the response will contain and their total size
// according to [Shape.Size]. It returns the same errors as [Request.ReserveResponse].
func (r *Request) ReserveResults(entities, bytes int) error {
	if err := r.ReserveResponse(bytes + r.envelopeSize()); err != nil {
		return err
	}
	r.budget.results = entities
	return nil
}

// envelopeSize estimates the size of a response, excluding its entities and extra fields. The
// estimate allows for the request's path, which appears twice in the response, and its query
// string, which appears once.
func (r *Request) envelopeSize() int { return envelopeBytes + 4*len(r.path) + 2*len(r.rawQuery) }

// ReserveLoaded adds the size of an entity to the response reservation. It is intended for handlers
// that collect entities one at a time, and returns the same errors as [Request.ReserveResponse].
func (r *Request) ReserveLoaded(e *entity.Entity) error { return r.reserveMore(len(e.JSON)) }

func (r *Request) reserveMore(n int) error {
	err := r.ReserveResponse(r.budget.kept + n)
	if err == nil {
		r.budget.kept += n
	}
	return err
}

// ReserveIn adds n bytes to the response reservation of the request associated with ctx. It is
// intended for code that has a context but no [Request], and must be called from the handler's
// goroutine. It does nothing if ctx has no request, as in a background task.
func ReserveIn(ctx context.Context, n int) error {
	if r := RequestIn(ctx); r != nil {
		return r.reserveMore(n)
	}
	return nil
}

// ReservePage implements [query.PageBudget]. Pages share the response's reservation, because most
// of them become the response. It returns the same errors as [Request.ReserveResponse].
func (r *Request) ReservePage(bytes int) error { return r.ReserveResponse(r.budget.pages + bytes) }

// KeepPage implements [query.PageBudget].
func (r *Request) KeepPage(bytes int) { r.budget.pages += bytes }

// PagesIn returns the page budget of the request associated with ctx, or nil if there is no
// request. The budget must be used from the handler's goroutine.
func PagesIn(ctx context.Context) query.PageBudget {
	if r := RequestIn(ctx); r != nil {
		return r
	}
	return nil
}

// ClientIn returns the client that pays for the request associated with ctx, or the zero client if
// there is no request. The client includes the request's organization. ClientIn must be called from
// the handler's goroutine.
func ClientIn(ctx context.Context) fairshare.Client {
	if r := RequestIn(ctx); r != nil {
		return r.client().For(r.organization())
	}
	return fairshare.Client{}
}

// Retain reserves response memory for the entities that a write command has returned.
//
// The entities can be larger than expected, because other clients may have modified them
// concurrently. The write has already been applied, so the request must not fail if memory runs
// out. Instead, Retain drops the properties of each entity that does not fit, and [Response.Append]
// marks that entity as truncated.
func (r *Request) Retain(entities []entity.Entity) {
	for i := range entities {
		if e := &entities[i]; r.ReserveLoaded(e) != nil {
			e.Truncate()
		} else if n := len(e.JSON); cap(e.JSON) > n+n/4+1024 { // A merge or a mask keeps the former capacity.
			e.JSON = bytes.Clone(e.JSON)
		}
	}
}

// EncodeOrTruncate encodes an entity for a response that must not fail, because the request has
// already taken effect. If there is no memory for the entity, it omits the properties and sets
// metadata.truncated.
func (r *Request) EncodeOrTruncate(v *visible.Entity, s *Shape) []byte {
	const copies = 2 // the result, and the response that includes it
	if e := v.Content(); !v.IsZero() && r.reserveMore(copies*len(e.JSON)) != nil {
		r.limits.Stats.Truncated.Add(1)
		return appendTruncated(nil, e, s)
	}
	return AppendEntity(nil, v, s, nil)
}

// resizeReservation sets the response reservation to n bytes and reports whether it succeeded.
func (r *Request) resizeReservation(n int64) bool {
	switch more := n - r.budget.response; {
	case more < 0:
		r.limits.Responses.Release(r.client(), -more)
	case more > 0 && !r.limits.Responses.Take(r.client(), more):
		return false
	}
	r.budget.response = n
	return true
}

// detachReservation reserves exactly n bytes for a response that the client has not read yet. The
// reservation outlives the request and lasts until the returned function is called.
func (r *Request) detachReservation(n int64) (release func(), ok bool) {
	if !r.resizeReservation(n) {
		r.limits.Stats.Denied.Add(1)
		return nil, false
	}
	responses, client := r.limits.Responses, r.client()
	r.budget.response = 0
	return func() { responses.Release(client, n) }, true
}

func errResponseMemory() error { return overloaded("large responses") }

func errResponseSize() error {
	return fault.New(fault.QueryTooCostly, "response would exceed %d bytes; request fewer entities or properties", MaxResponseBytes)
}
