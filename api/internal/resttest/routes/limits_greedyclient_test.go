package routes_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestOneClientCannotExhaustResources verifies that other clients are still served while an
// unauthenticated client consumes as much as it can of each limited resource on a node.
func TestOneClientCannotExhaustResources(t *testing.T) {
	if testing.Short() {
		t.Skip("sends 12 bodies of 16 MiB and writes 40 entities of 1 MiB")
	}
	const connections = 40
	g := newGreedyClient(t, func(c *server.Config) { c.API.Connections, c.MemoryBytes = connections, 256<<20 })
	if a, err := g.s.Do("POST", g.s.App+"/users", "", `{"username":"ana","password":"ana-secret"}`); err != nil || a.Status != http.StatusOK {
		t.Fatal(err, a.Body)
	}

	// Start large requests, but never finish sending their bodies.
	size := 16 << 20
	begin := fmt.Sprintf("POST %s/items HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n{", g.s.App, size)
	stalled := begin + strings.Repeat(" ", size-100)
	for range 12 {
		g.sendRaw(stalled)
	}
	waittest.Until(t, "the client holds as much as it gets", func() bool { return g.memory() > size })
	g.checkOtherClients("bodies that never end")
	g.closeAll()

	// Send requests that have large responses, and never read the responses.
	for i := range 40 {
		a, err := g.s.Do("POST", g.s.App+"/pages", "", fmt.Sprintf(`{"name":"p%d","text":%q}`, i, strings.Repeat("y", 1<<20-100)))
		if err != nil || a.Status != http.StatusOK {
			t.Fatal(err, a.Body)
		}
	}
	if a, err := g.s.Do("GET", g.s.App+"/pages?limit=30", "", ""); err != nil || a.Status != http.StatusOK {
		t.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	const denials = `pool_denials_total{pool="memory_bytes"}`
	for range connections / 2 {
		held, denied := g.memory(), g.metric(denials)
		g.sendRaw(fmt.Sprintf("GET %s/pages?limit=30 HTTP/1.1\r\nHost: x\r\n\r\n", g.s.App))
		waittest.Until(t, "the request is charged or waits", func() bool { return g.memory() != held || g.metric(denials) > denied })
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if grown := int64(after.HeapAlloc) - int64(before.HeapAlloc); grown > 192<<20 {
		t.Errorf("unread responses use %d MiB", grown>>20)
	}
	g.checkOtherClients("unread responses")
	g.closeAll()

	// Open more connections than the limit allows.
	for range 2 * connections {
		g.sendRaw("GET /status HTTP/1.1\r\nHost: x\r\n\r\n")
	}
	g.checkOtherClients("connections that stay open")
}

// checkOtherClients verifies that other clients can write, read and sign in.
func (g *greedyClient) checkOtherClients(when string) {
	g.t.Helper()
	for _, one := range []struct{ method, path, body string }{
		{"POST", "/items", `{"text":"` + strings.Repeat("x", 1<<20) + `"}`},
		{"GET", "/items?limit=1", ""},
		{"POST", "/token", `{"grant_type":"password","username":"ana","password":"ana-secret"}`},
	} {
		a, err := g.s.Do(one.method, g.s.App+one.path, "", one.body)
		if err != nil || a.Status != http.StatusOK {
			g.t.Errorf("%s: %s %s of another client: %v %d %.200s", when, one.method, one.path, err, a.Status, a.Body)
		}
	}
}

// memory returns the number of bytes that are charged to the server's memory pool.
func (g *greedyClient) memory() int { return int(g.s.Resources.Memory.Used()) }

// closeAll closes all of the client's connections.
func (g *greedyClient) closeAll() {
	g.t.Helper()
	for _, c := range g.conns {
		_ = c.Close() // The connection may already be closed.
	}
	g.conns = nil
	waittest.Until(g.t, "the client's connections are closed", func() bool {
		return g.metric("http_connections") < 5 && g.memory() == 0
	})
}

// TestPageIsShortenedWhenMemoryIsLow verifies that if a page exceeds the response memory budget,
// the client receives a partial page and a cursor for the remainder.
func TestPageIsShortenedWhenMemoryIsLow(t *testing.T) {
	t.Parallel()
	g := newGreedyClient(t, func(c *server.Config) { c.MemoryBytes = 2 << 20 })
	const entities = 60
	for i := range entities {
		a, err := g.s.Do("POST", g.s.App+"/pages", "", fmt.Sprintf(`{"name":"p%d","text":%q}`, i, strings.Repeat("y", 40<<10)))
		if err != nil || a.Status != http.StatusOK {
			t.Fatal(err, a.Body)
		}
	}
	for _, ql := range []string{"", "&ql=order+by+name"} {
		seen, pages, cursor := map[string]bool{}, 0, ""
		for ; pages == 0 || cursor != ""; pages++ {
			a, err := g.s.Do("GET", g.s.App+"/pages?limit=100"+ql+"&cursor="+cursor, "", "")
			if err != nil || a.Status != http.StatusOK {
				t.Fatalf("page %d: %v %d %.300s", pages, err, a.Status, a.Body)
			}
			var page struct {
				Entities []struct{ Name string }
				Cursor   string
			}
			if err := json.Unmarshal([]byte(a.Body), &page); err != nil {
				t.Fatal(err)
			}
			for _, e := range page.Entities {
				seen[e.Name] = true
			}
			cursor = page.Cursor
		}
		if len(seen) != entities || pages < 5 {
			t.Errorf("%q: %d entities on %d pages", ql, len(seen), pages)
		}
	}
	waittest.Until(t, "the memory is given back", func() bool { return g.memory() == 0 })
}
