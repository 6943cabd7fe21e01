package operations_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestForwardingAddsNoContentType(t *testing.T) {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Forward: true})
	r := &apitest.Rest{T: t, Server: s}
	path := s.App + "/items/tea"
	r.OK("POST", "/items", `{"name":"tea"}`)
	r.Exchange("PUT", path, "the file", "Content-Type", "application/octet-stream")
	// Test a small and a large body, because they are forwarded by different code paths.
	for _, value := range []string{"small", strings.Repeat("large", 20_000)} {
		if status, _, body := r.Exchange("PUT", path, `{"v":"`+value+`"}`); status != http.StatusOK {
			t.Fatalf("status %d: %s", status, body)
		}
		if got := r.OK("GET", "/items/tea", "").Entity()["v"]; got != value {
			t.Errorf("a PUT of %d bytes without a Content-Type did not update the entity", len(value))
		}
	}
	_, header, file := r.Exchange("GET", path, "", "Accept", "application/octet-stream")
	if file != "the file" {
		t.Errorf("the file was replaced by %.40q", file)
	}
	status, header, _ := r.Exchange("GET", path, "", "Accept", "application/octet-stream", "If-None-Match", header.Get("ETag"))
	if status != http.StatusNotModified || header.Get("Content-Type") != "" {
		t.Errorf("a conditional request got status %d and Content-Type %q", status, header.Get("Content-Type"))
	}
}
