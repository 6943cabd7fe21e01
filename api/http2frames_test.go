package api

import (
	"bytes"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestSentDataPaysForWindowUpdates(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // The clock stands still, so time earns no credit.
		server, client := net.Pipe()
		defer server.Close()
		go func() { _, _ = io.Copy(io.Discard, client) }() // It ends when the server closes the pipe.
		g := newFrameGuard(server, testBacklog(), time.Minute, nil)
		g.writes = &coalescer{conn: server, timeout: time.Minute}
		defer g.writes.flush()
		g.scan(make([]byte, prefaceBytes))

		const frames, size = 1000, 16 << 10
		data := append([]byte{0, size >> 8, 0, frameData, 0, 0, 0, 0, 1}, make([]byte, size)...)
		for range frames {
			if _, err := g.Write(data); err != nil {
				t.Fatal(err)
			}
		}
		// Go's client updates the windows of the stream and the connection after every 4 KiB.
		update := []byte{0, 0, 4, frameWindowUpdate, 0, 0, 0, 0, 0, 0, 0, 16, 0}
		if !g.scan(bytes.Repeat(update, frames*2*size/4096)) {
			t.Error("the acknowledgment of a large response was treated as a flood")
		}
		if g.scan(bytes.Repeat(update, frames*size/creditBytes)) {
			t.Error("a flood of window updates was accepted")
		}
	})
}
