package api

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// actionConn is the server's end of an in-memory connection from an action.
type actionConn struct {
	net.Conn
	ctx context.Context // canceled when the action no longer needs the response
	app entity.ID
}

// ServeAction serves a request that an action makes as the client of its application. The request
// needs no credentials, and is limited to the routes that allow [route.Actions]. If app is zero, it
// is an ordinary request from the address in its context. The caller must close the response body,
// which waits for the handler to return.
func (s *Server) ServeAction(app entity.ID, req *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(req.Context())
	near, far := net.Pipe()
	var wg sync.WaitGroup
	// Reading the response reports the errors of these goroutines.
	wg.Go(func() { _ = s.http.ServeConn(&actionConn{far, ctx, app}); _ = far.Close() })
	wg.Go(func() { _ = req.Write(near) })
	wg.Go(func() { <-ctx.Done(); _ = near.Close() })
	stop := func() { cancel(); wg.Wait() }
	resp, err := http.ReadResponse(bufio.NewReader(near), req)
	if err != nil {
		stop()
		return nil, err
	}
	resp.Body = actionBody{resp.Body, stop}
	return resp, nil
}

type actionBody struct {
	io.Reader
	stop func()
}

// Close implements io.Closer.
func (b actionBody) Close() error { b.stop(); return nil }

// parentContext returns the context from which a request's context is derived.
func (s *Server) parentContext(fh *fasthttp.RequestCtx) context.Context {
	if c, ok := fh.Conn().(*actionConn); ok {
		return c.ctx
	}
	return s.ctx
}

// checkAction confines the request of an action to its own application. In addition to the policy
// of the matching route, it rejects paths that only resemble a route that is closed to actions,
// because the data route accepts many spellings of a path.
func (t *tables) checkAction(req *wire.Request) error {
	segments := req.Segments()
	if len(segments) < 2 || segments[0] != "apps" || segments[1] != req.ActionOf.String() {
		return fault.New(fault.ForbiddenOperation, "ctx.app can reach only its own application")
	}
	if req.HasQuery("access_token") || req.HasQuery("client_secret") {
		return fault.New(fault.ForbiddenOperation, "requests of ctx.app must not have credentials")
	}
	rest := segments[2:]
	path, _ := t.reserved.tablePath(rest, req.Method())
	r := t.applications.find(path).route(req.Method())
	admitted := r != nil && r.Allow.Has(route.Actions)
	for i, segment := range rest {
		word := strings.ToLower(segment)
		if end := strings.IndexAny(word, ";\x00"); end >= 0 {
			word = word[:end]
		}
		isDotSegment := word == ".." || word == "."
		if isDotSegment || (!admitted && t.reserved.isClosedToActions(word, i, rest[0])) {
			return fault.New(fault.ForbiddenOperation, "ctx.app must not use the path segment %q: credentials, tokens, exports and live queries are not available to functions", word)
		}
	}
	return nil
}

// classifyCall sets req.Function if the request calls a function, and rejects a request that only
// appeared to be such a call.
func (p *Parts) classifyCall(req *wire.Request) error {
	segments := req.Segments()
	if !wire.MayCallFunction(segments) {
		return nil
	}
	if isApplicationPath(segments) && p.tables.top.find(segments) == nil {
		_, rest, err := p.resolve(req.Context(), segments)
		if err != nil && fault.ClientError(err) == nil {
			return err
		}
		req.Function = err == nil && p.tables.applications.find(rest).has(req.Method(), route.CallsFunction)
		if req.Function {
			return nil
		}
	}
	return req.Deferred
}

// demote treats the caller of a function as a guest if err rejects its credentials, and reports
// whether it did. Unless the function is an endpoint, its handler returns the error.
func demote(req *wire.Request, err error) bool {
	if !req.Function || err == nil || !isDefinitive(err) {
		return false
	}
	req.Principal = auth.Guest()
	req.Deferred = err
	return true
}

// isPreflight reports whether the server itself responds to an OPTIONS request. An endpoint
// function gets such a request only if it is not part of CORS.
func isPreflight(h *fasthttp.RequestHeader) bool {
	_, segments := wire.Target(h)
	return !wire.MayCallFunction(segments) || len(h.Peek("Access-Control-Request-Method")) > 0
}
