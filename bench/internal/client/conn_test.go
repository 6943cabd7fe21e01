package client

import (
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

func TestAddressesOfURLs(t *testing.T) {
	for text, want := range map[string]string{
		"http://a": "a:80", "http://[::1]:8080/": "[::1]:8080", "https://a": "https://a:443", "a:80": "", "ftp://a": "", "http://a/b": "",
	} {
		if got, err := AddrOf(text); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: %q, %v", text, got, err)
		}
	}
}

func TestServerWithTLS(t *testing.T) {
	s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.Host) }))
	defer s.Close()
	authority := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(authority, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("SSL_CERT_FILE", authority)
	c := NewConn(s.URL, Timeout)
	defer c.Close()
	if _, host, err := c.Do(Target{Addr: s.URL}.Request("GET", "/", nil)); err != nil || string(host) != s.Listener.Addr().String() {
		t.Errorf("%q, %v", host, err)
	}
}
