// Command bench is a load and fault testing tool for Trellis. It drives servers over HTTP and
// reports their throughput, latency and resource usage, and whether they keep their consistency and
// durability guarantees under faults. "go run ./bench --help" lists its commands.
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
		{"run", "Measure the throughput and latency of a running server, a new cluster or two builds",
			testCluster{nodes: 1, seed: 1, allowExternal: true}, func(b *testCluster) job { return &runner{driver: driver{testCluster: b}} }},
		{"scale", "Measure one application at each power of ten of its size, and replace a node under load",
			testCluster{nodes: 1, seed: 1, growing: true}, func(b *testCluster) job { return &scaleBench{driver: driver{testCluster: b}} }},
		{"peers", "Measure queries, streams and functions on large collections against PostgreSQL or another build",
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
		Example:       "  TRELLIS_SUPERUSER_PASSWORD=... bench run --url http://127.0.0.1:8080 --limits=false",
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	c.CompletionOptions.DisableDefaultCmd = true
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
