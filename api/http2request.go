package api

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/valyala/fasthttp"
	"golang.org/x/net/http/httpguts"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

var requestContexts = sync.Pool{New: func() any { return new(fasthttp.RequestCtx) }}

// growStack grows a new goroutine's stack in one step, while it has few frames to copy. The
// argument must be 0; it keeps the compiler from removing the array.
//
//go:noinline
func growStack(i int) byte {
	var frame [10 << 10]byte
	frame[i] = 1
	return frame[i+1]
}

// ServeHTTP serves one stream. If the response is incomplete, it resets the stream.
func (c *http2Conn) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	growStack(0)
	c.server.metrics.http2Requests.Inc()
	c.tls.socket.requests.Add(1)
	c.frames.backlog.addHandlers(1, 0)
	isResumable := r.Header.Get(wire.OffsetHeader) != ""
	stop := context.AfterFunc(r.Context(), func() {
		// After a reset, net/http refunds the window but keeps the data. A broken connection cannot
		// use the refund, so a resumable upload may still store that data.
		if !isResumable || !c.frames.broken.Load() {
			_ = r.Body.Close()
		}
		c.frames.backlog.addHandlers(0, 1)
	})
	defer func() {
		c.tls.socket.requests.Add(-1)
		if stop() {
			c.frames.backlog.addHandlers(-1, 0)
		} else {
			c.frames.backlog.addHandlers(-1, -1)
		}
	}()
	if err := c.serveStream(newHTTP2Stream(c, w, r), r); err != nil {
		c.server.metrics.abortedStreams.Inc()
		panic(http.ErrAbortHandler) // This is the only way to make net/http reset a stream.
	}
}

// serveStream admits a stream and sends its response. It returns an error if the response is
// incomplete.
func (c *http2Conn) serveStream(st *http2Stream, r *http.Request) (err error) {
	s := c.server
	defer st.finish()
	defer func() {
		if v := recover(); v != nil {
			s.metrics.panics.Inc()
			s.log.Error("response panicked", "panic", fmt.Sprint(v), "stack", string(debug.Stack()))
			err = errIncomplete
		}
	}()
	if err := r.Context().Err(); err != nil {
		return err // The client has already reset the stream.
	}
	usage := connUsage{requests: 1, bodyBytes: streamWindow}
	if r.ContentLength >= 0 {
		usage.bodyBytes = min(r.ContentLength, streamWindow)
	}
	head := c.newReservation()
	defer head.resize(0)
	if !head.resize(http2HeadCost(r)) {
		return errNoHeadMemory // An overload response would retain the head until the client reads it.
	}
	if !c.admitted || !c.charge(usage) {
		return c.rejectStream(st, r)
	}
	defer func() { c.release(usage) }()
	if err := c.serveRequest(st, r); err != nil {
		return err
	}
	if st.takeover == nil {
		return nil
	}
	// The stream may stay open for days, so free everything that only the request needed.
	_ = r.Body.Close() // Closing an HTTP/2 request body cannot fail.
	fields := len(r.Header)
	clear(r.Header)
	r.URL = nil
	r.RequestURI = ""
	r.Host = ""
	head.resize(min(head.held, headCost(0, fields)+http2HeadCost(r))) // Maps do not shrink.
	c.charge(connUsage{takenOver: 1})                                 // This needs no additional reservation, so it succeeds.
	c.release(usage)
	usage = connUsage{takenOver: 1}
	return st.runTakeover()
}

// http2HeadCost returns the [headCost] of a request.
func http2HeadCost(r *http.Request) int64 {
	size := len(r.Method) + len(r.Host) + len(r.RequestURI)
	fields := len(r.Trailer)
	if r.Trailer != nil {
		size += 2 * maxFrameBytes // net/http then stores all trailers, including undeclared ones.
	}
	for name, values := range r.Header {
		for _, value := range values {
			size += len(name) + len(value)
			fields++
		}
	}
	return headCost(size, fields)
}

// rejectStream sends an overload response, like [listener.respondOverloaded].
func (c *http2Conn) rejectStream(st *http2Stream, r *http.Request) error {
	s := c.server
	_ = r.Body.Close()                 // Discard the body, because no memory is reserved for it.
	c.frames.backlog.addHandlers(0, 1) // The stream has no slot, so the backlog must limit it.
	defer c.frames.backlog.addHandlers(0, -1)
	if !c.admitted {
		defer c.goAway()
	}
	status, header, body := overloadResponse(rejectedRequest{
		stream: r.Method == "GET" && strings.Contains(strings.ToLower(r.Header.Get("Accept")), wire.EventStream),
		tus:    r.Header.Get(wire.TusHeader) != "",
		head:   r.Method == "HEAD",
	})
	s.counts[status/100].Add(1)
	st.writeHeader(status, header)
	st.writing.set(time.Now().Add(s.http2.rejectTimeout))
	if r.Method == "HEAD" {
		return nil
	}
	_, err := st.Write(body)
	return err
}

// serveRequest runs the same handler as for HTTP/1.1, and sends the response unless the handler
// has taken over the stream.
func (c *http2Conn) serveRequest(st *http2Stream, r *http.Request) error {
	s, fh := c.server, requestContexts.Get().(*fasthttp.RequestCtx)
	defer func() {
		fh.Request.Reset()
		fh.Response.Reset() // This closes a body stream that was not sent.
		fh.ResetUserValues()
		fh.Init2(nil, nil, false)
		requestContexts.Put(fh)
	}()
	fh.Init2(st, connLogger{s.log}, false)
	fh.Response.Header.SetNoDefaultContentType(true)
	size, err := convertRequest(&fh.Request, r, s.cfg.HeaderBytes)
	if err == nil {
		err = s.checkLength(&fh.Request.Header)
	}
	if err != nil {
		wire.Fail(fh, err)
		s.finishResumable(fh)
		s.counts[4].Add(1)
	} else {
		if r.ContentLength != 0 {
			// Hide the Close method, which fasthttp would call when it replaces the body.
			fh.Request.SetBodyStream(struct{ io.Reader }{st}, int(r.ContentLength))
			st.reading.set(time.Now().Add(s.cfg.BodyTimeout))
		}
		s.serve(fh)
	}
	if st.takeover == nil {
		st.writing.set(time.Now().Add(s.cfg.WriteTimeout))
		if err := st.writeResponse(&fh.Response, r.Method == "HEAD"); err != nil {
			return err
		}
	} else {
		st.copyHeader(&fh.Response.Header)
	}
	c.frames.earn(responseCredit + size/creditBytes)
	return nil
}

// headParser holds the buffers that [convertRequest] needs.
type headParser struct {
	text   []byte
	source bytes.Reader
	reader *bufio.Reader
}

var headParsers = sync.Pool{New: func() any { return new(headParser) }}

// convertRequest sets the method, target and headers of dst from an HTTP/2 request, and returns
// their size in bytes, which must not exceed limit.
//
// It formats the request as HTTP/1.1 and parses the result, so that both protocols have the same
// limits and the same rules for special headers, and a node that receives the forwarded request
// sees the same request.
func convertRequest(dst *fasthttp.Request, r *http.Request, limit int) (int, error) {
	if err := checkHTTP2Request(r); err != nil {
		return 0, err
	}
	p := headParsers.Get().(*headParser)
	defer headParsers.Put(p)
	text := p.text[:0]
	for _, part := range []string{r.Method, " ", r.RequestURI, " HTTP/1.1\r\nHost: ", r.Host, "\r\n"} {
		text = append(text, part...)
	}
	for name, values := range r.Header {
		if name == "Host" || name == "Content-Length" || isHopByHop(name) {
			continue
		}
		for _, value := range values {
			text = append(append(append(append(text, name...), ": "...), value...), "\r\n"...)
		}
	}
	text = append(text, "\r\n"...)
	p.text = text
	if len(text) > limit {
		return 0, errHeadersTooLong(limit)
	}
	if p.reader == nil || p.reader.Size() < limit {
		p.reader = bufio.NewReaderSize(nil, limit)
	}
	p.source.Reset(text)
	p.reader.Reset(&p.source)
	h := &dst.Header
	if h.Read(p.reader) != nil || dst.URI().Parse(h.Host(), h.RequestURI()) != nil {
		*h = fasthttp.RequestHeader{} // See limitHeaders.
		return 0, fault.New(fault.BadRequest, "malformed request")
	}
	limitHeaders(h)
	if r.ContentLength != 0 || (!h.IsGet() && !h.IsHead()) {
		h.SetContentLength(int(r.ContentLength))
	}
	return len(text), nil
}

// checkHTTP2Request rejects a request whose meaning would change in HTTP/1.1, where whitespace
// separates the parts of a request and a header determines the length of the body.
func checkHTTP2Request(r *http.Request) error {
	invalid := func(problem string) error { return fault.New(fault.BadRequest, "malformed request: %s", problem) }
	hosts := r.Header["Host"]
	lengths := r.Header["Content-Length"]
	switch {
	case len(r.Trailer) > maxHeaderFields:
		return errTooManyFields
	case !httpguts.ValidHeaderFieldName(r.Method):
		return invalid(":method must be a token")
	case !strings.HasPrefix(r.RequestURI, "/") && (r.RequestURI != "*" || r.Method != "OPTIONS"),
		strings.ContainsFunc(r.RequestURI, func(c rune) bool { return c <= ' ' || c == 0x7f }):
		return invalid(":path must start with a slash, and must not contain spaces or control characters")
	case r.Host == "" || !httpguts.ValidHostHeader(r.Host):
		return invalid(":authority must be a host with an optional port")
	case len(hosts) > 1 || (len(hosts) == 1 && !strings.EqualFold(hosts[0], r.Host)):
		return invalid("Host must equal :authority")
	case len(lengths) > 1:
		return invalid("Content-Length must not be repeated")
	case len(lengths) == 1:
		if n, err := strconv.ParseUint(lengths[0], 10, 63); err != nil || int64(n) != r.ContentLength {
			return invalid("Content-Length must equal the length of the body")
		}
	}
	for name, values := range r.Header {
		for _, value := range values {
			if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
				return invalid("headers must not contain control characters")
			}
		}
	}
	return nil
}

// isHopByHop reports whether a header, given by its canonical name, describes an HTTP/1.1
// connection or its framing. Such headers are not translated between the protocols.
func isHopByHop(name string) bool {
	switch name {
	case "Connection", "Keep-Alive", "Proxy-Connection", "Te", "Trailer", "Transfer-Encoding", "Upgrade":
		return true
	}
	return false
}

// copyHeader adds the headers of a response, except for its length, to the stream's response.
func (st *http2Stream) copyHeader(from *fasthttp.ResponseHeader) {
	to := st.writer.Header()
	for key, value := range from.All() {
		if name := http.CanonicalHeaderKey(string(key)); name != "Content-Length" && !isHopByHop(name) {
			to[name] = append(to[name], string(value))
		}
	}
}

// writeResponse sends a response. It returns an error if the body is incomplete.
func (st *http2Stream) writeResponse(resp *fasthttp.Response, isHead bool) error {
	status := resp.StatusCode()
	size := resp.Header.ContentLength()
	// The response to a forwarded HEAD request has a length but no body.
	if !resp.IsBodyStream() && (!isHead || len(resp.Body()) > 0) {
		size = len(resp.Body())
	}
	st.copyHeader(&resp.Header)
	hasBody := status != http.StatusNoContent && status != http.StatusNotModified
	if size >= 0 && hasBody {
		st.writer.Header()["Content-Length"] = []string{strconv.Itoa(size)}
	}
	st.writeHeader(status, nil)
	if resp.ImmediateHeaderFlush {
		if err := st.writeChunk(nil); err != nil {
			return err
		}
	}
	if isHead || !hasBody {
		return nil
	}
	if size > 0 && size < maxCoalescedBytes {
		st.conn.frames.writes.corked.Store(true)
	}
	if err := resp.BodyWriteTo(st); err != nil {
		return err
	}
	if size >= 0 && st.written != int64(size) {
		return errIncomplete
	}
	return nil
}

// relayToStream is like [Server.relay] for an HTTP/2 client, which cannot be sent the other node's
// HTTP/1.1 response verbatim.
func (s *Server) relayToStream(st *http2Stream, from idleTimeoutConn) (err error) {
	closeFrom := func() { _ = from.Close() } // Closing the connection interrupts the reads below.
	defer closeFrom()
	defer context.AfterFunc(s.ctx, closeFrom)()
	defer context.AfterFunc(st.Context(), closeFrom)()
	resp, err := http.ReadResponse(bufio.NewReaderSize(from, relayBuffer), nil) //nolint:bodyclose // closeFrom closes the connection
	if err != nil {
		return err
	}
	resp.Header.Del(declinedHeader)
	resp.Header.Del(drainingHeader)
	clear(st.writer.Header())
	st.writeHeader(resp.StatusCode, resp.Header)
	for buf := make([]byte, relayBuffer); err == nil; {
		var n int
		if n, err = resp.Body.Read(buf); n > 0 {
			st.writing.set(time.Now().Add(s.cfg.WriteTimeout))
			_, writeErr := st.Write(buf[:n])
			err = cmp.Or(writeErr, err)
		}
	}
	// An event stream has no length, so it may end when this node shuts down.
	if errors.Is(err, io.EOF) || (s.ctx.Err() != nil && st.isEventStream) {
		return nil
	}
	return err
}
