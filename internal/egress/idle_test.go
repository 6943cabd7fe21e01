package egress

import (
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

// This test evicts the idle connections of the whole process, so it must not run in parallel.
func TestOnlyIdleConnectionsAreEvicted(t *testing.T) {
	for _, useHTTP2 := range []bool{false, true} {
		proceed, closed := make(chan struct{}, 1), make(chan struct{}, 3)
		var dials atomic.Int32
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = http.NewResponseController(w).Flush()
			<-proceed
		}))
		s.EnableHTTP2 = useHTTP2
		s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
			if state == http.StateNew {
				dials.Add(1)
			}
			if state == http.StateClosed {
				closed <- struct{}{}
			}
		}
		s.StartTLS()
		t.Cleanup(s.Close)
		cfg := DefaultConfig()
		cfg.RootCAs = x509.NewCertPool()
		cfg.RootCAs.AddCert(s.Certificate())
		c := NewClient(cfg, ClientOptions{Connections: 1})
		c.transport.IdleConnTimeout = 0
		t.Cleanup(c.Close)
		flood := func() {
			for range maxIdleConns {
				conn, _ := net.Pipe()
				(&lease{released: true}).add(&trackedConn{Conn: conn})
			}
		}
		get := func() {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, s.URL, http.NoBody)
			resp, err := c.RoundTrip(req)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			flood()
			proceed <- struct{}{}
			if _, err := io.ReadAll(resp.Body); err != nil {
				t.Fatalf("a connection in use was closed: %v", err)
			}
		}
		get()
		get()
		if n := dials.Load(); n != 1 {
			t.Errorf("got %d connections, want 1", n)
		}
		flood()
		<-closed
	}
}
