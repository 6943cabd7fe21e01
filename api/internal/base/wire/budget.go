package wire

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"time"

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
	// maxUncharged is the size of the largest result that a request holds while it waits for memory.
	maxUncharged = 1 << 20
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

	wrote  bool // whether a command was proposed
	kept   int  // sum of the sizes that Request.Keep has accepted
	denied bool // whether Request.Keep has failed
}

// useBudget makes the request and its views charge b.
func (r *Request) useBudget(b *fairshare.ResourceBudget) {
	r.scope.reads.Budget = b
	r.budget = &r.ownBudget
	r.budget.body, r.budget.work = b.Reservation(freeWork), b.Reservation(freeWork)
	r.budget.response = b.Reservation(responseCopies * smallResponseBytes)
}

// Budget returns the request's budget, which is closed when the request finishes.
func (r *Request) Budget() *fairshare.ResourceBudget { return r.scope.reads.Budget }

// Identify charges the request's budget to the address, the tenant and the caller that are known so
// far. The dispatcher calls it after it has set one of them.
func (r *Request) Identify() {
	client := fairshare.Address(r.scope.address).For(r.organization())
	if r.App != nil {
		client = client.In(uint32(r.App.Number))
	}
	if r.Principal != nil {
		client = client.As(r.Principal.ID)
	}
	r.scope.budget.SetClient(client)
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
	if !r.limits.Running.Enter(r.Context(), client, &r.budget.permit) {
		return nil, overloaded("more concurrent requests")
	}
	defer r.budget.permit.Leave()
	p, err := h(r)
	if err != nil {
		return p, err
	}
	if p == nil || p.err != nil {
		return p, nil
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
	case p.shared, size <= smallResponseBytes, p.req != nil: // The last kind charges as it grows.
		return nil
	case size > MaxResponseBytes:
		return errResponseSize()
	}
	return r.responseError(r.Budget().Charge(r.Context(), size-r.Budget().Used()))
}

// responseError replaces the error of a response's charge if the request may have written, because
// its code would tell the client that the request had no effect.
func (r *Request) responseError(err error) error {
	if err != nil && r.MayHaveWritten() {
		return fault.New(fault.Timeout, "not enough memory for the response; the request may have taken effect")
	}
	return err
}

// Reserve charges n bytes until the request finishes. A handler calls it before it allocates much
// more memory than its body, its reads and its response account for. Reserve may block, and returns
// the errors of [fairshare.ResourceBudget.Charge].
func (r *Request) Reserve(n int) error {
	if err := r.budget.work.Grow(r.Context(), r.budget.reserved+n); err != nil {
		return err
	}
	r.budget.reserved += n
	return nil
}

// Hold charges a cached value of the given size, identified by a pointer, once for the request of
// ctx, which can keep it after the cache has dropped it. Hold does nothing if ctx has no request.
// It also ignores work with a separate budget, such as a live query, which drops what it reloads.
func Hold(ctx context.Context, value any, size int) error {
	r := RequestIn(ctx)
	if r == nil || fairshare.BudgetOf(ctx) != r.Budget() || r.budget.held[value] {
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
		return r.budget.body.Admit(r.Context(), cost)
	}
	return r.budget.body.Grow(r.Context(), cost)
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

// Compute calls [fairshare.ResourceBudget.Compute] with the request's budget and context.
func (r *Request) Compute(size int, f func() error) error {
	return r.Budget().Compute(r.Context(), size, f)
}

// Yield calls [fairshare.ResourceBudget.Yield] with the request's budget and context.
func (r *Request) Yield() error { return r.Budget().Yield(r.Context()) }

// entityExtra is the approximate size of an entity's system properties and metadata.
const entityExtra = 256

// responseCost returns the charge for a response of n bytes. It is rounded up, so that most
// entities can be added to a list without locking the memory pool.
func responseCost(n int) int {
	return responseCopies * smallResponseBytes * ((n + smallResponseBytes - 1) / smallResponseBytes)
}

// MaxPageBytes returns the size at which a response should end if it can, so that half of the
// budget remains for the request's body and reads.
func (r *Request) MaxPageBytes() int {
	return min(MaxResponseBytes, r.Budget().Limit()/2/responseCopies)
}

// ReserveResponse charges a response of n bytes in total. Repeated calls do not add up. It returns
// a QueryTooCostly error if n exceeds [MaxResponseBytes], and is otherwise like [Request.Reserve].
func (r *Request) ReserveResponse(n int) error {
	if n > MaxResponseBytes {
		return errResponseSize()
	}
	return r.budget.response.Grow(r.Context(), responseCost(n))
}

// envelopeSize estimates the size of a response, excluding its entities and extra fields. The
// estimate allows for the request's path, which appears twice in the response, and its query
// string, which appears once.
func (r *Request) envelopeSize() int { return envelopeBytes + 4*len(r.path) + 2*len(r.rawQuery) }

// ClientIn returns the client that pays for the request associated with ctx, or the zero client if
// there is no request. The client includes the request's organization. ClientIn must be called from
// the handler's goroutine.
func ClientIn(ctx context.Context) fairshare.Client {
	if r := RequestIn(ctx); r != nil {
		return r.client()
	}
	return fairshare.Client{}
}

// Retain calls [Request.Keep] for the entities that a write command has returned. It drops the
// properties of each entity that does not fit, and [Response.Append] marks it as truncated.
func (r *Request) Retain(entities []entity.Entity) {
	held := 0
	for i := range entities {
		e := &entities[i]
		if n := len(e.JSON); cap(e.JSON) > n+n/4+1024 { // A merge or a mask keeps the former capacity.
			e.JSON = bytes.Clone(e.JSON)
		}
		held += len(e.JSON)
	}
	for i := range entities {
		size := len(entities[i].JSON)
		if !r.Keep(size, held) {
			entities[i].Truncate()
		}
		held -= size
	}
}

// EncodeOrTruncate encodes an entity for a response that must not fail, because the request has
// already taken effect. If there is no memory for the entity, it omits the properties and sets
// metadata.truncated.
func (r *Request) EncodeOrTruncate(v *visible.Entity, s *Shape) []byte {
	if e := v.Content(); !v.IsZero() && !r.Keep(len(e.JSON), 0) {
		r.limits.Stats.Truncated.Add(1)
		return appendTruncated(nil, e, s)
	}
	return AppendEntity(nil, v, s, nil)
}

// Keep charges n more bytes of a response that must omit them instead of failing, and reports
// whether it succeeded. uncharged is the memory that the caller holds without a charge. Unless that
// is large, Keep waits for up to half of the request's remaining time.
func (r *Request) Keep(n, uncharged int) bool {
	b := r.budget
	if cost := responseCost(b.kept + n); cost > b.response.Size() {
		if b.kept+n > r.MaxPageBytes() {
			return false
		}
		var timeout time.Duration
		if deadline, _ := r.Context().Deadline(); uncharged <= maxUncharged && !b.denied {
			timeout = time.Until(deadline) / 2
		}
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		if b.response.Grow(ctx, cost) != nil {
			b.denied = true
			return false
		}
	}
	b.kept += n
	return true
}

// retain reduces the budget to n bytes for a response that the client has not read yet. The charge
// outlives the request, until the returned function is called.
func (r *Request) retain(n int) (release func()) {
	r.budget.retained = true
	r.scope.budget.Retain(n)
	return r.scope.budget.Close
}

func errResponseSize() error {
	return fault.New(fault.QueryTooCostly, "response would exceed %d bytes; request fewer entities or properties", MaxResponseBytes)
}
