package faults

import (
	"errors"
	"io"
	"math"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

// TestJobsAcceptACorrectServer runs the parts of the commands that need no child process against a
// real server in this process. Each part performs a fixed number of operations.
func TestJobsAcceptACorrectServer(t *testing.T) {
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Empty: true, Config: func(c *server.Config) {
		c.TLS, c.CheckPush = nil, nil // Serve plain HTTP, and deliver notifications.
	}})
	must(t, err)
	defer func() { must(t, s.Close()) }()
	for name, test := range map[string]func(*testing.T, *harness.TestCluster){
		"survive": testSurvivalJobs, "upgrade": testUpgradeFixture,
	} {
		t.Run(name, func(t *testing.T) {
			b := &harness.TestCluster{URL: s.URL, Org: "bench", App: name + "data", NumApps: 3, Seed: 1, Ready: time.Minute, Scratch: t.TempDir(), Out: io.Discard,
				Superuser: apitest.SuperuserName, Password: apitest.SuperuserPassword}
			must(t, b.UseExternalServer(t.Context()))
			test(t, b)
		})
	}
}

func testSurvivalJobs(t *testing.T, b *harness.TestCluster) {
	s := &survivalTest{TestCluster: b, counts: 100, followers: 10, entities: 20, devices: 20}
	for _, name := range []string{"counters", "stock", "transfers", "feed", "clear", "broadcast"} {
		t.Run(name, func(t *testing.T) {
			w, _ := s.newWork(name)
			must(t, w.prepare(t.Context()))
			must(t, w.run(t.Context()))
			must(t, w.verify(t.Context()))
		})
	}
}

func testUpgradeFixture(t *testing.T, b *harness.TestCluster) {
	app := b.Application(0)
	// Omit the calls of functions, which have a deadline.
	f, err := createFixture(t.Context(), app, client.Basic(b.Superuser, b.Password), math.MaxUint32)
	must(t, err)
	must(t, f.compare(t.Context(), app.Addr))
	must(t, f.do(t.Context(), fixtureRequest{"app", "PUT", "{app}/items/lamp", `{"changed":true}`}, nil))
	if f.compare(t.Context(), app.Addr) == nil {
		t.Error("a changed entity was not detected")
	}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
