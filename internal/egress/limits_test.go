package egress

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestHeaderFieldsAreLimited(t *testing.T) {
	c := NewClient(DefaultConfig(), ClientOptions{Connections: 1})
	defer c.Close()
	for _, fields := range []int{maxHeaderFields / 2, maxHeaderFields + 1} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header()["A"] = make([]string, fields)
		}))
		if _, err := c.Post(t.Context(), Request{URL: s.URL}); (err != nil) != (fields > maxHeaderFields) {
			t.Errorf("%d fields: error %v", fields, err)
		}
		s.Close()
	}
}

func TestStalledHeadersAreLimited(t *testing.T) {
	const excess, requests = 3, maxPartialHeaders + 3
	resume, results := make(chan struct{}), make(chan error, requests)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, "HTTP/1.1 204 No Content\r\nConnection: close\r\n")
		<-resume
		_, _ = io.WriteString(conn, "\r\n")
	}))
	defer s.Close()
	c := NewClient(Config{Timeout: time.Hour}, ClientOptions{Connections: requests})
	defer c.Close()
	for range requests {
		go func() {
			_, err := c.Post(t.Context(), Request{URL: s.URL})
			results <- err
		}()
	}
	waittest.Until(t, "the oldest requests have failed", func() bool { return len(results) >= excess })
	close(resume)
	for i := range requests {
		if err := <-results; (err != nil) != (i < excess) {
			t.Errorf("result %d: error %v", i, err)
		}
	}
}

func TestProtocolSwitchIsRejected(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: x\r\n\r\n")
	}))
	defer s.Close()
	c := NewClient(DefaultConfig(), ClientOptions{Connections: 1})
	defer c.Close()
	if _, err := c.Post(t.Context(), Request{URL: s.URL}); err == nil {
		t.Error("the client read a body to which no timeout applies")
	}
}
