// Package docsite serves the documentation as a web site at /docs. It renders the repository's
// Markdown files, and displays OpenAPI documents in a sandboxed viewer. For coding assistants, it
// also serves each page as Markdown, and lists the pages at /llms.txt.
//
// Each page is rendered on its first request and then kept. The files are fixed at build time, so
// requests cannot grow that cache beyond one copy of the site.
package docsite

import (
	"bytes"
	"cmp"
	"crypto/rand"
	_ "embed"
	"fmt"
	"html/template"
	"io/fs"
	neturl "net/url"
	"path"
	"strings"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/static"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/web"
)

//go:embed layout.html
var layoutText string

const (
	rootURL = "/docs"
	apiURL  = rootURL + "/api"
	llmsURL = "/llms.txt"

	// pagePolicy is as strict as the portal's policy, because the two share an origin. The only
	// markup that a script may insert is the output of the syntax highlighter.
	pagePolicy = "default-src 'none'; script-src 'nonce-%[1]s'; style-src 'nonce-%[1]s'; connect-src 'self'; frame-src 'self'; img-src 'self'; " +
		"require-trusted-types-for 'script'; trusted-types highlight; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
	// viewerPolicy gives the OpenAPI viewer an opaque origin and no network access, because the
	// viewer converts descriptions that tenants have written to HTML.
	viewerPolicy = "sandbox allow-scripts; default-src 'none'; script-src 'nonce-%s'; style-src 'unsafe-inline'; img-src data:; " +
		"base-uri 'none'; form-action 'none'; frame-ancestors 'self'"

	plainText = "text/plain; charset=utf-8"
)

var (
	imageTypes = map[string]string{".png": "image/png", ".svg": "image/svg+xml"}
	assetTypes = map[string]string{".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8", ".svg": "image/svg+xml"}
)

// Config describes a site.
type Config struct {
	// Files holds the documentation under its paths in the repository. Every file becomes public. If
	// Files is nil, the site has only the API reference.
	Files   fs.FS
	Version string // version of the server
	Portal  bool   // whether the server has a portal to link to
}

type pageParams struct {
	Raw string `json:"raw,omitempty" doc:"if present, return the source of the page as plain text"`
}

// Install adds the routes of the site. They read no file before the first request.
func Install(h *ext.Host, cfg Config) { h.AddRoutes(routes(cfg)...) }

func routes(cfg Config) []route.Route {
	load := sync.OnceValues(func() (*site, error) { return newSite(cfg) })
	serve := func(c *route.Call) (*wire.Response, error) {
		s, err := load()
		if err != nil {
			return nil, fmt.Errorf("load documentation: %w", err)
		}
		return s.serve(c.Req)
	}
	return []route.Route{{
		Pattern: "GET /docs", Handle: serve, Allow: route.Unauthenticated, Audit: route.NotAudited, Flags: route.Cacheable,
		Doc: "Serves the start page of the documentation.", Response: route.Media("text/html"),
	}, {
		Pattern: "GET /docs/{path}", Handle: serve, Allow: route.Unauthenticated, Audit: route.NotAudited, Flags: route.Cacheable,
		Doc: "Serves a page or a file of the documentation. The path can have several segments. A page's file name, such as guides/crud.md, returns Markdown.", Params: pageParams{}, Response: route.Media("*/*"),
	}, {
		Pattern: "GET " + llmsURL, Handle: serve, Allow: route.Unauthenticated, Audit: route.NotAudited, Flags: route.Cacheable,
		Doc: "Lists the pages of the documentation for coding assistants, with links to their Markdown.", Response: route.Media("text/plain"),
	}}
}

// site is the content of the documentation. Its maps are keyed by URL path, and do not change after
// [newSite] returns.
type site struct {
	Config
	layout  *template.Template
	menu    []group
	pages   map[string]func() (*page, error)
	files   map[string]wire.Handler // assets, images and the sources of pages
	sources map[string]string       // the result of [sourceURL] for each page and image
}

func newSite(cfg Config) (*site, error) {
	layout, err := template.New("layout.html").Parse(layoutText)
	if err != nil {
		return nil, err
	}
	s := &site{Config: cfg, layout: layout, pages: map[string]func() (*page, error){}, files: map[string]wire.Handler{}, sources: map[string]string{}}
	s.files[llmsURL] = s.serveLLMsIndex
	s.files[rootURL+"/search.json"] = serveLazily("application/json", s.searchIndex)
	err = fs.WalkDir(web.Files, "docs", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if !entry.IsDir() {
			s.files[rootURL+"/web"+strings.TrimPrefix(name, "docs")] = serveFile(web.Files, name, assetTypes)
		}
		return nil
	})
	if err != nil {
		return s, err
	}
	if cfg.Files == nil {
		return s, nil
	}
	if err := fs.WalkDir(cfg.Files, ".", s.add); err != nil {
		return nil, err
	}
	return s, s.readMenu()
}

// add registers a file or directory. A README replaces the listing of its directory, because it has
// the same URL and is visited later.
func (s *site) add(name string, entry fs.DirEntry, err error) error {
	if err != nil {
		return err
	}
	if !entry.IsDir() {
		s.files[urlOf(name)] = serveFile(s.Files, name, imageTypes)
	}
	source := sourceURL(name, entry.IsDir())
	s.sources[urlOf(name)] = source
	if path.Ext(source) == ".md" {
		s.files[source] = serveLazily(markdownType, func() ([]byte, error) { return s.exportMarkdown(name, entry.IsDir()) })
	}
	if imageTypes[path.Ext(name)] == "" {
		s.pages[urlOf(name)] = sync.OnceValues(func() (*page, error) { return s.render(name, entry.IsDir()) })
	}
	return nil
}

// urlOf returns the URL path of the page or image for a path in the repository.
func urlOf(name string) string {
	return strings.TrimSuffix(strings.TrimSuffix(fileURL(name), "/README.md"), ".md")
}

// fileURL returns the URL path for a path in the repository, including its file name.
func fileURL(name string) string {
	switch dir, _, _ := strings.Cut(name, "/"); dir {
	case "docs":
	case "examples":
		name = "docs/" + name
	default:
		name = "docs/repository/" + name
	}
	return path.Clean("/" + name)
}

// serveFile returns a handler for a file. If types lacks its extension, the file is served as plain
// text, so that an example cannot run on the portal's origin.
func serveFile(files fs.FS, name string, types map[string]string) wire.Handler {
	return serveLazily(cmp.Or(types[path.Ext(name)], plainText), func() ([]byte, error) { return fs.ReadFile(files, name) })
}

// serveLazily returns a handler that calls read on the first request, and keeps the result.
func serveLazily(contentType string, read func() ([]byte, error)) wire.Handler {
	load := sync.OnceValues(func() (wire.Handler, error) {
		content, err := read()
		return static.Serve(content, contentType, static.Header{Name: "Content-Security-Policy", Value: "sandbox"}), err
	})
	return func(req *wire.Request) (*wire.Response, error) {
		handle, err := load()
		if err != nil {
			return nil, err
		}
		return handle(req)
	}
}

func (s *site) serve(req *wire.Request) (*wire.Response, error) {
	url := "/" + strings.Join(req.Segments(), "/")
	load, file := s.pages[url], s.files[url]
	switch {
	case file != nil && (load == nil || req.HasQuery("raw")):
		return file(req)
	case load != nil:
		p, err := load()
		if err != nil {
			return nil, fmt.Errorf("render %s: %w", url, err)
		}
		return s.respond(req, 200, "article", pagePolicy, p)
	case url == apiURL || url == rootURL:
		return s.respond(req, 200, "reference", pagePolicy, &page{link: link{"API reference", apiURL}})
	case url == apiURL+"/viewer":
		return s.respond(req, 200, "viewer", viewerPolicy, nil)
	case s.pages[strings.TrimSuffix(url, ".md")] != nil: // llmstxt.org appends ".md" to any page.
		return wire.Redirect(pathPrefix(req) + s.sources[strings.TrimSuffix(url, ".md")]), nil
	}
	return s.respond(req, 404, "missing", pagePolicy, &page{link: link{Title: "Page not found"}})
}

// pathPrefix returns the escaped path of the base URL, under which a proxy serves the API.
func pathPrefix(req *wire.Request) string {
	base, err := neturl.Parse(req.BaseURL())
	if err != nil {
		return ""
	}
	return base.EscapedPath()
}

// respond wraps a page in the named layout, with a new nonce.
func (s *site) respond(req *wire.Request, status int, layout, policy string, p *page) (*wire.Response, error) {
	nonce := rand.Text()
	var body bytes.Buffer
	err := s.layout.ExecuteTemplate(&body, layout, map[string]any{"Site": s.Config, "Page": p, "Nonce": nonce})
	if err != nil {
		return nil, err
	}
	content := body.Bytes()
	if prefix := pathPrefix(req); prefix != "" {
		// Quotes in text are escaped, so this matches only attributes and the import map.
		content = bytes.ReplaceAll(content, []byte(`="/`), []byte(`="`+prefix+"/"))
		content = bytes.ReplaceAll(content, []byte(`": "/`), []byte(`": "`+prefix+"/"))
	}
	return wire.Raw(status, "text/html; charset=utf-8", content).Header("Content-Security-Policy", fmt.Sprintf(policy, nonce)).
		Header("Referrer-Policy", "no-referrer").Header("Cache-Control", "private, no-cache"), nil
}
