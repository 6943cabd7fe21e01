package egress

import (
	"bytes"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// frameServer is an HTTP/2 server that handles its first request with a custom callback, which
// writes raw frames. If the callback returns an error, the server closes the connection. Later
// requests get status 200.
type frameServer struct {
	first                 func(f *http2.Framer, stream uint32) error
	requests, connections atomic.Int32
}

// start starts the server and returns its URL and a client.
func (s *frameServer) start(t *testing.T) (string, *Client) {
	t.Helper()
	server := httptest.NewUnstartedServer(nil)
	server.TLS = &tls.Config{NextProtos: []string{"h2"}}
	server.Config.TLSNextProto = map[string]func(*http.Server, *tls.Conn, http.Handler){
		"h2": func(_ *http.Server, conn *tls.Conn, _ http.Handler) { s.serve(conn) },
	}
	server.StartTLS()
	t.Cleanup(server.Close)
	cfg := DefaultConfig()
	cfg.Timeout = time.Minute
	cfg.RootCAs = server.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	c := NewClient(cfg, ClientOptions{HTTP2: true, Connections: 1})
	t.Cleanup(c.Close)
	return server.URL, c
}

// serve handles HTTP/2 frames on conn until the client closes it.
func (s *frameServer) serve(conn net.Conn) {
	defer conn.Close()
	s.connections.Add(1)
	f := http2.NewFramer(conn, conn)
	if _, err := io.ReadFull(conn, make([]byte, len(http2.ClientPreface))); err != nil || f.WriteSettings() != nil {
		return // The client closed the connection.
	}
	for {
		frame, err := f.ReadFrame()
		if err != nil {
			return
		}
		if _, ok := frame.(*http2.DataFrame); !ok || !frame.Header().Flags.Has(http2.FlagDataEndStream) {
			continue // Wait for the end of the request body.
		}
		respond := s.first
		if s.requests.Add(1) > 1 {
			respond = accept
		}
		if respond(f, frame.Header().StreamID) != nil {
			return
		}
	}
}

// accept responds with status 200.
func accept(f *http2.Framer, stream uint32) error {
	var block bytes.Buffer
	if err := hpack.NewEncoder(&block).WriteField(hpack.HeaderField{Name: ":status", Value: "200"}); err != nil {
		return err
	}
	return f.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true})
}

// reset returns a handler that resets the stream with the given error code.
func reset(code http2.ErrCode) func(*http2.Framer, uint32) error {
	return func(f *http2.Framer, stream uint32) error { return f.WriteRSTStream(stream, code) }
}

// TestOnlyUnprocessedRequestsAreRetried verifies that the client retries a request only if the
// server did not process it; all other retries are left to the push engine. It also checks that the
// error messages matched by classifyError still agree with the current version of net/http.
func TestOnlyUnprocessedRequestsAreRetried(t *testing.T) {
	for _, tc := range []struct {
		name  string
		first func(*http2.Framer, uint32) error
		fails bool
		// expected numbers of requests and connections that the server sees after two calls to Post
		requests, connections int32
	}{
		{name: "refused stream", first: reset(http2.ErrCodeRefusedStream), requests: 3, connections: 1},
		{name: "protocol error", first: reset(http2.ErrCodeProtocol), requests: 3, connections: 2},
		{name: "GOAWAY", first: func(f *http2.Framer, _ uint32) error { return f.WriteGoAway(0, http2.ErrCodeNo, nil) }, requests: 3, connections: 2},
		{name: "internal error", first: reset(http2.ErrCodeInternal), fails: true, requests: 2, connections: 1},
		{name: "malformed response", first: func(f *http2.Framer, stream uint32) error {
			return f.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, EndStream: true, EndHeaders: true}) // The response has no :status header.
		}, fails: true, requests: 2, connections: 1},
		{name: "GOAWAY that quotes another error", first: func(f *http2.Framer, stream uint32) error {
			if err := f.WriteGoAway(stream, http2.ErrCodeInternal, []byte("REFUSED_STREAM")); err != nil {
				return err
			}
			return io.EOF
		}, fails: true, requests: 2, connections: 2},
	} {
		t.Run(tc.name, func(t *testing.T) {
			service := &frameServer{first: tc.first}
			url, c := service.start(t)
			post := func() error {
				_, err := c.Post(t.Context(), Request{URL: url, Body: []byte("x")})
				return err
			}
			if err := post(); (err != nil) != tc.fails {
				t.Errorf("the first message: %v", err)
			}
			if err := post(); err != nil {
				t.Errorf("the second message: %v", err)
			}
			if r, n := service.requests.Load(), service.connections.Load(); r != tc.requests || n != tc.connections {
				t.Errorf("there were %d requests over %d connections, want %d over %d", r, n, tc.requests, tc.connections)
			}
		})
	}
}

// TestClosedConnectionErrorsAreRetryable verifies that a request can be retried if its connection
// closes just before the request is sent. It tests both a new connection and one that has already
// been used.
func TestClosedConnectionErrorsAreRetryable(t *testing.T) {
	for _, used := range []bool{false, true} {
		url, c := (&frameServer{first: accept}).start(t)
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader("x"))
		if err != nil {
			t.Fatal(err)
		}
		conn, err := c.h2.connection(t.Context(), req.URL)
		if err != nil {
			t.Fatal(err)
		}
		if used {
			if _, err := c.Post(t.Context(), Request{URL: url, Body: []byte("x")}); err != nil {
				t.Fatal(err)
			}
		}
		if err := conn.Close(); err != nil {
			t.Fatal(err)
		}
		resp, err := conn.RoundTrip(req)
		if err == nil {
			resp.Body.Close()
			t.Fatal("request on a closed connection succeeded")
		}
		if got := classifyError(err); got != (errorClass{retryable: true}) {
			t.Errorf("used %t: classifyError(%q) = %+v, want retryable", used, err, got)
		}
	}
}
