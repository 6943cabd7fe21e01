package admin

import (
	"fmt"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

func (o *clusterCommand) moveFiles() *cobra.Command {
	return &cobra.Command{
		Use: "move-files", Short: "Move the files stored in the cluster to the object store",
		Long: `Move the files stored in the cluster to the object store, in the background.
Every node must already run with --asset-store s3 and the same bucket. Files
remain available during the move, which continues after a restart. Files cannot
be moved back.

It is safe to repeat the command. Doing so also retries a move that has failed.`,
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			var move server.FileMove
			if err := o.Do(c.Context(), http.MethodPost, "/system/files/move", &move); err != nil {
				return err
			}
			if o.json {
				return printJSON(c.OutOrStdout(), move)
			}
			fmt.Fprintf(c.OutOrStdout(), "moving files in %s; GET /system/tasks lists a move-files task for each until it finishes\n", client.FormatCount(len(move.Tasks), "partition"))
			return nil
		},
	}
}
