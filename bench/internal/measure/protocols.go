package main

import (
	"context"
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
	"slices"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// startWithTLS starts a second server with the same data, because a server's port is either
// encrypted or not.
func (r *runner) startWithTLS(ctx context.Context) (*deployment, error) {
	args, err := r.tlsArguments()
	if err != nil {
		return nil, err
	}
	return r.deploy(ctx, "tls", func(c *testCluster) { c.tls, c.args = true, slices.Concat(c.args, args) })
}

// tlsArguments creates a certificate that this process and its children trust, and returns the
// server arguments that use it. It must be called before the first TLS connection.
func (b *testCluster) tlsArguments() ([]string, error) {
	cert, key := filepath.Join(b.scratch, "cert.pem"), filepath.Join(b.scratch, "key.pem")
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

// protocolMeasurements lists the measurements of a built-in workload with each protocol over TLS.
func protocolMeasurements(d *deployment, kind workload.Kind, plan load.Plan) []measurement {
	addr := d.cluster.Addr(0)
	return []measurement{
		{name: string(kind) + " (TLS, HTTP/1.1)", plan: plan, worker: workers(d.set, kind, addr), usage: d.firstNodeUsage},
		{name: string(kind) + " (TLS, HTTP/2)", plan: plan, worker: workers(d.set, kind, client.HTTP2Addr(addr)), usage: d.firstNodeUsage},
	}
}
