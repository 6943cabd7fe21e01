package wire

import (
	"crypto/tls"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"
)

// lingerTime is the maximum time spent reading and discarding the rest of a request before its
// connection is closed.
const lingerTime = 2 * time.Second

// LingerListener wraps the connections of ln so that they support [CloseUnread].
func LingerListener(ln net.Listener) net.Listener { return lingerListener{ln} }

type lingerListener struct{ net.Listener }

// Accept implements [net.Listener].
func (l lingerListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	wrapped := &lingerConn{Conn: conn, reader: conn}
	if session, ok := conn.(tlsSession); ok {
		return lingerTLSConn{wrapped, session}, nil
	}
	return wrapped, nil
}

// lingerConn is a connection that can delay its close until the client has stopped sending.
// Closing a socket with unread data resets the connection, and the client may then lose the
// response (RFC 9112, section 9.6).
type lingerConn struct {
	net.Conn
	unread atomic.Bool // set by CloseUnread
	reader io.Reader
}

// Read implements io.Reader.
func (c *lingerConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

// SetReader makes conn read from r until it is hijacked, and returns the connection from which r
// must read. conn must come from a [LingerListener], and must not be in use yet.
func SetReader(conn net.Conn, r io.Reader) net.Conn {
	c := findLingerConn(conn)
	c.reader = r
	return c.Conn
}

// ReaderOf returns the reader that was passed to [SetReader], if any.
func ReaderOf(conn net.Conn) io.Reader {
	if c := findLingerConn(conn); c != nil {
		return c.reader
	}
	return nil
}

// tlsSession holds the methods that fasthttp looks for to detect a TLS connection.
type tlsSession interface {
	Handshake() error
	ConnectionState() tls.ConnectionState
}

// lingerTLSConn is a [lingerConn] that fasthttp still recognizes as a TLS connection.
type lingerTLSConn struct {
	*lingerConn
	tlsSession
}

// wrapperConn is a connection that wraps another one, as [tls.Conn] does.
type wrapperConn interface{ NetConn() net.Conn }

// Close closes the connection. After [CloseUnread], it first closes the sending side and discards
// incoming data until the client closes its side or lingerTime has passed.
func (c *lingerConn) Close() error {
	if c.unread.Swap(false) {
		drain(c.Conn)
	}
	return c.Conn.Close()
}

// drain closes the sending side of every layer of conn, and then discards incoming data for up to
// lingerTime.
func drain(conn net.Conn) {
	for {
		if half, ok := conn.(interface{ CloseWrite() error }); ok {
			_ = half.CloseWrite() // If the connection is broken, the read below also fails.
		}
		wrapper, ok := conn.(wrapperConn)
		if !ok {
			break
		}
		conn = wrapper.NetConn()
	}
	if tcp, ok := conn.(*net.TCPConn); ok && tcp.SetReadDeadline(time.Now().Add(lingerTime)) == nil {
		_, _ = io.Copy(io.Discard, tcp) // Ignore errors, because the connection is about to be closed.
	}
}

// reset aborts conn, so that the client does not mistake a truncated response for a complete one.
func reset(conn net.Conn) {
	switch c := conn.(type) {
	case *net.TCPConn:
		_, _ = c.SetLinger(0), c.Close() // The client may have disconnected.
	case *lingerConn:
		reset(c.Conn)
	case lingerTLSConn:
		reset(c.Conn)
	case wrapperConn:
		reset(c.NetConn())
	}
}

// findLingerConn returns the [lingerConn] that conn is or wraps, or nil if there is none.
func findLingerConn(conn net.Conn) *lingerConn {
	switch c := conn.(type) {
	case *lingerConn:
		return c
	case lingerTLSConn:
		return c.lingerConn
	case wrapperConn:
		return findLingerConn(c.NetConn())
	}
	return nil
}

// CloseUnread closes the connection after the current response. Use it when part of the request
// may be unread. If the connection comes from a [LingerListener], a client that is still sending
// can read the response.
func CloseUnread(fh *fasthttp.RequestCtx) {
	fh.Response.Header.SetConnectionClose()
	if c := findLingerConn(fh.Conn()); c != nil {
		c.unread.Store(true)
	}
}
