// Package resttest provides the fixtures that several packages of REST tests share. Those tests use
// a whole server through its REST API, and are in the packages below this one:
//
//   - usergrid: the Usergrid API, including accounts, management and push notifications
//   - functions: functions, live queries and webhooks
//   - extensions: all other extensions, such as sign-in methods, schemas, exports and metrics
//   - routes: access, OpenAPI and resource limits, for every route
//   - browser: the portal and other pages, in Chromium
//
// There are only a few packages because each test binary that contains the server takes seconds to
// link. Within a package, file names start with the feature that they test. Keep a helper next to
// its tests until a second package needs it. Package [apitest] starts the servers.
package resttest

import (
	"net/http"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// Main runs the tests of a package, checks for leaked goroutines and exits. Call it from TestMain.
//
// It does not raise the number of parallel tests. Most of them are CPU-bound, and the servers have
// the production timeouts, which expire if too many requests share a CPU.
func Main(m *testing.M) {
	testscale.ReduceGC()
	http.DefaultClient.Transport = apitest.WatchRequests(http.DefaultTransport, apitest.Stalls)
	leaktest.Exit(m.Run())
}
