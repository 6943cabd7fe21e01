package objects

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestHandshakeIsLimited(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	chain := &server.TLS.Certificates[0].Certificate
	*chain = append(*chain, make([]byte, 200<<10))
	b, err := Open(Config{Endpoint: server.URL, Bucket: "bucket", AccessKey: "a", SecretKey: "s"})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
	resp, err := b.transport.RoundTrip(req)
	if err == nil {
		err = resp.Body.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "handshake exceeds") {
		t.Errorf("got %v", err)
	}
}
