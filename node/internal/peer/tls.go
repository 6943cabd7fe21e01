package peer

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"
)

// protocol is the ALPN identifier of the peer protocol. Nodes with different protocol versions
// reject each other during the TLS handshake.
const protocol = "trellis/4"

// authorityName is the name of the cluster's certificate authority. It is also the host name in
// every node certificate, because node addresses can change.
const authorityName = "trellis cluster"

// TLSFiles contains the paths of operator-supplied PEM files. The files are reloaded when they
// change, and the new contents apply to subsequent connections.
//
// In addition to checking the cluster secret, each side verifies that the other has a certificate
// signed by the configured CA. A certificate that specifies extended key usages must allow both
// server and client authentication. Host names are not verified because node addresses can change,
// so the CA should sign only node certificates.
type TLSFiles struct {
	Cert string // the node's certificate, followed by any intermediate certificates
	Key  string // private key for Cert
	CA   string // certificates of the authorities that sign node certificates
}

func (f *TLSFiles) paths() []string {
	if f == nil {
		return nil
	}
	return []string{f.Cert, f.Key, f.CA}
}

// expiryOf returns the expiration time of the operator-supplied certificate, or zero if there is no
// such certificate.
func expiryOf(cfg *tls.Config) time.Time {
	if chain := cfg.Certificates[0].Certificate; len(chain) > 1 {
		// Parsing cannot fail, because the certificate was already parsed when it was loaded.
		if operatorCert, err := x509.ParseCertificate(chain[1]); err == nil {
			return operatorCert.NotAfter
		}
	}
	return time.Time{}
}

// newTLS builds the TLS configuration for both dialing and accepting. It derives a certificate
// authority from the cluster secret, and uses it to sign a certificate for the node's key. If files
// is nil, a new key is generated. Otherwise the key is loaded from the files, and the
// operator-supplied certificate is appended to the certificate chain. The authority of the
// secondary secret, if there is one, is also trusted.
func newTLS(secret, secondary []byte, files *TLSFiles) (*tls.Config, error) {
	authority, sign, err := newAuthority(secret)
	if err != nil {
		return nil, fmt.Errorf("derive cluster certificate authority: %w", err)
	}
	cfg := &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{protocol},
		RootCAs:    x509.NewCertPool(),
		ServerName: authorityName,
		ClientAuth: tls.RequireAndVerifyClientCert,
		// Disable session resumption, so that every connection must prove that it has the cluster
		// secret.
		SessionTicketsDisabled: true,
		// Always use full-size TLS records. By default, crypto/tls starts a connection with small
		// records, which benefits only browsers.
		DynamicRecordSizingDisabled: true,
	}
	cfg.RootCAs.AddCert(authority)
	if len(secondary) > 0 {
		other, _, err := newAuthority(secondary)
		if err != nil {
			return nil, fmt.Errorf("derive secondary certificate authority: %w", err)
		}
		cfg.RootCAs.AddCert(other)
	}
	cfg.ClientCAs = cfg.RootCAs

	var own tls.Certificate
	if files == nil {
		_, own.PrivateKey, err = ed25519.GenerateKey(nil)
	} else {
		own, cfg.VerifyConnection, err = files.load()
	}
	if err != nil {
		return nil, err
	}
	leaf, err := x509.CreateCertificate(rand.Reader, certificateTemplate(), authority, own.PrivateKey.(crypto.Signer).Public(), sign)
	if err != nil {
		return nil, fmt.Errorf("sign node certificate: %w", err)
	}
	own.Certificate = append([][]byte{leaf}, own.Certificate...)
	own.Leaf, err = x509.ParseCertificate(leaf)
	cfg.Certificates = []tls.Certificate{own}
	return cfg, err
}

// newAuthority derives the cluster's certificate authority from the secret. The result is the same
// on every node.
func newAuthority(secret []byte) (*x509.Certificate, ed25519.PrivateKey, error) {
	seed, err := hkdf.Key(sha256.New, secret, nil, "trellis cluster authority", ed25519.SeedSize)
	if err != nil {
		return nil, nil, err
	}
	key := ed25519.NewKeyFromSeed(seed)
	c := certificateTemplate()
	c.IsCA, c.BasicConstraintsValid = true, true
	signed, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
	if err != nil {
		return nil, nil, err
	}
	authority, err := x509.ParseCertificate(signed)
	return authority, key, err
}

// certificateTemplate returns the template for all certificates issued by the cluster's authority.
// They never expire (RFC 5280, section 4.1.2.5), because node clocks may differ, processes run for
// years, and any node with the secret can issue a new certificate anyway.
func certificateTemplate() *x509.Certificate {
	return &x509.Certificate{
		Subject:   pkix.Name{CommonName: authorityName},
		DNSNames:  []string{authorityName},
		NotBefore: time.Unix(0, 0),
		NotAfter:  time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC),
	}
}

// load reads the files. It returns the node's certificate and a function that verifies a connection
// against the configured authorities.
func (f *TLSFiles) load() (tls.Certificate, func(tls.ConnectionState) error, error) {
	own, err := tls.LoadX509KeyPair(f.Cert, f.Key)
	if err != nil {
		return own, nil, fmt.Errorf("load certificate %s with key %s: %w", f.Cert, f.Key, err)
	}
	// Verify that the certificate allows both client and server authentication. Otherwise, other
	// nodes would reject it, and the error would appear only in their logs.
	if !allowsMutualAuth(own.Leaf.ExtKeyUsage) {
		return own, nil, fmt.Errorf("certificate %s must have both the serverAuth and clientAuth extended key usages", f.Cert)
	}
	pem, err := os.ReadFile(f.CA)
	if err != nil {
		return own, nil, fmt.Errorf("read CA certificates: %w", err)
	}
	authorities := x509.NewCertPool()
	if !authorities.AppendCertsFromPEM(pem) {
		return own, nil, fmt.Errorf("no certificate found in %s", f.CA)
	}
	return own, func(s tls.ConnectionState) error { return verifyOperatorCert(s.PeerCertificates, authorities) }, nil
}

// allowsMutualAuth reports whether a certificate with the given extended key usages can
// authenticate both a client and a server.
func allowsMutualAuth(uses []x509.ExtKeyUsage) bool {
	if len(uses) == 0 || slices.Contains(uses, x509.ExtKeyUsageAny) {
		return true
	}
	return slices.Contains(uses, x509.ExtKeyUsageServerAuth) && slices.Contains(uses, x509.ExtKeyUsageClientAuth)
}

// verifyOperatorCert verifies the operator-supplied certificate in a peer's chain. That certificate
// must be second in the chain, have the same public key as the first, and be signed by one of the
// given authorities.
func verifyOperatorCert(chain []*x509.Certificate, authorities *x509.CertPool) error {
	if len(chain) < 2 || !bytes.Equal(chain[0].RawSubjectPublicKeyInfo, chain[1].RawSubjectPublicKeyInfo) {
		return errors.New("peer did not present a certificate signed by --cluster-ca")
	}
	intermediates := x509.NewCertPool()
	for _, c := range chain[2:] {
		intermediates.AddCert(c)
	}
	for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		opts := x509.VerifyOptions{Roots: authorities, Intermediates: intermediates, KeyUsages: []x509.ExtKeyUsage{usage}}
		if _, err := chain[1].Verify(opts); err != nil {
			return fmt.Errorf("verify peer certificate against --cluster-ca: %w", err)
		}
	}
	return nil
}
