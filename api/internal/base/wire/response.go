package wire

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"reflect"
	"slices"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

type responseKind byte

const (
	entityResponse responseKind = iota + 1 // JSON object with an "entities" array, for requests to an application
	// JSON object with the action, timestamp and duration, plus any fields that the handler adds
	managementResponse
	// JSON object with only the fields that the handler adds, such as a token response
	objectResponse
	rawResponse // raw bytes with an arbitrary content type
	redirectResponse
	streamResponse // uncompressed stream of any length
	hijackResponse // the handler takes over the connection
)

// maxCopiedBytes is the maximum size of the entities and fields that are copied into a response's
// envelope. It is enough for a few hundred typical entities.
const maxCopiedBytes = 256 << 10

// Response is the result of a [Handler]. Its status is 200 unless the constructor or a method sets
// another.
type Response struct {
	// req is the request whose memory budget is charged for this response's two buffers, "entities"
	// and "fields". If req is nil, [Request.Finish] reserves the memory for those buffers.
	req         *Request
	kind        responseKind
	action      string
	path        string // collection path; empty for the application root
	rootPath    string // value of the "path" field in a response for the application root
	entities    []byte // comma-separated JSON elements of the "entities" array
	entityCount int
	cursor      string
	counted     bool
	count       *int   // value of the "count" field; nil means the number of entities
	fields      []byte // extra top-level fields, each encoded as ,"name":value
	err         error
	status      int
	content     string // content type, or the location of a redirect
	raw         []byte
	shared      bool // whether the raw body is exempt from the memory budget; see Unbudgeted
	public      bool // see [Response.Public]
	stream      io.ReadCloser
	serve       func(conn net.Conn, head []byte)
	sized       bool // whether the stream is a download with a known size
	live        bool // whether the stream is a [LiveBody]
	size        int64
	headers     []header // extra headers for a raw response, a redirect or a download
	etag        entity.ETag
}

type header struct{ name, value string }

// Entities returns an empty response envelope for the collection with the given canonical path,
// such as "/items".
func (r *Request) Entities(path string) *Response {
	p := &r.response
	*p = Response{req: r, kind: entityResponse, action: r.Action(), path: path, entities: p.entities[:0]}
	return p
}

// Root returns an empty response envelope for a request to the application itself.
func (r *Request) Root() *Response {
	p := r.Entities("")
	p.rootPath = "/applications"
	return p
}

// Reserve reserves memory for n bytes in addition to the current size of the response. It returns
// the same errors as [Request.ReserveResponse]. The response remains usable after an error, so the
// caller can return a shorter list instead. The response must have been created by
// [Request.Entities].
func (p *Response) Reserve(n int) error {
	return p.req.responseError(p.req.ReserveResponse(p.length() + n))
}

// HasCapacity is like [Response.Reserve] for entities whose properties have the given total size,
// but does not block, and reports whether it succeeded.
func (p *Response) HasCapacity(entities, bytes int) bool {
	n := p.length() + bytes + entities*entityExtra
	return n <= p.req.MaxPageBytes() && p.req.budget.response.TryGrow(responseCost(n))
}

func (p *Response) length() int { return len(p.entities) + len(p.fields) + p.req.envelopeSize() }

// Preallocate allocates space for n more bytes of entities, to avoid repeatedly copying a large
// response as it grows. It does nothing unless the memory has been charged.
func (p *Response) Preallocate(n int) {
	if n <= cap(p.entities)-len(p.entities) || p.length()+n > p.req.budget.response.Size() {
		return
	}
	size := len(p.entities) + n + entityExtra
	if size > smallResponseBytes && size <= maxCopiedBytes {
		if buf, ok := pageBuffers.Get().(*buffer); ok && cap(buf.b) >= size {
			p.entities = append(buf.b, p.entities...)
			return
		}
	}
	p.entities = append(make([]byte, 0, size), p.entities...)
}

// pageBuffers holds empty entity buffers that are too large to stay with a pooled request.
var pageBuffers sync.Pool

// extend prepares to append an n-byte element to the entities array. It reserves n bytes in
// the request's memory budget, grows the buffer to hold n more bytes, and writes the separating
// comma.
func (p *Response) extend(n int) error {
	if err := p.Reserve(n); err != nil {
		return err
	}
	if n >= cap(p.entities)-len(p.entities) {
		p.entities = slices.Grow(p.entities, n+1+len(p.entities)/4)
	}
	p.separate()
	return nil
}

// Append adds v to the response, unless v is zero. It does not retain v. The details d may be nil.
//
// If no memory is available, the client gets an error instead of the response. However, if the
// request has already written data, an error would hide the successful write, so Append adds the
// entity without its properties and sets metadata.truncated, as for a truncated entity.
func (p *Response) Append(v *visible.Entity, s *Shape, d *Details) *Response {
	if p.err != nil || v.IsZero() {
		return p
	}
	e := v.Content()
	if !e.Truncated {
		err := p.extend(s.Size(e, d))
		if err == nil {
			p.entities = AppendEntity(p.entities, v, s, d)
		}
		if err == nil || !p.req.budget.wrote {
			p.err = err
			return p
		}
	}
	p.req.limits.Stats.Truncated.Add(1)
	p.separate()
	p.entities = appendTruncated(p.entities, e, s)
	return p
}

// Truncated adds the field "truncated", which tells the client that its request or an earlier
// attempt succeeded, but that the response lacks all or part of the result.
func (p *Response) Truncated() *Response { return p.Field("truncated", true) }

// Versioned sets the ETag header to the version of e, which must be the entity that the response
// returns.
func (p *Response) Versioned(e *entity.Entity) *Response { p.etag = e.ETag(); return p }

// AppendRaw adds a JSON object that is not an entity of a collection, such as an invitation. If no
// memory is available, the client gets an error instead of the response.
func (p *Response) AppendRaw(text []byte) *Response {
	if p.err == nil {
		p.err = p.extend(len(text))
		if p.err == nil {
			p.entities = append(p.entities, text...)
		}
	}
	return p
}

func (p *Response) separate() {
	if p.entityCount > 0 {
		p.entities = append(p.entities, ',')
	}
	p.entityCount++
}

// Len returns the number of entities added so far.
func (p *Response) Len() int { return p.entityCount }

// Cursor sets the cursor for the next page. An empty cursor indicates the last page.
func (p *Response) Cursor(c string) *Response { p.cursor = c; return p }

// Counted adds a "count" field with the number of entities in the response.
func (p *Response) Counted() *Response { p.counted = true; return p }

// Count adds a "count" field with the value n instead of the number of entities.
func (p *Response) Count(n int) *Response { p.counted, p.count = true, &n; return p }

// Management returns a response for a request that is not addressed to an application. The body
// contains the action, a timestamp, the request's duration and any fields added with
// [Response.Field]. An empty action is omitted.
func Management(action string) *Response { return &Response{kind: managementResponse, action: action} }

// Object returns a response whose body is a JSON object that contains only the fields added with
// methods such as [Response.Field]. The token endpoints use this format.
func Object() *Response { return &Response{kind: objectResponse} }

// Unavailable sets the status to 503 and adds a Retry-After header.
func (p *Response) Unavailable() *Response { p.status = 503; return p }

// Status sets the status code of a successful response.
func (p *Response) Status(status int) *Response { p.status = status; return p }

// Field adds a top-level field whose value is encoded with encoding/json. It measures the value
// first, because a value that repeats a string can be far smaller than its encoding. A response
// without a request can only be checked against [MaxResponseBytes].
func (p *Response) Field(name string, value any) *Response {
	if p.err != nil {
		return p
	}
	size := minEncodedSize(reflect.ValueOf(value), MaxResponseBytes)
	if p.req != nil {
		p.err = p.Reserve(size)
	} else if len(p.fields)+size > MaxResponseBytes {
		p.err = errResponseSize()
	}
	if p.err != nil {
		return p
	}
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(value); err != nil {
		p.err = fmt.Errorf("encode response field %s: %w", name, err)
		return p
	}
	return p.RawField(name, bytes.TrimRight(b.Bytes(), "\n"))
}

// minEncodedSize estimates the length of the JSON encoding of v from its strings and elements. It
// ignores numbers and the names of struct fields, and stops once the result exceeds limit.
func minEncodedSize(v reflect.Value, limit int) (size int) {
	switch kind := v.Kind(); {
	case kind == reflect.String:
		for _, c := range []byte(v.String()) {
			size++
			if c < '\b' || c == '\v' || (c > '\r' && c < ' ') {
				size += len("u0000")
			}
		}
	case kind == reflect.Pointer, kind == reflect.Interface:
		return minEncodedSize(v.Elem(), limit)
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return v.Len()
	case kind == reflect.Slice, kind == reflect.Array:
		for i := 0; i < v.Len() && size <= limit; i++ {
			size += 1 + minEncodedSize(v.Index(i), limit-size)
		}
	case kind == reflect.Map:
		for it := v.MapRange(); it.Next() && size <= limit; {
			size += minEncodedSize(it.Key(), limit) + minEncodedSize(it.Value(), limit-size)
		}
	case kind == reflect.Struct:
		for field, value := range v.Fields() {
			if (field.IsExported() || field.Anonymous) && field.Tag.Get("json") != "-" {
				size += minEncodedSize(value, limit-size)
			}
		}
	}
	return size
}

// RawField adds a top-level field whose value is already encoded as JSON. If no memory is
// available, the client gets an error instead of the response. Use [Response.ListField] for a value
// that can be much larger than the data that the request has read.
func (p *Response) RawField(name string, value []byte) *Response {
	if p.err == nil && p.req != nil {
		p.err = p.Reserve(len(value))
	}
	if p.err != nil {
		return p
	}
	p.fields = append(p.fields, ',')
	p.fields = append(jsontext.AppendString(p.fields, name), ':')
	p.fields = append(p.fields, value...)
	return p
}

// ListField adds a top-level field whose value is an array of n elements, and reserves memory as
// the array grows. appendElement must append the JSON of element i to dst. After an error, the
// response must be discarded. The response must have been created by [Request.Entities].
func (p *Response) ListField(name string, n int, appendElement func(dst []byte, i int) ([]byte, error)) error {
	p.RawField(name, []byte{'['})
	for i := 0; i < n && p.err == nil; i++ {
		if i > 0 {
			p.fields = append(p.fields, ',')
		}
		p.fields, p.err = appendElement(p.fields, i)
		if p.err == nil {
			p.err = p.Reserve(0)
		}
	}
	p.fields = append(p.fields, ']')
	return p.err
}

// Raw returns a response with the given status, content type and body. The caller must not modify
// body until the response is written.
func Raw(status int, contentType string, body []byte) *Response {
	return &Response{kind: rawResponse, status: status, content: contentType, raw: body}
}

// Unbudgeted exempts the body of a raw response from the memory budget. Use it for bodies that are
// shared by all responses, and for metrics, which operators need most when memory is scarce.
func (p *Response) Unbudgeted() *Response { p.shared = true; return p }

// HTML returns a response that contains an HTML page.
func HTML(page string) *Response { return Raw(200, "text/html; charset=utf-8", []byte(page)) }

// Redirect returns a 307 Temporary Redirect to location.
func Redirect(location string) *Response {
	return &Response{kind: redirectResponse, status: 307, content: location}
}

// Found returns a 302 redirect to location. Browsers follow it with a GET and do not resubmit the
// form.
func Found(location string) *Response {
	return &Response{kind: redirectResponse, status: 302, content: location}
}

// Header adds a header to a raw response, a redirect or a download.
func (p *Response) Header(name, value string) *Response {
	p.headers = append(p.headers, header{name, value})
	return p
}

// spliceOffsets holds the byte offsets in an encoded response envelope at which the entities and
// the extra top-level fields must be inserted.
type spliceOffsets struct{ entities, fields int }

// appendResponse appends the JSON envelope of the response p to dst. If the caller passes a non-nil
// *spliceOffsets, appendResponse omits the entities and the extra fields, and records the offsets
// at which they belong. The caller must then insert p.entities and p.fields[2:] at those offsets.
func (r *Request) appendResponse(dst []byte, p *Response, duration int64, at *spliceOffsets) []byte {
	dst = append(dst, '{')
	open := len(dst)
	if p.kind != objectResponse && p.action != "" {
		dst = append(dst, `"action":`...)
		dst = jsontext.AppendString(dst, p.action)
	}
	if p.kind == entityResponse {
		dst = append(r.appendApplication(dst, p), `,"entities":[`...)
		if at != nil {
			at.entities = len(dst)
		} else {
			dst = append(dst, p.entities...)
		}
		dst = append(dst, ']')
	}
	if len(p.fields) > 0 {
		if len(dst) > open {
			dst = append(dst, ',')
		}
		dst = append(dst, '"')
		if at != nil {
			at.fields = len(dst)
		} else {
			dst = append(dst, p.fields[2:]...)
		}
	}
	if p.kind == objectResponse {
		return append(dst, '}')
	}
	if len(dst) > open {
		dst = append(dst, ',')
	}
	dst = appendInt(append(dst, `"timestamp":`...), r.start.UnixMilli())
	dst = appendInt(append(dst, `,"duration":`...), duration)
	if p.kind == entityResponse {
		if r.App != nil {
			dst = jsontext.AppendString(append(dst, `,"organization":`...), r.App.OrganizationName)
			dst = jsontext.AppendString(append(dst, `,"applicationName":`...), r.App.Name)
		}
		if p.cursor != "" {
			dst = jsontext.AppendString(append(dst, `,"cursor":`...), p.cursor)
		}
		if p.counted {
			n := p.entityCount
			if p.count != nil {
				n = *p.count
			}
			dst = appendInt(append(dst, `,"count":`...), int64(n))
		}
	}
	return append(dst, '}')
}

// appendApplication appends the application, params, path and uri fields of the envelope.
func (r *Request) appendApplication(dst []byte, p *Response) []byte {
	if r.App != nil {
		dst = append(dst, `,"application":"`...)
		dst = append(r.App.ID.AppendText(dst), '"')
	}
	dst = append(dst, `,"params":`...)
	dst = r.AppendParams(dst)
	path := p.path
	if path == "" {
		path = p.rootPath
	}
	if path != "" {
		dst = jsontext.AppendString(append(dst, `,"path":`...), path)
	}
	if r.App != nil {
		dst = append(dst, `,"uri":`...)
		dst = r.appendURI(dst, p.path)
	}
	return dst
}

// appendURI appends the URL {base URL}/{organization}/{application}{path} to dst as a JSON string.
func (r *Request) appendURI(dst []byte, path string) []byte {
	var scratch [256]byte
	raw := r.appendBaseURL(scratch[:0])
	raw = append(raw, '/')
	raw = append(raw, r.App.OrganizationName...)
	raw = append(raw, '/')
	raw = append(raw, r.App.Name...)
	raw = append(raw, path...)
	return jsontext.AppendString(dst, string(raw))
}
