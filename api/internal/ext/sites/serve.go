package sites

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/fault"
)

// These files have a special meaning.
const (
	indexPage    = "index.html"
	fallbackPage = "200.html"
	notFoundPage = "404.html"
)

// plain returns a response that consists of the text of a status code.
func plain(status int) *wire.Response {
	return wire.Raw(status, textType, []byte(http.StatusText(status)+"\n")).Header("Cache-Control", "no-store")
}

func wantsWorker(req *wire.Request) bool { return req.Header("Service-Worker") == "script" }

// missing returns the response for a file that does not exist.
func missing(req *wire.Request, status int) *wire.Response {
	if wantsWorker(req) {
		return wire.Raw(http.StatusOK, scriptType, []byte(wire.RetiredWorker)).Header("Cache-Control", "no-store")
	}
	return plain(status)
}

// Serve responds to a request for a host name that is not an [APIHost]. Once it has found the
// application, it calls admit, which may reject the request. Serve returns a NoReplica error if
// another node must handle the request.
func (s *Service) Serve(req *wire.Request, host Host, admit func(*wire.Application) error) (*wire.Response, error) {
	name, valid := parseRequestPath(req.Path())
	switch {
	case req.Method() != "GET":
		return plain(http.StatusMethodNotAllowed).Header("Allow", "GET, HEAD"), nil
	case !valid:
		return plain(http.StatusBadRequest), nil
	case host.Kind == RevokedHost:
		// Do not clear cookies, because browsers would clear them for the whole registrable domain.
		return missing(req, http.StatusGone).Header("Clear-Site-Data", `"cache", "storage"`), nil
	case host.Kind == ConflictingHost:
		return nil, fault.New(fault.Conflict, "this host name is configured for the API, but has been approved for a site; the superuser must revoke and forget it through another name")
	}
	app, err := s.applicationOf(req, host)
	if fault.Is(err, fault.OrganizationApplicationNotFound) {
		return s.noSite(req, host), nil
	}
	if err != nil {
		return nil, err
	}
	if app == nil {
		return s.noSite(req, host), nil
	}
	req.App = app.Detached
	req.Identify()
	if err := admit(req.App); err != nil {
		return nil, err
	}
	active, previous, err := s.readReleases(req.Context(), app.Number)
	if err != nil {
		return nil, err
	}
	if active == nil {
		return s.noSite(req, host), nil
	}
	if req.Path() == "/.well-known/trellis.json" {
		return s.describeApplication(req)
	}
	return s.servePath(req, name, active, previous)
}

// describeApplication responds with the URL and the public client ID of the site's application, so
// that the same files work in every environment.
func (s *Service) describeApplication(req *wire.Request) (*wire.Response, error) {
	base := strings.TrimSuffix(cmp.Or(req.App.BaseURL, s.baseURL), "/")
	if base == "" {
		origin, err := url.Parse(req.BaseURL())
		if err != nil || !s.development {
			return wire.Raw(http.StatusNotFound, textType, []byte("The URL of the API is unknown. The operator must set base-url.\n")).Header("Cache-Control", "no-store"), nil
		}
		base = origin.Scheme + "://" + strings.TrimSuffix(net.JoinHostPort("localhost", origin.Port()), ":")
	}
	body, err := json.Marshal(map[string]string{
		"url":      base + "/" + url.PathEscape(req.App.OrganizationName) + "/" + url.PathEscape(req.App.Name),
		"clientId": auth.ClientID(auth.OwnerApplication, req.App.ID),
	})
	return wire.Raw(http.StatusOK, "application/json", body).Header("Cache-Control", "no-cache"), err
}

// noSite returns the response for a host that has no site. Only a local developer receives an
// explanation.
func (s *Service) noSite(req *wire.Request, host Host) *wire.Response {
	isDevelopment := host.Kind == DevelopmentHost && s.development
	if !isDevelopment || !isLocal(req) || wantsWorker(req) {
		return missing(req, http.StatusNotFound)
	}
	const text = "Not Found\n\nNo site is deployed under this name. The format is APP.ORG.localhost.\n" +
		"To deploy a site, run: trellis deploy DIR --site --org ORG --app APP\n"
	return wire.Raw(http.StatusNotFound, textType, []byte(text)).Header("Cache-Control", "no-store")
}

// applicationOf returns the application whose site a host serves to the client, or nil.
func (s *Service) applicationOf(req *wire.Request, host Host) (*directory.Application, error) {
	switch {
	case host.Kind == ApprovedHost:
		return s.parts.Directory.ApplicationByID(req.Context(), host.id)
	case host.Kind == DevelopmentHost && s.development && isLocal(req) && host.org != "":
		return s.parts.Directory.Application(req.Context(), host.org, host.app)
	}
	return nil, nil
}

// isLocal reports whether a request comes from this machine, and shows no sign of a proxy.
func isLocal(req *wire.Request) bool {
	for _, name := range []string{"Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip", "Via"} {
		if req.Header(name) != "" {
			return false
		}
	}
	return req.Address().IsLoopback()
}

// servePath responds to a request for a canonical path.
func (s *Service) servePath(req *wire.Request, path string, active, previous *release) (*wire.Response, error) {
	m, err := s.manifestOf(req, active)
	if err != nil {
		return nil, err
	}
	r := &siteRequest{
		host: segment(strings.ReplaceAll(string(normalizeHost([]byte(req.Host()))), ".", "/")), path: segment(path), query: req.RawQuery(),
		// Behind a proxy that is not trusted, only the base URL reveals that clients use HTTPS.
		isSecure:     req.Secure() || strings.HasPrefix(s.baseURL, "https:"),
		isNavigation: strings.Contains(req.Header("Accept"), "text/html"),
	}
	var old *manifest
	work := m.cost(r)
	if f, _ := m.find(path); f == nil && previous != nil && !r.isNavigation && !wantsWorker(req) {
		if old, err = s.manifestOf(req, previous); err != nil { // Open tabs may still load its files.
			return nil, err
		}
		work += old.cost(r)
	}
	var res resolution
	err = req.Compute(work, func() (err error) {
		res, err = m.resolve(r, old)
		return err
	})
	if res.variesByAccept {
		req.SetResponseHeader("Vary", "Accept")
	}
	switch {
	case err != nil:
		return nil, err
	case wantsWorker(req) && (res.file == nil || res.isSubstitute): // Browsers reject a redirected worker.
		return missing(req, http.StatusNotFound), nil
	case len(res.location) > wire.MaxSiteHeaderBytes:
		return plain(http.StatusRequestURITooLong), nil
	case res.location != "":
		return plain(res.status).Header("Location", res.location), nil
	case res.file == nil:
		return plain(res.status), nil
	case res.isPrevious:
		return s.send(req, previous, &res)
	}
	return s.send(req, active, &res)
}

// responseHeaders returns the content type and the other headers for the resolved file. The type is
// empty if neither a rule nor the name of the file determines it.
func (res *resolution) responseHeaders() (media string, headers [][2]string) {
	if _, ok := res.headers["Cache-Control"]; !ok && res.isImmutable {
		headers = append(headers, [2]string{"Cache-Control", "public, max-age=31536000, immutable"})
	} else if !ok {
		headers = append(headers, [2]string{"Cache-Control", "no-cache"})
	}
	for name, values := range res.headers {
		switch {
		case values == nil || name == "Content-Type" || name == "X-Content-Type-Options":
		case name == "Set-Cookie":
			for _, value := range values {
				headers = append(headers, [2]string{name, value})
			}
		default:
			headers = append(headers, [2]string{name, strings.Join(values, ", ")})
		}
	}
	if t, known := typeOf(res.file.path); known {
		media = t.media
	}
	return cmp.Or(res.headers.Get("Content-Type"), media), headers
}

// mediaOf derives the media type of a file from its contents, and caches it with the manifest.
func (s *Service) mediaOf(req *wire.Request, r *release, f *file) (string, error) {
	const headBytes = 4 << 10 // If it gets less, the detector assumes that it has the whole file.
	if media, ok := f.detected.Load().(string); ok {
		return media, nil
	}
	head, err := s.readBlob(req, r, f.offset, min(f.size, headBytes))
	if err != nil {
		return "", err
	}
	media := detectType(f.path, head)
	f.detected.Store(media)
	return media, nil
}

// send responds with a file. If the status is 200, it honors the conditional and Range headers.
func (s *Service) send(req *wire.Request, r *release, res *resolution) (*wire.Response, error) {
	f, status := res.file, res.status
	part, tag := assets.Range{Offset: f.offset, Size: f.size}, hex.EncodeToString(f.sum[:])
	media, headers := res.responseHeaders()
	if media == "" {
		var err error
		media, err = s.mediaOf(req, r, f)
		if err != nil {
			return nil, err
		}
	}
	if len(res.headers) > 0 {
		// A 304 response cannot remove a cached header, so different headers need a different tag.
		sum := crc32.NewIEEE()
		_ = res.headers.Write(sum) // hash.Write never returns an error.
		tag += hex.EncodeToString(sum.Sum(nil))
	}
	respond := func(resp *wire.Response) (*wire.Response, error) {
		for _, h := range headers {
			resp.Header(h[0], h[1])
		}
		return resp, nil
	}
	// Ranges always refer to the uncompressed file.
	ranged := status == http.StatusOK && !req.Head() && req.Header("Range") != ""
	compressed := f.gzipSize > 0 && !ranged && res.headers["Content-Encoding"] == nil && acceptsGzip(req.Header("Accept-Encoding"))
	if f.gzipSize > 0 {
		headers = append(headers, [2]string{"Vary", "Accept-Encoding"})
	}
	if compressed {
		part = assets.Range{Offset: f.offset + f.size, Size: f.gzipSize}
		tag += "-gzip"
	}
	// There is no Last-Modified header, because a rollback would move it backward.
	etag := `"` + tag + `"`
	if status == http.StatusOK {
		headers = append(headers, [2]string{"ETag", etag}, [2]string{"Accept-Ranges", "bytes"})
		if assets.NotModified(req.Header("If-None-Match"), "", etag, time.Time{}) {
			return respond(wire.Raw(http.StatusNotModified, "", nil))
		}
	}
	if ifRange := req.Header("If-Range"); ranged && (ifRange == "" || ifRange == etag) {
		wanted, whole, ok := assets.ParseRange(req.Header("Range"), f.size)
		if !ok {
			return plain(http.StatusRequestedRangeNotSatisfiable).Header("Content-Range", fmt.Sprintf("bytes */%d", f.size)), nil
		}
		if !whole {
			status = http.StatusPartialContent
			part = assets.Range{Offset: f.offset + wanted.Offset, Size: wanted.Size}
			headers = append(headers, [2]string{"Content-Range", fmt.Sprintf("bytes %d-%d/%d", wanted.Offset, wanted.Offset+wanted.Size-1, f.size)})
		}
	}
	if compressed {
		headers = append(headers, [2]string{"Content-Encoding", "gzip"})
	}
	var body io.ReadCloser = http.NoBody
	if !req.Head() && part.Size > 0 {
		var err error
		if body, err = s.parts.Assets.Open(req.DownloadContext(), req.App.Number, r.Blob, &r.blob, part.Offset, part.Size); err != nil {
			return nil, err
		}
	}
	return respond(wire.Download(status, media, body, part.Size))
}

// acceptsGzip reports whether an Accept-Encoding header lists gzip with a nonzero weight.
func acceptsGzip(header string) bool {
	for item := range strings.SplitSeq(strings.ToLower(header), ",") {
		if coding, weight, weighted := strings.Cut(item, ";"); strings.TrimSpace(coding) == "gzip" {
			q, err := strconv.ParseFloat(strings.TrimPrefix(strings.TrimSpace(weight), "q="), 64)
			return !weighted || (err == nil && q > 0)
		}
	}
	return false
}
