package challenge

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

func TestServiceLimitsResponseHeaders(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Padding", strings.Repeat("x", 64<<10))
		fmt.Fprint(w, `{"success":true}`)
	}))
	defer server.Close()
	cfg := DefaultServiceConfig("public", "private")
	cfg.VerifyURL = server.URL
	s, err := NewService(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Check(t.Context(), "x"); !fault.Is(err, fault.Overloaded) {
		t.Errorf("got %v, want an Overloaded error", err)
	}
}
