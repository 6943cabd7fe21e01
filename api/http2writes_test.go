package api

import (
	"bytes"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
)

func TestHTTP2SendsSmallResponseInOneWrite(t *testing.T) {
	t.Parallel()
	ts := startTLS(t, nil)
	ts.http2.coalesceDelay = time.Hour
	ts.http2.conns.Add(0) // This orders the assignment before the connection for the race detector.
	c := ts.dialHTTP2(1, largeWindow)
	c.result(c.get("download/data")) // crypto/tls splits writes only at the start of a connection.
	for range 20 {
		id, record := c.get("x"), make([]byte, maxCoalescedBytes)
		n, err := c.conn.Read(record) // A read returns at most one TLS record.
		if err != nil {
			t.Fatal(err)
		}
		reader := *c
		reader.Framer = http2.NewFramer(nil, bytes.NewReader(record[:n]))
		reader.ReadMetaHeaders = c.ReadMetaHeaders
		reader.result(id).want(t, "response in one record", 200, "")
	}
	c.awaitStatus(c.get("open"), 200) // An event stream is not delayed.
}

// If these responses waited in the backlog, the server would never read the window update.
func TestHTTP2SmallResponsesAwaitFlowControlInTheirHandlers(t *testing.T) {
	t.Parallel()
	ts := startTLS(t, func(c *Config, _ *stubs) { c.WriteTimeout = time.Hour })
	c := ts.dialHTTP2(1, 0)
	for range 2 * maxBacklog {
		c.awaitStatus(c.get("x"), 200)
	}
	if got := ts.open.Used(); got != 2*maxBacklog {
		t.Errorf("got %d connection slots, want one for each response", got)
	}
	_ = c.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: largeWindow})
	for id := range c.streams {
		c.result(id).want(t, "response after the window has opened", 200, "")
	}
}

func TestCoalescerKeepsOrderAndTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		c := &coalescer{conn: far, timeout: time.Minute, delay: coalesceDelay, abort: func() { _ = far.Close() }}
		parts := []string{"head", strings.Repeat("abc", maxCoalescedBytes), "tail"}
		go func() {
			for _, part := range parts {
				c.corked.Store(true)
				_ = c.write([]byte(part), false) // The reader checks the result.
			}
		}()
		want := strings.Join(parts, "")
		if got, err := io.ReadAll(io.LimitReader(near, int64(len(want)))); err != nil || string(got) != want {
			t.Errorf("received data differs (error: %v)", err)
		}
		c.corked.Store(true)
		_ = c.write([]byte("never read"), false)
		time.Sleep(2 * c.timeout)
		if got, _ := io.ReadAll(near); len(got) > 0 {
			t.Errorf("got %q, want a closed connection", got)
		}
	})
}
