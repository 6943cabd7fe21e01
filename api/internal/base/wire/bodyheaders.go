package wire

import (
	"bytes"
	"mime/multipart"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// rangeHeaders lists the headers with which a client sends one chunk of a larger body.
var rangeHeaders = []string{"Content-Range", OffsetHeader}

// transferEncodingHeader is the MIME header that declares an encoding such as base64.
const transferEncodingHeader = "Content-Transfer-Encoding"

// checkBodyHeaders returns an IllegalArgument error if a write has a header that changes the
// meaning of its body, and that the server would ignore.
func (r *Request) checkBodyHeaders() error {
	if r.method == "GET" {
		return nil
	}
	h := &r.fh.Request.Header
	for _, name := range rangeHeaders {
		isResumed := name == OffsetHeader && r.method == "PATCH"
		if !isResumed && len(h.PeekAll(name)) > 0 {
			return errPartialBody(name)
		}
	}
	for _, encoding := range h.PeekAll(transferEncodingHeader) {
		if !isUnencoded(string(encoding)) {
			return errEncodedBody(transferEncodingHeader, string(encoding))
		}
	}
	return nil
}

// CheckPartHeaders returns an IllegalArgument error if a part of a multipart form is only a chunk
// of its content, or has an encoding that [multipart.Reader.NextPart] does not decode.
func CheckPartHeaders(part *multipart.Part) error {
	for _, name := range rangeHeaders {
		if len(part.Header.Values(name)) > 0 {
			return errPartialBody(name)
		}
	}
	for _, name := range []string{"Content-Encoding", transferEncodingHeader} {
		for _, encoding := range part.Header.Values(name) {
			if !isUnencoded(encoding) {
				return errEncodedBody(name+" of a form part", encoding)
			}
		}
	}
	return nil
}

// isUnencoded reports whether an encoding leaves the bytes unchanged. Some clients declare their
// character set as the encoding.
func isUnencoded(encoding string) bool {
	return slices.Contains([]string{"", "identity", "binary", "8bit", "7bit", "utf-8"}, strings.ToLower(encoding))
}

func errPartialBody(header string) error {
	return fault.New(fault.IllegalArgument, "%s is not supported, because this request does not join chunks; send the whole body in one request without this header, or use a resumable upload (nothing was changed)", header)
}

func errEncodedBody(header, encoding string) error {
	return fault.New(fault.IllegalArgument, "%s must not be %.40q; send the content without this encoding (nothing was changed)", header, encoding)
}

// contentEncoding returns the encodings of the body in lowercase, separated by commas. Reading only
// the first of several headers would leave the body partly encoded.
func (r *Request) contentEncoding() string {
	return strings.ToLower(string(bytes.Join(r.fh.Request.Header.PeekAll("Content-Encoding"), []byte(","))))
}
