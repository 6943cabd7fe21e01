// Package egress is an HTTPS client for requests to external services. It uses no proxy, follows no
// redirect and limits the size of responses. For URLs that tenants supply, it also blocks loopback
// and private addresses, which prevents server-side request forgery.
package egress

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/handshake"
)

// MaxResponseBytes is the default limit on the size of a response body.
const MaxResponseBytes = 64 << 10

// maxHeaderFields is the maximum number of header fields in a response.
const maxHeaderFields = 256

// MaxValues is the maximum result of [CountValues] for a response body that is decoded into lists
// or maps, which take many times the size of their text.
const MaxValues = 8192

// CountValues returns an upper bound on the number of values that start in a part of a JSON or form
// body, not counting the first value of the body.
func CountValues(text []byte) (n int) {
	for _, c := range text {
		switch c {
		case ',', '[', '{', '&':
			n++
		}
	}
	return n
}

// maxRequestsPerConn is the number of in-flight requests allowed per connection. It is below the
// usual HTTP/2 limit of 100 streams, because a request can block forever in http.Transport if it
// finds every connection at its stream limit.
const maxRequestsPerConn = 64

// minPingTimeout keeps a short request timeout from closing healthy connections, which would fail
// all of their requests.
const minPingTimeout = 5 * time.Second

// Config holds the operator's settings for outbound requests.
type Config struct {
	Timeout      time.Duration  // timeout for each request
	RootCAs      *x509.CertPool // trusted certificate authorities; nil selects the system's
	AllowPrivate bool           // if set, private addresses are allowed even when ClientOptions.Guarded is set
	// Dial, if not nil, replaces the network and its address checks. It is for simulations.
	Dial DialFunc
}

// DefaultConfig returns a Config with a timeout of 10 seconds that blocks private addresses.
func DefaultConfig() Config { return Config{Timeout: 10 * time.Second} }

// ClientOptions configures a Client.
type ClientOptions struct {
	Guarded     bool             // block private addresses; set this when tenants supply the URLs
	Except      Exceptions       // private addresses that Guarded does not block
	Loopback    bool             // connect only to loopback addresses; overrides Guarded
	HTTP2       bool             // use only HTTP/2, over a single long-lived connection to a single host
	Certificate *tls.Certificate // optional TLS client certificate
	// Connections is the maximum number of connections per host, and must be at least 1. The client
	// allows 64 in-flight requests per connection.
	Connections int
}

// Client sends HTTPS requests to an external service. It uses no proxy, follows no redirects, and
// limits the size of responses. It is safe for concurrent use.
type Client struct {
	transport *http.Transport
	h2        *sharedConn   // shared HTTP/2 connection; if nil, the transport's connection pool is used
	slots     chan struct{} // semaphore that limits in-flight requests
	timeout   time.Duration
}

// NewClient returns a new Client. The caller must call Close when done with it.
func NewClient(cfg Config, opt ClientOptions) *Client {
	dialer := &net.Dialer{Timeout: cfg.Timeout}
	if opt.Loopback {
		dialer.Control = onlyLoopback
	} else if opt.Guarded && !cfg.AllowPrivate {
		dialer.Control = Guard
	}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		if opt.Except.allows(address) {
			return dialForRequest(&net.Dialer{Timeout: cfg.Timeout})(ctx, network, address)
		}
		return dialForRequest(dialer)(ctx, network, address)
	}
	if cfg.Dial != nil {
		dial = cfg.Dial
	}
	tlsConfig := &tls.Config{RootCAs: cfg.RootCAs, MinVersion: tls.VersionTLS12}
	if opt.Certificate != nil {
		tlsConfig.Certificates = []tls.Certificate{*opt.Certificate}
	}
	t := &http.Transport{
		Proxy:                  nil, // Ignore proxy environment variables, which could divert credentials.
		DialContext:            TrackDials(dial),
		TLSClientConfig:        tlsConfig,
		TLSHandshakeTimeout:    cfg.Timeout,
		ForceAttemptHTTP2:      true,
		DisableCompression:     true,
		MaxConnsPerHost:        opt.Connections,
		MaxIdleConnsPerHost:    opt.Connections,
		MaxIdleConns:           4 * opt.Connections,
		IdleConnTimeout:        90 * time.Second,
		MaxResponseHeaderBytes: 32 << 10,
		HTTP2: &http.HTTP2Config{
			SendPingTimeout:             cfg.Timeout,                      // Ping a connection that has been idle for this long.
			PingTimeout:                 max(cfg.Timeout, minPingTimeout), // Close the connection if the ping is not acknowledged in time.
			MaxReadFrameSize:            16 << 10,
			MaxReceiveBufferPerStream:   256 << 10,
			StrictMaxConcurrentRequests: opt.HTTP2,
		},
	}
	handshake.Limit(t)
	c := &Client{transport: t, timeout: cfg.Timeout, slots: make(chan struct{}, maxRequestsPerConn*opt.Connections)}
	if opt.HTTP2 {
		t.Protocols = new(http.Protocols)
		t.Protocols.SetHTTP2(true)
		t.IdleConnTimeout = time.Hour
		c.h2 = newSharedConn(t)
	}
	return c
}

// Close closes the client's connections. It must not be called while requests are in flight.
func (c *Client) Close() {
	if c.h2 != nil {
		c.h2.close()
	}
	c.transport.CloseIdleConnections()
}

// Reconnect makes the next request use a new connection. In-flight requests finish on the old
// connection. It has no effect unless ClientOptions.HTTP2 is set.
func (c *Client) Reconnect() {
	if c.h2 != nil {
		c.h2.dropCurrent()
	}
}

func (c *Client) roundTrip(req *http.Request) (*http.Response, error) {
	// Call the transport directly, because an http.Client would follow redirects.
	send := func(req *http.Request) (*http.Response, error) { return SendTracked(c.transport, req) }
	if c.h2 != nil {
		send = c.h2.roundTrip
	}
	resp, err := send(req)
	if err != nil {
		return nil, handshake.WithoutCertificates(err)
	}
	fields := len(resp.Trailer)
	for _, values := range resp.Header {
		fields += len(values)
	}
	if fields > maxHeaderFields {
		return nil, errors.Join(errors.New("response has too many header fields"), resp.Body.Close())
	}
	return resp, nil
}

// RoundTrip implements [http.RoundTripper] with the client's address checks. The caller must limit
// the duration, the number of concurrent requests and the size of the response. Canceling the
// request also cancels a connection that is being established for it.
func (c *Client) RoundTrip(req *http.Request) (*http.Response, error) {
	return c.roundTrip(ownDials(req))
}

// Response is an HTTP response from a service.
type Response struct {
	Status int
	Header http.Header
	Body   []byte // response body, truncated to Request.Limit
}

// Request is an HTTP POST request to a service.
type Request struct {
	URL    string
	Header http.Header // request headers; Post may modify the map
	Body   []byte
	Limit  int // maximum size of the response body, in bytes; 0 means MaxResponseBytes
	// IgnoreBody limits the wait for the response body to drainTimeout, and ignores errors in it.
	IgnoreBody bool
}

// drainTimeout limits the wait for a body that is read only so that the connection can be reused.
const drainTimeout = 250 * time.Millisecond

// Post sends the request and reads the response body up to the size limit. An error may contain the
// URL; use [Describe] to report it.
func (c *Client) Post(ctx context.Context, r Request) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.URL, bytes.NewReader(r.Body))
	if err != nil {
		return Response{}, errors.New("invalid request URL")
	}
	if r.Header != nil {
		req.Header = r.Header
	}
	if c.h2 == nil {
		select {
		case c.slots <- struct{}{}:
			defer func() { <-c.slots }()
		case <-ctx.Done():
			return Response{}, ctx.Err()
		}
	}
	resp, err := c.roundTrip(req)
	if err != nil {
		return Response{}, err
	}
	defer resp.Body.Close()
	limit := r.Limit
	if limit == 0 {
		limit = MaxResponseBytes
	}
	if r.IgnoreBody {
		defer time.AfterFunc(drainTimeout, cancel).Stop()
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, int64(limit)))
	if err != nil && !r.IgnoreBody {
		return Response{}, fmt.Errorf("read response: %w", err)
	}
	return Response{Status: resp.StatusCode, Header: resp.Header, Body: body}, nil
}

// IsTimeout reports whether an error from [Client.Post] is a timeout.
func IsTimeout(err error) bool {
	var netErr net.Error
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) ||
		(errors.As(err, &netErr) && netErr.Timeout())
}

// Describe returns a message for an error from [Client.Post] that is safe to show to a tenant.
// The error's own text may contain the URL, whose path may be a secret.
func Describe(err error) string {
	var (
		dns       *net.DNSError
		operation *net.OpError
		authority x509.UnknownAuthorityError
		hostname  x509.HostnameError
		invalid   x509.CertificateInvalidError
		untrusted *tls.CertificateVerificationError
		in        *url.Error
	)
	if errors.As(err, &in) {
		err = in.Err
	}
	switch {
	case errors.Is(err, context.Canceled):
		return "the delivery was interrupted"
	case errors.Is(err, ErrForbidden):
		return ErrForbidden.Error()
	case IsTimeout(err):
		return "the service did not respond in time"
	case errors.As(err, &dns):
		return "cannot resolve the host name of the service"
	case errors.As(err, &authority), errors.As(err, &hostname), errors.As(err, &invalid), errors.As(err, &untrusted):
		return "the service's certificate is not trusted"
	case errors.As(err, &operation) && operation.Op == "dial":
		return "cannot connect to the service"
	case strings.Contains(err.Error(), "tls: "):
		return "TLS handshake with the service failed"
	}
	return "the connection to the service was lost"
}
