package data_test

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
