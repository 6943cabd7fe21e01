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

	"github.com/trellisdb/trellis/api/internal/wire"
)

func TestConnectionsDoNotAccumulateHeaders(t *testing.T) {
	const conns = 8
	ts := start(t, nil)
	measure := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // The second collection empties the pools.
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before := measure()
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
	if each := (measure() - before) / conns; each > 1<<20 {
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

func TestLowMemoryLimitsConcurrentRequests(t *testing.T) {
	var low atomic.Bool
	entered, finish := make(chan struct{}), make(chan struct{})
	ts := start(t, func(c *Config, p *Parts) {
		c.LowMemory = low.Load
		setData(p, func(req *wire.Request) (*wire.Response, error) {
			if req.Segments()[0] == "held" {
				entered <- struct{}{}
				<-finish
			}
			return req.Entities("/data"), nil
		})
	})
	low.Store(true)
	var held sync.WaitGroup
	for range lowMemoryRequests { // The in-memory connections have no address, and so no share.
		held.Go(func() { ts.send(t, "GET", "/acme/shop/held", "", "").want(t, "admitted", 200, "") })
		<-entered
	}
	ts.send(t, "GET", "/acme/shop/a", "", "").want(t, "above the limit", 503, "overloaded")
	ts.send(t, "GET", "/status", "", "").want(t, "health check", 200, "")
	low.Store(false)
	ts.send(t, "GET", "/acme/shop/a", "", "").want(t, "enough memory", 200, "")
	low.Store(true)
	close(finish)
	held.Wait()
	ts.send(t, "GET", "/acme/shop/a", "", "").want(t, "below the limit", 200, "")
}
