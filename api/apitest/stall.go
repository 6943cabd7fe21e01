package apitest

import (
	"net/http"
	"os"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
)

// Stalls reports the requests, starts and stops of test servers that stall.
var Stalls = &waittest.Watchdog{Output: os.Stderr}

// requestStallLimit is just below the server's shortest timeout, so that the stacks show a request
// while it still waits.
var requestStallLimit = node.DefaultConfig("").ReadTimeout * 9 / 10

// WatchRequests returns a transport that reports to w if the header of a response is overdue.
func WatchRequests(next http.RoundTripper, w *waittest.Watchdog) http.RoundTripper {
	return watchedTransport{next, w}
}

type watchedTransport struct {
	next     http.RoundTripper
	watchdog *waittest.Watchdog
}

// RoundTrip implements [http.RoundTripper].
func (t watchedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	wait, _ := strconv.Atoi(req.URL.Query().Get("wait")) // Only long polls have this parameter.
	defer t.watchdog.Watch(req.Method+" "+req.URL.Path, requestStallLimit+time.Duration(max(wait, 0))*time.Second)()
	return t.next.RoundTrip(req)
}

// CloseIdleConnections is called by [http.Client.CloseIdleConnections].
func (t watchedTransport) CloseIdleConnections() {
	(&http.Client{Transport: t.next}).CloseIdleConnections()
}
