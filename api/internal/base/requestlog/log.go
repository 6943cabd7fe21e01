// Package requestlog keeps a node's most recent requests in ring buffers of a fixed size, so that
// an operator can search them, and statistics for each application, which its tenant can read. It
// never stores query strings, bodies or credentials.
package requestlog

import (
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/storage/entity"
)

// Capacity is the number of requests in each ring buffer of a [Log].
const Capacity = 1000

// Log holds the recent requests of a node. The zero value is an empty log. It is safe for
// concurrent use.
type Log struct {
	// The buffers are separate, so that frequent outcomes cannot evict rare ones.
	successes, clientErrors, serverErrors ring

	histories histories
}

// ring is a ring buffer. Each slot has its own mutex, so that requests rarely wait for each other
// or for a search.
type ring struct {
	next  atomic.Uint64
	slots [Capacity]struct {
		sync.Mutex
		record Record
	}
}

// Record collects the description of a request while it is handled. Call [Record.Start],
// [Record.Identify] and [Log.Add] in that order. Only the growth of an application's history
// allocates memory.
type Record struct {
	started           time.Time
	took              time.Duration
	id, method, route string
	path, application text
	app               entity.AppID // application whose history includes the request, or 0
	address           netip.Addr
	callerKind        auth.Kind
	caller            entity.ID
	status            int
	code              string
	errorID           entity.ID
	monitoring        bool // whether the request is omitted if it succeeds
}

// Start records the request line. It must precede the dispatch, which changes the path segments.
func (r *Record) Start(req *wire.Request) {
	r.started = req.Time()
	r.method = req.Method()
	r.address = req.Address()
	segments := req.Segments()
	r.path.appendPath(segments)
	if r.method == "GET" && len(segments) > 0 {
		switch segments[0] {
		case "status", "lb-status", "metrics", "portal", "docs", "system":
			r.monitoring = true
		}
	}
	if req.Head() {
		r.method = "HEAD"
	}
}

// Identify records the route, the application and the caller that the dispatch has determined.
func (r *Record) Identify(req *wire.Request) {
	r.id, r.route = req.ID(), req.Route
	if !req.InSession() { // The portal's own requests are not the application's traffic.
		r.app = req.AppNumber
	}
	if p := req.Principal; p != nil {
		r.callerKind, r.caller = p.Kind, p.ID
	}
	if req.App == nil {
		r.application.append(req.Audit.Application)
		return
	}
	r.application.append(req.App.OrganizationName)
	r.application.append("/")
	r.application.append(req.App.Name)
}

// Add stores a request with the status of its response, and evicts the oldest request with the
// same kind of outcome. The status of a failure takes precedence, because JSONP and event streams
// report errors with status 200. fromFunction reports whether an application's code chose the
// status, in which case it does not count as a server error.
func (l *Log) Add(r *Record, status int, failure wire.Failure, fromFunction bool) {
	if failure.Status != 0 {
		status = failure.Status
	}
	buffer := &l.successes
	switch {
	case status >= 500 && !fromFunction:
		buffer = &l.serverErrors
	case status >= 400:
		buffer = &l.clientErrors
	case r.monitoring:
		return
	}
	r.took = time.Since(r.started)
	r.status = status
	r.code = string(failure.Code)
	r.errorID = failure.ID
	slot := &buffer.slots[buffer.next.Add(1)%Capacity]
	slot.Lock()
	slot.record = *r
	slot.Unlock()
	if r.app != 0 {
		l.histories.add(r)
	}
}
