// Command bench is a load and fault testing tool for Trellis. It drives servers over HTTP and
// reports their throughput, latency and resource usage, and whether they keep their consistency and
// durability guarantees under faults.
//
//	go run ./bench run      benchmark the standard workloads against machine baselines
//	go run ./bench compare  compare two builds, with confidence intervals
//	go run ./bench scale    measure one application at each power of ten of its size
//	go run ./bench archive  measure the cost of log archiving and the speed of a restore
//	go run ./bench verify   measure request latency during verification
//	go run ./bench move     measure requests while an application moves to another partition
//	go run ./bench capacity compare the write capacity of six nodes with that of three
//	go run ./bench idle     measure the startup time and the cost of idle partitions
//	go run ./bench query    benchmark queries by collection size, and the cost of indexes
//	go run ./bench app      benchmark activities, feeds, counters and file transfers
//	go run ./bench live     measure the write cost and delivery latency of live queries
//	go run ./bench features compare application features with PocketBase
//	go run ./bench peers    compare requests on large collections with PostgreSQL
//	go run ./bench attack   measure the effect of worst-case requests on another tenant
//	go run ./bench failover measure client downtime during scheduled faults
//	go run ./bench soak     inject random faults under load and check all guarantees
//	go run ./bench survive  kill the leader during background jobs and verify their results
//	go run ./bench upgrade  upgrade a cluster under load and verify its data
//	go run ./bench planned  grow, shrink and restart a cluster without failing a request
//	go run ./bench damage   verify that corrupt or truncated files are detected
//
// The tool uses only the HTTP API and imports no server packages. See README.md in this directory
// for how to interpret its reports.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := root().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// command describes a subcommand of the harness, including the servers that it needs and the work
// that it performs against them.
type command struct {
	name, short string
	testCluster testCluster
	job         func(*testCluster) job
}

// job is the part of a subcommand that runs against the servers under test.
type job interface {
	flags(f *pflag.FlagSet)
	prepare(ctx context.Context) error // prepare validates the flags and performs any setup needed before the servers start.
	run(ctx context.Context) error
}

// commands returns the user-facing subcommands.
func commands() []command {
	randomSeed := uint64(time.Now().UnixNano())
	return []command{
		{"run", "Run the standard workloads and compare them with machine baselines",
			testCluster{nodes: 1, seed: 1, allowExternal: true}, func(b *testCluster) job { return &runner{driver: driver{testCluster: b}} }},
		{"compare", "Compare the performance of two builds, with confidence intervals",
			testCluster{nodes: 1, seed: 1}, func(b *testCluster) job { return &comparer{runner: runner{driver: driver{testCluster: b}}} }},
		{"scale", "Measure one application at each power of ten of its size, and replace a node under load",
			testCluster{nodes: 1, seed: 1, growing: true}, func(b *testCluster) job { return &scaleBench{driver: driver{testCluster: b}} }},
		{"archive", "Measure the cost of log archiving, the writes lost with all nodes, and the speed of a restore",
			testCluster{nodes: 1, seed: 1}, func(b *testCluster) job { return &archiveBench{driver: driver{testCluster: b}} }},
		{"verify", "Measure the latency of requests while the replicas are being verified",
			testCluster{nodes: 3, seed: 1}, func(b *testCluster) job { return &verifyBench{driver: driver{testCluster: b}} }},
		{"move", "Measure requests while an application moves to another partition",
			testCluster{nodes: 5, seed: 1, numApps: 4}, func(b *testCluster) job { return &moveBench{driver: driver{testCluster: b}} }},
		{"capacity", "Compare the write capacity of six nodes with that of three",
			testCluster{nodes: 3, seed: 1, skipsMetrics: true}, func(b *testCluster) job { return &capacityBench{driver: driver{testCluster: b}} }},
		{"idle", "Measure the startup time, CPU time, packets and memory of idle partitions",
			testCluster{nodes: 3, seed: 1}, func(b *testCluster) job { return &idleBench{testCluster: b} }},
		{"query", "Measure query performance by collection size, and the write cost of indexes",
			testCluster{nodes: 1, seed: 1, allowExternal: true}, func(b *testCluster) job { return &queryBench{driver: driver{testCluster: b}} }},
		{"app", "Measure activities, feeds, counters and file transfers",
			testCluster{nodes: 1, seed: 1}, func(b *testCluster) job { return &appBench{driver: driver{testCluster: b}} }},
		{"live", "Measure the write cost and delivery latency of live queries",
			testCluster{nodes: 1, seed: 1, allowExternal: true}, func(b *testCluster) job { return &liveBench{driver: driver{testCluster: b}} }},
		{"features", "Measure rules, totals, expand, aggregates, search, live queries and functions against PocketBase",
			testCluster{nodes: 1, seed: 1}, func(b *testCluster) job { return &featureBench{driver: driver{testCluster: b}} }},
		{"peers", "Measure simple requests and a team member's queries on large collections against PostgreSQL",
			testCluster{nodes: 1, seed: randomSeed, skipsMetrics: true}, func(b *testCluster) job { return &peerBench{driver: driver{testCluster: b}} }},
		{"attack", "Send worst-case requests, and check that the nodes and another tenant are unaffected",
			testCluster{nodes: 3, seed: 1}, func(b *testCluster) job { return &attack{testCluster: b} }},
		{"failover", "Inject faults at fixed times and measure client downtime",
			testCluster{nodes: 3, seed: 1, injectsFaults: true}, func(b *testCluster) job { return &failover{runner: runner{driver: driver{testCluster: b}}} }},
		{"soak", "Inject random faults under load and verify consistency and durability",
			testCluster{nodes: 3, seed: randomSeed, injectsFaults: true}, func(b *testCluster) job { return &soaker{testCluster: b} }},
		{"survive", "Kill the leader repeatedly during background jobs and verify their results",
			testCluster{nodes: 3, seed: randomSeed, injectsFaults: true, numApps: 3}, func(b *testCluster) job { return &survivalTest{testCluster: b} }},
		{"upgrade", "Upgrade a cluster from an older version one node at a time and verify its data",
			testCluster{nodes: 3, seed: randomSeed, numApps: 3}, func(b *testCluster) job { return &upgrader{soaker: soaker{testCluster: b}} }},
		{"planned", "Grow, shrink, replace and restart nodes under load and verify that no request fails",
			testCluster{nodes: 5, seed: 1, growing: true, numApps: 3}, func(b *testCluster) job { return &plannedChanges{testCluster: b} }},
		{"damage", "Corrupt or truncate a killed server's files and verify that corrupt data is never served",
			testCluster{nodes: 1, seed: randomSeed}, func(b *testCluster) job { return &corruptionTest{testCluster: b} }},
	}
}

// root returns the root command with all subcommands attached.
func root() *cobra.Command {
	c := &cobra.Command{
		Use:           "bench",
		Short:         "Run load and fault tests against Trellis servers over HTTP",
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	for _, spec := range commands() {
		c.AddCommand(spec.cobra())
	}
	c.AddCommand(limitCommand(), attackerCommand())
	return c
}

// cobra returns a Cobra command that prepares the job, starts the servers, runs the job and stops
// the servers.
func (c command) cobra() *cobra.Command {
	b := &c.testCluster
	j := c.job(b)
	cmd := &cobra.Command{Use: c.name, Short: c.short, Args: cobra.NoArgs}
	cmd.RunE = func(*cobra.Command, []string) (err error) {
		ctx := cmd.Context()
		b.out = cmd.OutOrStdout()
		if err := b.createScratchDir(); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, b.close(err != nil)) }()
		if err := j.prepare(ctx); err != nil {
			return err
		}
		if err := b.open(ctx); err != nil {
			return err
		}
		return j.run(ctx)
	}
	b.flags(cmd.Flags())
	j.flags(cmd.Flags())
	return cmd
}
