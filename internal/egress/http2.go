package egress

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http2"
)

// maxAttempts is the maximum number of attempts for a request that the server did not process.
const maxAttempts = 6

// sharedConn is an HTTP/2 connection that is shared by all requests and redialed when it fails.
// Requests beyond the server's stream limit wait, and only one request dials at a time. In
// contrast, http.Transport opens a new connection for every request that finds no available stream.
type sharedConn struct {
	transport *http.Transport
	dialLock  chan struct{} // semaphore of capacity 1, held while dialing
	mu        struct {
		sync.Mutex
		current *http.ClientConn
		old     []*http.ClientConn // retired connections that are finishing their in-flight requests
	}
}

func newSharedConn(t *http.Transport) *sharedConn {
	return &sharedConn{transport: t, dialLock: make(chan struct{}, 1)}
}

// roundTrip sends a request, and retries it if the error shows that the server did not process it.
func (l *sharedConn) roundTrip(req *http.Request) (*http.Response, error) {
	for attempt := 1; ; attempt++ {
		conn, err := l.connection(req.Context(), req.URL)
		if err != nil {
			return nil, err
		}
		resp, err := conn.RoundTrip(req)
		if err == nil {
			return resp, nil
		}
		class := classifyError(err)
		if !class.streamOnly {
			l.drop(conn)
		}
		if !class.retryable || attempt == maxAttempts || req.Context().Err() != nil {
			return nil, err
		}
		if class.streamOnly {
			if err := sleep(req.Context(), time.Duration(5<<attempt)*time.Millisecond); err != nil {
				return nil, err
			}
		}
		if req.Body, err = req.GetBody(); err != nil {
			return nil, err
		}
	}
}

// errorClass describes the consequences of a failed HTTP/2 request.
type errorClass struct {
	retryable  bool
	streamOnly bool // whether the error affects only this stream, leaving the connection usable
}

// classifyError determines from a net/http error whether the request can safely be retried and
// whether the connection is still usable. Stream errors are identified by type, but connection
// errors only by their message. Unrecognized errors are not retried.
func classifyError(err error) errorClass {
	var stream http2.StreamError
	isStream := errors.As(err, &stream)
	text := err.Error()
	switch {
	case isStream && stream.Code == http2.ErrCodeRefusedStream:
		return errorClass{retryable: true, streamOnly: true}
	case isStream && stream.Code == http2.ErrCodeProtocol && strings.HasSuffix(text, "; received from peer"):
		// A PROTOCOL_ERROR from the server usually means that net/http opened too many streams
		// because it had not yet received the server's stream limit (RFC 9113, section 5.1.2). The
		// request can be retried, but only on a new connection, because net/http stops using this
		// one.
		return errorClass{retryable: true}
	case text == "http2: Transport received Server's graceful shutdown GOAWAY", text == "http2: client conn not usable",
		text == "http2: client conn could not be established":
		return errorClass{retryable: true}
	case isStream, errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return errorClass{streamOnly: true} // These errors do not indicate a problem with the connection.
	}
	return errorClass{}
}

func sleep(ctx context.Context, wait time.Duration) error {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// connection returns the current connection, dialing a new connection if necessary.
func (l *sharedConn) connection(ctx context.Context, to *url.URL) (*http.ClientConn, error) {
	if conn := l.current(); conn != nil {
		return conn, nil
	}
	select {
	case l.dialLock <- struct{}{}:
		defer func() { <-l.dialLock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if conn := l.current(); conn != nil { // Another request dialed while this one was waiting.
		return conn, nil
	}
	port := to.Port()
	if port == "" {
		port = "443"
	}
	conn, err := l.transport.NewClientConn(ctx, "https", net.JoinHostPort(to.Hostname(), port))
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.current = conn
	return conn, nil
}

func (l *sharedConn) current() *http.ClientConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.current != nil && l.mu.current.Err() != nil {
		l.mu.current = nil
	}
	return l.mu.current
}

// drop retires a connection. Its in-flight requests may finish, but it is not used for new
// requests.
func (l *sharedConn) drop(conn *http.ClientConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.current != conn {
		return
	}
	l.mu.current = nil
	kept := l.mu.old[:0]
	for _, old := range append(l.mu.old, conn) {
		switch {
		case old.Err() != nil:
		case old.InFlight() == 0:
			_ = old.Close() // The connection is idle, so a close error is harmless.
		default:
			kept = append(kept, old)
		}
	}
	l.mu.old = kept
}

// dropCurrent retires the current connection, so that the next request dials again.
func (l *sharedConn) dropCurrent() {
	if conn := l.current(); conn != nil {
		l.drop(conn)
	}
}

// close closes all connections. No requests may be in flight.
func (l *sharedConn) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, conn := range append(l.mu.old, l.mu.current) {
		if conn != nil {
			_ = conn.Close() // No requests are in flight, so a close error is harmless.
		}
	}
	l.mu.old, l.mu.current = nil, nil
}
