package usergrid_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// newClientWithOptions starts a server with the given options and returns a client for it.
func newClientWithOptions(t *testing.T, opts apitest.Options) *assetClient {
	t.Helper()
	s, err := apitest.OpenWith(t.TempDir(), opts)
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return assetClientFor(t, s, "")
}

// dial opens a new connection to the server and writes the given request head.
func (r *assetClient) dial(head string) net.Conn {
	r.Helper()
	conn, err := r.Dial(r.Context(), nil)
	if err == nil {
		_, err = io.WriteString(conn, head)
	}
	if err != nil {
		r.Fatal(err)
	}
	r.Cleanup(func() { _ = conn.Close() }) // The connection may already be closed.
	return conn
}

// TestFullDiskRejectsUploads verifies that a full disk causes both new and in-progress uploads to
// be rejected without leaving data behind. Existing files remain readable, and uploads succeed
// again once space is available.
func TestFullDiskRejectsUploads(t *testing.T) {
	t.Parallel()
	var free atomic.Uint64
	free.Store(1 << 40)
	r := newClientWithOptions(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Node.Storage.FS = storagetest.WithFreeSpace(storagetest.NewDisk(), &free)
		c.Node.SpaceInterval = time.Millisecond
	}})
	t.Cleanup(func() { // Restore the free space, because the server writes pending counters to disk at shutdown.
		free.Store(1 << 40)
		waittest.Until(r, "the disk has free space", func() bool { return !r.Node.DiskFull() })
	})
	r.OK("POST", "/items", `{"name":"a"}`)
	r.bytes("PUT", "/items/a", jpeg(600<<10), "Content-Type", "image/jpeg")
	before := r.checkIntegrity(1)

	// Start an upload and stall it partway through the body.
	const size = 2 << 20
	late := r.dial(fmt.Sprintf("PUT %s/items/a HTTP/1.1\r\nHost: x\r\nContent-Type: image/jpeg\r\nContent-Length: %d\r\n\r\n", r.App, size))
	if _, err := late.Write(jpeg(size)[:size/2]); err != nil {
		t.Fatal(err)
	}
	waittest.Until(r, "half of it has arrived", func() bool { return r.Assets.Spool().Used() == size/2 })
	free.Store(1 << 20)
	waittest.Until(r, "the disk is full", r.Node.DiskFull)

	announced := r.dial(fmt.Sprintf("PUT %s/items/a HTTP/1.1\r\nHost: x\r\nContent-Type: image/jpeg\r\nContent-Length: %d\r\n\r\n%s", r.App, 1<<30, jpeg(16<<10)))
	if _, err := late.Write(jpeg(size)[size/2:]); err != nil {
		t.Fatal(err)
	}
	for name, conn := range map[string]net.Conn{"announced": announced, "arrived": late} {
		if err := conn.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		res, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatalf("%s: no response: %v", name, err)
		}
		text, _ := io.ReadAll(res.Body) // A truncated body fails the comparison below.
		_ = res.Body.Close()
		if res.StatusCode != 503 || !strings.Contains(string(text), `"error":"disk_full"`) || res.Header.Get("Retry-After") == "" {
			t.Errorf("%s: %d %v %s", name, res.StatusCode, res.Header, text)
		}
	}
	r.wantBytes(r.get("/items/a", "image/jpeg"), jpeg(600<<10), "image/jpeg")
	r.Fails("PUT", "/items/a", `{"b":1}`, 503, "disk_full")
	waittest.Until(r, "the spool is empty", func() bool { return r.Assets.Spool().Used() == 0 })
	if r.checkIntegrity(1) != before {
		t.Error("background tasks were left behind")
	}
	free.Store(1 << 40)
	waittest.Until(r, "the disk has free space", func() bool { return !r.Node.DiskFull() })
	if a := r.bytes("PUT", "/items/a", jpeg(700<<10), "Content-Type", "image/jpeg"); a.Status != 200 {
		t.Errorf("%d %s", a.Status, a.Body)
	}
	r.wantBytes(r.get("/items/a", "image/jpeg"), jpeg(700<<10), "image/jpeg")
}
