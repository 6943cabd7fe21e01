package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// writeChunkBytes is the maximum size of a write to net/http, which copies each write into a buffer
// that the connection retains.
const writeChunkBytes = 32 << 10

var errIncomplete = errors.New("response is incomplete")

// http2Stream presents an HTTP/2 stream to the handlers as the connection of their request. Read
// returns the request body, Write sends the response body, and deadlines affect only this stream.
// It implements [wire.MultiplexedConn].
type http2Stream struct {
	conn *http2Conn
	ctx  context.Context
	body io.Reader

	reading, writing streamDeadline

	takeover func(net.Conn) // set by TakeOver
	closed   chan error     // receives the result of the takeover

	// mu is held while w is in use, because a goroutine that has taken over the stream can outlive
	// ServeHTTP, after which w is invalid. It is acquired before the mutex of a deadline.
	mu            sync.Mutex
	writer        http.ResponseWriter
	err           error // first write error, or net.ErrClosed after ServeHTTP has returned
	wroteHeader   bool
	isEventStream bool
	written       int64   // number of body bytes written
	tail          [2]byte // last two bytes written
}

var _ wire.MultiplexedConn = (*http2Stream)(nil)

func newHTTP2Stream(c *http2Conn, w http.ResponseWriter, r *http.Request) *http2Stream {
	st := &http2Stream{conn: c, ctx: r.Context(), body: r.Body, writer: w}
	control := http.NewResponseController(w)
	st.reading.expire = control.SetReadDeadline
	st.writing.expire = control.SetWriteDeadline
	return st
}

// Context implements [wire.MultiplexedConn].
func (st *http2Stream) Context() context.Context { return st.ctx }

// TakeOver implements [wire.MultiplexedConn].
func (st *http2Stream) TakeOver(serve func(net.Conn)) {
	st.takeover = serve
	st.closed = make(chan error, 1)
}

// runTakeover calls the function that took over the stream, and waits until either side closes the
// stream. It returns an error if the response is incomplete.
func (st *http2Stream) runTakeover() error {
	serve := st.takeover
	st.takeover = nil // Allow the callback's variables to be garbage collected.
	st.writing.set(time.Time{})
	serve(st)
	select {
	case err := <-st.closed:
		st.mu.Lock()
		defer st.mu.Unlock()
		if !st.wroteHeader || (st.isEventStream && string(st.tail[:]) != "\n\n") {
			return errIncomplete // The stream ends before the response or in the middle of an event.
		}
		return cmp.Or(err, st.err)
	case <-st.ctx.Done():
		return nil
	}
}

// Close ends the response of a stream that was taken over.
func (st *http2Stream) Close() error {
	st.closeWithError(nil)
	return nil
}

// closeWithError is like Close, but resets the stream if err is not nil.
func (st *http2Stream) closeWithError(err error) {
	select {
	case st.closed <- err:
	default:
	}
}

// finish makes all later writes fail. It must be called before ServeHTTP returns.
func (st *http2Stream) finish() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.err = net.ErrClosed
	st.reading.close()
}

// Read reads the request body. The first call sends "100 Continue" if the client expects it.
func (st *http2Stream) Read(p []byte) (int, error) {
	if err := st.reading.start(); err != nil {
		return 0, err
	}
	defer st.reading.stop()
	return st.body.Read(p)
}

// writeHeader sets the status and adds headers. It must not be called concurrently with Write.
func (st *http2Stream) writeHeader(status int, more http.Header) {
	h := st.writer.Header()
	for name, values := range more {
		if !isHopByHop(name) {
			h[name] = values
		}
	}
	if _, ok := h["Content-Type"]; !ok {
		h["Content-Type"] = nil // Stop net/http from guessing a type.
	}
	st.wroteHeader, st.isEventStream = true, h.Get("Content-Type") == wire.EventStream
	st.writer.WriteHeader(status)
}

// Write sends a part of the response body. It returns only when the client's flow control window
// has accepted the data, so a stream is charged for as long as its response is waiting.
func (st *http2Stream) Write(p []byte) (n int, err error) {
	for n < len(p) {
		chunk := p[n:min(n+writeChunkBytes, len(p))]
		if err := st.writeChunk(chunk); err != nil {
			return n, err
		}
		n += len(chunk)
	}
	return n, nil
}

// writeChunk sends the headers, unless they have been sent, and then p.
func (st *http2Stream) writeChunk(p []byte) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.err == nil {
		st.err = st.writing.start()
	}
	if st.err != nil {
		return st.err
	}
	defer st.writing.stop()
	if !st.wroteHeader {
		st.writeHeader(http.StatusOK, nil)
	}
	_, st.err = st.writer.Write(p)
	if st.err == nil {
		st.err = http.NewResponseController(st.writer).Flush()
	}
	if st.err != nil {
		return st.err
	}
	st.written += int64(len(p))
	for _, b := range p[max(0, len(p)-len(st.tail)):] {
		st.tail = [2]byte{st.tail[1], b}
	}
	st.conn.frames.earn(2 + len(p)/creditBytes) // The client may update the stream's and the connection's window.
	return nil
}

// SetDeadline implements [net.Conn].
func (st *http2Stream) SetDeadline(t time.Time) error {
	return errors.Join(st.SetReadDeadline(t), st.SetWriteDeadline(t))
}

// SetReadDeadline implements [net.Conn].
func (st *http2Stream) SetReadDeadline(t time.Time) error {
	st.reading.set(t)
	return nil
}

// SetWriteDeadline implements [net.Conn].
func (st *http2Stream) SetWriteDeadline(t time.Time) error {
	st.writing.set(t)
	return nil
}

// LocalAddr implements [net.Conn].
func (st *http2Stream) LocalAddr() net.Addr { return st.conn.tls.LocalAddr() }

// RemoteAddr implements [net.Conn].
func (st *http2Stream) RemoteAddr() net.Addr { return st.conn.tls.RemoteAddr() }

// Handshake does nothing. With ConnectionState, it makes fasthttp recognize a TLS connection.
func (*http2Stream) Handshake() error { return nil }

// ConnectionState returns the state of the TLS connection.
func (st *http2Stream) ConnectionState() tls.ConnectionState { return st.conn.tls.ConnectionState() }

// streamDeadline is the deadline for one direction of a stream. Like the deadline of a [net.Conn],
// it affects only calls that are in progress or start after it has passed. In contrast, a deadline
// of net/http also terminates an idle stream. It is safe for concurrent use.
type streamDeadline struct {
	expire func(time.Time) error // sets net/http's deadline; called only while a call is in progress

	mu           sync.Mutex
	at           time.Time
	timer        *time.Timer
	busy, closed bool
}

// set changes the deadline. The zero time means that there is none.
func (d *streamDeadline) set(at time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.at = at
	d.updateTimer()
}

// start marks the start of a call, or returns an error if the deadline has passed.
func (d *streamDeadline) start() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case d.closed:
		return net.ErrClosed
	case d.hasPassed():
		return os.ErrDeadlineExceeded
	}
	d.busy = true
	d.updateTimer()
	return nil
}

// stop marks the end of a call.
func (d *streamDeadline) stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.busy = false
	d.updateTimer()
}

// close makes later calls fail, and ensures that expire is not called again.
func (d *streamDeadline) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.busy, d.closed = false, true
	d.updateTimer()
}

func (d *streamDeadline) hasPassed() bool { return !d.at.IsZero() && time.Until(d.at) <= 0 }

func (d *streamDeadline) updateTimer() {
	switch armed := d.busy && !d.at.IsZero(); {
	case armed && d.timer == nil:
		d.timer = time.AfterFunc(time.Until(d.at), d.interrupt)
	case armed:
		d.timer.Reset(time.Until(d.at))
	case d.timer != nil:
		d.timer.Stop()
	}
}

func (d *streamDeadline) interrupt() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.busy && d.hasPassed() {
		_ = d.expire(time.Unix(1, 0)) // HTTP/2 streams support deadlines, so this cannot fail.
	}
}
