package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const overloadRunbook = "docs/operations/runbooks/tenant-overloads-the-cluster.md"

// TestOverloadRunbook runs the commands of the runbook while one of two tenants sends many writes,
// and checks their effect on both tenants.
func TestOverloadRunbook(t *testing.T) {
	if testing.Short() {
		t.Skip("overloads a server")
	}
	t.Parallel()
	url := startServer(t, t.TempDir(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "TRELLIS_PARTITIONS=2")
	// measurement matches the parts of the sample tables that differ between runs.
	measurement := regexp.MustCompile(`\b[0-9.]+( [KMG]iB)?|  +|failure|WEIGHT`)
	ran := 0
	run := func(heading string) {
		t.Helper()
		steps := parseSteps(t, overloadRunbook, heading)
		for i, s := range steps {
			if !strings.HasPrefix(s.want, "{") {
				steps[i].want = measurement.ReplaceAllString(s.want, "…")
			}
		}
		ran += len(steps)
		runSteps(t, steps, url, t.TempDir(), "PATH="+binDir+":"+os.Getenv("PATH"), "TRELLIS_URL="+url,
			"TRELLIS_SUPERUSER_PASSWORD="+clusterPassword, "ORG=noisy", "APP=sandbox")
	}
	send := func(method, path, body string) int {
		status, _, _, err := call(http.DefaultClient, method, url+path, body)
		if err != nil {
			t.Fatal(err)
		}
		return status
	}
	mustSend := func(times int, method, path, body string) {
		t.Helper()
		for range times {
			if status := send(method, path, body); status != http.StatusOK {
				t.Fatalf("%s %s: status %d", method, path, status)
			}
		}
	}
	noisy := func() server.ApplicationView {
		var response struct{ Data server.ApplicationPage }
		_, text := mustGet(t, url+"/system/applications?partition=2", clusterPassword)
		if err := json.Unmarshal([]byte(text), &response); err != nil || len(response.Data.Applications) != 1 {
			t.Fatalf("%v: %s", err, text)
		}
		return response.Data.Applications[0]
	}
	for _, org := range []string{"acme", "noisy"} {
		mustSend(1, "POST", "/management/orgs", fmt.Sprintf(`{"organization":%q,"username":%[1]q,"email":"%[1]s@example.org","password":"s3same-open"}`, org))
	}
	mustSend(50, "POST", "/noisy/sandbox/things", "{}")
	mustSend(1, "POST", "/acme/sandbox/things", "{}")

	run("Find the tenant")
	run("Limit its requests")
	accepted := 0
	waittest.Until(t, "the noisy tenant is rate-limited", func() bool {
		for range 100 {
			if send("GET", "/noisy/sandbox/things?limit=1", "") == http.StatusTooManyRequests {
				return true
			}
			accepted++
		}
		return false
	})
	mustSend(accepted+60, "GET", "/acme/sandbox/things", "")
	run("Limit its storage")
	if a := noisy(); a.RateLimited == 0 || *a.Quota != 1<<30 {
		t.Errorf("with limits: %+v", a)
	}
	run("Verify")
	run("Lift the limits")
	mustSend(100, "GET", "/noisy/sandbox/things?limit=1", "")
	if a := noisy(); *a.Quota != 0 {
		t.Errorf("without limits: %+v", a)
	}
	run("Other causes")
	run("Move it to its own partition")
	if all := len(parseSteps(t, overloadRunbook, "")); ran != all {
		t.Errorf("ran %d of %d commands", ran, all)
	}
}
