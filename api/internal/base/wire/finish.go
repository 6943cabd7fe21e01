package wire

import (
	"bytes"
	"compress/gzip"
	"io"
	"mime"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	jsonType   = "application/json"
	scriptType = "application/javascript"

	// maxDiscard is the maximum number of unread body bytes that the server discards so that the
	// client can read the response. If more remain, the server closes the connection.
	maxDiscard = 256 << 20

	// smallResponseBytes is the largest response size that needs no memory reservation.
	smallResponseBytes = 64 << 10

	// maxDescription is the maximum size of an error description, which may quote client input. It
	// keeps an error response below smallResponseBytes, even if every byte must be escaped.
	maxDescription = 8 << 10
)

var buffers = sync.Pool{New: func() any { return new(buffer) }}

type buffer struct{ b []byte }

// envelopeBytes is a generous estimate of the size of a response in bytes, excluding its entities
// and the fields that the handler adds.
const envelopeBytes = 2 << 10

// Failure describes an error response. The zero value means that there was no error.
type Failure struct {
	Status int
	Code   fault.Code
	// ID is nonzero for an internal error, whose details are hidden from the client. It should be
	// logged together with the error.
	ID entity.ID
}

// Finish writes the response p, or the error if err is not nil, and releases the request. Neither r
// nor p may be used afterward. It returns the error that the client receives, if any.
func (r *Request) Finish(p *Response, err error) Failure {
	defer r.release()
	r.body.raw = nil
	r.body.content = nil
	r.body.form = nil
	if err == nil && p == nil {
		err = fault.New(fault.Uncaught, "handler returned neither a response nor an error")
	}
	if err == nil && p.err != nil {
		err = p.err
	}
	if err != nil {
		p = nil // Do not hold memory while discarding a rejected body, which can take a long time.
		r.response = Response{}
		r.scope.reads.Release()
		r.scope.budget.Close()
	}
	r.finishBody()
	if r.site {
		setHeader(r.fh, "X-Content-Type-Options", "nosniff")
	} else {
		setCommonHeaders(r.fh)
	}
	if r.basic {
		r.callback = ""
		if !r.isAllowedOrigin() {
			r.fh.Response.Header.Del("Access-Control-Allow-Credentials")
		}
	}
	buf := buffers.Get().(*buffer)
	defer func() {
		if cap(buf.b) <= 1<<20 {
			buffers.Put(buf)
		}
	}()
	defer r.setCacheControl()
	if err != nil {
		r.writeError(buf, err)
		return r.failure
	}
	if p.public {
		r.removeClientHeaders()
	}
	for i := range p.headers {
		r.fh.Response.Header.Add(p.headers[i].name, p.headers[i].value)
	}
	switch p.kind {
	case rawResponse:
		r.fh.Response.SetStatusCode(p.status)
		r.fh.Response.Header.SetContentType(p.content)
		if p.content == "" {
			r.fh.Response.Header.SetNoDefaultContentType(true)
		}
		switch {
		case len(p.raw) <= smallResponseBytes:
			r.fh.Response.SetBody(p.raw)
		case p.shared:
			r.fh.Response.SetBodyRaw(p.raw)
		default:
			r.sendBuffers(net.Buffers{p.raw}, len(p.raw))
		}
	case streamResponse:
		r.sendStream(p, r.streamBody(p.stream, p.chunkBytes()))
	case hijackResponse:
		r.takeOver(p)
	case redirectResponse:
		r.fh.Response.SetStatusCode(p.status)
		r.fh.Response.Header.Set("Location", p.content)
	default:
		if p.status != 0 {
			r.fh.Response.SetStatusCode(p.status)
		}
		if p.status == fasthttp.StatusServiceUnavailable {
			r.fh.Response.Header.Set("Retry-After", "1")
		}
		if p.etag != (entity.ETag{}) {
			var scratch [40]byte
			r.fh.Response.Header.SetBytesV("ETag", append(p.etag.Append(append(scratch[:0], '"')), '"'))
		}
		if len(p.entities)+len(p.fields) > maxCopiedBytes {
			r.sendLarge(p)
			break
		}
		b := r.openJSONP(slices.Grow(buf.b[:0], len(p.entities)+len(p.fields)+envelopeBytes))
		b = r.appendResponse(b, p, r.elapsed(), nil)
		r.send(buf, r.closeJSONP(b))
	}
	return r.failure
}

// Abandon releases a request without writing a response. Use it if the response is written by other
// means, such as forwarding.
func (r *Request) Abandon() { r.release() }

func (r *Request) elapsed() int64 { return time.Since(r.start).Milliseconds() }

func (r *Request) writeError(buf *buffer, err error) {
	p := toProblem(err)
	r.failure = Failure{Status: p.status, Code: p.code, ID: p.id}
	isGuest := r.Principal != nil && r.Principal.Kind == auth.Anonymous
	lacksPermission := p.code == fault.Unauthorized && p.property == "" // No token permits a protected property.
	if lacksPermission && !p.oauth && isGuest {
		p.description += ": the request has no access token"
	}
	p.description = fault.Ellipsize(p.description, maxDescription)
	h := &r.fh.Response.Header
	if (p.status == fasthttp.StatusServiceUnavailable || p.status == fasthttp.StatusTooManyRequests) && r.WantsEvents() {
		r.failStream(&p)
		return
	}
	if r.callback == "" || p.oauth {
		r.fh.Response.SetStatusCode(p.status)
	}
	if p.retry > 0 && len(h.Peek("Retry-After")) == 0 {
		h.Set("Retry-After", strconv.Itoa(p.retry))
	}
	if p.run.id != "" {
		h.Set(RunHeader, p.run.id)
	}
	if p.challenge {
		h.Set("WWW-Authenticate", `Basic realm="Usergrid Authentication"`)
	}
	if p.code == fault.NotAllowed {
		h.Set("Allow", "GET, HEAD, POST, PUT, DELETE, OPTIONS")
	}
	b := r.openJSONP(buf.b[:0])
	b = appendProblem(b, &p, r.start.UnixMilli(), r.elapsed())
	r.send(buf, r.closeJSONP(b))
}

func (r *Request) openJSONP(dst []byte) []byte {
	if r.callback == "" {
		return dst
	}
	dst = append(dst, r.callback...)
	return append(dst, '(')
}

func (r *Request) closeJSONP(dst []byte) []byte {
	if r.callback == "" {
		return dst
	}
	return append(dst, ')')
}

// send passes the response body b to fasthttp, normally without a copy. The body must be built in
// buf. Because fasthttp takes ownership of the memory, send replaces the slice in buf, normally
// with the one that fasthttp previously used for the response body.
func (r *Request) send(buf *buffer, b []byte) {
	buf.b = b
	if r.prepareHeaders(len(b)) {
		r.fh.Response.Header.SetContentEncoding("gzip")
		b = fasthttp.AppendGzipBytesLevel(nil, b, fasthttp.CompressBestSpeed)
	}
	if cap(b) <= smallResponseBytes {
		buf.b = r.fh.Response.SwapBody(b)
		return
	}
	if len(b) <= smallResponseBytes {
		r.fh.Response.SetBody(b) // Copy the body, because an idle connection keeps its buffer.
		return
	}
	buf.b = nil
	r.sendBuffers(net.Buffers{b}, len(b))
}

// prepareHeaders sets the headers of a JSON response of the given size, and reports whether the
// response should be compressed.
func (r *Request) prepareHeaders(size int) (compress bool) {
	h := &r.fh.Response.Header
	h.SetNoDefaultContentType(true)
	if r.callback != "" {
		h.SetContentType(scriptType)
	} else {
		h.SetContentType(jsonType)
	}
	if from := r.limits.GzipFrom; from <= 0 || size < from {
		return false
	}
	h.Add("Vary", "Accept-Encoding")
	return r.fh.Request.Header.HasAcceptEncoding("gzip")
}

// sendLarge sends a large JSON response without copying its entities and fields.
func (r *Request) sendLarge(p *Response) {
	var at spliceOffsets
	envelope := r.closeJSONP(r.appendResponse(r.openJSONP(nil), p, r.elapsed(), &at))
	size := len(envelope) + len(p.entities)
	parts := net.Buffers{envelope[:at.entities], p.entities}
	rest := at.entities
	if len(p.fields) > 0 {
		parts = append(parts, envelope[rest:at.fields], p.fields[2:])
		rest = at.fields
		size += len(p.fields) - 2
	}
	parts = append(parts, envelope[rest:])
	p.entities = nil // The HTTP response now owns the buffer.
	if r.prepareHeaders(size) {
		// Compression is optional, so the response is sent uncompressed if no CPU slot is free.
		var compressed bytes.Buffer
		if r.Compute(size, func() error { return compress(&compressed, parts) }) == nil && compressed.Cap() < size {
			r.fh.Response.Header.SetContentEncoding("gzip")
			r.sendBuffers(net.Buffers{compressed.Bytes()}, compressed.Cap())
			return
		}
	}
	r.sendBuffers(parts, size)
}

var gzipWriters = sync.Pool{New: func() any {
	z, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // NewWriterLevel fails only for an invalid level.
	return z
}}

// compress writes the parts to dst as one gzip stream.
func compress(dst io.Writer, parts net.Buffers) error {
	z := gzipWriters.Get().(*gzip.Writer)
	defer gzipWriters.Put(z)
	defer z.Reset(nil) // Drop the reference to dst, so that the pooled writer does not keep it alive.
	z.Reset(dst)
	for _, part := range parts {
		if _, err := z.Write(part); err != nil {
			return err
		}
	}
	return z.Close()
}

// sendBuffers sends parts as the response body. It reserves the given amount of memory until the
// client has read the body or disconnected.
func (r *Request) sendBuffers(parts net.Buffers, memory int) {
	size := 0
	for i, part := range parts {
		if cap(part) > len(part)*3/2 {
			parts[i] = bytes.Clone(part) // Spare capacity is not charged.
		}
		size += len(part)
	}
	r.fh.Response.SetBodyStream(&bufferedBody{Buffers: parts, release: r.retain(memory)}, size)
}

// findCallback returns the name of the JSONP callback, or "" if the client did not request JSONP.
func (r *Request) findCallback() (string, error) {
	if strings.Contains(r.rawQuery, "callback") {
		if name, ok := first(r.params(), "callback"); ok && strings.TrimSpace(name) != "" {
			if !validCallback(name) {
				return "", fault.New(fault.IllegalArgument, "callback must be a valid JavaScript function name")
			}
			return name, nil
		}
	}
	accept := peek(r.fh, "Accept")
	if len(accept) == 0 || !bytes.Contains(accept, []byte("script")) {
		return "", nil
	}
	for part := range strings.SplitSeq(string(accept), ",") {
		media, _, err := mime.ParseMediaType(part)
		if err != nil {
			continue
		}
		switch media {
		case "application/javascript", "application/x-javascript", "application/ecmascript", "text/ecmascript", "text/jscript":
			return "callback", nil
		case "application/json", "*/*", "text/html":
			return "", nil
		}
	}
	return "", nil
}

// validCallback reports whether s matches ^[A-Za-z_$][\w$.\[\]]{0,127}$.
func validCallback(s string) bool {
	if len(s) > 128 {
		return false
	}
	for i := 0; i < len(s); i++ {
		c := s[i]
		letter := (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_' || c == '$'
		later := (c >= '0' && c <= '9') || c == '.' || c == '[' || c == ']'
		if !letter && (i == 0 || !later) {
			return false
		}
	}
	return s != ""
}

// setCommonHeaders sets the headers that every response has. They disable content type sniffing and
// allow cross-origin requests.
func setCommonHeaders(fh *fasthttp.RequestCtx) {
	setHeader(fh, "X-Content-Type-Options", "nosniff")
	setCORSHeaders(fh)
}

// setCORSHeaders sets the headers that allow requests from any origin.
func setCORSHeaders(fh *fasthttp.RequestCtx) {
	h := &fh.Response.Header
	origin := peek(fh, "Origin")
	if len(origin) == 0 {
		origin = originOf(fh.Request.Header.Referer())
	}
	if len(origin) == 0 || string(origin) == "null" {
		setHeader(fh, "Access-Control-Allow-Origin", "*")
	} else {
		h.SetBytesV("Access-Control-Allow-Origin", origin)
		h.Set("Access-Control-Allow-Credentials", "true")
	}
	setHeader(fh, "Vary", "Origin")
	setHeader(fh, "Access-Control-Expose-Headers", "ETag, Accept-Ranges, Content-Range, RateLimit, RateLimit-Policy, Retry-After, X-Trellis-Strict")
	if v := peek(fh, "Access-Control-Request-Method"); len(v) > 0 {
		h.SetBytesV("Access-Control-Allow-Methods", v)
	}
	if v := peek(fh, "Access-Control-Request-Headers"); len(v) > 0 {
		h.SetBytesV("Access-Control-Allow-Headers", v)
	}
}

// originOf returns the origin of an HTTP or HTTPS URL, or nil for other input.
func originOf(referer []byte) []byte {
	if !bytes.HasPrefix(referer, []byte("http://")) && !bytes.HasPrefix(referer, []byte("https://")) {
		return nil
	}
	start := bytes.Index(referer, []byte("://")) + 3
	if end := bytes.IndexAny(referer[start:], "/?#"); end >= 0 {
		return referer[:start+end]
	}
	return referer
}

// Preflight responds to an OPTIONS request with the CORS headers. If the request has a body,
// Preflight leaves it unread and closes the connection after the response.
func Preflight(fh *fasthttp.RequestCtx) {
	setCommonHeaders(fh)
	if fh.Request.Header.ContentLength() != 0 && fh.RequestBodyStream() != nil {
		CloseUnread(fh)
	}
	fh.Response.Header.Set("Access-Control-Max-Age", "86400")
	fh.Response.Header.SetNoDefaultContentType(true)
}

// Fail sends an error response for a request that is rejected before it reaches a handler, and
// closes the connection.
func Fail(fh *fasthttp.RequestCtx, err error) {
	p := toProblem(err)
	fh.Response.Reset()
	setCommonHeaders(fh)
	setHeader(fh, "Cache-Control", "no-store")
	fh.Response.SetStatusCode(p.status)
	if p.retry > 0 {
		fh.Response.Header.Set("Retry-After", strconv.Itoa(p.retry))
	}
	fh.Response.Header.SetContentType(jsonType)
	fh.Response.SetBody(appendProblem(nil, &p, time.Now().UnixMilli(), 0))
	CloseUnread(fh)
}

// FailUncaught sends a 500 response with the given error ID after a panic.
func FailUncaught(fh *fasthttp.RequestCtx, id entity.ID) {
	Fail(fh, fault.New(fault.Uncaught, "Internal error"))
	p := toProblem(fault.New(fault.Uncaught, ""))
	p.id = id
	fh.Response.SetBody(appendProblem(nil, &p, time.Now().UnixMilli(), 0))
}

// ErrorBody returns the JSON body of an error response. Use it to report an error before a request
// has been parsed.
func ErrorBody(err error) []byte {
	p := toProblem(err)
	return appendProblem(nil, &p, time.Now().UnixMilli(), 0)
}
