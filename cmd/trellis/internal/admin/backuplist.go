package admin

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage/entity"
)

const scratchUsage = "directory for the temporarily restored data (default: the directory for temporary files)"

// newStoreCommand completes a subcommand of "trellis backup" that reads a store instead of
// contacting a node.
func newStoreCommand(cmd *cobra.Command) *archiveSource {
	source := &archiveSource{}
	source.addFlags(cmd, "store to read")
	_ = cmd.MarkFlagRequired("from") // cannot fail, because AddFlags defines the flag
	cmd.Args = cobra.NoArgs
	cmd.PersistentPreRunE = checkOfflineInput
	return source
}

// checkOfflineInput validates the command line of a command that does not contact a node.
func checkOfflineInput(cmd *cobra.Command, args []string) error {
	if cmd.Flags().Changed("url") || cmd.Flags().Changed("superuser") {
		return errors.New("--url and --superuser cannot be used with --from")
	}
	return client.CheckInput(cmd, args)
}

func newBackupList() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the backups in a store and the times that can be restored",
		Long: `List the scheduled backups in a store, and the ranges of time to which all
partitions can be restored. The command needs no running node. It detects missing
log segments, but only a restore verifies their contents.

` + StoreHelp,
	}
	source := newStoreCommand(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		archive, err := source.open(cmd.Context(), cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		return listArchive(cmd.Context(), archive, cmd.OutOrStdout())
	}
	return cmd
}

func listArchive(ctx context.Context, archive *backup.Archive, out io.Writer) error {
	ranges, err := archive.Ranges(ctx)
	if err != nil {
		return err
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "cluster %s\n\nBACKUP\tSTARTED\tBYTES\n", archive.Cluster)
	for _, b := range archive.Backups {
		size := "unknown (no valid index; pass the file to --from)"
		if b.Index != nil {
			size = strconv.FormatInt(b.Index.Bytes, 10)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\n", b.Name, backup.FormatTime(b.Started), size)
	}
	fmt.Fprintln(w)
	for i, r := range ranges {
		if i > 0 {
			gap := backup.Range{From: ranges[i-1].To, To: r.From}
			lacking, err := archive.Lacking(ctx, gap)
			if err != nil {
				return err
			}
			fmt.Fprintf(w, "gap after %s and before %s in %s\n", backup.FormatTime(gap.From), backup.FormatTime(gap.To), formatPartitions(lacking))
		}
		fmt.Fprintf(w, "restorable from %s to %s\n", backup.FormatTime(r.From), backup.FormatTime(r.To))
	}
	switch n := len(ranges); {
	case n == 0:
		fmt.Fprintln(w, "there is no time to which all partitions can be restored")
	case !ranges[n-1].Open:
		gap := backup.Range{From: ranges[n-1].To, Open: true}
		lacking, err := archive.Lacking(ctx, gap)
		if err != nil {
			return err
		}
		fmt.Fprintf(w, "gap after %s in %s, because files are missing\n", backup.FormatTime(gap.From), formatPartitions(lacking))
	}
	return w.Flush()
}

// formatPartitions returns a string such as "partition 4" or "partitions 1, 4".
func formatPartitions(list []entity.Partition) string {
	numbers := make([]string, len(list))
	for i, p := range list {
		numbers[i] = fmt.Sprint(p)
	}
	if len(list) == 1 {
		return "partition " + numbers[0]
	}
	return "partitions " + strings.Join(numbers, ", ")
}

func newBackupLog() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log",
		Short: "List an application's commands in the archived log",
		Long: `List an application's commands in the archived log, to find the moment of a mistake.
Each line has the log index, the time, the kind of command, the collection and the
number of entities that the command names. Pass an index to "trellis export --before".

Deleted and purged applications are included. If several applications had the name,
each list starts with a line that has the application's UUID, which --app also accepts.
If the application was moved, a line such as "# partition 3" precedes the indexes of
each partition.

The list contains no contents and no callers. It includes commands that were
rejected, so it is not an audit log. The command needs no running node.

` + StoreHelp,
	}
	source := newStoreCommand(cmd)
	org := cmd.Flags().String("org", "", "name of the organization")
	name := cmd.Flags().String("app", "", "name of the application")
	scratch := cmd.Flags().String("scratch", "", scratchUsage)
	var since timeFlag
	cmd.Flags().Var(&since, "since", "time of the first command to list")
	for _, flag := range []string{"org", "app", "since"} {
		_ = cmd.MarkFlagRequired(flag) // cannot fail, because the flags are defined above
	}
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		archive, err := source.open(cmd.Context(), cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		apps, err := findApplications(cmd.Context(), archive, *scratch, *org, *name, since.Time, cmd.ErrOrStderr())
		if err != nil {
			return err
		}
		const row = "%-10v  %-30s  %-20s  %-20s  %v\n"
		w := bufio.NewWriter(cmd.OutOrStdout())
		fmt.Fprintf(w, row, "INDEX", "TIME", "KIND", "COLLECTION", "ENTITIES")
		for _, app := range apps {
			if len(apps) > 1 || !app.Deleted.IsZero() {
				fmt.Fprintf(w, "# application %s\n", describeApplication(app))
			}
			var partition entity.Partition
			err = errors.Join(err, recovery.ListOperations(cmd.Context(), archive, app, since.Time, func(from, to time.Time) {
				fmt.Fprintf(cmd.ErrOrStderr(), "warning: the archive has a gap after %s and before %s\n", backup.FormatTime(from), backup.FormatTime(to))
			}, func(o recovery.Operation) error {
				if len(app.Partitions) > 1 && o.Partition != partition {
					partition = o.Partition
					fmt.Fprintf(w, "# partition %d\n", partition)
				}
				_, err := fmt.Fprintf(w, row, o.Index, backup.FormatTime(o.Time), o.Kind, cmp.Or(printableName(o.Collection), "-"), o.Entities)
				return err
			}))
		}
		return errors.Join(err, w.Flush())
	}
	return cmd
}

// printableName quotes a name that a tenant has chosen if it contains characters that could control
// the operator's terminal or be mistaken for another column.
func printableName(name string) string {
	if quoted := strconv.Quote(name); quoted != `"`+name+`"` || strings.Contains(name, " ") {
		return quoted
	}
	return name
}
