package data_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

// TestStalledExportsDoNotBlockOtherOrganizations fills all slots with exports that are not read.
func TestStalledExportsDoNotBlockOtherOrganizations(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 24 entities of 1 MiB")
	}
	t.Parallel()
	w := &resttest.TransferEnv{T: t, Server: apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.Transfer.MaxExports = 3 }})}
	for _, name := range []string{"second", "third"} {
		w.Must("POST", "/management/users/dana/orgs", w.Admin, `{"organization":"`+name+`"}`)
	}
	transport := apitest.NewTransport()
	transport.DisableKeepAlives = true
	for range 12 { // Each export is larger than the buffers of a connection.
		for _, app := range []string{"/acme/sandbox", "/second/sandbox"} {
			w.Must("POST", app+"/items", w.Admin, `{"text":"`+strings.Repeat(" ", 1<<20)+`"}`)
		}
	}
	var streams []io.Reader
	for i, app := range []string{"/acme/sandbox", "/acme/sandbox", "/second/sandbox"} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, w.URL+app+"/export?format=ndjson", nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Authorization", "Bearer "+w.Admin)
		resp, err := transport.RoundTrip(req)
		if err != nil || resp.StatusCode != 200 {
			t.Fatalf("export %d: %v %v", i, resp, err)
		}
		defer resp.Body.Close()
		streams = append(streams, resp.Body)
	}
	w.Must("GET", "/third/sandbox/export?format=ndjson", w.Admin, "")
	for i, stream := range streams {
		if n, err := io.Copy(io.Discard, stream); (err != nil) != (i == 1) {
			t.Errorf("export %d ended after %d bytes with error %v; only export 1 must be aborted", i, n, err)
		}
	}
}
