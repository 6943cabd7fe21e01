package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/node/recovery"
)

func newRecover() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "recover",
		Short: "Recover a cluster from one node after a permanent loss of quorum",
		Long: `Convert the data directory of a surviving node into a single-node cluster, after
the cluster has permanently lost its quorum. Run this command on the most
up-to-date node, and only if the other nodes will never return. Acknowledged
writes that are stored only on the other nodes are lost.

If the system partition still has a leader, use "trellis cluster repair" instead,
which keeps the other partitions running.

Without --accept-data-loss, the command prints its plan and changes nothing.

Recovery treats every entry in the node's log as committed. The recovered cluster
has a new ID, so nodes of the old cluster cannot rejoin it. To grow the cluster,
start new nodes with --join. If recovery is interrupted, run the command again.`,
		Args: cobra.NoArgs,
	}
	dir := cmd.Flags().String("data-dir", "", "data directory of the surviving node (env: TRELLIS_DATA_DIR)")
	accept := cmd.Flags().String("accept-data-loss", "", "confirm the recovery by passing the node's full ID, which the command prints when run without this flag")
	recreate := cmd.Flags().Bool("recreate-missing", false, "recreate partitions and moved applications whose data is not on this node as empty ones")
	discard := cmd.Flags().Bool("discard-failed", false, "move a log entry that cannot be applied, and all later entries of its partition, to a file")
	_ = cmd.MarkFlagRequired("data-dir") // cannot fail, because the flag is defined above
	cmd.PreRunE = defaultToNodeSettings("data-dir")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		defer func() {
			if err != nil && !errors.Is(err, client.ErrReported) {
				err = fmt.Errorf("recover node: %w", err)
			}
		}()
		return recoverNode(cmd.Context(), *dir, *accept, *recreate, *discard, cmd.OutOrStdout())
	}
	return cmd
}

// recoverNode prints the recovery plan for a data directory. It executes the plan only if the
// operator has confirmed it by passing the node's full ID as --accept-data-loss.
func recoverNode(ctx context.Context, dir, accept string, recreate, discard bool, out io.Writer) (err error) {
	r, err := recovery.PlanRecovery(ctx, recoveryConfig(dir, "recover"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	printRecovery(out, r)
	switch {
	case accept == "":
		fmt.Fprintf(out, "\nNothing was changed. To proceed, run: trellis recover --data-dir %s --accept-data-loss %s\n", dir, r.Node)
		return nil
	case accept != string(r.Node):
		return fmt.Errorf("--accept-data-loss must be this node's ID %s (got %q); nothing was changed", r.Node, accept)
	case len(r.Missing) > 0 && !recreate:
		return fmt.Errorf("this node has no replica of partitions %v; recover from another node, or use --recreate-missing to discard their data", r.Missing)
	}
	r.DiscardFailed = discard
	err = r.Run(ctx, recreate)
	for _, file := range r.Discarded {
		fmt.Fprintf(out, "moved failing log entries to %s\n", filepath.Join(dir, file))
	}
	if err != nil {
		return err
	}
	for _, name := range r.Lost {
		fmt.Fprintf(out, "application %s: its data was LOST; it is now empty\n", name)
	}
	printOrphans(out, r.Orphans)
	fmt.Fprintf(out, "\nRecovery complete: node %s is now a single-node cluster. Start it with its previous settings, including cluster-secret and secret-key-file: trellis serve --data-dir %s\n", r.Node, dir)
	return nil
}

func printRecovery(out io.Writer, r *recovery.Recovery) {
	fmt.Fprintf(out, "node %s of cluster %s will become a single-node cluster with a new ID\n", r.Node, r.Cluster)
	if r.Resumes {
		fmt.Fprintln(out, "resuming an interrupted recovery")
	}
	for _, h := range r.Replicas {
		fmt.Fprintln(out, h)
	}
	for _, p := range r.Missing {
		fmt.Fprintf(out, "partition %d: no replica on this node; its data will be LOST\n", p)
	}
	if len(r.Missing) > 0 {
		fmt.Fprintln(out, `if the system partition still has a leader, "trellis cluster repair" keeps these partitions`)
	}
	for _, name := range r.Lost {
		fmt.Fprintf(out, "application %s: no complete copy on this node; its data will be LOST\n", name)
	}
	for _, m := range r.Others {
		fmt.Fprintf(out, "node %s: will be permanently removed\n", m.ID)
	}
}
