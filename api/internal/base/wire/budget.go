package wire

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"

	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// MaxParameterBytes is the body size limit of a route that does not opt in to large bodies.
	MaxParameterBytes = 64 << 10
	// MaxResponseBytes is the maximum size of a response that is built in memory.
	MaxResponseBytes = 64 << 20

	// bodyCopies is the number of copies of the request body that a write keeps in memory until its
	// command is applied. The worst case is an upsert, which keeps the body, a patch, a new entity,
	// and a copy of the last two in the encoded command.
	bodyCopies = 5
	// memberBytes is the memory needed for each property of a parsed JSON document.
	memberBytes = 128
	// typicalMemberSize estimates the members of a body that has yet to be read.
	typicalMemberSize = 24
	// responseCopies allows for a response and for the entities from which it is built.
	responseCopies = 2

	// freeWork is the number of bytes that a body, and a handler, may each use without a charge.
	freeWork = 64 << 10
)

// charges records the parts of a request's budget, except for the data that its views have read.
type charges struct {
	permit   fairshare.Permit // slot in Limits.Running
	body     fairshare.Reservation
	work     fairshare.Reservation // see Request.Reserve
	response fairshare.Reservation
	reserved int          // sum of the sizes passed to Request.Reserve
	held     map[any]bool // values charged by Hold
	retained bool         // whether the budget outlives the request, for an unread response

	wrote   bool // whether a command was proposed
	results int  // number of entities passed to ReserveResults
	kept    int  // total size of the entities passed to Retain
	pages   int
}

// useBudget makes the request and its views charge b.
func (r *Request) useBudget(b *fairshare.Budget) {
	r.ctx.reads.Budget, r.budget = b, &r.ownBudget
	r.budget.body, r.budget.work = b.Reservation(freeWork), b.Reservation(freeWork)
	r.budget.response = b.Reservation(responseCopies * smallResponseBytes)
}

// Budget returns the request's budget, which is closed when the request finishes.
func (r *Request) Budget() *fairshare.Budget { return r.ctx.reads.Budget }

// Identify charges the request's budget to the address, the tenant and the caller that are known so
// far. The dispatcher calls it after it has set one of them.
func (r *Request) Identify() {
	client := fairshare.Address(r.ctx.address).For(r.organization())
	if r.App != nil {
		client = client.In(uint32(r.App.Number))
	}
	if r.Principal != nil {
		client = client.As(r.Principal.ID)
	}
	r.ctx.budget.SetClient(client)
}

// BudgetStats counts how often requests ran out of memory. It is safe for concurrent use.
type BudgetStats struct {
	Truncated atomic.Uint64 // entities whose properties were left out of a write's response because memory ran out
}

func overloaded(what string) error {
	return fault.New(fault.Overloaded, "not enough capacity for %s; retry later", what)
}

// Run calls h once the client may run another request. It returns an Overloaded error if that does
// not happen before the deadline, or if there is no memory for the response.
func (r *Request) Run(h Handler) (*Response, error) {
	client := fairshare.Site(r.Address())
	if !r.Address().IsValid() { // A scheduled or queued action has no caller.
		client = fairshare.ID(r.ActionOf)
	}
	if !r.limits.Running.Enter(r.ctx, client, &r.budget.permit) {
		return nil, overloaded("more concurrent requests")
	}
	defer r.budget.permit.Leave()
	p, err := h(r)
	if err != nil || p == nil || p.err != nil {
		return p, err
	}
	// Wait here, because the permit limits the number of responses that are not yet charged.
	if err := r.chargeUnread(p); err != nil {
		if p.kind == streamResponse {
			err = errors.Join(err, p.stream.Close())
		}
		return nil, err
	}
	return p, nil
}

// chargeUnread makes the budget cover the memory that p holds until the client has read it.
func (r *Request) chargeUnread(p *Response) error {
	size := len(p.raw) + len(p.entities) + len(p.fields)
	switch {
	case p.kind == streamResponse:
		size = p.chunkBytes()
	case p.shared || size <= smallResponseBytes:
		return nil
	case size > MaxResponseBytes:
		return errResponseSize()
	}
	return r.Budget().Charge(r.ctx, size-r.Budget().Used())
}

// Reserve charges n bytes until the request finishes. A handler calls it before it allocates much
// more memory than its body, its reads and its response account for. Reserve may block, and returns
// the errors of [fairshare.Budget.Charge].
func (r *Request) Reserve(n int) error {
	if err := r.budget.work.Grow(r.ctx, r.budget.reserved+n); err != nil {
		return err
	}
	r.budget.reserved += n
	return nil
}

// Hold charges a cached value of the given size, identified by a pointer, once for the request of
// ctx, which can keep it after the cache has dropped it. Hold does nothing if ctx has no request.
func Hold(ctx context.Context, value any, size int) error {
	r := RequestIn(ctx)
	if r == nil || r.budget.held[value] {
		return nil
	}
	if err := r.Budget().Charge(ctx, size); err != nil {
		return err
	}
	if r.budget.held == nil {
		r.budget.held = map[any]bool{}
	}
	r.budget.held[value] = true
	return nil
}

// chargeBody charges the memory for processing a body with the given size and number of members.
// The estimate is for the worst case, so it is capped instead of rejecting the request.
func (r *Request) chargeBody(size, members int) error {
	cost := min(bodyCopies*size+memberBytes*members, max(size, r.Budget().Limit()*2/3))
	if r.Budget().Used() == 0 && r.ActionOf.IsZero() { // An action's request is part of started work.
		return r.budget.body.Admit(r.ctx, cost)
	}
	return r.budget.body.Grow(r.ctx, cost)
}

// admit charges the memory for processing a body that has been read.
func (r *Request) admit(content []byte) error {
	// Counting all colons gives a cheap upper bound on the number of object members.
	members := bytes.Count(content, []byte{':'})
	if memberBytes*members > freeWork {
		if err := r.Compute(len(content), func() error { members = countMembers(content); return nil }); err != nil {
			return err
		}
	}
	r.budget.body.Shrink(bodyCopies*len(content) + memberBytes*members)
	return r.chargeBody(len(content), members)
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

// releaseBody releases the memory for the request body and for processing it. It does not discard
// the body itself, which may still be used briefly afterward.
func (r *Request) releaseBody() {
	r.budget.body.Release()
	r.budget.work.Release()
	r.budget.reserved = 0
}

// Compute calls [fairshare.Budget.Compute] with the request's budget and context.
func (r *Request) Compute(size int, f func() error) error { return r.Budget().Compute(r.ctx, size, f) }

// Yield calls [fairshare.Budget.Yield] with the request's budget and context.
func (r *Request) Yield() error { return r.Budget().Yield(r.ctx) }

// entityExtra is the approximate size of an entity's system properties and metadata.
const entityExtra = 256

// TryReserve reserves memory for a response that contains a list of entities, and reports whether
// it succeeded. The arguments are the number of entities and the total size of their properties in
// bytes. Repeated calls do not add up: the request holds the largest amount reserved so far.
func (r *Request) TryReserve(entities, bytes int) bool {
	return r.tryResponse(bytes + entities*entityExtra)
}

// responseCost returns the charge for a response of n bytes. It is rounded up, so that most
// entities can be added to a list without locking the memory pool.
func responseCost(n int) int {
	return responseCopies * smallResponseBytes * ((n + smallResponseBytes - 1) / smallResponseBytes)
}

// tryResponse is like [Request.ReserveResponse], but does not block.
func (r *Request) tryResponse(n int) bool {
	return n <= MaxResponseBytes && r.budget.response.TryGrow(responseCost(n))
}

// ReserveResponse charges a response of n bytes in total. Repeated calls do not add up. It returns
// a QueryTooCostly error if n exceeds [MaxResponseBytes], and is otherwise like [Request.Reserve].
func (r *Request) ReserveResponse(n int) error {
	if n > MaxResponseBytes {
		return errResponseSize()
	}
	return r.budget.response.Grow(r.ctx, responseCost(n))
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
func PagesIn(ctx context.Context) *Request {
	return RequestIn(ctx)
}

// ClientIn returns the client that pays for the request associated with ctx, or the zero client if
// there is no request. The client includes the request's organization. ClientIn must be called from
// the handler's goroutine.
func ClientIn(ctx context.Context) fairshare.Client {
	if r := RequestIn(ctx); r != nil {
		return r.client()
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
		if e := &entities[i]; !r.tryKeep(len(e.JSON)) {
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
	if e := v.Content(); !v.IsZero() && !r.tryKeep(len(e.JSON)) {
		r.limits.Stats.Truncated.Add(1)
		return appendTruncated(nil, e, s)
	}
	return AppendEntity(nil, v, s, nil)
}

// tryKeep adds n bytes of loaded entities to the response's charge without blocking.
func (r *Request) tryKeep(n int) bool {
	if !r.tryResponse(r.budget.kept + n) {
		return false
	}
	r.budget.kept += n
	return true
}

// retain reduces the budget to n bytes for a response that the client has not read yet. The charge
// outlives the request, until the returned function is called.
func (r *Request) retain(n int) (release func()) {
	r.budget.retained = true
	r.ctx.budget.Retain(n)
	return r.ctx.budget.Close
}

func errResponseSize() error {
	return fault.New(fault.QueryTooCostly, "response would exceed %d bytes; request fewer entities or properties", MaxResponseBytes)
}
