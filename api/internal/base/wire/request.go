package wire

import (
	"cmp"
	"context"
	"encoding/binary"
	"math/rand/v2"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Handler handles a request and returns a response or an error. It must not retain the request.
// Goroutines that it starts must either finish before it returns or work on copies of the data.
type Handler func(*Request) (*Response, error)

// Application describes the application named in a request path.
type Application struct {
	auth.Application
	Number           entity.AppID
	Name             string // lowercase name, without the organization
	OrganizationName string
	OpenChosen       bool // whether an administrator or the operator has chosen the access mode "open"

	// The following fields are organization settings. If a field is empty, the server's default
	// applies.
	BaseURL     string // public base URL, without a trailing slash
	Connections string // connections included in entity metadata: "none", "in", "out" or "all"

	Branding Branding

	// Rates holds the rate limits for this application. OrganizationRates holds the combined limits
	// for all applications in the organization.
	Rates, OrganizationRates Rates
}

// Branding adapts the hosted pages to an application. Any field may be empty.
type Branding struct {
	Name    string // display name
	HomeURL string // URL that the pages lead back to
	LogoURL string
	Color   string // color of buttons, as #rrggbb
}

// String returns the application's name in the form "organization/application".
func (a *Application) String() string { return a.OrganizationName + "/" + a.Name }

// MaxRate is the maximum value of a field in [Rates].
const MaxRate = fairshare.MaxLimit

// Rates holds rate limits in requests per second. Zero means unlimited.
type Rates struct {
	Address int `json:"address" doc:"limit per IP address"`
	User    int `json:"user" doc:"limit per authenticated caller"`
	All     int `json:"all" doc:"limit for all callers combined"`
}

// Limits holds the limits, settings and shared resource pools that apply to requests.
type Limits struct {
	BodyBytes         int           // maximum body size, after decompression
	Timeout           time.Duration // maximum time from the start of a request until its response is ready
	BaseURL           string        // public base URL; if empty, the request's scheme and host are used
	Origins           []string      // origins whose pages may use Basic credentials cached by the browser
	GzipFrom          int           // minimum response size for gzip compression, in bytes; 0 disables compression
	ChunkWriteTimeout time.Duration // timeout for the client to read one chunk of a streamed response
	ChunkReadTimeout  time.Duration // timeout for the client to send one chunk of an upload
	Resources         *fairshare.Resources
	Streams           *fairshare.Pool // slots for change streams and long polls
	Stats             BudgetStats

	Running *fairshare.Admission // slots for running handlers

	// MayBeRemote reports whether a request shows signs of a proxy. It is nil on an exposed server.
	MayBeRemote func(*fasthttp.RequestHeader) bool
}

// Request is an HTTP request from a client. It is not safe for concurrent use.
type Request struct {
	// Principal identifies the caller. It is never nil after authentication.
	Principal *auth.Principal
	// App is the application named in the path, or nil if the request is not for an application.
	App *Application
	// Organization is the organization of App. It may be set before App is.
	Organization entity.ID
	// AppNumber is the number of App. It may be set even if the request is rejected before App is.
	AppNumber entity.AppID
	// Access holds the caller's permissions in App.
	Access  auth.Access
	Renamed bool // whether the path starts with a name that the application has redefined
	// Timings is the latency recorder of the route that the request matched, or nil if no route
	// matched. Route is that route's pattern.
	Timings *Timings
	Route   string
	// Monitoring reports whether the request arrived on the metrics port.
	Monitoring bool
	// Forwarded reports whether another node forwarded the request.
	Forwarded bool
	// MayForwardAgain reports whether the node that forwarded the request cannot try another node.
	MayForwardAgain bool
	// Mutation is used only if the request calls a mutation.
	Mutation Mutation
	// Function reports whether the request calls a function.
	Function bool
	// Deferred is an error that rejects the request unless it is for an endpoint function, which
	// accepts any method, parameters, headers and credentials.
	Deferred error
	// ActionOf is the application whose action made the request through ctx.app, or zero.
	ActionOf entity.ID
	// RateMeter enforces the rate limits of App.
	RateMeter *fairshare.RateLimiter
	// Audit describes the request for the audit log.
	Audit Audit

	fh             *fasthttp.RequestCtx
	limits         *Limits
	session        *Session // portal session; nil for requests that do not come from the portal
	scope          *requestScope
	id             string
	start          time.Time
	method         string // see the method Method
	path           string // raw path, without the query string
	rawQuery       string
	query          []param
	queryParsed    bool
	strictChecked  bool      // whether Strict has checked the parameters
	echoed         []param   // body parameters to echo in the response
	segments       []string  // decoded path segments; the application prefix is removed during dispatch
	segmentBuf     [8]string // backing array for segments, large enough for most paths
	body           body
	callback       string         // name of the JSONP callback; empty for plain JSON
	secure         bool           // whether the client used TLS
	basic          bool           // whether the caller used Basic authentication
	idempotencyKey IdempotencyKey // cached by the IdempotencyKey method; its Command field is not set
	proposed       bool           // whether PrepareCommand has been called
	stale          bool           // whether the client accepts stale data
	long           bool           // whether AllowLong has been called
	noStore        bool           // whether caching of the response is forbidden
	site           bool           // whether the request is for a static site
	// hasCondition is true if the request is a write with an If-Match or If-None-Match header that
	// has not been handled yet.
	hasCondition bool
	response     Response
	failure      Failure // set when an error response is written
	// budget normally points to ownBudget. In a request created by [Request.As], it points to the
	// budget of the original request.
	budget    *charges
	ownBudget charges
}

var requests = sync.Pool{New: func() any { return new(Request) }}

// NewRequest parses the request in fh. If it returns an error, the request must be rejected. The
// returned Request is never nil, and the caller must always complete it with [Request.Finish] or
// [Request.Abandon].
func NewRequest(parent context.Context, fh *fasthttp.RequestCtx, limits *Limits) (*Request, error) {
	r := newRequest(parent, fh, limits)
	var err, pathErr error
	r.callback, err = r.findCallback()
	r.segments, pathErr = splitPath(r.segmentBuf[:0], r.path)
	if pathErr != nil {
		return r, cmp.Or(err, pathErr)
	}
	r.method = routedMethod(&fh.Request.Header, r.segments)
	if err == nil && r.method == "" {
		err = fault.New(fault.NotAllowed, "unsupported HTTP method")
	}
	mayCall := MayCallFunction(r.segments)
	if err != nil && !mayCall {
		return r, err
	}
	r.method = cmp.Or(r.method, "POST")                         // An endpoint function accepts other methods.
	if n := strings.Count(r.rawQuery, "&") + 1; n > maxParams { // parseParams would silently ignore the excess parameters.
		return r, fault.New(fault.IllegalArgument, "query string must have at most %d parameters (got %d)", maxParams, n)
	}
	conditionErr := r.findCondition()
	r.Deferred = cmp.Or(err, conditionErr, r.checkOverride())
	if r.Deferred == nil {
		r.Deferred = r.checkBodyHeaders()
	}
	if r.Deferred != nil && !mayCall {
		return r, r.Deferred
	}
	return r, r.findConsistency()
}

func newRequest(parent context.Context, fh *fasthttp.RequestCtx, limits *Limits) *Request {
	r := requests.Get().(*Request)
	r.fh, r.limits = fh, limits
	r.body.limit = min(MaxParameterBytes, limits.BodyBytes)
	r.start = fh.Time()
	if r.start.IsZero() {
		r.start = time.Now()
	}
	r.scope = newRequestScope(parent, r.start, r.start.Add(limits.Timeout))
	r.scope.mu.req = r
	r.scope.budget.Init(limits.Resources)
	r.useBudget(&r.scope.budget)
	r.path, r.rawQuery = splitTarget(string(fh.Request.Header.RequestURI()))
	r.method = methodOf(fh.Method())
	return r
}

// splitTarget returns the path and the query of a request target.
func splitTarget(target string) (path, query string) {
	if i := strings.IndexByte(target, '#'); i >= 0 {
		target = target[:i]
	}
	path, query, _ = strings.Cut(target, "?")
	// The target is in absolute form (RFC 9112, section 3.2.2).
	if i := strings.Index(path, "://"); i > 0 && path[0] != '/' {
		_, path, _ = strings.Cut(path[i+3:], "/")
	}
	return path, query
}

// Target returns the method and the decoded path segments from a request header, as [NewRequest]
// would parse them. It returns no segments if the path is invalid.
func Target(h *fasthttp.RequestHeader) (method string, segments []string) {
	target := string(h.RequestURI())
	if strings.HasPrefix(target, SessionPath) {
		target = target[len(SessionPath)-1:]
	}
	path, _ := splitTarget(target)
	segments, _ = splitPath(nil, path)
	method = routedMethod(h, segments)
	if method == "" && MayCallFunction(segments) {
		method = "POST"
	}
	return method, segments
}

// release returns the request to the pool. The request must not be used afterward.
func (r *Request) release() {
	r.scope.finish()
	if !r.budget.retained {
		r.scope.budget.Close()
	}
	query, entities := r.query, r.response.entities
	clear(query)
	*r = Request{query: query[:0]}
	if cap(entities) <= smallResponseBytes { // The next request holds the buffer without a charge.
		r.response.entities = entities[:0]
	} else if cap(entities) <= maxCopiedBytes {
		pageBuffers.Put(&buffer{entities[:0]})
	}
	requests.Put(r)
}

func methodOf(m []byte) string {
	switch string(m) {
	case "GET", "HEAD":
		return "GET"
	case "POST":
		return "POST"
	case "PUT":
		return "PUT"
	case "DELETE":
		return "DELETE"
	}
	return ""
}

// Context returns the request's context. It is canceled when the deadline expires, the request
// finishes or the server shuts down. A context that has expired remains done, so call Context again
// after [Request.ResetDeadline], [Request.ExtendDeadline], [Request.AllowLong] or [Request.Park].
func (r *Request) Context() context.Context { return r.scope.current.Load() }

// As returns a synthetic request in the same application with the given caller, method and path,
// and no body; see [Request.SetJSON]. [Request.Finish] must not be called on it.
func (r *Request) As(p *auth.Principal, access auth.Access, method string, segments []string) *Request {
	return &Request{
		Principal: p, App: r.App, Access: access, ActionOf: r.ActionOf,
		fh: r.fh, limits: r.limits, scope: r.scope, start: r.start, method: method, path: r.path, queryParsed: true, segments: segments,
		secure: r.secure, budget: r.budget, body: body{limit: r.body.limit},
	}
}

// User returns the caller's UUID if the caller is a user of the request's application. Otherwise it
// returns the zero UUID and false.
func (r *Request) User() (user entity.ID, ok bool) {
	if r.App == nil {
		return entity.ID{}, false
	}
	return r.Principal.Identity().UserIn(r.App.ID)
}

// Internal returns a synthetic request for work that no client requested. It has no headers, query
// or body, and it charges the budget of ctx, if there is one. [Request.Finish] must not be called
// on it; call done instead.
func Internal(ctx context.Context, app *Application, p *auth.Principal, access auth.Access) (r *Request, done func()) {
	now := time.Now()
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = now.Add(time.Minute)
	}
	r = &Request{
		Principal: p, App: app, Access: access,
		fh: new(fasthttp.RequestCtx), limits: new(Limits), scope: newRequestScope(ctx, now, deadline), start: now, method: "POST", queryParsed: true,
	}
	r.useBudget(cmp.Or(fairshare.BudgetOf(ctx), &r.scope.budget))
	return r, func() {
		r.scope.finish()
		r.releaseBody()
		r.budget.response.Release()
	}
}

// RunHeader is the response header that carries the ID of a function run. A 5xx response with this
// header is caused by an application's code, not by the server.
const RunHeader = "X-Trellis-Run-Id"

// Method returns GET, POST, PUT or DELETE. It returns GET for a HEAD request. For a resumable
// upload, it can also return PATCH, and it honors X-HTTP-Method-Override.
func (r *Request) Method() string { return r.method }

// Head reports whether the request is a HEAD request, or a POST that is overridden to be one.
func (r *Request) Head() bool {
	return r.fh.IsHead() || (r.method == "GET" && methodOverride(&r.fh.Request.Header) == "HEAD")
}

// Action returns the lowercase method, as used in the "action" field of a response.
func (r *Request) Action() string {
	switch r.method {
	case "GET":
		return "get"
	case "POST":
		return "post"
	case "PUT":
		return "put"
	case "PATCH":
		return "patch"
	}
	return "delete"
}

// Path returns the request path exactly as the client sent it.
func (r *Request) Path() string { return r.path }

// Segments returns the decoded path segments. For an application request, the segments that
// identify the application are excluded.
func (r *Request) Segments() []string { return r.segments }

// SetSegments replaces the path segments. The dispatcher uses it to remove the prefix that it has
// resolved.
func (r *Request) SetSegments(s []string) { r.segments = s }

// Time returns the time at which the request started.
func (r *Request) Time() time.Time { return r.start }

// IDHeader is the request and response header that carries the request ID.
const IDHeader = "X-Request-Id"

// randomID returns a version 4 UUID that is not cryptographically secure. It is cheaper than
// entity.NewID, which needs the clock, a lock and the system's random number generator.
func randomID() (id entity.ID) {
	binary.BigEndian.PutUint64(id[:], rand.Uint64())  // #nosec G404 -- the ID only identifies a request in logs
	binary.BigEndian.PutUint64(id[8:], rand.Uint64()) // #nosec G404 -- the ID only identifies a request in logs
	id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
	return id
}

// ID returns the ID that identifies the request in logs. It uses the client's [IDHeader] if that
// consists of 1 to 64 letters, digits, hyphens, underscores or dots, and otherwise generates a
// UUID.
func (r *Request) ID() string {
	if r.id == "" {
		r.id = string(peek(r.fh, IDHeader))
		if !isValidRequestID(r.id) {
			r.id = randomID().String()
		}
	}
	return r.id
}

func isValidRequestID(s string) bool {
	if s == "" || len(s) > 64 {
		return false
	}
	for i := 0; i < len(s); i++ {
		c := s[i]
		if !((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' || c == '_' || c == '.') {
			return false
		}
	}
	return true
}

// These headers control and describe stale reads.
const (
	// ConsistencyHeader is the request header that selects the consistency of a read. With
	// "linearizable", the default, the read observes every previously acknowledged write. With
	// "stale", the node reads its local replica without contacting other nodes, so the data may be
	// out of date.
	ConsistencyHeader = "X-Trellis-Consistency"
	// StalenessHeader is the response header that reports the maximum age of the data in a stale
	// read, in milliseconds, or "unknown".
	StalenessHeader = "X-Trellis-Staleness-Ms"
)

// findConsistency parses [ConsistencyHeader].
func (r *Request) findConsistency() error {
	switch c := peek(r.fh, ConsistencyHeader); {
	case len(c) == 0, strings.EqualFold(string(c), "linearizable"):
	case strings.EqualFold(string(c), "stale"):
		r.stale = true
		r.scope.fresh.Stale = r.method == "GET"
	default:
		return fault.New(fault.IllegalArgument, "%s must be linearizable or stale (got %.40q)", ConsistencyHeader, c)
	}
	return nil
}

// Stale reports whether the client accepts stale data. It always returns false for writes.
func (r *Request) Stale() bool { return r.stale && r.method == "GET" }

// IgnoreStale makes the request linearizable even if the client accepts stale data.
func (r *Request) IgnoreStale() { r.stale, r.scope.fresh.Stale = false, false }

// AllowStale allows the request's auxiliary reads, such as the lookups for authentication, to
// return stale data from now on, so that they do not need a quorum.
func (r *Request) AllowStale() { r.scope.fresh.Stale = true }

// RequireFresh undoes [Request.AllowStale]: auxiliary reads, such as the lookups for
// authentication, are linearizable from now on. It does not change the consistency of the data that
// the client requested.
func (r *Request) RequireFresh() { r.scope.fresh.Stale = false }

// SetStaleness reports the maximum age of the response's data in [StalenessHeader]. A negative age
// means that the age is unknown.
func (r *Request) SetStaleness(age time.Duration) {
	text := "unknown"
	if age >= 0 {
		text = strconv.FormatInt((age + time.Millisecond - 1).Milliseconds(), 10)
	}
	r.fh.Response.Header.Set(StalenessHeader, text)
}

// SetResponseHeader sets a response header that is sent even if the request fails.
func (r *Request) SetResponseHeader(name, value string) { r.fh.Response.Header.Set(name, value) }

// Header returns the value of a request header, or "" if the header is absent.
func (r *Request) Header(name string) string { return string(r.fh.Request.Header.Peek(name)) }

// peek returns the value of a request header. Both peek and setHeader require the name in canonical
// form, such as "X-Request-Id". They skip fasthttp's name normalization, which would otherwise
// account for about 5% of the cost of a read request.
func peek(fh *fasthttp.RequestCtx, name string) []byte {
	return fh.Request.Header.PeekCanonical([]byte(name))
}

func setHeader(fh *fasthttp.RequestCtx, name, value string) {
	fh.Response.Header.SetCanonical([]byte(name), []byte(value))
}

// SetClient records the client's IP address and whether the client uses TLS.
func (r *Request) SetClient(addr netip.Addr, secure bool) {
	r.scope.address, r.secure = addr, secure
	r.Identify()
}

// Secure reports whether the client uses TLS.
func (r *Request) Secure() bool { return r.secure }

// Address returns the client's IP address. If the request came through an untrusted proxy, it
// returns the address of the nearest such proxy.
func (r *Request) Address() netip.Addr { return r.scope.address }

func (r *Request) client() fairshare.Client { return r.Budget().Client() }

// BaseURL returns the public base URL, without a trailing slash.
func (r *Request) BaseURL() string { return string(r.appendBaseURL(nil)) }

func (r *Request) appendBaseURL(dst []byte) []byte {
	if r.site {
		return r.appendOrigin(dst)
	}
	if r.App != nil && r.App.BaseURL != "" {
		return append(dst, r.App.BaseURL...)
	}
	if r.limits.BaseURL != "" {
		return append(dst, r.limits.BaseURL...)
	}
	return r.appendOrigin(dst)
}

// appendOrigin appends the scheme and host that the client used.
func (r *Request) appendOrigin(dst []byte) []byte {
	if r.secure {
		dst = append(dst, "https://"...)
	} else {
		dst = append(dst, "http://"...)
	}
	return append(dst, r.fh.Host()...)
}

func (r *Request) params() []param {
	if !r.queryParsed {
		r.query = parseParams(r.query[:0], r.rawQuery)
		r.queryParsed = true
	}
	return r.query
}

// Query returns the first value of a query parameter, or "" if the parameter is absent.
func (r *Request) Query(name string) string {
	v, _ := first(r.params(), name)
	return v
}

// HasQuery reports whether a query parameter was sent, with or without a value.
func (r *Request) HasQuery(name string) bool {
	_, ok := first(r.params(), name)
	return ok
}

// QueryAll returns every value of a query parameter.
func (r *Request) QueryAll(name string) []string { return all(r.params(), name) }

// Param returns a parameter from the form body, the JSON body or the query string. The body takes
// precedence over the query string. JSON numbers and booleans are returned as written. Param
// returns an IllegalArgument error if the value is an object or array, and an error if the body
// cannot be read.
func (r *Request) Param(name string) (string, error) {
	v, _, err := r.LookupParam(name)
	return v, err
}

// LookupParam is like [Request.Param], but also reports whether the parameter is present.
func (r *Request) LookupParam(name string) (string, bool, error) {
	kind, err := r.Kind()
	if err != nil {
		return "", false, err
	}
	if kind == JSONBody {
		v, ok, err := r.field(name)
		if err != nil {
			return v, ok, err
		}
		if ok {
			return v, true, nil
		}
	}
	if kind == FormBody {
		if v, ok := first(r.body.form, name); ok {
			return v, true, nil
		}
	}
	v, ok := first(r.params(), name)
	return v, ok, nil
}

// QueryOrForm returns a parameter from the query string or, if it is absent there, from a form
// body. It ignores JSON bodies.
func (r *Request) QueryOrForm(name string) (string, error) {
	if v, ok := first(r.params(), name); ok {
		return v, nil
	}
	kind, err := r.Kind()
	if err != nil {
		return "", err
	}
	if kind != FormBody {
		return "", nil
	}
	v, _ := first(r.body.form, name)
	return v, nil
}
