package admin

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/backup"
)

const backupPath = "/system/backup"

func newBackup() *cobra.Command {
	o := &client.Client{}
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Back up a running cluster",
		Long: `Back up all partitions of a running cluster. The backup contains every write that
was acknowledged before the command started. You can connect to any node.

All checksums are verified during the download. The output file appears under
its final name only after it is complete and synced to disk.

A backup contains the cluster's keys, so store it securely. Use "trellis restore"
to create a cluster from a backup.`,
		Args: cobra.NoArgs,
	}
	o.AddFlags(cmd)
	cmd.AddCommand(newBackupList(), newBackupLog())
	out := cmd.Flags().String("out", "", "path of the backup file, which must not exist, or - for standard output")
	_ = cmd.MarkFlagRequired("out") // cannot fail, because the flag is defined above
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return backUp(cmd.Context(), o, *out, cmd.OutOrStdout(), cmd.ErrOrStderr())
	}
	return cmd
}

// backUp downloads a backup to the file at path, or to stdout if path is "-".
func backUp(ctx context.Context, o *client.Client, path string, stdout, stderr io.Writer) error {
	if path == "-" {
		if client.IsTerminal(stdout) {
			return errors.New("cannot write a backup to a terminal; redirect standard output (and omit -t with docker exec or kubectl exec)")
		}
		return fetchBackup(ctx, o, stdout, stderr)
	}
	return backup.WriteFile(path, func(w io.Writer) error { return fetchBackup(ctx, o, w, stderr) })
}

// fetchBackup streams a backup to w while verifying it, and prints a summary to stderr.
func fetchBackup(ctx context.Context, o *client.Client, w io.Writer, stderr io.Writer) error {
	startTime := time.Now()
	resp, err := o.Send(ctx, http.MethodGet, backupPath, nil) // no timeout, because a backup can be arbitrarily large
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if warning := resp.Header.Get(server.WarningHeader); warning != "" {
		fmt.Fprintln(stderr, "warning:", warning)
	}
	buffered := bufio.NewWriterSize(w, 1<<20)
	counted := &client.CountingReader{Source: io.TeeReader(resp.Body, buffered)}
	manifest, err := backup.Verify(ctx, counted)
	if fault.Is(err, fault.Corrupt) {
		return fmt.Errorf(`back up %s: %w; if the node aborted the backup, it logged the cause as "backup failed"`, o.URL, err)
	}
	if err == nil {
		err = buffered.Flush()
	}
	if err != nil {
		return fmt.Errorf("back up %s: %w", o.URL, err)
	}
	fmt.Fprintf(stderr, "backed up cluster %s: %d partitions, %s\n", manifest.Cluster, manifest.Partitions+1, counted.Throughput(startTime))
	return nil
}
