package wire

import (
	"bufio"
	"errors"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/valyala/fasthttp"
	"github.com/valyala/fasthttp/fasthttputil"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// slowReader returns a fixed number of chunks, sleeping before each one, and then returns an error.
type slowReader struct {
	chunks int
	delay  time.Duration
	end    error
	closed atomic.Bool
}

func (p *slowReader) Read(b []byte) (int, error) {
	if p.chunks == 0 {
		return 0, p.end
	}
	p.chunks--
	time.Sleep(p.delay)
	clear(b)
	return len(b), nil
}

func (p *slowReader) Close() error { p.closed.Store(true); return nil }

// TestStreamOutlastsTheWriteTimeout verifies that the write timeout applies to each chunk of a
// streamed response instead of the whole response. It also verifies that a client that stops
// reading is disconnected, and that a client can tell when the server failed to read the response
// body. The server must close the body in every case.
func TestStreamOutlastsTheWriteTimeout(t *testing.T) {
	const timeout = 200 * time.Millisecond
	// stream sends body to a client and returns the number of bytes that the client received. The
	// boolean argument specifies whether the client reads the response at all.
	stream := func(body *slowReader, reads bool) (n int64, err error) {
		ln := fasthttputil.NewInmemoryListener()
		server := &fasthttp.Server{WriteTimeout: timeout, Handler: func(fh *fasthttp.RequestCtx) {
			r, err := NewRequest(t.Context(), fh, &Limits{Timeout: time.Second, ChunkWriteTimeout: timeout})
			if err != nil {
				t.Error(err)
			}
			r.Finish(Stream("application/octet-stream", body), nil)
		}}
		served := make(chan error, 1)
		go func() { served <- server.Serve(ln) }()
		conn, err := ln.Dial()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		if reads {
			var resp *http.Response
			if resp, err = http.ReadResponse(bufio.NewReader(conn), nil); err == nil {
				n, err = io.Copy(io.Discard, resp.Body)
			}
		}
		waittest.Until(t, "the body is closed", body.closed.Load)
		if err := errors.Join(conn.Close(), ln.Close(), <-served); err != nil {
			t.Error(err)
		}
		return n, err
	}
	// Retry, because on a busy machine the write of a chunk occasionally exceeds the write timeout.
	for attempt := 1; ; attempt++ {
		n, err := stream(&slowReader{chunks: 8, delay: timeout / 4, end: io.EOF}, true)
		if err == nil && n > 0 {
			break
		}
		if attempt == 20 {
			t.Fatalf("long stream was interrupted %d times, most recently after %d bytes: %v", attempt, n, err)
		}
	}
	if n, err := stream(&slowReader{chunks: 2, end: errors.New("broken")}, true); err == nil {
		t.Errorf("a failed body appeared complete after %d bytes", n)
	}
	stream(&slowReader{chunks: 1000, end: io.EOF}, false)
}
