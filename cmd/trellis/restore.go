package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/storage"
)

func newRestore() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Create a data directory from a backup or from a point in time",
		Long: `Create a data directory from a backup. The result is a single-node cluster that
stores all partitions, regardless of the size of the original cluster. To grow
the cluster, start more nodes with --join.

If --from is a store, the command replays the archived log on top of a backup, up
to the time --at or, by default, to the end of the archive.

The restored cluster has a new ID, so it cannot merge with the original cluster.
It keeps the original keys, so tokens and cursors remain valid. If the restore
fails or is interrupted, a node will not start from the incomplete directory.

The restored cluster is paused, so that it cannot repeat or undo the work of the
original. See "trellis cluster resume".

` + storeHelp,
		Args: cobra.NoArgs,
	}
	source := &archiveSource{}
	source.addFlags(cmd, "store, path of a backup file, or - for standard input")
	source.addTimeFlag(cmd)
	dir := cmd.Flags().String("data-dir", "", "data directory to create, which must be missing or empty (env: TRELLIS_DATA_DIR)")
	name := cmd.Flags().String("node-id", "", "name of the restored node (env: TRELLIS_NODE_ID; default: random)")
	_ = cmd.MarkFlagRequired("from") // cannot fail, because both flags are defined above
	_ = cmd.MarkFlagRequired("data-dir")
	cmd.PreRunE = defaultToNodeSettings("data-dir", "node-id")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		isFile, err := source.isFile()
		if err != nil {
			return err
		}
		if !isFile {
			return restoreArchive(cmd.Context(), source, *dir, *name, cmd.OutOrStdout(), cmd.ErrOrStderr())
		}
		return restore(cmd.Context(), source.from, *dir, *name, cmd.InOrStdin(), cmd.OutOrStdout())
	}
	return cmd
}

// restore creates a data directory from a backup. The from argument is the path of the backup file,
// or "-" for stdin.
func restore(ctx context.Context, from, dir, name string, stdin io.Reader, out io.Writer) error {
	startTime := time.Now()
	in := &countingReader{r: stdin}
	if from != "-" {
		f, err := os.Open(from)
		if err != nil {
			return fmt.Errorf("open backup: %w", err)
		}
		defer f.Close()
		in.r = f
	}
	cfg := recoveryConfig(dir, "restore")
	cfg.Storage.NodeName = name
	result, err := recovery.Restore(ctx, cfg, bufio.NewReaderSize(in, 1<<20))
	if err != nil {
		return fmt.Errorf("restore backup: %w", err)
	}
	fmt.Fprintf(out, "Restored %d partitions of cluster %s as of %s: %s\n",
		result.Manifest.Partitions+1, result.Manifest.Cluster, result.Manifest.Created.Format(time.RFC3339), in.throughput(startTime))
	printRestored(out, &result, dir)
	return nil
}

// restoreArchive creates a data directory from the backups and the archived log in a store.
func restoreArchive(ctx context.Context, source *archiveSource, dir, name string, out, stderr io.Writer) error {
	startTime := time.Now()
	archive, err := source.open(ctx)
	if err != nil {
		return err
	}
	cfg := recoveryConfig(dir, "restore")
	cfg.Storage.NodeName = name
	var all []recovery.Loaded
	result, err := recovery.RestoreArchive(ctx, cfg, archive, source.at.Time, func(l recovery.Loaded) {
		all = append(all, l)
		printLoaded(out, &l)
	})
	if err != nil {
		return fmt.Errorf("restore from %s: %w", source.from, err)
	}
	asOf := source.at.Time
	if asOf.IsZero() {
		asOf = lastTime(all)
	}
	fmt.Fprintf(out, "Restored %d partitions of cluster %s as of %s in %s\n",
		len(all), archive.Cluster, backup.FormatTime(asOf), time.Since(startTime).Round(time.Millisecond))
	warnIfAfterEnd(stderr, source.at.Time, all)
	warnIfOverlapping(stderr, all)
	fmt.Fprintf(stderr, "warning: revocations and password changes after %s are undone; repeat them before clients use this cluster\n", backup.FormatTime(asOf))
	printRestored(out, &result, dir)
	return nil
}

// printRestored prints the next steps after a restore.
func printRestored(out io.Writer, result *recovery.Restored, dir string) {
	printOrphans(out, result.Orphans)
	fmt.Fprintf(out, `The new cluster ID is %s, and the node ID is %s.
To start the node, run: trellis serve --data-dir %s
The node needs the original cluster's secret-key-file, or its cluster-secret if it had no key file, to decrypt stored secrets, such as second factors and the secrets of functions.
`, result.Cluster, result.Node, dir)
	fmt.Fprint(out, pausedNotice)
}

func printOrphans(out io.Writer, orphans []raftfsm.Orphan) {
	for _, o := range orphans {
		fmt.Fprintf(out, "partition %d: deleted the data of application number %d, which does not exist in the system partition\n", o.Partition, o.App)
	}
}

// recoveryConfig returns the configuration for an offline operation on a data directory.
func recoveryConfig(dir, command string) recovery.Config {
	cfg := recovery.Config{Storage: storage.DefaultConfig(dir), Version: server.Version}
	cfg.Storage.Log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	cfg.Storage.Halt = func(err error) {
		fmt.Fprintf(os.Stderr, "trellis: %s: %v\n", command, err)
		os.Exit(1)
	}
	return cfg
}
