package client

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
)

// http2Prefix precedes HOST:PORT in the address of a server that is reached over HTTP/2.
const http2Prefix = "h2://"

// TLSAddr returns the address for HTTP/1.1 over TLS to HOST:PORT.
func TLSAddr(hostPort string) string { return tlsPrefix + hostPort }

// HTTP2Addr converts the address of a server that uses TLS to one for which a [Conn] uses HTTP/2.
// [Dial] negotiates HTTP/2 for the result.
func HTTP2Addr(addr string) string { return http2Prefix + hostOf(addr) }

func hostOf(addr string) string {
	return strings.TrimPrefix(strings.TrimPrefix(addr, tlsPrefix), http2Prefix)
}

// doHTTP2 is like [Conn.Do], but converts the request to HTTP/2.
func (c *Conn) doHTTP2(request []byte) (status int, body []byte, err error) {
	if c.http2 == nil {
		transport := &http.Transport{Protocols: new(http.Protocols), DisableCompression: true}
		transport.Protocols.SetHTTP2(true)
		c.http2 = &http.Client{Transport: transport, Timeout: c.timeout,
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
		c.reader = bufio.NewReader(nil)
	}
	c.reader.Reset(bytes.NewReader(request))
	req, err := http.ReadRequest(c.reader)
	if err != nil {
		return 0, nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	req.RequestURI = ""
	req.URL.Scheme = "https"
	req.URL.Host = hostOf(c.addr)
	resp, err := c.http2.Do(req)
	if op := (*net.OpError)(nil); errors.As(err, &op) && op.Op == "dial" {
		return 0, nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	if err != nil {
		return 0, nil, fmt.Errorf("send request: %w", err)
	}
	defer resp.Body.Close()
	c.resp.Reset()
	for name := range resp.Header {
		c.resp.Header.Set(name, resp.Header.Get(name))
	}
	n, err := io.Copy(c.resp.BodyWriter(), io.LimitReader(resp.Body, maxBodyBytes+1))
	if err != nil {
		return 0, nil, fmt.Errorf("read response: %w", err)
	}
	if n > maxBodyBytes {
		return 0, nil, fmt.Errorf("response body exceeds %d bytes", maxBodyBytes)
	}
	return resp.StatusCode, c.resp.Body(), nil
}
