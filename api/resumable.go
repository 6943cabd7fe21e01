package api

import (
	"bytes"
	"net/http"
	"strconv"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

const (
	tusExtensions = "creation,expiration,termination"
	// tusExposedHeaders lists the response headers of resumable uploads that other origins may read.
	tusExposedHeaders = "Location, Tus-Extension, Tus-Max-Size, Tus-Resumable, Tus-Version, " +
		"Upload-Expires, Upload-Length, Upload-Metadata, Upload-Offset, X-Trellis-Entity"
)

// finishResumable adds the parts of the tus protocol that apply to every response for a resumable
// upload, including errors that occur before its handler runs. It ignores other requests, and does
// nothing if the server was built without resumable uploads.
func (s *Server) finishResumable(fh *fasthttp.RequestCtx) {
	parts := s.parts.Load()
	isOffered := parts == nil || parts.tables.resumable
	if !isOffered || !wire.TargetsUpload(&fh.Request.Header) {
		return
	}
	h := &fh.Response.Header
	h.Set(wire.TusHeader, wire.TusVersion)
	const expose = "Access-Control-Expose-Headers"
	exposed := h.Peek(expose)
	if !bytes.Contains(exposed, []byte(tusExposedHeaders)) { // Another node may have added them.
		h.Set(expose, string(exposed)+", "+tusExposedHeaders)
	}
	status := h.StatusCode()
	isTemporary := status == http.StatusTooManyRequests || status >= http.StatusInternalServerError
	isTus := len(fh.Request.Header.Peek(wire.TusHeader)) > 0
	switch {
	case status == http.StatusPreconditionFailed:
		h.Set("Tus-Version", wire.TusVersion)
	case fh.IsOptions() && status == http.StatusOK:
		h.SetStatusCode(http.StatusNoContent)
		h.Set("Tus-Version", wire.TusVersion)
		h.Set("Tus-Extension", tusExtensions)
		if parts != nil {
			h.Set("Tus-Max-Size", strconv.FormatInt(parts.FileBytes(), 10))
		}
	case isTus && isTemporary && wire.Verb(&fh.Request.Header) == "HEAD":
		// After any other error, clients discard their progress and create a new upload.
		h.SetStatusCode(http.StatusLocked)
	}
}
