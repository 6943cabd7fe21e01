package extensions_test

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

// TestStalledExportsDoNotBlockOtherOrganizations fills an organization's share with exports that
// are not read.
func TestStalledExportsDoNotBlockOtherOrganizations(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 12 entities of 1 MiB")
	}
	t.Parallel()
	w := &resttest.TransferEnv{T: t, Server: apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.MemoryBytes = 256 << 20 }})}
	w.Must("POST", "/management/users/dana/orgs", w.Admin, `{"organization":"second"}`)
	transport := apitest.NewTransport()
	transport.DisableKeepAlives = true
	for range 12 { // Each export is larger than the buffers of a connection.
		w.Must("POST", "/acme/sandbox/items", w.Admin, `{"text":"`+strings.Repeat(" ", 1<<20)+`"}`)
	}
	var streams []io.Reader
	for i := range 5 {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, w.URL+"/acme/sandbox/export?format=ndjson", nil)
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
	// A forwarded export passes through two connections, whose buffers can hold the whole file.
	if used := w.Resources.Memory.Used(); used < 5*16<<20 && !apitest.Forwarding() {
		t.Errorf("the exports are charged only %d bytes", used)
	}
	w.Must("GET", "/second/sandbox/export?format=ndjson", w.Admin, "")
	for i, stream := range streams {
		if n, err := io.Copy(io.Discard, stream); err != nil {
			t.Errorf("export %d ended after %d bytes with error %v", i, n, err)
		}
	}
}

func TestSimultaneousFileExportsDoNotRejectEachOther(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("POST", "/acme/shop/items", w.Admin, `{"n":1}`)
	var started atomic.Int32
	var requests sync.WaitGroup
	for range 32 {
		requests.Go(func() {
			a, err := w.Do("POST", resttest.ShopManagement+"/exports", w.Admin, `{"collection":"items","format":"csv"}`)
			if err == nil && a.Status < 300 {
				started.Add(1)
			}
		})
	}
	requests.Wait()
	if got := started.Load(); got != 8 {
		t.Errorf("%d exports have started, want 8", got)
	}
}
