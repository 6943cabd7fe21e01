package apns

import (
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"software.sslmate.com/src/go-pkcs12"

	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/push/providertest"
)

// contents splits the AuthenticatedSafe structure of a PKCS#12 file into its sections.
func contents(t *testing.T, file []byte) (pfx, []asn1.RawValue) {
	t.Helper()
	var f pfx
	var octets []byte
	var parts []asn1.RawValue
	if err := unmarshal(file, &f); err != nil {
		t.Fatal(err)
	}
	if err := unmarshal(f.AuthSafe.Content.Bytes, &octets); err != nil {
		t.Fatal(err)
	}
	if err := unmarshal(octets, &parts); err != nil {
		t.Fatal(err)
	}
	return f, parts
}

// rebuilt builds a PKCS#12 file from the given sections.
func rebuilt(t *testing.T, parts ...asn1.RawValue) []byte {
	t.Helper()
	safe, err := asn1.Marshal(parts)
	if err != nil {
		t.Fatal(err)
	}
	file, err := withMAC(safe, macPasswords("pw")[0])
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// TestExactlyOneVisibleKeyIsRequired verifies that a PKCS#12 file is rejected unless it has exactly
// one key outside its encrypted sections. A key inside an encrypted section is unsafe, because its
// iteration count cannot be checked before decryption.
func TestExactlyOneVisibleKeyIsRequired(t *testing.T) {
	file, _ := providertest.P12(t, providertest.Certificate{Password: "pw", Encoder: pkcs12.Modern})
	_, parts := contents(t, file)
	if len(parts) != 2 { // Expect one section for the encrypted certificates and one for the key.
		t.Fatalf("the file has %d contents", len(parts))
	}
	if _, err := openP12(rebuilt(t, parts[1], parts[0]), "pw"); err != nil {
		t.Fatalf("openP12 with the sections swapped: %v", err)
	}
	for name, file := range map[string][]byte{
		"no key": rebuilt(t, parts[0]), "no key, twice": rebuilt(t, parts[0], parts[0]), "two keys": rebuilt(t, parts[1], parts[1]), "nothing": rebuilt(t),
	} {
		if _, err := openP12(file, "pw"); err == nil || !strings.Contains(err.Error(), "exactly 1 key") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestOpenSSLFiles opens files created by "openssl pkcs12 -export" in OpenSSL 3. The files rc2.p12
// and empty.p12 were created with -legacy, which matches older tools; 3des.p12 with -legacy
// -descert; and aes.p12 with the defaults.
func TestOpenSSLFiles(t *testing.T) {
	for name, password := range map[string]string{"rc2": "secret", "3des": "secret", "aes": "secret", "empty": ""} {
		content, err := os.ReadFile(filepath.Join("testdata", name+".p12"))
		if err != nil {
			t.Fatal(err)
		}
		pair, err := openP12(content, password)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if topics := certTopics(pair.leaf); !slices.Equal(topics, []string{"com.example.app"}) {
			t.Errorf("%s: the topics are %q", name, topics)
		}
		if _, err := openP12(content, "wrong"); err == nil {
			t.Errorf("%s: openP12 accepted a wrong password", name)
		}
	}
}

// TestCertificateRejectedDuringHandshake covers a server that rejects the client certificate. With
// TLS 1.2 the client always receives the alert. With TLS 1.3 the connection may close first, in
// which case the service is reported as unreachable.
func TestCertificateRejectedDuringHandshake(t *testing.T) {
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	s.EnableHTTP2 = true
	s.TLS = &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS12, MaxVersion: tls.VersionTLS12}
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	defer s.Close()
	cfg := provider.DefaultConfig()
	cfg.APNSProduction = s.URL
	cfg.RootCAs = s.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	p, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	file, _ := providertest.P12(t, providertest.Certificate{UserID: "a.b"})
	n := providertest.Check(t, p, map[string]any{"provider": "apple", "environment": "production", "p12Certificate": file})
	sender, err := p.Open(n)
	if err != nil {
		t.Fatal(err)
	}
	defer sender.Close()
	payload, err := p.Translate(n, []byte(`"x"`))
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if got := sender.Send(t.Context(), provider.Message{Token: "ab12", Payload: payload}); got.Outcome != provider.Blocked || got.Code != "BadCertificate" {
			t.Errorf("unexpected result: %+v", got)
		}
	}
}

func TestCertificateEntriesAreLimited(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	for _, n := range []int{maxEntries, maxEntries + 1} {
		_, err := matchKeyPair(key, []*x509.Certificate{{PublicKey: key.Public(), URIs: make([]*url.URL, n)}})
		if (err != nil) != (n > maxEntries) {
			t.Errorf("%d names: got the error %v", n, err)
		}
	}
}
