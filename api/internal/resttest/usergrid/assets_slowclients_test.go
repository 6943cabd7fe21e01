package usergrid_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// readSlowly reads one byte at a time for the given duration and then drains the connection. It
// returns the total number of bytes read.
func readSlowly(conn net.Conn, duration time.Duration) int64 {
	taken := int64(0)
	for start := time.Now(); time.Since(start) < duration; time.Sleep(time.Second) {
		n, _ := conn.Read(make([]byte, 1)) // Only the byte count matters.
		taken += int64(n)
	}
	rest, _ := io.Copy(io.Discard, conn) // Only the byte count matters.
	return taken + rest
}

// TestSlowClientsAreDisconnected verifies that clients that read or write very slowly are
// disconnected at the server's timeout, and use little memory until then regardless of the file
// size. A client that reads steadily receives the whole file even if the download takes longer than
// the timeout. The test does not run in parallel because it measures the heap.
func TestSlowClientsAreDisconnected(t *testing.T) {
	if testing.Short() {
		t.Skip("transfers files of 16 MiB with slow clients")
	}
	apitest.Simulate(t, func(t *testing.T) {
		const limit, clients, size = 45 * time.Second, 10, 16 << 20 // The limit is the longer timeout.
		r := newClientWithOptions(t, apitest.Options{Simulated: true, Config: func(c *server.Config) {
			c.Uploads.FileBytes = size
		}})
		r.OK("POST", "/items", `{"name":"a"}`)
		data := jpeg(size)
		if a := r.bytes("PUT", "/items/a", data, "Content-Type", "image/jpeg"); a.Status != 200 {
			t.Fatalf("%d %s", a.Status, a.Body)
		}
		waittest.Pass(time.Second) // Background work must finish before the heap is measured.
		var before, now runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		request := fmt.Sprintf("GET %s/items/a HTTP/1.1\r\nHost: x\r\nAccept: image/jpeg\r\n\r\n", r.App)
		send := fmt.Sprintf("PUT %s/items/a HTTP/1.1\r\nHost: x\r\nContent-Type: image/jpeg\r\nContent-Length: %d\r\n\r\n%s", r.App, size, jpeg(16<<10))
		disconnected := make(chan bool, 2*clients)
		served := r.Metric(t, "trellis_downloads_total")
		for range clients {
			reader, writer := r.dial(request), r.dial(send)
			go func() {
				disconnected <- readSlowly(reader, 2*limit) < size
			}()
			go func() {
				responded := make(chan struct{})
				go func() {
					defer close(responded)
					_, _ = io.ReadAll(writer) // Wait for a response or a disconnect.
				}()
				for start := time.Now(); time.Since(start) < time.Minute; {
					select {
					case <-responded:
						disconnected <- true
						return
					case <-time.After(limit / 20):
						_, _ = writer.Write([]byte{0xff}) // The server may have closed the connection.
					}
				}
				disconnected <- false
			}()
		}
		waittest.Until(r, "all are served", func() bool { return r.Metric(t, "trellis_downloads_total") == served+clients })
		waittest.Pass(time.Second)
		runtime.GC()
		runtime.ReadMemStats(&now)
		if grown := int64(now.HeapAlloc) - int64(before.HeapAlloc); grown > clients*size/8 {
			t.Errorf("%d slow readers and as many writers hold %d bytes", clients, grown)
		}
		for range 2 * clients {
			if !<-disconnected {
				t.Error("slow client was not disconnected")
			}
		}
		waittest.Until(r, "the spool is empty", func() bool { return r.Assets.Spool().Used() == 0 })

		steady := func() (got int, err error) {
			res, err := http.ReadResponse(bufio.NewReader(r.dial(request)), nil)
			if err != nil {
				return 0, err
			}
			for buf := make([]byte, 256<<10); err == nil; {
				var n int
				n, err = io.ReadFull(res.Body, buf)
				if string(buf[:n]) != string(data[got:got+n]) {
					t.Fatalf("download differs in the chunk at offset %d", got)
				}
				got += n
				time.Sleep(3 * limit * time.Duration(n) / size)
			}
			return got, err
		}
		start := time.Now()
		if got, err := steady(); got != size || time.Since(start) <= 2*limit {
			t.Fatalf("%d bytes in %v: %v", got, time.Since(start), err)
		}
		r.checkIntegrity(1)
	})
}

// TestUploadsAreNotHeldInMemory measures the live heap while an upload lacks its last byte. Unlike
// the resident memory of a process, that does not depend on garbage or compactions. The test does
// not run in parallel.
func TestUploadsAreNotHeldInMemory(t *testing.T) {
	apitest.Simulate(t, func(t *testing.T) {
		r := newClientWithOptions(t, apitest.Options{Simulated: true, Config: func(c *server.Config) { c.Uploads = assets.DefaultSpoolConfig(c.Uploads.Dir) }})
		r.OK("POST", "/items", `{"name":"a"}`)
		const size = 50 << 20 // the largest file that is allowed by default
		chunk := jpeg(1 << 20)
		waittest.Pass(time.Second)
		runtime.GC() // Pooled buffers survive one collection.
		before := resttest.LiveHeap()
		conn := r.dial(fmt.Sprintf("PUT %s/items/a HTTP/1.1\r\nHost: x\r\nContent-Type: image/jpeg\r\nContent-Length: %d\r\n\r\n", r.App, size))
		for left := size - 1; left > 0; left -= len(chunk) {
			if _, err := conn.Write(chunk[:min(left, len(chunk))]); err != nil {
				t.Fatal(err)
			}
		}
		waittest.Pass(time.Second)
		if held, spooled := resttest.LiveHeap()-before, r.Assets.Spool().Used(); held > 2<<20 || spooled < size-1<<20 {
			t.Errorf("the upload holds %d bytes of memory and %d bytes of the spool", held, spooled)
		}
		runtime.KeepAlive(chunk)
	})
}
