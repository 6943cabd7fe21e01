package main

import (
	"errors"
	"io"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
)

// TestJobsAcceptACorrectServer runs the parts of the commands that need no child process against a
// real server in this process. Each part performs a fixed number of operations.
func TestJobsAcceptACorrectServer(t *testing.T) {
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Empty: true, Config: func(c *server.Config) {
		c.TLS, c.CheckPush = nil, nil // Serve plain HTTP, and deliver notifications.
	}})
	must(t, err)
	defer func() { must(t, s.Close()) }()
	for name, test := range map[string]func(*testing.T, driver){
		"survive": testSurvivalJobs, "upgrade": testUpgradeFixture, "scale": testScaleRequests,
	} {
		t.Run(name, func(t *testing.T) {
			b := &testCluster{url: s.URL, org: "bench", app: name + "data", numApps: 3, seed: 1, ready: time.Minute, scratch: t.TempDir(), out: io.Discard,
				superuser: apitest.SuperuserName, password: apitest.SuperuserPassword}
			must(t, b.useExternalServer(t.Context()))
			test(t, driver{testCluster: b, connections: []int{2}, operations: 4})
		})
	}
}

// wantSuccess checks that every operation of a measurement has succeeded.
func wantSuccess(t *testing.T, row report.Row) {
	t.Helper()
	if row.Succeeded == 0 || len(row.Errors) > 0 {
		t.Errorf("%s: %d operations succeeded; errors %v, for example %s", row.Workload, row.Succeeded, row.Errors, row.FirstError)
	}
}

func testSurvivalJobs(t *testing.T, d driver) {
	s := &survivalTest{testCluster: d.testCluster, counts: 100, followers: 10, entities: 20, devices: 20}
	for _, name := range []string{"counters", "stock", "transfers", "feed", "clear", "broadcast"} {
		t.Run(name, func(t *testing.T) {
			w, _ := s.newWork(name)
			must(t, w.prepare(t.Context()))
			must(t, w.run(t.Context()))
			must(t, w.verify(t.Context()))
		})
	}
}

func testUpgradeFixture(t *testing.T, d driver) {
	app := d.application(0)
	// Omit the calls of functions, which have a deadline.
	f, err := createFixture(t.Context(), app, client.Basic(d.superuser, d.password))
	must(t, err)
	must(t, f.compare(t.Context(), app.Addr))
	must(t, f.do(t.Context(), fixtureRequest{"app", "PUT", "{app}/items/lamp", `{"changed":true}`}, nil))
	if f.compare(t.Context(), app.Addr) == nil {
		t.Error("a changed entity was not detected")
	}
}

func testScaleRequests(t *testing.T, d driver) {
	const entities = 200
	addr, items := d.apps[0].Addr, newScaleItems(d.apps[0], d.seed, entities)
	must(t, items.declareIndex(t.Context()))
	must(t, items.grow(t.Context(), entities, 2, func() bool { return false }))
	must(t, items.checkCount(addr))
	for name, next := range map[string]scaleGenerator{"get": items.get, "mixed": items.mixed, "page": items.page} {
		row, _, err := measure(t.Context(), name, d.plan(2), d.firstNodeUsage, func(int) (load.Worker, error) { return items.worker(addr, next), nil })
		must(t, err)
		wantSuccess(t, row)
	}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
