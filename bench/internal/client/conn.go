package client

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/valyala/fasthttp"
)

// ErrNotSent indicates that the connection could not be established, so no part of the request
// reached the server. After any other error, the outcome of the request is unknown.
var ErrNotSent = errors.New("request was not sent")

const (
	maxBodyBytes = 64 << 20 // maximum response body size; larger responses are errors
	// deadlineRefreshInterval is the minimum time between updates of a connection's deadline.
	// Resetting the timer for every request would be too expensive.
	deadlineRefreshInterval = 2 * time.Second
)

// tlsPrefix precedes HOST:PORT in the address of a server that uses TLS.
const tlsPrefix = "https://"

// AddrOf converts an http or https URL without a path to an address for [Dial] and [NewConn].
func AddrOf(text string) (string, error) {
	u, err := url.Parse(text)
	if err != nil || !isHTTPOrigin(u) {
		return "", fmt.Errorf("invalid URL %q: must be http://HOST[:PORT] or https://HOST[:PORT]", text)
	}
	if u.Scheme == "https" {
		return tlsPrefix + net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "443")), nil
	}
	return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "80")), nil
}

// isHTTPOrigin reports whether u is an http or https URL with a host and without a path.
func isHTTPOrigin(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Host != "" && strings.Trim(u.Path, "/") == ""
}

// Dial connects to HOST:PORT or to an address returned by [AddrOf]. TLS connections use the
// system's root certificates.
func Dial(d *net.Dialer, addr string) (net.Conn, error) {
	return DialContext(context.Background(), d, addr)
}

// DialContext is like [Dial], but stops when ctx is canceled.
func DialContext(ctx context.Context, d *net.Dialer, addr string) (net.Conn, error) {
	if hostOf(addr) == addr {
		return d.DialContext(ctx, "tcp", addr)
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if strings.HasPrefix(addr, http2Prefix) {
		config.NextProtos = []string{"h2"}
	}
	return (&tls.Dialer{NetDialer: d, Config: config}).DialContext(ctx, "tcp", hostOf(addr))
}

// Conn is a single HTTP keep-alive connection. It connects on first use and reconnects after an
// error. It is not safe for concurrent use.
type Conn struct {
	addr            string
	timeout         time.Duration
	refreshInterval time.Duration // minimum interval between deadline updates

	netConn     net.Conn
	reader      *bufio.Reader
	resp        fasthttp.Response
	lastRefresh time.Time
	http2       *http.Client // used instead of netConn for an address from [HTTP2Addr]
}

// NewConn returns a connection to addr that is opened on first use. The timeout is approximate: a
// request may time out up to two seconds late.
func NewConn(addr string, timeout time.Duration) *Conn {
	return &Conn{addr: addr, timeout: timeout, refreshInterval: min(deadlineRefreshInterval, timeout/2)}
}

// Header returns the value of a header in the last response, or "" if the header is absent.
func (c *Conn) Header(name string) string { return string(c.resp.Header.Peek(name)) }

// Close closes the connection; the next request opens a new one.
func (c *Conn) Close() error {
	if c.http2 != nil {
		c.http2.CloseIdleConnections()
	}
	if c.netConn == nil {
		return nil
	}
	err := c.netConn.Close()
	c.netConn = nil
	return err
}

// Do sends a request and reads the response. The body is valid until the next call. Do closes the
// connection after an error.
func (c *Conn) Do(request []byte) (status int, body []byte, err error) {
	if c.netConn == nil {
		if strings.HasPrefix(c.addr, http2Prefix) {
			return c.doHTTP2(request)
		}
		if err := c.dial(); err != nil {
			return 0, nil, err
		}
	}
	if now := time.Now(); now.Sub(c.lastRefresh) > c.refreshInterval {
		if err := c.netConn.SetDeadline(now.Add(c.timeout + c.refreshInterval)); err != nil {
			return 0, nil, errors.Join(fmt.Errorf("set deadline: %w", err), c.Close())
		}
		c.lastRefresh = now
	}
	if _, err := c.netConn.Write(request); err != nil {
		return 0, nil, errors.Join(fmt.Errorf("send request: %w", err), c.Close())
	}
	if err := c.resp.ReadLimitBody(c.reader, maxBodyBytes); err != nil {
		return 0, nil, errors.Join(fmt.Errorf("read response: %w", err), c.Close())
	}
	if c.resp.ConnectionClose() {
		if err := c.Close(); err != nil {
			return 0, nil, fmt.Errorf("close connection: %w", err)
		}
	}
	return c.resp.StatusCode(), c.resp.Body(), nil
}

func (c *Conn) dial() error {
	nc, err := Dial(&net.Dialer{Timeout: c.timeout}, c.addr)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	c.netConn, c.lastRefresh = nc, time.Time{}
	if c.reader == nil {
		c.reader = bufio.NewReaderSize(nc, 16<<10)
	} else {
		c.reader.Reset(nc)
	}
	return nil
}

// Basic returns an Authorization header line for HTTP basic authentication.
func Basic(name, password string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(name+":"+password))
}

// AppendRequest appends an HTTP/1.1 request to dst. It omits the Authorization header if token is
// empty and the Content-Type header if body is nil. Each additional header has the form "Name:
// value".
func AppendRequest(dst []byte, method, path, host, token string, body []byte, headers ...string) []byte {
	dst = append(dst, method...)
	dst = append(dst, ' ')
	dst = append(dst, path...)
	dst = append(dst, " HTTP/1.1\r\nHost: "...)
	dst = append(dst, hostOf(host)...)
	if token != "" {
		dst = append(dst, "\r\nAuthorization: Bearer "...)
		dst = append(dst, token...)
	}
	for _, h := range headers {
		dst = append(dst, "\r\n"...)
		dst = append(dst, h...)
	}
	if body != nil {
		dst = append(dst, "\r\nContent-Type: application/json\r\nContent-Length: "...)
		dst = strconv.AppendInt(dst, int64(len(body)), 10)
	}
	dst = append(dst, "\r\n\r\n"...)
	return append(dst, body...)
}
