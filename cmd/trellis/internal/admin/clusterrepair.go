package admin

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

// lossFlags holds the flags of the commands that rebuild a partition.
type lossFlags struct {
	accept bool
	lost   []string
}

func (f *lossFlags) add(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.accept, "accept-data-loss", false, "carry out the plan, which can discard acknowledged writes")
	cmd.Flags().StringSliceVar(&f.lost, "lost", nil, "IDs or names of the nodes that will never return; they are removed from the cluster")
}

func (f *lossFlags) query() url.Values { return url.Values{"lost": {strings.Join(f.lost, ",")}} }

func (o *clusterCommand) repair() *cobra.Command {
	cmd := &cobra.Command{
		Use: "repair PARTITION...", Short: "Rebuild partitions from a surviving replica",
		Long: `Rebuild each partition from its most complete replica, and keep the replicas of
all other partitions. Use this command if a majority of the replicas is
permanently lost or fails to apply a log entry, or with --keep if the replicas
differ. If partition 0 has no leader, repair it first. If no replica survives,
use "trellis restore --partition".

Without --accept-data-loss, the command prints the surviving replicas and the
data that can be lost, and changes nothing.`,
		Args: cobra.MinimumNArgs(1),
	}
	var loss lossFlags
	loss.add(cmd)
	keep := cmd.Flags().String("keep", "", "ID or name of the node whose replica has the correct data")
	empty := cmd.Flags().Bool("empty", false, "recreate the partition without its data, if it has neither a usable replica nor a backup")
	cmd.RunE = func(c *cobra.Command, args []string) error {
		query := loss.query()
		query.Set("keep", *keep)
		query.Set("empty", strconv.FormatBool(*empty))
		for i, partition := range args {
			if i > 0 {
				fmt.Fprintln(c.OutOrStdout())
			}
			request := func(accept bool) (node.RepairPlan, error) {
				return o.requestRepair(c.Context(), partition, query, accept)
			}
			if err := o.runPlan(c.OutOrStdout(), loss.accept, request); err != nil {
				return err
			}
		}
		return nil
	}
	return cmd
}

func (o *clusterCommand) requestRepair(ctx context.Context, partition string, query url.Values, accept bool) (plan node.RepairPlan, err error) {
	path := fmt.Sprintf("/system/cluster/repair/%s?%s&acceptDataLoss=%t", url.PathEscape(partition), query.Encode(), accept)
	err = o.DoWithTimeout(ctx, node.RepairTimeout+time.Minute, http.MethodPost, path, nil, &plan)
	return plan, err
}

// runPlan prints the plan that request returns for a dry run. If accept is set, it then requests
// the change, and prints its result.
func (o *clusterCommand) runPlan(w io.Writer, accept bool, request func(accept bool) (node.RepairPlan, error)) error {
	plan, err := request(o.json && accept)
	switch {
	case err != nil:
		return err
	case o.json:
		return printJSON(w, plan)
	case accept && len(plan.Obstacles) > 0:
		return fmt.Errorf("cannot rebuild partition %d: %s", plan.Partition, strings.Join(plan.Obstacles, "; "))
	}
	printRepairPlan(w, &plan)
	if !accept {
		printList(w, "The other partitions then need these commands:", plan.NextSteps)
		printList(w, "The plan cannot be carried out yet:", plan.Obstacles)
		fmt.Fprintln(w, "Nothing was changed.")
		if len(plan.Obstacles) == 0 {
			fmt.Fprintln(w, "To carry out the plan, add --accept-data-loss.")
		}
		return nil
	}
	done, err := request(true)
	if err != nil {
		return err
	}
	fmt.Fprintf(w, "Rebuilt partition %d on node %s. Further replicas are added in the background.\n", done.Partition, done.Node)
	if !slices.Equal(done.Losses, plan.Losses) {
		printList(w, "After the replicas had stopped, the possible losses were:", done.Losses)
	}
	if done.Discarded != "" {
		fmt.Fprintf(w, "The failing log entry and all later ones were moved to %s on that node.\n", done.Discarded)
		fmt.Fprintln(w, "Until the bug is fixed, the same request stops the partition again.")
	}
	printList(w, "The other partitions now need these commands:", done.NextSteps)
	return nil
}

func printRepairPlan(w io.Writer, plan *node.RepairPlan) {
	if plan.Partition == entity.System {
		fmt.Fprint(w, "partition 0 is the system partition\n\n")
	} else {
		fmt.Fprintf(w, "applications of partition %d: %s\n\n", plan.Partition, cmp.Or(strings.Join(plan.Applications, ", "), "none"))
	}
	client.PrintTable(w, func(add func(...any)) {
		add("NODE", "LAST TERM", "LAST INDEX", "LAST ENTRY", "APPLIED", "ACTION", "STATE")
		for _, r := range plan.Replicas {
			action := "replace"
			state := "running"
			last := "unknown"
			if r.Node == plan.Node && r.IsUsable() {
				action = "keep"
			}
			if r.Corrupt {
				state = "corrupt file"
			} else if r.Failure != nil {
				state = r.Failure.Describe()
			} else if r.LastIndex == 0 {
				state = "empty"
			}
			if r.LastTime != 0 {
				last = time.UnixMilli(r.LastTime).UTC().Format(time.RFC3339)
			}
			add(r.Node, r.LastTerm, r.LastIndex, last, r.Applied, action, state)
		}
	})
	if len(plan.Removes) > 0 {
		fmt.Fprintf(w, "These nodes are removed permanently: %s\n\n", strings.Trim(fmt.Sprint(plan.Removes), "[]"))
	}
	printList(w, "This data is lost:", plan.Losses)
	if len(plan.Losses) == 0 && plan.Node != "" {
		fmt.Fprintln(w, "No acknowledged write is lost.")
	}
}

func printList(w io.Writer, title string, items []string) {
	if len(items) > 0 {
		fmt.Fprintf(w, "%s\n- %s\n\n", title, strings.Join(items, "\n- "))
	}
}
