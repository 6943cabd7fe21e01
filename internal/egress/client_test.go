package egress

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/leaktest"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }

// TestPublic verifies that public IP addresses are allowed and all other addresses are blocked.
func TestPublic(t *testing.T) {
	for _, text := range []string{
		"127.0.0.1", "127.8.8.8", "0.0.0.0", "0.1.2.3", "10.1.2.3", "172.16.0.1", "172.31.255.255", "192.168.0.1", "169.254.169.254", "100.64.0.1", "100.100.100.200",
		"192.0.0.192", "192.0.2.1", "198.18.0.1", "198.51.100.1", "203.0.113.1", "224.0.0.1", "240.0.0.1", "255.255.255.255", "168.63.129.16",
		"::", "::1", "::ffff:127.0.0.1", "::ffff:10.0.0.1", "::7f00:1", "fe80::1", "fe80::1%eth0", "fc00::1", "fd00:ec2::254", "ff02::1", "fec0::1",
		"64:ff9b::7f00:1", "64:ff9b::a00:1", "64:ff9b:1::1", "2002:7f00:1::", "2002:a00:1::1", "2001::1", "2001:db8::1", "100::1", "3fff::1",
	} {
		if isPublic(netip.MustParseAddr(text)) {
			t.Errorf("%s is public", text)
		}
		if err := Guard("tcp", netip.AddrPortFrom(netip.MustParseAddr(text), 443).String(), nil); !errors.Is(err, ErrForbidden) {
			t.Errorf("%s was not blocked: %v", text, err)
		}
	}
	for _, text := range []string{"8.8.8.8", "17.57.144.1", "172.32.0.1", "100.128.0.1", "2606:4700::1", "2a00:1450:4001::1", "64:ff9b::808:808", "2002:808:808::1", "::ffff:8.8.8.8"} {
		if !isPublic(netip.MustParseAddr(text)) {
			t.Errorf("%s is not public", text)
		}
	}
	if Guard("tcp", "nonsense", nil) == nil {
		t.Error("malformed address was not blocked")
	}
}

// serve starts a TLS server and returns its URL and a client that trusts it.
func serve(t *testing.T, h http.HandlerFunc, opt ClientOptions) (string, *Client) {
	t.Helper()
	s := httptest.NewUnstartedServer(h)
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	t.Cleanup(s.Close)
	cfg := DefaultConfig()
	cfg.RootCAs = s.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	cfg.AllowPrivate = true
	if opt.Connections == 0 {
		opt.Connections = 2
	}
	c := NewClient(cfg, opt)
	t.Cleanup(c.Close)
	return s.URL, c
}

func TestClientDoesNotFollowRedirects(t *testing.T) {
	var requests atomic.Int32
	url, c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		http.Redirect(w, r, "/other", http.StatusTemporaryRedirect)
	}, ClientOptions{Guarded: true})
	a, err := c.Post(t.Context(), Request{URL: url, Body: []byte("x")})
	if err != nil || a.Status != http.StatusTemporaryRedirect || requests.Load() != 1 {
		t.Errorf("got status %d, %v, after %d requests", a.Status, err, requests.Load())
	}
}

func TestClientUsesNoProxy(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://127.0.0.1:1")
	url, c := serve(t, func(http.ResponseWriter, *http.Request) {}, ClientOptions{})
	if a, err := c.Post(t.Context(), Request{URL: url}); err != nil || a.Status != http.StatusOK {
		t.Errorf("got status %d, %v", a.Status, err)
	}
}

func TestClientLimitsResponseSize(t *testing.T) {
	url, c := serve(t, func(w http.ResponseWriter, _ *http.Request) {
		for range 1000 {
			_, _ = w.Write(bytes.Repeat([]byte("x"), 1000))
		}
	}, ClientOptions{})
	for limit, want := range map[int]int{0: MaxResponseBytes, 10: 10, 500_000: 500_000} {
		if a, err := c.Post(t.Context(), Request{URL: url, Limit: limit}); err != nil || len(a.Body) != want {
			t.Errorf("with limit %d: %d bytes, %v", limit, len(a.Body), err)
		}
	}
	url, c = serve(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Long", strings.Repeat("x", 1<<20))
	}, ClientOptions{})
	if _, err := c.Post(t.Context(), Request{URL: url}); err == nil {
		t.Error("1 MiB response header was accepted")
	}
}

// TestErrorsOmitURL verifies that error descriptions omit the URL, whose path may be a secret
// token.
func TestErrorsOmitURL(t *testing.T) {
	url, c := serve(t, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, ClientOptions{})
	for _, to := range []string{
		url + "/the-token", "https://127.0.0.1:1/the-token", "https://the-token.invalid/the-token", "http://[::1]:namedport/the-token", "https://example.test:0/the-token\x7f",
	} {
		_, err := c.Post(t.Context(), Request{URL: to})
		if err == nil {
			t.Fatalf("request to %s succeeded unexpectedly", to)
		}
		if got := Describe(err); IsTimeout(err) || errors.Is(err, ErrForbidden) || strings.Contains(got, "the-token") {
			t.Errorf("%s: unexpected result %+v", to, got)
		}
	}
}

func TestUntrustedCertificate(t *testing.T) {
	url, _ := serve(t, func(http.ResponseWriter, *http.Request) {}, ClientOptions{})
	c := NewClient(DefaultConfig(), ClientOptions{Connections: 1})
	defer c.Close()
	_, err := c.Post(t.Context(), Request{URL: url})
	if got := Describe(err); !strings.Contains(got, "certificate") {
		t.Errorf("unexpected result: %+v", got)
	}
}

// TestHTTP2Only verifies that an HTTP/2-only client does not fall back to HTTP/1.1.
func TestHTTP2Only(t *testing.T) {
	url, c := serve(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Proto) }, ClientOptions{HTTP2: true})
	if a, err := c.Post(t.Context(), Request{URL: url}); err == nil {
		t.Errorf("request succeeded over %s", a.Body)
	}
}

// TestStreamsBeyondTheLimitWait verifies that requests beyond the stream limit wait on the existing
// connection, and can be canceled while waiting.
func TestStreamsBeyondTheLimitWait(t *testing.T) {
	var peak, now, total, connections atomic.Int32
	arrived, release := make(chan struct{}, 20), make(chan struct{})
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		if total.Add(1) == 1 {
			return
		}
		n := now.Add(1)
		for m := peak.Load(); n > m && !peak.CompareAndSwap(m, n); m = peak.Load() {
		}
		arrived <- struct{}{}
		<-release
		now.Add(-1)
	}))
	s.EnableHTTP2 = true
	s.Config.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: 3}
	s.Config.ConnState = func(_ net.Conn, to http.ConnState) {
		if to == http.StateNew {
			connections.Add(1)
		}
	}
	s.StartTLS()
	defer s.Close()
	cfg := DefaultConfig()
	cfg.Timeout = time.Minute
	cfg.RootCAs = s.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	c := NewClient(cfg, ClientOptions{HTTP2: true, Connections: 1})
	defer c.Close()
	// Send one request first, so that the client learns the server's stream limit.
	if _, err := c.Post(t.Context(), Request{URL: s.URL}); err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	var failed atomic.Int32
	for range 20 {
		all.Go(func() {
			if a, err := c.Post(t.Context(), Request{URL: s.URL, Body: []byte("x")}); err != nil || a.Status != http.StatusOK {
				failed.Add(1)
			}
		})
	}
	for range 3 { // Occupy all streams of the connection.
		<-arrived
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if _, err := c.Post(ctx, Request{URL: s.URL}); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("waiting request returned %v", err)
	}
	close(release)
	all.Wait()
	if failed.Load() != 0 || peak.Load() > 3 || connections.Load() != 1 {
		t.Errorf("%d of 20 requests failed, with up to %d in flight over %d connections", failed.Load(), peak.Load(), connections.Load())
	}
}

// TestRefusedStreamsAreRetried verifies that the client retries requests that fail with
// REFUSED_STREAM. This happens to requests sent before the client learns the server's stream limit.
func TestRefusedStreamsAreRetried(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	s.EnableHTTP2 = true
	s.Config.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: 1}
	s.StartTLS()
	defer s.Close()
	cfg := DefaultConfig()
	cfg.Timeout = time.Minute
	cfg.RootCAs = s.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	c := NewClient(cfg, ClientOptions{HTTP2: true, Connections: 1})
	defer c.Close()
	var all sync.WaitGroup
	for range 60 {
		all.Go(func() {
			if a, err := c.Post(t.Context(), Request{URL: s.URL, Body: []byte("x")}); err != nil || a.Status != http.StatusOK {
				t.Errorf("status %d, error %v", a.Status, err)
			}
		})
	}
	all.Wait()
}
