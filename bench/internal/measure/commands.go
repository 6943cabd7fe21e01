// Package measure implements the bench commands that measure throughput, latency and downtime: run,
// scale, peers, push and failover. They share one driver, which runs measurements and writes
// reports.
package measure

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/bench/internal/harness"
)

// Commands returns the package's subcommands, including the hidden one that they start as a child
// process.
func Commands() []*cobra.Command {
	randomSeed := uint64(time.Now().UnixNano())
	commands := harness.NewCommands([]harness.Command{
		{
			Name:    "run",
			Short:   "Measure the throughput and latency of a running server, a new cluster or two builds",
			Cluster: harness.TestCluster{Nodes: 1, Seed: 1, AllowExternal: true},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &runner{driver: driver{TestCluster: b}} },
		},
		{
			Name:    "scale",
			Short:   "Measure one application at each power of ten of its size, and replace a node under load",
			Cluster: harness.TestCluster{Nodes: 1, Seed: 1, Growing: true},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &scaleBench{driver: driver{TestCluster: b}} },
		},
		{
			Name:    "peers",
			Short:   "Measure queries, streams and functions on large collections against PostgreSQL, PocketBase or another build",
			Cluster: harness.TestCluster{Nodes: 1, Seed: randomSeed, SkipsMetrics: true},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &peerBench{driver: driver{TestCluster: b}} },
		},
		{
			Name:    "push",
			Short:   "Measure a broadcast to a fake APNs against a plain client that sends the same requests",
			Cluster: harness.TestCluster{Nodes: 1, Seed: 1, SkipsMetrics: true},
			NewJob:  func(b *harness.TestCluster) harness.Job { return &pushBench{TestCluster: b} },
		},
		{
			Name:    "failover",
			Short:   "Inject faults at fixed times and measure client downtime",
			Cluster: harness.TestCluster{Nodes: 3, Seed: 1, InjectsFaults: true},
			NewJob: func(b *harness.TestCluster) harness.Job {
				return &failover{runner: runner{driver: driver{TestCluster: b}}}
			},
		},
	})
	return append(commands, limitCommand())
}
