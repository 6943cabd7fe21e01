// Package portal serves the admin portal, the web interface for managing applications and the
// cluster. The portal consists of static files that every node serves at /portal/. It uses only the
// public REST API, so any program can do what the portal does. It sends its requests to
// /portal/api/, where a session cookie replaces the access token; see wire.Session.
package portal

import (
	"crypto/rand"
	"fmt"
	"io/fs"
	"mime"
	"path"
	"strings"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/static"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/web"
)

// Install adds the routes that serve the portal's files. They require no authentication, because
// the files contain no user data.
func Install(h *ext.Host) { h.AddRoutes(allRoutes()...) }

var allRoutes = sync.OnceValue(newRoutes)

func newRoutes() []route.Route {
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
		if name == "index.html" {
			handlers[""] = index(content)
		} else {
			handlers[name] = static.Serve(content, mime.TypeByExtension(path.Ext(name)))
		}
		return nil
	})
	if err != nil {
		panic(err) // Reading embedded files cannot fail.
	}
	serve := func(c *route.Call) (*wire.Response, error) {
		handle := handlers[strings.Join(c.Req.Segments()[1:], "/")]
		if handle == nil {
			return nil, wire.NoRoute(false)
		}
		return handle(c.Req)
	}
	return []route.Route{{
		Pattern: "GET /portal", Handle: serve, Allow: route.Unauthenticated, Audit: route.NotAudited, Flags: route.Cacheable,
		Doc:      "Serves the portal, a web console for managing applications and the cluster.",
		Response: route.Media("text/html"),
	}, {
		Pattern: "GET /portal/{file}", Aliases: []string{"/portal/lib/{file}"}, Handle: serve,
		Allow: route.Unauthenticated, Audit: route.NotAudited, Flags: route.Cacheable,
		Doc: "Serves the static files of the portal.", Response: route.Media("*/*"),
	}}
}

// index returns the handler for the portal's HTML page.
//
// The content security policy allows scripts and styles by nonce rather than by 'self', because the
// same origin also serves uploaded files and JSONP. Modules inherit the nonce from the script that
// imports them. Trusted Types prevent strings from being parsed as markup. Frames are allowed
// because the portal downloads files through a frame.
func index(page []byte) wire.Handler {
	return func(req *wire.Request) (*wire.Response, error) {
		if req.Path() == "/portal" { // Relative URLs need the trailing slash.
			return wire.Redirect(route.PortalPath), nil
		}
		nonce := rand.Text()
		policy := fmt.Sprintf("default-src 'none'; script-src 'nonce-%[1]s'; style-src 'nonce-%[1]s'; connect-src 'self'; frame-src 'self'; img-src 'self' data:; media-src 'self'; "+
			"require-trusted-types-for 'script'; trusted-types 'none'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'", nonce)
		return wire.HTML(strings.ReplaceAll(string(page), "{{nonce}}", nonce)).Header("Content-Security-Policy", policy).
			Header("Referrer-Policy", "no-referrer").Header("Cache-Control", "no-store"), nil
	}
}
