// Package portal serves the admin portal, the web interface for managing applications and the
// cluster. The portal consists of static files that every node serves at /portal/. It uses only the
// public REST API, so any program can do what the portal does. It sends its requests to
// /portal/api/, where a session cookie replaces the access token; see wire.Session.
package portal

import (
	"context"
	"crypto/rand"
	"fmt"
	"io/fs"
	"mime"
	"path"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/static"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/web"
)

// originTimeout limits the wait for the object store, because the portal must open during its
// outage.
const originTimeout = 2 * time.Second

// staticFiles returns the handlers of the portal's scripts, styles and images, by relative path.
var staticFiles = sync.OnceValue(func() map[string]wire.Handler {
	handlers := map[string]wire.Handler{}
	err := fs.WalkDir(web.Files, "portal", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return nil
		}
		content, err := web.Files.ReadFile(name)
		if err != nil {
			return err
		}
		name = strings.TrimPrefix(name, "portal/")
		if name != "index.html" {
			handlers[name] = static.Serve(content, mime.TypeByExtension(path.Ext(name)))
		}
		return nil
	})
	if err != nil {
		panic(err) // Reading embedded files cannot fail.
	}
	return handlers
})

// Install adds the routes that serve the portal's files. They require no authentication, because
// the files contain no user data.
func Install(h *ext.Host) {
	handlers := staticFiles()
	serve := func(c *route.Call) (*wire.Response, error) {
		name := strings.Join(c.Req.Segments()[1:], "/")
		if name == "" {
			return serveIndex(h, c.Req)
		}
		handle := handlers[name]
		if handle == nil {
			return nil, wire.NoRoute(false)
		}
		return handle(c.Req)
	}
	h.AddRoutes(route.Route{
		Pattern: "GET /portal", Handle: serve, Allow: route.Unauthenticated, Audit: route.NotAudited, Flags: route.Cacheable,
		Doc:      "Serves the portal, a web console for managing applications and the cluster.",
		Response: route.Media("text/html"),
	}, route.Route{
		Pattern: "GET /portal/{file}", Aliases: []string{"/portal/access/{file}", "/portal/import/{file}", "/portal/lib/{file}"}, Handle: serve,
		Allow: route.Unauthenticated, Audit: route.NotAudited, Flags: route.Cacheable,
		Doc: "Serves the static files of the portal.", Response: route.Media("*/*"),
	})
}

// serveIndex responds with the portal's HTML page.
//
// The content security policy allows scripts and styles by nonce rather than by 'self', because the
// same origin also serves uploaded files and JSONP. Modules inherit the nonce from the script that
// imports them. Trusted Types prevent strings from being parsed as markup. Frames are allowed
// because the portal downloads files through a frame.
func serveIndex(h *ext.Host, req *wire.Request) (*wire.Response, error) {
	if req.Path() == "/portal" { // Relative URLs need the trailing slash.
		return wire.Redirect(route.PortalPath), nil
	}
	page, err := web.Files.ReadFile("portal/index.html")
	if err != nil {
		return nil, fmt.Errorf("read the portal's page: %w", err)
	}
	nonce := rand.Text()
	policy := fmt.Sprintf("default-src 'none'; script-src 'nonce-%[1]s'; style-src 'nonce-%[1]s'; connect-src 'self'; frame-src 'self'; "+
		"img-src 'self' data:; media-src %[2]s; require-trusted-types-for 'script'; trusted-types 'none'; base-uri 'none'; "+
		"form-action 'self'; frame-ancestors 'none'", nonce, mediaSources(req.Context(), h))
	return wire.HTML(strings.ReplaceAll(string(page), "{{nonce}}", nonce)).Header("Content-Security-Policy", policy).
		Header("Referrer-Policy", "no-referrer").Header("Cache-Control", "no-store"), nil
}

// mediaSources returns the sources from which the page may play audio and video. A source cannot be
// narrower than an origin, because browsers ignore its path after a redirect.
func mediaSources(ctx context.Context, h *ext.Host) string {
	ctx, cancel := context.WithTimeout(ctx, originTimeout)
	defer cancel()
	origin, err := h.Files.RedirectOrigin(ctx)
	if err != nil {
		h.Log.Warn("failed to find the bucket's origin; the portal cannot play its files until the page is reloaded", "error", err)
	}
	return strings.TrimSpace("'self' " + origin)
}
