package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// These constants are the ALPN identifiers of the protocols that the server speaks.
const (
	alpnHTTP1 = "http/1.1"
	alpnHTTP2 = "h2"
)

// rejectTimeout is the time that an excess TLS connection is given to complete its handshake. An
// excess HTTP/2 connection or stream is given the same time to receive the overload response.
const rejectTimeout = 2 * time.Second

// These limits bound the memory of crypto/tls, which buffers handshake messages of up to 256 KiB,
// even after the handshake, and keeps their much larger parsed form.
const (
	maxHandshakeBytes = 16 << 10 // input during the handshake
	maxTLSGapBytes    = 32 << 10 // later input that yields no data; must exceed the largest record
	maxALPNNames      = 32
)

var errHandshakeTooLarge = errors.New("TLS handshake message is too large")

// tlsConn is a TLS connection that limits the input that yields no application data.
type tlsConn struct {
	*tls.Conn
	socket *limitedSocket
}

func newTLSConn(c *socket, config *tls.Config) *tlsConn {
	limited := &limitedSocket{socket: c}
	limited.remaining.Store(maxHandshakeBytes)
	return &tlsConn{tls.Server(limited, config), limited}
}

// Read implements io.Reader.
func (c *tlsConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.socket.remaining.Store(maxTLSGapBytes)
	}
	return n, err
}

type limitedSocket struct {
	*socket
	remaining atomic.Int64 // number of bytes that may still be read
}

// Read implements io.Reader.
func (c *limitedSocket) Read(p []byte) (int, error) {
	remaining := int(c.remaining.Load())
	if remaining <= 0 {
		return 0, errHandshakeTooLarge
	}
	n, err := c.socket.Read(p[:min(len(p), remaining)])
	c.remaining.Add(-int64(n))
	return n, err
}

// ServeTLS is like [Server.Serve], but serves HTTP/2 and HTTP/1.1 over TLS. The connections from ln
// must be unencrypted.
//
// A connection that negotiates any other protocol in config.NextProtos, such as that of an ACME
// challenge, is closed after the handshake. The callbacks of config may block until the context of
// the handshake is canceled.
func (s *Server) ServeTLS(ln net.Listener, config *tls.Config) error {
	config = config.Clone()
	config.NextProtos = slices.Concat([]string{alpnHTTP2, alpnHTTP1}, config.NextProtos)
	choose := config.GetConfigForClient
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if len(hello.SupportedProtos) > maxALPNNames {
			return nil, errHandshakeTooLarge
		}
		if choose != nil {
			return choose(hello)
		}
		return config, nil
	}
	l := &tlsListener{listener: s.newListener(socketListener{ln, s, config}), http1: make(chan net.Conn)}
	l.ctx, l.stop = context.WithCancelCause(context.Background())
	l.running.Go(l.acceptLoop)
	err := s.http.Serve(wire.LingerListener(l))
	_ = l.Close() // The listener is already closed unless accepting failed.
	if err != nil {
		// Do not wait for the HTTP/2 connections, which stay open until the caller calls Shutdown.
		return fmt.Errorf("api: serve %s: %w", ln.Addr(), err)
	}
	l.running.Wait()
	l.sniffers.Wait()
	return nil
}

// tlsListener performs the TLS handshakes of admitted connections, each in its own goroutine. It
// serves HTTP/2 connections itself, and returns HTTP/1.1 connections from Accept.
type tlsListener struct {
	*listener
	http1   chan net.Conn
	ctx     context.Context // canceled with the error that stopped acceptLoop
	stop    context.CancelCauseFunc
	running sync.WaitGroup
}

func (l *tlsListener) acceptLoop() {
	for {
		conn, err := l.listener.Accept()
		if err != nil {
			l.stop(err)
			return
		}
		l.running.Go(func() { l.negotiate(conn.(*tlsConn)) })
	}
}

// Accept returns the next connection that has negotiated HTTP/1.1.
func (l *tlsListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.http1:
		return conn, nil
	case <-l.ctx.Done():
		return nil, context.Cause(l.ctx)
	}
}

// negotiate passes conn and its slot in Server.open to the server for its protocol.
func (l *tlsListener) negotiate(conn *tlsConn) {
	s := l.server
	switch s.handshake(l.ctx, conn, s.cfg.HeadTimeout) {
	case alpnHTTP2:
		s.serveHTTP2(conn, true)
		return
	case alpnHTTP1:
		select {
		case l.http1 <- conn:
			return
		case <-l.ctx.Done():
		}
	}
	_ = conn.Close() // No request was received, so the error is irrelevant.
	s.open.Release(s.clientOf(conn), 1)
}

// handshake performs a TLS handshake and returns the negotiated protocol, or "" if it fails.
func (s *Server) handshake(ctx context.Context, conn *tlsConn, timeout time.Duration) string {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer context.AfterFunc(conn.socket.ctx, cancel)()
	if err := conn.HandshakeContext(ctx); err != nil {
		s.metrics.failedHandshakes.Inc()
		s.log.Debug("TLS handshake failed", "address", conn.RemoteAddr(), "error", err)
		return ""
	}
	conn.socket.remaining.Store(maxTLSGapBytes)
	if protocol := conn.ConnectionState().NegotiatedProtocol; protocol != "" {
		return protocol
	}
	return alpnHTTP1
}

// rejectTLS sends an overload response on an excess connection, in the protocol that it negotiates.
func (l *listener) rejectTLS(conn *tlsConn) {
	switch s := l.server; s.handshake(s.ctx, conn, s.http2.rejectTimeout) {
	case alpnHTTP2:
		s.serveHTTP2(conn, false)
	case alpnHTTP1:
		l.sniffAndReject(conn)
	default:
		_ = conn.Close() // No request was received, so the error is irrelevant.
	}
}
