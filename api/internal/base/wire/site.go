package wire

import (
	"cmp"
	"context"

	"github.com/valyala/fasthttp"
)

// NewSiteRequest is like [NewRequest] for a request to a static site. None of the API's conventions
// apply to it: the query string and the API's headers are ignored, the path is not split into
// segments, and the response has no CORS headers. Method returns "" unless it is GET or HEAD.
func NewSiteRequest(parent context.Context, fh *fasthttp.RequestCtx, limits *Limits) *Request {
	r := newRequest(parent, fh, limits)
	r.site, r.queryParsed = true, true
	if r.method != "GET" {
		r.method = ""
	}
	return r
}

// NewSiteEndpointRequest is like [NewSiteRequest] for a request that an endpoint function serves.
// The segments are those of the function's route in the API.
func NewSiteEndpointRequest(parent context.Context, fh *fasthttp.RequestCtx, limits *Limits, segments []string) *Request {
	r := NewSiteRequest(parent, fh, limits)
	r.method = cmp.Or(methodOf(fh.Method()), "POST")
	r.segments = segments
	return r
}

// IsSite reports whether the request was created by [NewSiteRequest].
func (r *Request) IsSite() bool { return r.site }

// Host returns the host that the client requested, including the port if the client sent one.
func (r *Request) Host() string { return string(r.fh.Host()) }

// RetiredWorker replaces a service worker whose file no longer exists. Browsers keep running a
// worker if the check for an update fails, so an error response would not remove it.
const RetiredWorker = `console.warn("The script of this service worker does not exist. Unregistering the worker.");
self.addEventListener("install", () => self.skipWaiting());
self.addEventListener("activate", (event) => event.waitUntil(self.registration.unregister()));
`
