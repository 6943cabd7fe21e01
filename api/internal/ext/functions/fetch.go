package functions

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits on the requests of one run.
const (
	maxFetches            = 100
	maxAppRequests        = 1000
	maxConcurrentRequests = 16 // further requests wait
	maxFetchBytes         = 8 << 20
	maxUploadBytes        = maxFetchBytes + 2<<20 // a form with a fetched file and its properties
	maxHeaders            = 100
	maxHeaderBytes        = 32 << 10 // including the URL
	maxRedirects          = 10
	connectionBytes       = 256 << 10 // memory of a request in flight, with its buffer and two events
)

// maxHostConnections is the limit on the connections of all runs to one host. It is not divided
// among callers, so it must be high enough for their shares of memory to limit them first.
const maxHostConnections = 1 << 15

// appHeaders lists the request headers that ctx.app may send.
var appHeaders = []string{"accept", "content-type", "idempotency-key", "if-match", "if-none-match", "range"}

// clientHeaders lists the headers that the SDK reads from a JSON response. The others are not worth
// the cost of decoding them in the guest.
var clientHeaders = []string{"Content-Type", "Retry-After"}

// connectionHeaders lists the request headers that only the HTTP client may set.
var connectionHeaders = []string{"connection", "expect", "host", "keep-alive", "te", "trailer", "transfer-encoding", "upgrade"}

// pathEscaper escapes the characters that the URL Standard allows in a path and net/url does not.
// For a path with one of them, net/url would send all escapes decoded, so that "..%2F" became
// "../".
var pathEscaper = strings.NewReplacer("|", "%7C", "^", "%5E")

// outgoing is a request from guest code. For ctx.app, its URL is relative to the application.
type outgoing struct {
	App                   bool
	Text                  bool // whether to deliver the response body as text instead of base64
	Method, URL, Redirect string
	Headers               [][2]string
	Body                  []byte `json:"-"` // see opBody
}

// isFileTransfer reports whether o is an upload or a download of ctx.app.
func (o *outgoing) isFileTransfer() bool { return o.App && !o.Text }

// incoming is an event of a request. A fetch has one for the headers, one for each chunk of the
// body, and one for the end, as does a file transfer. Other requests of ctx.app have only one.
type incoming struct {
	ID         int         `json:"id"`
	More       bool        `json:"more,omitempty"` // whether further events follow
	Error      string      `json:"error,omitempty"`
	Network    bool        `json:"network,omitempty"` // whether Error is a network error
	Status     int         `json:"status"`
	StatusText string      `json:"statusText"`
	URL        string      `json:"url"`
	Redirected bool        `json:"redirected"`
	Headers    [][2]string `json:"headers"`
	Body       []byte      `json:"body"`
}

// request validates o and converts it. appPath is the path of the run's application.
func (o *outgoing) request(appPath string) (*http.Request, error) {
	asClient := slices.ContainsFunc(o.Headers, isNestedHeader)
	header := http.Header{}
	size := len(o.URL) + len(o.Method)
	for _, h := range o.Headers {
		name := strings.ToLower(h[0])
		allowed := !o.App || slices.Contains(appHeaders, name) || (asClient && (name == "authorization" || isNestedHeader(h)))
		isValid := httpguts.ValidHeaderFieldName(name) && httpguts.ValidHeaderFieldValue(h[1])
		if !isValid || slices.Contains(connectionHeaders, name) || !allowed {
			return nil, invalid("request header %.64q is invalid or not allowed", h[0])
		}
		size += len(name) + len(h[1])
		header.Add(name, h[1])
	}
	isBodyTooLarge := len(o.Body) > maxFetchBytes && !o.isFileTransfer() // exchange checks uploads.
	if len(o.Headers) > maxHeaders || size > maxHeaderBytes || isBodyTooLarge {
		return nil, invalid("a request must have at most %d headers, %d bytes of URL and headers, and a body of %d bytes", maxHeaders, maxHeaderBytes, maxFetchBytes)
	}
	target := o.URL
	if o.App {
		target = "http://localhost"
	}
	req, err := http.NewRequestWithContext(context.Background(), o.Method, target, bytes.NewReader(o.Body))
	switch {
	case err != nil || strings.EqualFold(o.Method, "CONNECT") || strings.EqualFold(o.Method, "TRACE"):
		return nil, invalid("invalid URL or method")
	case (req.URL.Scheme != "http" && req.URL.Scheme != "https") || req.URL.Hostname() == "" || req.URL.User != nil:
		return nil, invalid("URL must start with http:// or https://, and have a host and no credentials")
	}
	req.Header = header
	if o.App {
		hasValidStart := o.URL == "" || o.URL[0] == '/' || o.URL[0] == '?'
		needsEscape := func(c rune) bool { return c <= ' ' || c > '~' || c == '#' }
		if !hasValidStart || strings.ContainsFunc(o.URL, needsEscape) {
			return nil, invalid("path must start with a slash and be percent-encoded")
		}
		req.URL = &url.URL{Opaque: appPath + o.URL}
		req.Close = true
		return req, nil
	}
	req.URL.RawPath = pathEscaper.Replace(req.URL.RawPath)
	if header["Accept"] == nil {
		header.Set("Accept", "*/*")
	}
	// Do not offer an encoding that the guest would receive undecoded.
	if offered := strings.ToLower(header.Get("Accept-Encoding")); strings.Contains(offered, "gzip") {
		header.Set("Accept-Encoding", "gzip")
	} else if offered != "" {
		header.Set("Accept-Encoding", "identity")
	}
	return req, nil
}

// restoreIntegers restores the digits in the query and the JSON body of a request of ctx.app.
func (o *outgoing) restoreIntegers(received validation.Integers) (err error) {
	if !o.App || !o.Text || len(received) == 0 || len(o.URL) > maxHeaderBytes {
		return nil
	}
	path, query, _ := strings.Cut(o.URL, "?")
	if params, parseErr := url.ParseQuery(query); parseErr == nil && params.Has("ql") {
		params["ql"][0], err = received.RestoreInQuery(params.Get("ql"))
		o.URL = path + "?" + params.Encode()
		if err != nil {
			return err
		}
	}
	if json.Valid(o.Body) {
		o.Body, err = received.Restore(o.Body)
	}
	return err
}

// opBody appends a chunk in base64 to the body of the next request. It stops collecting a body that
// exceeds every limit, because that request will be rejected.
func opBody(_ context.Context, r *run, payload string) (string, error) {
	l := r.loop
	if len(l.nextBody) > maxUploadBytes {
		return "", nil
	}
	body, err := base64.StdEncoding.AppendDecode(l.nextBody, []byte(payload))
	if err != nil {
		return "", sandbox.ErrMisuse
	}
	l.requestBytes += cap(body) - cap(l.nextBody)
	l.nextBody = body
	return "", nil
}

// opFetch starts a request and returns its number. An event delivers the response.
func opFetch(_ context.Context, r *run, payload string) (string, error) {
	var out outgoing
	if decode([]byte(payload), &out) != nil {
		return "", sandbox.ErrMisuse
	}
	l := r.loop
	out.Body = l.nextBody
	l.nextBody = nil
	l.requestBytes -= cap(out.Body)
	if out.App {
		l.appRequests++
	} else {
		l.fetches++
	}
	if l.fetches > maxFetches || l.appRequests > maxAppRequests {
		return "", exceeded("a run may make at most %d fetches and %d requests to ctx.app", maxFetches, maxAppRequests)
	}
	if err := out.restoreIntegers(r.integers); err != nil {
		return "", &failure{message: err.Error()} // The SDK would retry after an exception.
	}
	req, err := out.request("/apps/" + r.app.ID.String())
	if err != nil {
		return "", err
	}
	if out.App && isClientRequest(req) {
		if err := r.prepareClientRequest(req); err != nil {
			return "", err
		}
	}
	out.Headers = nil // If the payload repeats the name, the list keeps the capacity of the longest value.
	id := l.fetches + l.appRequests
	sender := &actionInput{app: r.app.Number}
	if out.App && len(out.Body) > 0 {
		sender.input, err = r.undeclaredInput()
		if err != nil {
			return "", err
		}
	}
	ctx, cancel := context.WithCancel(context.WithValue(l.ctx, actionKey{}, sender))
	t := &transfer{run: r, id: id, toApp: out.App, size: len(payload) + cap(out.Body) + 8<<10, cancel: cancel, demand: make(chan struct{}, 1)}
	l.requestBytes += t.size
	l.pending[id] = t
	l.workers.Go(func() {
		defer cancel()
		var in incoming
		err := panics.Catch(r.service.parts.Log, "fetch", func() (err error) {
			in, err = t.exchange(req.WithContext(ctx), &out)
			return err
		})
		if !out.App {
			outcome := "ok"
			if errors.Is(err, egress.ErrForbidden) || errors.Is(err, errPaused) {
				outcome = "blocked"
			} else if err != nil && (in.Status == 0 || ctx.Err() == nil) { // The guest need not read the body.
				outcome = "failed"
			}
			r.service.fetches.WithLabelValues(outcome).Inc()
		}
		l.post(func() error { in.ID = id; return t.deliver(&in, out.Text, err) })
	})
	return strconv.Itoa(id), nil
}

// opCancel aborts a request. The guest still gets its event.
func opCancel(_ context.Context, r *run, payload string) (string, error) {
	id, err := strconv.Atoi(payload)
	if t := r.loop.pending[id]; err == nil && t != nil {
		t.cancel()
		t.aborted = true
	}
	return "", nil
}

// opRead reports that the guest has read all chunks of a response, and waits for another.
func opRead(_ context.Context, r *run, payload string) (string, error) {
	id, err := strconv.Atoi(payload)
	if t := r.loop.pending[id]; err == nil && t != nil {
		select {
		case t.demand <- struct{}{}:
		default:
		}
	}
	return "", nil
}

// transfer is one request in flight.
type transfer struct {
	run    *run
	id     int
	toApp  bool
	size   int // part of eventLoop.requestBytes
	cancel context.CancelFunc
	demand chan struct{} // has a value if the guest has requested another chunk; see opRead

	// Only the run's goroutine uses the following fields.
	charged   int64 // bytes charged to the run
	aborted   bool  // whether the guest has aborted the request
	responded bool  // whether the guest has received the headers of a fetch
}

// charge charges n bytes until the response has been delivered. An error ends the run.
func (t *transfer) charge(n int) error {
	done := make(chan error, 1)
	if !t.run.loop.post(func() error {
		t.charged += int64(n)
		err := t.run.guest.Charge(int64(n))
		done <- err
		return err
	}) {
		return context.Canceled
	}
	return <-done
}

// deliver passes the outcome of the request to the guest.
func (t *transfer) deliver(in *incoming, asText bool, err error) error {
	r := t.run
	defer r.guest.Release(t.charged)
	delete(r.loop.pending, in.ID)
	r.loop.requestBytes -= t.size
	switch {
	case guestFailure(err) != nil:
		return err
	case errors.Is(err, errPaused):
		in.Error = errPaused.Error()
	case errors.Is(err, errRedirect):
		in.Error = errRedirect.Error()
	case errors.Is(err, egress.ErrForbidden):
		in.Error = egress.Describe(err) + "; to allow it, start the server with --functions-allow-private=HOST:PORT"
	case err != nil:
		in.Error = egress.Describe(err)
		in.Network = true
	}
	var text []byte
	if asText {
		text, in.Body = in.Body, nil
	}
	event, err := json.Marshal(in)
	if err != nil {
		return err
	}
	r.integers.Add(text)
	return r.guest.Call(r.loop.ctx, "event", string(event)+"\n"+string(text))
}

var errPaused = errors.New(`the cluster is paused because it was restored; its operator must run "trellis cluster resume"`)

var errRedirect = errors.New("the service redirected too often, or the request does not allow redirects")

func errResponseTooLarge() error {
	return exceeded("a response must be at most %d bytes long after decompression", maxFetchBytes)
}

// RoundTrip implements [http.RoundTripper]. Each redirect is charged, because the request keeps its
// headers and certificates.
func (t *transfer) RoundTrip(req *http.Request) (*http.Response, error) {
	if err := t.charge(connectionBytes); err != nil {
		return nil, err
	}
	if !t.toApp {
		resp, err := t.run.service.egress.RoundTrip(req)
		if err == nil {
			escapeLocation(resp)
		}
		return resp, err
	}
	if isClientRequest(req) {
		return t.run.service.parts.ServeAction(entity.ID{}, req)
	}
	return t.run.service.parts.ServeAction(t.run.app.ID, req)
}

// escapeLocation applies [pathEscaper] to the path of a redirect's target.
func escapeLocation(resp *http.Response) {
	location := resp.Header.Get("Location")
	if location == "" || resp.StatusCode/100 != 3 {
		return
	}
	path, _, _ := strings.Cut(location, "?")
	resp.Header.Set("Location", pathEscaper.Replace(path)+location[len(path):])
}

// exchange sends a request and returns its last event.
func (t *transfer) exchange(req *http.Request, out *outgoing) (in incoming, err error) {
	if !out.App && t.run.service.parts.Paused() {
		return in, errPaused
	}
	if len(out.Body) > maxUploadBytes {
		return fileTooLarge("let a service upload a larger file through the API")
	}
	slots := t.run.loop.fetchSlots
	if out.App { // These requests have no timeout while they wait, so stalled fetches must not block them.
		slots = t.run.loop.appSlots
	}
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-req.Context().Done():
		return in, req.Context().Err()
	}
	var resp *http.Response
	if out.App {
		resp, err = t.RoundTrip(req)
	} else {
		c := http.Client{Transport: t, CheckRedirect: func(next *http.Request, via []*http.Request) error { return checkRedirect(out.Redirect, next, via) }}
		if resp, err = c.Do(req); err == nil {
			in.URL = resp.Request.URL.String()
			in.Redirected = resp.Request.Response != nil
		}
	}
	if err != nil {
		return in, err
	}
	defer resp.Body.Close()
	if out.isFileTransfer() && req.Method == http.MethodGet && resp.ContentLength > maxFetchBytes {
		return fileTooLarge("to read a larger file in parts, fetch the URL from signFileUrl with a Range header")
	}
	in.Status = resp.StatusCode
	_, in.StatusText, _ = strings.Cut(resp.Status, " ")
	for name, values := range resp.Header {
		if out.App && out.Text && !slices.Contains(clientHeaders, name) {
			continue
		}
		for _, value := range values {
			in.Headers = append(in.Headers, [2]string{strings.ToLower(name), value})
		}
	}
	var body io.Reader = resp.Body
	if strings.EqualFold(resp.Header.Get("Content-Encoding"), "gzip") {
		body, err = newGzipBody(resp.Body)
		if errors.Is(err, io.EOF) {
			return in, nil
		}
		if err != nil {
			return in, err
		}
	}
	if !out.App || out.isFileTransfer() {
		return incoming{Status: in.Status}, t.stream(req.Context(), in, body)
	}
	in.Body, err = t.read(body)
	return in, err
}

// fileTooLarge returns the response to a file transfer that exceeds the limit. It is an API error
// instead of an exception, so that the SDK throws it without retrying.
func fileTooLarge(remedy string) (incoming, error) {
	body, err := json.Marshal(map[string]string{
		"error":             "request_too_large",
		"error_description": fmt.Sprintf("a file in a function must be at most %d bytes long; %s", maxFetchBytes, remedy),
	})
	headers := [][2]string{{"content-type", "application/json"}}
	return incoming{Status: http.StatusRequestEntityTooLarge, Headers: headers, Body: body}, err
}

// gzipBody decompresses a response body. Because gzip data can be long and yield nothing, it limits
// the input to twice the sum of maxFetchBytes and the output so far.
type gzipBody struct {
	input  io.LimitedReader
	output *gzip.Reader
}

func newGzipBody(compressed io.Reader) (_ *gzipBody, err error) {
	b := &gzipBody{input: io.LimitedReader{R: compressed, N: 2 * maxFetchBytes}}
	b.output, err = gzip.NewReader(&b.input)
	return b, err
}

// Read implements io.Reader.
func (b *gzipBody) Read(p []byte) (int, error) {
	n, err := b.output.Read(p)
	if err != nil && b.input.N == 0 { // The limit looks like the end of the data.
		return n, exceeded("a gzip response must not be much longer than its decompressed content")
	}
	b.input.N += 2 * int64(n)
	return n, err
}

// stream delivers the headers, and then each chunk of the body as it arrives. Up to maxFetchBytes,
// it does not wait for the guest to read, so that an unread response does not keep its slot. Only a
// run that streams its response can receive more, and only as fast as the guest reads.
func (t *transfer) stream(ctx context.Context, head incoming, body io.Reader) error {
	const chunkBytes = 16 << 10
	err := t.emit(&head)
	for chunk, size := make([]byte, chunkBytes), 0; err == nil; {
		var n int
		n, err = body.Read(chunk)
		size += n
		if n > 0 && size > maxFetchBytes {
			if t.run.loop.stream.Load() == nil {
				return errResponseTooLarge()
			}
			select {
			case <-t.demand:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if n > 0 {
			emitErr := t.emit(&incoming{Body: chunk[:n]})
			err = cmp.Or(emitErr, err)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// emit passes an event other than the last to the guest.
func (t *transfer) emit(in *incoming) error {
	in.ID, in.More = t.id, true
	event, err := json.Marshal(in)
	if err != nil {
		return err
	}
	l := t.run.loop
	if !l.post(func() error {
		t.responded = true
		return t.run.guest.Call(l.ctx, "event", string(event)+"\n")
	}) {
		return context.Canceled
	}
	return nil
}

// read reads a response body, and charges for its buffer before each allocation.
func (t *transfer) read(src io.Reader) (body []byte, err error) {
	const copies = 4              // the buffer, and the encoded event as bytes and as a string
	body = make([]byte, 0, 8<<10) // included in connectionBytes
	for err == nil {
		if len(body) == cap(body) {
			size := min(2*cap(body), maxFetchBytes+1)
			if err := t.charge(copies * (size - cap(body))); err != nil {
				return nil, err
			}
			body = append(make([]byte, 0, size), body...)
		}
		var n int
		n, err = src.Read(body[len(body):cap(body)])
		body = body[:len(body)+n]
		if len(body) > maxFetchBytes {
			return nil, errResponseTooLarge()
		}
	}
	if !errors.Is(err, io.EOF) {
		return nil, err
	}
	return body, nil
}

// checkRedirect applies the redirect mode of a request, and keeps credentials from reaching another
// origin.
func checkRedirect(mode string, next *http.Request, via []*http.Request) error {
	switch {
	case mode == "manual":
		return http.ErrUseLastResponse
	case mode == "error" || len(via) > maxRedirects:
		return errRedirect
	}
	if via[0].Header.Get("Referer") == "" {
		next.Header.Del("Referer") // The previous URL may contain a secret.
	}
	if slices.ContainsFunc(via, func(r *http.Request) bool { return r.URL.Scheme != next.URL.Scheme || r.URL.Host != next.URL.Host }) {
		next.Header.Del("Authorization")
		next.Header.Del("Cookie")
	}
	return nil
}
