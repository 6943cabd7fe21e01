package api

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func withoutTimeouts(c *Config, _ *stubs) {
	c.HeadTimeout, c.BodyTimeout, c.IdleTimeout, c.WriteTimeout, c.RequestTimeout = time.Hour, time.Hour, time.Hour, time.Hour, time.Hour
}

func TestLowMemoryLimitsConnections(t *testing.T) {
	var low atomic.Bool
	ts := startTLS(t, func(c *Config, p *stubs) {
		withoutTimeouts(c, p)
		c.LowMemory = low.Load
	})
	light := ts.dialHTTP2(2, largeWindow)
	full := fairshare.Address(netip.AddrFrom4([4]byte{127, 0, 0, 3}))
	ts.open.Overdraw(full, lightLoad)
	defer ts.open.Release(full, lightLoad)
	incomplete, stream := ts.dialTLS(1), ts.dialTLS(1)
	_, _ = io.WriteString(incomplete, openHead)
	_, _ = io.WriteString(stream, "GET /acme/shop/open HTTP/1.1\r\nHost: a\r\n\r\n")
	heavy := []net.Conn{incomplete, stream, ts.dialTCP(1), ts.dialHTTP2(1, 0).conn}
	for range 16 {
		c := ts.dialHTTP2(1, 0)
		for range lightLoad / 16 {
			c.awaitStatus(c.get("a"), 200) // The body cannot be sent.
		}
		heavy = append(heavy, c.conn)
	}
	low.Store(true)
	for _, conn := range heavy {
		waitClosed(t, conn)
	}
	light.awaitStatus(light.get("a"), 200)
	excess := ts.dialHTTP2(3, largeWindow)
	excess.awaitStatus(excess.get("a"), 503)
}

func TestTLSHandshakesAreLimited(t *testing.T) {
	ts := startTLS(t, withoutTimeouts)
	for _, names := range []int{maxALPNNames, 32_000} {
		config := &tls.Config{InsecureSkipVerify: true, NextProtos: append(slices.Repeat([]string{"a"}, names), "h2")}
		if tls.Client(ts.dialTCP(1), config).Handshake() == nil {
			t.Errorf("accepted %d ALPN names", names+1)
		}
	}
	// Send two records of a ClientHello that declares 64 KiB.
	conn := ts.dialTCP(1)
	_, _ = io.WriteString(conn, strings.Repeat("\x16\x03\x01\x40\x00"+"\x01\x00\xff\xff"+strings.Repeat("x", 16<<10-4), 2))
	waitClosed(t, conn)
}

func TestResetStreamsFreeTheirBodies(t *testing.T) {
	const streams = 32
	var entered atomic.Int64
	finish := make(chan struct{})
	defer close(finish)
	c := startTLS(t, func(c *Config, p *stubs) {
		withoutTimeouts(c, p)
		setData(p, func(req *wire.Request) (*wire.Response, error) {
			entered.Add(1)
			<-finish
			return req.Entities("/data"), nil
		})
	}).dialHTTP2(1, largeWindow)
	before := liveHeap()
	for i := range int64(streams) {
		id := c.post(streamWindow, "content-type", "image/png")
		waittest.Until(t, "the handler runs", func() bool { return entered.Load() > i })
		for range streamWindow / maxFrameBytes {
			_ = c.WriteData(id, false, make([]byte, maxFrameBytes))
		}
		_ = c.WriteRSTStream(id, http2.ErrCodeCancel)
	}
	waittest.Until(t, "the bodies are freed", func() bool { return liveHeap()-before < streams*streamWindow/2 })
}

func TestStreamsBehindResetStreamsAreLimited(t *testing.T) {
	for reset, limit := range map[bool]int{false: maxBacklog, true: maxQueued} {
		g := newFrameGuard(nil, testBacklog(), 0, nil)
		g.backlog.addHandlers(maxHTTP2Streams, maxHTTP2Streams)
		input := bytes.NewBufferString(http2.ClientPreface)
		frames := http2.NewFramer(input, nil)
		for i := range limit + 1 {
			id := uint32(2*i + 1)
			_ = frames.WriteHeaders(http2.HeadersFrameParam{StreamID: id, EndHeaders: true})
			if reset {
				_ = frames.WriteRSTStream(id, http2.ErrCodeCancel)
			}
			g.scan(input.Next(input.Len()))
			if err := g.waitForBacklog(); errors.Is(err, errBacklog) != (i == limit) {
				t.Fatalf("reset %t, stream %d: got %v", reset, i, err)
			}
		}
	}
}
