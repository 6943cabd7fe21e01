package admin

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/node"
)

func (o *clusterCommand) repair() *cobra.Command {
	cmd := &cobra.Command{
		Use: "repair PARTITION", Short: "Rebuild an application partition that cannot elect a leader",
		Long: `Rebuild an application partition from its most complete replica, while the other
partitions keep running. Use this command if a majority of the replicas is
permanently lost, or fails to apply a log entry. Each node with a replica must
respond, or must have been stopped and removed.

Without --accept-data-loss, the command prints the surviving replicas, the
affected applications and the data that can be lost, and changes nothing.`,
		Args: cobra.ExactArgs(1),
	}
	accept := cmd.Flags().Bool("accept-data-loss", false, "carry out the repair")
	empty := cmd.Flags().Bool("empty", false, "recreate the partition without its data, if no usable replica exists")
	cmd.RunE = func(c *cobra.Command, args []string) error {
		request := func(accept bool) (plan node.RepairPlan, err error) {
			path := fmt.Sprintf("/system/cluster/repair/%s?empty=%t&acceptDataLoss=%t", url.PathEscape(args[0]), *empty, accept)
			err = o.DoWithTimeout(c.Context(), node.RepairTimeout+time.Minute, http.MethodPost, path, nil, &plan)
			return plan, err
		}
		w := c.OutOrStdout()
		plan, err := request(o.json && *accept)
		if err != nil {
			return err
		}
		if o.json {
			return printJSON(w, plan)
		}
		if *accept && len(plan.Obstacles) > 0 {
			return fmt.Errorf("cannot repair partition %d: %s", plan.Partition, strings.Join(plan.Obstacles, "; "))
		}
		if printRepairPlan(w, &plan); !*accept {
			printList(w, "The repair cannot start yet:", plan.Obstacles)
			fmt.Fprintln(w, "Nothing was changed. The repair requires --accept-data-loss.")
			return nil
		}
		if plan, err = request(true); err != nil {
			return err
		}
		fmt.Fprintf(w, "Repaired partition %d on node %s. Further replicas are added in the background.\n", plan.Partition, plan.Node)
		if plan.Discarded != "" {
			fmt.Fprintf(w, "The failing log entry and all later ones were moved to %s on that node.\n", plan.Discarded)
			fmt.Fprintln(w, "Until the bug is fixed, the same request stops the partition again.")
		}
		return nil
	}
	return cmd
}

func printRepairPlan(w io.Writer, plan *node.RepairPlan) {
	fmt.Fprintf(w, "applications of partition %d: %s\n\n", plan.Partition, cmp.Or(strings.Join(plan.Applications, ", "), "none"))
	client.PrintTable(w, func(add func(...any)) {
		add("NODE", "LAST TERM", "LAST INDEX", "LAST ENTRY", "APPLIED", "ACTION", "STATE")
		for _, r := range plan.Replicas {
			action, state, last := "delete", "running", "unknown"
			if r.Node == plan.Node && r.IsUsable() {
				action = "keep"
			} else if r.Failure != nil && r.Failure.Cause == "mismatch" && !r.Corrupt {
				action = "save, then delete"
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
	if printList(w, "The repair loses:", plan.Losses); len(plan.Losses) == 0 && plan.Node != "" {
		fmt.Fprintln(w, "The repair loses no acknowledged write.")
	}
}

func printList(w io.Writer, title string, items []string) {
	if len(items) > 0 {
		fmt.Fprintf(w, "%s\n- %s\n\n", title, strings.Join(items, "\n- "))
	}
}
