package apitest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
)

// HTTP2 reports whether test servers use TLS, and tests send their requests over HTTP/2. This mode
// is enabled by "make http2".
func HTTP2() bool { return os.Getenv("APITEST_HTTP2") != "" }

// testTLS returns a server's configuration for loopback addresses, and a pool that trusts it.
var testTLS = sync.OnceValues(func() (*tls.Config, *x509.CertPool) {
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	roots := x509.NewCertPool()
	roots.AddCert(s.Certificate())
	get := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return &s.TLS.Certificates[0], nil }
	return &tls.Config{GetCertificate: get, MinVersion: tls.VersionTLS12}, roots
})

func clientTLS() *tls.Config {
	_, roots := testTLS()
	return &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
}

// Many tests use the default client, so it must trust the test servers before any test starts.
func init() {
	if HTTP2() {
		config := clientTLS()
		config.NextProtos = []string{"h2", "http/1.1"}
		http.DefaultTransport.(*http.Transport).TLSClientConfig = config
	}
}

// NewTransport returns a transport for test servers. If [HTTP2] is true, it uses only HTTP/2.
func NewTransport() *http.Transport {
	t := &http.Transport{MaxIdleConnsPerHost: 64}
	if HTTP2() {
		t.TLSClientConfig, t.Protocols = clientTLS(), new(http.Protocols)
		t.Protocols.SetHTTP2(true)
	}
	return t
}

// Dial opens a connection on which the caller can write HTTP/1.1, also if [HTTP2] is true. from is
// the local address, and may be nil. A simulated network ignores it.
func (s *Server) Dial(ctx context.Context, from net.IP) (net.Conn, error) {
	if s.sockets != nil {
		return s.sockets.DialContext(ctx, "tcp", s.Addr().String())
	}
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: from}}
	if addr, ok := strings.CutPrefix(s.URL, "https://"); ok {
		return (&tls.Dialer{NetDialer: dialer, Config: clientTLS()}).DialContext(ctx, "tcp", addr)
	}
	return dialer.DialContext(ctx, "tcp", strings.TrimPrefix(s.URL, "http://"))
}
