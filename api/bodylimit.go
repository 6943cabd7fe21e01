package api

import (
	"cmp"
	"context"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// checkLength returns a RequestTooLarge error if the Content-Length of a request exceeds the limit
// of its route. It needs only the header, so it runs before the body is read or forwarded.
func (s *Server) checkLength(h *fasthttp.RequestHeader) error {
	length := int64(h.ContentLength())
	if length <= int64(min(wire.MaxParameterBytes, s.cfg.BodyBytes)) || h.IsOptions() || ambiguous(h) {
		// The body is small enough, or will never be read because the request uses OPTIONS or has
		// ambiguous framing.
		return nil
	}
	limit := int64(s.cfg.BodyBytes)
	// Body size limits are defined per route, but the routes are not installed until the node has
	// started. Until then, use a generous limit, so that the client gets 503 (Service Unavailable)
	// instead of 413 (Content Too Large).
	if parts := s.parts.Load(); parts == nil {
		limit = max(limit, startingBodyBytes)
	} else if string(h.RequestURI()) != metersPath {
		ctx, cancel := context.WithTimeout(s.ctx, s.cfg.RequestTimeout)
		defer cancel()
		method, segments := wire.Target(h)
		e, data := parts.match(ctx, method, segments)
		inMemory := e.bodyLimit(method)
		limit = min(limit, int64(inMemory))
		// A PATCH has no route while its application cannot be resolved, which may be temporary.
		isUpload := method == "PATCH" || e.has(method, route.Upload)
		if isUpload || (inMemory == route.LargeBody && parts.tables.mayBeUpload(h.ContentType(), data)) {
			return checkUploadLength(length, max(limit, parts.UploadBytes()))
		}
	}
	if length > limit {
		return wire.TooLarge(limit)
	}
	return nil
}

func checkUploadLength(length, limit int64) error {
	if length > limit {
		return fault.New(fault.RequestTooLarge, "upload of %d bytes exceeds the maximum size of a file; send a smaller file, or raise the server's --max-asset-mb", length)
	}
	return nil
}

// startingBodyBytes is the largest Content-Length accepted while the node is starting. It is large
// enough for any route.
const startingBodyBytes = 16 << 30

// bodyLimit returns the body size limit of the endpoint's route for a method. e may be nil.
func (e *endpoint) bodyLimit(method string) int {
	if e.route(method) == nil {
		return wire.MaxParameterBytes
	}
	return e.routes[method].bodyLimit()
}

func (r *instrumentedRoute) bodyLimit() int { return cmp.Or(r.BodyBytes, wire.MaxParameterBytes) }

// mayBeUpload reports whether a request to an application data path can be a file upload.
func (t *tables) mayBeUpload(contentType []byte, path []string) bool {
	switch len(path) {
	case 0:
		return false
	case 1: // The path names a collection, which accepts files only in multipart forms.
		return strings.Contains(strings.ToLower(string(contentType)), "multipart/")
	}
	return !wire.IsAlwaysBuffered(contentType) || t.mayTransfer(route.Upload, path)
}
