package measure

import (
	"errors"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
)

// TestJobsAcceptACorrectServer sends a fixed number of the scale command's requests to a real
// server in this process.
func TestJobsAcceptACorrectServer(t *testing.T) {
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Empty: true, Config: func(c *server.Config) {
		c.TLS, c.CheckPush = nil, nil // Serve plain HTTP, and deliver notifications.
	}})
	must(t, err)
	defer func() { must(t, s.Close()) }()
	b := &harness.TestCluster{URL: s.URL, Org: "bench", App: "scaledata", Seed: 1, Ready: time.Minute,
		Superuser: apitest.SuperuserName, Password: apitest.SuperuserPassword}
	must(t, b.UseExternalServer(t.Context()))
	d := driver{TestCluster: b, operations: 4}

	const entities = 200
	addr, items := d.Apps[0].Addr, newScaleItems(d.Apps[0], d.Seed, entities)
	must(t, items.declareIndex(t.Context()))
	must(t, items.grow(t.Context(), entities, 2, func() bool { return false }))
	must(t, items.checkCount(addr))
	for name, next := range map[string]scaleGenerator{"get": items.get, "mixed": items.mixed, "page": items.page} {
		row, _, err := harness.Measure(t.Context(), name, d.plan(2), d.FirstNodeUsage, func(int) (load.Worker, error) { return items.worker(addr, next), nil })
		must(t, err)
		wantSuccess(t, row)
	}
}

// wantSuccess checks that every operation of a measurement has succeeded.
func wantSuccess(t *testing.T, row report.Row) {
	t.Helper()
	if row.Succeeded == 0 || len(row.Errors) > 0 {
		t.Errorf("%s: %d operations succeeded; errors %v, for example %s", row.Workload, row.Succeeded, row.Errors, row.FirstError)
	}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
