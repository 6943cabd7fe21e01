package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestCertificatesAreReloaded verifies that the server picks up a replaced TLS certificate, and
// that it keeps using the old one until both the new certificate and the new key have been written.
func TestCertificatesAreReloaded(t *testing.T) {
	cert, key, _ := writeCertificate(t)
	newCert, newKey, _ := writeCertificate(t)
	synctest.Test(t, func(t *testing.T) {
		settings, err := server.ParseSettings(map[string]any{"tls-cert": cert, "tls-key": key})
		if err != nil {
			t.Fatal(err)
		}
		sc, err := settings.Resolve(slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		cfg := sc.TLS
		old, _ := cfg.GetCertificate(nil)
		replace := func(path, by string) *tls.Certificate {
			t.Helper()
			if err := errors.Join(os.Rename(by, path), os.Chtimes(path, time.Time{}, time.Now())); err != nil {
				t.Fatal(err)
			}
			waittest.Pass(time.Second)
			got, _ := cfg.GetCertificate(nil)
			return got
		}
		if replace(cert, newCert) != old {
			t.Error("the certificate changed before its key")
		}
		if replace(key, newKey).Leaf.Equal(old.Leaf) {
			t.Error("the old certificate is still in use")
		}
	})
}

// writeCertificate writes a self-signed certificate for the loopback address and the given hosts.
// It returns the paths of the certificate and key files, and a pool that trusts the certificate.
func writeCertificate(t *testing.T, hosts ...string) (cert, key string, pool *x509.CertPool) {
	t.Helper()
	secret, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "trellis"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, DNSNames: hosts, IsCA: true, BasicConstraintsValid: true,
		KeyUsage:    x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &secret.PublicKey, secret)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(secret)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	cert, key = filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	for path, block := range map[string]*pem.Block{cert: {Type: "CERTIFICATE", Bytes: der}, key: {Type: "PRIVATE KEY", Bytes: private}} {
		if err := os.WriteFile(path, pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	pool = x509.NewCertPool()
	parsed, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	pool.AddCert(parsed)
	return cert, key, pool
}
