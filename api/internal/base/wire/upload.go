package wire

import (
	"bytes"
	"context"
	"errors"
	"io"
	"mime"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// uploadChunkBytes is the amount of upload data that must arrive within each read timeout.
	uploadChunkBytes = 64 << 10
	// maxSniffBytes is the maximum number of bytes read from a body to detect whether it is JSON.
	maxSniffBytes = 4 << 10
)

// Upload is a request body of any length that is streamed instead of being held in memory. The
// caller must close it. Any unread remainder of the body is discarded.
type Upload struct {
	Multipart bool   // whether the body is a multipart form
	Boundary  string // boundary of a multipart form
	Type      string // declared media type, including its parameters
	Size      int64  // declared length, in bytes; -1 if it is unknown or the body is compressed

	req         *Request
	src         io.Reader
	conn        net.Conn
	timeout     time.Duration
	chunkBytes  int // bytes read since the deadline was last set
	stopWatch   func() bool
	releaseGzip func()
	interrupted atomic.Bool
}

// UploadMode specifies which request bodies a route treats as uploads.
type UploadMode byte

// These constants are the supported values of [UploadMode].
const (
	UploadForms       UploadMode = iota // only multipart forms
	UploadFormsAndRaw                   // multipart forms and any body that is neither JSON nor a URL-encoded form
	UploadAny                           // every body, even an empty one
)

// Upload returns the request body as a stream if the body counts as an upload under the given
// [UploadMode]. Otherwise it returns nil, and the caller should use [Request.Body], [Request.Kind]
// or [Request.JSON].
func (r *Request) Upload(e UploadMode) (*Upload, error) {
	if r.body.read && e != UploadAny {
		return nil, nil
	}
	h := &r.fh.Request.Header
	full := string(h.ContentType())
	declared := mediaType([]byte(full))
	u := &Upload{Type: full, Multipart: declared == "multipart/form-data", Size: int64(h.ContentLength()), req: r}
	u.Size = max(u.Size, -1)
	binary := declared == "application/octet-stream" || e == UploadAny
	switch {
	case u.Multipart:
		if _, params, err := mime.ParseMediaType(full); err == nil {
			u.Boundary = params["boundary"]
		}
	case e == UploadAny:
	case e == UploadForms, strings.HasPrefix(declared, "multipart/"), IsAlwaysBuffered([]byte(full)):
		return nil, nil
	}
	zipped := r.IsCompressed()
	if !u.Multipart && !binary {
		// A compressed body with a generic content type could be JSON, but detecting JSON requires
		// the uncompressed bytes. Do not treat such a body as an upload.
		isGeneric := declared == "" || declared == "*/*" || declared == "text/plain"
		if zipped && isGeneric {
			return nil, nil
		}
		if !zipped {
			isFile, err := r.isRawFile(declared)
			if err != nil {
				return nil, err
			}
			if !isFile {
				return nil, nil
			}
		}
	}
	return u, u.open(r.contentEncoding())
}

// IsCompressed reports whether the request has a Content-Encoding other than identity.
func (r *Request) IsCompressed() bool {
	encoding := r.contentEncoding()
	return encoding != "" && encoding != "identity"
}

// mayLabelJSON reports whether a body with the declared media type might be mislabeled JSON. That
// is possible if the type is missing or malformed, or if clients are known to send JSON with that
// type. Any other type indicates a file, regardless of the content.
func mayLabelJSON(declared string) bool {
	switch declared {
	case "text/plain", "text/json", "text/x-json", "application/x-json", "application/jsonp", "application/jsonrequest",
		"text/javascript", "application/javascript", "application/x-javascript", "text/html", "text/xml", "application/xml":
		return true
	}
	return strings.Count(declared, "/") != 1 || strings.ContainsAny(declared, "*, ")
}

// isRawFile reports whether a body with the declared media type is a file, meaning that it is
// neither empty nor JSON. The bytes that it examines can still be read afterward.
func (r *Request) isRawFile(declared string) (bool, error) {
	stream := r.bodyStream()
	if stream == nil {
		return false, nil
	}
	ahead := make([]byte, 0, maxSniffBytes)
	for len(ahead) < maxSniffBytes {
		n, err := stream.Read(ahead[len(ahead):maxSniffBytes])
		ahead = ahead[:len(ahead)+n]
		if err != nil && !errors.Is(err, io.EOF) {
			return false, BodyError(err)
		}
		if err != nil || len(bytes.TrimLeft(ahead, " \t\r\n")) > 0 {
			break
		}
	}
	stream.buffered = ahead
	if !mayLabelJSON(declared) {
		return len(ahead) > 0, nil
	}
	text := bytes.TrimLeft(ahead, " \t\r\n")
	return len(text) > 0 && text[0] != '{' && text[0] != '[', nil
}

// open prepares the upload for reading and sets the first read deadline.
func (u *Upload) open(encoding string) error {
	r := u.req
	if r.body.err != nil {
		return r.body.err // Ignoring the error would make the upload look like an empty file.
	}
	// Read from the in-memory copy of the body if there is one. Authentication may already have
	// consumed the body while looking for credentials in a form.
	u.src = bytes.NewReader(r.body.content)
	if stream := r.bodyStream(); stream != nil && !r.body.read {
		u.src = stream
	}
	switch encoding {
	case "", "identity":
	case "gzip", "x-gzip":
		if r.body.read {
			break // The buffered body is already decompressed.
		}
		z, err := gzipReaders.Get(pacedReader{r, u.src}) // Input can be expensive and produce no output.
		if err != nil {
			return BodyError(err)
		}
		u.src = pacedReader{r, z}
		u.Size = -1
		u.releaseGzip = func() { gzipReaders.Put(z) }
	default:
		return fault.New(fault.NotSupported, "unsupported Content-Encoding: must be gzip or identity")
	}
	u.conn = r.fh.Conn()
	u.timeout = r.limits.ChunkReadTimeout
	// Interrupt the read on shutdown instead of waiting for a slow client.
	u.stopWatch = context.AfterFunc(r.scope.parent, func() {
		_ = u.conn.SetReadDeadline(time.Unix(1, 0))
	})
	return u.extend()
}

// pacedReader limits the CPU time spent on decompressing an upload, which can expand to a thousand
// times its compressed size. The reader does not hold one of the scheduler's CPU slots while it
// reads, because a read may block. Instead, it periodically waits until a slot is free, so it slows
// down when other large requests need the CPU.
type pacedReader struct {
	req *Request
	src io.Reader
}

// Read implements io.Reader.
func (p pacedReader) Read(b []byte) (int, error) {
	n, err := p.src.Read(b)
	if err == nil {
		err = p.req.Budget().Compute(p.req.scope.parent, n, func() error { return nil })
	}
	return n, err
}

// extend sets the read deadline for the next chunk.
func (u *Upload) extend() error {
	u.chunkBytes = 0
	if u.timeout <= 0 || u.req.scope.parent.Err() != nil {
		return nil
	}
	if err := u.conn.SetReadDeadline(time.Now().Add(u.timeout)); err != nil {
		return err
	}
	// Do not undo a shutdown or an interruption that has already expired the deadline.
	if u.req.scope.parent.Err() != nil || u.interrupted.Load() {
		return u.conn.SetReadDeadline(time.Unix(1, 0))
	}
	return nil
}

// Read implements io.Reader.
func (u *Upload) Read(p []byte) (int, error) {
	n, err := u.src.Read(p)
	u.chunkBytes += n
	if u.chunkBytes >= uploadChunkBytes && err == nil {
		err = u.extend()
	}
	if err != nil && !errors.Is(err, io.EOF) && !fault.Is(err, fault.Overloaded) {
		err = BodyError(err)
	}
	return n, err
}

// Interrupt makes the current and all later reads from the connection fail. It may be called
// concurrently with Read, but must return before Close is called.
func (u *Upload) Interrupt() {
	u.interrupted.Store(true)
	_ = u.conn.SetReadDeadline(time.Unix(1, 0)) // If this fails, so does the read.
}

// Close releases the resources of the upload.
func (u *Upload) Close() {
	u.stopWatch()
	if u.releaseGzip != nil {
		u.releaseGzip()
		u.releaseGzip = nil
	}
}

// IsAlwaysBuffered reports whether a body with the given content type is read into memory instead
// of being treated as an upload. This applies to JSON and URL-encoded forms.
func IsAlwaysBuffered(contentType []byte) bool {
	t := mediaType(contentType)
	return t == "application/json" || strings.HasSuffix(t, "+json") || t == "application/x-www-form-urlencoded"
}

// SetDigest records the checksum of an uploaded body. The checksum is used in place of the body to
// compare requests that have the same Idempotency-Key.
func (r *Request) SetDigest(sum []byte) { r.body.read, r.body.digest = true, sum }

// ResetDeadline restarts the request timeout. Call it after receiving an upload, so that time spent
// waiting for the client is not counted. If the old deadline has expired, [Request.Context] returns
// a new context afterward.
func (r *Request) ResetDeadline() { r.scope.reset(time.Now(), r.limits.Timeout) }
