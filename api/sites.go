package api

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// siteRoute is the route of all requests for sites in metrics, logs and traces.
const siteRoute = "site"

// target describes the client of a request and what its host name serves.
type target struct {
	parts  *Parts     // nil while the server is starting
	hosted route.Site // nil if the host name serves the API
	err    error      // if not nil, neither the API nor a site may handle the request

	endpoint []string // API path of the function that serves a request for a site, or nil

	envelope
	forwarded bool // whether another node sent the request
}

// newRequest parses a request to the API, or to an endpoint function on a site.
func (t *target) newRequest(ctx context.Context, fh *fasthttp.RequestCtx, limits *wire.Limits) (*wire.Request, error) {
	if t.endpoint != nil {
		return wire.NewSiteEndpointRequest(ctx, fh, limits, t.endpoint), nil
	}
	return wire.NewRequest(ctx, fh, limits)
}

// identify stores the request's origin in req.
func (t *target) identify(req *wire.Request) {
	req.SetClient(t.address, t.secure)
	req.Forwarded = t.forwarded
	req.MayForwardAgain = t.mayForward && t.err == nil
	req.ActionOf = t.actionOf
	req.Mutation.ID = t.mutation
	req.Mutation.Partition = t.partition
	req.Mutation.Repeated = t.repeated
}

// findTarget identifies the client of a request and classifies the host name. For a request to the
// API, it normally neither allocates nor reads storage.
func (s *Server) findTarget(fh *fasthttp.RequestCtx) (t target) {
	var buf [256]byte
	header := append(buf[:0], sentHost(&fh.Request.Header)...) // clientAddress may overwrite the header.
	t.parts = s.parts.Load()
	switch conn := fh.Conn().(type) {
	case *actionConn: // Neither an action nor the metrics port is the origin of a site.
		t.address = auth.AddressOf(conn.ctx)
		t.actionOf = conn.app
		return t
	case monitorConn:
		t.address, t.secure = s.clientAddress(fh)
		return t
	case peerConn: // Decline first, because classifying the host name can wait for the registry.
		t.forwarded = true
		t.envelope, t.err = t.parts.admitForwarded(&fh.Request.Header)
	default:
		t.address, t.secure = s.clientAddress(fh)
	}
	if t.err != nil || t.parts == nil || t.parts.Sites == nil {
		return t
	}
	localOnly := s.cfg.LocalOnly && !t.forwarded // The node that the client contacted checks the name.
	mayBeStale := func() bool { return t.parts.worksWithoutQuorum(&fh.Request.Header) }
	t.hosted, t.err = t.parts.Sites.Resolve(s.ctx, fh.Host(), mayBeStale)
	switch {
	case t.err != nil:
	case t.site && t.hosted == nil:
		t.err = fault.New(fault.NoReplica, "this node does not know the host name of the site; retry later")
	case localOnly && t.hosted == nil && wire.IsRebindable(string(fh.Host())):
		t.err = fault.New(fault.ForbiddenOperation, "host name %.300q is not allowed on a loopback server; use localhost or an IP address, or set --base-url", string(fh.Host()))
	case localOnly && t.hosted == nil && isProxiedManagement(&fh.Request.Header):
		t.err = fault.New(fault.ForbiddenOperation, "a loopback server does not accept management requests from other machines or over HTTP/1.0; behind a proxy or tunnel, set --base-url or --trusted-proxies")
	case len(header) > 0 && !bytes.EqualFold(header, fh.Host()):
		t.err = checkReplacedHost(s.ctx, t.parts.Sites, string(header), t.hosted, mayBeStale)
	}
	return t
}

// viaHTTP10 is the element of the Via header with which a node forwards an HTTP/1.0 request.
const viaHTTP10 = "1.0 trellis"

// mayBeRemote reports whether a request shows signs of a proxy whose client may be on another
// machine. HTTP/1.0 is the only sign of an unconfigured nginx. Unlike [parseHops], it reads every
// header and splits lists even within quotes, so that a client cannot hide what the proxy adds.
func mayBeRemote(h *fasthttp.RequestHeader) bool {
	isRemote := func(node string) bool { return !parseNode(node).IsLoopback() }
	isRemoteElement := func(element string) bool { return !parseForwarded(element).addr.IsLoopback() }
	return !h.IsHTTP11() || // HTTP/2 requests have been translated to HTTP/1.1.
		hidesClient(h) ||
		slices.Contains(splitHeader(h, "Via"), viaHTTP10) ||
		slices.ContainsFunc(splitHeader(h, "X-Forwarded-For"), isRemote) ||
		slices.ContainsFunc(splitHeader(h, "X-Real-Ip"), isRemote) ||
		slices.ContainsFunc(splitHeader(h, "Forwarded"), isRemoteElement) ||
		slices.ContainsFunc(splitHeader(h, "X-Forwarded-Host"), wire.IsRebindable)
}

// hidesClient reports whether a request has a proxy's header, but none that names the client.
func hidesClient(h *fasthttp.RequestHeader) bool {
	has := func(name string) bool { return len(h.Peek(name)) > 0 }
	isProxied := has("Via") || has("X-Forwarded-Proto") || has("Cf-Connecting-Ip")
	return isProxied && !has("X-Forwarded-For") && !has("X-Real-Ip") && !has("Forwarded")
}

// isProxiedManagement reports whether a proxy may have passed on a management request from another
// machine. Such a proxy can replace the Host header with a local name.
func isProxiedManagement(h *fasthttp.RequestHeader) bool {
	if !mayBeRemote(h) {
		return false
	}
	_, segments := wire.Target(h)
	return len(segments) > 0 && !isApplicationPath(segments)
}

// sentHost returns the Host header as the client sent it. If the request target is in absolute
// form, fasthttp has already replaced the parsed header with the target's host.
func sentHost(h *fasthttp.RequestHeader) []byte {
	if uri := h.RequestURI(); len(uri) > 0 && uri[0] != '/' {
		for line := range bytes.Lines(h.RawHeaders()) {
			if name, value, _ := bytes.Cut(line, []byte(":")); bytes.EqualFold(name, []byte("Host")) {
				return bytes.TrimSpace(value)
			}
		}
	}
	return h.Host()
}

// checkReplacedHost rejects a request whose Host header was overridden so as to cross the boundary
// of a site. Otherwise, a script could send X-Forwarded-Host through a proxy that passes it on, and
// store a response in the cache of another origin.
func checkReplacedHost(ctx context.Context, sites route.Sites, header string, effective route.Site, mayBeStale func() bool) error {
	original, err := sites.Resolve(ctx, []byte(header), mayBeStale)
	if err != nil {
		return err
	}
	if original != effective && (original != nil || sites.IsAPIName([]byte(header))) {
		return fault.New(fault.BadRequest, "the Host header conflicts with the forwarded host or the request target")
	}
	return nil
}

// worksWithoutQuorum reports whether a request is a stale read, or is for a route that does not
// need an up-to-date registry.
func (p *Parts) worksWithoutQuorum(h *fasthttp.RequestHeader) bool {
	if h.IsOptions() {
		return true
	}
	if !h.IsGet() && !h.IsHead() {
		return false
	}
	if strings.EqualFold(string(h.Peek(wire.ConsistencyHeader)), "stale") {
		return true
	}
	_, segments := wire.Target(h)
	e := p.tables.top.find(segments)
	return e != nil && (e.open || e.has("GET", route.Diagnostic))
}

// handleSite responds to a request whose host name does not serve the API. If a function serves the
// path, handleSite sets t.endpoint instead.
func (s *Server) handleSite(fh *fasthttp.RequestCtx, t *target) {
	ctx, span := s.cfg.Traces.StartRequest(s.ctx, traceHeader{&fh.Request.Header})
	req := wire.NewSiteRequest(ctx, fh, &s.limits)
	t.identify(req)
	req.Route = siteRoute
	id := req.ID()
	method := req.Method()
	attrs := s.logAttrs(req)
	defer func() { span.End(method, siteRoute, id, fh.Response.StatusCode()) }()
	resp, err := req.Run(func(req *wire.Request) (_ *wire.Response, err error) {
		if t.endpoint, err = t.parts.findEndpoint(req, t.hosted); err != nil {
			return nil, err
		}
		if t.endpoint != nil {
			return nil, nil
		}
		return t.hosted.Serve(req, func(app *wire.Application) error { return t.parts.admitSite(req, app) })
	})
	if t.endpoint != nil {
		req.Abandon()
		return
	}
	timings := s.metrics.site
	if err != nil {
		req.Function = true // Only a replica can determine whether an endpoint serves the path.
		if err = s.forward(fh, req, span, err); err == nil {
			timings, attrs = s.metrics.forwarded, append(attrs, "forwarded", true)
		}
	}
	if resp != nil || err != nil {
		declined := s.declines(req, err)
		s.finish(req, resp, err)
		if declined {
			fh.Response.Header.Set(declinedHeader, "true")
		}
		fh.Response.Header.Set(wire.IDHeader, id)
	}
	timings.Observe(fh.Response.StatusCode(), fh.Time())
	s.logRequest(fh, attrs)
}

// retireMissingWorker replaces an endpoint's response to a request for a service worker, unless it
// is a script or a temporary error. The worker may belong to a previous owner of the host name.
func retireMissingWorker(fh *fasthttp.RequestCtx) {
	h, status := &fh.Response.Header, fh.Response.StatusCode()
	isScript := status == fasthttp.StatusNotModified || (status == fasthttp.StatusOK && bytes.Contains(h.ContentType(), []byte("script")))
	isTransient := status == fasthttp.StatusTooManyRequests || status >= 500
	if string(fh.Request.Header.Peek("Service-Worker")) != "script" || isScript || isTransient {
		return
	}
	h.SetStatusCode(fasthttp.StatusOK)
	h.Set("Cache-Control", "no-store")
	h.Del("Content-Encoding")
	h.Del("ETag")
	fh.SuccessString("text/javascript", wire.RetiredWorker)
}

// findEndpoint checks that this node can serve a request for a site, and returns the API path of
// the function that serves it, or nil if there is none.
func (p *Parts) findEndpoint(req *wire.Request, site route.Site) ([]string, error) {
	app, err := site.Application(req)
	if err != nil {
		return nil, err
	}
	if app == nil {
		return nil, nil
	}
	req.App = app
	req.Identify()
	if p.Starting() {
		return nil, errStarting()
	}
	if p.Peers != nil {
		req.SetLocalApplication(app.Number)
		if err := p.CheckLocal(app.Number); err != nil {
			return nil, err
		}
	}
	if p.EndpointAt == nil {
		return nil, nil
	}
	name, err := p.EndpointAt(req.Context(), app, req.Path())
	if err != nil {
		return nil, err
	}
	if name == "" {
		return nil, nil
	}
	return []string{"apps", app.ID.String(), wire.FunctionsWord, name}, nil
}

// admitSite checks the rate limits of a request for a file of a site. The limits of the
// organization apply, but the application's do not: they are meant for API calls, and loading one
// page can take dozens of requests.
func (p *Parts) admitSite(req *wire.Request, app *wire.Application) error {
	limited := *app
	limited.Rates = wire.Rates{}
	return p.checkRateLimits(req, &limited)
}
