package handshake

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"testing"
)

func TestHandshakesAreLimited(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		for extra, want := range map[*x509.Certificate]error{
			{DNSNames: slices.Repeat([]string{"www.example.org"}, 1000)}: nil,
			{DNSNames: slices.Repeat([]string{"www.example.org"}, 2000)}: errHandshakeTooLarge,
			{DNSNames: slices.Repeat([]string{"a"}, 5000)}:               errHandshakeTooLarge,
			{URIs: slices.Repeat([]*url.URL{{Path: "a"}}, 1000)}:         errHandshakeTooLarge,
		} {
			der, err := x509.CreateCertificate(rand.Reader, extra, extra, key.Public(), key)
			if err != nil {
				t.Fatal(err)
			}
			server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				_, _ = w.Write(make([]byte, 2*maxHandshakeBytes))
			}))
			chain := &server.TLS.Certificates[0].Certificate
			*chain = append(*chain, der)
			transport := server.Client().Transport.(*http.Transport)
			transport.DialContext, transport.TLSClientConfig.MaxVersion = new(net.Dialer).DialContext, version
			Limit(transport)
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
			resp, err := transport.RoundTrip(req)
			if err == nil {
				_, err = io.ReadAll(resp.Body)
				err = errors.Join(err, resp.Body.Close())
			}
			if server.Close(); !errors.Is(err, want) {
				t.Errorf("%s with %d bytes: got %v, want %v", tls.VersionName(version), len(der), err, want)
			}
		}
	}
}
