package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/tracing"
)

const (
	// peerIdleTimeout is the lifetime of an idle connection to another node. It is shorter than the
	// default shutdown delay, because a write cannot be retried if the other node closes the
	// connection while the request is being sent.
	peerIdleTimeout = 2 * time.Second
	// avoidPeerFor is the length of time for which other nodes are preferred over a node that is
	// unreachable or shutting down.
	avoidPeerFor = 10 * time.Second
	// forwardRounds is the maximum number of times that each node is tried for one request.
	forwardRounds = 5
	// forwardBackoff is the initial delay between rounds of forwarding attempts, where each round
	// tries every candidate node. The delay doubles after each round.
	forwardBackoff = 50 * time.Millisecond
)

// These response headers are used only between nodes and are not relayed to clients.
const (
	// declinedHeader reports that the request had no effect, and that another node should be tried.
	declinedHeader = "X-Trellis-Declined"
	// drainingHeader reports that the node is about to shut down.
	drainingHeader = "X-Trellis-Draining"
)

// These errors guarantee that a forwarded request had no effect.
var (
	errUnreachable = errors.New("failed to connect to node")
	errSlowDial    = fmt.Errorf("%w in time", errUnreachable)
	errDeclined    = errors.New("node declined the forwarded request")
)

// dialError returns the error for a dial with ctx that has failed with err. The result wraps
// errUnreachable, and also errSlowDial if the dial has timed out.
func dialError(ctx context.Context, err error) error {
	// A connection can notice the deadline just before the context does.
	if errors.Is(ctx.Err(), context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w: %w", errSlowDial, err)
	}
	return fmt.Errorf("%w: %w", errUnreachable, err)
}

// peers holds the HTTP clients used to reach other nodes.
type peers struct {
	dialTimeout time.Duration

	mu      sync.Mutex
	clients map[string]*fasthttp.HostClient
	avoided map[string]time.Time // nodes to try only as a last resort, each until the given time
	dialing map[string]*dialGroup
}

// maxDials is the maximum number of concurrent dials to one node. It keeps a burst of requests from
// overflowing that node's accept queue, and from slowing all handshakes until they time out.
const maxDials = 16

// dialFunc connects to the API of another node.
type dialFunc func(ctx context.Context, node string) (net.Conn, error)

// dialGroup limits the dials to one node. It is replaced when a dial fails.
type dialGroup struct {
	slots  chan struct{}
	failed chan struct{} // closed when a dial fails, so that waiting dials do not time out in turn
	err    error         // error of that dial; set before failed is closed
}

// dial connects to a node. Its error wraps errUnreachable.
func (p *peers) dial(ctx context.Context, node string, dial dialFunc) (net.Conn, error) {
	p.mu.Lock()
	if p.dialing == nil {
		p.dialing = make(map[string]*dialGroup)
	}
	g := p.dialing[node]
	if g == nil {
		g = &dialGroup{slots: make(chan struct{}, maxDials), failed: make(chan struct{})}
		p.dialing[node] = g
	}
	p.mu.Unlock()
	select {
	case g.slots <- struct{}{}:
		defer func() { <-g.slots }()
	case <-g.failed:
		return nil, g.err
	}
	ctx, cancel := context.WithTimeout(ctx, p.dialTimeout)
	defer cancel()
	conn, err := dial(ctx, node)
	if err == nil {
		return conn, nil
	}
	err = dialError(ctx, err)
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dialing[node] == g {
		delete(p.dialing, node)
		g.err = err
		close(g.failed)
	}
	return nil, err
}

// isAvoided reports whether a node was recently unreachable or draining.
func (p *peers) isAvoided(node string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Now().Before(p.avoided[node])
}

// avoid makes node the last choice for forwarding until avoidPeerFor has elapsed.
func (p *peers) avoid(node string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.avoided == nil {
		p.avoided = make(map[string]time.Time)
	}
	p.avoided[node] = time.Now().Add(avoidPeerFor)
}

// order returns nodes with the recently unreachable or draining nodes moved to the end.
func (p *peers) order(nodes []string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	var first, last []string
	for _, node := range nodes {
		if until, ok := p.avoided[node]; ok && time.Now().Before(until) {
			last = append(last, node)
		} else {
			first = append(first, node)
		}
	}
	return slices.Concat(first, last)
}

// inspect processes the internal headers in another node's response. It returns errDeclined if the
// node declined the request.
func (p *peers) inspect(node string, h *fasthttp.ResponseHeader) error {
	if len(h.Peek(drainingHeader)) > 0 {
		h.Del(drainingHeader)
		p.avoid(node)
	}
	if len(h.Peek(declinedHeader)) > 0 {
		return errDeclined
	}
	return nil
}

func (p *peers) client(node string, dial dialFunc) *fasthttp.HostClient {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c, ok := p.clients[node]; ok {
		return c
	}
	c := &fasthttp.HostClient{
		Addr: node,
		DialTimeout: func(string, time.Duration) (net.Conn, error) {
			conn, err := p.dial(context.Background(), node, dial)
			if err != nil {
				return nil, err
			}
			return pooledConn{conn}, nil
		},
		MaxConns:                      math.MaxInt, // Each request holds a slot in Server.open.
		MaxIdleConnDuration:           peerIdleTimeout,
		MaxIdemponentCallAttempts:     1,
		ReadBufferSize:                wire.MaxSiteHeaderBytes + 8<<10,
		StreamResponseBody:            true,
		NoDefaultUserAgentHeader:      true,
		DisableHeaderNamesNormalizing: true,
		DisablePathNormalizing:        true,
		RetryIfErr:                    func(*fasthttp.Request, int, error) (bool, bool) { return false, false },
	}
	if p.clients == nil {
		p.clients = make(map[string]*fasthttp.HostClient)
	}
	p.clients[node] = c
	return c
}

// pooledConn is a connection of a fasthttp client. A response exposes only the addresses of its
// connection, so the local address also has a Close method.
type pooledConn struct{ net.Conn }

// LocalAddr implements [net.Conn].
func (c pooledConn) LocalAddr() net.Addr {
	return struct {
		net.Addr
		io.Closer
	}{c.Conn.LocalAddr(), c.Conn}
}

func (p *peers) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.clients {
		c.CloseIdleConnections()
	}
}

// traceHeader adapts a request header to [tracing.Header].
type traceHeader struct{ *fasthttp.RequestHeader }

// Get returns the value of the named header.
func (t traceHeader) Get(name string) string { return string(t.Peek(name)) }

// peerConn is a connection on which another node forwards requests. Such a request is forwarded
// once more only if its sender cannot repeat it.
type peerConn struct{ net.Conn }

// NetConn returns the wrapped connection.
func (c peerConn) NetConn() net.Conn { return c.Conn }

type peerListener struct{ net.Listener }

// Accept returns the next connection, wrapped to identify it as coming from another node.
func (l peerListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return peerConn{conn}, nil
}

// ServePeers serves requests that other nodes forward to ln, until [Server.Shutdown] is called.
// While it runs, it also sends this node's rate limit counts to the other nodes. It must not be
// called before [Server.Install].
func (s *Server) ServePeers(ln net.Listener) error {
	ctx, stop := context.WithCancel(s.ctx)
	var reporter sync.WaitGroup
	reporter.Go(func() { s.broadcastRateCounts(ctx) })
	defer reporter.Wait()
	defer stop()
	return s.serveListener(peerListener{wire.LingerListener(ln)})
}

// declines reports whether this node should decline a forwarded request that failed with err, so
// that the sender tries another node. A request is declined if it has had no effect and the error
// is specific to this node.
func (s *Server) declines(req *wire.Request, err error) bool {
	if !req.Forwarded || err == nil {
		return false
	}
	if req.Wrote() { // Only a mutation can be retried after it has proposed a command.
		return errors.As(err, new(wire.PreferLeaderError))
	}
	parts := s.parts.Load()
	return fault.Is(err, fault.NoReplica) || (parts != nil && parts.Starting() && fault.Is(err, fault.NoQuorum))
}

// forward sends a request that failed locally with a NoReplica error to another node. It returns
// nil if another node handled the request, and otherwise the error for the client. A request is not
// forwarded if it has already proposed a write or if its body cannot be restored.
func (s *Server) forward(fh *fasthttp.RequestCtx, req *wire.Request, span *tracing.Span, err error) error {
	parts := s.parts.Load()
	if parts == nil || parts.Peers == nil || !fault.Is(err, fault.NoReplica) {
		return err
	}
	hasHopLeft := !req.Forwarded || req.MayForwardAgain
	if req.Wrote() || !hasHopLeft {
		return err
	}
	if req.Function && !errors.As(err, new(wire.PreferLeaderError)) {
		req.AllowLong() // A node without a replica cannot determine whether the function is an action.
	}
	if isDeployment(req.Method(), req.Path()) {
		req.AllowLong()
	}
	repeatable, bodyErr := req.Rewind(bulkBytes)
	if bodyErr != nil {
		s.log.Debug("failed to forward request", "error", bodyErr)
		return clientErrorOr(bodyErr, err)
	}
	if err := s.forwardToAny(fh, req, parts, span, err, repeatable); err != nil {
		return err
	}
	req.Abandon()
	return nil
}

// isDeployment reports whether a request may outlast its timeout on the other node, because it
// loads functions or waits for a build. It may report a false positive.
func isDeployment(method, path string) bool {
	if method != "PUT" && method != "POST" {
		return false
	}
	if decoded, err := url.PathUnescape(path); err == nil {
		path = decoded
	}
	path = strings.ToLower(strings.Trim(path, "/"))
	if !strings.HasPrefix(path, "management/") {
		return strings.Contains(path, "/_settings")
	}
	parts := strings.SplitN(path, "/", 6)
	return len(parts) == 6 && slices.Contains([]string{"POST deployments", "PUT config", "PUT functions"}, method+" "+parts[5])
}

// outgoingRequest builds the request for one attempt to forward req, which must have been rewound.
// It copies only the method, target, end-to-end headers and body, so that no framing, trailer or
// metadata between nodes comes from the client. The result shares its body with fh.
func (p *Parts) outgoingRequest(fh *fasthttp.RequestCtx, req *wire.Request, span *tracing.Span, repeatable bool) *fasthttp.Request {
	out := new(fasthttp.Request)
	h, uri := &out.Header, out.URI()
	h.SetMethodBytes(fh.Method())
	uri.SetHostBytes(fh.Host())
	// Send the path exactly as this node checked it. By default, fasthttp would decode the path and
	// resolve "..".
	uri.DisablePathNormalizing = true
	uri.SetPath("/" + strings.TrimLeft(req.Path(), "/"))
	uri.SetQueryString(req.RawQuery())

	for name, value := range req.Headers() {
		if string(name) == "Cookie" { // Keep fasthttp from parsing the cookies.
			h.DisableSpecialHeader()
			h.AddBytesKV(name, value)
			h.EnableSpecialHeader()
		} else if isEndToEnd(name) {
			h.AddBytesKV(name, value)
		}
	}
	if !fh.Request.Header.IsHTTP11() { // See mayBeRemote.
		h.Add("Via", viaHTTP10)
	}
	// The receiving node treats a body without a Content-Type as JSON. Stop fasthttp from adding
	// its default Content-Type, which would make the request look like a file upload.
	h.SetNoDefaultContentType(true)
	h.Set(wire.IDHeader, req.ID()) // Both nodes log the same request ID.
	span.Inject(traceHeader{h})

	e := newEnvelope(req, repeatable)
	e.mayForward = !req.Forwarded && (!repeatable || p.tables.isStream(fh, req))
	h.Set(envelopeHeader, e.sign(p.EnvelopeKey, h.Method(), uri.RequestURI()))

	if length := fh.Request.Header.ContentLength(); !repeatable {
		out.SetBodyStream(clientBody{fh.RequestBodyStream(), &fh.Request}, max(length, -1))
	} else if length > 0 {
		out.SetBodyRaw(fh.Request.Body())
	}
	return out
}

// isEndToEnd reports whether a client's header, given by its canonical name, is forwarded. A header
// that Connection names is still forwarded, because both nodes must check the same request.
func isEndToEnd(name []byte) bool {
	switch string(name) {
	case "Connection", "Keep-Alive", "Proxy-Connection", "Proxy-Authorization", "Te", "Upgrade",
		"Host", "Expect", "Content-Length", "Transfer-Encoding", "Trailer", envelopeHeader:
		return false
	}
	return true
}

// clientBody streams the body of a client's request into an outgoing request.
type clientBody struct {
	io.Reader
	source *fasthttp.Request
}

// Close detaches the body from the client's request, so that it is not read a second time.
func (b clientBody) Close() error { return b.source.CloseBodyStream() }

// forwardToAny forwards a request to each node returned by parts.ForwardTargets until one responds.
// If none does, it returns the error to send to the client.
//
// It tries the next node only if there is no risk of applying the request twice. A node may decline
// the request, for example while a replica is being moved, or be alive but slow to accept a
// connection. In these cases forwardToAny waits after trying the remaining nodes, and then tries
// all nodes again.
func (s *Server) forwardToAny(fh *fasthttp.RequestCtx, req *wire.Request, parts *Parts, span *tracing.Span, notHereErr error, repeatable bool) error {
	for round := 1; ; round++ {
		mayRecover := false
		for _, node := range s.peers.order(parts.ForwardTargets(notHereErr)) {
			out := parts.outgoingRequest(fh, req, span, repeatable)
			err := s.forwardTo(fh, req, out, parts, node)
			if err == nil {
				return nil
			}
			s.log.Debug("failed to forward request", "node", node, "error", err)
			fh.Response.Reset()
			switch {
			case fault.Is(err, fault.Overloaded): // The client has exhausted its share of this node's capacity.
				return err
			case errors.Is(err, errUnreachable):
				s.peers.avoid(node)
				if errors.Is(err, errSlowDial) && slices.Contains(parts.LivePeers(), node) {
					mayRecover = true // The next dial continues the handshake.
				}
			// The failed attempt read an unknown amount of the request body, so close the client's
			// connection.
			case !repeatable:
				wire.CloseUnread(fh)
				return clientErrorOr(err, errInterrupted())
			case errors.Is(err, errDeclined):
				mayRecover = true
			case req.Method() != "GET": // The write may have been applied, so it must not be retried.
				return errInterrupted()
			}
			if req.Context().Err() != nil {
				return notHereErr
			}
		}
		if !mayRecover || round == forwardRounds {
			return notHereErr
		}
		select {
		case <-time.After(forwardBackoff << (round - 1)):
		case <-req.Context().Done():
			return notHereErr
		}
		parts.SyncRoutes(req.Context())
	}
}

// errInterrupted replaces a NoReplica error, which would imply that the request had no effect.
func errInterrupted() error {
	return fault.New(fault.NoQuorum, "the node that received the request did not respond, so it may or may not have been applied")
}

// clientErrorOr returns err if it reports that the request body was malformed, incomplete or timed
// out. Otherwise it returns fallback.
func clientErrorOr(err, fallback error) error {
	if fault.Is(err, fault.BadRequest) || fault.Is(err, fault.RequestTimeout) {
		return err
	}
	return fallback
}

// isStream reports whether the response to a request is relayed without being inspected.
func (t *tables) isStream(fh *fasthttp.RequestCtx, req *wire.Request) bool {
	return fh.IsGet() && !req.Function && !req.IsSite() && t.mayTransfer(route.Stream, req.Segments())
}

// takePeerSlot takes a slot for the connection and the buffers with which a request is forwarded.
// It reports whether the client's share allows that.
func (s *Server) takePeerSlot(req *wire.Request) (release func(), ok bool) {
	client := req.Budget().Client()
	return func() { s.open.Release(client, 1) }, s.open.Take(client, 1)
}

// forwardTo sends out, the outgoing copy of req, to one node and relays the response.
func (s *Server) forwardTo(fh *fasthttp.RequestCtx, req *wire.Request, out *fasthttp.Request, parts *Parts, node string) error {
	release, ok := s.takePeerSlot(req)
	if !ok {
		return fault.New(fault.Overloaded, "too many concurrent forwarded requests")
	}
	switch {
	case parts.tables.isStream(fh, req):
		release()
		return s.forwardStream(fh, req, out, node, parts.DialAPI)
	// Most reads of a site are for small files, which are not worth a new connection.
	case (req.Long() && (!req.IsSite() || req.Method() != "GET")) || parts.tables.isBulk(fh, req):
		return s.forwardBulk(fh, req, out, node, parts.DialAPI, release)
	}
	return s.forwardPooled(fh, req, out, node, parts.DialAPI, release)
}

// forwardPooled sends a request with a small body to another node over a pooled connection and
// relays the response. It calls the end callback when the connection is released.
func (s *Server) forwardPooled(fh *fasthttp.RequestCtx, req *wire.Request, out *fasthttp.Request, node string, dial dialFunc, end func()) error {
	deadline, _ := req.Context().Deadline()
	resp := &peerResponse{newPeerResponse(), end}
	if err := s.peers.client(node, dial).DoDeadline(out, resp.Response, deadline); err != nil {
		_ = resp.Close() // The earlier error takes precedence.
		return err
	}
	return s.relayPooled(fh, req, node, resp)
}

// relayPooled relays a node's response to the client, and closes it.
func (s *Server) relayPooled(fh *fasthttp.RequestCtx, req *wire.Request, node string, resp *peerResponse) error {
	err := s.peers.inspect(node, &resp.Header)
	if err != nil {
		// An unread body would close the connection. A node that declines requests because it is
		// overloaded would then also need a handshake for each of them.
		if resp.IsBodyStream() {
			_, _ = io.CopyN(io.Discard, resp, bulkBytes)
		}
		_ = resp.Close() // The earlier error takes precedence.
		return err
	}
	resp.Header.CopyTo(&fh.Response.Header)
	fh.Response.Header.Del("Connection")
	size := resp.Header.ContentLength()
	if fh.IsHead() || size == 0 || !resp.IsBodyStream() {
		return resp.Close()
	}
	if isLive(&resp.Header) {
		req.RelayLive(s.stopping, resp)
		return nil
	}
	isBufferable := size >= 0 && size <= wire.MaxResponseBytes
	if !isBufferable || (size > slotBytes && !req.Budget().TryCharge(size)) {
		// The response has an unknown size or does not fit in the memory budget, so stream it. The
		// client must read it before the request's deadline. Do not wait or fail instead,
		// because the other node may already have applied a write.
		req.Relay(resp, max(size, -1))
		return nil
	}
	body := make([]byte, size)
	_, err = io.ReadFull(resp, body)
	_, _ = resp.Read(nil) // fasthttp reuses the connection only after the reader has returned io.EOF.
	_ = resp.Close()      // Either the body is complete or err is already set.
	if err != nil {
		return fmt.Errorf("read response: %w", err)
	}
	req.RelayBytes(body)
	return nil
}

// isLive reports whether another node's response is a [wire.Live] response.
func isLive(h *fasthttp.ResponseHeader) bool {
	return h.ContentLength() < 0 && len(h.Peek(wire.BufferingHeader)) > 0
}

// newPeerResponse returns a response that does not get a default Content-Type if the other node
// omits the header.
func newPeerResponse() *fasthttp.Response {
	resp := fasthttp.AcquireResponse()
	resp.Header.SetNoDefaultContentType(true)
	return resp
}

// peerResponse is a response from another node. Its Read method reads the response body.
type peerResponse struct {
	*fasthttp.Response
	end func()
}

// Read implements io.Reader.
func (r *peerResponse) Read(p []byte) (int, error) { return r.BodyStream().Read(p) }

// Interrupt implements [wire.LiveBody]. The connection of a live response is never reused.
func (r *peerResponse) Interrupt() {
	if conn, ok := r.LocalAddr().(io.Closer); ok {
		_ = conn.Close() // Read reports the error.
	}
}

// Close releases the response and its connection. It may be called more than once.
func (r *peerResponse) Close() error {
	if r.Response == nil {
		return nil
	}
	err := r.CloseBodyStream()
	fasthttp.ReleaseResponse(r.Response)
	r.Response = nil
	r.end()
	return err
}
