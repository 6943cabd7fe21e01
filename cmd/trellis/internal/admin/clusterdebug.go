package admin

import (
	"context"
	"fmt"
	"io"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/node/backup"
)

func (o *clusterCommand) newDebugCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "debug", Short: "Write a support bundle", Args: cobra.NoArgs,
		Long: `Write a .tar.gz file with the cluster's status and tasks, and with the metrics,
goroutine stacks, heap profile, last 2,000 log lines and settings of each
reachable node. The command needs no quorum. The file contains no secrets, email
addresses or documents.`,
	}
	out := cmd.Flags().String("out", "", "path of the .tar.gz file, which must not exist")
	_ = cmd.MarkFlagRequired("out") // cannot fail, because the flag is defined above
	cmd.RunE = func(c *cobra.Command, _ []string) error {
		ctx, cancel := context.WithTimeout(c.Context(), 2*client.RequestTimeout)
		defer cancel()
		err := backup.WriteFile(*out, func(w io.Writer) error {
			resp, err := o.Send(ctx, http.MethodGet, "/system/cluster/debug", nil)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			if warning := resp.Header.Get(server.WarningHeader); warning != "" {
				fmt.Fprintln(c.ErrOrStderr(), "warning:", warning)
			}
			_, err = io.Copy(w, resp.Body)
			return err
		})
		if err == nil {
			fmt.Fprintln(c.ErrOrStderr(), "wrote", *out)
		}
		return err
	}
	return cmd
}
