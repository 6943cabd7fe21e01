package api

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const (
	openHead     = "POST /acme/shop/a HTTP/1.1\r\nHost: a\r\n"
	openTrailers = openHead + "Transfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n"
)

func testBacklog() *streamBacklog {
	return newStreamBacklog(reservation{pool: fairshare.NewPool(1024)})
}

func TestHeadGuardFollowsFraming(t *testing.T) {
	lines := strings.Repeat("a:\n", 1000)
	valid := openHead + "content-LENGTH:  03000 \r\n\r\n" + lines + "\r\n" +
		openHead + "Transfer-Encoding: chunked\r\n\r\nBb8;x=1\r\n" + lines + "\r\n0\r\nA: b\r\n\r\n"
	for rest, want := range map[string]error{
		valid:            nil,
		openHead + lines: errTooManyFields,
		openHead + "Trailer: a\r\n " + strings.Repeat(",a", 300) + "\r\n": errTooManyFields,
		openTrailers + lines[:60]:                errTrailersTooLong,
		openTrailers + strings.Repeat("a", 2000): errTrailersTooLong,
	} {
		for _, input := range []io.Reader{strings.NewReader(valid + rest), iotest.OneByteReader(strings.NewReader(valid + rest))} {
			g := &headGuard{source: &scriptedConn{input: input}, memory: reservation{pool: fairshare.NewPool(1024)}}
			if got, err := io.ReadAll(g); !errors.Is(err, want) || len(got) < len(valid) {
				t.Errorf("%.100q: got %d bytes and %v, want %v", rest, len(got), err, want)
			}
		}
	}
}

// TestFramingCannotHideHeads verifies that the guard never skips a head that the server parses.
func TestFramingCannotHideHeads(t *testing.T) {
	ts := start(t, nil)
	const length = "Content-Length: 99999\r\n\r\n"
	for _, line := range []string{"GET / HTTP/1.1", "HEAD / HTTP/1.1", "POST /acme/shop/a HTTP/1.1", "OPTIONS / HTTP/1.1"} {
		for _, framing := range []string{
			"\r\n", "\n", "\r\r\n", " \r\n", "Transfer-Encoding: identity\r\n\r\nfffff / HTTP/1.1\r\nHost: a\r\n\r\n",
			fmt.Sprintf("Content-Length:\r\n %d\r\n\r\nx\r\n%s", len(length)+3, length),
			fmt.Sprintf("Content-Length: +%d\r\n\r\nx\r\n%s", len(length)+3, length),
			"Content-Length: 9\n\na:\na:\na:\n",
		} {
			conn := ts.dial(t)
			_, _ = io.WriteString(conn, line+"\r\nHost: a\r\n"+framing+openTrailers+strings.Repeat("a:\r\n", 99)+"\r\n"+
				"GET /acme/shop/hidden HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
			if got := string(waitClosed(t, conn)); strings.Contains(got, "hidden") {
				t.Errorf("%s with %q: the trailers were accepted", line, framing)
			}
		}
	}
}

func TestIncompleteSectionsAreRejected(t *testing.T) {
	ts := start(t, nil)
	for head, want := range map[string]int{openHead: 431, openTrailers: 400} {
		if got := ts.raw(t, head+strings.Repeat("a:\n", 300)); got.status != want {
			t.Errorf("%q: got %d %s", head, got.status, got.body)
		}
	}
}

func TestLargeHeadsAreCharged(t *testing.T) {
	ts := startTLS(t, nil)
	long := strings.Repeat("x", 12<<10)
	conn := ts.dialTLS(1)
	_, _ = io.WriteString(conn, "GET /acme/shop/a HTTP/1.1\r\nHost: a\r\nA: "+long)
	waittest.Until(t, "the incomplete head is charged", func() bool { return ts.open.Used() > 1 })
	_, _ = io.WriteString(conn, "\r\n\r\n")
	read(t, bufio.NewReader(conn), false).want(t, "large head", 200, "")
	waittest.Until(t, "the idle connection has one slot", func() bool { return ts.open.Used() == 1 })

	ts.open.Overdraw(fairshare.Client{}, ts.open.Size())
	_, _ = io.WriteString(conn, "GET /acme/shop/a HTTP/1.1\r\nHost: a\r\n\r\n")
	read(t, bufio.NewReader(conn), false).want(t, "small head", 200, "")
	_, _ = io.WriteString(conn, "GET /acme/shop/a HTTP/1.1\r\nHost: a\r\nA: "+long+"\r\n\r\n")
	read(t, bufio.NewReader(conn), false).want(t, "large head", 503, "overloaded")
	ts.open.Release(fairshare.Client{}, ts.open.Size())
	_ = conn.Close()
	waittest.Until(t, "the connection is closed", func() bool { return ts.open.Used() == 0 })

	c := ts.dialHTTP2(1, 0)
	c.awaitStatus(c.get("download", "a", long), 200)
	inHandler := ts.open.Used()
	c.awaitStatus(c.get("a", "a", long, "te", "invalid"), 400)
	if inHandler <= 1 || ts.open.Used() <= inHandler {
		t.Errorf("got charges of %d for a handler and %d with a backlog", inHandler, ts.open.Used())
	}
}

func TestResponseHeadersDoNotAccumulate(t *testing.T) {
	var fh fasthttp.RequestCtx
	h := &fh.Response.Header
	h.Set("A", strings.Repeat("x", 4<<10))
	h.Set("A", "x")
	h.Set("B", strings.Repeat("x", maxIdleResponseBytes))
	if releaseHeaders(&fh); cap(h.Peek("A")) > maxReusedBytes || !h.ConnectionClose() {
		t.Errorf("got capacity %d and close %t", cap(h.Peek("A")), h.ConnectionClose())
	}
}

// FuzzHeadGuard verifies that the guard passes its input unchanged, and that its verdict does not
// depend on how the input is divided into reads.
func FuzzHeadGuard(f *testing.F) {
	f.Add(openHead + "Content-Length: 2\r\n\r\n{}" + openHead)
	f.Add(openTrailers + strings.Repeat("a:\n", 20))
	f.Fuzz(func(t *testing.T, text string) {
		accepts := func(input io.Reader) bool {
			g := &headGuard{source: &scriptedConn{input: input}, memory: reservation{pool: fairshare.NewPool(1024)}}
			got, err := io.ReadAll(g)
			if !strings.HasPrefix(text, string(got)) || err == nil && len(got) != len(text) {
				t.Errorf("read %q with error %v", got, err)
			}
			return err == nil
		}
		whole, split := accepts(strings.NewReader(text)), accepts(iotest.OneByteReader(strings.NewReader(text)))
		if whole != split && len(text) <= maxTrailerBytes { // A final blank line counts only if it is split.
			t.Errorf("accepted in one read: %v; byte by byte: %v", whole, split)
		}
	})
}
