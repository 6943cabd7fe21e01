package api

import (
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/share"
	"github.com/trellisdb/trellis/api/tracing"
	"github.com/trellisdb/trellis/api/wire"
	"github.com/trellisdb/trellis/storage/fault"
)

// forwardDialTimeout bounds connecting to another node.
const forwardDialTimeout = time.Second

// maxForwarded is how many requests may be on their way to other nodes at one moment. Clients share them.
const maxForwarded = 2048

// peers are the ways to the APIs of other nodes.
type peers struct {
	mu      sync.Mutex
	clients map[string]*fasthttp.HostClient
}

func (p *peers) to(node string, dial func(context.Context, string) (net.Conn, error)) *fasthttp.HostClient {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c, ok := p.clients[node]; ok {
		return c
	}
	c := &fasthttp.HostClient{
		Addr: node,
		DialTimeout: func(string, time.Duration) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(context.Background(), forwardDialTimeout)
			defer cancel()
			return dial(ctx, node)
		},
		MaxConns:                      maxForwarded,
		MaxIdleConnDuration:           10 * time.Second, // less than the other side waits
		MaxIdemponentCallAttempts:     1,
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

func (p *peers) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.clients {
		c.CloseIdleConnections()
	}
}

// traced is a header that has the trace of a request.
type traced struct{ *fasthttp.RequestHeader }

// Get returns the value of a header.
func (t traced) Get(name string) string { return string(t.Peek(name)) }

// fromPeer is a connection over which another node forwards requests. They are
// not forwarded once more.
type fromPeer struct{ net.Conn }

type peerListener struct{ net.Listener }

// Accept marks the connection.
func (l peerListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return fromPeer{conn}, nil
}

// ServePeers answers requests that other nodes forward, over the connections of
// ln, until Shutdown. Meanwhile it tells them what was counted for rate limits.
func (s *Server) ServePeers(ln net.Listener) error {
	ctx, stop := context.WithCancel(s.ctx)
	var telling sync.WaitGroup
	telling.Go(func() { s.tell(ctx) })
	defer telling.Wait()
	defer stop()
	return s.Serve(peerListener{ln})
}

// forward lets another node answer what this one cannot, and reports whether it
// did. A request whose body was read here already is not forwarded.
func (s *Server) forward(fh *fasthttp.RequestCtx, req *wire.Request, span *tracing.Span, err error) bool {
	parts := s.parts.Load()
	if parts == nil || parts.Elsewhere == nil || !fault.Is(err, fault.NotHere) || req.BodyTouched() {
		return false
	}
	if _, again := fh.Conn().(fromPeer); again {
		return false
	}
	node, ok := parts.Elsewhere(err)
	if !ok {
		return false
	}
	from := share.Address(req.Address())
	if !s.away.Take(from, 1) {
		return false
	}
	giveBack := func() { s.away.Give(from, 1) }
	host := string(fh.Host())
	fh.Request.Header.SetHost(host)
	// A missing type means JSON, and the library's default would turn the body into a file upload.
	fh.Request.Header.SetNoDefaultContentType(true)
	// The other node gets the path that this one has judged. The library would decode it and resolve "..".
	fh.URI().DisablePathNormalizing = true
	fh.URI().SetPath("/" + strings.TrimLeft(req.Path(), "/"))
	fh.Request.Header.Set(clientHeader, req.Address().String())
	fh.Request.Header.Set(secureHeader, strconv.FormatBool(req.Secure()))
	fh.Request.Header.Set(wire.IDHeader, req.ID()) // so both nodes log the same
	span.Pass(traced{&fh.Request.Header})
	body := fh.Request.Header.ContentLength() != 0 && fh.RequestBodyStream() != nil
	if isFeed(fh) {
		giveBack()
		err = s.forwardStream(fh, req, node, parts.Dial)
	} else if isBulk(fh, req) {
		err = s.forwardBulk(fh, req, node, parts.Dial, giveBack)
	} else {
		err = forwardPooled(fh, req, s.peers.to(node, parts.Dial), giveBack)
	}
	if err != nil {
		s.log.Debug("request not forwarded", "node", node, "error", err)
		fh.Response.Reset()
		if body { // it is not known how much of it was read, so no request can follow
			wire.CloseUnread(fh)
		}
		return false
	}
	req.Abandon()
	return true
}

// forwardPooled sends a request with a small body to another node over a pooled connection, and
// passes the response on. It calls end when the connection is no longer used.
func forwardPooled(fh *fasthttp.RequestCtx, req *wire.Request, client *fasthttp.HostClient, end func()) error {
	deadline, _ := req.Context().Deadline()
	resp := &peerResponse{newPeerResponse(), end}
	if err := client.DoDeadline(&fh.Request, resp.Response, deadline); err != nil {
		_ = resp.Close() // the first error counts
		return err
	}
	resp.Header.CopyTo(&fh.Response.Header)
	fh.Response.Header.Del("Connection")
	size := resp.Header.ContentLength()
	if fh.IsHead() || size == 0 || !resp.IsBodyStream() {
		return resp.Close()
	}
	if size < 0 || req.ReserveResponse(size) != nil {
		// The request may have been a write, so stream the response rather than fail. The client
		// then has to read it before the request's deadline.
		return req.Relay(resp, max(size, -1))
	}
	body := make([]byte, size)
	_, err := io.ReadFull(resp, body)
	_, _ = resp.Read(nil) // the connection is reused only if its reader has returned io.EOF
	_ = resp.Close()      // the body is complete, or err is set
	if err != nil {
		return fmt.Errorf("read response: %w", err)
	}
	req.RelayBytes(body)
	return nil
}

// newPeerResponse returns a response that gains no Content-Type if the other node sends none.
func newPeerResponse() *fasthttp.Response {
	resp := fasthttp.AcquireResponse()
	resp.Header.SetNoDefaultContentType(true)
	return resp
}

// peerResponse is the response of another node. Reading it returns its body.
type peerResponse struct {
	*fasthttp.Response
	end func()
}

// Read implements io.Reader.
func (r *peerResponse) Read(p []byte) (int, error) { return r.BodyStream().Read(p) }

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
