package api

import (
	"bufio"
	"fmt"
	"io"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func liveHeap() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // The second collection empties the pools.
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func TestConnectionsDoNotAccumulateHeaders(t *testing.T) {
	const conns = 8
	ts := start(t, nil)
	before := liveHeap()
	for range conns {
		conn := ts.dial(t)
		responses := bufio.NewReader(conn)
		for position := range maxHeaderFields - 1 {
			head := "GET /acme/shop/a HTTP/1.1\r\nHost: a\r\n" + strings.Repeat("A:\r\n", position) + "B: " + strings.Repeat("x", 14<<10)
			if _, err := io.WriteString(conn, head+"\r\n\r\n"); err != nil {
				t.Fatal(err)
			}
			read(t, responses, false).want(t, "long header", 200, "")
		}
	}
	if each := (liveHeap() - before) / conns; each > 1<<20 {
		t.Errorf("each idle connection retains %d bytes", each)
	}
}

func TestHeaderFieldsAreLimited(t *testing.T) {
	ts := start(t, nil)
	var trailers strings.Builder
	for i := range maxHeaderFields {
		fmt.Fprint(&trailers, ",a", i)
	}
	for name, headers := range map[string]string{
		"headers":  strings.Repeat("A:\r\n", maxHeaderFields),
		"cookies":  "Cookie: " + strings.Repeat("a;", maxHeaderFields) + "\r\n",
		"trailers": "Trailer: a" + trailers.String() + "\r\n",
	} {
		if got := ts.send(t, "POST", "/acme/shop/a", headers, "{}"); got.status != 431 || got.fields["error"] == nil {
			t.Errorf("%s: got %d %s", name, got.status, got.body)
		}
	}
}

func TestLowMemoryDelaysNewRequests(t *testing.T) {
	var low atomic.Bool
	entered, finish := make(chan struct{}), make(chan struct{})
	ts := start(t, func(c *Config, p *stubs) {
		c.LowMemory, c.Handlers, c.RequestTimeout = low.Load, 32, time.Hour
		setData(p, func(req *wire.Request) (*wire.Response, error) {
			if req.Segments()[0] == "held" {
				entered <- struct{}{}
				select {
				case <-finish:
				case <-req.Context().Done():
					return nil, req.Context().Err()
				}
			}
			return req.Entities("/data"), nil
		})
	})
	var kept sync.WaitGroup
	for range 16 {
		kept.Go(func() { ts.send(t, "GET", "/acme/shop/held", "", "").want(t, "old request", 200, "") })
		<-entered
	}
	low.Store(true)
	kept.Go(func() { ts.send(t, "GET", "/acme/shop/a", "", "").want(t, "waiting request", 200, "") })
	waittest.Until(t, "a request waits", func() bool { return ts.limits.Running.Stats().Waiting == 1 })
	ts.send(t, "GET", "/status", "", "").want(t, "health check", 200, "")
	close(finish)
	kept.Wait()
}

func TestResponseIsChargedWhileTheBodyIsDiscarded(t *testing.T) {
	const size = 1 << 20
	ts := start(t, func(c *Config, p *stubs) {
		c.BodyTimeout = time.Hour
		setData(p, func(*wire.Request) (*wire.Response, error) {
			return wire.Raw(200, "image/png", make([]byte, size)), nil
		})
	})
	conn := ts.dial(t)
	defer conn.Close()
	if _, err := io.WriteString(conn, "GET /acme/shop/a HTTP/1.1\r\nHost: a\r\nContent-Type: image/png\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n"); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the response is charged", func() bool { return ts.cfg.Resources.Memory.Used() >= size })
}
