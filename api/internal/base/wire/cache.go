package wire

import "github.com/trellisdb/trellis/api/internal/base/auth"

// IsPublic reports whether any client could send the request and get the same access: the request
// has no credentials, not even ones that the server ignores, and does not come from a function. A
// stale read is not public, because the replica may not have applied a revocation.
func (r *Request) IsPublic() bool {
	isGuest := r.Principal != nil && r.Principal.Kind == auth.Anonymous
	return isGuest && len(peek(r.fh, "Authorization")) == 0 && !r.IsNested() && !r.Stale()
}

// Public removes the headers that depend on the client from a raw response or a download, so that
// a shared cache can serve it to any origin. The request must satisfy [Request.IsPublic], and the
// handler must set Cache-Control.
func (p *Response) Public() *Response {
	p.public = true
	return p
}

// removeClientHeaders implements [Response.Public]. It must run before the handler's headers are
// added.
func (r *Request) removeClientHeaders() {
	h := &r.fh.Response.Header
	for _, name := range []string{
		"Access-Control-Allow-Credentials", "Access-Control-Allow-Headers", "Access-Control-Allow-Methods",
		"RateLimit", "RateLimit-Policy", "Vary",
	} {
		h.Del(name)
	}
	h.Set("Access-Control-Allow-Origin", "*")
}

// NoStore sets "Cache-Control: no-store" on the response, overriding any value set by the handler.
func (r *Request) NoStore() { r.noStore = true }

// setCacheControl sets the Cache-Control header to "no-store" if [Request.NoStore] was called.
// Otherwise, unless the handler has set the header, it keeps errors and responses to authenticated
// callers out of shared caches. A client could otherwise replace a public file in a cache with an
// error that its own headers cause, and which has status 200 if they request JSONP.
func (r *Request) setCacheControl() {
	h := &r.fh.Response.Header
	switch {
	case r.noStore:
		h.Set("Cache-Control", "no-store")
	case len(h.Peek("Cache-Control")) > 0:
	case r.Principal != nil && r.Principal.Kind != auth.Anonymous:
		setHeader(r.fh, "Cache-Control", "private")
	case r.failure.Status != 0:
		setHeader(r.fh, "Cache-Control", "no-store")
	}
}
