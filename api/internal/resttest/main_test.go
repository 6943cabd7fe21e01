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
	"github.com/trellisdb/trellis/storage/waittest"
)

func TestMain(m *testing.M) {
	testscale.ReduceGC()
	waittest.RaiseParallelism()
	http.DefaultClient.Transport = apitest.WatchRequests(http.DefaultTransport, apitest.Stalls)
	leaktest.Exit(m.Run())
}
