package extensions_test

import (
	"compress/gzip"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

// TestPortal fetches the portal's files from a new server and follows the setup link that the
// server generates when it first starts.
func TestPortal(t *testing.T) {
	t.Parallel()
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Empty: true})
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	get := func(path string, headers ...string) apitest.Response {
		t.Helper()
		req, err := http.NewRequest("GET", s.URL+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(headers); i += 2 {
			req.Header.Set(headers[i], headers[i+1])
		}
		a, err := s.Send(req)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}

	for path, headers := range map[string][]string{"/": {"Accept", "text/html,*/*;q=0.8"}, "/portal": nil} {
		if a := get(path, headers...); a.Status/100 != 3 || !strings.HasSuffix(a.Header.Get("Location"), "/portal/") {
			t.Errorf("%s: %d to %s", path, a.Status, a.Header.Get("Location"))
		}
	}
	if a := get("/", "Accept", "*/*"); !strings.HasSuffix(a.Header.Get("Location"), "/status") {
		t.Errorf("non-browser client was redirected to %s, want /status", a.Header.Get("Location"))
	}
	page := get("/portal/")
	if policy := page.Header.Get("Content-Security-Policy"); page.Status != 200 || !strings.Contains(policy, "default-src 'none'; script-src 'nonce-") || strings.Contains(policy, "unsafe") ||
		policy == get("/portal/").Header.Get("Content-Security-Policy") {
		t.Errorf("%d with the policy %q", page.Status, policy)
	}
	for path, status := range map[string]int{"/portal/lib/preact.js": 200, "/portal/lib/preact.LICENSE": 200, "/portal/none.js": 404, "/portal/lib": 404, "/portal/lib/x/y": 404} {
		if a := get(path); a.Status != status {
			t.Errorf("%s: %d", path, a.Status)
		}
	}
	whole := get("/portal/main.js")
	if !strings.Contains(whole.Header.Get("Content-Type"), "javascript") {
		t.Errorf("Content-Type of main.js = %s, want JavaScript", whole.Header.Get("Content-Type"))
	}
	small := get("/portal/main.js", "Accept-Encoding", "gzip")
	r, err := gzip.NewReader(strings.NewReader(small.Body))
	if err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(r); err != nil || string(text) != whole.Body || small.Header.Get("Content-Encoding") != "gzip" {
		t.Errorf("response is not a gzip encoding of the same file: %v", err)
	}
	if a := get("/portal/main.js", "If-None-Match", whole.Header.Get("ETag")); a.Status != 304 || a.Body != "" {
		t.Errorf("conditional request: got status %d, want 304 without a body", a.Status)
	}

	redeem := func(code string) apitest.Response {
		t.Helper()
		a, err := s.Do("POST", "/management/token", "", `{"grant_type":"authorization_code","client_id":"portal","code":"`+code+`","code_verifier":"`+code+`"}`)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	codes := make([]string, 3)
	for i := range codes {
		if codes[i], err = s.SetupCode(t.Context()); err != nil || codes[i] == "" {
			t.Fatalf("%q, %v", codes[i], err)
		}
	}
	if a, again := redeem(codes[2]), redeem(codes[2]); a.Status != 200 || again.Code() != "invalid_grant" {
		t.Errorf("redeeming a code twice: got %s, then %s; want success, then invalid_grant", a.Body, again.Body)
	}
	token, _ := redeem(codes[0]).Fields["access_token"].(string)
	if a, err := s.Do("GET", "/system/cluster", token, ""); err != nil || a.Status != 200 {
		t.Errorf("setup code does not grant access to the cluster status: %v %s", err, a.Body)
	}
	if a, err := s.Do("POST", "/management/orgs", token, `{"organization":"acme","username":"dana","email":"dana@example.test","password":"dana-secret"}`); err != nil || a.Status != 200 {
		t.Fatalf("%v %s", err, a.Body)
	}
	if a := redeem(codes[1]); a.Code() != "invalid_grant" {
		t.Errorf("setup code is usable after the first organization was created: %s", a.Body)
	}
	if code, err := s.SetupCode(t.Context()); err != nil || code != "" {
		t.Errorf("another code: %q, %v", code, err)
	}
}

func TestPortalDisabled(t *testing.T) {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Empty: true, Config: func(c *server.Config) { c.API.Portal = false }})
	for path, rejected := range map[string]bool{"/portal/": true, "/portal/main.js": true, "/portal/api/status": true, "/client.js": false} {
		if a, err := s.Do("GET", path, "", ""); err != nil || a.Status/100 == 4 != rejected {
			t.Errorf("%s: %d, %v", path, a.Status, err)
		}
	}
	req, err := http.NewRequest("GET", s.URL+"/", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Accept", "text/html")
	if a, err := s.Send(req); err != nil || !strings.HasSuffix(a.Header.Get("Location"), "/status") {
		t.Errorf("a browser is sent to %s, %v", a.Header.Get("Location"), err)
	}
}
