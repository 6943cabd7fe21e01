package egress

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"sync/atomic"
)

// maxIdleConns limits the connections of all clients that no request uses. The limits of an
// http.Transport apply neither to HTTP/2 nor across transports. Connections in use do not count, so
// a tenant can make others reconnect, but cannot deny them a connection.
const maxIdleConns = 256

// idle lists the unused connections of the process, oldest first. Its mutex also guards the fields
// of every trackedConn and lease.
var idle struct {
	sync.Mutex
	conns []*trackedConn
}

// maxPartialHeaders limits the HTTP/1 responses of all clients whose headers have started but not
// ended. The transport parses them into a map of up to 0.8 MB before their fields can be counted.
// An ordinary server sends its headers at once, so the oldest response is the one to abort.
const maxPartialHeaders = 64

// partialHeaders lists the requests that count toward maxPartialHeaders, oldest first. The mutex of
// idle guards it.
var partialHeaders []*lease

// trackedConn is a connection that is subject to maxIdleConns.
type trackedConn struct {
	net.Conn
	users int // number of leases; closing adds one, so that the connection never becomes idle
}

// trackedAddr identifies a trackedConn through the connections that wrap it.
type trackedAddr struct {
	net.Addr
	conn *trackedConn
}

// LocalAddr implements [net.Conn].
func (c *trackedConn) LocalAddr() net.Addr { return trackedAddr{c.Conn.LocalAddr(), c} }

// Close implements [net.Conn].
func (c *trackedConn) Close() error {
	idle.Lock()
	c.addUsers(1)
	idle.Unlock()
	return c.Conn.Close()
}

// addUsers changes the number of users and enforces maxIdleConns. The caller must lock idle.
func (c *trackedConn) addUsers(n int) {
	idle.conns = slices.DeleteFunc(idle.conns, func(other *trackedConn) bool { return other == c })
	c.users += n
	if c.users == 0 {
		idle.conns = append(idle.conns, c)
	}
	if len(idle.conns) > maxIdleConns {
		_ = idle.conns[0].Conn.Close() // The transport discards the connection when its read fails.
		idle.conns = slices.Delete(idle.conns, 0, 1)
	}
}

// lease holds the connections that a request has dialed or used, until its response is closed.
type lease struct {
	io.ReadCloser // response body
	conns         []*trackedConn
	released      bool
	http1         atomic.Pointer[trackedConn] // the connection that carries the request, unless it uses HTTP/2
}

type leaseKey struct{}

func (l *lease) add(c *trackedConn) {
	idle.Lock()
	defer idle.Unlock()
	if l.released { // A dial can outlive its request.
		c.addUsers(0)
		return
	}
	c.addUsers(1)
	l.conns = append(l.conns, c)
}

func (l *lease) startHeaders() {
	if l.http1.Load() == nil {
		return
	}
	idle.Lock()
	defer idle.Unlock()
	partialHeaders = append(partialHeaders, l)
	if len(partialHeaders) > maxPartialHeaders {
		_ = partialHeaders[0].http1.Load().Conn.Close() // The request fails when its read does.
		partialHeaders = slices.Delete(partialHeaders, 0, 1)
	}
}

func (l *lease) endHeaders() {
	idle.Lock()
	defer idle.Unlock()
	partialHeaders = slices.DeleteFunc(partialHeaders, func(other *lease) bool { return other == l })
}

func (l *lease) release() {
	idle.Lock()
	defer idle.Unlock()
	for _, c := range l.conns {
		c.addUsers(-1)
	}
	l.conns, l.released = nil, true
}

// Close implements [io.Closer].
func (l *lease) Close() error {
	defer l.release()
	return l.ReadCloser.Close()
}

// DialFunc opens a connection, like [net.Dialer.DialContext].
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// TrackDials returns the dial function for a transport that is used with [SendTracked].
func TrackDials(dial DialFunc) DialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return conn, err
		}
		l, ok := ctx.Value(leaseKey{}).(*lease)
		if !ok {
			return conn, nil
		}
		c := &trackedConn{Conn: conn}
		l.add(c)
		return c, nil
	}
}

// SendTracked sends a request through t, which must dial with [TrackDials]. Once the caller has
// closed the response body, the connection counts toward the process's limit on idle connections.
func SendTracked(t *http.Transport, req *http.Request) (*http.Response, error) {
	l := new(lease)
	defer l.endHeaders()
	trace := &httptrace.ClientTrace{GotFirstResponseByte: l.startHeaders, GotConn: func(info httptrace.GotConnInfo) {
		if addr, ok := info.Conn.LocalAddr().(trackedAddr); ok {
			l.add(addr.conn)
			if c, secure := info.Conn.(*tls.Conn); !secure || c.ConnectionState().NegotiatedProtocol != "h2" {
				l.http1.Store(addr.conn)
			}
		}
	}}
	resp, err := t.RoundTrip(req.WithContext(httptrace.WithClientTrace(context.WithValue(req.Context(), leaseKey{}, l), trace)))
	if err == nil && resp.StatusCode == http.StatusSwitchingProtocols {
		// The transport hands over the connection as the body, even if no upgrade was requested.
		// Canceling the request would not interrupt a read from it.
		err = errors.Join(errors.New("service switched protocols"), resp.Body.Close())
	}
	if err != nil {
		l.release()
		return nil, err
	}
	l.ReadCloser, resp.Body = resp.Body, l
	return resp, nil
}
