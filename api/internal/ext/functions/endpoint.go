package functions

import (
	"bytes"
	"context"
	"fmt"
	"mime"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxAPIHeaderBytes = 3 << 10 // the server's own headers must also fit in a proxy's 4 KiB buffer
	maxWarnings       = 8       // per request
	binaryType        = "application/octet-stream"
	siteHint          = "to send it, give the endpoint a path and call it on the host name of the application's site"

	// callAccept is the Accept header of the SDK's app.call, which cannot read an endpoint's response.
	// Unlike a new header, it passes proxies that have their own CORS settings.
	callAccept = "application/json; trellis=call"
)

var (
	// framingHeaders lists the response headers that the server replaces with its own. Frameworks
	// set them, and the result of a fetch has them.
	framingHeaders = []string{"Alt-Svc", "Connection", "Content-Length", "Date", "Keep-Alive", "Transfer-Encoding", "X-Content-Type-Options", wire.BufferingHeader}

	// passedHeaders and passedTypes list what an endpoint can send on the origin of the API.
	passedHeaders = []string{"Content-Type", "Content-Disposition", "Cache-Control", "Etag", "Location", "Retry-After"}
	passedTypes   = []string{
		"application/json", "application/problem+json", "application/xml", "text/xml", "text/plain", "text/csv", "application/pdf",
		wire.EventStream, "application/x-ndjson",
		"image/png", "image/jpeg", "image/gif", "image/webp", "image/avif", "image/bmp", "image/tiff",
	}
)

// endpointCall describes the HTTP request that an endpoint handles.
type endpointCall struct {
	onSite                bool // whether the request is for the application's own origin
	mayBeForged           bool // see [wire.Request.MayBeForged]
	fromBrowser           bool
	authorizationWithheld bool
	otherWithheld         bool // whether the query, the form or a custom header had a credential
	userAgent             string
	warnings              []consoleLine // what was removed from the request and the response
}

func (c *endpointCall) warn(format string, args ...any) {
	if len(c.warnings) < maxWarnings {
		c.warnings = append(c.warnings, consoleLine{"warn", fmt.Sprintf(format, args...)})
	}
}

// serveEndpoint runs an endpoint and returns its response.
func (s *Service) serveEndpoint(req *wire.Request, d *deployed, f *entity.Function) (*wire.Response, error) {
	req.DisableJSONP()
	if !req.IsSite() {
		req.SetResponseHeader("Content-Security-Policy", "sandbox")
	}
	admit := func(ctx context.Context, next *entity.Function) error { return s.authorize(ctx, req, f.Name, next) }
	if err := s.checkCall(req, f, admit); err != nil {
		return nil, err
	}
	if req.Header("Accept") == callAccept {
		return nil, invalid("app.call can call only queries, mutations and actions; %s is an endpoint, so use fetch", f.Name)
	}
	call := &endpointCall{onSite: req.IsSite(), mayBeForged: req.MayBeForged(), userAgent: wire.UserAgentOf(req.Context())}
	call.fromBrowser = req.Header("Sec-Fetch-Site") != "" || strings.HasPrefix(call.userAgent, "Mozilla/")
	filter := requestFilter{req: req, service: s, call: call}
	args, err := filter.describe()
	if err != nil {
		return nil, err
	}
	r := s.newRun(req.App, d, f, callerOf(req), args)
	r.admit, r.endpoint = admit, call
	result, err := s.serveAction(req, r)
	r.record.Console = append(r.record.Console, call.warnings...)
	if err == nil && !result.Rejected && r.loop.response == nil {
		err = sandbox.ErrMisuse
	}
	// A client repeats its credentials when it follows a redirect, and the portal also repeats its
	// session key. The endpoint could then use an administrator's rights in other organizations.
	// If the URL has credentials, the principal may not be the owner of the header.
	isOwnHeader := req.Principal.App == req.App.ID && !req.HasQuery("access_token") && !req.HasQuery("client_secret")
	withheldForeignHeader := call.authorizationWithheld && !isOwnHeader
	if err == nil && r.loop.redirects && withheldForeignHeader {
		err = exceeded("an endpoint must not redirect a request whose Authorization header was withheld from it")
	}
	// A client also repeats its body and its other headers, and can send its URL as Referer.
	if err == nil && r.loop.redirects && call.otherWithheld {
		err = exceeded("an endpoint must not redirect a request whose credentials were withheld from it")
	}
	if r.stream != nil && err == nil {
		req.SetResponseHeader(wire.RunHeader, r.record.ID)
		req.AllowCaching()
		return r.loop.response, nil
	}
	if r.stream != nil {
		r.stream.stop()
	}
	if err := r.finishRequest(req, result, err); err != nil {
		return nil, err
	}
	req.AllowCaching()
	return r.loop.response, nil
}

// opRespond sets the response of an endpoint.
func opRespond(_ context.Context, r *run, payload string) (response string, err error) {
	if r.endpoint == nil || r.loop.response != nil {
		return "", sandbox.ErrMisuse
	}
	var stream *responseStream
	r.loop.response, r.loop.redirects, err = r.endpoint.parseResponse(payload, func(first []byte) wire.LiveBody {
		stream = newResponseStream(r, first)
		return stream
	})
	if err != nil {
		return "", err
	}
	r.loop.stream.Store(stream)
	r.loop.responseBytes = len(payload)
	return "null", nil
}

// parseResponse converts a response from guest code to one that is safe in the request's origin. If
// the body is streamed, it calls stream with its first bytes.
func (c *endpointCall) parseResponse(payload string, stream func([]byte) wire.LiveBody) (_ *wire.Response, redirects bool, _ error) {
	var in struct {
		Status  int
		Headers [][2]string
		Body    []byte
		More    bool // whether the rest of the body is streamed
	}
	if err := decode([]byte(payload), &in); err != nil {
		return nil, false, sandbox.ErrMisuse
	}
	switch {
	case in.Status < 200 || in.Status > 599:
		return nil, false, exceeded("the status of a response must be from 200 to 599 (got %d)", in.Status)
	case (len(in.Body) > 0 || in.More) && slices.Contains([]int{204, 205, 304}, in.Status):
		return nil, false, exceeded("a response with status %d must not have a body", in.Status)
	case len(in.Body) > maxBody || len(in.Headers) > maxHeaders:
		return nil, false, exceeded("a response must have at most %d bytes and %d headers", maxBody, maxHeaders)
	}
	header := http.Header{}
	size := 0
	limit := maxAPIHeaderBytes
	if c.onSite {
		limit = wire.MaxSiteHeaderBytes
	}
	for _, h := range in.Headers {
		name := http.CanonicalHeaderKey(h[0])
		value := h[1]
		// fetch decompresses a body, but keeps the header.
		decompressed := name == "Content-Encoding" && strings.EqualFold(value, "gzip") && !bytes.HasPrefix(in.Body, []byte{0x1f, 0x8b})
		if decompressed || !c.maySend(name) {
			continue
		}
		if err := wire.CheckSiteHeader(name, value); err != nil && !(name == "Content-Encoding" && httpguts.ValidHeaderFieldName(value)) {
			return nil, false, exceeded("%s", fault.ClientError(err).Message)
		}
		size += len(name) + len(value)
		if size > limit {
			return nil, false, exceeded("response headers must have at most %d bytes in total", limit)
		}
		header.Add(name, value)
	}
	contentType := header.Get("Content-Type")
	if contentType == "" && (len(in.Body) > 0 || in.More) {
		contentType = binaryType
	}
	if !c.onSite && contentType != "" && contentType != binaryType {
		contentType = safeContentType(contentType)
		if contentType == binaryType {
			c.warn("sent the content type %.64q as %s; "+siteHint, header.Get("Content-Type"), binaryType)
		}
	}
	header.Del("Content-Type")
	// A shared cache must not pass a challenge on to a browser; see maySend.
	if header.Get("Cache-Control") == "" || (!c.onSite && header["Www-Authenticate"] != nil) {
		header.Set("Cache-Control", "no-store")
	}
	resp := wire.Raw(in.Status, contentType, in.Body)
	if in.More {
		resp = wire.Live(in.Status, contentType, stream(in.Body))
	}
	for name, values := range header {
		for _, value := range values {
			resp.Header(name, value)
		}
	}
	return resp, in.Status/100 == 3 && len(header["Location"]) > 0, nil
}

// maySend reports whether the response may have a header, given by its canonical name.
func (c *endpointCall) maySend(name string) bool {
	switch {
	case slices.Contains(framingHeaders, name):
	case c.onSite && c.mayBeForged && name == "Set-Cookie":
		c.warn("omitted the response header Set-Cookie, because a page of another origin sent the request")
	// A browser would ask for a password in the name of the portal, and send it to other tenants.
	case c.onSite, slices.Contains(passedHeaders, name), name == "Www-Authenticate" && !c.fromBrowser:
		return true
	default:
		c.warn("omitted the response header %.64q; "+siteHint, name)
	}
	return false
}

// safeContentType returns a content type that browsers do not run. It builds a new value, because
// browsers and Go parse unusual values differently.
func safeContentType(declared string) string {
	media, params, err := mime.ParseMediaType(declared)
	if err != nil {
		return binaryType
	}
	if !slices.Contains(passedTypes, media) {
		return binaryType
	}
	if charset := params["charset"]; len(charset) <= 40 && httpguts.ValidHeaderFieldName(charset) {
		return media + "; charset=" + charset
	}
	return media
}
