package peer

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/simtest"
)

// operator is a test certificate authority that signs node certificates.
type operator struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	dir  string
}

func newOperator(t testing.TB) *operator {
	t.Helper()
	ca := &operator{dir: t.TempDir()}
	ca.cert, ca.key = ca.sign(t, "ca", &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test authority"},
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	})
	return ca
}

// node writes the TLS files for a new node.
func (ca *operator) node(t testing.TB, usages ...x509.ExtKeyUsage) TLSFiles {
	t.Helper()
	ca.sign(t, "node", &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "node"},
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: usages,
	})
	return TLSFiles{
		Cert: filepath.Join(ca.dir, "node.crt"), Key: filepath.Join(ca.dir, "node.key"), CA: filepath.Join(ca.dir, "ca.crt"),
	}
}

// sign signs cert and writes the result to the files NAME.crt and NAME.key. If the authority has no
// certificate yet, the new certificate is self-signed.
func (ca *operator) sign(t testing.TB, name string, cert *x509.Certificate) (*x509.Certificate, *ecdsa.PrivateKey) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	cert.NotBefore, cert.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	parent, signer := ca.cert, ca.key
	if parent == nil {
		parent, signer = cert, key
	}
	signed, err := x509.CreateCertificate(rand.Reader, cert, parent, &key.PublicKey, signer)
	if err != nil {
		t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	for file, block := range map[string]*pem.Block{
		name + ".crt": {Type: "CERTIFICATE", Bytes: signed},
		name + ".key": {Type: "PRIVATE KEY", Bytes: private},
	} {
		if err := os.WriteFile(filepath.Join(ca.dir, file), pem.EncodeToMemory(block), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	parsed, err := x509.ParseCertificate(signed)
	if err != nil {
		t.Fatal(err)
	}
	return parsed, key
}

func withTLS(cfg Config, files TLSFiles) Config {
	cfg.TLS = &files
	return cfg
}

// TestMutualTLS verifies that nodes with certificates from the same authority can connect, with or
// without extended key usages.
func TestMutualTLS(t *testing.T) {
	ca := newOperator(t)
	for name, usages := range map[string][]x509.ExtKeyUsage{
		"any usage":   nil,
		"both usages": {x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	} {
		t.Run(name, func(t *testing.T) {
			files := ca.node(t, usages...)
			a, b := start(t, withTLS(config("a"), files)), start(t, withTLS(config("b"), files))
			echo(t, b, StreamRPC)
			if got, err := exchange(t.Context(), a, b, StreamRPC, "text"); err != nil || got != "rpc text" {
				t.Errorf("got %q, %v", got, err)
			}
			expectDialError(t, a, b.Addr().String(), RaftStream(1, 1), errNoStream)
		})
	}
}

// TestTLSFilesAreReloaded verifies that a running node picks up a new certificate and authority for
// both inbound and outbound connections.
func TestTLSFilesAreReloaded(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		config := simulatedConfig()
		old, next := newOperator(t).node(t), newOperator(t).node(t)
		a, b := start(t, withTLS(config("a"), old)), start(t, withTLS(config("b"), next))
		echo(t, a, StreamRPC)
		echo(t, b, StreamRPC)
		talk := func(from, to *Network) bool {
			_, err := exchange(t.Context(), from, to, StreamRPC, "text")
			return err == nil
		}
		if talk(a, b) || talk(b, a) {
			t.Fatal("nodes with different certificate authorities were able to connect")
		}
		for i, path := range old.paths() {
			text, err := os.ReadFile(next.paths()[i])
			if err = errors.Join(err, os.WriteFile(path, text, 0o600), os.Chtimes(path, time.Time{}, time.Now().Add(time.Hour))); err != nil {
				t.Fatal(err)
			}
		}
		waittest.Until(t, "the nodes talk", func() bool { return talk(a, b) && talk(b, a) })
	})
}

// TestTLSAndSecret verifies that a valid certificate is not a substitute for the cluster secret.
func TestTLSAndSecret(t *testing.T) {
	files := newOperator(t).node(t)
	other := withTLS(config("b"), files)
	other.Secret = []byte("another")
	a, b := start(t, withTLS(config("a"), files)), start(t, other)
	expectDialError(t, a, b.Addr().String(), StreamRPC, errSecret)
	awaitRejected(t, b, WrongSecret, 1)
}

// TestOtherAuthority verifies that the cluster secret is not a substitute for a valid certificate,
// on either side of a connection.
func TestOtherAuthority(t *testing.T) {
	ours, theirs := newOperator(t).node(t), newOperator(t).node(t)
	mixed := theirs
	mixed.CA = ours.CA // A node with these files trusts ours.CA, but has a certificate signed by theirs.CA.

	b := start(t, withTLS(config("b"), ours))
	echo(t, b, StreamRPC)
	a := start(t, withTLS(config("a"), mixed))
	if _, err := a.Dial(t.Context(), b.Addr().String(), StreamRPC); err == nil {
		t.Error("dialer with a certificate from another authority was accepted")
	}
	awaitRejected(t, b, TLSFailed, 1)

	echo(t, a, StreamRPC)
	_, err := b.Dial(t.Context(), a.Addr().String(), StreamRPC)
	var unknown x509.UnknownAuthorityError
	if !errors.As(err, &unknown) {
		t.Errorf("dial an acceptor with a certificate of another authority: %v", err)
	}
	// The dialer rejected the certificate of node "a". That node is not told why, so it counts the
	// failure as WrongSecret.
	awaitRejected(t, a, WrongSecret, 1)
}

// TestCertificateRequiresBothKeyUsages verifies that a client-only or server-only certificate is
// rejected.
func TestCertificateRequiresBothKeyUsages(t *testing.T) {
	ca := newOperator(t)
	good := ca.node(t)
	_, verify, err := good.load()
	if err != nil {
		t.Fatal(err)
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth} {
		files := ca.node(t, usage)
		own, _, err := files.load()
		if err == nil {
			t.Errorf("node loaded a certificate whose only usage is %v", usage)
		}
		var invalid x509.CertificateInvalidError
		err = verify(tls.ConnectionState{PeerCertificates: []*x509.Certificate{own.Leaf, own.Leaf}})
		if !errors.As(err, &invalid) || invalid.Reason != x509.IncompatibleUsage {
			t.Errorf("peer certificate whose only usage is %v: %v", usage, err)
		}
	}
}

// TestSecretWithoutCertificateIsRejected verifies that a node configured with operator-supplied
// certificates rejects a peer that has only the cluster secret. Presenting a copy of another node's
// certificate must not help, because the peer lacks the private key.
func TestSecretWithoutCertificateIsRejected(t *testing.T) {
	b := start(t, withTLS(config("b"), newOperator(t).node(t)))
	echo(t, b, StreamRPC)
	secretOnly := start(t, config("a"))
	borrowed := network(t, config("c"))
	borrowed.tls.Get().Certificates[0].Certificate = append(borrowed.tls.Get().Certificates[0].Certificate, b.tls.Get().Certificates[0].Certificate[1])
	for i, a := range []*Network{secretOnly, borrowed} {
		if _, err := a.Dial(t.Context(), b.Addr().String(), StreamRPC); err == nil {
			t.Error("Dial succeeded without a valid certificate")
		}
		awaitRejected(t, b, TLSFailed, uint64(i+1))
	}
	echo(t, secretOnly, StreamRPC)
	if _, err := b.Dial(t.Context(), secretOnly.Addr().String(), StreamRPC); err == nil {
		t.Error("dial to a peer without a certificate succeeded")
	}
}

// TestClockSkewIsTolerated verifies that nodes can connect regardless of clock skew or process
// uptime.
func TestClockSkewIsTolerated(t *testing.T) {
	b := start(t, config("b"))
	echo(t, b, StreamRPC)
	for _, year := range []int{1971, 2038, 2500} {
		a := network(t, config("a"))
		a.tls.Get().Time = func() time.Time { return time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC) }
		if _, err := exchange(t.Context(), a, b, StreamRPC, "text"); err != nil {
			t.Errorf("with the clock set to year %d: %v", year, err)
		}
	}
}
