package simtest

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/valyala/fasthttp"
)

const ipA, ipB, ipC = "10.0.0.1", "10.0.0.2", "10.0.0.3"

// connect returns both ends of a new connection from host A to host B.
func connect(t *testing.T, n *Network) (client, server net.Conn) {
	t.Helper()
	l, err := n.Host(ipB).Listen(t.Context(), "tcp", ipB+":0")
	wantError(t, err, nil)
	client, err = n.Host(ipA).DialContext(t.Context(), "tcp", l.Addr().String())
	wantError(t, err, nil)
	server, err = l.Accept()
	wantError(t, err, nil)
	return client, server
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

// wantRead reads one byte, and checks the error and the duration.
func wantRead(t *testing.T, c net.Conn, want error, after time.Duration) {
	t.Helper()
	start := time.Now()
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, want) || time.Since(start) != after {
		t.Fatalf("read returned %v after %v, want %v after %v", err, time.Since(start), want, after)
	}
}

func TestConnectionHasLatencyAndABoundedBuffer(t *testing.T) {
	Run(t, func(t *testing.T) {
		client, server := connect(t, NewNetwork(time.Millisecond))
		server.Write([]byte{1})
		wantRead(t, client, nil, time.Millisecond)
		time.AfterFunc(time.Second, func() { client.SetReadDeadline(time.Now()) })
		wantRead(t, client, os.ErrDeadlineExceeded, time.Second)

		data := make([]byte, 3*bufferSize)
		rand.Read(data)
		client.SetDeadline(time.Now().Add(time.Second))
		n, err := client.Write(data)
		if wantError(t, err, os.ErrDeadlineExceeded); n != bufferSize {
			t.Errorf("wrote %d bytes without a reader, want %d", n, bufferSize)
		}
		client.SetDeadline(time.Time{})
		client.Write(data[n : n+alertSize])
		go func() {
			client.Write(data[n+alertSize:])
			client.Close()
		}()
		if got, err := io.ReadAll(server); err != nil || !bytes.Equal(got, data) {
			t.Errorf("read %d bytes with error %v, want the %d written bytes", len(got), err, len(data))
		}
		_, err = server.Write(data)
		wantError(t, err, syscall.EPIPE)
	})
}

func TestCutDropsOnlyMatchingTraffic(t *testing.T) {
	routes := [][2]string{{ipA, ipB + ":1"}, {ipA, ipB + ":2"}, {ipB, ipA + ":1"}, {ipC, ipB + ":1"}, {ipA, ipC + ":1"}}
	for name, tc := range map[string]struct {
		cuts    []Cut
		dropped string // has an x for each dropped route
	}{
		"isolation": {Isolation(ipB), "xxxx-"},
		"link":      {Link(ipA, ipB), "xxx--"},
		"direction": {[]Cut{{From: ipA, To: ipB}}, "xx---"},
		"port":      {[]Cut{{To: ipB, Port: 1}}, "x--x-"},
	} {
		Run(t, func(t *testing.T) {
			n := NewNetwork(0)
			n.Cut(tc.cuts...)
			for i, route := range routes {
				addr := netip.MustParseAddrPort(route[1])
				from, _, _ := n.Host(route[0]).ListenGossip(netip.MustParseAddrPort(route[0] + ":0"))
				to, _, _ := n.Host(addr.Addr().String()).ListenGossip(addr)
				from.WriteTo([]byte{1}, route[1])
				_, err := from.DialTimeout(route[1], time.Minute)
				if want := tc.dropped[i] == 'x'; errors.Is(err, context.DeadlineExceeded) != want || (len(to.PacketCh()) == 0) != want {
					t.Errorf("%s, route %v: dial error %v and %d datagrams, want dropped = %t", name, route, err, len(to.PacketCh()), want)
				}
				to.Shutdown()
			}
		})
	}
}

func TestConnectionSurvivesOnlyAShortCut(t *testing.T) {
	Run(t, func(t *testing.T) {
		n := NewNetwork(0)
		client, server := connect(t, n)
		idle, _ := connect(t, n)
		n.Cut(Cut{From: ipA})
		server.Write([]byte{1})
		time.AfterFunc(time.Second, n.Heal)
		wantRead(t, client, nil, time.Second)

		n.Cut(Cut{From: ipA})
		client.Write([]byte{1})
		wantRead(t, client, syscall.ETIMEDOUT, unacknowledgedTimeout)
		time.AfterFunc(time.Second, n.Heal)
		wantRead(t, server, syscall.ECONNRESET, time.Second)

		n.Cut(Cut{From: ipA})
		wantRead(t, idle, syscall.ETIMEDOUT, keepAliveTimeout)
	})
}

func TestKilledProcessLosesItsSockets(t *testing.T) {
	Run(t, func(t *testing.T) {
		n := NewNetwork(0)
		client, server := connect(t, n)
		killed, addr := server.(*conn).host, server.LocalAddr().String()
		_, err := n.Host(ipB).Listen(t.Context(), "tcp", addr)
		wantError(t, err, syscall.EADDRINUSE)
		killed.Kill()
		wantRead(t, client, syscall.ECONNRESET, 0)
		_, err = n.Host(ipA).DialContext(t.Context(), "tcp", addr)
		wantError(t, err, syscall.ECONNREFUSED)
		_, err = n.Host(ipB).Listen(t.Context(), "tcp", addr)
		wantError(t, err, nil)
		_, err = killed.DialContext(t.Context(), "tcp", addr)
		wantError(t, err, syscall.ENETDOWN)
	})
}

func TestDateHeaderLeavesNoGoroutine(t *testing.T) {
	Run(t, func(*testing.T) { new(fasthttp.ResponseHeader).Header() })
}

// TestStoppedClockIsDetected depends on the format of the runtime's stack traces.
func TestStoppedClockIsDetected(t *testing.T) {
	var b bubble
	var mu sync.Mutex
	var waiters string
	mu.Lock()
	go func() {
		defer mu.Unlock()
		for deadline := time.Now().Add(time.Minute); waiters == "" && time.Now().Before(deadline); runtime.Gosched() {
			waiters = lockWaiters(b.stacks())
		}
	}()
	Run(t, func(t *testing.T) {
		go time.Sleep(time.Second)
		b.label.Store(string(bubbleLabel.Find(debug.Stack())))
		mu.Lock()
		defer mu.Unlock()
		if !strings.Contains(waiters, t.Name()) {
			t.Errorf("got waiters %q, want this goroutine", waiters)
		}
	})
}
