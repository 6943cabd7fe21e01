// Package resttest_test contains all tests that use a whole server through its REST API. They share
// one package because each test binary that contains the server takes seconds to link. File names
// start with the feature that they test.
package resttest_test

import (
	"net/http"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/storage/leaktest"
	"github.com/trellisdb/trellis/storage/testscale"
)

// TestMain does not raise the number of parallel tests. Most of them are CPU-bound, and the
// servers have the production timeouts, which expire if too many requests share a CPU.
func TestMain(m *testing.M) {
	testscale.ReduceGC()
	http.DefaultClient.Transport = apitest.WatchRequests(http.DefaultTransport, apitest.Stalls)
	leaktest.Exit(m.Run())
}
