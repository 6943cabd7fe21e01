package wire

import (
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

// IsSite reports whether the request was created by [NewSiteRequest].
func (r *Request) IsSite() bool { return r.site }

// Host returns the host that the client requested, including the port if the client sent one.
func (r *Request) Host() string { return string(r.fh.Host()) }
