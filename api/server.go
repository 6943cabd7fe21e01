package api

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"runtime/debug"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/requestlog"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/openapi"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/storage/entity"
)

// writeBuffer is the size of a connection's write buffer. Most responses fit, so they need only one
// system call and one or two packets.
const writeBuffer = 16 << 10

// Server is the HTTP server of the API. Create one with [New] or [NewStarting]. It is safe for
// concurrent use.
type Server struct {
	cfg     Config
	parts   atomic.Pointer[Parts] // nil until Install is called
	peers   peers
	log     *slog.Logger
	limits  wire.Limits
	http    *fasthttp.Server
	http2   *http2State
	ctx     context.Context // parent of all request contexts; canceled when the server shuts down
	stop    context.CancelFunc
	started time.Time
	open    *fairshare.Pool  // slots for connections, HTTP/2 requests and forwarded requests; see slotBytes
	counts  [6]atomic.Uint64 // response counts, indexed by the first digit of the status code

	draining atomic.Bool // set by Drain

	shedConns    atomic.Uint64 // connections that were rejected or closed while memory was low
	wasLowMemory atomic.Bool
	sockets      socketTable

	metrics serverMetrics

	stopping  context.Context // canceled when Shutdown starts
	beginStop context.CancelFunc
}

// New validates cfg and returns a server that uses parts. It does not start serving.
func New(cfg Config, parts Parts, log *slog.Logger) (*Server, error) {
	s, err := NewStarting(cfg, log)
	if err != nil {
		return nil, err
	}
	return s, s.Install(parts)
}

// Install provides the server's handlers and dependencies, after which the server can handle
// requests. It returns an error if a required field of parts is not set or a route is invalid.
func (s *Server) Install(parts Parts) error {
	if err := parts.validate(); err != nil {
		return err
	}
	t, err := s.newTables(&parts)
	if err != nil {
		return fmt.Errorf("api: %w", err)
	}
	parts.tables, parts.meter = t, fairshare.NewRateLimiter(maxMetered)
	parts.apiDoc = &openapi.API{Version: s.cfg.Version, Routes: t.entries}
	s.metrics.instrument(&parts.tables)
	s.parts.Store(&parts)
	return nil
}

// NewStarting returns a server for a node that is still joining a cluster. The server responds to
// every request with 503 until [Server.Install] is called.
func NewStarting(cfg Config, log *slog.Logger) (*Server, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if cfg.Resources == nil {
		cfg.Resources = fairshare.NewResources(fairshare.DefaultMemory, cfg.LowMemory)
	}
	s := &Server{cfg: cfg, log: log.With("part", "api"), started: time.Now(), metrics: newServerMetrics(cfg.Metrics)}
	s.ctx, s.stop = context.WithCancel(context.Background())
	s.stopping, s.beginStop = context.WithCancel(s.ctx)
	s.open = fairshare.NewPool(int64(cfg.Connections))
	s.peers.dialTimeout = cfg.DialTimeout
	s.http2 = newHTTP2State()
	s.limits = wire.Limits{
		BodyBytes:         cfg.BodyBytes,
		Timeout:           cfg.RequestTimeout,
		BaseURL:           cfg.BaseURL,
		Origins:           cfg.Origins,
		GzipFrom:          cfg.GzipFrom,
		ChunkWriteTimeout: cfg.WriteTimeout,
		ChunkReadTimeout:  cfg.BodyTimeout,
		Resources:         cfg.Resources,
		Streams:           fairshare.NewPool(int64(cfg.Streams)),
		Running:           fairshare.NewAdmission(cfg.Handlers, s.lowMemory),
	}
	if cfg.LocalOnly {
		s.limits.MayBeRemote = mayBeRemote
	}
	s.http = &fasthttp.Server{
		Handler:        s.serve,
		ErrorHandler:   s.handleReadError,
		ExpectHandler:  s.expect,
		HeaderReceived: s.headReceived,
		ConnState:      s.connState,
		// Set fasthttp's connection limit higher than our listener's, so that excess connections
		// are rejected by the listener, which responds with a JSON error.
		Concurrency:                  cfg.Connections + 64,
		ReadBufferSize:               cfg.HeaderBytes,
		WriteBufferSize:              writeBuffer,
		ReadTimeout:                  cfg.HeadTimeout,
		WriteTimeout:                 cfg.WriteTimeout,
		IdleTimeout:                  cfg.IdleTimeout,
		MaxRequestBodySize:           cfg.BodyBytes,
		StreamRequestBody:            true,
		DisablePreParseMultipartForm: true,
		NoDefaultServerHeader:        true,
		NoDefaultContentType:         true,
		SecureErrorLogMessage:        true,
		CloseOnShutdown:              true,
		KeepHijackedConns:            true,
		Logger:                       connLogger{s.log},
	}
	metrics.OnScrape(cfg.Metrics, s.collect)
	s.exportPools(cfg.Metrics)
	return s, nil
}

// Serve accepts connections on ln until [Server.Shutdown] is called, and then closes ln. For TLS,
// use [Server.ServeTLS].
func (s *Server) Serve(ln net.Listener) error {
	return s.serveListener(wire.LingerListener(socketListener{ln, s, nil}))
}

// serveListener is like [Server.Serve], but passes the connections from ln to fasthttp unwrapped.
// Handlers can then use a type assertion to recognize connections from other nodes and from the
// metrics port.
func (s *Server) serveListener(ln net.Listener) error {
	l := s.newListener(ln)
	defer l.sniffers.Wait()
	if err := s.http.Serve(l); err != nil {
		return fmt.Errorf("api: serve %s: %w", ln.Addr(), err)
	}
	return nil
}

// Drain prepares for [Server.Shutdown]. The server continues to handle requests, but closes each
// connection after its next response and signals other nodes to prefer other forwarding targets.
// This reduces the chance that Shutdown closes an idle connection while a client is sending a
// request. Open HTTP/2 connections are sent GOAWAY immediately.
func (s *Server) Drain() {
	s.draining.Store(true)
	s.http2.drain()
}

// Shutdown stops accepting connections and waits for active requests to finish. If ctx is canceled
// first, it cancels the remaining requests, and waits up to one more second. If any are still
// running, it closes their connections and returns an error; see [Server.Wait].
func (s *Server) Shutdown(ctx context.Context) error {
	s.beginStop()
	s.http2.stop()
	err := s.http.ShutdownWithContext(ctx)
	if !poll(ctx, func() bool { return s.http2.requests.Load() == 0 }) {
		err = cmp.Or(err, ctx.Err())
	}
	s.stop()
	s.peers.close()
	// Wait for the canceled requests to finish. Poll, because calling ShutdownWithContext again
	// would return immediately.
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeGrace)
	defer cancel()
	if err != nil && !poll(grace, s.isIdle) {
		s.sockets.closeAll()
		return fmt.Errorf("api: shut down server: requests are still running: %w", err)
	}
	// Let the HTTP/2 connections send their last frames. They close themselves after closeGrace.
	poll(grace, func() bool { return s.http2.conns.Load() == 0 })
	return nil
}

// Wait blocks until the requests that have outlasted [Server.Shutdown] have finished.
func (s *Server) Wait() { poll(context.WithoutCancel(s.ctx), s.isIdle) }

// isIdle reports whether no request is running.
func (s *Server) isIdle() bool {
	return s.http.GetCurrentConcurrency() == 0 && s.http2.requests.Load() == 0
}

// poll waits until done returns true or ctx is canceled, and returns the last result of done.
func poll(ctx context.Context, done func() bool) bool {
	for !done() {
		if ctx.Err() != nil {
			return false
		}
		time.Sleep(5 * time.Millisecond)
	}
	return true
}

// serve is the fasthttp request handler.
func (s *Server) serve(fh *fasthttp.RequestCtx) {
	defer releaseHeaders(fh)
	var t target
	defer func() {
		if t.hosted == nil {
			s.finishResumable(fh)
		}
	}()
	defer s.recoverPanic(fh)
	if len(fh.Request.Header.Peek(tooManyFieldsHeader)) > 0 {
		wire.Fail(fh, errTooManyFields)
		s.counts[4].Add(1)
		return
	}
	if s.serveRedirect(fh) {
		return
	}
	t = s.findTarget(fh)
	isAPI := t.err == nil && t.hosted == nil
	var session *wire.Session
	if s.cfg.Portal && isAPI {
		session = wire.OpenSession(fh)
		if session != nil {
			defer session.Close()
		}
	}
	switch {
	case ambiguous(&fh.Request.Header):
		wire.Fail(fh, fault.New(fault.BadRequest, "ambiguous request framing: conflicting, unsupported or folded headers"))
	case len(fh.Request.Header.RequestURI()) > s.cfg.URIBytes:
		wire.Fail(fh, fault.New(fault.URITooLong, "path and query string must be at most %d bytes long (got %d)", s.cfg.URIBytes, len(fh.Request.Header.RequestURI())))
	case t.err == nil && !isAPI:
		s.handleSite(fh, &t)
		if t.endpoint != nil {
			s.handle(fh, &t, nil)
			retireMissingWorker(fh)
		}
		if !t.forwarded && len(s.cfg.TrustedProxies) > 0 {
			// These headers may have selected the site, and a script may have sent them.
			fh.Response.Header.Add("Vary", "X-Forwarded-Host, Forwarded")
		}
	case fh.IsOptions() && isPreflight(&fh.Request.Header):
		wire.Preflight(fh)
	default:
		s.handle(fh, &t, session)
	}
	if s.draining.Load() && !fh.Hijacked() {
		fh.SetConnectionClose()
		if t.forwarded {
			fh.Response.Header.Set(drainingHeader, "true")
		}
	}
	class := min(fh.Response.StatusCode()/100, 5)
	if class == 5 && len(fh.Response.Header.Peek(wire.RunHeader)) > 0 {
		class = 4 // A tenant's failing function must not fire the operator's alerts.
	}
	s.counts[class].Add(1)
}

func (s *Server) handle(fh *fasthttp.RequestCtx, t *target, session *wire.Session) {
	ctx, span := s.cfg.Traces.StartRequest(s.parentContext(fh), traceHeader{&fh.Request.Header})
	req, err := t.newRequest(ctx, fh, &s.limits)
	err = cmp.Or(t.err, err)
	t.identify(req)
	_, req.Monitoring = fh.Conn().(monitorConn)
	req.Mutation.IsCall = req.Method() == "POST" && !req.IsSite() && wire.MayCallFunction(req.Segments())
	if session != nil {
		sessionErr := session.Admit(req)
		err = cmp.Or(err, sessionErr)
	}
	if t.parts == nil { // Install may have been called since, but the host name is unchecked.
		err = cmp.Or(err, errStarting())
	}
	var record requestlog.Record
	record.Start(req)
	segments := req.Segments() // The dispatcher removes the application from them.
	var resp *wire.Response
	if err == nil {
		resp, err = s.safeDispatch(req)
	}
	// Copy these values now, because req is invalid once the response is written.
	id := req.ID()
	method := req.Method()
	route := req.Route
	attrs := s.logAttrs(req)
	defer func() { span.End(method, route, id, fh.Response.StatusCode()) }()
	if err != nil {
		var relayed bool
		if resp, relayed, err = s.dispatchMutation(fh, req, span, resp, err); err != nil {
			err = s.forward(fh, req, span, uncertainMutation(req, err))
			relayed = err == nil
		}
		if relayed {
			s.metrics.forwarded.Observe(fh.Response.StatusCode(), fh.Time())
			s.logRequest(fh, append(attrs, "forwarded", true))
			return
		}
	}
	timings := req.Timings
	if timings == nil {
		timings = s.metrics.unrouted
	}
	declined := s.declines(req, err)
	// A request that was relayed or declined is recorded by the node that handles it.
	if parts := s.parts.Load(); parts != nil && parts.Audit != nil && !declined {
		parts.Audit(req, err)
	}
	record.Identify(req)
	page, failure := t.parts.failurePage(req, segments, err)
	if page == nil {
		failure = s.finish(req, resp, err)
	} else {
		req.SetResponseHeader("Retry-After", cmp.Or(string(fh.Response.Header.Peek("Retry-After")), "1"))
		s.finish(req, page, nil)
	}
	if declined {
		fh.Response.Header.Set(declinedHeader, "true")
	} else {
		s.recordRequest(fh, &record, failure)
	}
	fh.Response.Header.Set(wire.IDHeader, id)
	timings.Observe(fh.Response.StatusCode(), fh.Time())
	s.logRequest(fh, attrs)
}

// recordRequest adds a completed request to the list of recent requests.
func (s *Server) recordRequest(fh *fasthttp.RequestCtx, record *requestlog.Record, failure wire.Failure) {
	if parts := s.parts.Load(); parts != nil && parts.Requests != nil {
		status := fh.Response.StatusCode()
		fromFunction := max(status, failure.Status) >= 500 && len(fh.Response.Header.Peek(wire.RunHeader)) > 0
		parts.Requests.Add(record, status, failure, fromFunction)
	}
}

// logAttrs returns the log attributes of a request as key-value pairs, or nil if request logging is
// disabled. It omits the query string, which may contain tokens.
func (s *Server) logAttrs(req *wire.Request) []any {
	if !s.cfg.LogRequests {
		return nil
	}
	attrs := []any{"request", req.ID(), "method", req.Method(), "path", req.Path(), "route", req.Route, "address", req.Address().String()}
	if p := req.Principal; p != nil && !p.ID.IsZero() {
		attrs = append(attrs, "caller", p.ID.String())
	}
	return attrs
}

// logRequest logs a completed request if request logging is enabled.
func (s *Server) logRequest(fh *fasthttp.RequestCtx, attrs []any) {
	if s.cfg.LogRequests {
		s.log.Info("request", append(attrs, "status", fh.Response.StatusCode(), "took", time.Since(fh.Time()))...)
	}
}

// safeDispatch dispatches a request and converts a panic into an error.
func (s *Server) safeDispatch(req *wire.Request) (resp *wire.Response, err error) {
	defer func() {
		if v := recover(); v != nil {
			s.metrics.panics.Inc()
			resp, err = nil, fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	isHealthCheck := !req.IsSite() && (req.Path() == "/status" || req.Path() == "/lb-status")
	if req.Monitoring || isHealthCheck {
		return s.dispatch(req) // Health checks and monitoring never wait.
	}
	return req.Run(s.dispatch)
}

// finish writes the response and logs errors that are hidden from the client.
func (s *Server) finish(req *wire.Request, resp *wire.Response, err error) wire.Failure {
	method := req.Method()
	var request string
	if err != nil {
		request = req.ID()
	}
	failure := req.Finish(resp, err)
	if id := failure.ID; !id.IsZero() {
		s.log.Error("request failed", "error_id", id.String(), "request", request, "method", method, "error", err)
	}
	return failure
}

// recoverPanic converts a panic outside a handler into a 500 response. It must be deferred.
func (s *Server) recoverPanic(fh *fasthttp.RequestCtx) {
	if v := recover(); v != nil {
		s.metrics.panics.Inc()
		id := entity.NewID()
		s.log.Error("request panicked", "error_id", id.String(), "panic", fmt.Sprint(v), "stack", string(debug.Stack()))
		wire.FailUncaught(fh, id)
		s.counts[5].Add(1)
	}
}

// ambiguous reports whether a proxy could disagree with the server about where the request ends,
// which would allow request smuggling (RFC 9112, sections 5.2 and 6.3). It detects a Content-Length
// combined with chunked encoding, a transfer coding other than chunked, and obsolete line folding.
func ambiguous(h *fasthttp.RequestHeader) bool {
	raw := h.RawHeaders()
	other := "Transfer-Encoding"
	if h.ContentLength() == -1 {
		other = "Content-Length"
	}
	for line := range bytes.Lines(raw) {
		if line[0] == ' ' || line[0] == '\t' {
			return true
		}
		if len(line) <= len(other) || line[0]|0x20 != other[0]|0x20 {
			continue
		}
		name, _, _ := bytes.Cut(line, []byte{':'})
		if bytes.EqualFold(bytes.TrimSpace(name), []byte(other)) {
			return true
		}
	}
	return false
}

// headReceived sets the read timeout for the request body.
//
// If the declared length is too large, it also adds an "Expect: 100-continue" header so that
// [Server.expect] rejects the request immediately. Without that header, fasthttp waits for the
// first bytes of the body before it calls any handler.
func (s *Server) headReceived(h *fasthttp.RequestHeader) fasthttp.RequestConfig {
	s.metrics.http1Requests.Inc()
	limitHeaders(h)
	if n := h.ContentLength(); n <= 0 && n != -1 {
		return fasthttp.RequestConfig{}
	}
	if s.checkLength(h) != nil {
		h.SetProtocol("HTTP/1.1") // fasthttp ignores the Expect header in HTTP/1.0.
		h.Set("Expect", "100-continue")
	}
	config := fasthttp.RequestConfig{ReadTimeout: s.cfg.BodyTimeout}
	if wire.TargetsUpload(h) && wire.Verb(h) == "PATCH" {
		// fasthttp reads up to this many bytes in advance, and drops them if the connection breaks.
		config.MaxRequestBodySize = 1
	}
	return config
}

// expect handles "Expect: 100-continue". It rejects a body that is too large before it is read.
func (s *Server) expect(fh *fasthttp.RequestCtx) int {
	err := s.checkLength(&fh.Request.Header)
	if err == nil {
		return fasthttp.StatusContinue
	}
	wire.Fail(fh, err)
	s.finishResumable(fh)
	s.counts[4].Add(1)
	releaseHeaders(fh)
	return fasthttp.StatusRequestEntityTooLarge
}

// handleReadError responds to a request that fasthttp could not read or parse.
func (s *Server) handleReadError(fh *fasthttp.RequestCtx, err error) {
	var small *fasthttp.ErrSmallBuffer
	var timeout interface{ Timeout() bool }
	guard, _ := wire.ReaderOf(fh.Conn()).(*headGuard)
	switch {
	case guard != nil && guard.err != nil:
		err = guard.err
	case errors.As(err, &small):
		err = errHeadersTooLong(s.cfg.HeaderBytes)
	case errors.Is(err, fasthttp.ErrBodyTooLarge):
		err = wire.TooLarge(int64(s.cfg.BodyBytes))
	case errors.As(err, &timeout) && timeout.Timeout():
		// The client may have opened the connection in advance and not yet sent a request. Respond
		// with 408 (Request Timeout), because the client could mistake any other status for the
		// response to the next request that it sends.
		err = fault.New(fault.RequestTimeout, "timed out reading the request")
	default:
		err = fault.New(fault.BadRequest, "malformed request")
	}
	wire.Fail(fh, err)
	s.finishResumable(fh)
	discardHead(fh)
	s.counts[fh.Response.StatusCode()/100].Add(1)
}

func errHeadersTooLong(limit int) error {
	return fault.New(fault.HeadersTooLong, "request line and headers must be at most %d bytes long", limit)
}

func (s *Server) connState(conn net.Conn, state fasthttp.ConnState) {
	switch g, _ := wire.ReaderOf(conn).(*headGuard); {
	case state == fasthttp.StateNew && wire.ReaderOf(conn) != nil:
		g = &headGuard{memory: reservation{pool: s.open, client: s.clientOf(conn)}}
		g.source = wire.SetReader(conn, g)
	case g == nil: // The connection does not come from a listener.
	case state == fasthttp.StateIdle:
		g.responded()
	case state == fasthttp.StateClosed, state == fasthttp.StateHijacked:
		g.memory.resize(0)
		s.open.Release(g.memory.client, 1)
	}
}

// clientOf returns the client that conn is attributed to for the per-client connection limit. It
// returns the zero Client, which is exempt from that limit, for monitoring connections. It does the
// same for trusted proxies and other nodes, because they connect on behalf of many clients.
func (s *Server) clientOf(conn net.Conn) fairshare.Client {
	remote, ok := conn.RemoteAddr().(*net.TCPAddr)
	_, peer := conn.(peerConn)
	if _, monitor := conn.(monitorConn); peer || monitor || !ok {
		return fairshare.Client{}
	}
	addr := remote.AddrPort().Addr().Unmap()
	if s.trusted(addr) {
		return fairshare.Client{}
	}
	return fairshare.Address(addr)
}

const (
	// maxSniffers is the maximum number of excess connections whose requests are inspected
	// concurrently before they are rejected.
	maxSniffers = 64
	// sniffTimeout is the time that an excess connection is given to send its request before it is
	// rejected.
	sniffTimeout = 200 * time.Millisecond
	// acceptRetryDelay is the time that a listener waits when no file descriptor is available.
	acceptRetryDelay = 250 * time.Millisecond
)

// listener enforces the total and per-address connection limits. It rejects excess connections with
// an HTTP response instead of leaving them in the accept queue.
type listener struct {
	net.Listener
	server     *Server
	sniffSlots chan struct{}
	sniffers   sync.WaitGroup
}

func (s *Server) newListener(ln net.Listener) *listener {
	return &listener{Listener: ln, server: s, sniffSlots: make(chan struct{}, maxSniffers)}
}

// Close closes the listener and waits up to 20 ms for fasthttp's count of open connections to reach
// zero. If the count is not zero, fasthttp sleeps for 100 ms during shutdown.
func (l *listener) Close() error {
	err := l.Listener.Close()
	for i := 0; i < 20 && l.server.http.GetOpenConnectionsCount() > 0; i++ {
		time.Sleep(time.Millisecond)
	}
	return err
}

// Accept returns the next connection that is within the limit.
func (l *listener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) { // Clients can cause these errors.
			l.server.log.Warn("failed to accept a connection; retrying", "error", err)
			time.Sleep(acceptRetryDelay)
			continue
		}
		if err != nil {
			return conn, err
		}
		if l.server.admitConn(l.server.clientOf(conn)) {
			return conn, nil
		}
		l.reject(conn)
	}
}

// reject sends an overload response on a connection that exceeds the connection limit. The response
// is normally a 503, but browsers never reconnect to an event stream after that status. reject
// therefore reads the request first, so that a client that wants a stream gets a suitable response.
// If too many such reads are in progress, it sends a 503 without reading the request, or closes the
// connection if a response would require a TLS handshake.
func (l *listener) reject(conn net.Conn) {
	secure, isTLS := conn.(*tlsConn)
	select {
	case l.sniffSlots <- struct{}{}:
		l.sniffers.Go(func() {
			defer func() { <-l.sniffSlots }()
			if isTLS {
				l.rejectTLS(secure)
			} else {
				l.sniffAndReject(conn)
			}
		})
	default:
		if isTLS {
			_ = conn.Close() // Nothing was written, so the error is irrelevant.
		} else {
			l.respondOverloaded(conn, rejectedRequest{})
		}
	}
}

// sniffAndReject reads the start of an HTTP/1.1 request and sends the matching overload response.
func (l *listener) sniffAndReject(conn net.Conn) {
	_ = conn.SetDeadline(time.Now().Add(sniffTimeout))
	request := make([]byte, 4<<10)
	n, _ := conn.Read(request) // If the read fails, treat the request as an ordinary one.
	head := bytes.ToLower(request[:n])
	l.respondOverloaded(conn, rejectedRequest{
		stream: bytes.Contains(head, []byte("\r\naccept: "+wire.EventStream)),
		tus:    bytes.Contains(head, []byte("\r\ntus-resumable:")),
		head:   bytes.HasPrefix(head, []byte("head ")),
	})
}

// respondOverloaded writes an overload response and closes the connection. The response fits in any
// socket buffer, and a short deadline prevents blocking if it does not.
func (l *listener) respondOverloaded(conn net.Conn, req rejectedRequest) {
	status, header, body := overloadResponse(req)
	text := bytes.NewBuffer(fmt.Appendf(nil, "HTTP/1.1 %d %s\r\nConnection: close\r\n", status, http.StatusText(status)))
	_ = header.Write(text) // Writing to a buffer cannot fail.
	text.WriteString("\r\n")
	text.Write(body)
	_ = conn.SetWriteDeadline(time.Now().Add(10 * time.Millisecond))
	_, _ = text.WriteTo(conn)
	_ = conn.Close()
	l.server.counts[status/100].Add(1)
}

// rejectedRequest describes a request that exceeds the connection limit.
type rejectedRequest struct {
	stream bool // whether the client wants an event stream
	tus    bool // whether the request is for a resumable upload
	head   bool // whether the method is HEAD
}

// overloadResponse returns the response to a request that exceeds the connection limit.
func overloadResponse(req rejectedRequest) (status int, header http.Header, body []byte) {
	if req.stream {
		status, body = http.StatusOK, []byte(wire.RetryEvent(fault.Overloaded))
		header = http.Header{"Content-Type": {wire.EventStream}, "Cache-Control": {"no-store"}}
	} else {
		status, body = http.StatusServiceUnavailable, wire.ErrorBody(fault.New(fault.Overloaded, "too many connections"))
		header = http.Header{"Content-Type": {"application/json"}, "Retry-After": {"1"}}
	}
	if req.tus {
		header.Set(wire.TusHeader, wire.TusVersion)
	}
	if req.tus && req.head {
		status, body = http.StatusLocked, nil // See [Server.finishResumable].
	}
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Access-Control-Allow-Origin", "*")
	header.Set("Content-Length", strconv.Itoa(len(body)))
	return status, header, body
}

// connLogger logs fasthttp's per-connection messages. It uses debug level because clients can
// trigger these messages.
type connLogger struct{ log *slog.Logger }

// Printf implements [fasthttp.Logger].
func (l connLogger) Printf(format string, args ...any) {
	if l.log.Enabled(context.Background(), slog.LevelDebug) {
		l.log.Debug("connection", "event", fmt.Sprintf(format, args...))
	}
}
