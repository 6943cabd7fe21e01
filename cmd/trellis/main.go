// Package main implements the trellis command, which runs a node and provides the tools for
// operating a cluster and developing applications. It only assembles the commands of the packages
// serve, admin, app and client.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	_ "golang.org/x/crypto/x509roots/fallback" // authorities for machines and images that have none

	"github.com/trellisdb/trellis/cmd/trellis/internal/admin"
	"github.com/trellisdb/trellis/cmd/trellis/internal/app"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/internal/buildinfo"
	"github.com/trellisdb/trellis/internal/protocol"
)

func main() { os.Exit(run()) }

// run executes the command line and returns the exit code. SIGINT and SIGTERM cancel the command's
// context.
func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cmd, err := newRoot().ExecuteContextC(ctx)
	switch {
	case err == nil:
		return 0
	case errors.Is(err, client.ErrReported):
		return 1
	}
	fmt.Fprintln(os.Stderr, "trellis:", err)
	if cmd.Annotations[app.ErrorStatusAnnotation] != "" {
		return 2
	}
	return 1
}

func newRoot() *cobra.Command {
	root := &cobra.Command{
		Use:           "trellis",
		Short:         "A clustered backend-as-a-service in a single binary",
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	// Define --version explicitly, because Cobra's built-in version flag would silently ignore
	// extra arguments.
	root.Flags().BoolP("version", "v", false, "print the version")
	root.AddCommand(serve.Command(), newVersion())
	root.AddCommand(admin.Commands()...)
	root.AddCommand(app.Commands()...)
	root.AddCommand(client.Commands()...)
	rejectUnknownInput(root)
	return root
}

// fullVersion returns the release version together with the source commit, the newest supported
// protocol version and the Go version.
func fullVersion() string {
	return fmt.Sprintf("%s (commit %s, protocol %d, %s)", buildinfo.Version, buildinfo.Commit(), protocol.Newest, runtime.Version())
}

func newVersion() *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the release version, source commit, protocol version and Go version",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			_, err := fmt.Fprintln(cmd.OutOrStdout(), "trellis", fullVersion())
			return err
		},
	}
}

// rejectUnknownInput makes every command fail on input that it would otherwise ignore. By default,
// cobra prints help and succeeds for an unknown subcommand or help topic.
func rejectUnknownInput(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	for _, c := range root.Commands() {
		switch {
		case c.Name() == "help":
			c.Args = func(_ *cobra.Command, topic []string) error {
				if _, rest, err := root.Find(topic); err != nil || len(rest) > 0 {
					return fmt.Errorf("unknown help topic %q", strings.Join(topic, " "))
				}
				return nil
			}
		case !c.Runnable():
			c.Args = cobra.ArbitraryArgs
			c.RunE = client.RequireSubcommand
		}
	}
	root.RunE = func(c *cobra.Command, args []string) error {
		switch {
		case len(args) > 0:
			return client.RequireSubcommand(c, args)
		case c.Flags().Changed("version"):
			_, err := fmt.Fprintln(c.OutOrStdout(), "trellis", fullVersion())
			return err
		}
		return c.Help()
	}
	root.PersistentPreRunE = client.CheckInput
}
