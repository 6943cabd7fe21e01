package harness

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"
)

// TLSArguments creates a certificate that this process and its children trust, and returns the
// server arguments that use it. It must be called before the first TLS connection.
func (b *TestCluster) TLSArguments() ([]string, error) {
	cert := filepath.Join(b.Scratch, "cert.pem")
	key := filepath.Join(b.Scratch, "key.pem")
	if err := errors.Join(writeCertificate(cert, key), os.Setenv("SSL_CERT_FILE", cert)); err != nil {
		return nil, fmt.Errorf("create certificate: %w", err)
	}
	return []string{"--tls-cert", cert, "--tls-key", key}, nil
}

// writeCertificate writes a self-signed certificate for 127.0.0.1 and its key. It uses ECDSA,
// because RSA handshakes would dominate a run with thousands of connections.
func writeCertificate(certFile, keyFile string) error {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{NotAfter: time.Now().AddDate(1, 0, 0), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		return err
	}
	key, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600),
		os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
}
