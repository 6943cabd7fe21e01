package extensions_test

import (
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func newSiteClient(r *apitest.Rest) resttest.SiteClient {
	c := resttest.SiteClient{Rest: r, Host: strings.Split(r.App, "/")[1] + ".example.org", Requests: new(atomic.Int64)}
	approveHost(c, c.Host, 200)
	return c
}

func openSiteClient(t *testing.T, opts apitest.Options) resttest.SiteClient {
	t.Parallel()
	s, err := apitest.OpenWith(t.TempDir()+"/data", opts)
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return newSiteClient(&apitest.Rest{T: t, Server: s})
}

// manageSite sends an API request as the superuser.
func manageSite(c resttest.SiteClient, method, path, contentType, body string, status int) apitest.Response {
	c.Helper()
	req, err := http.NewRequestWithContext(c.Context(), method, c.URL+path, strings.NewReader(body))
	if err != nil {
		c.Fatal(err)
	}
	req.SetBasicAuth(apitest.SuperuserName, apitest.SuperuserPassword)
	req.Header.Set("Content-Type", cmp.Or(contentType, "application/json"))
	a, err := c.Send(req)
	if err != nil || a.Status != status {
		c.Fatalf("%s %s: got %d %s, %v; want %d", method, path, a.Status, a.Body, err, status)
	}
	return a
}

func approveHost(c resttest.SiteClient, host string, status int) {
	c.Helper()
	manageSite(c, "PUT", "/system/hosts/"+host, "", `{"application":"`+c.App[1:]+`"}`, status)
}

func sitePath(c resttest.SiteClient) string {
	return "/management/orgs/" + strings.Split(c.App, "/")[1] + "/apps/sandbox/site"
}

// deploySite deploys pairs of file names and contents.
func deploySite(c resttest.SiteClient, status int, files ...string) {
	c.Helper()
	// This is the content type that curl --data-binary sends.
	manageSite(c, "PUT", sitePath(c), "application/x-www-form-urlencoded", resttest.SiteArchive(c.T, files...), status)
}

// wantFromSite sends a request line with headers, and checks the status and a prefix of the body.
// It sends consecutive requests to different nodes, and retries while the cluster elects a leader.
func wantFromSite(c resttest.SiteClient, request string, status int, body string, headers ...string) apitest.Response {
	c.Helper()
	if !slices.ContainsFunc(headers, func(h string) bool { return strings.HasPrefix(h, "Host:") }) {
		headers = append(headers, "Host: "+c.Host)
	}
	var a apitest.Response
	waittest.Until(c.T, "a node can serve "+request, func() bool {
		a = c.SendRaw(request, headers)
		return a.Status != 503
	})
	if a.Status != status || !strings.HasPrefix(a.Body, body) {
		c.Fatalf("%s %q: got %d %.200q, want %d %.200q", request, headers, a.Status, a.Body, status, body)
	}
	return a
}

func wantSiteHeaders(c resttest.SiteClient, a apitest.Response, pairs ...string) {
	c.Helper()
	for p := range slices.Chunk(pairs, 2) {
		if got := strings.Join(a.Header.Values(p[0]), ", "); got != p[1] {
			c.Errorf("%s is %q, want %q", p[0], got, p[1])
		}
	}
}

func TestSiteServesFiles(t *testing.T) {
	t.Parallel()
	t.Run("directly", func(t *testing.T) { checkSiteFiles(openSiteClient(t, apitest.Options{})) })
	t.Run("forwarded from an object store", func(t *testing.T) {
		bucket, err := objects.Open(objectstest.Start(t, "data").Config("data"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(bucket.Close)
		checkSiteFiles(openSiteClient(t, apitest.Options{Forward: true, Config: func(c *server.Config) {
			c.Objects, c.NewObjects = assets.Bucket{Client: bucket}, true
		}}))
	})
}

func checkSiteFiles(c resttest.SiteClient) {
	const script = "GET /assets/index-BxK3mP9a.js"
	code, video := strings.Repeat("let a = 1;\n", 500), strings.Repeat("0123456789", 40_000)
	wantFromSite(c, "GET /", 404, "Not Found")
	deploySite(c, 200, "index.html", "home", script[5:], code, "docs/index.html", "docs", "about.html", "about", "a.mp4", video, "e\u0301 1.txt", "accent", "empty.txt", "")

	home := wantFromSite(c, "GET /?callback=1&access_token=x", 200, "home", "Origin: https://evil.example")
	wantSiteHeaders(c, home, "Content-Type", "text/html; charset=utf-8", "Cache-Control", "no-cache", "X-Content-Type-Options", "nosniff", "Access-Control-Allow-Origin", "")
	wantSiteHeaders(c, wantFromSite(c, "GET /", 304, "", "If-None-Match: "+home.Header.Get("ETag")), "Cache-Control", "no-cache")
	wantSiteHeaders(c, wantFromSite(c, "HEAD /a.mp4", 200, ""), "Content-Length", "400000", "Content-Type", "video/mp4")
	wantFromSite(c, "GET /a.mp4", 200, video)
	wantSiteHeaders(c, wantFromSite(c, "GET /a.mp4", 206, "34567", "Range: bytes=200003-200007"), "Content-Range", "bytes 200003-200007/400000")
	wantFromSite(c, "GET /a.mp4", 200, video, "Range: bytes=3-7", `If-Range: "old"`)
	wantFromSite(c, "GET /a.mp4", 416, "", "Range: bytes=400000-")
	wantFromSite(c, "GET /%C3%A9%201.txt", 200, "accent")
	wantSiteHeaders(c, wantFromSite(c, "GET /empty.txt", 200, ""), "Content-Length", "0")

	plain, zipped := wantFromSite(c, script, 200, code, "Accept-Encoding: gzip;q=0"), wantFromSite(c, script, 200, "\x1f\x8b", "Accept-Encoding: br, gzip")
	wantSiteHeaders(c, zipped, "Content-Encoding", "gzip", "Vary", "Accept-Encoding", "Cache-Control", "no-cache", "Content-Type", "text/javascript; charset=utf-8")
	z, err := gzip.NewReader(strings.NewReader(zipped.Body))
	if err != nil {
		c.Fatal(err)
	}
	if got, err := io.ReadAll(z); err != nil || string(got) != code || plain.Header.Get("ETag") == zipped.Header.Get("ETag") {
		c.Errorf("compressed copy differs, or has the same ETag: %v", err)
	}

	wantFromSite(c, "GET /about", 200, "about")
	wantFromSite(c, "GET /docs/", 200, "docs")
	wantSiteHeaders(c, wantFromSite(c, "GET /docs?a=1", 308, ""), "Location", "/docs/?a=1")
	wantFromSite(c, "GET /todos/42", 200, "home")
	wantFromSite(c, "GET /docs%2Fann.lee", 200, "home")
	wantFromSite(c, "GET /packages/chart.js", 200, "home", "Accept: text/html")
	for _, path := range []string{"/assets/gone.js", "/A.mp4", "/.env", "/.well-known/webfinger"} {
		wantFromSite(c, "GET "+path, 404, "Not Found")
	}
	for _, path := range []string{"/../index.html", "/docs/%2e%2e/about.html", "//docs", "/a%00", "/%ff"} {
		wantFromSite(c, "GET "+path, 400, "")
	}
	wantFromSite(c, "GET /sw.js", 200, "console.warn", "Service-Worker: script")

	deploySite(c, 200, "index.html", "new home", "404.html", "lost")
	wantFromSite(c, "GET /todos/42", 404, "lost")
	wantFromSite(c, "GET /about.html", 404, "lost")
	wantFromSite(c, script, 200, code)
	deploySite(c, 200, "index.html", "newer home", "404.html", "lost", "200.html", "shell")
	wantFromSite(c, "GET /todos/42", 200, "shell")
	wantFromSite(c, script, 404, "lost")
	c.CheckConsistency()
}

func TestSiteReleasesAreVisibleOnEveryNode(t *testing.T) {
	t.Parallel()
	t.Run("three nodes", checkReleasesAreVisible)
}

func checkReleasesAreVisible(t *testing.T) {
	c := newSiteClient(apitest.NewClusterRest(t))
	wantPage := func(text string) {
		t.Helper()
		for range 3 {
			wantFromSite(c, "GET /", 200, text)
		}
	}
	rollBack := func(query string, status int) { manageSite(c, "POST", sitePath(c)+"/rollback"+query, "", "", status) }
	for n := 1; n <= 5; n++ {
		deploySite(c, 200, "index.html", fmt.Sprint("page ", n))
		wantPage(fmt.Sprint("page ", n))
	}
	deploySite(c, 400, "index.html", "broken", "../a", "")
	wantPage("page 5")
	rollBack("", 200)
	wantPage("page 4")
	rollBack("?release=1", 200)
	rollBack("", 404)
	deploySite(c, 200, "index.html", "page 6", "large.png", strings.Repeat("x", 300_000)) // This removes release 2.
	rollBack("?release=2", 404)
	rollBack("", 200)
	wantPage("page 1")
	c.CheckConsistency()
	manageSite(c, "DELETE", sitePath(c), "", "", 200)
	wantFromSite(c, "GET /", 404, "Not Found")
	c.CheckConsistency()
}

func TestSiteNeverSharesAnOriginWithTheAPI(t *testing.T) {
	c := openSiteClient(t, apitest.Options{Config: func(c *server.Config) {
		c.API.BaseURL, c.API.TrustedProxies = "https://api.example.org", []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	}})
	deploySite(c, 200, "index.html", "home", "404.html", "lost")
	approveHost(c, "B%C3%BCcher.example.", 200)
	for _, host := range []string{c.Host, "ACME.Example.ORG.:8443", "xn--bcher-kva.example", "sandbox.acme.localhost:8080"} {
		for _, path := range []string{"/portal/", "/portal/api/management/me", "/client.js", "/status", "/metrics", "/docs", "/docs/api", "/llms.txt", "/system/hosts", "/acme/sandbox/users", "/acme/sandbox/authorize"} {
			wantFromSite(c, "GET "+path, 404, "lost", "Host: "+host, "Authorization: Bearer "+c.Admin)
		}
		for _, method := range []string{"POST", "PUT", "DELETE", "OPTIONS", "PATCH"} {
			wantSiteHeaders(c, wantFromSite(c, method+" /acme/sandbox/items", 405, "", "Host: "+host), "Allow", "GET, HEAD")
		}
	}
	for _, host := range []string{"api.example.org", "localhost", "[::1]:80", "other.example.org"} {
		wantFromSite(c, "GET /status", 200, "{", "Host: "+host, "X-Trellis-Site: true")
	}

	// A proxy may replace the Host header, but no header or target crosses the boundary.
	wantSiteHeaders(c, wantFromSite(c, "GET /", 200, "home", "Host: 10.0.0.1", "X-Forwarded-Host: "+c.Host), "Vary", "X-Forwarded-Host, Forwarded")
	wantFromSite(c, "GET /status", 400, "", "X-Forwarded-Host: api.example.org")
	wantFromSite(c, "GET /status", 400, "", "Forwarded: host=localhost")
	wantFromSite(c, "GET /", 400, "", "Host: api.example.org", "X-Forwarded-Host: "+c.Host)
	wantFromSite(c, "GET http://api.example.org/status", 400, "")
	wantFromSite(c, "GET http://"+c.Host+"/", 400, "", "Host: api.example.org")
	wantFromSite(c, "GET http://"+c.Host+"/", 200, "home")
	wantFromSite(c, "GET /", 404, "Not Found", "Host: sandbox.acme.localhost", "X-Forwarded-For: 192.0.2.1")

	const settings = "/management/orgs/acme/config"
	manageSite(c, "PUT", settings, "", `{"usergrid.api.url.base":"https://`+c.Host+`"}`, 409)
	manageSite(c, "PUT", settings, "", `{"usergrid.api.url.base":"https://own.example.org"}`, 200)
	for _, host := range []string{"API.example.org.", "own.example.org", "localhost", "a.b.localhost", "127.0.0.1", "0x7f.1", "*.example.org", "a.example.org:80", "a..org"} {
		approveHost(c, host, 400)
	}

	// A revoked name serves nothing until it is forgotten.
	manageSite(c, "DELETE", "/system/hosts/"+c.Host, "", "", 200)
	wantSiteHeaders(c, wantFromSite(c, "GET /status", 410, "Gone"), "Clear-Site-Data", `"cache", "storage"`)
	// Hosts reads the local replica, which can lag behind that of a forwarding node.
	waittest.Until(t, "only the other name is approved", func() bool {
		approved, revoked, err := c.Sites.Hosts(t.Context())
		return err == nil && slices.Equal(approved, []string{"xn--bcher-kva.example"}) && slices.Contains(revoked, c.Host)
	})
	manageSite(c, "POST", "/management/orgs/acme/apps", "", `{"name":"other"}`, 200)
	manageSite(c, "PUT", "/system/hosts/"+c.Host, "", `{"application":"acme/other"}`, 409)
	manageSite(c, "GET", "/system/hosts", "", "", 200)
	manageSite(c, "DELETE", "/system/hosts/"+c.Host+"?forget=true", "", "", 200)
	wantFromSite(c, "GET /status", 200, "{")
}

func TestProductionServerHasNoDevelopmentHosts(t *testing.T) {
	c := openSiteClient(t, apitest.Options{Config: func(c *server.Config) { c.Sites.Development = false }})
	deploySite(c, 200, "index.html", "home")
	wantFromSite(c, "GET /", 404, "Not Found", "Host: sandbox.acme.localhost")
	wantFromSite(c, "GET /status", 200, "{", "Host: localhost", "X-Forwarded-Host: "+c.Host) // The client is not a trusted proxy.
}

func TestSiteReportsApplicationURL(t *testing.T) {
	c := openSiteClient(t, apitest.Options{Config: func(c *server.Config) { c.API.BaseURL = "https://api.example.org/v1" }})
	deploySite(c, 200, "index.html", "home")
	a := wantFromSite(c, "GET /.well-known/trellis.json", 200, `{"clientId":"YXA6`)
	if !strings.Contains(a.Body, `"url":"https://api.example.org/v1/acme/`) {
		t.Errorf("got %s, want the URL of the application", a.Body)
	}
}
