package apitest

import (
	"testing"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/node/tasks"
)

// Simulate runs test on a simulated clock; see [simtest.Run]. Its servers must be started with
// [Options.Simulated]. The test cannot use subtests, real sockets or compressed responses, and a
// JavaScript function that never returns does not reach its CPU limit.
func Simulate(t *testing.T, test func(*testing.T)) {
	t.Helper()
	simtest.Run(t, test)
}

// useSimulation gives a server its own simulated network and the production intervals.
func useSimulation(cfg *server.Config) {
	cfg.TLS, cfg.Node.Sockets = nil, simtest.NewNetwork(0).Host("127.0.0.1")
	cfg.Node.Speedup, cfg.Node.Tasks = 0, tasks.DefaultConfig()
}
