package main

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// startWithTLS starts a second server with the same data, because a server's port is either
// encrypted or not.
func (r *runner) startWithTLS(ctx context.Context) (*deployment, error) {
	cert, key := filepath.Join(r.scratch, "cert.pem"), filepath.Join(r.scratch, "key.pem")
	// Go reads SSL_CERT_FILE when this process first verifies a certificate, which is later.
	if err := errors.Join(writeCertificate(cert, key), os.Setenv("SSL_CERT_FILE", cert)); err != nil {
		return nil, fmt.Errorf("create certificate: %w", err)
	}
	return r.deploy(ctx, "tls", func(c *testCluster) {
		c.tls, c.args = true, slices.Concat(c.args, []string{"--tls-cert", cert, "--tls-key", key})
	})
}

// writeCertificate writes the standard library's test certificate for loopback addresses.
func writeCertificate(certFile, keyFile string) error {
	source := httptest.NewTLSServer(nil)
	defer source.Close()
	key, err := x509.MarshalPKCS8PrivateKey(source.TLS.Certificates[0].PrivateKey)
	if err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: source.Certificate().Raw}), 0o600),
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
