package harness

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/server"
)

// UsageSpan holds the servers' resource usage before and after a measurement, and the CPU time that
// this process used during it. The slices are nil if server usage is unavailable.
type UsageSpan struct {
	Before, After []server.Usage
	Client        time.Duration
}

// Measure runs a load plan and returns the result as a report row. The row includes resource usage
// only if the usage callback returns data for exactly one server.
func Measure(ctx context.Context, name string, plan load.Plan, usage func() []server.Usage, worker func(int) (load.Worker, error)) (report.Row, UsageSpan, error) {
	var s UsageSpan
	plan.Watch = progressPrinter(name, plan.Connections)
	result, err := load.Run(ctx, plan, worker, func() { s.Before, s.Client = usage(), server.SelfCPUTime() })
	if err != nil {
		return report.Row{}, s, fmt.Errorf("run workload %s with %d connections: %w", name, plan.Connections, err)
	}
	s.Client = server.SelfCPUTime() - s.Client
	s.After = usage()
	row := report.NewRow(name, plan, result)
	if len(s.Before) == 1 && len(s.After) == 1 {
		row.SetUsage(s.Before[0], s.After[0], s.Client)
	}
	return row, s, nil
}

// progressPrinter returns a function that displays live statistics on a single terminal line. It
// returns nil if standard error is not a terminal.
func progressPrinter(name string, connections int) func(load.Sample) {
	info, err := os.Stderr.Stat()
	if err != nil {
		return nil
	}
	if info.Mode()&os.ModeCharDevice == 0 {
		return nil
	}
	return func(m load.Sample) {
		fmt.Fprintf(os.Stderr, "%-40s %3d connections %9.0f/s  p99 %6.0f µs  %d failed\x1b[K\r", name, connections, m.Throughput, m.P99, m.Failed)
	}
}

// PrintProgress prints a one-line summary of a finished measurement to standard error.
func PrintProgress(row report.Row, label string) {
	fmt.Fprintf(os.Stderr, "%-40s %-8s %3d connections %9.0f/s  p50 %6.0f µs  p99 %6.0f µs  errors %v\n",
		row.Workload, label, row.Connections, row.Throughput, row.Latency.P50, row.Latency.P99, row.Errors)
}
