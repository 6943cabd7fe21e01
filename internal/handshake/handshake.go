// Package handshake limits the memory that the TLS certificates of an untrusted server can take.
package handshake

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
)

const (
	// maxHandshakeBytes limits the data that a TLS server can send before the first request.
	maxHandshakeBytes = 32 << 10
	// maxChainEntries limits the entries of a certificate chain that take far more memory when parsed.
	maxChainEntries = 512
	// namesPerEntry is the number of plain strings, such as host names, that count as one entry.
	namesPerEntry = 4

	// Types of TLS record, from RFC 8446, section 5.1.
	recordHandshake       = 22
	recordApplicationData = 23
)

var errHandshakeTooLarge = fmt.Errorf("tls: handshake exceeds %d bytes or %d certificate entries", maxHandshakeBytes, maxChainEntries)

// Limit limits the certificates that t accepts, which could otherwise take 20 MB for each
// connection. The transport must have a DialContext and no proxy.
func Limit(t *http.Transport) {
	dial := t.DialContext
	t.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &handshakeConn{Conn: conn}, nil
	}
	if t.TLSClientConfig == nil {
		t.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	t.TLSClientConfig.VerifyConnection = func(s tls.ConnectionState) error {
		entries := 0
		for _, c := range s.PeerCertificates {
			entries += len(c.URIs) + len(c.Extensions) + len(c.Policies) + len(c.UnknownExtKeyUsage) + len(c.Subject.Names) + len(c.Issuer.Names)
			entries += (len(c.DNSNames) + len(c.EmailAddresses) + len(c.CRLDistributionPoints)) / namesPerEntry
		}
		if entries > maxChainEntries {
			return errHandshakeTooLarge
		}
		return nil
	}
}

// WithoutCertificates returns err, or its verification error without the certificate chain.
func WithoutCertificates(err error) error {
	if failure, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return &tls.CertificateVerificationError{Err: fmt.Errorf("%.1000s", failure.Err.Error())}
	}
	return err
}

// handshakeConn limits reads from the start of a TLS handshake until the client sends data.
type handshakeConn struct {
	net.Conn
	written, handshaking atomic.Bool
	received             int // bytes read during the handshake
}

// Write implements io.Writer.
func (c *handshakeConn) Write(p []byte) (int, error) {
	if len(p) > 0 && (!c.written.Swap(true) || p[0] == recordApplicationData) {
		c.handshaking.Store(p[0] == recordHandshake)
	}
	return c.Conn.Write(p)
}

// Read implements io.Reader.
func (c *handshakeConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.handshaking.Load() {
		c.received += n
		if c.received > maxHandshakeBytes {
			return 0, errHandshakeTooLarge
		}
	}
	return n, err
}
