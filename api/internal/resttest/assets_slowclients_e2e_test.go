//go:build e2e

package resttest_test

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
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/storage/waittest"
)

// readSlowly reads one byte at a time for the given duration and then drains the connection. It
// returns the total number of bytes read.
func readSlowly(conn net.Conn, duration time.Duration) int64 {
	taken := int64(0)
	for start := time.Now(); time.Since(start) < duration; time.Sleep(15 * time.Millisecond) {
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
	const limit, clients, size = 300 * time.Millisecond, 10, 16 << 20
	r := newClientWithOptions(t, apitest.Options{Config: func(c *server.Config) {
		c.Uploads.FileBytes, c.API.WriteTimeout, c.API.BodyTimeout = size, limit, limit
	}})
	r.OK("POST", "/items", `{"name":"a"}`)
	data := jpeg(size)
	if a := r.bytes("PUT", "/items/a", data, "Content-Type", "image/jpeg"); a.Status != 200 {
		t.Fatalf("%d %s", a.Status, a.Body)
	}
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
			got := readSlowly(reader, 4*limit)
			// The client can receive the whole file if the server started its response so late that
			// the timeout did not expire during the slow reads. In that case, retry and read slowly
			// for longer.
			for duration := 8 * limit; got >= size && duration < time.Minute; duration *= 2 {
				if again, err := r.Dial(r.Context(), nil); err == nil {
					_, _ = io.WriteString(again, request) // A failed write shows up in the following read.
					got = readSlowly(again, duration)
					_ = again.Close()
				}
			}
			disconnected <- got < size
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
	runtime.GC()
	runtime.ReadMemStats(&now)
	// Allow generous heap growth, because storage compactions triggered by the upload also use
	// memory.
	if grown := int64(now.HeapAlloc) - int64(before.HeapAlloc); grown > clients*size/4 {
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
			time.Sleep(6 * limit * time.Duration(n) / size)
		}
		return got, err
	}
	// Retry, because the client or the server can occasionally stall for longer than the timeout on
	// a busy machine.
	for attempts := 1; ; attempts++ {
		start := time.Now()
		got, err := steady()
		if took := time.Since(start); got == size && took > 2*limit {
			break
		} else if attempts == 20 {
			t.Fatalf("%d bytes in %v: %v", got, took, err)
		}
	}
	r.checkIntegrity(1)
}
