// Command bench is a load and fault testing tool for Trellis. It drives servers over HTTP and
// reports their throughput, latency and resource usage, and whether they keep their consistency and
// durability guarantees under faults. "go run ./bench --help" lists its commands.
//
// The tool uses only the HTTP API and imports no server packages. See README.md in this directory
// for how to interpret its reports.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/bench/internal/faults"
	"github.com/trellisdb/trellis/bench/internal/measure"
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
	c.AddCommand(measure.Commands()...)
	c.AddCommand(faults.Commands()...)
	return c
}
