package api

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
)

const (
	// maxHTTP2Streams is the maximum number of concurrent streams on one connection.
	maxHTTP2Streams = 128
	// maxFrameBytes is the maximum size of a received frame, the smallest that HTTP/2 permits.
	maxFrameBytes = 16 << 10

	// streamWindow and connWindow are the flow control windows, which limit the request body data
	// that has been received but not yet read by a handler. A stream gets only a part of the
	// connection's window, so that a waiting handler does not block the other streams.
	streamWindow = 256 << 10
	connWindow   = 1 << 20
	// freeWindow is the part of connWindow that the connection's slot in Server.open pays for. The
	// rest takes additional slots.
	freeWindow = 64 << 10

	// closeGrace is the time that a connection stays open after the server has canceled its
	// requests, so that their responses can be sent.
	closeGrace = time.Second
)

// http2State is the state that a server's HTTP/2 connections share.
type http2State struct {
	rejectTimeout, coalesceDelay time.Duration // fields so that tests can extend them

	conns    atomic.Int64 // open connections
	requests atomic.Int64 // admitted streams, excluding those that were taken over

	// Closing one of these channels makes the connections send GOAWAY.
	drained, stopping chan struct{}
	drain, stop       func() // close the channels; may be called more than once
}

func newHTTP2State() *http2State {
	h := &http2State{
		drained: make(chan struct{}), stopping: make(chan struct{}), rejectTimeout: rejectTimeout, coalesceDelay: coalesceDelay,
	}
	h.drain, h.stop = sync.OnceFunc(func() { close(h.drained) }), sync.OnceFunc(func() { close(h.stopping) })
	return h
}

// http2Conn is an HTTP/2 connection. It charges its streams to the client's fair share.
type http2Conn struct {
	server   *Server
	tls      *tlsConn
	frames   *frameGuard
	client   fairshare.Client
	admitted bool // false if the connection exceeds the limit, so that all its streams are rejected
	// http serves only this connection, because net/http has no other way to send GOAWAY on a
	// single connection.
	http *http.Server

	mu struct {
		sync.Mutex
		usage connUsage
		slots reservation
	}
}

// connUsage counts what an HTTP/2 connection is charged for.
type connUsage struct {
	open      int64 // 1 until the connection is closed
	requests  int64 // streams with a request in progress
	takenOver int64 // streams that are charged to Limits.Streams instead
	bodyBytes int64 // sum of the windows that the requests' bodies can fill
}

// slots returns the number of slots in Server.open for the connection's window, plus those that an
// HTTP/1.1 client would need for the same work: one for each request, one for an idle connection,
// and none for an event stream.
func (u connUsage) slots() int64 {
	window := slotsFor(min(u.bodyBytes, connWindow) - freeWindow)
	if u.takenOver > 0 {
		return window + u.requests
	}
	return window + max(u.requests, u.open)
}

// serveHTTP2 serves a connection until it is closed. If admitted is true, the connection takes over
// one slot in Server.open from the caller. Otherwise it only sends overload responses, briefly.
func (s *Server) serveHTTP2(conn *tlsConn, admitted bool) {
	s.http2.conns.Add(1)
	defer s.http2.conns.Add(-1)
	c := &http2Conn{server: s, tls: conn, client: s.clientOf(conn), admitted: admitted}
	c.frames = newFrameGuard(conn, newStreamBacklog(c.newReservation()), s.cfg.HeadTimeout, s.metrics.floods.Inc)
	c.frames.aborted = conn.socket.ctx.Done()
	c.frames.writes = &coalescer{conn: conn, timeout: s.cfg.WriteTimeout, delay: s.http2.coalesceDelay, abort: c.abort}
	defer c.frames.writes.flush() // The connection is closed by then, so this only stops the timer.
	c.mu.slots = c.newReservation()
	defer c.frames.backlog.close()
	if admitted {
		c.mu.usage.open, c.mu.slots.held = 1, 1
		defer c.release(connUsage{open: 1})
	} else {
		defer time.AfterFunc(s.http2.rejectTimeout, c.abort).Stop()
	}
	drained := s.http2.drained
	if s.draining.Load() {
		drained = nil // The client has nowhere else to go, so serve it until the server shuts down.
	}

	ready := make(chan struct{})
	markReady := sync.OnceFunc(func() { close(ready) })
	c.http = &http.Server{
		Handler:   c,
		Protocols: new(http.Protocols),
		// Accept more than the limit, so that a client that exceeds it gets a JSON error.
		MaxHeaderBytes:               2 * s.cfg.HeaderBytes,
		IdleTimeout:                  s.cfg.IdleTimeout,
		DisableGeneralOptionsHandler: true,
		ErrorLog:                     slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams:          maxHTTP2Streams,
			MaxReadFrameSize:              maxFrameBytes,
			MaxReceiveBufferPerConnection: connWindow,
			MaxReceiveBufferPerStream:     streamWindow,
			CountError:                    func(string) { s.metrics.protocolErrors.Inc() },
		},
		ConnState: func(_ net.Conn, state http.ConnState) {
			if state == http.StateIdle {
				markReady()
			}
		},
	}
	// To net/http, the connection is unencrypted, because frameGuard must see the decrypted frames.
	c.http.Protocols.SetUnencryptedHTTP2(true)
	// Serve starts a goroutine for the connection, and then returns the listener's error.
	_ = c.http.Serve(&singleConnListener{conn: c.frames, addr: conn.LocalAddr()})

	select {
	case <-ready: // Before this point, net/http would ignore a request to send GOAWAY.
		select {
		case <-drained:
		case <-s.http2.stopping:
		case <-c.frames.closed:
			return
		}
		c.goAway()
	case <-s.ctx.Done():
		c.abort()
	case <-c.frames.closed:
	}
	select {
	case <-s.ctx.Done():
		defer time.AfterFunc(closeGrace, c.abort).Stop()
		<-c.frames.closed
	case <-c.frames.closed:
	}
}

// newReservation returns an empty reservation for the connection's client.
func (c *http2Conn) newReservation() reservation {
	return reservation{pool: c.server.open, client: c.client}
}

// goAway tells the client to open no more streams. The connection closes after the last stream.
func (c *http2Conn) goAway() {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = c.http.Shutdown(ctx) // The context is canceled so that Shutdown does not wait.
}

// abort closes the socket. Unlike closing the TLS connection, this never blocks.
func (c *http2Conn) abort() { _ = c.tls.socket.Close() }

// charge adds to the connection's usage, and reports whether the client's share allows the result.
// If it does not, the usage is unchanged.
func (c *http2Conn) charge(more connUsage) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addUsage(more, 1)
	if c.mu.slots.resize(c.mu.usage.slots()) {
		return true
	}
	c.addUsage(more, -1)
	return false
}

// release subtracts from the connection's usage. After its last event stream, a connection needs a
// slot again, and is closed if it gets none.
func (c *http2Conn) release(less connUsage) {
	c.mu.Lock()
	c.addUsage(less, -1)
	ok := c.mu.slots.resize(c.mu.usage.slots())
	c.frames.backlog.setEventStream(c.mu.usage.takenOver > 0)
	c.mu.Unlock()
	if !ok {
		c.goAway()
	}
}

// addUsage adds sign times u to the connection's usage. The caller must hold c.mu.
func (c *http2Conn) addUsage(u connUsage, sign int64) {
	total := &c.mu.usage
	total.open += sign * u.open
	total.requests += sign * u.requests
	total.takenOver += sign * u.takenOver
	total.bodyBytes += sign * u.bodyBytes
	c.server.http2.requests.Add(sign * u.requests)
	c.frames.expectsData.Store(total.bodyBytes > 0)
}

// singleConnListener is a listener that returns one connection and is then closed.
type singleConnListener struct {
	conn net.Conn
	addr net.Addr
}

// Accept implements [net.Listener].
func (l *singleConnListener) Accept() (net.Conn, error) {
	conn := l.conn
	l.conn = nil
	if conn == nil {
		return nil, net.ErrClosed
	}
	return conn, nil
}

// Addr implements [net.Listener].
func (l *singleConnListener) Addr() net.Addr { return l.addr }

// Close implements [net.Listener]. It leaves the connection open.
func (*singleConnListener) Close() error { return nil }
