package api

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	uploadsPath = "/acme/shop/clips/_uploads"
	uploadPath  = uploadsPath + "/7"
	tusLine     = "Tus-Resumable: 1.0.0\r\n"
	patchLines  = tusLine + "Content-Type: application/offset+octet-stream\r\nUpload-Offset: 0\r\n"
)

func addUploadRoutes(p *stubs, handle wire.Handler) {
	const path, flags = route.InApp + "/{collection}/_uploads", route.ReserveExact | route.AppTraffic | route.Upload
	p.Routes = append(p.Routes, stubRoute("POST "+path, flags, handle), stubRoute("GET,PATCH,DELETE "+path+"/{upload}", flags, handle))
}

// uploadCounter is a handler that counts the bytes of each body as they arrive.
type uploadCounter struct{ received, failed atomic.Int64 }

func (c *uploadCounter) Write(p []byte) (int, error) {
	c.received.Add(int64(len(p)))
	return len(p), nil
}

// handle describes the request in the response header Seen.
func (c *uploadCounter) handle(req *wire.Request) (*wire.Response, error) {
	if code := req.Query("fail"); code != "" {
		return nil, fault.New(fault.Code(code), "injected failure")
	}
	body, err := req.Upload(wire.UploadAny)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	n, err := io.Copy(c, body)
	if err != nil {
		c.failed.Add(1)
		return nil, err
	}
	req.SetResponseHeader("Seen", fmt.Sprintf("%s head=%t bytes=%d %s", req.Method(), req.Head(), n, req.BaseURL()))
	return wire.Management("upload"), nil
}

// forwardsUploads makes a node forward all requests for applications to the peer named "other".
func (peers testPeers) forwardsUploads(t *testing.T) *testServer {
	t.Helper()
	return start(t, func(_ *Config, p *stubs) {
		addUploadRoutes(p, alwaysNotHere)
		p.CheckLocal = func(entity.AppID) error { return errNotHere }
		p.ForwardTargets = func(error) []string { return []string{"other"} }
		p.Dial = peers.dial
	})
}

// testUploadServers runs a test against a node that handles uploads, and one that forwards them.
func testUploadServers(t *testing.T, test func(*testing.T, *testServer, *uploadCounter)) {
	t.Run("direct", func(t *testing.T) {
		c := new(uploadCounter)
		test(t, start(t, func(_ *Config, p *stubs) { addUploadRoutes(p, c.handle) }), c)
	})
	t.Run("forwarded", func(t *testing.T) {
		c, peers := new(uploadCounter), testPeers{}
		peers.add(t, "other", func(p *stubs) { addUploadRoutes(p, c.handle) })
		test(t, peers.forwardsUploads(t), c)
	})
}

func TestResumableMethods(t *testing.T) {
	t.Parallel()
	testUploadServers(t, func(t *testing.T, ts *testServer, _ *uploadCounter) {
		const override = "X-HTTP-Method-Override: "
		for _, tc := range []struct {
			method, path, headers string
			size, status          int
			seen                  string
		}{
			{"POST", uploadsPath, tusLine, 0, 200, "POST head=false"},
			{"HEAD", uploadPath, tusLine, 0, 200, "GET head=true"},
			{"PATCH", uploadPath, patchLines, 0, 200, "PATCH head=false"},
			{"PATCH", uploadPath, patchLines, 1, 200, "PATCH head=false"},
			{"PATCH", uploadPath, patchLines, 12 << 20, 200, "PATCH head=false"},
			{"POST", uploadPath, patchLines + override + "PATCH\r\n", 1 << 20, 200, "PATCH head=false"},
			{"POST", uploadPath, tusLine + override + "HEAD\r\n", 0, 200, "GET head=true"},
			{"POST", uploadPath, tusLine + override + "delete\r\n", 0, 200, "DELETE head=false"},
			{"POST", uploadPath, tusLine + override + "PUT\r\n", 0, 400, ""},
			{"POST", uploadPath, tusLine + override + "HEAD\r\n" + override + "DELETE\r\n", 0, 400, ""},
			{"GET", uploadPath, tusLine + override + "DELETE\r\n", 0, 400, ""},
			{"POST", uploadsPath, patchLines, 1, 400, ""},
			{"PATCH", uploadPath, patchLines + "Content-Range: bytes 0-0/2\r\n", 1, 400, ""},
			{"PATCH", uploadPath, patchLines + "Content-Length: 2000000000\r\n", 0, 413, ""},
			{"PATCH", uploadsPath, patchLines, 1, 405, ""},
			{"PATCH", "/acme/shop/clips/a/_uploads/7", patchLines, 1, 405, ""},
			{"POST", "/acme/shop/clips/a/_uploads/7", override + "DELETE\r\n", 0, 400, ""},
			{"PATCH", "/acme/unknown/clips/_uploads/7", patchLines, 1 << 20, 404, ""},
			{"GET", uploadsPath, "", 0, 200, ""}, // This reads an entity named _uploads.
			{"HEAD", uploadPath + "?fail=" + string(fault.TooManyRequests), tusLine, 0, 423, ""},
			{"HEAD", uploadPath + "?fail=" + string(fault.Uncaught), tusLine, 0, 423, ""},
			{"POST", uploadPath + "?fail=" + string(fault.NoQuorum), tusLine + override + "HEAD\r\n", 0, 423, ""},
			{"HEAD", uploadPath + "?fail=" + string(fault.NoQuorum), "", 0, 503, ""},
			{"PATCH", uploadPath + "?fail=" + string(fault.NoQuorum), patchLines, 1, 503, ""},
			{"HEAD", uploadPath, tusLine + "Authorization: Bearer wrong\r\n", 0, 401, ""},
		} {
			got := ts.send(t, tc.method, tc.path, tc.headers, strings.Repeat("x", tc.size))
			if tc.seen != "" {
				tc.seen += fmt.Sprintf(" bytes=%d http://api.test", tc.size)
			}
			exposed := got.header.Get("Access-Control-Expose-Headers")
			hasHeaders := got.header.Get(wire.TusHeader) == wire.TusVersion && strings.Count(exposed, wire.OffsetHeader) == 1
			if got.status != tc.status || got.header.Get("Seen") != tc.seen || !hasHeaders {
				t.Errorf("%+v: got %d %v %s", tc, got.status, got.header, got.body)
			}
		}
		ts.send(t, "PATCH", "/acme/shop/clips/7", "", "{}").want(t, "PATCH of an entity", 405, string(fault.NotAllowed))
		ts.send(t, "POST", "/acme/shop/clips/7", override+"DELETE\r\n", "{}").want(t, "override for an entity", 400, string(fault.IllegalArgument))
	})
}

func TestResumableDiscovery(t *testing.T) {
	t.Parallel()
	ts := start(t, func(_ *Config, p *stubs) { addUploadRoutes(p, alwaysNotHere) })
	got := ts.send(t, "OPTIONS", uploadPath, "Origin: https://app.test\r\nAccess-Control-Request-Method: PATCH\r\nAccess-Control-Request-Headers: upload-offset\r\n", "")
	for name, want := range map[string]string{
		"Tus-Version": "1.0.0", "Tus-Extension": "creation,expiration,termination", "Tus-Max-Size": strconv.Itoa(1 << 29),
		"Access-Control-Allow-Methods": "PATCH", "Access-Control-Allow-Headers": "upload-offset",
	} {
		if got.status != http.StatusNoContent || got.header.Get(name) != want {
			t.Errorf("got status %d and %s %q, want 204 and %q", got.status, name, got.header.Get(name), want)
		}
	}
	core := start(t, func(*Config, *stubs) {})
	if got := core.send(t, "OPTIONS", uploadsPath, "", ""); got.header.Get(wire.TusHeader) != "" {
		t.Error("a server without resumable uploads offers them")
	}
}

func TestResumableHeadIsLockedWhileUnavailable(t *testing.T) {
	t.Parallel()
	for name, ts := range map[string]*testServer{
		"unreachable peer": testPeers{}.forwardsUploads(t),
		"starting": start(t, func(_ *Config, p *stubs) {
			addUploadRoutes(p, alwaysNotHere)
			p.Starting = true
		}),
	} {
		if got := ts.send(t, "HEAD", uploadPath, tusLine, ""); got.status != http.StatusLocked {
			t.Errorf("%s: got status %d, want 423", name, got.status)
		}
	}
	full := start(t, func(c *Config, _ *stubs) { c.Connections = 1 })
	waittest.Until(t, "a request above the connection limit gets status 423", func() bool {
		full.dial(t) // The idle connection takes the only slot.
		conn := full.dial(t)
		_, _ = io.WriteString(conn, "HEAD "+uploadPath+" HTTP/1.1\r\nHost: api.test\r\n"+tusLine+"\r\n") // The server may not wait.
		return read(t, bufio.NewReader(conn), true).status == http.StatusLocked
	})
}

// TestResumableChunksAfterContinue sends requests as the Java client does, over one connection.
func TestResumableChunksAfterContinue(t *testing.T) {
	t.Parallel()
	testUploadServers(t, func(t *testing.T, ts *testServer, _ *uploadCounter) {
		conn := ts.dial(t)
		responses := bufio.NewReader(conn)
		for _, body := range [][2]string{{"Content-Length: 5", "hello"}, {"Transfer-Encoding: chunked", "2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n"}, {"Content-Length: 5", "hello"}} {
			fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: api.test\r\n%sX-HTTP-Method-Override: PATCH\r\nExpect: 100-continue\r\n%s\r\n\r\n", uploadPath, patchLines, body[0])
			if got := read(t, responses, false); got.status != http.StatusContinue {
				t.Fatalf("got status %d, want 100", got.status)
			}
			fmt.Fprint(conn, body[1])
			if got := read(t, responses, false); !strings.HasPrefix(got.header.Get("Seen"), "PATCH head=false bytes=5 ") {
				t.Errorf("%s: got %d %v", body[0], got.status, got.header)
			}
		}
	})
}

// TestResumableBodyArrivesImmediately verifies that no buffer holds back the bytes of a request
// that stalls and then breaks.
func TestResumableBodyArrivesImmediately(t *testing.T) {
	t.Parallel()
	testUploadServers(t, func(t *testing.T, ts *testServer, c *uploadCounter) {
		for i, framing := range []string{"Content-Length: 200\r\n\r\n", "Content-Length: 2000000\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\nfff\r\n"} {
			conn := ts.dial(t)
			fmt.Fprintf(conn, "PATCH %s HTTP/1.1\r\nHost: api.test\r\n%s%s%s", uploadPath, patchLines, framing, strings.Repeat("x", 100))
			waittest.Until(t, "the handler has the bytes", func() bool { return c.received.Load() == int64(100*(i+1)) })
			if err := conn.Close(); err != nil {
				t.Fatal(err)
			}
			waittest.Until(t, "the handler gets an error", func() bool { return c.failed.Load() == int64(i+1) })
		}
	})
}

func TestResumableBodyOutlivesHTTP2Connection(t *testing.T) {
	t.Parallel()
	c := new(uploadCounter)
	started := make(chan struct{})
	ts := startTLS(t, func(_ *Config, p *stubs) {
		addUploadRoutes(p, func(req *wire.Request) (*wire.Response, error) {
			close(started)
			<-t.Context().Done() // Read only after the connection has closed.
			return c.handle(req)
		})
	})
	t.Cleanup(func() {
		waittest.Until(t, "the handler gets an error", func() bool { return c.failed.Load() == 1 })
		if got := c.received.Load(); got != 1000 {
			t.Errorf("the handler got %d bytes, want 1000", got)
		}
	})
	conn := ts.dialTLS(1, "h2")
	client := newFrameClient(t, conn, largeWindow)
	id := client.openBlock(headerBlock("PATCH", uploadPath, "upload-offset", "0", "content-length", "2000"), false)
	<-started
	if err := client.WriteData(id, false, make([]byte, 1000)); err != nil {
		t.Fatal(err)
	}
	if err := conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the connection is closed", func() bool { return ts.http2.conns.Load() == 0 })
}

// FuzzMethodOverride verifies that only a POST to a resumable upload can change its method, and
// that no other path accepts PATCH.
func FuzzMethodOverride(f *testing.F) {
	f.Add("POST", uploadPath, "patch")
	f.Add("PATCH", "/acme/shop/_functions/_uploads/7", "HEAD")
	f.Fuzz(func(t *testing.T, method, target, override string) {
		var h fasthttp.RequestHeader
		h.SetMethod(method)
		h.SetRequestURI(target)
		h.Set("X-HTTP-Method-Override", override)
		routed, segments := wire.Target(&h)
		isResumable := wire.MayBeResumable(segments)
		if routed == "PATCH" && !isResumable {
			t.Error("another path accepts PATCH")
		}
		if verb := wire.Verb(&h); verb != string(h.Method()) && !(h.IsPost() && isResumable) {
			t.Errorf("the method changed to %s", verb)
		}
	})
}
