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

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

func TestForwardedRequestsAreAuthenticated(t *testing.T) {
	key, oldKey := auth.Key{1}, auth.Key{2}
	future := time.Now().Add(time.Hour).UnixMilli()
	for _, e := range []envelope{
		{actionOf: shopID},
		{actionOf: shopID, address: netip.MustParseAddr("192.0.2.1"), secure: true},
		{actionOf: shopID, address: netip.MustParseAddr("fe80::1"), site: true, mutation: entity.NewID(), repeated: true, sent: future},
	} {
		sign := func(key auth.Key, method, target string) string { return e.sign(key, []byte(method), []byte(target)) }
		valid, old := sign(key, "GET", "/"), oldClientValue(oldKey, &e)
		for name, c := range map[string]struct {
			envelope, client string
			validUntil       uint32 // last protocol that accepts the request
		}{
			"envelope":                    {valid, "", 12},
			"envelope takes precedence":   {valid, "198.51.100.1", 12},
			"old headers":                 {"", old, 11},
			"old node relays a forgery":   {new(envelope).sign(oldKey, []byte("GET"), []byte("/")), old, 11},
			"nothing":                     {},
			"key from a backup":           {envelope: sign(oldKey, "GET", "/")},
			"other method":                {envelope: sign(key, "PUT", "/")},
			"other target":                {envelope: sign(key, "GET", "/?a")},
			"changed field":               {envelope: valid[:54] + "----" + valid[58:]},
			"truncated":                   {envelope: valid[:40]},
			"old action without a MAC":    {client: "192.0.2.1;" + shopID.String()},
			"old action with another key": {client: oldClientValue(key, &e)},
			"old action of another app":   {client: strings.Replace(old, shopID.String(), entity.NewID().String(), 1)},
			"truncated old action":        {client: old[:len(old)-1]},
		} {
			var h fasthttp.RequestHeader
			setOldHeaders(oldKey, &h, &e)
			h.Set(clientHeader, c.client)
			h.Set(envelopeHeader, c.envelope)
			for _, protocol := range []uint32{11, 12} {
				p := Parts{EnvelopeKey: key, ActionKey: oldKey, Protocol: func() uint32 { return protocol }}
				got, err := p.admitForwarded(&h)
				if protocol <= c.validUntil && (err != nil || got != e) {
					t.Errorf("%s, protocol %d: got %+v, %v; want %+v", name, protocol, got, err, e)
				}
				if protocol > c.validUntil && (!fault.Is(err, fault.BadRequest) || got != envelope{}) {
					t.Errorf("%s, protocol %d: got %+v, %v; want a rejection", name, protocol, got, err)
				}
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
	const forged = "Host: a\r\nx-trellis-envelope: AAAA\r\nX-Trellis-Client: 192.0.2.1\r\nX-TRELLIS-SITE: true\r\nX-Trellis-Secure: true\r\n" +
		"X-Trellis-Mutation: 2a7d31e4-5c31-41ee-8c99-0242ac120002 true 1\r\n"
	for _, line := range []string{"GET /a/b/_changes", "GET //a/..%2fmeters?x=://#y", "PUT http://b/a/b/data", "POST /acme/shop/_functions/f"} {
		for _, rest := range []string{
			"Connection: X-Trellis-Envelope, Authorization\r\nAuthorization: a\r\nUpgrade: h2c\r\n\r\n" + smuggled,
			fmt.Sprintf("Expect: 100-continue\r\nContent-Length: %d\r\n\r\n%s", len(smuggled), smuggled),
			fmt.Sprintf("Transfer-Encoding: chunked\r\nTrailer: X-Trellis-Envelope\r\n\r\n%x\r\n%s\r\n0\r\nX-Trellis-Client: ::1\r\n\r\n", len(smuggled), smuggled),
		} {
			for mode := range 4 {
				f.Add(line+" HTTP/1.1\r\n"+forged+rest, mode&1 != 0, mode&2 != 0)
			}
		}
	}
	s, err := New(DefaultConfig(), stubParts(), slog.New(slog.DiscardHandler))
	if err != nil {
		f.Fatal(err)
	}
	defer s.Shutdown(f.Context())
	var current *wire.Request
	var attempts []*forwardAttempt
	parts := s.parts.Load()
	parts.ForwardTargets = func(error) []string { return []string{"other"} }
	parts.Dial = func(context.Context, string) (net.Conn, error) {
		a := &forwardAttempt{request: describeRequest(current), mutation: current.Mutation.ID}
		a.conn.Writer, a.conn.input = &a.sent, strings.NewReader("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
		attempts = append(attempts, a)
		return &a.conn, nil
	}
	f.Fuzz(func(t *testing.T, input string, readsBody, upgrading bool) {
		if attempts, parts.Protocol = nil, nil; upgrading {
			parts.Protocol = func() uint32 { return 11 }
		}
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
		if old, ok := parseOldHeaders(parts.ActionKey, h); ok != parts.mayHaveOldPeers() || ok && old != got {
			t.Errorf("version 0.2 would read %+v from %q", old, sent)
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
