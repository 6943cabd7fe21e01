package admin

import (
	"fmt"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
)

// pausedNotice is printed by "restore".
const pausedNotice = `The cluster is paused: it sends no webhooks, emails or notifications, runs no queued function calls, and deletes no objects.
If the original cluster is permanently down or uses another bucket for files, run: trellis cluster resume
`

func (o *clusterCommand) resume() *cobra.Command {
	return &cobra.Command{
		Use: "resume", Short: "Resume a cluster that was restored from a backup",
		Long: `Resume a cluster that was restored from a backup. Until then, the cluster is
paused: it serves requests and creates backups, but it sends no webhooks, emails
or notifications, runs no triggers or scheduled calls, rejects the fetch calls
of actions, renews no certificates, deletes no objects and purges no
applications. The work that was queued starts when you resume.

Resume only if the original cluster is permanently down or uses another bucket
for files. A cluster cannot be paused again.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			var before server.ClusterView
			if err := o.Do(c.Context(), http.MethodGet, "/system/cluster", &before); err != nil {
				return err
			}
			// Send the request in any case, because the node's view may be out of date.
			if err := o.Do(c.Context(), http.MethodPut, "/system/cluster/resume", nil); err != nil {
				return err
			}
			if o.json {
				return printJSON(c.OutOrStdout(), map[string]bool{"paused": false})
			}
			if before.Paused {
				fmt.Fprintln(c.OutOrStdout(), "the cluster is no longer paused")
			} else {
				fmt.Fprintln(c.OutOrStdout(), "the cluster was not paused")
			}
			return nil
		},
	}
}
