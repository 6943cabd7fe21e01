package wire

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/panics"
)

// EventStream is the media type of server-sent events.
const EventStream = "text/event-stream"

// streamRetryMillis is the reconnection delay, in milliseconds, for an event stream client after a
// transient error.
const streamRetryMillis = 5000

// MultiplexedConn is a request's connection if the request is one of several streams on a socket,
// as in HTTP/2. Writes send the response body, and deadlines and Close affect only the stream.
type MultiplexedConn interface {
	net.Conn
	// TakeOver arranges for serve to be called after the handler has returned. The first write
	// sends the headers of the handler's response, with status 200.
	TakeOver(serve func(net.Conn))
	// Context returns a context that is canceled when either side has closed the stream.
	Context() context.Context
}

// ClientContext returns a context that is canceled when the client abandons the request on conn.
// Only a [MultiplexedConn] can detect that; for other connections, it is never canceled.
func ClientContext(conn net.Conn) context.Context {
	if c, ok := conn.(MultiplexedConn); ok {
		return c.Context()
	}
	return context.Background()
}

// Abandoned returns a channel that is closed when the client abandons the request. See
// [ClientContext].
func (r *Request) Abandoned() <-chan struct{} { return ClientContext(r.fh.Conn()).Done() }

// Takeover returns a response that hands the client's connection over to the given callback. Use it
// for long-lived streams, so that they hold few resources other than the socket.
//
// The callback runs in its own goroutine after the request has finished. It receives the connection
// and the encoded status line and headers, which it must write first. They are empty for a
// [MultiplexedConn]. The callback must close the connection when it is done.
func Takeover(contentType string, serve func(conn net.Conn, head []byte)) *Response {
	return &Response{kind: hijackResponse, content: contentType, serve: serve}
}

// WantsEvents reports whether the client requests server-sent events.
func (r *Request) WantsEvents() bool { return wantsEvents(r.fh) }

func wantsEvents(fh *fasthttp.RequestCtx) bool {
	return fh.IsGet() && strings.Contains(strings.ToLower(string(fh.Request.Header.Peek("Accept"))), EventStream)
}

func (r *Request) takeOver(p *Response) {
	h := &r.fh.Response.Header
	h.SetContentType(p.content)
	h.Set("Cache-Control", "no-store")
	h.Set(BufferingHeader, "no")
	if r.session != nil {
		r.session.Close()
	}
	serve := p.serve
	if c, ok := r.fh.Conn().(MultiplexedConn); ok {
		c.TakeOver(func(conn net.Conn) { serve(conn, nil) })
		return
	}
	head := fmt.Appendf(nil, "HTTP/1.1 200 OK\r\nDate: %s\r\nConnection: close\r\n", time.Now().UTC().Format(time.RFC1123)[:26]+"GMT")
	for name, value := range h.All() {
		switch string(name) {
		case "Content-Length", "Transfer-Encoding", "Connection", "Date":
			continue
		}
		head = fmt.Appendf(head, "%s: %s\r\n", name, value)
	}
	head = append(head, "\r\n"...)
	Hijack(r.fh, func(conn net.Conn) { serve(conn, head) })
}

// Guard releases resources that were allocated for a [Takeover] or [Hijack] callback if that
// callback never runs, as happens when the connection fails early.
//
// When the callback starts, it should call the function that Guard returns, to claim the resources.
// If the timeout expires first, Guard calls release, and any later attempt to claim the resources
// returns false.
func Guard(timeout time.Duration, release func()) (claim func() bool) {
	return time.AfterFunc(timeout, release).Stop
}

// Hijack takes over a request's connection from fasthttp, which then writes no response. It calls
// serve in a new goroutine, and serve must close the connection.
func Hijack(fh *fasthttp.RequestCtx, serve func(net.Conn)) {
	if c, ok := fh.Conn().(MultiplexedConn); ok {
		c.TakeOver(serve)
		return
	}
	fh.HijackSetNoResponse(true)
	fh.Hijack(func(c net.Conn) {
		if h, ok := c.(interface{ UnsafeConn() net.Conn }); ok {
			c = h.UnsafeConn() // Unwrap the connection, because the wrapper retains the request's buffers.
		}
		if l := findLingerConn(c); l != nil {
			// Unwrap the lingerConn, because its Close method can block. Closing a hijacked
			// connection must not block.
			c = l.Conn
		}
		go func() {
			if !panics.Run(slog.Default(), "stream", func() { serve(c) }) {
				_ = c.Close() // The connection may already be closed.
			}
		}()
	})
}

// Streams returns the pool that limits the node's change streams, long polls and other long waits.
func (r *Request) Streams() *fairshare.Pool { return r.limits.Streams }

// TargetSize returns the combined length of the request's path and query string, in bytes. Strings
// returned by [Request.Query] can share memory with the path and query string, so a caller that
// retains such a string may keep this many bytes alive.
func (r *Request) TargetSize() int { return len(r.fh.Request.Header.RequestURI()) }

// ExtendDeadline postpones the request's deadline by the given duration, for example during a long
// poll. The caller must have dropped the stored values that it has read, because their charges end.
// It must hold a slot in Limits.Streams, because the request no longer counts as running.
// ExtendDeadline returns a BadRequest error if the client has disconnected.
func (r *Request) ExtendDeadline(by time.Duration) error {
	r.scope.reads.Release()
	r.budget.permit.Leave()
	r.scope.extend(by)
	if err := r.fh.SetWriteDeadline(time.Now().Add(by + r.limits.Timeout + r.limits.ChunkWriteTimeout)); err != nil {
		return fault.Wrap(err, fault.BadRequest, "client disconnected")
	}
	return nil
}

// failStream reports a transient error to an event stream client by sending an empty stream with
// status 200. Browsers reconnect after a stream closes, but never reconnect after an error status.
func (r *Request) failStream(p *problem) {
	h := &r.fh.Response.Header
	h.SetContentType(EventStream)
	h.Set("Cache-Control", "no-store")
	r.fh.Response.SetStatusCode(fasthttp.StatusOK)
	r.fh.Response.SetBodyString(RetryEvent(p.code))
}

// RetryEvent returns a complete event stream body that contains a reconnection delay and the error
// code as a comment.
func RetryEvent(code fault.Code) string {
	return fmt.Sprintf("retry: %d\n: %s\n\n", streamRetryMillis, code)
}
