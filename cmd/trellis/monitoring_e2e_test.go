//go:build e2e

package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestLatencyMetrics verifies that request latency is labeled by route, method and status class,
// but never by path, and that the phases of a write are timed.
func TestLatencyMetrics(t *testing.T) {
	t.Parallel()
	url := startServer(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword)
	runScript(t, t.TempDir(), "curl -sf "+url+`/management/orgs -d '{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same"}'`)
	for range 2 {
		if status, body := mustGet(t, url+"/acme/sandbox/hammers", ""); status != 200 {
			t.Fatalf("%d %s", status, body)
		}
	}
	if status, body := mustGet(t, url+"/acme/sandbox/hammers/nowhere", ""); status != 404 {
		t.Fatalf("%d %s", status, body)
	}
	_, text := mustGet(t, url+"/metrics", clusterPassword)
	data := `class="%s",method="GET",route="/{org}/{app}/{path:*}"`
	for _, want := range []string{
		`trellis_http_request_duration_seconds_count{` + fmt.Sprintf(data, "2xx") + `} 2`,
		`trellis_http_request_duration_seconds_count{` + fmt.Sprintf(data, "4xx") + `} 1`,
		`trellis_http_request_duration_seconds_bucket{` + fmt.Sprintf(data, "2xx") + `,le="+Inf"} 2`,
		`trellis_http_request_duration_seconds_count{class="2xx",method="POST",route="/management/orgs"} 1`,
		`trellis_build_info{commit="`,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("/metrics lacks %s", want)
		}
	}
	for _, part := range []string{"log_sync", "apply", "queue_wait", "proposal"} {
		if !regexp.MustCompile(`trellis_` + part + `_duration_seconds_count [1-9]`).MatchString(text) {
			t.Errorf("/metrics has no %s", part)
		}
	}
	if strings.Contains(text, "hammer") || strings.Contains(text, "nowhere") {
		t.Error("/metrics contains request paths")
	}
}

// TestSlowQueriesAreLogged verifies that a slow query is logged with its application and plan, but
// without its literal values.
func TestSlowQueriesAreLogged(t *testing.T) {
	t.Parallel()
	p := launch(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_SLOW_QUERY=1ns")
	runScript(t, t.TempDir(), "curl -sf "+p.url+`/management/orgs -d '{"organization":"acme","username":"dana","email":"dana@example.org","password":"s3same"}'`)
	runScript(t, t.TempDir(), "curl -sf "+p.url+`/acme/sandbox/items -d '{"name":"milk","pin":"hunter22"}'`)
	// Repeat the query until it is logged, because the slow query log is rate limited and other
	// queries may have used up the limit.
	waittest.Until(t, "a slow query is logged", func() bool {
		status, body, err := httpGet(p.url+"/acme/sandbox/items?ql=pin%3D%27hunter22%27", "")
		if err != nil || status != 200 || !strings.Contains(body, "milk") {
			t.Fatalf("%d %s %v", status, body, err)
		}
		return strings.Contains(p.out.String(), "where pin = ?")
	}, p.out)
	for _, want := range []string{"slow query", "application=acme/sandbox", "collection=items", "returned=1", `plan="{`} {
		if !strings.Contains(p.out.String(), want) {
			t.Errorf("the log lacks %s:\n%s", want, p.out)
		}
	}
	if status, body := mustGet(t, p.url+"/system/queries/slow", clusterPassword); status != 200 || !strings.Contains(body, `"application":"acme/sandbox","collection":"items","query":"`) || strings.Contains(body, "hunter22") {
		t.Errorf("%d %s", status, body)
	}
	if strings.Contains(p.out.String(), "hunter22") {
		t.Errorf("the log has a secret:\n%s", p.out)
	}
}
