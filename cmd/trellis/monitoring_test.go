package main

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/node/nodetest"
)

// httpGet sends a GET request and returns the status code and the body. If password is not empty,
// the request authenticates as the superuser.
func httpGet(url, password string) (int, string, error) {
	req, err := http.NewRequest("GET", url, nil)
	if err != nil {
		return 0, "", err
	}
	if password != "" {
		req.SetBasicAuth(serve.Defaults.Accounts.SuperuserName, password)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer func() { _ = res.Body.Close() }() // the body is fully read
	body, err := io.ReadAll(res.Body)
	return res.StatusCode, string(body), err
}

// mustGet is like httpGet, but fails the test if the request fails.
func mustGet(t *testing.T, url, password string) (int, string) {
	t.Helper()
	status, body, err := httpGet(url, password)
	if err != nil {
		t.Fatal(err)
	}
	return status, body
}

// TestStatusDetailsAreRestricted verifies that an unauthenticated client can see only whether a
// node is ready. The details are available to the superuser and on --metrics-addr, which serves no
// other routes.
func TestStatusDetailsAreRestricted(t *testing.T) {
	t.Parallel()
	metrics := nodetest.FreeAddr(t)
	url := startServer(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_METRICS_ADDR="+metrics, "TRELLIS_NODE_ID=n1")
	for _, tc := range []struct {
		url, password string
		status        int
		shows         string
	}{
		{url + "/status", "", 200, `"node":{"ready":true}`},
		{url + "/status", "wrong", 200, `"node":{"ready":true}`},
		{url + "/status", clusterPassword, 200, `"partitions":[`},
		{url + "/status/heap", "", 401, "unauthorized"},
		{url + "/status/heap", clusterPassword, 200, "allocated"},
		{url + "/metrics", "", 401, "unauthorized"},
		{url + "/metrics", clusterPassword, 200, "trellis_build_info"},
		{"http://" + metrics + "/status", "", 200, `"partitions":[`},
		{"http://" + metrics + "/status/heap", "", 200, "allocated"},
		{"http://" + metrics + "/metrics", "", 200, "trellis_build_info"},
		{"http://" + metrics + "/management/orgs", clusterPassword, 404, "not_found"},
		{"http://" + metrics + "/system/cluster", clusterPassword, 404, "not_found"},
		{"http://" + metrics + "/acme/sandbox", clusterPassword, 404, "not_found"},
	} {
		if status, body := mustGet(t, tc.url, tc.password); status != tc.status || !strings.Contains(body, tc.shows) {
			t.Errorf("%s with password %q: %d %.300s", tc.url, tc.password, status, body)
		}
	}
}
