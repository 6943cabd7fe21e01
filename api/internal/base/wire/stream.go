package wire

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
)

// streamChunkBytes is the size of the buffer used to write a streamed response.
const streamChunkBytes = 256 << 10

// Stream returns an uncompressed response of any length with the given content type. The body is
// read in chunks, as fast as the client accepts them, and is always closed. If reading the body
// fails, the client receives a truncated response.
//
// The body is read after the request has finished, so it must use [Request.StreamContext] instead
// of the request's context.
func Stream(contentType string, body io.ReadCloser) *Response {
	return &Response{kind: streamResponse, content: contentType, stream: body}
}

// downloadChunkBytes is the size of the buffer used to write a download.
const downloadChunkBytes = 64 << 10

// Download is like [Stream], but takes a status code and the size of the body in bytes. Unless the
// handler sets Cache-Control, clients may cache the response, but must revalidate it before each
// use.
func Download(status int, contentType string, body io.ReadCloser, size int64) *Response {
	return &Response{kind: streamResponse, status: status, content: contentType, stream: body, size: size, sized: true}
}

// liveChunkBytes is the size of the buffer used to write a live response.
const liveChunkBytes = 16 << 10

// BufferingHeader has the value "no" in a response that proxies must not buffer.
const BufferingHeader = "X-Accel-Buffering"

// LiveBody is a response body whose Read method can wait for minutes.
type LiveBody interface {
	io.ReadCloser
	// Interrupt makes the current or next Read fail. It is called at most once, on another goroutine,
	// when the client has disconnected. It must not block.
	Interrupt()
}

// Live is like [Stream] for a body that is produced while the client receives it. The headers and
// the result of each Read are sent immediately. The handler must set Cache-Control.
func Live(status int, contentType string, body LiveBody) *Response {
	return &Response{kind: streamResponse, status: status, content: contentType, stream: body, live: true}
}

// RelayLive is like [Request.Relay] for another node's [Live] response. It also interrupts the body
// when ctx is canceled.
func (r *Request) RelayLive(ctx context.Context, body LiveBody) {
	r.sendLive(ctx, &streamBody{body: body, conn: r.fh.Conn(), timeout: r.limits.ChunkWriteTimeout, size: liveChunkBytes})
}

// sendLive sends a [LiveBody], and interrupts it if the client disconnects or ctx is canceled.
func (r *Request) sendLive(ctx context.Context, body *streamBody) {
	interrupt := sync.OnceFunc(body.body.(LiveBody).Interrupt)
	unwatchClient := r.watchClient(interrupt)
	unwatchContext := watchContext(ctx, interrupt)
	body.unwatch = func() { unwatchClient(); unwatchContext() }
	_, isMultiplexed := body.conn.(MultiplexedConn)
	body.marksAbort = !isMultiplexed
	r.fh.Response.Header.Set(BufferingHeader, "no")
	r.fh.Response.ImmediateHeaderFlush = true
	r.setBodyStream(body, -1)
}

// setBodyStream sets the body of the response. size is its length, or -1 if unknown.
func (r *Request) setBodyStream(body *streamBody, size int) {
	resp := &r.fh.Response
	if size >= 0 || r.fh.Request.Header.IsHTTP11() {
		resp.SetBodyStream(body, size)
		return
	}
	// HTTP/1.0 has no chunked encoding, so the body ends with the connection. fasthttp cannot send
	// such a body, so it sends only the headers.
	body.unframed = true
	resp.SetBodyStream(body, 0)
	resp.Header.Del("Content-Length")
	resp.SetConnectionClose()
	resp.ImmediateHeaderFlush = true
}

// watchContext is like [context.AfterFunc], but f is neither running nor called after unwatch has
// returned.
func watchContext(ctx context.Context, f func()) (unwatch func()) {
	done := make(chan struct{})
	stop := context.AfterFunc(ctx, func() { f(); close(done) })
	return func() {
		if !stop() {
			<-done
		}
	}
}

// watchClient is like [watchContext] for a disconnect of the client.
func (r *Request) watchClient(interrupt func()) (unwatch func()) {
	conn := r.fh.Conn()
	done := make(chan struct{})
	if c, ok := conn.(MultiplexedConn); ok {
		return watchContext(c.Context(), interrupt)
	}
	// In HTTP/1.1, only a read detects a disconnect. It would discard the client's next request, so
	// the connection cannot be reused.
	r.fh.SetConnectionClose()
	if l := findLingerConn(conn); l != nil {
		conn = l.Conn
	}
	_ = conn.SetReadDeadline(time.Time{}) // If this fails, so does the read.
	go func() {
		defer close(done)
		_, err := io.CopyN(io.Discard, conn, smallResponseBytes)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			interrupt()
		}
	}()
	return func() {
		_ = conn.SetReadDeadline(time.Unix(1, 0)) // If this fails, so does the read.
		<-done
	}
}

// Relay streams body to the client as the response body. size is its length, or -1 if unknown. The
// buffer is not charged, so the caller must limit the number of such responses.
func (r *Request) Relay(body io.ReadCloser, size int) {
	r.setBodyStream(&streamBody{body: body, conn: r.fh.Conn(), timeout: r.limits.ChunkWriteTimeout, size: downloadChunkBytes}, size)
}

// RelayBytes sets the response body to the given bytes. The caller must have charged a large body
// to [Request.Budget].
func (r *Request) RelayBytes(body []byte) {
	if len(body) <= smallResponseBytes {
		r.fh.Response.SetBodyRaw(body)
		return
	}
	r.sendBuffers(net.Buffers{body}, len(body))
}

// streamBody returns a body that is sent in chunks of the given size, and keeps one chunk charged.
func (r *Request) streamBody(body io.ReadCloser, size int) *streamBody {
	return &streamBody{body: body, conn: r.fh.Conn(), timeout: r.limits.ChunkWriteTimeout, size: int64(size), release: r.retain(size)}
}

// chunkBytes returns the size of the chunks of a streamed response.
func (p *Response) chunkBytes() int {
	switch {
	case p.sized:
		return downloadChunkBytes
	case p.live:
		return liveChunkBytes
	}
	return streamChunkBytes
}

// bufferedBody is an in-memory response body that is larger than smallResponseBytes.
type bufferedBody struct {
	net.Buffers
	release func()
}

// SupportsBodyWriteTo returns true, so that fasthttp writes the buffers without copying them.
func (w *bufferedBody) SupportsBodyWriteTo() bool { return true }

// Close releases the memory reservation. fasthttp calls it when the client has read the body or
// disconnected.
func (w *bufferedBody) Close() error {
	w.release()
	return nil
}

// StreamContext returns a context for work that outlives the request. The context carries the
// client's address and is canceled when the server shuts down.
func (r *Request) StreamContext() context.Context {
	return context.WithValue(r.scope.parent, auth.AddressKey{}, r.scope.address)
}

func (r *Request) sendStream(p *Response, body *streamBody) {
	h := &r.fh.Response.Header
	h.SetContentType(p.content)
	if p.live {
		r.fh.Response.SetStatusCode(p.status)
		r.sendLive(context.Background(), body)
		return
	}
	if p.sized {
		if len(h.Peek("Cache-Control")) == 0 {
			h.Set("Cache-Control", "private, no-cache")
		}
		r.fh.Response.SetStatusCode(p.status)
		r.fh.Response.SetBodyStream(body, int(p.size))
		return
	}
	h.Set("Cache-Control", "no-store")
	r.fh.Response.ImmediateHeaderFlush = true
	r.setBodyStream(body, -1)
}

// streamBody is the body of a streamed response. The write timeout applies to each chunk instead of
// the whole body.
type streamBody struct {
	body    io.ReadCloser
	conn    net.Conn
	timeout time.Duration
	size    int64 // chunk size, in bytes
	release func()
	unwatch func() // see [Request.watchClient]
	// marksAbort is set for a [LiveBody] that is sent in the chunked encoding of HTTP/1.1.
	marksAbort bool
	unframed   bool // whether the body is written directly to conn; see [Request.setBodyStream]
}

var downloadBuffers = sync.Pool{New: func() any { return new([downloadChunkBytes]byte) }}

// SupportsBodyWriteTo returns true, so that fasthttp calls WriteTo instead of Read.
func (p *streamBody) SupportsBodyWriteTo() bool { return true }

// Read implements io.Reader.
func (p *streamBody) Read(b []byte) (int, error) {
	n, err := p.body.Read(b)
	if p.timeout > 0 { // The end of a chunked body also needs a write.
		if deadlineErr := p.conn.SetWriteDeadline(time.Now().Add(p.timeout)); deadlineErr != nil {
			return 0, deadlineErr
		}
	}
	return n, err
}

// WriteTo implements io.WriterTo. It uses a larger buffer than fasthttp would.
func (p *streamBody) WriteTo(w io.Writer) (int64, error) {
	if p.unframed {
		_, err := io.CopyBuffer(struct{ io.Writer }{p.conn}, struct{ io.Reader }{p}, make([]byte, p.size))
		if err != nil {
			reset(p.conn)
		}
		return 0, err
	}
	if p.size != downloadChunkBytes {
		n, err := io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{p}, make([]byte, p.size))
		if err != nil && p.marksAbort {
			// With "Connection: close", the fetch of Node.js accepts a chunked body that lacks its last
			// chunk, so also send an invalid chunk size. The server has flushed the earlier chunks.
			_, _ = io.WriteString(p.conn, "response aborted\r\n") // The client may have disconnected.
		}
		return n, err
	}
	buf := downloadBuffers.Get().(*[downloadChunkBytes]byte)
	defer downloadBuffers.Put(buf)
	return io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{p}, buf[:])
}

// Close releases the memory reservation and closes the underlying body.
func (p *streamBody) Close() error {
	if p.unwatch != nil {
		p.unwatch()
		p.unwatch = nil
	}
	if p.release != nil {
		p.release()
		p.release = nil
	}
	return p.body.Close()
}
