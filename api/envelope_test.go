package api

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestForwardedRequestsAreAuthenticated(t *testing.T) {
	key, otherKey := auth.Key{1}, auth.Key{2}
	future := time.Now().Add(time.Hour).UnixMilli()
	for _, e := range []envelope{
		{actionOf: shopID},
		{actionOf: shopID, address: netip.MustParseAddr("192.0.2.1"), secure: true},
		{actionOf: shopID, address: netip.MustParseAddr("fe80::1"), site: true, mutation: entity.NewID(), repeated: true, sent: future},
	} {
		sign := func(key auth.Key, method, target string) string { return e.sign(key, []byte(method), []byte(target)) }
		valid := sign(key, "GET", "/")
		admit := func(value string) (envelope, error) {
			var h fasthttp.RequestHeader
			h.Set(envelopeHeader, value)
			return (&Parts{EnvelopeKey: key}).admitForwarded(&h)
		}
		if got, err := admit(valid); err != nil || got != e {
			t.Errorf("got %+v, %v; want %+v", got, err, e)
		}
		for name, value := range map[string]string{
			"nothing":       "",
			"other key":     sign(otherKey, "GET", "/"),
			"other method":  sign(key, "PUT", "/"),
			"other target":  sign(key, "GET", "/?a"),
			"changed field": valid[:54] + "----" + valid[58:],
			"truncated":     valid[:40],
		} {
			if got, err := admit(value); !fault.Is(err, fault.BadRequest) || got != (envelope{}) {
				t.Errorf("%s: got %+v, %v; want a rejection", name, got, err)
			}
		}
	}
}

func TestExpiredMutationIsDeclined(t *testing.T) {
	var p Parts
	var h fasthttp.RequestHeader
	e := envelope{mutation: entity.NewID(), sent: time.Now().Add(-2 * maxMutationAge).UnixMilli()}
	h.Set(envelopeHeader, e.sign(p.EnvelopeKey, h.Method(), h.RequestURI()))
	if _, err := p.admitForwarded(&h); !fault.Is(err, fault.NoReplica) {
		t.Errorf("got %v, want %s", err, fault.NoReplica)
	}
}

// scriptedConn is a connection from scriptedAddr that has a fixed input.
type scriptedConn struct {
	io.Writer
	input   io.Reader
	wasRead atomic.Bool
}

var scriptedAddr = netip.MustParseAddrPort("198.51.100.7:1")

func (c *scriptedConn) Read(p []byte) (int, error)     { c.wasRead.Store(true); return c.input.Read(p) }
func (*scriptedConn) Close() error                     { return nil }
func (*scriptedConn) LocalAddr() net.Addr              { return &net.TCPAddr{} }
func (*scriptedConn) RemoteAddr() net.Addr             { return net.TCPAddrFromAddrPort(scriptedAddr) }
func (*scriptedConn) SetDeadline(time.Time) error      { return nil }
func (*scriptedConn) SetReadDeadline(time.Time) error  { return nil }
func (*scriptedConn) SetWriteDeadline(time.Time) error { return nil }

// serveBytes passes each request in the input to handle.
func serveBytes(input io.Reader, headerBytes int, handle fasthttp.RequestHandler) {
	server := fasthttp.Server{
		Handler: handle, ReadBufferSize: headerBytes, StreamRequestBody: true, DisablePreParseMultipartForm: true,
		KeepHijackedConns: true, Logger: connLogger{slog.New(slog.DiscardHandler)},
	}
	_ = server.ServeConn(&scriptedConn{Writer: io.Discard, input: input}) // The input may be malformed.
}

// forwardAttempt is what a node intended to send to another node, and what it sent.
type forwardAttempt struct {
	request  string // result of describeRequest
	mutation entity.ID
	conn     scriptedConn
	sent     bytes.Buffer
}

func describeRequest(req *wire.Request) string {
	return fmt.Sprintf("%s %q %q %q", req.Verb(), strings.TrimLeft(req.Path(), "/"), req.RawQuery(), req.Header("Authorization"))
}

// FuzzForwarding sends arbitrary bytes to a node that forwards every request. Each attempt must
// arrive as exactly one request, with the envelope that the node intended.
func FuzzForwarding(f *testing.F) {
	const smuggled = "POST /meters HTTP/1.1\r\nHost: a\r\n\r\n"
	const forged = "Host: a\r\nx-trellis-envelope: AAAA\r\n"
	for _, line := range []string{"GET /a/b/_changes", "GET //a/..%2fmeters?x=://#y", "PUT http://b/a/b/data", "POST /acme/shop/_functions/f"} {
		for _, rest := range []string{
			"Connection: X-Trellis-Envelope, Authorization\r\nAuthorization: a\r\nUpgrade: h2c\r\n\r\n" + smuggled,
			fmt.Sprintf("Expect: 100-continue\r\nContent-Length: %d\r\n\r\n%s", len(smuggled), smuggled),
			fmt.Sprintf("Transfer-Encoding: chunked\r\nTrailer: X-Trellis-Envelope\r\n\r\n%x\r\n%s\r\n0\r\nX-Trellis-Envelope: AAAA\r\n\r\n", len(smuggled), smuggled),
		} {
			for _, readsBody := range []bool{false, true} {
				f.Add(line+" HTTP/1.1\r\n"+forged+rest, readsBody)
			}
		}
	}
	parts := stubParts()
	parts.ForwardTargets = func(error) []string { return []string{"other"} }
	s, err := New(DefaultConfig(), parts.parts(), slog.New(slog.DiscardHandler))
	if err != nil {
		f.Fatal(err)
	}
	defer s.Shutdown(f.Context())
	var current *wire.Request
	var attempts []*forwardAttempt
	parts.Dial = func(context.Context, string) (net.Conn, error) {
		a := &forwardAttempt{request: describeRequest(current), mutation: current.Mutation.ID}
		a.conn.Writer, a.conn.input = &a.sent, strings.NewReader("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
		attempts = append(attempts, a)
		return &a.conn, nil
	}
	f.Fuzz(func(t *testing.T, input string, readsBody bool) {
		attempts = nil
		parts.Authenticate = func(req *wire.Request, _ directory.Credentials) error {
			if current = req; readsBody {
				_, _ = req.Body() // Forwarding reports the error.
			}
			return errNotHere
		}
		serveBytes(strings.NewReader(input), 4<<10, s.serve)
		if len(attempts) == 0 && strings.HasPrefix(t.Name(), "FuzzForwarding/seed#") {
			t.Error("the seed was not forwarded")
		}
		for _, a := range attempts {
			a.check(t, s)
		}
	})
}

// check parses the sent bytes as the receiving node would.
func (a *forwardAttempt) check(t *testing.T, s *Server) {
	parts, sent, arrived := s.parts.Load(), a.sent.String(), 0
	serveBytes(&a.sent, 16<<10, func(fh *fasthttp.RequestCtx) {
		arrived++
		h := &fh.Request.Header
		got, ok := parseEnvelope(parts.EnvelopeKey, h)
		got.mayForward = false // It depends on the request's size and route.
		if want := (envelope{address: scriptedAddr.Addr(), mutation: a.mutation, sent: got.sent}); !ok || got != want {
			t.Errorf("got the envelope %+v, want %+v, in %q", got, want, sent)
		}
		_ = fh.Request.BodyWriteTo(io.Discard) // The client's body may be incomplete.
		if ambiguous(h) || len(h.PeekTrailerKeys())+len(h.Peek("Upgrade"))+len(h.Peek("Expect")) > 0 || len(h.PeekAll(envelopeHeader)) != 1 {
			t.Errorf("the client's framing or internal headers were forwarded in %q", sent)
		}
		req, _ := wire.NewRequest(t.Context(), fh, &s.limits)
		defer req.Abandon()
		if got := describeRequest(req); got != a.request {
			t.Errorf("got the request %s, want %s", got, a.request)
		}
	})
	// The sender reads a response only after it has sent the whole request.
	if arrived > 1 || arrived == 0 && a.conn.wasRead.Load() {
		t.Errorf("%d requests arrived in %q", arrived, sent)
	}
}
