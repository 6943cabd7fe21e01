package routes_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// greedyClient is a client with its own address, 127.0.0.2, that never releases the resources it
// acquires.
type greedyClient struct {
	t     *testing.T
	s     *apitest.Server
	conns []net.Conn
}

func newGreedyClient(t *testing.T, change func(*server.Config)) *greedyClient {
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Direct: true, Config: change})
	g := &greedyClient{t: t, s: s}
	apitest.Cleanup(t, func() {
		for _, c := range g.conns {
			_ = c.Close() // The connection may already be closed.
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// sendRaw opens a connection and writes as much of text as the server accepts.
func (g *greedyClient) sendRaw(text string) net.Conn {
	g.t.Helper()
	c, err := g.s.Dial(g.t.Context(), net.IPv4(127, 0, 0, 2))
	if err != nil {
		g.t.Fatal(err)
	}
	g.conns = append(g.conns, c)
	go func() { _, _ = io.WriteString(c, text) }() // The server may reject the connection.
	return c
}

// TestWriteFloodDoesNotStarveOtherClients verifies that writes from other clients are accepted
// while an unauthenticated client sends more writes than a log entry can hold.
func TestWriteFloodDoesNotStarveOtherClients(t *testing.T) {
	t.Parallel()
	g := newGreedyClient(t, func(c *server.Config) { c.Node.EntryCommands = 8 })
	const connections = 64
	var flood sync.WaitGroup
	var written, rejected atomic.Int64
	body := `{"text":"` + strings.Repeat("x", 1000) + `"}`
	for range connections {
		c := g.sendRaw("")
		flood.Go(func() {
			r := bufio.NewReader(c)
			for {
				if _, err := fmt.Fprintf(c, "POST %s/floods HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", g.s.App, len(body), body); err != nil {
					return // The connection is closed when the test finishes.
				}
				a, err := http.ReadResponse(r, nil)
				if err != nil {
					return
				}
				if _, err := io.Copy(io.Discard, a.Body); err != nil {
					return
				}
				if written.Add(1); a.StatusCode != http.StatusOK {
					rejected.Add(1)
				}
			}
		})
	}
	waittest.Until(t, "all connections write", func() bool { return written.Load() > 2*connections })
	for i := range 50 {
		a, err := g.s.Do("POST", g.s.App+"/items", "", fmt.Sprintf(`{"name":"i%d"}`, i))
		if err != nil || a.Status != http.StatusOK {
			t.Fatalf("write %d of another client: %v %d %s", i, err, a.Status, a.Body)
		}
	}
	if rejected.Load() > 0 {
		t.Errorf("%d of %d writes were rejected although the queue had capacity", rejected.Load(), written.Load())
	}
	for _, c := range g.conns {
		_ = c.Close()
	}
	flood.Wait()
}

// metric returns the current value of a server metric.
func (g *greedyClient) metric(name string) int {
	g.t.Helper()
	text, err := g.s.Metrics()
	if err != nil {
		g.t.Fatal(err)
	}
	_, rest, _ := strings.Cut(text, "\ntrellis_"+name+" ")
	line, _, _ := strings.Cut(rest, "\n")
	n, err := strconv.ParseFloat(line, 64)
	if err != nil {
		g.t.Fatalf("%s: %v", name, err)
	}
	return int(n)
}
