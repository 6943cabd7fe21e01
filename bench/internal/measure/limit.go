package measure

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/limit"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/postgres"
)

// limitCommand returns the hidden command that runs the baseline benchmarks. The harness starts it
// as a child process.
func limitCommand() *cobra.Command {
	c := &cobra.Command{Use: "limit", Short: "Run a baseline benchmark (used internally by other commands)", Hidden: true}
	c.AddCommand(&cobra.Command{
		Use:   "http",
		Short: "Start a bare fasthttp server that responds to GET /size/N with N bytes, and print its address",
		Args:  cobra.NoArgs,
		RunE:  func(c *cobra.Command, _ []string) error { return limit.ServeHTTP(c.Context(), c.OutOrStdout()) },
	}, &cobra.Command{
		Use:   "postgres FOLDER SQL SECRET",
		Short: "Start an HTTP server that runs a statement on the PostgreSQL server in FOLDER, and print its address",
		Args:  cobra.ExactArgs(3),
		RunE: func(c *cobra.Command, args []string) error {
			return postgres.Serve(c.Context(), args[0], args[1], args[2], c.OutOrStdout())
		},
	}, &cobra.Command{
		Use:   "raft FOLDER NODES PLAN",
		Short: "Commit entries to a hashicorp/raft group on Pebble according to a JSON load.Plan, and print the result as JSON",
		Args:  cobra.ExactArgs(3),
		RunE:  commitEntries,
	}, &cobra.Command{
		Use:   "push",
		Short: "Send the requests of a JSON apns.Broadcast on standard input with a plain client",
		Args:  cobra.NoArgs,
		RunE:  sendPlainBroadcast,
	})
	return c
}

// commitEntries measures the commit throughput of a Raft group whose nodes all run in this process.
func commitEntries(c *cobra.Command, args []string) (err error) {
	nodes, err := strconv.Atoi(args[1])
	if err != nil {
		return err
	}
	var plan load.Plan
	if err := json.Unmarshal([]byte(args[2]), &plan); err != nil {
		return fmt.Errorf("decode load plan: %w", err)
	}
	g, err := limit.OpenGroup(c.Context(), args[0], nodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, g.Close()) }()
	ownUsage := processUsage(os.Getpid())
	row, _, err := harness.Measure(c.Context(), fmt.Sprintf("limit: %s, %d bytes", commitLimitName(nodes), data.EntityBytes), plan, ownUsage, g.Proposer(data.EntityBytes))
	if err != nil {
		return err
	}
	row.Usage.ClientCPU = 0 // The CPU time of this process is already reported as server CPU time.
	return json.NewEncoder(c.OutOrStdout()).Encode(row)
}

// commitLimitName returns the name of the write baseline for the given number of nodes.
func commitLimitName(nodes int) string {
	if nodes == 1 {
		return "raft + pebble"
	}
	return fmt.Sprintf("raft + pebble, %d nodes", nodes)
}
