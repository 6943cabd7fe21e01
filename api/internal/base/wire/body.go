package wire

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// BodyKind classifies a request body by its declared content type and its content.
type BodyKind byte

// These constants are the possible results of [Request.Kind].
const (
	NoBody BodyKind = iota
	JSONBody
	FormBody
	MultipartBody
	OtherBody
)

// body holds a request body, which is read on first use.
type body struct {
	read     bool
	err      error
	raw      []byte // decompressed copy of the body, which the handler may retain
	content  []byte // same as raw, but without the byte order mark of a JSON or form body
	kind     BodyKind
	form     []param
	checked  bool
	parseErr error
	limit    int    // maximum size of the decompressed body, in bytes
	digest   []byte // checksum of a streamed upload, used instead of the body to recognize a retry of the same request
	stream   stream

	nullIsEmpty bool // see [Request.TreatNullAsEmpty]
}

// stream reads a request body from the connection. Errors are sticky, so bytes that follow a
// framing error are never read as part of the body.
type stream struct {
	src      io.Reader // nil before the first read
	err      error
	buffered []byte // bytes that were read ahead; Read returns them before reading from src
	left     int64  // bytes remaining according to Content-Length; negative if the length is unknown
}

// prefetchedBytes is the size of the largest HTTP/1.1 body that fasthttp reads before it calls the
// handler.
const prefetchedBytes = 8 << 10

// pausingReader releases a request's slot while it waits for the client. Otherwise, the unread
// bodies of waiting requests could fill an HTTP/2 connection's window and stall the running ones.
type pausingReader struct {
	req *Request
	src io.Reader
}

// Read implements io.Reader. It ignores the request's deadline, which an upload may exceed.
func (p pausingReader) Read(b []byte) (n int, err error) {
	if !p.req.budget.permit.Pause(p.req.scope.parent, func() { n, err = p.src.Read(b) }) {
		return 0, p.req.scope.parent.Err()
	}
	return n, err
}

// Read implements io.Reader.
func (s *stream) Read(p []byte) (int, error) {
	if len(s.buffered) > 0 {
		n := copy(p, s.buffered)
		s.buffered = s.buffered[n:]
		return n, nil
	}
	if s.err != nil {
		return 0, s.err
	}
	n, err := s.src.Read(p)
	if s.left >= 0 {
		// The body is truncated if the connection closes before the declared number of bytes has
		// arrived.
		s.left -= int64(n)
		if s.left > 0 && errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
	}
	s.err = err
	return n, err
}

// bodyStream returns the stream for the request body, or nil if there is no body.
func (r *Request) bodyStream() *stream {
	if r.body.stream.src == nil {
		r.body.stream.src = r.fh.RequestBodyStream()
		if r.body.stream.src == nil {
			return nil
		}
		length := r.fh.Request.Header.ContentLength()
		isPrefetched := length != -1 && length <= prefetchedBytes && r.method != "PATCH"
		if _, http2 := r.fh.Conn().(MultiplexedConn); http2 || !isPrefetched {
			r.body.stream.src = pausingReader{r, r.body.stream.src}
		}
		r.body.stream.left = int64(length)
	}
	return &r.body.stream
}

// Wrote reports whether the request may have had an effect, and so must not be retried on another
// node. That is the case if its [Locality] has counted one. A request other than a GET also counts
// once it has prepared a command, unless [Locality.Retract] has succeeded since.
func (r *Request) Wrote() bool {
	l := &r.scope.locality
	return l.effects.Load() > 0 || (r.method != "GET" && r.MayHaveWritten() && !l.retracted.Load())
}

// isStreamed reports whether a handler has read part of the body without keeping it.
func (r *Request) isStreamed() bool {
	return r.body.digest != nil || (!r.body.read && r.body.stream.src != nil)
}

// Rewind prepares the underlying request to be forwarded to another node. If a handler has already
// read the body into memory, Rewind restores it. Otherwise, Rewind buffers the body if it is at
// most limit bytes long.
//
// Rewind reports whether the request can be sent more than once, which is false if the body was not
// buffered. It returns an error if the body cannot be read or was already consumed as a stream.
func (r *Request) Rewind(limit int) (repeatable bool, err error) {
	b, out := &r.body, &r.fh.Request
	length := out.Header.ContentLength()
	raw := b.raw
	switch {
	case b.err != nil:
		return false, b.err
	case r.isStreamed():
		return false, errors.New("request body has already been read as a stream")
	case length == 0, !b.read && r.fh.RequestBodyStream() == nil:
		return true, nil
	case b.read:
		out.Header.Del("Content-Encoding") // The buffered body is already decompressed.
	case length < 0 || length > min(limit, b.limit):
		return false, nil
	case r.method == "PATCH": // The other node must also receive an incomplete body.
		return false, nil
	default:
		if raw, err = r.readAll(r.bodyStream(), firstSize(length), length); err != nil {
			return false, err
		}
		b.read, b.raw = true, raw
	}
	out.SetBodyRaw(raw)
	out.Header.SetContentLength(len(raw))
	return true, nil
}

// LimitBody sets the maximum size of a body that is read into memory, after decompression. The
// default is [MaxParameterBytes], and the limit is capped at Limits.BodyBytes. LimitBody returns a
// RequestTooLarge error if a larger body has already been read.
func (r *Request) LimitBody(limit int) error {
	r.body.limit = min(limit, r.limits.BodyBytes)
	if len(r.body.raw) > r.body.limit {
		return TooLarge(int64(r.body.limit))
	}
	return nil
}

// MayExceedParameters reports whether the body might be larger than [MaxParameterBytes], judging
// only by the request headers. It returns true for compressed bodies and bodies of unknown length.
func (r *Request) MayExceedParameters() bool {
	n := r.fh.Request.Header.ContentLength()
	return n == -1 || n > MaxParameterBytes || (n > 0 && len(peek(r.fh, "Content-Encoding")) > 0)
}

// Body returns the decompressed body, or nil if there is none. The first call reads the body and
// reserves the memory to process it. The caller may keep the bytes, but must not change them.
func (r *Request) Body() ([]byte, error) {
	b := &r.body
	if !b.read {
		b.read = true
		b.raw, b.err = r.readBody()
		if b.err == nil {
			b.err = r.parseBody()
		}
		if b.err != nil {
			b.raw = nil
			b.content = nil
			b.kind = NoBody
		}
	}
	return b.content, b.err
}

// parseBody determines the kind of the body after it has been read, and parses the body if it is a
// form.
func (r *Request) parseBody() error {
	b := &r.body
	if err := r.admit(b.raw); err != nil {
		return err
	}
	b.kind, b.content = kindOf(r.fh.Request.Header.ContentType(), b.raw)
	if b.kind != FormBody {
		return nil
	}
	return r.Compute(len(b.content), func() error {
		b.form = parseParams(nil, string(b.content))
		return nil
	})
}

// RawBody is like [Request.Body], but never strips a byte order mark. Use it when the body is a
// chunk of a file.
func (r *Request) RawBody() ([]byte, error) {
	_, err := r.Body()
	return r.body.raw, err
}

// Kind reads the body if necessary and returns its kind.
func (r *Request) Kind() (BodyKind, error) {
	content, err := r.Body()
	if r.body.nullIsEmpty {
		if text := bytes.TrimSpace(content); len(text) == 0 || string(text) == "null" {
			return NoBody, err
		}
	}
	return r.body.kind, err
}

// RejectEntityData returns an error if the request appears to create an entity in the named
// collection. It protects a route of that name that ignores its body and is destructive.
func (r *Request) RejectEntityData(collection string) error {
	hasData, err := r.hasEntityData()
	if err != nil {
		return err
	}
	if hasData {
		return fault.New(fault.IllegalArgument, "collection name %q is reserved for an API route, whose request body must be empty (nothing was changed)", collection)
	}
	return nil
}

// hasEntityData reports whether the body contains anything other than the caller's credentials.
// A blank body, null and an empty object contain nothing.
func (r *Request) hasEntityData() (bool, error) {
	r.TreatNullAsEmpty()
	kind, err := r.Kind()
	if err != nil {
		return false, err
	}
	if kind == NoBody {
		return false, nil
	}
	isData := func(name string) bool {
		return r.Header("Authorization") != "" || !slices.Contains([]string{"access_token", "client_id", "client_secret", "grant_type"}, name)
	}
	if kind != JSONBody {
		return kind != FormBody || slices.ContainsFunc(r.body.form, func(p param) bool { return isData(p.name) }), nil
	}
	text, err := r.JSON()
	if err != nil {
		return true, err
	}
	if jsontext.First(text) != '{' {
		return true, nil
	}
	for m := range jsontext.Members(text) {
		if isData(m.Name()) {
			return true, nil
		}
	}
	return false, nil
}

// TreatNullAsEmpty makes [Request.Kind] report NoBody for a body that is "null" or blank,
// regardless of its content type. Some SDKs send such a body when a call has no arguments.
func (r *Request) TreatNullAsEmpty() { r.body.nullIsEmpty = true }

// JSON returns the body after validating it with [CheckJSON], or nil if there is no body. It
// returns a NotSupported error if the body is not JSON.
func (r *Request) JSON() ([]byte, error) {
	kind, err := r.Kind()
	if err != nil {
		return nil, err
	}
	b := &r.body
	switch kind {
	case NoBody:
		return nil, nil
	case JSONBody:
		if !b.checked {
			b.checked, b.parseErr = true, r.Compute(len(b.content), func() error { return CheckJSON(b.content) })
		}
		return b.content, b.parseErr
	case FormBody:
		if len(bytes.TrimSpace(b.content)) == 0 {
			return nil, nil
		}
	}
	return nil, fault.New(fault.NotSupported, "unsupported content type: body must be JSON")
}

// SetJSON sets the body of a request that [Request.As] has returned.
func (r *Request) SetJSON(text []byte) {
	r.body = body{read: true, raw: text, content: text, kind: JSONBody, limit: r.body.limit}
}

// Value returns a small JSON body, such as a settings object, or nil if there is no body. It
// returns a RequestTooLarge error if the body may contain more than maxValues values.
func (r *Request) Value() (jsontext.Value, error) {
	text, err := r.JSON()
	if err != nil {
		return nil, err
	}
	if text == nil {
		return nil, nil
	}
	values := 1 + bytes.Count(text, []byte{','}) + bytes.Count(text, []byte{'['}) + bytes.Count(text, []byte{'{'})
	if values > maxValues {
		return nil, fault.New(fault.RequestTooLarge, "body must contain at most %d JSON values", maxValues)
	}
	return text, nil
}

// maxValues is the maximum number of JSON values that [Request.Value] accepts. Valid settings have
// a few dozen values.
const maxValues = 4096

// ObjectText returns the body, which must be a JSON object. It returns an IllegalArgument error if
// the body is missing and a JSONMapping error if it is another JSON value.
func (r *Request) ObjectText() ([]byte, error) {
	text, err := r.JSON()
	switch {
	case err != nil:
		return nil, err
	case text == nil:
		return nil, fault.New(fault.IllegalArgument, "missing JSON request body")
	case jsontext.First(text) != '{':
		return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	return text, nil
}

// Object is like [Request.Value], but the body must be a JSON object.
func (r *Request) Object() (jsontext.Value, error) {
	if _, err := r.ObjectText(); err != nil {
		return nil, err
	}
	return r.Value()
}

// member returns the value of the first top-level property in the JSON body whose name matches
// exactly. It returns nil if there is no such property, or if the body is not an object.
func (r *Request) member(name string) (value []byte, err error) {
	text, err := r.JSON()
	if err != nil {
		return nil, err
	}
	err = r.Compute(len(text), func() error {
		value = jsontext.Value(text).Get(name)
		return nil
	})
	return value, err
}

// field returns the named property of a JSON body as a string, and reports whether the property is
// present and not null.
func (r *Request) field(name string) (string, bool, error) {
	value, err := r.member(name)
	if err != nil {
		return "", false, err
	}
	if value == nil {
		return "", false, nil
	}
	switch value[0] {
	case 'n':
		return "", false, nil
	case '"':
		return jsontext.Unquote(value), true, nil
	case '{', '[': // Reject objects and arrays, because their JSON text could be mistaken for a name or an email address.
		return "", false, fault.New(fault.IllegalArgument, "%s must be a string, a number or a boolean", name)
	}
	return string(value), true, nil
}

// Millis returns the named property of a JSON body as a time in milliseconds since the Unix epoch.
// It returns 0 if the body or the property is absent. It returns a JSONMapping error if the body is
// not an object, and an IllegalArgument error if the property is not a non-negative integer.
func (r *Request) Millis(member string) (int64, error) {
	text, err := r.JSON()
	if err != nil {
		return 0, err
	}
	if text == nil {
		return 0, nil
	}
	if first := jsontext.First(text); first != '{' && first != 'n' {
		return 0, fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	raw, err := r.member(member)
	if err != nil {
		return 0, err
	}
	if raw == nil || string(raw) == "null" {
		return 0, nil
	}
	ms, err := strconv.ParseInt(string(raw), 10, 64)
	if err != nil || ms < 0 {
		return 0, fault.New(fault.IllegalArgument, "%s must be a Unix time in milliseconds", member)
	}
	return ms, nil
}

// kindOf determines the kind of a body and strips the byte order mark from JSON and form bodies. It
// also recognizes JSON by its first character, because clients often send the wrong content type.
func kindOf(contentType, content []byte) (BodyKind, []byte) {
	declared := mediaType(contentType)
	text := bytes.TrimPrefix(content, []byte("\xef\xbb\xbf"))
	if len(text) == 0 {
		return NoBody, text
	}
	switch {
	case strings.HasPrefix(declared, "multipart/"):
		return MultipartBody, content
	case declared == "application/octet-stream":
		return OtherBody, content
	case declared == "application/json" || strings.HasSuffix(declared, "+json"):
		return JSONBody, text
	}
	if trimmed := bytes.TrimLeft(text, " \t\r\n"); len(trimmed) > 0 && (trimmed[0] == '{' || trimmed[0] == '[') {
		return JSONBody, text
	}
	if declared == "application/x-www-form-urlencoded" {
		return FormBody, text
	}
	return OtherBody, content
}

func mediaType(header []byte) string {
	if string(header) == "application/json" {
		return "application/json"
	}
	if i := bytes.IndexByte(header, ';'); i >= 0 {
		header = header[:i]
	}
	return strings.ToLower(string(bytes.TrimSpace(header)))
}

const (
	// firstChunk is the initial size of the buffer for a request body, in bytes. A body of at most
	// 2*firstChunk bytes can be read without reserving memory.
	firstChunk = 4 << 10
	// maxDeflateRatio is the highest compression ratio that the deflate format can achieve.
	maxDeflateRatio = 1032
)

// TooLarge returns the RequestTooLarge error for a body that exceeds limit bytes.
func TooLarge(limit int64) error {
	return fault.New(fault.RequestTooLarge, "request body exceeds the limit of %d bytes", limit)
}

// readBody reads the body into memory and decompresses it, enforcing the route's size limit.
func (r *Request) readBody() ([]byte, error) {
	length := r.fh.Request.Header.ContentLength()
	if length > r.body.limit {
		return nil, TooLarge(int64(r.body.limit))
	}
	stream := r.bodyStream()
	if stream == nil {
		if raw := r.fh.Request.Body(); len(raw) > 0 {
			return r.readAll(bytes.NewReader(raw), firstSize(len(raw)), len(raw))
		}
		return nil, nil
	}
	switch r.contentEncoding() {
	case "", "identity":
		return r.readAll(stream, firstSize(length), length)
	case "gzip", "x-gzip":
		// Read the whole body before decompressing it, so that a slow client cannot hold a CPU
		// slot.
		compressed, err := r.readAll(stream, firstSize(length), length)
		if err != nil {
			return nil, err
		}
		return r.gunzip(compressed)
	default:
		return nil, fault.New(fault.NotSupported, "unsupported Content-Encoding: must be gzip or identity")
	}
}

// firstSize returns the initial buffer size for a body of the declared length. A negative length
// means that it is unknown. Long bodies start with a small buffer that grows as data arrives,
// because a client can declare any length at no cost.
func firstSize(length int) int {
	if length >= 0 && length <= 2*firstChunk {
		return length + 1 // The extra byte lets the reader detect EOF without growing the buffer.
	}
	return firstChunk
}

func (r *Request) gunzip(compressed []byte) (raw []byte, err error) {
	read := func(size, maxSize int) error {
		return r.Compute(max(maxSize, len(compressed)), func() error {
			src := &yieldingReader{req: r, src: bytes.NewReader(compressed)}
			z, err := gzipReaders.Get(src)
			if err != nil {
				return cmp.Or(src.err, BodyError(err))
			}
			defer gzipReaders.Put(z)
			raw, err = r.readAll(io.LimitReader(z, int64(maxSize)+1), size+1, size)
			return cmp.Or(src.err, err)
		})
	}
	// First try the decompressed size that is recorded in the gzip trailer. That size can be
	// forged, and is too low for concatenated gzip streams. If the data turns out to be larger,
	// decompress it again with the maximum body size as the limit.
	size := 0
	if n := len(compressed); n >= 4 {
		size = int(min(int64(binary.LittleEndian.Uint32(compressed[n-4:])), int64(maxDeflateRatio*n), int64(r.body.limit)))
	}
	if err = read(size, size); err != nil {
		return raw, err
	}
	if len(raw) > size {
		err = read(firstChunk, r.body.limit)
	}
	return raw, err
}

// yieldInterval is the amount of compressed input between two yields, in bytes. The most expensive
// input, a series of empty blocks, takes several milliseconds for this amount.
const yieldInterval = 16 << 10

// yieldingReader calls [Request.Yield] while a decompressor reads from it. Yielding between reads
// of the output would not suffice, because any amount of input can produce no output.
type yieldingReader struct {
	req  *Request
	src  io.Reader
	read int   // bytes read since the last yield
	err  error // error from the last yield
}

// Read implements io.Reader.
func (y *yieldingReader) Read(b []byte) (int, error) {
	if y.read >= yieldInterval {
		y.err = y.req.Yield()
		if y.err != nil {
			return 0, y.err
		}
		y.read = 0
	}
	n, err := y.src.Read(b[:min(len(b), yieldInterval)])
	y.read += n
	return n, err
}

// noWait is a canceled context, with which a charge fails instead of waiting.
var noWait = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// readAll reads src until EOF into a buffer with the given initial size, and reserves memory before
// each allocation. The expect argument is the likely length, or negative if it is unknown.
func (r *Request) readAll(src io.Reader, size, expect int) ([]byte, error) {
	limit := r.body.limit
	charge := func(size int) error {
		// An unread HTTP/2 body must not wait, because it blocks the other bodies of its connection.
		if _, http2 := r.fh.Conn().(MultiplexedConn); http2 && src == &r.body.stream {
			return r.budget.body.Grow(noWait, size)
		}
		size = max(size, expect) // Admit the whole body, so that it does not wait when it is half read.
		return r.chargeBody(size, size/typicalMemberSize)
	}
	if size > 2*firstChunk+1 {
		if err := charge(size); err != nil {
			return nil, err
		}
	}
	buf := make([]byte, 0, size)
	for {
		n, err := src.Read(buf[len(buf):cap(buf)])
		buf = buf[:len(buf)+n]
		if len(buf) > limit {
			return nil, TooLarge(int64(limit))
		}
		if errors.Is(err, io.EOF) {
			if len(buf) == 0 {
				return nil, nil
			}
			return buf, nil
		}
		if err != nil {
			return nil, BodyError(err)
		}
		if len(buf) == cap(buf) {
			next := min(max(2*cap(buf), firstChunk), limit+1)
			if expect >= len(buf) && next >= expect {
				next = expect + 1
			}
			if err := charge(next - 1); err != nil {
				return nil, err
			}
			buf = append(make([]byte, 0, next), buf...)
		}
	}
}

// BodyError returns the client error for a failure to read a request body.
func BodyError(err error) error {
	var timeout interface{ Timeout() bool }
	if errors.As(err, &timeout) && timeout.Timeout() {
		return fault.Wrap(err, fault.RequestTimeout, "timed out reading the request body")
	}
	return fault.Wrap(err, fault.BadRequest, "request body is malformed or incomplete")
}

// finishBody prevents unread body data from being parsed as the next request on the connection. If
// little data remains, finishBody reads and discards it, so that the client can read the response.
// If a lot remains, or if the body was rejected as too large, finishBody closes the connection
// instead.
func (r *Request) finishBody() {
	stream := r.bodyStream()
	if stream == nil {
		return
	}
	discard := int64(maxDiscard)
	if r.body.limit < r.limits.BodyBytes {
		discard = int64(r.body.limit)
	}
	rejectedAsTooLarge := stream.err == nil && r.body.err != nil && fault.Is(r.body.err, fault.RequestTooLarge)
	if stream.left > discard || rejectedAsTooLarge {
		CloseUnread(r.fh)
		return
	}
	n, err := io.Copy(io.Discard, io.LimitReader(stream, discard+1))
	readFailed := err != nil || (stream.err != nil && !errors.Is(stream.err, io.EOF))
	if readFailed || n > discard {
		CloseUnread(r.fh)
	}
}

// readerPool reuses gzip readers, which occupy 40 KB each.
type readerPool struct{ pool sync.Pool }

var gzipReaders readerPool

// Get returns a reader that decompresses src.
func (p *readerPool) Get(src io.Reader) (*gzip.Reader, error) {
	if z, ok := p.pool.Get().(*gzip.Reader); ok {
		if err := z.Reset(src); err != nil {
			return nil, err
		}
		return z, nil
	}
	return gzip.NewReader(src)
}

// Put returns a reader to the pool.
func (p *readerPool) Put(z *gzip.Reader) { p.pool.Put(z) }
