package providertest

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// maxBody is the maximum number of bytes read from a request body.
const maxBody = 1 << 20

// maxRecorded is the maximum number of requests that a service records.
const maxRecorded = 10_000

// Response is a scripted response for a device. The zero value means success.
type Response struct {
	Status int    // HTTP status; 0 selects the service's normal response
	Reason string // service-specific error: the APNs reason, FCM errorCode or X-WNS-Status
	Body   string // overrides the body generated from Status and Reason
	Header http.Header

	Timestamp int64 // for APNs, the time at which the token became invalid, in Unix milliseconds

	Delay  time.Duration // delay before responding
	Hang   bool          // never respond, and block until the client disconnects
	GoAway bool          // close the connection gracefully after this response
	Abort  bool          // abort the request without responding
	Echo   bool          // include the request's headers and device token in the error message

	Times int // number of times to use this response; 0 means once, and a negative value means forever
}

// Request is a request received by a fake service.
type Request struct {
	Device     string // name or token of the device to which the request is addressed
	Path       string
	Proto      string
	Header     http.Header
	Body       []byte // request body; for Web Push, the decrypted plaintext
	Connection string // remote address, which identifies the connection
	At         time.Time
}

// service contains the state and methods shared by all fake services.
type service struct {
	down   atomic.Bool // whether new connections are closed immediately
	silent atomic.Bool // see [service.AllowSilent]
	t      testing.TB
	server *httptest.Server
	quit   chan struct{}
	mu     struct {
		sync.Mutex
		scripts     map[string][]Response
		counts      map[string]int
		outage      *Response
		shown       map[string][]Alert
		total       int
		requests    []Request
		violations  []string
		arrived     map[string]chan struct{}
		connections int
	}
}

// Option changes the server of a fake service before it starts.
type Option func(*httptest.Server)

// Listening makes a service accept the connections of l, for example on a simulated network.
func Listening(l net.Listener) Option {
	return func(s *httptest.Server) {
		_ = s.Listener.Close() // It has not been used.
		s.Listener = l
	}
}

// start starts the service's server, which is stopped when the test finishes.
func (s *service) start(t testing.TB, h http.Handler, options []Option) {
	t.Helper()
	s.t, s.quit = t, make(chan struct{})
	s.mu.scripts = map[string][]Response{}
	s.mu.shown = map[string][]Alert{}
	s.mu.counts = map[string]int{}
	s.mu.arrived = map[string]chan struct{}{}
	s.server = httptest.NewUnstartedServer(h)
	s.server.EnableHTTP2 = true
	s.server.Config.ErrorLog = log.New(io.Discard, "", 0)
	for _, configure := range options {
		configure(s.server)
	}
	s.server.Config.ConnState = func(conn net.Conn, to http.ConnState) {
		if to == http.StateNew && s.down.Load() {
			_ = conn.Close() // The client sees the error.
		}
		if to == http.StateNew {
			s.mu.Lock()
			s.mu.connections++
			s.mu.Unlock()
		}
	}
	s.server.StartTLS()
	t.Cleanup(func() {
		close(s.quit)
		s.server.CloseClientConnections()
		s.server.Close()
		for _, violation := range s.TakeViolations() {
			t.Errorf("fake push service detected a protocol violation: %s", violation)
		}
	})
}

// URL returns the service's base URL, which uses https on a loopback address.
func (s *service) URL() string { return s.server.URL }

// Crash simulates a machine failure by closing all current and future connections.
func (s *service) Crash() {
	s.down.Store(true)
	s.server.CloseClientConnections()
}

// Fail makes the service return the given response for all devices.
func (s *service) Fail(a Response) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.outage = &a
}

// Recover undoes [service.Crash] and [service.Fail].
func (s *service) Recover() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.outage = nil
	s.down.Store(false)
}

// On appends scripted responses for a device. They are used in order, after which requests succeed
// again.
func (s *service) On(device string, responses ...Response) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.scripts[device] = append(s.mu.scripts[device], slices.Clone(responses)...)
}

// Always makes the service return the given response for all further requests for a device.
func (s *service) Always(device string, a Response) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a.Times = -1
	s.mu.scripts[device] = []Response{a}
}

// Count returns the number of requests received for a device, regardless of the response.
func (s *service) Count(device string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.counts[device]
}

// Counts returns the number of requests received for each device.
func (s *service) Counts() map[string]int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.mu.counts)
}

// Total returns the number of requests received for all devices.
func (s *service) Total() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.total
}

// Requests returns the first 10,000 requests in order of arrival.
func (s *service) Requests() []Request {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.requests)
}

// Last returns the last recorded request for a device. It fails the test if no such request exists.
func (s *service) Last(device string) Request {
	s.t.Helper()
	for _, r := range slices.Backward(s.Requests()) {
		if r.Device == device {
			return r
		}
	}
	s.t.Fatalf("service received no request for %q", device)
	return Request{}
}

// Arrived returns a channel that is closed when the first request for a device arrives, possibly
// before the response is sent.
func (s *service) Arrived(device string) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.arrival(device)
}

func (s *service) arrival(device string) chan struct{} {
	if s.mu.arrived[device] == nil {
		s.mu.arrived[device] = make(chan struct{})
	}
	return s.mu.arrived[device]
}

// Connections returns the total number of connections accepted.
func (s *service) Connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.connections
}

// TakeViolations returns and clears the protocol violations recorded so far.
func (s *service) TakeViolations() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	taken := s.mu.violations
	s.mu.violations = nil
	return taken
}

func (s *service) reportViolation(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.violations) < 100 {
		s.mu.violations = append(s.mu.violations, fmt.Sprintf(format, args...))
	}
}

// RootCAs returns a certificate pool that trusts every fake service in this package.
func (s *service) RootCAs() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(s.server.Certificate())
	return pool
}

// CAFile returns the certificate in RootCAs in PEM format, for use by a separate process.
func (s *service) CAFile() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.server.Certificate().Raw})
}

// record records a request for a device and returns the next scripted response.
func (s *service) record(r *http.Request, device string, body []byte) Response {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.counts[device]++
	s.mu.total++
	if len(s.mu.requests) < maxRecorded {
		s.mu.requests = append(s.mu.requests, Request{
			Device: device, Path: r.URL.Path, Proto: r.Proto, Header: r.Header.Clone(), Body: body, Connection: r.RemoteAddr, At: time.Now(),
		})
	}
	arrival := s.arrival(device)
	select {
	case <-arrival:
	default:
		close(arrival)
	}
	if s.mu.outage != nil {
		return *s.mu.outage
	}
	script := s.mu.scripts[device]
	if len(script) == 0 {
		return Response{}
	}
	a := script[0]
	if a.Times >= 0 {
		script[0].Times--
		if script[0].Times <= 0 {
			s.mu.scripts[device] = script[1:]
		}
	}
	return a
}

// prepareResponse applies the delay, hang, abort and header settings of a scripted response. It
// aborts the handler if no response should be written, because returning would send status 200.
func (s *service) prepareResponse(w http.ResponseWriter, r *http.Request, a Response) {
	if a.Delay > 0 || a.Hang {
		var elapsed <-chan time.Time
		if !a.Hang {
			elapsed = time.After(a.Delay)
		}
		select {
		case <-elapsed:
		case <-r.Context().Done():
			a.Abort = true
		case <-s.quit:
			a.Abort = true
		}
	}
	if a.Abort {
		panic(http.ErrAbortHandler)
	}
	if a.GoAway {
		w.Header().Set("Connection", "close") // The HTTP/2 server translates this header to a GOAWAY frame.
	}
	for name, values := range a.Header {
		w.Header()[http.CanonicalHeaderKey(name)] = values
	}
}

// body reads a request body. If the body is truncated because the client disconnected or the
// service crashed, it aborts the handler without recording the request.
func (s *service) body(r *http.Request) []byte {
	body, err := io.ReadAll(io.LimitReader(r.Body, maxBody))
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	return body
}

// echo returns the device token and request headers as a string, to simulate a service that
// includes them in its error messages.
func echo(r *http.Request, device string) string {
	text := device
	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		for _, value := range r.Header[name] {
			text += " " + name + ": " + value
		}
	}
	return text
}
