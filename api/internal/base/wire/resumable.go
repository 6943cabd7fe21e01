package wire

import (
	"bytes"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// UploadsWord is the path segment of resumable uploads, which follows a collection.
	UploadsWord = "_uploads"
	// TusHeader carries the version of tus, the protocol of resumable uploads.
	TusHeader = "Tus-Resumable"
	// TusVersion is the only supported value of [TusHeader].
	TusVersion = "1.0.0"
	// OffsetHeader carries the number of bytes that a resumable upload has stored.
	OffsetHeader = "Upload-Offset"

	// overrideHeader replaces the method of a POST, for clients that cannot send PATCH.
	overrideHeader = "X-Http-Method-Override"
)

// MayBeResumable reports whether a path ends like that of a resumable upload. Only the router can
// rule out other meanings, because the number of segments that name the application varies.
func MayBeResumable(segments []string) bool {
	n := len(segments)
	return n > 1 && (segments[n-1] == UploadsWord || segments[n-2] == UploadsWord) && !MayCallFunction(segments)
}

// TargetsUpload is like [MayBeResumable] for a request header. It is cheap for other paths, and so
// does not recognize a percent-encoded [UploadsWord].
func TargetsUpload(h *fasthttp.RequestHeader) bool {
	if !bytes.Contains(h.RequestURI(), []byte(UploadsWord)) {
		return false
	}
	_, segments := Target(h)
	return MayBeResumable(segments)
}

// Verb returns the method that a client intends. It differs from the method in the request line
// only for a POST to a resumable upload that has the header X-HTTP-Method-Override.
func Verb(h *fasthttp.RequestHeader) string {
	_, segments := Target(h)
	return intendedVerb(h, segments)
}

func intendedVerb(h *fasthttp.RequestHeader, segments []string) string {
	if h.IsPost() && MayBeResumable(segments) {
		switch override := methodOverride(h); override {
		case "PATCH", "HEAD", "GET", "DELETE":
			return override
		}
	}
	return string(h.Method())
}

// methodOverride returns all values of overrideHeader in uppercase, separated by commas.
func methodOverride(h *fasthttp.RequestHeader) string {
	if len(h.PeekCanonical([]byte(overrideHeader))) == 0 {
		return ""
	}
	return strings.ToUpper(string(bytes.Join(h.PeekAll(overrideHeader), []byte(","))))
}

// routedMethod returns the result of [Request.Method], or "" if the path does not support the
// request's method.
func routedMethod(h *fasthttp.RequestHeader, segments []string) string {
	if !MayBeResumable(segments) {
		return methodOf(h.Method())
	}
	verb := intendedVerb(h, segments)
	if verb == "PATCH" {
		return verb
	}
	return methodOf([]byte(verb))
}

// checkOverride returns an IllegalArgument error if the server would ignore overrideHeader, and so
// perform another operation than the client intends.
func (r *Request) checkOverride() error {
	h := &r.fh.Request.Header
	override := methodOverride(h)
	if override == "" || override == intendedVerb(h, r.segments) {
		return nil
	}
	return errOverride()
}

// RejectOverride returns an IllegalArgument error if X-HTTP-Method-Override has changed the method.
// The dispatcher calls it for all routes other than those of resumable uploads.
func (r *Request) RejectOverride() error {
	if r.method != "POST" && r.fh.IsPost() {
		return errOverride()
	}
	return nil
}

func errOverride() error {
	return fault.New(fault.IllegalArgument, "X-HTTP-Method-Override is supported only in a POST to a resumable upload, and must be PATCH, HEAD or DELETE; send the method itself (nothing was changed)")
}
