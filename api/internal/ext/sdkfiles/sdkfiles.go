// Package sdkfiles serves the JavaScript and TypeScript client library of package sdk, as an ES
// module for pages without a build step and as an npm package.
package sdkfiles

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io/fs"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/static"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/sdk"
)

// Install adds the routes that serve the client library.
func Install(h *ext.Host) { h.AddRoutes(routes()...) }

// routes returns the routes that serve the client library. They require no authentication.
func routes() []route.Route {
	return []route.Route{
		// Deno locates a module's type declarations through the X-TypeScript-Types header.
		fileRoute("client.js", "Returns the client library for JavaScript and TypeScript.",
			sdk.Files.ReadFile, "text/javascript; charset=utf-8", static.Header{Name: "X-TypeScript-Types", Value: "/client.d.ts"}),
		fileRoute("client.js.map", "Returns the source map of the client library.",
			sdk.Files.ReadFile, "application/json"),
		fileRoute("client.d.ts", "Returns the TypeScript declarations of the client library.",
			sdk.Files.ReadFile, "application/typescript; charset=utf-8"),
		fileRoute("offline.js", "Returns the offline support of the client library.",
			sdk.Files.ReadFile, "text/javascript; charset=utf-8"),
		fileRoute("offline.js.map", "Returns the source map of the offline support.",
			sdk.Files.ReadFile, "application/json"),
		fileRoute("push-worker.js", "Returns a service worker that shows push notifications.",
			sdk.Files.ReadFile, "text/javascript; charset=utf-8"),
		fileRoute("client.tgz", "Returns the client library and its React hooks as an npm package.",
			func(string) ([]byte, error) { return tarball() }, "application/gzip"),
	}
}

// fileRoute returns a route that serves a file. It calls load on the first request.
func fileRoute(name, doc string, load func(name string) ([]byte, error), contentType string, headers ...static.Header) route.Route {
	handler := sync.OnceValues(func() (wire.Handler, error) {
		content, err := load(name)
		return static.Serve(content, contentType, headers...), err
	})
	serve := func(c *route.Call) (*wire.Response, error) {
		handle, err := handler()
		if err != nil {
			return nil, err
		}
		return handle(c.Req)
	}
	mediaType, _, _ := strings.Cut(contentType, ";")
	return route.Route{
		Pattern: "GET /" + name, Handle: serve, Allow: route.Unauthenticated, Audit: route.NotAudited, Flags: route.Cacheable,
		Doc: doc, Response: route.Media(mediaType),
	}
}

// tarball returns the npm package. All nodes that run the same binary return the same bytes, which
// the checksums in lock files require.
func tarball() ([]byte, error) {
	entries, err := fs.ReadDir(sdk.Files, ".")
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	compressed := gzip.NewWriter(&b)
	archive := tar.NewWriter(compressed)
	modified := time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC)
	for _, entry := range entries {
		content, err := sdk.Files.ReadFile(entry.Name())
		if err != nil {
			return nil, err
		}
		if err := archive.WriteHeader(&tar.Header{Name: "package/" + entry.Name(), Mode: 0o644, Size: int64(len(content)), ModTime: modified}); err != nil {
			return nil, err
		}
		if _, err := archive.Write(content); err != nil {
			return nil, err
		}
	}
	err = errors.Join(archive.Close(), compressed.Close())
	return b.Bytes(), err
}
