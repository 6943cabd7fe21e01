package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestOpenTabSurvivesADeployment(t *testing.T) {
	c := openSiteClient(t, apitest.Options{})
	deploySite(c, 200, "index.html", "home", "chunk-5XK2QJ7M.js", "angular", "assets/Cart-DaqWrt3k.js", "vite", "old.html", "old", "a.pdf", "pdf", "sw.js", "worker")
	deploySite(c, 200, "index.html", "home", "_redirects", "/* /index.html 200", "_headers", "")
	wantFromSite(c, "GET /chunk-5XK2QJ7M.js", 200, "angular")
	wantFromSite(c, "GET /assets/Cart-DaqWrt3k.js", 200, "vite")
	wantFromSite(c, "GET /old.html", 200, "home")
	wantFromSite(c, "GET /a.pdf", 200, "home", "Accept: text/html")
	wantFromSite(c, "GET /sw.js", 200, "console.warn", "Service-Worker: script")
}

func TestSiteFilesWithoutAKnownExtensionGetTheTypeOfTheirContents(t *testing.T) {
	const png, binary = "\x89PNG\r\n\x1a\n", "application/octet-stream"
	files := []struct{ name, content, want string }{
		{"blog/opengraph-image", png, "image/png"},
		{"og/v1.2", "\xff\xd8\xff\xe0", "image/jpeg"},
		{"icon", `<svg xmlns="http://www.w3.org/2000/svg"/>`, "image/svg+xml"},
		{"api/items", "[" + strings.Repeat(`{"a":1},`, 1000) + "{}]", "application/json"},
		{"feed", `<?xml version="1.0"?><rss version="2.0"></rss>`, "application/rss+xml"},
		{"LICENSE", "text", "text/plain; charset=utf-8"},
		{"page", "<!doctype html><html></html>", binary},
		{"a.unknown", "text", binary},
		{"a.bin", png, binary},
		{"declared", png, "image/apng"},
	}
	site := []string{"index.html", "home", "_headers", "/declared\nContent-Type: image/apng"}
	for _, f := range files {
		site = append(site, f.name, f.content)
	}
	c := openSiteClient(t, apitest.Options{Forward: true})
	deploySite(c, 200, site...)
	for _, f := range files {
		wantSiteHeaders(c, wantFromSite(c, "GET /"+f.name, 206, f.content[1:], "Range: bytes=1-"), "Content-Type", f.want)
		wantSiteHeaders(c, wantFromSite(c, "HEAD /"+f.name, 200, ""), "Content-Type", f.want)
	}
}

func TestSiteRulesApplyOnlyToTheSite(t *testing.T) {
	c := openSiteClient(t, apitest.Options{Forward: true})
	policy := "script-src" + strings.Repeat(" a.example.org", 500)
	deploySite(c, 200, "index.html", "home", "a.png", "image", "_redirects", "https://"+c.Host+"/old/* /new/:splat\n/status / 302!\n/portal/* / 302!",
		"_headers", "/*\nContent-Security-Policy: "+policy+"\nSet-Cookie: a=1\nSet-Cookie: b=2\nX-Content-Type-Options: nosniff\n/*.png\nCache-Control: immutable")
	wantSiteHeaders(c, wantFromSite(c, "GET /old/%C3%BC?a=1", 301, ""), "Location", "/new/%C3%BC?a=1")
	wantSiteHeaders(c, wantFromSite(c, "GET /a.png", 200, "image"), "Cache-Control", "immutable")
	home := wantFromSite(c, "GET /", 200, "home")
	wantSiteHeaders(c, home, "Content-Security-Policy", policy, "Set-Cookie", "a=1, b=2", "X-Content-Type-Options", "nosniff")
	for _, path := range []string{"/status", "/portal/"} {
		wantFromSite(c, "GET "+path, 302, "")
		wantSiteHeaders(c, wantFromSite(c, "GET "+path, 200, "", "Host: localhost"), "Set-Cookie", "")
	}
	if a := manageSite(c, "PUT", sitePath(c), "", resttest.SiteArchive(t, "index.html", "", "_redirects", "\n/* http://10.0.0.1/ 200"), 400); !strings.Contains(a.Body, "_redirects:2: ") {
		t.Errorf("error does not name the line: %s", a.Body)
	}
	cached := "If-None-Match: " + home.Header.Get("ETag")
	wantFromSite(c, "GET /", 304, "", cached)
	deploySite(c, 200, "index.html", "home")
	wantSiteHeaders(c, wantFromSite(c, "GET /", 200, "home", cached), "Content-Security-Policy", "")
	manageSite(c, "POST", sitePath(c)+"/rollback", "", "", 200)
	wantFromSite(c, "GET /old/a", 301, "")
}
