package admin

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/internal/buildinfo"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/storage"
)

// shareFlag is a flag whose value has the form K/N.
type shareFlag struct{ recovery.Share }

var errInvalidShare = errors.New("must be K/N, such as 2/5, where N is at least 2 and K is between 1 and N")

// Set implements [pflag.Value].
func (f *shareFlag) Set(text string) error {
	if _, err := fmt.Sscanf(text, "%d/%d", &f.Number, &f.Count); err != nil {
		return errInvalidShare
	}
	if !f.IsValid() || f.String() != text {
		return errInvalidShare
	}
	return nil
}

// String implements [pflag.Value].
func (f *shareFlag) String() string {
	if !f.IsValid() {
		return ""
	}
	return f.Share.String()
}

// Type implements [pflag.Value].
func (*shareFlag) Type() string { return "K/N" }

func newRestore() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore",
		Short: "Restore a cluster or one lost partition from a backup or a point in time",
		Long: `Create a data directory from a backup. The result is a single-node cluster that
stores all partitions, regardless of the size of the original cluster. To grow
the cluster, start more nodes with --join.

To restore onto N machines, run the command on each with --share 1/N, --share 2/N and
so on. Then start all nodes, and let them join the first. They serve no requests until
all shares are present and have the same restore point.

If --from is a store, the command replays the archived log on top of a backup, up
to the time --at or, by default, to the end of the archive.

The restored cluster has a new ID, so it cannot merge with the original cluster.
It keeps the original keys, so tokens and cursors remain valid. If the restore
fails or is interrupted, a node will not start from the incomplete directory.

The restored cluster is paused, so that it cannot repeat or undo the work of the
original. See "trellis cluster resume".

With --partition, the command instead replaces one partition of a running cluster,
which must have no usable replica of it. It needs the superuser's password, and
only prints its plan unless --accept-data-loss is given.

` + StoreHelp,
		Args: cobra.NoArgs,
	}
	source := &archiveSource{}
	source.addFlags(cmd, "store, path of a backup file, or - for standard input")
	source.addTimeFlag(cmd)
	dir := cmd.Flags().String("data-dir", "", "data directory to create, which must be missing or empty (env: TRELLIS_DATA_DIR)")
	name := cmd.Flags().String("node-id", "", "name of the restored node (env: TRELLIS_NODE_ID; default: random)")
	var share shareFlag
	cmd.Flags().Var(&share, "share", "keep only share K of N of the partitions, to restore onto N machines")
	_ = cmd.MarkFlagRequired("from") // cannot fail, because the flag is defined above
	singlePartition := &partitionRestore{source: source}
	singlePartition.addFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if share.IsValid() && source.at.relative {
			return errors.New("--at must be an absolute time with --share, so that all shares have the same restore point")
		}
		isFile, err := source.isFile()
		if err != nil {
			return err
		}
		if singlePartition.partition != 0 {
			return singlePartition.run(cmd.Context(), isFile, cmd.OutOrStdout(), cmd.ErrOrStderr())
		}
		if *dir == "" {
			return errors.New(`required flag "data-dir" not set; to restore one partition of a running cluster, use --partition`)
		}
		cfg := recoveryConfig(*dir, "restore")
		cfg.Storage.NodeName = *name
		cfg.Share = share.Share
		if !isFile {
			return restoreArchive(cmd.Context(), source, cfg, cmd.OutOrStdout(), cmd.ErrOrStderr())
		}
		return restore(cmd.Context(), source.from, cfg, cmd.InOrStdin(), cmd.OutOrStdout())
	}
	return cmd
}

// restore creates a data directory from a backup. The from argument is the path of the backup file,
// or "-" for stdin.
func restore(ctx context.Context, from string, cfg recovery.Config, stdin io.Reader, out io.Writer) error {
	startTime := time.Now()
	in := &client.CountingReader{Source: stdin}
	if from != "-" {
		f, err := os.Open(from)
		if err != nil {
			return fmt.Errorf("open backup: %w", err)
		}
		defer f.Close()
		in.Source = f
	}
	result, err := recovery.Restore(ctx, cfg, bufio.NewReaderSize(in, 1<<20))
	if err != nil {
		return fmt.Errorf("restore backup: %w", err)
	}
	fmt.Fprintf(out, "Restored %d partitions of cluster %s as of %s: %s\n",
		result.Manifest.Partitions+1, result.Manifest.Cluster, result.Manifest.Created.Format(time.RFC3339), in.Throughput(startTime))
	printRestored(out, &result, cfg.Storage.Dir)
	return nil
}

// restoreArchive creates a data directory from the backups and the archived log in a store.
func restoreArchive(ctx context.Context, source *archiveSource, cfg recovery.Config, out, stderr io.Writer) error {
	startTime := time.Now()
	archive, err := source.open(ctx, stderr)
	if err != nil {
		return err
	}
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
	warnIfUncertain(stderr, all)
	fmt.Fprintf(stderr, "warning: revocations and password changes after %s are undone; repeat them before clients use this cluster\n", backup.FormatTime(asOf))
	printRestored(out, &result, cfg.Storage.Dir)
	return nil
}

// printRestored prints the next steps after a restore.
func printRestored(out io.Writer, result *recovery.Restored, dir string) {
	printOrphans(out, result.Orphans)
	if s := result.Share; s.IsValid() {
		fmt.Fprintf(out, `Kept share %s for node %s. All shares must have the restore point %s.
To start the node, set cluster-secret and run: trellis serve --data-dir %s --join GOSSIP_ADDRESS_OF_SHARE_1
`, s.Share, result.Node, s.Point, dir)
	} else {
		fmt.Fprintf(out, "The new cluster ID is %s, and the node ID is %s.\nTo start the node, run: trellis serve --data-dir %s\n", result.Cluster, result.Node, dir)
	}
	fmt.Fprint(out, `The node needs the original cluster's secret-key-file, or its cluster-secret if it had no key file, to decrypt stored secrets, such as second factors and the secrets of functions.
`, pausedNotice)
}

func printOrphans(out io.Writer, orphans []raftfsm.Orphan) {
	for _, o := range orphans {
		fmt.Fprintf(out, "partition %d: deleted the data of application number %d, which does not exist in the system partition\n", o.Partition, o.App)
	}
}

// recoveryConfig returns the configuration for an offline operation on a data directory.
func recoveryConfig(dir, command string) recovery.Config {
	cfg := recovery.Config{Storage: storage.DefaultConfig(dir), Version: buildinfo.Version}
	cfg.Storage.Log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	cfg.Storage.Halt = func(err error) {
		fmt.Fprintf(os.Stderr, "trellis: %s: %v\n", command, err)
		os.Exit(1)
	}
	return cfg
}

// defaultToNodeSettings returns a PreRunE function that sets each named flag to the node's setting
// of the same name, unless the flag was given on the command line. It reads the file of the
// command's --config flag, if there is one.
func defaultToNodeSettings(flags ...string) func(*cobra.Command, []string) error {
	return func(c *cobra.Command, _ []string) error {
		var path string
		if config := c.Flags().Lookup("config"); config != nil {
			path = config.Value.String()
		}
		values, err := serve.NodeSettingsFrom(path, flags...)
		for name, value := range values {
			if value != "" && !c.Flags().Changed(name) {
				err = errors.Join(err, c.Flags().Set(name, value))
			}
		}
		return err
	}
}
