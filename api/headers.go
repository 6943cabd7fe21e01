package api

import (
	"bytes"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// maxHeaderFields limits the headers, cookies and declared trailers of a request.
	maxHeaderFields = 256
	// The buffers of earlier requests are reused only for headers within both of these limits.
	maxReusedFields = 24
	maxReusedBytes  = 1 << 10
	// maxIdleResponseBytes is the size of the response headers that an idle connection may retain.
	maxIdleResponseBytes = 8 << 10
	// freeHeadBytes is the memory for a parsed head that the request's slot in Server.open pays for.
	freeHeadBytes = 24 << 10
	// tooManyFieldsHeader marks a request whose headers [limitHeaders] has discarded.
	tooManyFieldsHeader = "X-Trellis-Too-Many-Fields"
)

var errNoHeadMemory = fault.New(fault.Overloaded, "too many requests with large headers; retry later")

var errTooManyFields = fault.New(fault.HeadersTooLong, "request must have at most %d headers and cookies", maxHeaderFields)

// limitHeaders bounds the memory that the parsed headers of a request retain. fasthttp reuses a
// buffer for each position in the list of headers, and never shrinks it. A client could otherwise
// send a long header at each position in turn, and so pin 20 MiB with one connection.
func limitHeaders(h *fasthttp.RequestHeader) {
	fields := bytes.Count(h.RawHeaders(), []byte{'\n'}) - 1 + len(h.PeekTrailerKeys())
	for _, cookies := range h.PeekAll("Cookie") {
		fields += bytes.Count(cookies, []byte{';'})
	}
	switch {
	case fields > maxHeaderFields:
		*h = fasthttp.RequestHeader{}
		h.SetHost("invalid")
		h.Set(tooManyFieldsHeader, "true")
		h.SetConnectionClose() // The body has not been read.
	case fields > maxReusedFields || len(h.RawHeaders()) > maxReusedBytes || h.ContentLength() == -1: // Chunks can have trailers.
		var parsed fasthttp.RequestHeader
		h.CopyTo(&parsed)
		*h = fasthttp.RequestHeader{}
		parsed.CopyTo(h)
	}
}

// releaseHeaders runs after the handler, and frees the buffers of a large head, which would stay
// with an idle connection. It also treats the response as [limitHeaders] treats the request.
func releaseHeaders(fh *fasthttp.RequestCtx) {
	if h := &fh.Request.Header; len(h.RawHeaders())+len(h.RequestURI())+len(h.Method()) > maxReusedBytes {
		discardHead(fh)
	}
	h := &fh.Response.Header
	size := 0
	fields := 0
	for name, value := range h.All() {
		size += len(name) + len(value)
		fields++
	}
	if size > maxReusedBytes || fields > maxReusedFields {
		var compact fasthttp.ResponseHeader
		h.CopyTo(&compact)
		*h = fasthttp.ResponseHeader{}
		compact.CopyTo(h)
	}
	if size > maxIdleResponseBytes && !fh.Hijacked() {
		h.SetConnectionClose()
	}
}

func discardHead(fh *fasthttp.RequestCtx) {
	*fh.URI() = fasthttp.URI{}
	fh.Request.Header = fasthttp.RequestHeader{}
}

// headCost returns the number of additional slots that pay for the memory of a parsed head.
func headCost(size, fields int) int64 { return slotsFor(int64(5*size + 192*fields - freeHeadBytes)) }

// slotBytes is the memory for which a connection takes an additional slot in Server.open. It does
// not charge the memory pool, because its tenant is unknown and it cannot wait.
const slotBytes = 64 << 10

// slotsFor returns the number of slots that pay for size bytes, or 0 if size is negative.
func slotsFor(size int64) int64 { return (max(0, size) + slotBytes - 1) / slotBytes }

// reservation is an adjustable number of slots in Server.open. It is not safe for concurrent use.
type reservation struct {
	pool   *fairshare.Pool
	client fairshare.Client
	held   int64
}

// resize sets the size of the reservation, and reports whether the client's share allows it.
func (r *reservation) resize(want int64) bool {
	if want < r.held {
		r.pool.Release(r.client, r.held-want)
	} else if want > r.held && !r.pool.Take(r.client, want-r.held) {
		return false
	}
	r.held = want
	return true
}
