package api

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// TestClientAddress verifies, over TCP, which address the server attributes a request to.
func TestClientAddress(t *testing.T) {
	t.Parallel()
	seen := make(chan netip.Addr, 1)
	handler := func(req *wire.Request) (*wire.Response, error) {
		seen <- req.Address()
		return wire.Management("seen"), nil
	}
	for _, tc := range []struct {
		trusted   string
		forwarded []string
		want      string
	}{
		{"", nil, "127.0.0.1"},
		{"", []string{"198.51.100.1"}, "127.0.0.1"},
		{"10.0.0.0/8", []string{"198.51.100.1"}, "127.0.0.1"},
		{"127.0.0.0/8", nil, "127.0.0.1"},
		{"127.0.0.0/8", []string{"198.51.100.1"}, "198.51.100.1"},
		{"127.0.0.0/8", []string{"203.0.113.5, 198.51.100.1, 127.0.0.9"}, "198.51.100.1"},
		{"127.0.0.0/8", []string{"evil, 198.51.100.1"}, "198.51.100.1"},
		{"127.0.0.0/8", []string{"evil"}, "127.0.0.1"},
		{"127.0.0.0/8", []string{"::ffff:198.51.100.1"}, "198.51.100.1"},
	} {
		ts := start(t, func(c *Config, p *stubs) {
			p.Routes = []route.Route{stubRoute("GET /management/x", 0, handler)}
			if tc.trusted != "" {
				c.TrustedProxies = []netip.Prefix{netip.MustParsePrefix(tc.trusted)}
			}
		})
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		go func() { done <- ts.Serve(ln) }()
		req, err := http.NewRequest("GET", fmt.Sprintf("http://%s/management/x", ln.Addr()), nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Close = true
		if req.Header["X-Forwarded-For"] = tc.forwarded; tc.forwarded != nil {
			// Simulate a header that the client forged and the proxy passed through.
			req.Header.Set("Forwarded", "for=192.0.2.201")
		}
		// An envelope is trusted only between nodes.
		forged := envelope{address: netip.MustParseAddr("192.0.2.200")}
		req.Header.Set(envelopeHeader, forged.sign(stubParts().parts().EnvelopeKey, []byte(req.Method), []byte(req.URL.RequestURI())))
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close()
		if got := <-seen; got.String() != tc.want {
			t.Errorf("trusting %q, forwarded for %q: %s, want %s", tc.trusted, tc.forwarded, got, tc.want)
		}
		_ = ln.Close()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// TestTrustedProxyHeadersDetermineBaseURL verifies that links in responses use the scheme and host
// reported by trusted proxies.
func TestTrustedProxyHeadersDetermineBaseURL(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		trusted bool
		headers string // one "name: value" pair per line
		want    string
	}{
		{false, "X-Forwarded-Proto: https\nX-Forwarded-Host: api.example", "http://own.example"},
		{true, "", "http://own.example"},
		{true, "X-Forwarded-Proto: https", "https://own.example"},
		{true, "X-Forwarded-For: 198.51.100.1\nX-Forwarded-Proto: https\nX-Forwarded-Host: api.example:8443", "https://api.example:8443"},
		// The client forged "https", and the proxy appended the real protocol, "http".
		{true, "X-Forwarded-For: 198.51.100.1\nX-Forwarded-Proto: https, http", "http://own.example"},
		{true, "X-Forwarded-For: 198.51.100.1, 127.0.0.9\nX-Forwarded-Proto: https, http", "https://own.example"},
		{true, "X-Forwarded-For: 198.51.100.1, 127.0.0.9\nX-Forwarded-Proto: https", "https://own.example"},
		{true, "X-Forwarded-Host: api.example/evil?", "http://own.example"},
		{true, `Forwarded: for="[2001:db8::1]:4711";proto=https;host="api.example"`, "https://api.example"},
		{true, "Forwarded: Proto=HTTPS, for=127.0.0.9", "https://own.example"},
		// The client forged the Forwarded header, so the server must ignore it.
		{true, "X-Forwarded-For: 198.51.100.1\nForwarded: proto=https;host=evil.example", "http://own.example"},
		{true, "Forwarded: for=_hidden;proto=https", "https://own.example"},
	} {
		ts := start(t, func(c *Config, _ *stubs) {
			if tc.trusted {
				c.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
			}
		})
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan error, 1)
		go func() { done <- ts.Serve(ln) }()
		req, err := http.NewRequest("GET", fmt.Sprintf("http://%s/acme/shop/items", ln.Addr()), nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Close, req.Host = true, "own.example"
		for line := range strings.SplitSeq(tc.headers, "\n") {
			if name, value, ok := strings.Cut(line, ": "); ok {
				req.Header.Set(name, value)
			}
		}
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(res.Body)
		if err = errors.Join(err, res.Body.Close()); err != nil || !strings.Contains(string(body), `"uri":"`+tc.want+`/acme`) {
			t.Errorf("%q: %v %s, want %s", tc.headers, err, body, tc.want)
		}
		_ = ln.Close()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// FuzzForwarded verifies that proxy headers never cause a panic and that every accepted host is
// valid in a URL.
func FuzzForwarded(f *testing.F) {
	f.Add(`for="[2001:db8::1]:4711";proto=https;host="a.example", for=unknown`, "a, b", "https", "a.example")
	f.Add(`"\`, "", ",", "x y")
	f.Fuzz(func(t *testing.T, forwarded, callers, protos, hosts string) {
		var h fasthttp.RequestHeader
		for name, value := range map[string]string{"Forwarded": forwarded, "X-Forwarded-For": callers, "X-Forwarded-Proto": protos, "X-Forwarded-Host": hosts} {
			h.Set(name, value)
		}
		for _, hop := range parseHops(&h) {
			if validHost(hop.host) && strings.ContainsAny(hop.host, "/?#@ \\\"\r\n") {
				t.Errorf("host %q", hop.host)
			}
		}
	})
}

// TestForwardedOverTLS verifies that a forwarded request records whether the client used TLS, and
// that only other nodes can set this information.
func TestForwardedOverTLS(t *testing.T) {
	ts := start(t, nil)
	for _, peer := range []bool{false, true} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		serve, want := ts.Serve, `"uri":"http://`
		if peer {
			serve, want = ts.ServePeers, `"uri":"https://`
		}
		done := make(chan error, 1)
		go func() { done <- serve(ln) }()
		req, err := http.NewRequest("GET", fmt.Sprintf("http://%s/acme/shop/items", ln.Addr()), nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Close = true
		req.Header.Set(envelopeHeader, (&envelope{secure: true}).sign(stubParts().parts().EnvelopeKey, []byte("GET"), []byte(req.URL.Path)))
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(res.Body)
		if err = errors.Join(err, res.Body.Close()); err != nil || !strings.Contains(string(body), want) {
			t.Errorf("from a node %v: %v %s, want %s", peer, err, body, want)
		}
		_ = ln.Close()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

func TestProxiedManagementIsDetected(t *testing.T) {
	const start = "/management/orgs HTTP/1.1\r\n"
	for head, want := range map[string]bool{
		"/management/orgs HTTP/1.0":            true,
		"/portal/api/management/orgs HTTP/1.0": true,
		"/acme/sandbox/items HTTP/1.0":         false,
		"/status HTTP/1.0":                     false,

		start + "Accept: */*":                      false,
		start + "X-Real-IP: 127.0.0.1":             false,
		start + "X-Real-IP: 203.0.113.1":           true,
		start + "X-Forwarded-For: unknown":         true,
		start + "X-Forwarded-Host: localhost:5173": false,
		start + "X-Forwarded-Host: api.example":    true,
		start + `Forwarded: for="[::1]:4711"`:      false,

		start + `Forwarded: for=127.0.0.1;a=", for=203.0.113.1`:      true,
		start + "X-Forwarded-For: ::1\r\nForwarded: for=203.0.113.1": true,
	} {
		var h fasthttp.RequestHeader
		if err := h.Read(bufio.NewReader(strings.NewReader("GET " + head + "\r\nHost: 127.0.0.1\r\n\r\n"))); err != nil {
			t.Fatal(err)
		}
		if got := isProxiedManagement(&h); got != want {
			t.Errorf("%q: got %t, want %t", head, got, want)
		}
	}
}
