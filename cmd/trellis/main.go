// Package main implements the trellis command, which runs a node and provides the tools for
// operating a cluster.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/spf13/cobra"
	_ "golang.org/x/crypto/x509roots/fallback" // authorities for machines and images that have none

	"github.com/trellisdb/trellis/internal/buildinfo"
	"github.com/trellisdb/trellis/storage/entity"
)

// errReported indicates that a command has already printed its errors. The process exits with
// status 1 without printing another message.
var errReported = errors.New("error already reported")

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
	case errors.Is(err, errReported):
		return 1
	}
	fmt.Fprintln(os.Stderr, "trellis:", err)
	if cmd.Annotations[errorStatusAnnotation] != "" {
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
	root.AddCommand(newServe(), newDev(), newCluster(), newCertificates(), newCheck(), newBackup(), newRestore(), newRecover(), newExport(), newImport(), newPull(), newDiff(), newApply(), newTypes(),
		newDeploy(), newUndeploy(), newSite(), newHosts(), newQuota(), newAdvice(), newCall(), newLogs(), newCalls(), newMigrations(), newSecrets(), newKeys(), newAudit(), newMCP(), newVersion())
	root.AddCommand(newInit(), newLogin(), newLogout(), newToken())
	rejectUnknownInput(root)
	return root
}

// fullVersion returns the release version together with the source commit, the newest supported
// protocol version and the Go version.
func fullVersion() string {
	return fmt.Sprintf("%s (commit %s, protocol %d, %s)", buildinfo.Version, buildinfo.Commit(), entity.Protocol, runtime.Version())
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
