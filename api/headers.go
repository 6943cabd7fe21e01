package api

import (
	"bytes"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/storage/fault"
)

const (
	// maxHeaderFields limits the headers, cookies and declared trailers of a request.
	maxHeaderFields = 256
	// The buffers of earlier requests are reused only for headers within both of these limits.
	maxReusedFields = 24
	maxReusedBytes  = 1 << 10
	// tooManyFieldsHeader marks a request whose headers [limitHeaders] has discarded.
	tooManyFieldsHeader = "X-Trellis-Too-Many-Fields"
)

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

// renewResponseHeader is like [limitHeaders] for the response, which can repeat request headers.
func renewResponseHeader(fh *fasthttp.RequestCtx) {
	if h := &fh.Request.Header; len(h.RawHeaders())+len(h.RequestURI()) > maxReusedBytes {
		fh.Response.Header = fasthttp.ResponseHeader{}
		fh.Response.Header.SetNoDefaultContentType(true)
	}
}
