package idp

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/handshake"
)

// MaxProfileBytes is the maximum size of the response in which a provider describes a token or its
// owner.
const MaxProfileBytes = 64 << 10

// maxDocumentBytes is the maximum size of an issuer's metadata or key set.
const maxDocumentBytes = 512 << 10

// HTTP configures the connections to a provider. Use [DefaultHTTP] for the defaults.
type HTTP struct {
	Timeout time.Duration  // timeout per request
	RootCAs *x509.CertPool // trusted certificate authorities; nil means the system roots
	Guarded bool           // blocks connections to private addresses; set it for URLs that tenants supply
}

// DefaultHTTP returns the default HTTP configuration.
func DefaultHTTP() HTTP { return HTTP{Timeout: 5 * time.Second} }

// client is an HTTP client for identity providers.
type client struct {
	http *http.Client
}

func newClient(cfg HTTP) (*client, error) {
	if cfg.Timeout <= 0 {
		return nil, fmt.Errorf("idp: timeout must be positive (got %s)", cfg.Timeout)
	}
	dialer := &net.Dialer{Timeout: cfg.Timeout}
	if cfg.Guarded {
		dialer.Control = egress.Guard
	}
	transport := &http.Transport{
		// Ignore HTTP_PROXY and similar environment variables, which could divert tokens to a third
		// party.
		Proxy:                  nil,
		DialContext:            egress.TrackDials(dialer.DialContext),
		TLSClientConfig:        &tls.Config{RootCAs: cfg.RootCAs, MinVersion: tls.VersionTLS12},
		TLSHandshakeTimeout:    cfg.Timeout,
		ForceAttemptHTTP2:      true,
		MaxConnsPerHost:        32,
		MaxIdleConnsPerHost:    4,
		MaxIdleConns:           64,
		IdleConnTimeout:        30 * time.Second,
		MaxResponseHeaderBytes: 32 << 10,
		HTTP2:                  &http.HTTP2Config{MaxReadFrameSize: 16 << 10, MaxReceiveBufferPerStream: 256 << 10},
	}
	handshake.Limit(transport)
	return &client{http: &http.Client{Transport: limitedTransport{transport}, Timeout: cfg.Timeout, CheckRedirect: sameHost}}, nil
}

func (c *client) close() { c.http.CloseIdleConnections() }

// errBadRedirect is returned for a redirect that the client does not follow.
var errBadRedirect = errors.New("provider redirected to another origin or more than 3 times")

// sameHost is a redirect policy that allows at most three redirects, all to the original scheme and
// host.
func sameHost(next *http.Request, via []*http.Request) error {
	first := via[0].URL
	if next.URL.Scheme != first.Scheme || next.URL.Host != first.Host || len(via) > 3 {
		return errBadRedirect
	}
	return nil
}

// errTooLong is returned for a response that exceeds its size limit.
var errTooLong = errors.New("provider response is too large")

// limitedTransport is an HTTP transport that limits the size of response bodies. Reading more than
// maxDocumentBytes of decompressed data or [egress.MaxValues] values returns errTooLong.
type limitedTransport struct{ *http.Transport }

// RoundTrip implements [http.RoundTripper].
func (b limitedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := egress.SendTracked(b.Transport, req)
	if err == nil {
		resp.Body = &limitedBody{ReadCloser: resp.Body, left: maxDocumentBytes}
	}
	return resp, err
}

type limitedBody struct {
	io.ReadCloser
	left   int
	values int
}

func (b *limitedBody) Read(p []byte) (int, error) {
	if len(p) > b.left+1 {
		p = p[:b.left+1]
	}
	n, err := b.ReadCloser.Read(p)
	b.values += egress.CountValues(p[:n])
	if b.values > egress.MaxValues {
		return 0, errTooLong
	}
	if n > b.left {
		return b.left, errTooLong
	}
	b.left -= n
	return n, err
}

// get fetches a URL and returns the response body, which must not exceed limit bytes. If bearer is
// not empty, it is sent as a bearer token. The returned error never contains any of the given
// secrets.
func (c *client) get(ctx context.Context, from *url.URL, bearer string, limit int, secrets ...string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, from.String(), nil)
	if err != nil {
		return nil, unavailable(errors.New("cannot build request to identity provider"))
	}
	if bearer != "" {
		req.Header.Set("Authorization", "Bearer "+bearer)
	}
	return c.do(req, limit, []int{http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden}, secrets...)
}

// do is like get for any request. A status in rejections means that the token is invalid.
func (c *client) do(req *http.Request, limit int, rejections []int, secrets ...string) ([]byte, error) {
	req.Header.Set("Accept", "application/json")
	resp, err := c.http.Do(req)
	if err != nil {
		return nil, unavailable(withoutURL(err, secrets...))
	}
	defer resp.Body.Close()
	switch {
	case resp.StatusCode == http.StatusOK:
	case slices.Contains(rejections, resp.StatusCode):
		return nil, rejected("provider returned status %d", resp.StatusCode)
	default:
		return nil, unavailable(fmt.Errorf("provider returned status %d", resp.StatusCode))
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, int64(limit)+1))
	switch {
	case err == nil && len(body) > limit:
		err = errTooLong
	case err == nil: // If the request was canceled, the body may be truncated without an error.
		err = req.Context().Err()
	}
	if err != nil {
		return nil, unavailable(withoutURL(err, secrets...))
	}
	return body, nil
}

// withoutURL strips the URL, which may contain a token, from a net/http error. If the remaining
// message contains any of the given secrets, it returns a generic error instead.
func withoutURL(err error, secrets ...string) error {
	var urlErr *url.Error
	if errors.As(err, &urlErr) {
		err = urlErr.Err
	}
	text := err.Error()
	for _, s := range secrets {
		if s != "" && (strings.Contains(text, s) || strings.Contains(text, url.QueryEscape(s))) {
			return errors.New("request failed (details omitted because they contain a secret)")
		}
	}
	return err
}

// maxURLBytes limits the length of provider URLs, because they are cached in memory.
const maxURLBytes = 2048

// parseURL parses a provider URL from the configuration or from issuer metadata. It requires HTTPS
// except for loopback hosts, so that tokens never cross the network unencrypted.
func parseURL(text string) (*url.URL, error) {
	if len(text) > maxURLBytes {
		return nil, fmt.Errorf("idp: provider URL must be at most %d bytes long (got %d)", maxURLBytes, len(text))
	}
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Host == "" || u.Opaque != "":
		return nil, fmt.Errorf("idp: invalid provider URL %q", text)
	case u.User != nil:
		return nil, fmt.Errorf("idp: URL for %s must not contain user information", u.Host)
	case u.Fragment != "":
		return nil, fmt.Errorf("idp: URL for %s must not contain a fragment", u.Host)
	case u.Scheme != "https" && (u.Scheme != "http" || !isLoopback(u.Hostname())):
		return nil, fmt.Errorf("idp: URL for %s must use https", u.Host)
	}
	return u, nil
}

func isLoopback(host string) bool {
	if host == "localhost" {
		return true
	}
	address, err := netip.ParseAddr(host)
	return err == nil && address.IsLoopback()
}

// rejected returns an error that wraps ErrRejected with a formatted reason.
func rejected(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrRejected, fmt.Sprintf(format, args...))
}

// unavailable returns an error that wraps both ErrUnavailable and cause.
func unavailable(cause error) error {
	return fmt.Errorf("%w: %w", ErrUnavailable, handshake.WithoutCertificates(cause))
}
