package resttest_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestOpenTabSurvivesADeployment(t *testing.T) {
	c := openSiteClient(t, apitest.Options{})
	c.deploy(200, "index.html", "home", "chunk-5XK2QJ7M.js", "angular", "assets/Cart-DaqWrt3k.js", "vite", "old.html", "old", "a.pdf", "pdf", "sw.js", "worker")
	c.deploy(200, "index.html", "home", "_redirects", "/* /index.html 200", "_headers", "")
	c.want("GET /chunk-5XK2QJ7M.js", 200, "angular")
	c.want("GET /assets/Cart-DaqWrt3k.js", 200, "vite")
	c.want("GET /old.html", 200, "home")
	c.want("GET /a.pdf", 200, "home", "Accept: text/html")
	c.want("GET /sw.js", 200, "console.warn", "Service-Worker: script")
}

func TestSiteRulesApplyOnlyToTheSite(t *testing.T) {
	c := openSiteClient(t, apitest.Options{Forward: true})
	policy := "script-src" + strings.Repeat(" a.example.org", 500)
	c.deploy(200, "index.html", "home", "a.png", "image", "_redirects", "https://"+c.host+"/old/* /new/:splat\n/status / 302!\n/portal/* / 302!",
		"_headers", "/*\nContent-Security-Policy: "+policy+"\nSet-Cookie: a=1\nSet-Cookie: b=2\nX-Content-Type-Options: nosniff\n/*.png\nCache-Control: immutable")
	c.wantHeaders(c.want("GET /old/%C3%BC?a=1", 301, ""), "Location", "/new/%C3%BC?a=1")
	c.wantHeaders(c.want("GET /a.png", 200, "image"), "Cache-Control", "immutable")
	home := c.want("GET /", 200, "home")
	c.wantHeaders(home, "Content-Security-Policy", policy, "Set-Cookie", "a=1, b=2", "X-Content-Type-Options", "nosniff")
	for _, path := range []string{"/status", "/portal/"} {
		c.want("GET "+path, 302, "")
		c.wantHeaders(c.want("GET "+path, 200, "", "Host: localhost"), "Set-Cookie", "")
	}
	if a := c.call("PUT", c.sitePath(), "", siteArchive(t, "index.html", "", "_redirects", "\n/* http://10.0.0.1/ 200"), 400); !strings.Contains(a.Body, "_redirects:2: ") {
		t.Errorf("error does not name the line: %s", a.Body)
	}
	cached := "If-None-Match: " + home.Header.Get("ETag")
	c.want("GET /", 304, "", cached)
	c.deploy(200, "index.html", "home")
	c.wantHeaders(c.want("GET /", 200, "home", cached), "Content-Security-Policy", "")
	c.call("POST", c.sitePath()+"/rollback", "", "", 200)
	c.want("GET /old/a", 301, "")
}
