package functions_test

import (
	"bufio"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const streamEndpoints = `
const bytes = text => new TextEncoder().encode(text)
const open = path => ({allow: 'anyone', path})
export const relay = endpoint(open('/relay'), async (ctx, request) => {
  request.signal.onabort = () => setTimeout(() => ctx.collection('partial').create({reason: request.signal.reason.name}), 10)
  const upstream = await fetch(model)
  return new Response(upstream.body, {status: 201, headers: {'Content-Type': 'text/event-stream', 'X-Accel-Buffering': 'yes'}})
})
export const proxy = endpoint(open('/proxy'), (ctx, request) => fetch(model + new URL(request.url).search, {headers: {'Accept-Encoding': 'gzip'}}))
export const unread = endpoint(open('/unread'), async () => {
  globalThis.ballast = new Uint8Array(46 << 20) // leaves little more memory than a fetch may buffer
  const upstream = await fetch(model + '?endless')
  return new Response(new ReadableStream({cancel: () => upstream.body.cancel()}))
})
export const copy = endpoint(open('/copy'), () => new Response(new Response('complete').body).clone())
export const busy = endpoint(open('/busy'), () => {
  let done = false
  setTimeout(() => { done = true }, 20)
  return new Response(new ReadableStream({pull: c => done ? c.close() : c.enqueue(bytes('.'))}))
})
export const lingers = endpoint(open('/lingers'), () => new Response(new ReadableStream({start() { setInterval(() => {}, 1000) }})))
const after = next => () => new Response(ReadableStream.from((async function* () { yield bytes('first\n'); yield await next() })()))
export const throws = endpoint(open('/throws'), after(() => { throw new Error('outer', {cause: new Error('inner')}) }))
export const text = endpoint(open('/text'), after(() => 'a string'))
export const stalls = endpoint(open('/stalls'), after(() => new Promise(() => Promise.reject(new Error('forgotten')))))
export const hangs = action(() => new Promise(() => Promise.reject(new Error('forgotten'))))
export const endless = endpoint(open('/endless'), (ctx, request) => {
  let chunks = 0
  return new Response(new ReadableStream({pull: c => { chunks++; c.enqueue(new Uint8Array(64 << 10)) }, cancel: () => console.log(request.method, 'chunks', chunks)}))
})`

// streamShop is a shop whose endpoints call a model that sends only the lines that a test provides.
type streamShop struct {
	*resttest.Shop
	lines  chan string   // an empty line ends the model's response
	closed chan struct{} // receives when a request to the model has been canceled
}

const proxiedBytes = 9 << 20 // more than a fetch can buffer

func newStreamShop(t *testing.T, forward bool) *streamShop {
	s := &streamShop{lines: make(chan string), closed: make(chan struct{}, 1)}
	model := httptest.NewServer(http.HandlerFunc(s.serveModel))
	t.Cleanup(model.Close)
	s.Shop = resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Forward: forward, Config: func(c *server.Config) {
		c.Functions.AllowPrivate = []string{model.Listener.Addr().String()}
	}}))
	s.Deploy(fmt.Sprintf("const model = %q", model.URL) + streamEndpoints)
	s.OK(apitest.Call{Method: "PUT", Path: "/system/hosts/shop.example.org", Token: s.Super, Body: apitest.Object{"application": "acme/shop"}})
	return s
}

func (s *streamShop) serveModel(w http.ResponseWriter, r *http.Request) {
	switch r.URL.RawQuery {
	case "large":
		writePaddedGzip(w, proxiedBytes)
		return
	case "empty":
		writePaddedGzip(w, 1)
		return
	case "endless":
		for chunk := make([]byte, 1<<20); r.Context().Err() == nil; {
			_, _ = w.Write(chunk)
		}
		return
	}
	for {
		_ = http.NewResponseController(w).Flush()
		select {
		case line := <-s.lines:
			if line == "" {
				return
			}
			_, _ = io.WriteString(w, line)
		case <-r.Context().Done():
			s.closed <- struct{}{}
			return
		}
	}
}

// writePaddedGzip sends size bytes in about 17 MiB of gzip data.
func writePaddedGzip(w http.ResponseWriter, size int) {
	w.Header().Set("Content-Encoding", "gzip")
	compressed := gzip.NewWriter(w)
	_, _ = compressed.Write(make([]byte, size))
	_ = compressed.Close()
	for range 17 * 32 {
		compressed.Reset(w)
		compressed.Extra = make([]byte, 32<<10)
		_ = compressed.Close()
	}
}

// open sends a request such as "GET /relay" to the site, or one such as "GET relay" to the API.
func (s *streamShop) open(request string) *http.Response {
	s.T.Helper()
	method, path, _ := strings.Cut(request, " ")
	host := "shop.example.org"
	if path[0] != '/' {
		host, path = "", resttest.ShopPath+"/_functions/"+path
	}
	req, err := http.NewRequestWithContext(s.T.Context(), method, s.URL+path, nil)
	if err != nil {
		s.T.Fatal(err)
	}
	req.Host = host
	transport := apitest.NewTransport()
	s.T.Cleanup(transport.CloseIdleConnections)
	resp, err := transport.RoundTrip(req)
	if err != nil {
		s.T.Fatal(err)
	}
	return resp
}

// awaitLog waits until the log of a function contains text.
func (s *streamShop) awaitLog(function, text string) (log apitest.Result) {
	s.T.Helper()
	waittest.Until(s.T, "the log has "+text, func() bool {
		log = functionLogs(s.Shop, function)
		return strings.Contains(log.Text, text)
	}, &log.Text)
	return log
}

func TestStreamedResponses(t *testing.T) {
	t.Parallel()
	for _, forward := range []bool{false, true} {
		t.Run(fmt.Sprint("forward=", forward), func(t *testing.T) {
			t.Parallel()
			s := newStreamShop(t, forward)
			_ = s.open("GET /lingers").Body.Close()
			checkBackpressure := s.openStalled()
			for i, request := range []string{"POST relay", "GET /relay", "POST /relay"} {
				s.checkRelay(request, false)
				s.checkRelay(request, true)
				waittest.Until(t, "the run has stored its result", func() bool {
					return len(s.AsAdmin("GET", "/partials?ql=reason='AbortError'", nil).Each("entities", "uuid")) == i+1
				})
			}
			s.checkFailures()
			s.checkSizes()
			s.awaitLog("lingers", "must finish within 5s")
			checkBackpressure()
			waittest.Until(t, "all runs are released", func() bool {
				return shopMetric(s.Shop, "trellis_http_streams") == 0 && shopMetric(s.Shop, memoryGauge) == 0
			})
			resp := s.open("GET /lingers")
			defer resp.Body.Close()
			// The failures are those of checkFailures, and the run that has outlived its client.
			waittest.Until(t, "the metrics have one open stream and eight aborted ones", func() bool {
				return shopMetric(s.Shop, "trellis_functions_streams") == 1 &&
					shopMetric(s.Shop, `trellis_functions_runs_total{kind="stream",outcome="failed"}`) == 8
			})
			if err := s.Close(); err != nil {
				t.Errorf("shut down with an open stream: %v", err)
			}
			if _, err := io.ReadAll(resp.Body); err == nil {
				t.Error("a stream appears complete after a shutdown")
			}
		})
	}
}

// openStalled opens a stream that the client does not read, and one whose run does not read its
// fetch. The returned function closes them, and checks that their sources have paused.
func (s *streamShop) openStalled() (check func()) {
	endless, unread := s.open("GET /endless"), s.open("GET /unread")
	return func() {
		_, _ = endless.Body.Close(), unread.Body.Close()
		// The socket buffers of a forwarded response hold up to 40 MiB on Linux: 4 MiB for each of
		// the two senders, and 32 MiB for the receiving side of the node that forwards it.
		const maxChunks = 768 // 48 MiB
		_, count, _ := strings.Cut(s.awaitLog("endless", "GET chunks").Text, "GET chunks")
		var chunks int
		if _, err := fmt.Sscanf(count, "%d", &chunks); err != nil || chunks > maxChunks {
			s.T.Errorf("the run has produced %d chunks for a client that does not read; error: %v", chunks, err)
		}
		if log := s.awaitLog("unread", "outcome"); log.Str("data", 0, "outcome") != "ok" {
			s.T.Errorf("a run with an unread fetch has failed: %s", log.Text)
		}
	}
}

// checkRelay checks that the headers and each line arrive before the model sends more.
func (s *streamShop) checkRelay(request string, disconnects bool) {
	resp := s.open(request)
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusCreated || resp.Header.Get("Content-Type") != "text/event-stream" ||
		fmt.Sprint(resp.Header.Values("X-Accel-Buffering")) != "[no]" || resp.Header.Get("X-Trellis-Run-Id") == "" {
		s.T.Fatalf("%s: got %d %v", request, resp.StatusCode, resp.Header)
	}
	body := bufio.NewReader(resp.Body)
	for _, want := range []string{"one\n", "two\n"} {
		s.lines <- want
		if got, err := body.ReadString('\n'); got != want {
			s.T.Fatalf("%s: got %q, %v", request, got, err)
		}
	}
	if disconnects {
		_ = resp.Body.Close()
		<-s.closed // The model has sent nothing since.
		return
	}
	s.lines <- ""
	if rest, err := io.ReadAll(body); len(rest) > 0 || err != nil {
		s.T.Errorf("%s: got %q, %v at the end", request, rest, err)
	}
}

func (s *streamShop) checkFailures() {
	for name, cause := range map[string]string{"throws": "outer: inner", "text": "must be a Uint8Array", "stalls": "without a handler: Error: forgotten"} {
		for _, request := range []string{"POST " + name, "GET /" + name} {
			resp := s.open(request)
			got, err := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if err == nil {
				s.T.Errorf("%s: the failed response %q appears complete", request, got)
			}
		}
		if log := s.awaitLog(name, cause); log.Str("data", 0, "outcome") != "failed" {
			s.T.Error(log.Text)
		}
	}
	resp := s.open("GET /proxy?empty")
	defer resp.Body.Close()
	if _, err := io.ReadAll(resp.Body); err == nil {
		s.T.Error("gzip data that yields almost nothing has no limit")
	}
	s.Fails(resttest.FunctionFailed, "never settles, after a promise was rejected without a handler: Error: forgotten", resttest.FunctionCall(s.AdminToken, "hangs", "{}"))
}

func (s *streamShop) checkSizes() {
	for request, want := range map[string][2]int64{"GET /proxy?large": {-1, proxiedBytes}, "GET /copy": {8, 8}, "HEAD /endless": {-1, 0}} {
		resp := s.open(request)
		size, err := io.Copy(io.Discard, resp.Body)
		_ = resp.Body.Close()
		if got := [2]int64{resp.ContentLength, size}; got != want || err != nil {
			s.T.Errorf("%s: got the length and size %v, want %v; error: %v", request, got, want, err)
		}
	}
	s.awaitLog("endless", "HEAD chunks")
	resp := s.open("GET /busy")
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		s.T.Errorf("a stream that a timer ends has failed: %v", err)
	}
}
