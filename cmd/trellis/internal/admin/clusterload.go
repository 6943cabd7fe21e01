package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/node"
)

func (o *clusterCommand) newApplicationsCommand() *cobra.Command {
	var partition, minutes, limit int
	var order string
	cmd := &cobra.Command{
		Use: "applications", Short: "List the applications with their storage usage and request rates",
		Long: `List the applications with their partition, storage usage, quota and requests
per second in the whole cluster. GET and HEAD requests count as reads, and other
requests as writes. Requests that a rate limit rejected are shown separately.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if limit < 0 {
				return fmt.Errorf("--limit must not be negative (got %d)", limit)
			}
			query := url.Values{"sort": {order}, "minutes": {strconv.Itoa(minutes)}}
			if c.Flags().Changed("partition") {
				query.Set("partition", strconv.Itoa(partition))
			}
			all, err := o.fetchApplications(c.Context(), query, limit)
			if err != nil {
				return err
			}
			if len(all.Missing) > 0 {
				fmt.Fprintf(c.ErrOrStderr(), "warning: the rates omit the requests of nodes that did not respond: %v\n", all.Missing)
			}
			if o.json {
				return printJSON(c.OutOrStdout(), all.Applications)
			}
			printApplications(c.OutOrStdout(), all)
			return nil
		},
	}
	cmd.Flags().IntVar(&partition, "partition", 0, "list only the applications in this partition")
	cmd.Flags().StringVar(&order, "sort", "used", "sort in descending order of used, requests, reads or writes")
	cmd.Flags().IntVar(&minutes, "minutes", node.MaxTrafficMinutes, "average the rates over this many minutes, from 1 to 10")
	cmd.Flags().IntVar(&limit, "limit", 0, "list at most this many applications; 0 lists all")
	return cmd
}

// fetchApplications returns the first limit applications, or all of them if limit is 0. It omits an
// application that appears again on a later page because its sort key has decreased.
func (o *clusterCommand) fetchApplications(ctx context.Context, query url.Values, limit int) (*server.ApplicationPage, error) {
	all := &server.ApplicationPage{Applications: []server.ApplicationView{}}
	seen := map[string]bool{}
	for {
		size := server.MaxApplicationsLimit
		if limit > 0 {
			size = min(size, limit-len(all.Applications))
		}
		query.Set("limit", strconv.Itoa(size))
		var page server.ApplicationPage
		if err := o.Do(ctx, http.MethodGet, "/system/applications?"+query.Encode(), &page); err != nil {
			return nil, err
		}
		for _, a := range page.Applications {
			if !seen[a.UUID] {
				seen[a.UUID], all.Applications = true, append(all.Applications, a)
			}
		}
		if len(page.Missing) > 0 {
			all.Missing = page.Missing
		}
		if page.Cursor == "" || (limit > 0 && len(all.Applications) >= limit) {
			return all, nil
		}
		query.Set("cursor", page.Cursor)
	}
}

func printApplications(w io.Writer, page *server.ApplicationPage) {
	rate := func(perSecond float64) string { return fmt.Sprintf("%.1f", perSecond) }
	client.PrintTable(w, func(add func(...any)) {
		add("APPLICATION", "PARTITION", "USED", "QUOTA", "READS/S", "WRITES/S", "LIMITED/S")
		for _, a := range page.Applications {
			name := a.Name
			used := "unknown"
			quota := "unknown"
			if a.Deleted {
				name += " (deleted)"
			}
			if a.Used != nil && a.Quota != nil {
				used, quota = formatBytes(uint64(*a.Used)), formatBytes(uint64(*a.Quota))
				if *a.Quota == 0 {
					quota = "none"
				}
			}
			if a.Counting {
				used += " (counting)"
			}
			add(name, a.Partition, used, quota, rate(a.Reads), rate(a.Writes), rate(a.RateLimited))
		}
	})
}

func (o *clusterCommand) newSetCommand() *cobra.Command {
	set := &cobra.Command{Use: "set", Short: "Change a setting of the whole cluster", Args: cobra.ArbitraryArgs, RunE: client.RequireSubcommand}
	set.AddCommand(o.newSetPartitionsCommand(), &cobra.Command{
		Use: "replicas 3|5", Short: "Set the number of replicas of each application partition",
		Long: `Set the number of replicas of each application partition. Three replicas
tolerate one node failure, and five replicas on at least five nodes tolerate two.
The replicas are added or removed in the background; "trellis cluster status"
shows how many failures the cluster currently tolerates.`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if args[0] != "3" && args[0] != "5" {
				return fmt.Errorf("replicas must be 3 or 5 (got %q)", args[0])
			}
			var result server.ClusterSettings
			if err := o.sendJSON(c.Context(), http.MethodPut, "/system/cluster/settings", map[string]json.Number{"replicas": json.Number(args[0])}, &result); err != nil {
				return err
			}
			if result.ActiveNodes < int(result.Replicas) {
				fmt.Fprintf(c.ErrOrStderr(), "warning: %d replicas need %[1]d active nodes, but the cluster has %d\n", result.Replicas, result.ActiveNodes)
			}
			if o.json {
				return printJSON(c.OutOrStdout(), result)
			}
			fmt.Fprintf(c.OutOrStdout(), "replicas per application partition: up to %d\n", result.Replicas)
			return nil
		},
	})
	return set
}
