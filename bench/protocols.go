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
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// tlsBench is the part of the run command that measures HTTP/1.1 and HTTP/2 over TLS. It uses a
// second server with the same data, because a server's port is either encrypted or not.
type tlsBench struct {
	testCluster
	parent *runner
	set    *workload.Set
}

// open starts the server and populates the collection.
func (s *tlsBench) open(ctx context.Context, of *runner) (err error) {
	s.parent, s.testCluster = of, *of.testCluster
	s.cluster, s.cleanups, s.dataDir, s.tls = nil, nil, filepath.Join(of.scratch, "tls"), true
	if err := s.createScratchDir(); err != nil {
		return err
	}
	cert, key := filepath.Join(s.scratch, "cert.pem"), filepath.Join(s.scratch, "key.pem")
	// Go reads SSL_CERT_FILE when this process first verifies a certificate, which is later.
	if err := errors.Join(writeCertificate(cert, key), os.Setenv("SSL_CERT_FILE", cert)); err != nil {
		return fmt.Errorf("create certificate: %w", err)
	}
	s.args = slices.Concat(s.args, []string{"--tls-cert", cert, "--tls-key", key})
	if err := s.recreateCluster(ctx); err != nil {
		return err
	}
	s.set, err = of.fill(ctx, &s.testCluster)
	return err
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

// measureKind measures one built-in workload with each protocol.
func (s *tlsBench) measureKind(ctx context.Context, kind workload.Kind, connections int) error {
	addr := s.cluster.Addr(0)
	for _, protocol := range []struct{ name, addr string }{{"TLS, HTTP/1.1", addr}, {"TLS, HTTP/2", client.HTTP2Addr(addr)}} {
		if err := s.parent.runLoops(connections, s.parent.rate, func(plan load.Plan) (report.Row, error) {
			row, _, err := measure(ctx, fmt.Sprintf("%s (%s)", kind, protocol.name), plan, s.firstNodeUsage,
				func(i int) (load.Worker, error) { return s.set.Worker(protocol.addr, kind, i), nil })
			s.parent.add(row)
			return row, err
		}); err != nil {
			return err
		}
	}
	return nil
}
