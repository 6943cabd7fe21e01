package api

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/valyala/fasthttp"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

var testCertificates = sync.OnceValue(func() []tls.Certificate {
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	return s.TLS.Certificates
})

// tlsServer is a testServer that also listens for TLS on a loopback address.
type tlsServer struct {
	*testServer
	t    *testing.T
	addr string
}

func startTLS(t *testing.T, change func(*Config, *stubs)) *tlsServer {
	t.Helper()
	ts := start(t, func(c *Config, p *stubs) {
		useStreamingData(c, p)
		if change != nil {
			change(c, p)
		}
	})
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	config := &tls.Config{NextProtos: []string{"acme-tls/1"}, GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if hello.ServerName == "blocked.test" {
			<-hello.Context().Done()
		}
		return &testCertificates()[0], nil
	}}
	ts.http2.rejectTimeout = time.Hour
	served := make(chan error, 1)
	go func() { served <- ts.ServeTLS(ln, config) }()
	t.Cleanup(func() { // The test's connections have been closed by now.
		waittest.Until(t, "all reservations are released", func() bool {
			return ts.open.Used()+ts.cfg.Resources.Memory.Used()+ts.limits.Streams.Used() == 0
		})
		_ = ln.Close() // Shutdown may have closed the listener.
		if err := <-served; err != nil {
			t.Errorf("serve TLS: %v", err)
		}
	})
	return &tlsServer{ts, t, ln.Addr().String()}
}

func useStreamingData(_ *Config, p *stubs) {
	setData(p, streamingData)
	p.Routes = append(p.Routes, stubRoute("GET /{org}/{app}/{collection}/_changes", route.ReserveExact, streamingData))
}

// streamingData extends [data] with streamed responses.
func streamingData(req *wire.Request) (*wire.Response, error) {
	switch req.Segments()[0] {
	case "download":
		return wire.Download(200, "image/png", io.NopCloser(bytes.NewReader(make([]byte, 300_000))), 300_000), nil
	case "short":
		return wire.Download(200, "image/png", io.NopCloser(strings.NewReader("abc")), 10), nil
	case "stream":
		return wire.Stream("text/plain", io.NopCloser(strings.NewReader("abc"))), nil
	case "failing":
		return wire.Stream("text/plain", io.NopCloser(io.MultiReader(strings.NewReader("abc"), iotest.ErrReader(io.ErrClosedPipe)))), nil
	case "headers":
		return wire.Management("headers").Field("saw", fmt.Sprint(req.Header("Host"), "|", req.Header("Cookie"), "|", req.Secure())), nil
	case "events", "open", "partial":
		kind := req.Segments()[0]
		return wire.Takeover(wire.EventStream, func(conn net.Conn, head []byte) {
			if head = append(head, "data: 1\n\n"...); kind == "partial" {
				head = append(head, "data:"...)
			}
			_, _ = conn.Write(head) // The client checks what it receives.
			if kind != "open" {
				_ = conn.Close()
			}
		}), nil
	}
	return data(req)
}

func TestStreamToHTTP10IsNotChunked(t *testing.T) {
	ts := startTLS(t, nil)
	get := func(collection string) (string, error) {
		conn := ts.dialTLS(1, "http/1.1")
		fmt.Fprintf(conn, "GET /acme/shop/%s HTTP/1.0\r\nHost: localhost\r\nConnection: keep-alive\r\n\r\n", collection)
		text, err := io.ReadAll(conn)
		return string(text), err
	}
	text, err := get("stream")
	if err != nil || !strings.HasSuffix(text, "\r\n\r\nabc") || strings.Contains(text, "Transfer-Encoding") || strings.Contains(text, "Content-Length") {
		t.Errorf("got %q, error %v", text, err)
	}
	if text, err := get("failing"); err == nil {
		t.Errorf("a truncated response appears to be complete: %q", text)
	}
}

// dialTCP connects from the address 127.0.0.host.
func (ts *tlsServer) dialTCP(host byte) net.Conn {
	ts.t.Helper()
	conn, err := (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, host)}}).Dial("tcp", ts.addr)
	if err != nil {
		ts.t.Fatal(err)
	}
	ts.t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(5 * time.Minute))
	return conn
}

func (ts *tlsServer) dialTLS(host byte, protocols ...string) *tls.Conn {
	ts.t.Helper()
	conn := tls.Client(ts.dialTCP(host), &tls.Config{InsecureSkipVerify: true, NextProtos: protocols})
	if err := conn.Handshake(); err != nil {
		ts.t.Fatal(err)
	}
	return conn
}

// waitClosed reads from conn until the server closes it.
func waitClosed(t *testing.T, conn net.Conn) []byte {
	t.Helper()
	received, err := io.ReadAll(conn)
	if timeout := net.Error(nil); errors.As(err, &timeout) && timeout.Timeout() {
		t.Fatal("the server did not close the connection")
	}
	return received
}

// frameClient is an HTTP/2 client that can send arbitrary frames. It ignores write errors, because
// they show up as missing responses.
type frameClient struct {
	*http2.Framer
	t       *testing.T
	conn    net.Conn
	nextID  uint32
	streams map[uint32]*streamResult
	goAway  bool
}

type streamResult struct {
	testResponse
	ended, reset bool
}

func (ts *tlsServer) dialHTTP2(host byte, window uint32) *frameClient {
	ts.t.Helper()
	return newFrameClient(ts.t, ts.dialTLS(host, "h2", "http/1.1"), window)
}

func newFrameClient(t *testing.T, conn net.Conn, window uint32) *frameClient {
	c := &frameClient{Framer: http2.NewFramer(conn, conn), t: t, conn: conn, nextID: 1, streams: map[uint32]*streamResult{}}
	c.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	// Use one write, because net/http waits only two seconds for the settings.
	opening := bytes.NewBufferString(http2.ClientPreface)
	frames := http2.NewFramer(opening, nil)
	_ = frames.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: window})
	_ = frames.WriteWindowUpdate(0, 1<<30)
	_, _ = opening.WriteTo(conn)
	return c
}

const largeWindow = 1 << 20

func headerBlock(method, path string, headers ...string) []byte {
	var block bytes.Buffer
	enc := hpack.NewEncoder(&block)
	if len(headers) == 0 || headers[0] != ":authority" {
		headers = append([]string{":authority", "api.test"}, headers...)
	}
	headers = append([]string{":method", method, ":scheme", "https", ":path", path}, headers...)
	for i := 0; i < len(headers); i += 2 {
		_ = enc.WriteField(hpack.HeaderField{Name: headers[i], Value: headers[i+1], Sensitive: true})
	}
	return block.Bytes()
}

// openBlock starts a stream with the given header block.
func (c *frameClient) openBlock(block []byte, end bool) uint32 {
	id, n := c.nextID, min(len(block), maxFrameBytes)
	c.nextID, c.streams[id] = id+2, &streamResult{testResponse: testResponse{header: http.Header{}}}
	_ = c.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: block[:n], EndStream: end, EndHeaders: n == len(block)})
	for block = block[n:]; len(block) > 0; block = block[n:] {
		n = min(len(block), maxFrameBytes)
		_ = c.WriteContinuation(id, n == len(block), block[:n])
	}
	return id
}

func (c *frameClient) get(path string, headers ...string) uint32 {
	return c.openBlock(headerBlock("GET", "/acme/shop/"+path, headers...), true)
}

// post sends the headers of a request, but not its body.
func (c *frameClient) post(length int, headers ...string) uint32 {
	return c.openBlock(headerBlock("POST", "/acme/shop/items", append(headers, "content-length", strconv.Itoa(length))...), false)
}

func (c *frameClient) readUntil(done func() bool) {
	c.t.Helper()
	if err := c.tryReadUntil(done); err != nil {
		c.t.Fatalf("read frame: %v", err)
	}
}

func (c *frameClient) tryReadUntil(done func() bool) error {
	for !done() {
		frame, err := c.ReadFrame()
		if err != nil {
			return err
		}
		r := c.streams[frame.Header().StreamID]
		switch f := frame.(type) {
		case *http2.MetaHeadersFrame:
			r.status, _ = strconv.Atoi(f.PseudoValue("status"))
			for _, field := range f.RegularFields() {
				r.header.Add(field.Name, field.Value)
			}
			r.ended = f.StreamEnded()
		case *http2.DataFrame:
			r.body, r.ended = r.body+string(f.Data()), f.StreamEnded()
		case *http2.RSTStreamFrame:
			r.reset = !r.ended
		case *http2.GoAwayFrame:
			c.goAway = true
		}
	}
	return nil
}

// result waits until a stream has ended or has been reset.
func (c *frameClient) result(id uint32) *streamResult {
	c.t.Helper()
	r := c.streams[id]
	c.readUntil(func() bool { return r.ended || r.reset })
	_ = json.Unmarshal([]byte(r.body), &r.fields) // Bodies that are not JSON leave the fields empty.
	return r
}

func (c *frameClient) awaitStatus(id uint32, status int) {
	c.t.Helper()
	r := c.streams[id]
	if c.readUntil(func() bool { return r.status != 0 || r.reset }); r.status != status {
		c.t.Fatalf("got status %d, want %d", r.status, status)
	}
}

func TestTLSNegotiation(t *testing.T) {
	t.Parallel()
	ts := startTLS(t, func(c *Config, _ *stubs) { c.HeadTimeout = time.Hour })
	// Handshakes that cannot finish hold a slot, but do not delay other clients.
	ts.dialTCP(2)
	blocked := tls.Client(ts.dialTCP(2), &tls.Config{InsecureSkipVerify: true, ServerName: "blocked.test"})
	go func() { _ = blocked.Handshake() }()
	waittest.Until(t, "the handshakes are charged", func() bool { return ts.open.Used() == 2 })
	for _, protocols := range [][]string{nil, {"http/1.1"}} {
		conn := ts.dialTLS(1, protocols...)
		_, _ = io.WriteString(conn, "GET /acme/shop/headers HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
		if got := waitClosed(t, conn); !bytes.Contains(got, []byte("x||true")) {
			t.Errorf("ALPN %q: got %s", protocols, got)
		}
	}
	challenge := ts.dialTLS(1, "acme-tls/1")
	_, _ = io.WriteString(challenge, "GET /status HTTP/1.1\r\nHost: x\r\n\r\n")
	if got := waitClosed(t, challenge); len(got) > 0 {
		t.Errorf("a challenge connection received %s", got)
	}
	if err := ts.Shutdown(t.Context()); err != nil { // Shutdown cancels the pending handshakes.
		t.Error(err)
	}
}

// failingListener returns an error other than net.ErrClosed after it has been closed.
type failingListener struct{ net.Listener }

func (l failingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, io.ErrNoProgress
	}
	return conn, nil
}

func TestServeTLSReportsFailureWhileConnectionsAreOpen(t *testing.T) {
	t.Parallel()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ts, served := &tlsServer{start(t, useStreamingData), t, ln.Addr().String()}, make(chan error, 1)
	go func() { served <- ts.ServeTLS(failingListener{ln}, &tls.Config{Certificates: testCertificates()}) }()
	c := ts.dialHTTP2(1, largeWindow)
	c.awaitStatus(c.get("open"), 200)
	_ = ln.Close()
	waittest.Until(t, "ServeTLS returns", func() bool { return len(served) > 0 })
	if err := <-served; !errors.Is(err, io.ErrNoProgress) {
		t.Errorf("got %v, want the listener's error", err)
	}
}

// TestHTTP2Responses sends the same requests to a node that handles them and to one that forwards
// them.
func TestHTTP2Responses(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"direct", "forwarded"} {
		t.Run(mode, func(t *testing.T) {
			var change func(*Config, *stubs)
			if mode == "forwarded" {
				there := start(t, useStreamingData)
				change = func(_ *Config, p *stubs) {
					p.CheckLocal = func(entity.AppID) error { return errNotHere }
					p.ForwardTargets = func(error) []string { return []string{"other"} }
					p.Dial = func(context.Context, string) (net.Conn, error) { return there.ln.Dial() }
				}
			}
			ts := startTLS(t, change)
			conn := ts.dialTLS(1, "http/1.1")
			_, _ = io.WriteString(conn, "POST /acme/shop/x HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n{}")
			read(t, bufio.NewReader(conn), false).want(t, "HTTP/1.1 over TLS", 200, "")
			c := ts.dialHTTP2(1, largeWindow)
			r := c.result(c.get("headers", "cookie", "a=1", "cookie", "b=2"))
			if want := fmt.Sprint("api.test|a=1; b=2|", mode == "direct"); r.fields["saw"] != want { // The stub peer listens without ServePeers.
				t.Errorf("got %s, want %s", r.body, want)
			}
			if r := c.result(c.get("download/data")); !r.ended || len(r.body) != 300_000 {
				t.Errorf("download: got %d bytes, reset %t", len(r.body), r.reset)
			}
			if r := c.result(c.openBlock(headerBlock("HEAD", "/acme/shop/download/data"), true)); !r.ended || r.body != "" || r.header.Get("Content-Length") != "300000" {
				t.Errorf("HEAD: got %+v", r)
			}
			if r := c.result(c.get("big", "accept-encoding", "gzip")); r.header.Get("Content-Encoding") != "gzip" || !strings.HasPrefix(r.body, "\x1f\x8b") {
				t.Errorf("gzip: got headers %v", r.header)
			}
			if r := c.result(c.get("events/_changes")); !r.ended || r.body != "data: 1\n\n" || r.header.Get("Content-Type") != wire.EventStream {
				t.Errorf("event stream: got %+v", r)
			}
			c.result(c.get("items/_changes")).want(t, "long poll", 200, "")
			c.result(c.get("broken/_changes")).want(t, "failed long poll", 500, "uncaught")
			for _, path := range []string{"short/data", "failing/data", "failing/_changes", "partial/_changes"} {
				// A forwarding node sends an error if the other node fails before its headers.
				if r := c.result(c.get(path)); !r.reset && r.status == 200 {
					t.Errorf("%s: a truncated response looks complete: %+v", path, r)
				}
			}
			id := c.post(7, "expect", "100-continue")
			c.awaitStatus(id, 100)
			_ = c.WriteData(id, true, []byte(`{"a":1}`))
			if r := c.result(id); r.fields["size"] != 7.0 {
				t.Errorf("POST: got %s", r.body)
			}
			id = c.post(100)
			_ = c.WriteData(id, true, []byte(`{"a":1}`))
			c.result(id).want(t, "short body", 400, "bad_request")
			id = c.get("open/_changes")
			c.awaitStatus(id, 200)
			_ = c.WriteRSTStream(id, http2.ErrCodeCancel)
		})
	}
}

func TestHTTP2RejectsInvalidRequests(t *testing.T) {
	t.Parallel()
	c := startTLS(t, nil).dialHTTP2(1, largeWindow)
	c.result(c.get(strings.Repeat("x", 13<<10))).want(t, "long path", 414, "uri_too_long")
	c.result(c.get("x", "x-long", strings.Repeat("x", 20<<10))).want(t, "long header", 431, "headers_too_long")
	c.result(c.post(1<<40, "expect", "100-continue")).want(t, "long body", 413, "request_too_large")
	const path = "/acme/shop/x"
	for name, block := range map[string][]byte{
		"method":            headerBlock("GET /system/database HTTP/1.1", path),
		"space in the path": headerBlock("GET", path+" HTTP/1.1"),
		"authority":         headerBlock("GET", path, ":authority", "a/b c"),
		"second host":       headerBlock("GET", path, "host", "other.test"),
		"signed length":     headerBlock("POST", path, "content-length", "+0"),
		"two types":         headerBlock("POST", path, "content-type", "a/b", "content-type", "c/d"),
	} {
		c.result(c.openBlock(block, true)).want(t, name, 400, "bad_request")
	}
	// net/http rejects these requests itself.
	for name, block := range map[string][]byte{
		"absolute path":       headerBlock("GET", "https://other.test"+path),
		"length without data": headerBlock("POST", path, "content-length", "5"),
		"two lengths":         headerBlock("POST", path, "content-length", "0", "content-length", "5"),
		"chunked":             headerBlock("GET", path, "transfer-encoding", "chunked"),
		"line break":          headerBlock("GET", path, "x", "a\r\nx-trellis-client: 1.2.3.4"),
		"colon in a name":     headerBlock("GET", path, "x: y", "z"),
	} {
		if r := c.result(c.openBlock(block, true)); !r.reset && r.status != 400 {
			t.Errorf("%s: got status %d", name, r.status)
		}
	}
	c.result(c.get("x")).want(t, "valid request", 200, "")
}

func TestHTTP2StreamsAreChargedLikeConnections(t *testing.T) {
	t.Parallel()
	ts := startTLS(t, func(c *Config, _ *stubs) { c.Connections, c.BodyTimeout, c.RequestTimeout = 38, time.Hour, time.Hour })
	c := ts.dialHTTP2(2, largeWindow)
	for range 20 {
		c.awaitStatus(c.get("open"), 200)
		waittest.Until(t, "event streams hold no connection slot", func() bool { return ts.open.Used() == 0 })
	}
	for range 4 { // One client's share is half of the pool.
		c.awaitStatus(c.post(1<<20, "expect", "100-continue"), 100)
	}
	if slots := ts.open.Used(); slots != 4+(connWindow-freeWindow)/slotBytes {
		t.Errorf("got %d slots for 4 requests and their window", slots)
	}
	for name, c := range map[string]*frameClient{"excess stream": c, "excess connection": ts.dialHTTP2(2, largeWindow)} {
		c.result(c.get("x")).want(t, name, 503, "overloaded")
	}
	if r := c.result(c.get("open", "accept", wire.EventStream)); r.status != 200 || r.body != "retry: 5000\n: overloaded\n\n" {
		t.Errorf("excess event stream: got %+v", r)
	}
	var got []byte
	waittest.Until(t, "the server beats its short write timeout", func() bool {
		got = waitClosed(t, ts.dialTLS(2, "http/1.1"))
		return len(got) > 0
	})
	if !bytes.HasPrefix(got, []byte("HTTP/1.1 503 ")) {
		t.Errorf("excess HTTP/1.1 connection: got %s", got)
	}
	other := ts.dialHTTP2(3, largeWindow)
	other.result(other.get("x")).want(t, "another client", 200, "")
}

func TestHTTP2AttackersLeaveSlotsForOthers(t *testing.T) {
	t.Parallel()
	ts := startTLS(t, withoutTimeouts)
	tenant := ts.cfg.Resources.NewBudget(fairshare.Client{}.In(99))
	defer tenant.Close()
	for tenant.TryCharge(1 << 20) {
	}
	long := strings.Repeat("x", 12<<10)
	var attackers []*frameClient
	for host := range byte(30) {
		attackers = append(attackers, ts.dialHTTP2(10+host, largeWindow))
	}
	for len(attackers) > 0 { // Each opens streams until one is rejected.
		attackers = slices.DeleteFunc(attackers, func(c *frameClient) bool {
			r := c.streams[c.openBlock(headerBlock("POST", "/acme/shop/items", "expect", "100-continue"), false)]
			c.readUntil(func() bool { return r.status != 0 || r.reset })
			return r.status != 100
		})
	}
	c := ts.dialHTTP2(2, largeWindow)
	for range 8 {
		c.awaitStatus(c.post(1<<20, "expect", "100-continue", "a", long), 100)
	}
	c.result(c.get("x", "a", long)).want(t, "another address", 200, "")
}

func TestRejectedStreamsAreLimited(t *testing.T) {
	t.Parallel()
	ts := startTLS(t, func(c *Config, p *stubs) {
		withoutTimeouts(c, p)
		c.Connections, c.HeadTimeout = 2, 2*time.Second
	})
	c := ts.dialHTTP2(2, 0)
	for range maxBacklog + 3 {
		r := c.streams[c.get("x")]
		if c.tryReadUntil(func() bool { return r.status != 0 }) != nil {
			return
		}
	}
	t.Error("the server holds more unread overload responses than its backlog allows")
}

func TestRequestsThatAwaitBodiesHoldNoSlot(t *testing.T) {
	const requests = 20
	var entered atomic.Int32
	ts := startTLS(t, func(c *Config, p *stubs) {
		c.Handlers, c.BodyTimeout = 38, time.Hour
		setData(p, func(req *wire.Request) (*wire.Response, error) {
			entered.Add(1)
			_, err := req.Body()
			return req.Entities("/data"), err
		})
	})
	c := ts.dialHTTP2(1, 1<<20)
	for range requests {
		c.post(2)
	}
	waittest.Until(t, "all handlers await their bodies", func() bool {
		return entered.Load() == requests && ts.limits.Running.Stats().Running == 0
	})
	c.awaitStatus(c.get("/acme/shop/a"), 200)
}

// TestHTTP2BodiesDoNotBlockEachOther sends more bodies than the pool can process at a time. If they
// waited unread, they would fill the connection's window.
func TestHTTP2BodiesDoNotBlockEachOther(t *testing.T) {
	ts := startTLS(t, func(c *Config, p *stubs) {
		c.Resources = fairshare.NewResources(64<<20, nil)
		setData(p, func(req *wire.Request) (*wire.Response, error) {
			_ = req.LimitBody(1 << 20) // Body returns the same error.
			_, err := req.Body()
			return wire.Management("read"), err
		})
	})
	conn, err := new(http2.Transport).NewClientConn(ts.dialTLS(1, "h2")) //nolint:staticcheck // the replacement cannot use an open connection
	if err != nil {
		t.Fatal(err)
	}
	var requests sync.WaitGroup
	for range 16 {
		requests.Go(func() {
			req := httptest.NewRequestWithContext(t.Context(), "POST", "https://localhost/acme/shop/items", bytes.NewReader(make([]byte, 1<<20)))
			resp, err := conn.RoundTrip(req)
			if err != nil || resp.Body.Close() != nil || resp.StatusCode != 200 {
				t.Errorf("got %v and the error %v", resp, err)
			}
		})
	}
	requests.Wait()
}

func TestHTTP2Timeouts(t *testing.T) {
	t.Parallel()
	const short = 50 * time.Millisecond
	// A stalled machine can make a short timeout fail the setup, so each case shortens only one.
	t.Run("body", func(t *testing.T) {
		c := startTLS(t, func(c *Config, _ *stubs) { c.BodyTimeout = short }).dialHTTP2(1, largeWindow)
		c.result(c.post(10)).want(t, "stalled body", 408, "request_timeout")
		c.result(c.get("x")).want(t, "next request", 200, "")
	})
	t.Run("zero window", func(t *testing.T) {
		ts := startTLS(t, func(c *Config, _ *stubs) { c.WriteTimeout = time.Second })
		c := ts.dialHTTP2(2, 0)
		for _, id := range []uint32{c.get("x"), c.get("big"), c.get("download")} {
			r := c.streams[id]
			if err := c.tryReadUntil(func() bool { return r.ended || r.reset }); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
				return // The machine stalled, so the same timeout has closed the connection.
			}
			if !r.reset {
				t.Errorf("stream %d was not reset", id)
			}
		}
		waittest.Until(t, "the streams are released", func() bool { return ts.open.Used() <= 1 && ts.cfg.Resources.Memory.Used() == 0 })
	})
	t.Run("handshake", func(t *testing.T) {
		waitClosed(t, startTLS(t, func(c *Config, _ *stubs) { c.HeadTimeout = short }).dialTCP(1))
	})
	t.Run("idle", func(t *testing.T) {
		c := startTLS(t, func(c *Config, _ *stubs) { c.IdleTimeout = short }).dialHTTP2(1, largeWindow)
		c.readUntil(func() bool { return c.goAway })
	})
	t.Run("preface and header block", func(t *testing.T) {
		for _, sent := range []string{"PRI", http2.ClientPreface + "\x00\x00\x01\x01\x00\x00\x00\x00\x01\x82"} {
			near, far := net.Pipe()
			go func() { _, _ = io.WriteString(near, sent) }()
			g := newFrameGuard(far, testBacklog(), short, nil)
			if _, err := io.ReadAll(g); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("after %q: got %v, want a timeout", sent, err)
			}
			_ = g.Close()
		}
	})
}

func TestHTTP2FloodsCloseOnlyTheirConnection(t *testing.T) {
	t.Parallel()
	ts := startTLS(t, func(c *Config, _ *stubs) {
		c.HeadTimeout, c.BodyTimeout, c.IdleTimeout = time.Hour, time.Hour, time.Hour
	})
	// The bomb stores a header of 3 KB in the dynamic table, and then refers to it 8,000 times.
	var bomb bytes.Buffer
	bomb.Write(headerBlock("GET", "/status"))
	for enc := hpack.NewEncoder(&bomb); bomb.Len() < 11_000; {
		_ = enc.WriteField(hpack.HeaderField{Name: "x", Value: strings.Repeat("~", 3000)})
	}
	victim := ts.dialHTTP2(3, largeWindow)
	for name, send := range map[string]func(*frameClient){
		"PING":          func(c *frameClient) { _ = c.WritePing(false, [8]byte{}) },
		"SETTINGS":      func(c *frameClient) { _ = c.WriteSettings() },
		"WINDOW_UPDATE": func(c *frameClient) { _ = c.WriteWindowUpdate(0, 1) },
		"HPACK bomb":    func(c *frameClient) { c.openBlock(bomb.Bytes(), true) },
		"rapid reset":   func(c *frameClient) { _ = c.WriteRSTStream(c.post(10), http2.ErrCodeCancel) },
		"padding": func(c *frameClient) {
			if c.nextID == 1 {
				c.post(10)
			}
			_ = c.WriteDataPadded(1, false, nil, []byte{})
		},
		"DATA for a closed stream": func(c *frameClient) {
			if c.nextID == 1 {
				_ = c.WriteRSTStream(c.post(10), http2.ErrCodeCancel)
				c.post(10)
			}
			_ = c.WriteData(1, false, []byte{0})
		},
		"CONTINUATION": func(c *frameClient) {
			if c.nextID == 1 {
				c.nextID = 3
				_ = c.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: headerBlock("GET", "/status")})
			}
			_ = c.WriteContinuation(1, false, nil)
		},
	} {
		t.Log(name)
		c := ts.dialHTTP2(2, largeWindow)
		var closed atomic.Bool
		var attacker sync.WaitGroup
		attacker.Go(func() {
			for !closed.Load() {
				send(c)
			}
		})
		func() {
			defer attacker.Wait()
			defer c.conn.Close() // This interrupts the attacker.
			defer closed.Store(true)
			victim.result(victim.get("x")).want(t, "request during the flood", 200, "")
			waitClosed(t, c.conn) // The attacker reads all responses, so no queue overflows.
		}()
	}
	// A client that completes its requests may send any number of frames.
	for range maxFrameCredit / 4 {
		for range 5 {
			_ = victim.WriteWindowUpdate(0, 1)
		}
		victim.result(victim.get("x")).want(t, "request after the floods", 200, "")
	}
}

// TestHTTP2LimitsStreamsOutsideTheHandler blocks the responses that net/http sends itself.
func TestHTTP2LimitsStreamsOutsideTheHandler(t *testing.T) {
	t.Parallel()
	invalid := headerBlock("POST", "/acme/shop/items", "connection", "close")
	for name, send := range map[string]func(*frameClient){
		"streams": func(c *frameClient) {
			for range maxBacklog + 1 {
				c.openBlock(invalid, true)
			}
		},
		"body": func(c *frameClient) {
			id := c.openBlock(invalid, false)
			for range freeWindow/maxFrameBytes + 1 {
				_ = c.WriteData(id, false, make([]byte, maxFrameBytes))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ts := startTLS(t, func(c *Config, _ *stubs) { c.HeadTimeout, c.IdleTimeout = time.Second, time.Hour })
			var conn *tls.Conn
			waittest.Until(t, "a handshake beats the short timeout", func() bool {
				conn = tls.Client(ts.dialTCP(2), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
				return conn.Handshake() == nil
			})
			send(newFrameClient(t, conn, 0))
			waitClosed(t, conn)
		})
	}
	t.Run("event stream", func(t *testing.T) {
		ts := startTLS(t, withoutTimeouts)
		c := ts.dialHTTP2(1, 0)
		c.awaitStatus(c.get("open"), 200)
		waittest.Until(t, "the connection has no slot", func() bool { return ts.open.Used() == 0 })
		c.openBlock(invalid, false)
		waittest.Until(t, "the invalid stream has a slot", func() bool { return ts.open.Used() == 1 })
	})
	t.Run("accepted responses", func(t *testing.T) {
		c := startTLS(t, nil).dialHTTP2(1, largeWindow)
		c.awaitStatus(c.get("open"), 200)
		var ids []uint32
		for range 3 * maxBacklog {
			ids = append(ids, c.openBlock(invalid, true), c.get("x", "x: y", "z"), c.get("x"), c.openBlock(headerBlock("HEAD", "/acme/shop/x"), true))
			_ = c.WriteRSTStream(c.post(10), http2.ErrCodeCancel)
		}
		for _, id := range ids {
			c.result(id)
		}
		c.result(c.get("x")).want(t, "valid request", 200, "")
	})
}

func TestHTTP2DrainAndShutdown(t *testing.T) {
	t.Parallel()
	ts := startTLS(t, nil)
	early := ts.dialHTTP2(1, largeWindow)
	first := early.post(2, "expect", "100-continue")
	early.awaitStatus(first, 100)
	ts.Drain()
	early.readUntil(func() bool { return early.goAway })

	late := ts.dialHTTP2(1, largeWindow)
	late.awaitStatus(late.get("open"), 200) // An event stream must not block the shutdown.
	second := late.post(2, "expect", "100-continue")
	if late.awaitStatus(second, 100); late.goAway {
		t.Error("a connection that was opened during Drain received GOAWAY before Shutdown")
	}
	// This request delays closeGrace until the other responses have arrived.
	pending := late.post(2, "expect", "100-continue")
	late.awaitStatus(pending, 100)
	stopped := make(chan error, 1)
	go func() { stopped <- ts.Shutdown(t.Context()) }()
	late.readUntil(func() bool { return late.goAway })
	for c, id := range map[*frameClient]uint32{early: first, late: second} {
		_ = c.WriteData(id, true, []byte("{}"))
		c.result(id).want(t, "request in progress", 200, "")
	}
	_ = late.WriteRSTStream(pending, http2.ErrCodeCancel)
	if err := <-stopped; err != nil {
		t.Error(err)
	}
	waitClosed(t, late.conn)
}

// FuzzConvertRequest verifies that an accepted HTTP/2 request is forwarded as exactly one HTTP/1.1
// request with the same method, target and host.
func FuzzConvertRequest(f *testing.F) {
	f.Add("GET", "/a?b", "api.test", "x-test", "value")
	f.Add("POST", "/a", "api.test:1", "transfer-encoding", "chunked")
	f.Add("GET /b", "/a HTTP/1.1", "a b", "x", "a\r\n\r\nGET / HTTP/1.1")
	f.Add("PUT", "/", "x", "content-length", "5")
	f.Fuzz(func(t *testing.T, method, target, host, name, value string) {
		var req, forwarded fasthttp.Request
		r := &http.Request{Method: method, RequestURI: target, Host: host, Header: http.Header{http.CanonicalHeaderKey(name): {value}}}
		if _, err := convertRequest(&req, r, 1024); err != nil {
			return
		}
		text := bufio.NewReader(bytes.NewReader(req.Header.Header()))
		err := forwarded.Read(text)
		h := &forwarded.Header
		if err != nil || text.Buffered() > 0 || ambiguous(h) || string(h.Method()) != method || string(h.RequestURI()) != target || string(h.Host()) != host {
			t.Errorf("forwarded as %q (error: %v)", req.Header.Header(), err)
		}
	})
}

// FuzzFrameGuard verifies that the guard's state does not depend on how the input is split.
func FuzzFrameGuard(f *testing.F) {
	f.Add([]byte("\x00\x00\x01\x01\x00\x00\x00\x00\x01\x82\x00\x00\x00\x09\x04\x00\x00\x00\x01"))
	f.Fuzz(func(t *testing.T, frames []byte) {
		input := append([]byte(http2.ClientPreface), frames...)
		whole, split := newFrameGuard(nil, testBacklog(), 0, nil), newFrameGuard(nil, testBacklog(), 0, nil)
		ok := whole.scan(input)
		for i := range input {
			ok = ok && split.scan(input[i:i+1])
		}
		if ok && (whole.skip != split.skip || whole.filled != split.filled || whole.inBlock != split.inBlock) {
			t.Errorf("got %+v and %+v", whole, split)
		}
	})
}
