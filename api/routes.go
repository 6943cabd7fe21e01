package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fasthttp/router"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// tables holds all routes of the API. A path that matches no route refers to application data or is
// not found.
type tables struct {
	top          *table        // routes that start with a reserved top-level segment
	applications *table        // routes under /{org}/{app}, with that prefix removed; excludes the application data route
	reserved     reservedWords // words that distinguish the routes in the applications table from data paths
	data         *endpoint
	entries      []*route.Entry // all routes and data operations, in order of declaration
	transfers    []*route.Entry // the entries that have the flag Download or Stream
	resumable    bool           // whether there are routes for resumable uploads
}

// newTables validates and registers the built-in routes and the routes of parts.
func (s *Server) newTables(parts *Parts) (t tables, err error) {
	t = tables{top: newTable(1), applications: newTable(0), reserved: newReservedWords(), data: newEndpoint()}
	routes := slices.Concat(parts.Routes, s.builtinRoutes(parts))
	if t.entries, err = route.Entries(routes); err != nil {
		return t, err
	}
	for _, e := range t.entries {
		r := &instrumentedRoute{Entry: e, serve: parts.handlerOf(e)}
		switch {
		case e.IsDataOperation():
			t.reserved.addOperation(e)
		case e.Path == route.Data:
			t.data.add(r)
		case e.InApp:
			t.applications.add(r)
			t.reserved.add(e)
		default:
			t.top.add(r)
		}
		t.resumable = t.resumable || e.IsResumable()
		if e.Flags.Has(route.Download | route.Stream) {
			t.transfers = append(t.transfers, e)
		}
	}
	for _, e := range t.entries {
		if err := t.checkPath(e); err != nil {
			return t, fmt.Errorf("invalid route %s %s: %w", e.Method, e.Path, err)
		}
	}
	return t, nil
}

// checkPath returns an error if a registered route could hide an organization, or if its requests
// would go to the data route, which has another policy.
func (t *tables) checkPath(e *route.Entry) error {
	switch {
	case e.IsDataOperation(), e.Path == route.Data, e.Path == "/":
	case e.InApp:
		example := slices.Clone(e.Segments)
		for i, s := range example {
			if s[0] == '{' {
				example[i] = "-"
			}
		}
		if path, _ := t.reserved.tablePath(example, e.Method); path == nil {
			return errors.New("the path must reserve a literal segment; see route.InApp, route.User and route.ReserveExact")
		}
	case !wire.Reserved(e.Segments[0]):
		return errors.New("the first segment is a valid organization name; use another prefix, or add it to wire.Reserved")
	}
	return nil
}

// Routes returns all routes and data operations. [Server.Install] must have been called.
func (s *Server) Routes() []*route.Entry { return slices.Clone(s.parts.Load().tables.entries) }

// handlerOf returns the handler that enforces the policy of e and then calls e.Handle.
func (p *Parts) handlerOf(e *route.Entry) wire.Handler {
	serve := func(req *wire.Request) (*wire.Response, error) { return p.Serve(e, req) }
	switch {
	case e.Allow.Has(route.Operators):
		return p.operatorsOnly(serve)
	case e.InApp && e.Flags.Has(route.AppTraffic):
		return p.CountTraffic(serve)
	}
	return serve
}

// match returns the endpoint of a request that has not been dispatched yet, or nil if there is
// none. For the data route, it also returns the path below the application. If the application
// cannot be resolved, it returns the data route, so that the client later gets that error.
func (p *Parts) match(ctx context.Context, method string, segments []string) (_ *endpoint, data []string) {
	if e := p.tables.top.find(segments); e != nil || len(segments) == 0 || !isApplicationPath(segments) {
		return e, nil
	}
	_, rest, err := p.resolve(ctx, segments)
	if err != nil {
		return p.tables.data, segments
	}
	if path, _ := p.tables.reserved.tablePath(rest, method); path != nil {
		return p.tables.applications.find(path), nil
	}
	return p.tables.data, rest
}

// mayTransfer reports whether a path ends like a download or a stream that has the given flag. It
// compares only the last literal segment, because the name of an entity can span several segments.
func (t *tables) mayTransfer(flag route.Flags, path []string) bool {
	return slices.ContainsFunc(t.transfers, func(e *route.Entry) bool {
		word, following := lastWord(e)
		return e.Flags.Has(flag) && following < len(path) && strings.EqualFold(path[len(path)-1-following], word)
	})
}

// lastWord returns the last literal segment of a route, and the number of placeholders after it.
func lastWord(e *route.Entry) (word string, following int) {
	for i, s := range slices.Backward(e.Segments) {
		if s[0] != '{' {
			return s, len(e.Segments) - 1 - i
		}
	}
	return "", 0
}

// endpoint is the set of routes that share a path pattern.
type endpoint struct {
	routes    map[string]*instrumentedRoute // routes by HTTP method
	open      bool                          // whether the dispatcher skips authentication
	cacheable bool                          // whether clients may cache the responses
}

// instrumentedRoute is a route together with its request metrics.
type instrumentedRoute struct {
	*route.Entry
	serve    wire.Handler
	requests prometheus.Counter
	timings  *wire.Timings
}

func newEndpoint() *endpoint { return &endpoint{routes: map[string]*instrumentedRoute{}} }

// add registers a route. It panics if the route conflicts with another one, which is a programming
// error.
func (e *endpoint) add(r *instrumentedRoute) {
	open := r.Allow.Has(route.Unauthenticated | route.Operators)
	cacheable := r.Flags.Has(route.Cacheable)
	switch {
	case e.routes[r.Method] != nil:
		panic("duplicate route: " + r.Method + " " + r.Path)
	case len(e.routes) > 0 && (open != e.open || cacheable != e.cacheable):
		panic("the methods of " + r.Path + " must agree on authentication and caching")
	}
	e.routes[r.Method] = r
	e.open = open
	e.cacheable = cacheable
}

// route returns the route for a method, or nil if there is none. e may be nil.
func (e *endpoint) route(method string) *instrumentedRoute {
	if e == nil {
		return nil
	}
	return e.routes[method]
}

// has reports whether the route for a method has any of the given flags. e may be nil.
func (e *endpoint) has(method string, flags route.Flags) bool {
	r := e.route(method)
	return r != nil && r.Flags.Has(flags)
}

// classify sets the route and the audit action of a request that is rejected before it reaches
// [endpoint.handle]. e may be nil.
func (e *endpoint) classify(req *wire.Request) {
	if r := e.route(req.Method()); r != nil {
		req.Route, req.Audit.Action = r.Path, r.AuditAction()
	}
}

// requiresFresh reports whether GET requests to the endpoint must read up-to-date data regardless
// of [wire.ConsistencyHeader]. e may be nil.
func (e *endpoint) requiresFresh() bool {
	r := e.route("GET")
	return r != nil && !r.Flags.Has(route.AllowStale|route.Diagnostic)
}

// handle calls the route for the request's method. If the endpoint serves neither application data
// nor static files, handle first does two things. It disables caching, because the response may
// contain secrets. It also rejects conditional writes, because only application data has ETags.
func (e *endpoint) handle(req *wire.Request) (*wire.Response, error) {
	r := e.routes[req.Method()]
	if !e.cacheable {
		req.NoStore()
	}
	if !e.cacheable && !e.has(req.Method(), route.Conditional) {
		if err := req.RejectConditional(); err != nil {
			return nil, err
		}
	}
	if r == nil {
		return nil, wire.NoRoute(true)
	}
	if !r.IsResumable() {
		if err := req.RejectOverride(); err != nil {
			return nil, err
		}
	}
	r.requests.Inc()
	req.Timings = r.timings
	req.Route = r.Path
	req.Audit.Action = r.AuditAction()
	if err := req.LimitBody(r.bodyLimit()); err != nil {
		return nil, err
	}
	return r.serve(req)
}

// table maps paths to endpoints. If several patterns match, a literal segment takes precedence over
// a placeholder, from left to right. Literals are case-insensitive, and "organizations" and
// "applications" are equivalent to "orgs" and "apps". Lookups are safe for concurrent use.
//
// Patterns are registered with fasthttp/router. The router receives a path rebuilt from the split
// segments instead of the original path, so an encoded slash does not terminate a segment and the
// router never redirects.
type table struct {
	router        *router.Router
	known         map[string]*endpoint // endpoints by the path registered with the router
	firstSegments map[string]bool      // set of the first segments of all patterns
	exact         int                  // number of leading segments that are case-sensitive
	subtree       []string             // pattern of the route that also serves the paths below its own
}

// leadingPlaceholder is the normalized first segment of a pattern that starts with a placeholder.
const leadingPlaceholder = "{0}"

// endpointKey is the fasthttp user value under which a router handler stores its endpoint.
const endpointKey = "endpoint"

func newTable(exact int) *table {
	return &table{router: router.New(), known: map[string]*endpoint{}, firstSegments: map[string]bool{}, exact: exact}
}

// add registers a route. One route per table can also serve the paths below its own: the route that
// calls functions, or a route that ends in {path}.
func (t *table) add(r *instrumentedRoute) {
	segments := slices.Clone(r.Segments)
	for i, s := range segments {
		if s[0] == '{' { // The router requires all placeholders at the same position to have the same name.
			segments[i] = fmt.Sprintf("{%d}", i)
		}
	}
	path := t.path(segments)
	e := t.known[path]
	if e == nil {
		e = newEndpoint()
		t.known[path], t.firstSegments[t.first(segments)] = e, true
		t.router.ANY(path, func(fh *fasthttp.RequestCtx) { fh.SetUserValue(endpointKey, e) })
	}
	e.add(r)
	if r.Flags.Has(route.CallsFunction) || strings.HasSuffix(r.Path, "/{path}") {
		t.subtree = r.Segments
	}
}

// find returns the endpoint for the decoded path segments, or nil if there is none.
func (t *table) find(segments []string) *endpoint {
	if !t.firstSegments[t.first(segments)] && !t.firstSegments[leadingPlaceholder] { // Fast path: most requests are for application data.
		return nil
	}
	if n := len(t.subtree); n > 0 && len(segments) > n && t.first(segments) == t.subtree[0] {
		segments = segments[:n]
	}
	storeEndpoint, _ := t.router.Lookup(router.MethodWild, t.path(segments), nil)
	if storeEndpoint == nil {
		return nil
	}
	var fh fasthttp.RequestCtx
	storeEndpoint(&fh)
	return fh.UserValue(endpointKey).(*endpoint)
}

// path joins the segments into the path to pass to the router. It appends a slash to every segment
// to work around a router limitation. Without the slash, if two literal segments share a prefix, a
// placeholder at the same position fails to match values that start with that prefix.
func (t *table) path(segments []string) string {
	var b strings.Builder
	b.WriteByte('/')
	for i, s := range segments {
		// Replace slashes within a segment with NUL, so that the router does not split the segment.
		// This is unambiguous, because package wire rejects segments that contain NUL.
		b.WriteString(strings.ReplaceAll(t.normalize(i, s), "/", "\x00"))
		b.WriteByte('/')
	}
	return b.String()
}

func (t *table) first(segments []string) string {
	if len(segments) == 0 {
		return ""
	}
	return t.normalize(0, segments[0])
}

// normalize returns the form in which the i-th path segment is compared.
func (t *table) normalize(i int, segment string) string {
	if i >= t.exact {
		segment = strings.ToLower(segment)
	}
	switch segment {
	case "organizations":
		return "orgs"
	case "applications":
		return "apps"
	}
	return segment
}
